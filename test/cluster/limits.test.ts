// Requests at and beyond Kafka's default limits, on real nodes with the default storage sizes.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { randomBytes } from "node:crypto";
import { ErrorCode } from "../../src/base/error_code.ts";
import {
  alterConfigs,
  createTopic,
  fetchPartition,
  produce,
  produceBody,
  sendProduce,
  topicResource,
} from "../harness/kafka/apis.ts";
import { encodeBatch } from "../harness/kafka/batch.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { Connection } from "../harness/kafka/connection.ts";
import { Server } from "../harness/servers/server.ts";
import { until } from "../harness/until.ts";

const mebibyte = 1024 * 1024;
const unlimited = { "max.message.bytes": "2147483647" };
/** The broker rewrites the base offset and leader epoch that precede the magic byte. */
const magicAt = 16;
let cluster: Cluster;

beforeAll(async () => {
  const node = {
    "server.http_addr": "127.0.0.1:0",
    "storage.segment_max_size": 256 * mebibyte,
  };
  cluster = await Cluster.start(3, { node });
});
afterAll(() => cluster?.dispose());

function batchOf(bytes: number): Buffer {
  const producer = { id: 7, epoch: 0, sequence: 0 };
  return encodeBatch(
    [{ key: null, timestamp: Date.now(), value: Buffer.alloc(bytes, randomBytes(1021)) }],
    { producer },
  );
}

/** Repeats `attempt` on each running server until it succeeds, as a client looks for a leader. */
async function onLeader(
  servers: readonly Server[],
  attempt: (connection: Connection) => Promise<boolean>,
): Promise<Server> {
  let leader: Server | undefined;
  await until("the leader responds", async () => {
    for (const server of servers.filter(({ running }) => running)) {
      const connection = await Connection.open(server.address);
      const isLeader =
        (await fetchPartition(connection, "large", 0, 2)).error === ErrorCode.OFFSET_OUT_OF_RANGE;
      if (isLeader && (await attempt(connection))) leader = server;
      connection.close();
    }
    return leader !== undefined;
  });
  if (leader === undefined) throw new Error("no leader");
  return leader;
}

async function expectStored(servers: readonly Server[], batch: Buffer): Promise<void> {
  await onLeader(servers, async (connection) => {
    const { error, bytes } = await fetchPartition(connection, "large", 0, 0);
    if (error !== ErrorCode.NONE) return false;
    expect(bytes.subarray(magicAt).equals(batch.subarray(magicAt))).toBe(true);
    return true;
  });
}

test("[long] limits: one node stores a 99 MiB batch and a request of 90 batches, across a crash", async () => {
  const server = await Server.start({ node: { "storage.segment_max_size": 256 * mebibyte } });
  try {
    const connection = await Connection.open(server.address);
    await createTopic(connection, "large", { partitions: 91, configs: unlimited });
    const partitions = Array.from({ length: 90 }, (_, i) => i + 1);
    const results = await sendProduce(
      connection,
      produceBody("large", partitions, batchOf(mebibyte), -1),
    );
    expect([...results.values()]).toEqual(partitions.map(() => ({ error: 0, baseOffset: 0 })));
    const batch = batchOf(99 * mebibyte);
    expect(await produce(connection, "large", 0, batch)).toEqual({ error: 0, baseOffset: 0 });
    await server.kill9();
    await server.launch();
    await server.whenReady();
    await expectStored([server], batch);
  } finally {
    await server.dispose();
  }
});

test("limits: errors that quote long input are returned through every node", async () => {
  const long = "x".repeat(32_767);
  for (const { address } of cluster.servers.values()) {
    const connection = await Connection.open(address);
    const creation = await createTopic(connection, "t", { configs: { [long]: long } });
    expect(creation.error).toBe(ErrorCode.INVALID_CONFIG);
    const change = await alterConfigs(connection, topicResource, "t", [[long, "set", null]]);
    expect(change.error).toBe(ErrorCode.INVALID_REQUEST);
    const configs = Object.fromEntries(Array.from({ length: 300 }, (_, i) => [i, long]));
    expect((await createTopic(connection, "t", { configs })).error).toBe(
      ErrorCode.POLICY_VIOLATION,
    );
    connection.close();
  }
});

test("limits: HTTP values beyond Kafka's types are client errors on every node", async () => {
  const long = "€".repeat(20_000);
  const requests: [method: string, path: string, body?: object][] = [
    ["POST", "topics", { name: long }],
    ["POST", "topics", { name: "u", config: { [long]: "1" } }],
    ["PUT", "topics/http/config/cleanup.policy", { value: long }],
    ["POST", "topics", { name: "u", config: { "cleanup.policy": long } }],
    ["PUT", "groups/g/offsets", { offsets: [{ topic: long, partition: 0, offset: 0 }] }],
  ];
  for (const n of [-(2 ** 31) - 1, 2 ** 31, 2 ** 53, 1e20])
    requests.push(
      ["POST", "topics", { name: "u", partitions: n }],
      ["POST", "topics", { name: "u", replicationFactor: n }],
      ["POST", `nodes/${n}/drain`],
      ["DELETE", `nodes/${n}`],
      ["GET", `topics/http/partitions/${n}/records/0`],
      ["GET", `topics/http/partitions/0/records/${n}`],
      ["GET", `topics/http/records?from=0:${n}`],
      ["PUT", "groups/g/offsets", { offsets: [{ topic: "http", partition: n, offset: 0 }] }],
      [
        "PUT",
        "groups/g/offsets",
        { offsets: [{ topic: "http", partition: 0, offset: n * 2 ** 22 }] },
      ],
    );
  for (const server of cluster.servers.values()) {
    const [, base] = /HTTP\s+(http:\S+)/.exec(server.log()) ?? [];
    const send = (method: string, path: string, body?: object) =>
      fetch(`${base}/v1/${path}`, {
        method,
        headers: { "content-type": "application/json" },
        body: JSON.stringify(body),
      });
    await send("POST", "topics", { name: "http" });
    for (const [method, path, body] of requests) {
      const { status } = await send(method, path, body);
      expect([400, 404, 416, 422], `${method} ${path}`).toContain(status);
    }
  }
});

test("[long] limits: a 99 MiB batch is replicated and survives a failover", async () => {
  const servers = [...cluster.servers.values()];
  const admin = await Connection.open(cluster.server(1).address);
  const created = await createTopic(admin, "large", { replicationFactor: 3, configs: unlimited });
  expect(created.error).toBe(ErrorCode.NONE);
  admin.close();
  const batch = batchOf(99 * mebibyte);
  const leader = await onLeader(
    servers,
    async (connection) => (await produce(connection, "large", 0, batch)).error === ErrorCode.NONE,
  );
  await leader.kill9();
  await expectStored(servers, batch);
});
