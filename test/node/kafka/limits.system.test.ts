// Limits of the Kafka listener. Exceeding one closes only the offending connection.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { BodyWriter, Connection } from "../../harness/kafka/connection.ts";
import { apiVersions, code, createTopic, latest, listOffset } from "../../harness/kafka/apis.ts";
import { standaloneCommitter, findCoordinator, offsetCommit } from "../../harness/kafka/groups.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";

const connectionsMax = 3;
const metadataBytesMax = 32_000;
const requestBytesMax = 8 * 1024 * 1024;
let server: Server;

beforeAll(async () => {
  server = await Server.start({
    node: { "replication.durability": "os" },
    kafka: {
      "max.connections": connectionsMax,
      "socket.request.max.bytes": requestBytesMax,
      "offset.metadata.max.bytes": metadataBytesMax,
    },
  });
});

afterAll(async () => {
  await server.dispose();
});

test("listener: connections over max.connections are rejected until one closes", async () => {
  const open = () => Connection.open(server.address);
  const connections = await Promise.all(Array.from({ length: connectionsMax }, open));
  for (const each of connections) expect((await apiVersions(each)).size).toBeGreaterThan(20);
  const extra = await open();
  await extra.whenClosed();
  for (const each of connections) expect((await apiVersions(each)).size).toBeGreaterThan(20);
  await until("the rejection is logged", () => server.log().includes("raise max.connections"));
  connections[0]?.close();
  await until("a new connection is accepted", async () => {
    const next = await open();
    const isServed = await apiVersions(next).then(
      () => true,
      () => false,
    );
    next.close();
    return isServed;
  });
  for (const each of connections) each.close();
});

async function connectWhenAvailable(): Promise<Connection> {
  let connection: Connection | undefined;
  await until("a connection is free", async () => {
    const next = await Connection.open(server.address);
    const isServed = await apiVersions(next).then(
      () => true,
      () => false,
    );
    if (isServed) connection = next;
    return isServed;
  });
  if (connection === undefined) throw new Error("no connection");
  return connection;
}

test("listener: a request over socket.request.max.bytes closes the connection", async () => {
  const client = await connectWhenAvailable();
  client.raw(new BodyWriter().int32(requestBytesMax + 1).done());
  await client.whenClosed();
});

/** Fetches all offsets of the groups with OffsetFetch v8, and returns the response size. */
async function offsetFetchBytes(
  connection: Connection,
  groups: readonly string[],
): Promise<number> {
  const body = new BodyWriter().int8(groups.length + 1);
  for (const group of groups) {
    body.int8(group.length + 1).raw(Buffer.from(group));
    body.int8(0).int8(0); // all topics; no tags
  }
  return (await connection.requestFlexible(9, 8, body.int8(0).int8(0))).remaining;
}

test("listener: one response can describe all committed offsets", async () => {
  const client = await connectWhenAvailable();
  const partitions = 400;
  await createTopic(client, "wide", { partitions });
  await until(
    "the group has a coordinator",
    async () => (await findCoordinator(client, "g")) === 0,
  );
  const commits = Array.from({ length: partitions }, (_, partition) => ({
    partition,
    offset: 1,
    metadata: "m".repeat(metadataBytesMax),
  }));
  const groups = Array.from({ length: 11 }, (_, each) => `group-${each}`);
  for (const group of groups) {
    for (let from = 0; from < partitions; from += 40) {
      const codes = await offsetCommit(
        client,
        standaloneCommitter(group),
        "wide",
        commits.slice(from, from + 40),
      );
      expect([...new Set(codes.values())]).toEqual([code.none]);
    }
  }
  expect(await offsetFetchBytes(client, groups.slice(0, 2))).toBeGreaterThan(
    2 * partitions * metadataBytesMax,
  );
  expect(await offsetFetchBytes(client, groups)).toBeGreaterThan(128 * 1024 * 1024);
  expect((await listOffset(client, "wide", 0, latest)).offset).toBe(0);
  client.close();
}, 60_000);
