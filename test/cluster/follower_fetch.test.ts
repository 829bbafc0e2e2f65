// Consumers with client.rack fetch from the follower in their rack (KIP-392) and miss no record
// when that follower or the leader dies.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { copysetStrategies } from "../../src/contracts/log/copyset.ts";
import { Client } from "../../src/client/client.ts";
import { javaSession } from "../compat/clients/java_driver.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { kcat, kcatCommand } from "../harness/tools/kcat.ts";
import { until } from "../harness/until.ts";

const ids = [1, 2, 3];
const count = 20_000;
const value = (i: number): string => String(i).padStart(100, "0");

let cluster: Cluster;
let client: Client;
let bootstrap: string;

beforeAll(async () => {
  cluster = await Cluster.start(ids.length, {
    hasRacks: true,
    node: { "server.http_addr": "127.0.0.1:0" },
  });
  bootstrap = ids.map((id) => cluster.server(id).address).join(",");
  client = new Client({ bootstrap: bootstrap.split(","), retryMs: 60_000 });
});
afterAll(async () => {
  await client?.close();
  await cluster?.dispose();
});

async function leaderOf(topic: string): Promise<number> {
  const { topics } = await client.admin.cluster();
  return topics.find(({ name }) => name === topic)?.partitions[0]?.leader ?? -1;
}

/** Returns the record bytes that each node has served to clients. */
async function fetchedBytes(): Promise<ReadonlyMap<number, number>> {
  const found = new Map<number, number>();
  for (const id of ids) {
    const metrics = await cluster.metrics(id);
    const of = (as: string): number =>
      metrics.get(`pyralog_fetched_bytes_total{role="${as}"}`) ?? Number.NaN;
    found.set(id, of("leader") + of("follower"));
  }
  return found;
}

async function produce(topic: string, from: number, to: number): Promise<void> {
  const producer = client.producer({ lingerMs: 0 });
  const errors: Error[] = [];
  for (let i = from; i < to; i += 1) {
    producer.enqueue({ topic, partition: 0, value: value(i) }, (error) => {
      if (error !== null) errors.push(error);
    });
    await producer.waitForCapacity();
    if (i % 50 === 0) await Bun.sleep(1);
  }
  await producer.close();
  expect(errors).toEqual([]);
}

const expected = Array.from({ length: count }, (_, i) => value(i));

test.each(
  copysetStrategies.map(
    (each) => [each === "per_partition" ? "[system]" : "[long]", each] as const,
  ),
)("%s cluster: kcat reads from the node in its rack (%s)", async (_, strategy) => {
  const topic = `near-${strategy}`;
  // With a smaller quorum the follower could lag, and the leader would then serve the consumer.
  const configs = { "pyralog.copyset.strategy": strategy, "min.insync.replicas": "3" };
  await client.admin.createTopic({ name: topic, partitions: 1, configs });
  await produce(topic, 0, count);
  const leader = await leaderOf(topic);
  const follower = ids.find((id) => id !== leader) ?? 0;
  const before = await fetchedBytes();
  const args = ["-C", "-t", topic, "-e", "-q", "-X", `client.rack=r${follower}`];
  const lines = (await kcat(bootstrap, args)).toString().trimEnd().split("\n");
  expect(lines).toEqual(expected);
  const after = await fetchedBytes();
  const delta = (id: number): number => (after.get(id) ?? 0) - (before.get(id) ?? 0);
  expect([delta(leader), delta(follower) > count * 100]).toEqual([0, true]);
});

/** Kills the leader and then the consumer's follower while producing. */
async function produceWithFailures(topic: string, follower: number, from = 0): Promise<void> {
  await produce(topic, from, count / 4);
  const dead = await leaderOf(topic);
  await cluster.server(dead).kill9();
  await produce(topic, count / 4, count / 2);
  await cluster.server(dead).start();
  await until("all replicas are in sync", async () => {
    const { topics } = await client.admin.cluster();
    return topics.find(({ name }) => name === topic)?.partitions[0]?.inSync.length === 3;
  });
  await cluster.server(follower).kill9();
  await produce(topic, count / 2, (count / 4) * 3);
  await cluster.server(follower).start();
  await produce(topic, (count / 4) * 3, count);
}

test("[system] cluster: kcat reads every record once while the leader and the follower die", async () => {
  const topic = "leader-moves-kcat";
  await client.admin.createTopic({ name: topic, partitions: 1 });
  const leader = await leaderOf(topic);
  const follower = ids.find((id) => id !== leader) ?? 0;
  const args = [
    "-C",
    "-t",
    topic,
    "-c",
    String(count),
    "-q",
    "-u",
    "-X",
    `client.rack=r${follower}`,
  ];
  const reader = Bun.spawn(kcatCommand(bootstrap, args), { stdout: "pipe", stderr: "inherit" });
  try {
    const text = new Response(reader.stdout).text();
    await produceWithFailures(topic, follower);
    expect((await text).trimEnd().split("\n")).toEqual(expected);
  } finally {
    reader.kill("SIGKILL");
  }
});

test("[long] cluster: the Java client reads every record once while the leader and the follower die", async () => {
  const topic = "leader-moves-java";
  await client.admin.createTopic({ name: topic, partitions: 1 });
  const leader = await leaderOf(topic);
  const follower = ids.find((id) => id !== leader) ?? 0;
  const session = await javaSession(bootstrap, `r${follower}`);
  const before = await fetchedBytes();
  const reading = session.consume(topic, { group: null, count });
  await produce(topic, 0, 100);
  await until("the follower serves it", async () => {
    return ((await fetchedBytes()).get(follower) ?? 0) > (before.get(follower) ?? 0);
  });
  await produceWithFailures(topic, follower, 100);
  const values = (await reading).map((record) => Buffer.from(record.value ?? []).toString());
  expect(values).toEqual(expected);
  await session.close();
});
