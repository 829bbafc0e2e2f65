// Dynamic broker configs and log levels take effect in a running node.

import { afterEach, beforeEach, expect, test } from "bun:test";
import { Session } from "../../compat/differential/session.ts";
import { node } from "../../harness/servers/pyralog.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";

const broker = 4;
const brokerLogger = 8;
let server: Server;
/** Keeps one connection open. */
let admin: Session;

beforeEach(async () => {
  server = await Server.start({}, node);
  admin = new Session({ name: "pyralog", address: server.address });
});

afterEach(async () => {
  admin.close();
  await server.dispose();
});

async function alter(resourceType: number, name: string, value: string | null): Promise<void> {
  const configs = [{ name, value, configOperation: value === null ? 1 : 0 }];
  const resources = [{ resourceType, resourceName: "1", configs }];
  const { responses } = await admin.query("IncrementalAlterConfigs", 1, { resources });
  expect(responses).toMatchObject([{ errorCode: 0 }]);
}

async function canConnect(): Promise<boolean> {
  const session = new Session(admin.target);
  const response = await session.send("ApiVersions", 0, {});
  session.close();
  return response !== null;
}

test.each([
  ["max.connections", "1"],
  ["max.connections.per.ip", "1"],
  ["max.connections.per.ip.overrides", "[::1]:9, 127.0.0.1:1"],
])("server: %s=%s rejects new connections until it is deleted", async (name, value) => {
  await alter(broker, name, value);
  expect(await canConnect()).toBe(false);
  await alter(broker, name, null);
  expect(await canConnect()).toBe(true);
});

test("server: log levels apply per logger", async () => {
  await alter(broker, "num.io.threads", "9");
  await alter(brokerLogger, "root", "ERROR");
  await alter(broker, "background.threads", "12");
  await admin.query("ListGroups", 0, {});
  await alter(brokerLogger, "kafka.request.logger", "DEBUG");
  await admin.query("Metadata", 1, {});
  await until("the request is logged", () => server.log().includes('"apiKey":3,'));
  expect(server.log()).toContain("num.io.threads has no effect");
  expect(server.log()).not.toContain("background.threads has no effect");
  expect(server.log()).not.toContain('"apiKey":16,');
});
