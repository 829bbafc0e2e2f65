// Compares share groups on three Pyralog nodes and three Kafka brokers, with the same Bun workers. It prints
// accepted records per second and the servers' CPU time, for batches and for one record at a time.
//
//   bun bench/share.ts [--seconds 5] [--rounds 5] [--servers pyralog,kafka]

import { parseArgs } from "node:util";
import { Client } from "../src/client/client.ts";
import { exitOnSignals } from "../test/harness/process/child.ts";
import { treeCpuSeconds } from "../test/harness/process/proc.ts";
import { Cluster } from "../test/harness/servers/cluster.ts";
import { KafkaCluster } from "../test/harness/servers/kafka_cluster.ts";
import { until } from "../test/harness/until.ts";

const { values: flags } = parseArgs({
  options: {
    seconds: { type: "string", default: "5" },
    rounds: { type: "string", default: "5" },
    servers: { type: "string", default: "pyralog,kafka" },
  },
});
const [nodes, workerCount, timeoutMs] = [[1, 2, 3], 6, 120_000];
const value = "x".repeat(100);
const cases = [
  { name: "batches", maxRecords: 500, backlog: 1_000_000 },
  { name: "single", maxRecords: 1, backlog: 100_000 },
];
const internalTopics = {
  "offsets.topic.replication.factor": 3,
  "offsets.topic.num.partitions": 3,
  "share.coordinator.state.topic.replication.factor": 3,
  "share.coordinator.state.topic.min.isr": 2,
  "share.coordinator.state.topic.num.partitions": 3,
};

async function start(name: string) {
  const cluster =
    name === "kafka"
      ? await KafkaCluster.start(nodes.length, () => ({ broker: internalTopics }))
      : await Cluster.start(nodes.length, { node: { "kafka.offsets_topic_num_partitions": 3 } });
  const servers = nodes.map((id) => cluster.server(id));
  const client = new Client({
    bootstrap: servers.map(({ address }) => address),
    retryMs: timeoutMs,
  });
  for (const { name: topic, backlog } of cases) {
    await client.admin.createTopic({
      name: topic,
      partitions: nodes.length,
      replicas: nodes.length,
    });
    const producer = client.producer();
    // Each round makes one batch per partition, of about 16 KB as with the Java producer.
    for (let sent = 0; sent < backlog; sent += 450)
      await Promise.all(
        Array.from({ length: 450 }, (_, i) =>
          producer.send({ topic, partition: i % nodes.length, value }),
        ),
      );
    await producer.close();
  }
  const cpuSeconds = () => servers.reduce((sum, { pid }) => sum + treeCpuSeconds(pid), 0);
  return { name, cluster, client, cpuSeconds };
}

/** The clock starts once every worker has records, because Kafka assigns partitions later. */
async function measure(
  { client, cpuSeconds }: Awaited<ReturnType<typeof start>>,
  { name: topic, maxRecords, backlog }: (typeof cases)[number],
) {
  const group = crypto.randomUUID();
  await client.admin.configure({ group }, { "share.auto.offset.reset": "earliest" });
  let [accepted, readyCount] = [0, 0];
  const ready = Promise.withResolvers<void>();
  const consumers = Array.from({ length: workerCount }, () =>
    client.shareConsumer(group, [topic], {
      maxRecords,
      onAcknowledgment: ({ offsets, error }) =>
        void (accepted += error === null ? offsets.length : 0),
    }),
  );
  const workers = consumers.map(async (consumer) => {
    let isFirst = true;
    for await (const _ of consumer) {
      if (!isFirst) continue;
      isFirst = false;
      if (++readyCount === workerCount) ready.resolve();
      await Promise.race([ready.promise, Bun.sleep(20_000)]);
    }
  });
  await until("the workers", () => readyCount === workerCount, timeoutMs);
  const before = { accepted, ms: performance.now(), cpu: cpuSeconds() };
  while (performance.now() < before.ms + 1000 * Number(flags.seconds) && accepted < 0.8 * backlog)
    await Bun.sleep(20);
  const [records, ms, cpu] = [
    accepted - before.accepted,
    performance.now() - before.ms,
    cpuSeconds() - before.cpu,
  ];
  for (const consumer of consumers) consumer.stop();
  await Promise.all(workers);
  return `${Math.round((1000 * records) / ms)} records/s, ${((1e6 * cpu) / records).toFixed(2)} CPU-µs per record`;
}

exitOnSignals();
const targets = [];
for (const name of flags.servers.split(",")) targets.push(await start(name));
for (let round = 1; round <= Number(flags.rounds); round += 1)
  for (const each of cases)
    for (const target of targets)
      console.log(`round ${round}, ${each.name}, ${target.name}: ${await measure(target, each)}`);
for (const { client, cluster } of targets) {
  await client.close();
  await cluster.dispose();
}
process.exit(0);
