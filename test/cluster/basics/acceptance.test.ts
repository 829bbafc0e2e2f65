// What Pyralog promises, shown with the public client on real nodes that start from acceptance.toml.

import { expect, test } from "bun:test";
import { Client } from "../../../src/client/client.ts";
import { ConfiguredCluster } from "../../harness/servers/configured_cluster.ts";
import { raftTimeoutsEnv } from "../../harness/servers/cluster.ts";
import { until } from "../../harness/until.ts";

const config = await Bun.file(`${import.meta.dir}/acceptance.toml`).text();

function numbered(count: number, length = 0): string[] {
  return Array.from({ length: count }, (_, i) => `record ${i}`.padEnd(length));
}

async function write(client: Client, topic: string, values: readonly string[]): Promise<void> {
  const producer = client.producer({ batchBytes: 131_072 });
  await Promise.all(values.map((value) => producer.send({ topic, value })));
  await producer.close();
}

async function read(client: Client, topic: string): Promise<string[]> {
  const values: string[] = [];
  for await (const { records } of client.consumer([{ topic }], { untilEnd: true }))
    for (const { value } of records) values.push(new TextDecoder().decode(value ?? undefined));
  return values;
}

async function partitionOf(client: Client, topic: string) {
  const [partition] = (await client.admin.topic(topic)).partitions;
  if (partition === undefined) throw new Error(`${topic} has no partition`);
  return partition;
}

const sum = (numbers: readonly number[]): number => numbers.reduce((a, b) => a + b, 0);

test("acceptance: three nodes keep every record, in order, when the leader is killed [Linux: 127.0.0.2]", async () => {
  await using cluster = await ConfiguredCluster.start(3, config);
  await using client = new Client({ bootstrap: cluster.bootstrap() });
  const values = numbered(2000);

  await write(client, "orders", values.slice(0, 1000));
  expect(await read(client, "orders")).toEqual(values.slice(0, 1000));
  expect(sum(await cluster.metric("pyralog_records_written_total"))).toBeGreaterThanOrEqual(1000);
  expect(sum(await cluster.metric("pyralog_write_latency_seconds_count"))).toBeGreaterThan(0);
  expect(sum(await cluster.metric("pyralog_active_connections"))).toBeGreaterThan(0);

  await cluster.kill((await partitionOf(client, "orders")).leader);
  await write(client, "orders", values.slice(1000));
  expect(await read(client, "orders")).toEqual(values);
});

test("[system] acceptance: in a network partition, only the majority takes writes", async () => {
  await using cluster = await ConfiguredCluster.start(5, config);
  await using client = new Client({ bootstrap: cluster.bootstrap() });
  await write(client, "orders", ["before"]);

  const { replicas } = await partitionOf(client, "orders");
  const [leader = -1] = replicas;
  const minority = [leader, cluster.nodes.find((node) => !replicas.includes(node)) ?? -1];
  await cluster.partition(minority);

  // A Kafka client would find its way to the majority. An HTTP request stays with its node.
  const post = (node: number) =>
    fetch(`http://${cluster.address(node, "http")}/v1/topics/orders/records`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify({ records: [{ value: "minority" }] }),
    });
  const attempts = Promise.all(minority.map(post));
  const majority = cluster.nodes.filter((node) => !minority.includes(node));
  await using majorityClient = new Client({ bootstrap: cluster.bootstrap(majority) });
  await write(majorityClient, "orders", ["majority"]);
  for (const { status } of await attempts) expect([503, 504]).toContain(status);

  await cluster.heal();
  await until("the old leader has caught up and leads again", async () => {
    const partition = await partitionOf(majorityClient, "orders");
    return partition.leader === leader && partition.inSync.length === 3;
  });
  await write(client, "orders", ["after"]);
  expect(await read(client, "orders")).toEqual(["before", "majority", "after"]);
});

// The next two measure disks. Longer timeouts keep a busy machine from moving the leader meanwhile.

/** Writes the values, and returns the bytes that each node has written to its disk for them. */
async function diskLoadOf(
  cluster: ConfiguredCluster,
  client: Client,
  topic: string,
  values: string[],
) {
  const before = await cluster.metric("pyralog_written_bytes_total");
  await write(client, topic, values);
  const after = await cluster.metric("pyralog_written_bytes_total");
  return after.map((bytes, node) => bytes - (before[node] ?? 0));
}

test("[system] acceptance: a leader that only coordinates stores no records", async () => {
  const strategy = '{ type = "PerRecord", seed = 42, leader_stores_data = false }';
  const coordinating = config.replace('"PerPartition"', strategy);
  await using cluster = await ConfiguredCluster.start(5, coordinating, raftTimeoutsEnv);
  await using client = new Client({ bootstrap: cluster.bootstrap() });
  await client.admin.createTopic({ name: "clicks" });
  const { leader } = await partitionOf(client, "clicks");
  const values = numbered(10_000, 1000);

  const load = await diskLoadOf(cluster, client, "clicks", values);
  for (const [node, bytes] of load.entries())
    if (node === leader) expect(bytes).toBeLessThan(100_000);
    else expect(bytes).toBeGreaterThan(2_000_000);
  expect(await read(client, "clicks")).toEqual(values);
});

test("[system] acceptance: per-record copysets spread a partition's load over the nodes", async () => {
  await using cluster = await ConfiguredCluster.start(10, config, raftTimeoutsEnv);
  await using client = new Client({ bootstrap: cluster.bootstrap() });
  const measure = async (name: string) => {
    await client.admin.createTopic({ name, configs: { "pyralog.copyset.strategy": name } });
    const load = await diskLoadOf(cluster, client, name, numbered(100_000, 100));
    const mean = sum(load) / load.length;
    const deviation = Math.hypot(...load.map((bytes) => bytes - mean)) / Math.sqrt(load.length);
    return { deviation, busiest: Math.max(...load) };
  };

  const fixed = await measure("per_partition");
  const striped = await measure("per_record_coordinator");
  expect(striped.deviation).toBeLessThan(fixed.deviation / 2);
  expect(striped.busiest).toBeLessThan(fixed.busiest * 0.7);
});
