// Compares the availability of Pyralog and Apache Kafka after one failure. For each replication
// factor, a cluster with one more node than that has a topic for every min.insync.replicas. Prints a
// table, and exits with 1 if Kafka serves where Pyralog does not.
//
// Usage: bun test/compat/differential/availability.ts [replication factor...]

import * as api from "../../harness/kafka/apis.ts";
import { readBatches, singleRecordBatch } from "../../harness/kafka/batch.ts";
import { KafkaClient } from "../../harness/kafka/client.ts";
import { Connection } from "../../harness/kafka/connection.ts";
import { Cluster } from "../../harness/servers/cluster.ts";
import { KafkaCluster } from "../../harness/servers/kafka_cluster.ts";
import { until } from "../../harness/until.ts";

type AnyCluster = Pick<Cluster, "server" | "wipe" | "dispose">;

/** In ascending order. With "some", every partition has a leader, but hides its last record. */
const levels = ["no", "some", "yes"] as const;
type Level = (typeof levels)[number];
type Service = Readonly<Record<"reads" | "writes", Level>>;

/** Node 1 is Kafka's only controller. */
const failingNode = 2;
const failoverMsMax = 180_000;
const writeMsMax = 60_000;
const batch = singleRecordBatch(Buffer.from("x"), Date.now());

const failures: Readonly<Record<string, (cluster: AnyCluster) => Promise<void>>> = {
  async "lost disk"(cluster) {
    await (await cluster.wipe(failingNode)).whenReady();
  },
  "killed node": (cluster) => cluster.server(failingNode).kill9(),
};

/** Whether `request` succeeds on the leader of every partition before the deadline. */
async function succeedsEverywhere(
  bootstrap: Connection,
  topic: string,
  deadlineMs: number,
  request: (leader: Connection, partition: number) => Promise<boolean>,
): Promise<boolean> {
  const done = new Set<number>();
  for (const end = performance.now() + deadlineMs; performance.now() < end; await Bun.sleep(1000)) {
    const { nodes, topics } = await api.clusterMetadata(bootstrap, [topic]);
    const partitions = topics[0]?.partitions ?? [];
    for (const [partition, { leader }] of partitions.entries()) {
      const address = nodes.get(leader);
      if (done.has(partition) || address === undefined) continue;
      // Metadata can name the failed node for a while.
      const connection = await Connection.open(address).catch(() => null);
      if (connection === null) continue;
      if (await request(connection, partition).catch(() => false)) done.add(partition);
      connection.close();
    }
    if (done.size > 0 && done.size === partitions.length) return true;
  }
  return false;
}

function canWrite(bootstrap: Connection, topic: string): Promise<boolean> {
  return succeedsEverywhere(bootstrap, topic, writeMsMax, async (leader, partition) => {
    const { error } = await api.produce(leader, topic, partition, batch, -1, 10_000);
    return error === api.code.none;
  });
}

async function probe(bootstrap: Connection, topic: string): Promise<Service> {
  const canRead = (count: number, deadlineMs: number): Promise<boolean> =>
    succeedsEverywhere(bootstrap, topic, deadlineMs, async (leader, partition) => {
      const { bytes } = await api.fetchPartition(leader, topic, partition, count - 1);
      return readBatches(bytes).length > 0;
    });
  if (!(await canRead(1, failoverMsMax))) return { reads: "no", writes: "no" };
  const hasAll = await canRead(2, writeMsMax);
  return {
    reads: hasAll ? "yes" : "some",
    writes: (await canWrite(bootstrap, topic)) ? "yes" : "no",
  };
}

/** Every node leads a partition, and all replicas are in sync. */
async function prepare(client: KafkaClient, topic: string, factor: number, minIsr: number) {
  const partitions = factor + 1;
  await client.createTopic(topic, partitions, { "min.insync.replicas": `${minIsr}` }, factor);
  if (!(await canWrite(client.connection, topic))) throw new Error(`cannot write to ${topic}`);
  await until(`${topic} is in sync`, async () => {
    const [state] = await api.metadata(client.connection, [topic]);
    return state?.partitions.every(({ isr }) => isr.length === factor) === true;
  });
  if (!(await client.leaders(topic)).leaders.includes(failingNode))
    throw new Error(`node ${failingNode} leads no partition of ${topic}`);
}

/** Returns, for each failure, the service at each min.insync.replicas. */
async function measure(cluster: AnyCluster, factor: number): Promise<Map<string, Service[]>> {
  const results = new Map<string, Service[]>();
  const client = await KafkaClient.connect(cluster.server(1).address);
  const { connection } = client;
  try {
    for (const [name, fail] of Object.entries(failures)) {
      await until("every node is a broker", async () => {
        return (await api.clusterMetadata(connection, [])).nodes.size === factor + 1;
      });
      const topics = Array.from({ length: factor }, (_, i) => `${name.replace(" ", "-")}-${i + 1}`);
      for (const [i, topic] of topics.entries()) await prepare(client, topic, factor, i + 1);
      // The followers may not learn that this second record is committed.
      const written = await Promise.all(topics.map((topic) => canWrite(connection, topic)));
      if (written.includes(false)) throw new Error("cannot write before the failure");
      await fail(cluster);
      results.set(name, await Promise.all(topics.map((topic) => probe(connection, topic))));
      console.error(`${factor} replicas, ${name}: ${JSON.stringify(results.get(name))}`);
    }
    return results;
  } finally {
    client.close();
    await cluster.dispose();
  }
}

const factors = Bun.argv.length > 2 ? Bun.argv.slice(2).map(Number) : [2, 3, 5];
console.log(
  "| Replicas | `min.insync.replicas` | Failure | Kafka reads | Kafka writes | Pyralog reads | Pyralog writes |",
);
console.log("|--:|--:|:--|:--|:--|:--|:--|");
for (const factor of factors) {
  const kafka = await measure(await KafkaCluster.start(factor + 1), factor);
  const pyralog = await measure(await Cluster.start(factor + 1), factor);
  for (const [failure, services] of kafka)
    for (const [i, theirs] of services.entries()) {
      const ours = pyralog.get(failure)?.[i] ?? { reads: "no", writes: "no" };
      const cells = [factor, i + 1, failure, theirs.reads, theirs.writes, ours.reads, ours.writes];
      console.log(`| ${cells.join(" | ")} |`);
      for (const kind of ["reads", "writes"] as const)
        if (levels.indexOf(ours[kind]) < levels.indexOf(theirs[kind])) process.exitCode = 1;
    }
}
