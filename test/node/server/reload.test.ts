// SIGHUP applies the reloadable settings and logs the changes that need a restart.

import { afterAll, expect, test } from "bun:test";
import { join } from "node:path";
import { Child, freePorts, removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { cli } from "../../harness/process/cli.ts";
import { Connection } from "../../harness/kafka/connection.ts";
import { nodeCommand } from "../../harness/servers/pyralog.ts";
import { until } from "../../harness/until.ts";

const folder = scratchDir("reload");
const file = join(folder, "node.toml");
let node: Child | null = null;

afterAll(async () => {
  await node?.stop();
  removeScratchDir(folder);
});

async function configure(extra: string): Promise<void> {
  const server = `bind_addr = "127.0.0.1:0"\nhttp_addr = "off"\ndata_dir = "${folder}/data"\n`;
  await Bun.write(file, `[server]\n${server}${extra}`);
}

/** Returns the parsed log lines for an event. */
function logEvents(log: string, event: string): readonly Readonly<Record<string, unknown>>[] {
  const lines = log.split("\n").filter((line) => line.includes(`"event":"${event}"`));
  return lines.map((line) => JSON.parse(line));
}

test("server: SIGHUP reloads the log level and limits, and reports deferred and invalid changes", async () => {
  await configure("[storage]\nsegment_max_size = 16777216\n");
  const child = new Child({
    command: [...nodeCommand(), "--config", file],
    logPath: join(folder, "node.log"),
  });
  node = child;
  await until("a node", () => child.log().includes("ready in"));
  const address = /Kafka\s+(\S+:\d+)/.exec(child.log())?.[1] ?? "";
  const reload = async (extra: string, event: string): Promise<unknown> => {
    const before = logEvents(child.log(), event).length;
    await configure(extra);
    child.kill("SIGHUP");
    await until(`the node logs ${event}`, () => logEvents(child.log(), event).length > before);
    return logEvents(child.log(), event).at(-1);
  };

  const limits = "[kafka]\nmax_connections = 1\n[observability]\nlog_level = 'debug'\n";
  expect(await reload(`node_id = 5\n${limits}`, "reloaded")).toMatchObject({
    changed: "observability.log_level, kafka.max_connections",
    needsRestart: "server.node_id, storage.segment_max_size",
  });
  const one = await Connection.open(address);
  const two = await Connection.open(address);
  await two.whenClosed();
  expect(one.isClosed).toBe(false);
  one.close();
  await until("the first connection is closed", async () => {
    const described = await cli(["topic", "list", "-b", address]);
    return described.code === 0;
  });
  expect(logEvents(child.log(), "connection-closed").length).toBeGreaterThan(0);

  expect(await reload("node_id = 'x'\n", "reload-failed")).toMatchObject({
    problem: expect.stringContaining("node.toml:5:1: server.node_id must be an integer"),
    remedy: expect.stringContaining("SIGHUP"),
  });
  expect(child.running).toBe(true);
  expect(await reload("[storage]\nsegment_max_size = 16777216\n", "reloaded")).toEqual(
    expect.objectContaining({ changed: "observability.log_level, kafka.max_connections" }),
  );
  expect(await reload("[storage]\nsegment_max_size = 16777216\n", "reloaded")).toEqual(
    expect.objectContaining({ changed: "nothing" }),
  );
});

test("server: SIGHUP reloads a node that is waiting for its cluster", async () => {
  const [kafka, peer, replication, absent] = freePorts(4).map((port) => `127.0.0.1:${port}`);
  const settings = [
    ...[`server.bind_addr=${kafka}`, "server.http_addr=off", `server.data_dir=${folder}/waiting`],
    ...[`server.peer_addr=${peer}`, `server.replication_addr=${replication}`],
    `cluster.bootstrap_servers=${peer},${absent}`,
  ];
  const child = new Child({
    command: [...nodeCommand(), ...settings.flatMap((each) => ["--set", each])],
    logPath: join(folder, "waiting.log"),
  });
  try {
    await until("it is starting", () => logEvents(child.log(), "starting").length > 0);
    child.kill("SIGHUP");
    await until("it reacts", () => !child.running || child.log().includes('"reloaded"'));
    expect(child.running).toBe(true);
  } finally {
    await child.stop();
  }
});
