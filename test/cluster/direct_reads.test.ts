// With per-record copysets, Pyralog's consumer fetches directly from the replicas, so the leader
// proxies nothing.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { type CopysetStrategy, copysetStrategies } from "../../src/contracts/log/copyset.ts";
import { Client } from "../../src/client/client.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { kcat } from "../harness/tools/kcat.ts";
import { until } from "../harness/until.ts";

const ids = [1, 2, 3, 4, 5];
const count = 30_000;

let cluster: Cluster;
let client: Client;

beforeAll(async () => {
  cluster = await Cluster.start(ids.length, {
    node: { "server.http_addr": "127.0.0.1:0", "replication.replication_factor": 3 },
  });
  client = new Client({ bootstrap: ids.map((id) => cluster.server(id).address), retryMs: 60_000 });
});
afterAll(async () => {
  await client?.close();
  await cluster?.dispose();
});

async function leaderOf(topic: string): Promise<number> {
  const { topics } = await client.admin.cluster();
  return topics.find(({ name }) => name === topic)?.partitions[0]?.leader ?? -1;
}

async function create(topic: string, strategy: CopysetStrategy): Promise<void> {
  const configs = { "pyralog.copyset.strategy": strategy };
  await client.admin.createTopic({ name: topic, partitions: 1, replicas: 3, configs });
}

async function produce(topic: string, from: number, to: number): Promise<void> {
  const producer = client.producer({ lingerMs: 1 });
  let failed = 0;
  for (let i = from; i < to; i += 1) {
    producer.enqueue({ topic, partition: 0, value: String(i).padStart(100, "0") }, (error) => {
      if (error !== null) failed += 1;
    });
    await producer.waitForCapacity();
    if (i % 200 === 0) await Bun.sleep(1);
  }
  await producer.close();
  expect(failed).toBe(0);
}

/** Reads `total` values and returns them in arrival order. */
async function read(topic: string, total: number, onProgress: (count: number) => void = () => {}) {
  const found: number[] = [];
  const decoder = new TextDecoder();
  for await (const { records } of client.consumer([{ topic }])) {
    for (const { value } of records) found.push(Number(decoder.decode(value ?? undefined)));
    onProgress(found.length);
    if (found.length >= total) break;
  }
  return found;
}

/** Returns the bytes that leaders served to clients, and the bytes proxied between nodes. */
async function byteCounters(): Promise<readonly [served: number, proxied: number]> {
  const all = await Promise.all(ids.map((id) => cluster.metrics(id)));
  const sum = (name: string): number =>
    all.reduce((bytes, each) => bytes + (each.get(`pyralog_${name}`) ?? Number.NaN), 0);
  return [sum('fetched_bytes_total{role="leader"}'), sum("proxied_bytes_total")];
}

const all = Array.from({ length: count }, (_, i) => i);

test("[system] cluster: a copyset-aware consumer bypasses a leader that stores no data", async () => {
  const topic = "spread";
  await create(topic, "per_record_coordinator");
  await produce(topic, 0, count);
  const leader = await leaderOf(topic);
  // Restart the leader to empty its cache of recent batches.
  await cluster.server(leader).kill9();
  await until("a new leader is elected", async () => {
    const now = await leaderOf(topic);
    return now > 0 && now !== leader;
  });
  await cluster.server(leader).start();
  const before = await byteCounters();
  expect(await read(topic, count)).toEqual(all);
  expect(await byteCounters()).toEqual(before);
  // An ordinary client fetches from the leader, which must proxy the reads.
  const lines = await kcat(cluster.server(1).address, ["-C", "-t", topic, "-e", "-q"]);
  expect(lines.toString().trimEnd().split("\n").map(Number)).toEqual(all);
  const [served, proxied] = await byteCounters();
  expect([served - before[0] > count * 100, proxied > before[1]]).toEqual([true, true]);
});

test.each(
  copysetStrategies.map(
    (each) => [each === "per_record_hybrid" ? "[system]" : "[long]", each] as const,
  ),
)(
  "%s cluster: a consumer reads every record once and in order while the leader dies (%s)",
  async (_, strategy) => {
    const topic = `while-${strategy}`;
    await create(topic, strategy);
    const halfway = Promise.withResolvers<void>();
    const reading = read(topic, count, (received) => {
      if (received > count / 3) halfway.resolve();
    });
    const writing = produce(topic, 0, count);
    await halfway.promise;
    const dead = await leaderOf(topic);
    await cluster.server(dead).kill9();
    await writing;
    expect(await reading).toEqual(all);
    await cluster.server(dead).start();
  },
);
