// Which copies `pyralog.repair.rate` limits, and which Kafka's two throttled rates do (ADR 156).

import { fail } from "node:assert";
import { expect, test } from "bun:test";
import { nodeId, partitionIndex, type Slot } from "../../../src/base/ids.ts";
import { ConfigResource } from "../../../src/core/metadata/metadata.ts";
import { portionSizes } from "../../../src/limits/portions.ts";
import { batchOf, produceBatch } from "./data_requests.ts";
import { OperatedCluster } from "./operations_fixture.ts";

const rates = ["leader", "follower"].map((side) => `${side}.replication.throttled.rate`);
const batchBytes = 20_000;

function reassign(cluster: OperatedCluster, indexes: Iterable<number>, ...ids: number[]): void {
  const of = { topic: cluster.topic.id, nodes: ids.map(nodeId) };
  const partitions = Array.from(indexes, (index) => ({ ...of, partition: partitionIndex(index) }));
  cluster.commit({ kind: "reassign", partitions });
}

/** A node applies a rate at its next tick. */
function setRate(cluster: OperatedCluster, name: string, value: string): void {
  cluster.configure("broker", name, value);
  cluster.tick(100, 50);
}

const movingCount = ({ topic, image }: OperatedCluster): number =>
  topic.slots.filter((slot) => image.reassignmentOf(slot as Slot) !== null).length;

/** All partitions are on nodes 1, 2 and 3, with five batches each. Node 4 is empty. */
function start(partitions: number, format = "batches"): OperatedCluster {
  const kafka = { "log.cleaner.backoff.ms": "50", "log.roll.ms": "100" };
  const cluster = new OperatedCluster(4, { kafka });
  cluster.createTopic("t", partitions);
  reassign(cluster, cluster.topic.slots.keys(), 1, 2, 3);
  cluster.tickUntil(() => movingCount(cluster) === 0);
  cluster.fill(5, batchBytes);
  if (format === "chunks") {
    cluster.configure("topic", "cleanup.policy", "compact");
    for (const slot of cluster.topic.slots)
      cluster.tickUntil(() => cluster.image.prefixOf(slot as Slot).end === 5);
  }
  return cluster;
}

const cases = rates.flatMap((rate) => ["batches", "chunks"].map((format) => [rate, format]));

test.each([...cases, ["pyralog.repair.rate", "batches"]])(
  "repair throttle: %s limits a move of %s",
  (rate, format) => {
    const cluster = start(3, format);
    setRate(cluster, rate, String(batchBytes));
    reassign(cluster, [0, 1, 2], 1, 2, 4);
    // Three sources can each send at the leader rate.
    expect(cluster.tickUntil(() => movingCount(cluster) === 0)).toBeGreaterThan(2000);
  },
);

test("repair throttle: a move with its own rates is not limited by that of repairs", () => {
  const cluster = start(3);
  setRate(cluster, "pyralog.repair.rate", "1000");
  for (const rate of rates) setRate(cluster, rate, "100000000");
  reassign(cluster, [0, 1, 2], 1, 2, 4);
  expect(cluster.tickUntil(() => movingCount(cluster) === 0)).toBeLessThan(2000);
});

test.each(rates)("repair throttle: a node catches up while %s stalls its moves", (rate) => {
  const moves = 3 * portionSizes.repairTasks;
  const cluster = start(1 + moves);
  reassign(cluster, [0], 1, 2, 4);
  cluster.tickUntil(() => movingCount(cluster) === 0);
  setRate(cluster, rate, "1");
  reassign(cluster, cluster.topic.slots.keys().drop(1), 1, 2, 4);
  cluster.tick(1000, 50);
  cluster.kill(4);
  cluster.fence(4);
  for (const index of [0, moves])
    for (let i = 0; i < 20; i += 1)
      produceBatch(cluster.leader(index), batchOf(["x".repeat(batchBytes)]), { index });
  cluster.tick(1000, 50);
  const { health } = cluster.restart(4).node.broker;
  expect(cluster.tickUntil(() => health.notReadyReasons().length === 0)).toBeLessThan(2000);
  expect(cluster.partitions()[0]?.isrNodes).toContain(nodeId(4));
  expect(movingCount(cluster)).toBe(moves);
});

test.each(cases)("repair throttle: %s stops limiting %s once a replica is lost", (rate, format) => {
  const cluster = start(3, format);
  setRate(cluster, rate, "1");
  reassign(cluster, [0], 1, 2, 4);
  cluster.kill(3);
  cluster.fence(3);
  cluster.tick(3000, 50);
  expect(movingCount(cluster)).toBe(1);
  const { node, incarnation } = cluster.image.nodeOf(nodeId(3)) ?? fail("the node is registered");
  cluster.commit({ kind: "declare-lost", node, incarnation });
  expect(movingCount(cluster)).toBe(3);
  expect(cluster.tickUntil(() => movingCount(cluster) === 0)).toBeLessThan(5000);
});

test("repair throttle: an invalid rate that an older release has stored counts as the default", () => {
  const cluster = start(1);
  for (const id of [1, 2, 3, 4])
    cluster
      .node(id)
      .node.broker.image.configs.change(ConfigResource.broker, "", [
        { name: "pyralog.repair.rate", value: "200MB" },
      ]);
  cluster.createTopic("next-change", 1);
  cluster.tick(100, 50);
  reassign(cluster, [0], 1, 2, 4);
  expect(cluster.tickUntil(() => movingCount(cluster) === 0)).toBeLessThan(2000);
});
