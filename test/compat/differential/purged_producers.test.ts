// When a partition whose records are all deleted forgets its idempotent producers. This is the evidence
// for that entry in docs/reference/known_limits.md, and for the exception in test/sim/checkers/logs.ts.

import { expect, test } from "bun:test";
import * as api from "../../harness/kafka/apis.ts";
import { encodeBatch } from "../../harness/kafka/batch.ts";
import { Connection } from "../../harness/kafka/connection.ts";
import { reassign } from "../../harness/kafka/flexible.ts";
import { Cluster } from "../../harness/servers/cluster.ts";
import { KafkaCluster } from "../../harness/servers/kafka_cluster.ts";
import { until } from "../../harness/until.ts";

/** Each topic gets two batches, and is then deleted below `logStart`. Nodes 2 and 3 restart in turn. */
const topics = [
  { name: "purged", logStart: 2, from: [1], to: [1] },
  { name: "trimmed-moved", logStart: 1, from: [2], to: [1] },
  { name: "purged-moved", logStart: 2, from: [2], to: [1] },
  { name: "trimmed-restarted", logStart: 1, from: [2, 3], to: [2, 3] },
  { name: "purged-restarted", logStart: 2, from: [2, 3], to: [2, 3] },
];
const forgottenByKafka = ["purged-moved", "purged-restarted"];

/** Repeats `request` on the leader until it succeeds, while all replicas are in sync. */
async function onLeader<T extends { error: number }>(
  bootstrap: Connection,
  topic: string,
  replicas: readonly number[],
  request: (leader: Connection) => Promise<T>,
): Promise<T | undefined> {
  let result: T | undefined;
  await until(`${topic} serves on nodes ${replicas.join()}`, async () => {
    const metadata = await api.clusterMetadata(bootstrap, [topic]);
    const { leader = -1, isr = [] } = metadata.topics[0]?.partitions[0] ?? {};
    const address = metadata.nodes.get(leader);
    // Pyralog replaces one of two replicas with a spare node as soon as it stops.
    const isPlaced = replicas.length > 1 || leader === replicas[0];
    if (address === undefined || !isPlaced || isr.length !== replicas.length) return false;
    const connection = await Connection.open(address);
    result = await request(connection).finally(() => connection.close());
    return result.error === api.code.none;
  });
  return result;
}

/** Returns the topics that store a retry of their second batch again. */
async function findDuplicates(cluster: Pick<Cluster, "server" | "dispose">): Promise<string[]> {
  const bootstrap = await Connection.open(cluster.server(1).address);
  try {
    let id = -1;
    await until("three brokers and a producer ID", async () => {
      ({ id } = await api.initProducerId(bootstrap));
      return id >= 0 && (await api.clusterMetadata(bootstrap, [])).nodes.size === 3;
    });
    const record = { key: null, value: Buffer.from("x"), timestamp: Date.now() };
    const produce = (topic: string, replicas: readonly number[], sequence: number) => {
      const batch = encodeBatch([record], { producer: { id, epoch: 0, sequence } });
      return onLeader(bootstrap, topic, replicas, (leader) => api.produce(leader, topic, 0, batch));
    };
    const waitForReplicas = async () => {
      for (const { name, to } of topics)
        await onLeader(bootstrap, name, to, (leader) => api.listOffset(leader, name, 0, -1));
    };
    for (const { name, logStart, from, to } of topics) {
      expect((await api.createTopic(bootstrap, name, { assignment: [from] })).error).toBe(0);
      for (const sequence of [0, 1]) await produce(name, from, sequence);
      await onLeader(bootstrap, name, from, (leader) =>
        api.deleteRecords(leader, name, 0, logStart),
      );
      expect(await reassign(bootstrap, name, to)).toBe(0);
    }
    for (const node of [2, 3]) {
      await waitForReplicas();
      await cluster.server(node).stop();
      await cluster.server(node).start();
    }
    const duplicates: string[] = [];
    for (const { name, to } of topics)
      if ((await produce(name, to, 1))?.baseOffset !== 1) duplicates.push(name);
    return duplicates;
  } finally {
    bootstrap.close();
    await cluster.dispose();
  }
}

test("purged producers: Kafka stores a retry twice after an empty partition has moved or restarted", async () => {
  expect(await findDuplicates(await KafkaCluster.start(3))).toEqual(forgottenByKafka);
}, 600_000);

test("purged producers: Pyralog stores a retry twice only where Kafka does", async () => {
  const duplicates = await findDuplicates(await Cluster.start(3));
  expect(duplicates.filter((name) => !forgottenByKafka.includes(name))).toEqual([]);
}, 600_000);
