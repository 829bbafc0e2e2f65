// A new partition gets the slot of a deleted one, and nothing else of it.

import { expect, spyOn, test } from "bun:test";
import type { DescribeBacklogResponse } from "../../proto/kafka/1021_describe_backlog.ts";
import type { Slot } from "../../src/base/ids.ts";
import { lookupsPerOwnerMax, slotQuarantineMs } from "../../src/base/limits.ts";
import type { Replicator } from "../../src/core/replication/replication.ts";
import { batchOf, fetchPartition, produceBatch, produceRequest } from "./data_requests.ts";
import { OperatedCluster } from "./operations_fixture.ts";

const idempotent = { producerId: 7, producerEpoch: 0, baseSequence: 0 };

function slotsOn(cluster: OperatedCluster, id: number): number[] {
  return [...(cluster.node(id).node.broker.image.topicByName("t")?.slots ?? [])].sort();
}

function recreate(cluster: OperatedCluster, waitMs: number): void {
  cluster.commit({ kind: "delete-topics", topics: [cluster.topic.id] });
  cluster.tick(waitMs, 500);
  cluster.createTopic("t", 3);
  cluster.runUntilIdle();
}

/** `OperatedCluster.leader` uses slots of the cluster's own image, which reuses none. */
function start(nodeCount: number): OperatedCluster {
  const cluster = new OperatedCluster(nodeCount);
  cluster.createTopic("t", 3);
  cluster.runUntilIdle();
  return cluster;
}

test.each([1, 3])(
  "slots: a reused slot starts without offsets, epochs or producers (%d nodes)",
  (count) => {
    const cluster = start(count);
    // A restart raises the epochs and fences.
    cluster.fill(2);
    cluster.restart(1);
    cluster.tick(2000, 100);
    expect(produceBatch(cluster.leader(), batchOf(["old"], idempotent))?.baseOffset).toBe(
      2 as never,
    );
    recreate(cluster, slotQuarantineMs + 3000);
    for (let id = 1; id <= count; id += 1) expect(slotsOn(cluster, id)).toEqual([0, 1, 2]);
    // The old high watermark would not fail a write, but would expose uncommitted records.
    for (let id = 1; id <= count; id += 1) {
      const { broker } = cluster.node(id).node;
      const { member } = broker.partitions.replication as Replicator;
      for (const slot of broker.image.topicByName("t")?.partitionSlots() ?? [])
        expect<number[]>([member.highWatermarkOf(slot), broker.image.epochOf(slot)]).toEqual([
          0, 1,
        ]);
    }
    for (const index of [0, 1, 2]) {
      const result = produceBatch(cluster.leader(index), batchOf(["new"], idempotent), { index });
      expect(result).toMatchObject({ errorCode: 0, baseOffset: 0 });
    }
    cluster.tick(1000, 100);
    expect([cluster.readAll(), cluster.reasons()]).toEqual([[1, 1, 1], []]);
    for (let id = 1; id <= count; id += 1) expect(cluster.storedBatches(id)).toBe(3);
    expect(cluster.node(1).machine.process?.control.core.image.slotCount).toBe(3);
  },
);

test.each([1, 3])("slots: a restart reuses the slots deleted in its log (%d nodes)", (count) => {
  const cluster = start(count);
  for (let i = 0; i < 5; i += 1) recreate(cluster, 0);
  cluster.fill(1);
  expect(cluster.node(1).node.broker.image.slotCount).toBe(18);
  expect(cluster.restart(1).node.broker.image.slotCount).toBe(3);
  cluster.tick(2000, 100);
  expect(cluster.readAll()).toEqual([1, 1, 1]);
});

test("slots: a stalled failover is forgotten as soon as its topic is deleted", () => {
  const cluster = start(3);
  cluster.fill(1);
  for (const id of [1, 2]) cluster.partition(id, 3);
  cluster.partition(1, 2);
  cluster.fence(3);
  const { failingOver } = cluster.node(1).node.broker.availability;
  cluster.tickUntil(() => failingOver.size > 0);
  cluster.commit({ kind: "delete-topics", topics: [cluster.topic.id] });
  cluster.runUntilIdle();
  expect(failingOver.size).toBe(0);
});

test("slots: a slot is not reused while a read that started before the deletion is pending", () => {
  const cluster = start(1);
  cluster.fill(1);
  const node = cluster.node(1);
  node.heldReads = [];
  fetchPartition(node, 0);
  recreate(cluster, 2 * slotQuarantineMs);
  expect(slotsOn(cluster, 1)).toEqual([3, 4, 5]);
  node.releaseReads();
  recreate(cluster, slotQuarantineMs + 3000);
  expect(node.node.broker.image.slotCount).toBe(6);
});

test("slots: a slow DescribeBacklog does not describe the topic that has got a deleted one's slots", () => {
  const cluster = start(1);
  const node = cluster.node(1);
  const fill = (name: string, count: number) => {
    const partitions = Array.from({ length: count }, (_, partition) => ({ partition, offset: 0 }));
    for (const { partition: index } of partitions)
      node.request("Produce", 9, produceRequest(batchOf(["v"]), { name, index }));
    return { name, partitions };
  };
  cluster.createTopic("slow", 8);
  const request = { topics: [fill("t", 3), fill("slow", 8)], clients: [] };
  const call = node.createCall("DescribeBacklog", 0, request, 1);
  // The client's other lookups fill its window, so the survey waits in "slow".
  let release = (): void => {};
  node.node.broker.clientLookups.add(call, {
    weight: lookupsPerOwnerMax,
    start: (end) => (release = end),
    fail() {},
  });
  node.step({ kind: "request", call });
  cluster.commit({ kind: "delete-topics", topics: [cluster.topic.id] });
  cluster.tick(slotQuarantineMs + 3000, 500);
  cluster.createTopic("secret", 3);
  fill("secret", 3);
  expect(node.node.broker.image.slotCount).toBe(11);
  node.node.broker.begin(node);
  release();
  node.node.broker.end();
  node.runUntilIdle();
  const { topics = [] } = node.responseTo<DescribeBacklogResponse>(call) ?? {};
  expect(topics.map(({ partitions }) => partitions.length)).toEqual([0, 8]);
});

test("slots: a slow DeleteRecords does not report the log start of a deleted topic's slot", () => {
  const cluster = start(1);
  cluster.fill(1);
  const node = cluster.node(1);
  const { broker } = node.node;
  const end = broker.partitions.highWatermarkOf(broker.image.topicByName("t")?.slots[0] as Slot);
  const propose = spyOn(broker.clientProposals, "propose").mockImplementation(() => {});
  const topics = [{ name: "t", partitions: [{ partitionIndex: 0, offset: -1 }] }];
  const call = node.createCall("DeleteRecords", 2, { topics }, 1);
  node.step({ kind: "request", call });
  recreate(cluster, slotQuarantineMs + 3000);
  broker.begin(node);
  propose.mock.calls[0]?.[2]({ kind: "trim" } as never);
  broker.end();
  expect(end).toBeGreaterThan(0);
  expect(node.responseTo(call)).toMatchObject({
    topics: [{ partitions: [{ lowWatermark: end }] }],
  });
});

test("slots: no map or set of a node keeps the slot of a deleted partition", () => {
  const cluster = new OperatedCluster(3, { kafka: { "log.cleaner.backoff.ms": "100" } });
  // No other number in this test is that high.
  const slot = 331;
  cluster.createTopic("filler", slot);
  const holders = new Map<object, string | undefined>();
  const spies = [
    [Map.prototype, "set"],
    [Set.prototype, "add"],
  ].map(([prototype, name]) => {
    const original = Reflect.get(prototype as object, name as string);
    return spyOn(prototype as never, name as never).mockImplementation(function (
      this: object,
      ...args: unknown[]
    ) {
      if (args[0] === slot && !holders.has(this)) holders.set(this, new Error().stack);
      return original.apply(this, args);
    } as never);
  });
  try {
    cluster.createTopic("t", 1);
    cluster.runUntilIdle();
    produceBatch(cluster.leader(), batchOf(["old"], idempotent));
    cluster.fence(cluster.leader().machine.id);
    cluster.fill(1);
    for (const node of cluster.nodes.values()) fetchPartition(node, 0, { rackId: "r" } as never);
  } finally {
    for (const spy of spies) (spy as { mockRestore(): void }).mockRestore();
  }
  expect(holders.size).toBeGreaterThan(10);
  cluster.commit({ kind: "delete-topics", topics: [cluster.topic.id] });
  cluster.tick(slotQuarantineMs + 3000, 1000);
  const references = Array.from(
    holders,
    ([holder, stack]) => [new WeakRef(holder as Set<number>), stack] as const,
  );
  holders.clear();
  return Bun.sleep(0).then(() => {
    Bun.gc(true);
    const kept = references.filter(([reference]) => reference.deref()?.has(slot));
    expect(kept.map(([, stack]) => stack)).toEqual([]);
    expect(cluster.nodes.size).toBe(3);
  });
});
