// The project's own consumer where copies change along the log: it computes which nodes hold a record,
// and the leader has nothing to fetch for it.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { type CopysetStrategy, copysetStrategies } from "../../src/base/copyset.ts";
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
  let refused = 0;
  for (let i = from; i < to; i += 1) {
    producer.enqueue({ topic, partition: 0, value: String(i).padStart(100, "0") }, (error) => {
      if (error !== null) refused += 1;
    });
    await producer.room();
    if (i % 200 === 0) await Bun.sleep(1);
  }
  await producer.close();
  expect(refused).toBe(0);
}

/** Values in the order in which they came; ends with the last of `total`. */
async function read(topic: string, total: number, came: (count: number) => void = () => {}) {
  const found: number[] = [];
  const decoder = new TextDecoder();
  for await (const { records } of client.consumer([{ topic }])) {
    for (const { value } of records) found.push(Number(decoder.decode(value ?? undefined)));
    came(found.length);
    if (found.length >= total) break;
  }
  return found;
}

/** Bytes that leaders gave to clients, and that nodes read from each other for that. */
async function counted(): Promise<readonly [given: number, proxied: number]> {
  const all = await Promise.all(ids.map((id) => cluster.metrics(id)));
  const sum = (name: string): number =>
    all.reduce((bytes, each) => bytes + (each.get(`pyralog_${name}`) ?? Number.NaN), 0);
  return [sum('fetched_bytes_total{role="leader"}'), sum("proxied_bytes_total")];
}

const all = Array.from({ length: count }, (_, i) => i);

test("[system] cluster: a leader without copies has nothing to do for a consumer that knows the rows", async () => {
  const topic = "spread";
  await create(topic, "per_record_coordinator");
  await produce(topic, 0, count);
  const leader = await leaderOf(topic);
  // The newest records are in the leader's memory: after a new start it has none.
  await cluster.server(leader).kill9();
  await until("another one leads", async () => {
    const now = await leaderOf(topic);
    return now > 0 && now !== leader;
  });
  await cluster.server(leader).start();
  const before = await counted();
  expect(await read(topic, count)).toEqual(all);
  expect(await counted()).toEqual(before);
  // A client that asks the leader for all makes it fetch what lies on other nodes.
  const lines = await kcat(cluster.server(1).address, ["-C", "-t", topic, "-e", "-q"]);
  expect(lines.toString().trimEnd().split("\n").map(Number)).toEqual(all);
  const [given, proxied] = await counted();
  expect([given - before[0] > count * 100, proxied > before[1]]).toEqual([true, true]);
});

test.each([...copysetStrategies])(
  "cluster: a consumer has every record once and in order while the leader dies (%s)",
  async (strategy) => {
    const topic = `while-${strategy}`;
    await create(topic, strategy);
    const halfway = Promise.withResolvers<void>();
    const reading = read(topic, count, (came) => {
      if (came > count / 3) halfway.resolve();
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
