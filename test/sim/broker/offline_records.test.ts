// Committed records that only an offline node has (ADR 323). In most tests, node 2 is restored from an
// earlier copy, node 3 lags, and node 1 fails before either has copied the records from it.

import { expect, test } from "bun:test";
import { fail } from "node:assert";
import type { DescribeHealthResponse } from "../../../proto/kafka/1002_describe_health.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { nodeId, partitionIndex, type Slot } from "../../../src/base/ids.ts";
import { baseOffsets, batchOf, fetchPartition, listOffset, produceBatch } from "./data_requests.ts";
import { OperatedCluster } from "./operations_fixture.ts";

const all = [0, 1, 2, 3, 4];

/** Offsets 3 and 4 are only on node 1. */
function loseIntactNode(nodeCount: number) {
  const cluster = new OperatedCluster(nodeCount);
  const assignments = [{ partitionIndex: 0, brokerIds: [1, 2, 3] }];
  const topics = [
    { name: "t", numPartitions: -1, replicationFactor: -1, assignments, configs: [] },
  ];
  cluster.node(3).request("CreateTopics", 7, { topics, timeoutMs: 1000, validateOnly: false });
  const slot = cluster.topic.slots[0] as Slot;
  const produce = (baseSequence: number) =>
    produceBatch(
      cluster.leader(),
      batchOf(["a"], { producerId: 7, producerEpoch: 0, baseSequence }),
    );
  const stream = (id: number) => cluster.node(id).store.streams.get(`${cluster.topic.id}/0`);
  for (const sequence of [0, 1, 2]) produce(sequence);
  cluster.tick(1000, 100);
  const snapshot = { ...stream(2), batches: [...(stream(2)?.batches ?? [])] };
  cluster.partition(1, 3);
  cluster.partition(2, 3);
  for (const sequence of [3, 4]) expect(produce(sequence)?.errorCode).toBe(0);
  cluster.tick(1000, 100);
  cluster.node(1).heldReads = [];
  cluster.kill(2);
  Object.assign(stream(2) ?? {}, snapshot);
  cluster.restart(2);
  cluster.tick(500, 50);
  cluster.kill(1);
  cluster.heal();
  cluster.fence(1);
  cluster.tick(15_000, 250);
  expect<number>(cluster.image.targetStartOf(slot)).toBe(5);
  return {
    cluster,
    slot,
    produce,
    stored: (id: number) => stream(id)?.batches.map(({ base }) => base),
    startRebuild: (): void => {
      const { node, incarnation } = cluster.image.nodeOf(nodeId(1)) ?? fail("it is registered");
      cluster.commit({ kind: "declare-lost", node, incarnation });
      cluster.tick(15_000, 250);
    },
  };
}

test("offline records: producer state and timestamp lookups wait for their node", () => {
  const { cluster, produce } = loseIntactNode(3);
  expect(produce(4)?.errorCode).toBe(ErrorCode.KAFKA_STORAGE_ERROR);
  expect(listOffset(cluster.leader(), -3)?.errorCode).not.toBe(ErrorCode.NONE);
  expect(cluster.partitions()).toMatchObject([{ isrNodes: [] }]);
  cluster.restart(1);
  cluster.tick(3000, 100);
  expect(produce(4)).toMatchObject({ errorCode: 0, baseOffset: 4 });
});

test("offline records: a rebuild waits for their node, which keeps them until they are copied", () => {
  const { cluster, slot, stored, startRebuild } = loseIntactNode(4);
  startRebuild();
  expect(cluster.image.reassignmentOf(slot)).not.toBeNull();
  cluster.restart(1);
  cluster.tickUntil(() => cluster.reasons().length === 0);
  expect([2, 3, 4].map(stored)).toEqual([all, all, all]);
  expect(cluster.readAll()).toEqual([5]);
});

function readFrom(cluster: OperatedCluster, from: number): number[] {
  return baseOffsets(fetchPartition(cluster.leader(), from)?.records);
}

function elect(cluster: OperatedCluster) {
  const partitions = [{ topic: cluster.topic.id, partition: partitionIndex(0) }];
  return cluster.commit({ kind: "elect-unclean", partitions });
}

function removeByForce(cluster: OperatedCluster, id: number): void {
  const outcome = cluster.commit({ kind: "unregister", node: nodeId(id), force: true });
  expect(outcome).toMatchObject({ result: { code: ErrorCode.NONE } });
  cluster.tick(5000, 100);
}

/** Stops the replica that is neither node 1 nor the leader, and returns its ID. */
function stopFollower(cluster: OperatedCluster, slot: Slot): number {
  const id = cluster.image.leaderOf(slot) === 2 ? 3 : 2;
  cluster.kill(id);
  cluster.fence(id);
  cluster.tick(1000, 100);
  return id;
}

test.each([3, 4])("offline records: a forced removal gives them up (%d nodes)", (nodeCount) => {
  const { cluster, produce } = loseIntactNode(nodeCount);
  removeByForce(cluster, 1);
  expect(produce(5)).toMatchObject({ errorCode: 0, baseOffset: 5 });
  expect([readFrom(cluster, 0), readFrom(cluster, 3)]).toEqual([[0, 1, 2], [5]]);
  expect(cluster.leader().logs.map(({ event }) => event)).toContain("records-lost");
});

test("offline records: the forced removal of another replica does not give them up", () => {
  const { cluster, slot } = loseIntactNode(5);
  removeByForce(cluster, stopFollower(cluster, slot));
  expect(cluster.image.uncleanElectionOf(slot)).toBeUndefined();
  cluster.restart(1);
  cluster.tickUntil(() => cluster.reasons().length === 0);
  expect(cluster.readAll()).toEqual([5]);
});

test("offline records: once they are given up, consumers skip them while a follower is offline", () => {
  const { cluster, slot, produce, startRebuild } = loseIntactNode(4);
  startRebuild();
  elect(cluster);
  cluster.tick(5000, 100);
  produce(5);
  stopFollower(cluster, slot);
  expect(readFrom(cluster, 3)).toEqual([5]);
});

test("offline records: after an election, consumers still wait for a survivor that has them", () => {
  const { cluster, slot, produce } = loseIntactNode(4);
  const follower = stopFollower(cluster, slot);
  // Node 1 returns, but cannot be read, so the election abandons only the follower.
  cluster.restart(1).heldReads = [];
  cluster.tick(1000, 100);
  expect(elect(cluster)).toMatchObject({ partitions: [{ code: ErrorCode.NONE }] });
  expect(cluster.image.uncleanElectionOf(slot)?.abandoned).toEqual([nodeId(follower)]);
  cluster.kill(1);
  cluster.fence(1);
  cluster.tick(5000, 100);
  expect(fetchPartition(cluster.leader(), 3)?.records?.byteLength ?? 0).toBe(0);
  cluster.restart(1);
  cluster.tick(5000, 100);
  expect(produce(4)).toMatchObject({ errorCode: 0, baseOffset: 4 });
  expect(readFrom(cluster, 3)).toEqual([3, 4]);
});

test.each([3, 4])(
  "offline records: health names their node, and an unclean election gives them up (%d nodes)",
  (nodeCount) => {
    const { cluster, slot, produce, startRebuild } = loseIntactNode(nodeCount);
    startRebuild();
    const health = cluster
      .leader()
      .request<DescribeHealthResponse>("DescribeHealth", 0, { includeCluster: false });
    const reason = health?.reasons.find(({ code }) => code === "records-offline");
    expect(reason?.message).toMatch(/t\/0.*waiting for node 1$/);
    expect(reason?.remedy).toContain("pyralog topic elect-unclean");
    expect(elect(cluster)).toMatchObject({ partitions: [{ code: ErrorCode.NONE }] });
    cluster.tick(5000, 100);
    expect(produce(5)).toMatchObject({ errorCode: 0, baseOffset: 5 });
    expect([readFrom(cluster, 0), readFrom(cluster, 3)]).toEqual([[0, 1, 2], [5]]);
    const events = cluster.leader().logs.map(({ event }) => event);
    expect(events).toContain("producers-incomplete");
    expect(events).toContain("records-lost");
    expect(cluster.image.reassignmentOf(slot)).toBeNull();
    expect(cluster.reasons()).toEqual(
      nodeCount === 3 ? ["node-offline", "under-replicated"] : ["node-offline"],
    );
  },
);

test("offline records: a forced removal ends the wait of a new disk for a hole that was given up", () => {
  const { cluster, slot, produce } = loseIntactNode(3);
  elect(cluster);
  cluster.tick(5000, 100);
  produce(5);
  cluster.restart(1, { losesDisk: true });
  cluster.tickUntil(() => cluster.reasons().length === 0);
  const [absent = 0, replaced = 0] = [1, 2, 3].filter((id) => id !== cluster.image.leaderOf(slot));
  cluster.kill(absent);
  cluster.fence(absent);
  const node = cluster.restart(replaced, { losesDisk: true });
  cluster.tickUntil(() => cluster.reasons(node).includes("records-offline"));
  expect(elect(cluster)).toMatchObject({ partitions: [{ code: ErrorCode.ELECTION_NOT_NEEDED }] });
  removeByForce(cluster, absent);
  expect(cluster.reasons(node)).not.toContain("records-offline");
  expect(readFrom(cluster, 3)).toEqual([5]);
});

test("offline records: a restart of the leader lets an election give up a hole in the open epoch", () => {
  const cluster = new OperatedCluster(4, { strategy: "per_record_coordinator", coordinators: [4] });
  cluster.createTopic("t", 1);
  const produce = () => expect(produceBatch(cluster.leader(), batchOf(["a"]))?.errorCode).toBe(0);
  cluster.partition(4, 3);
  cluster.partition(1, 3);
  cluster.partition(2, 3);
  produce();
  cluster.tick(1000, 100);
  cluster.node(1).heldReads = [];
  cluster.kill(2);
  cluster.heal();
  cluster.node(2).store.streams.get(`${cluster.topic.id}/0`)?.batches.splice(0);
  cluster.restart(2);
  cluster.tick(500, 50);
  cluster.kill(1);
  cluster.fence(1);
  produce();
  cluster.tickUntil(() => cluster.reasons(cluster.node(2)).includes("records-offline"));
  expect(elect(cluster)).toMatchObject({ partitions: [{ code: ErrorCode.ELECTION_NOT_NEEDED }] });
  cluster.restart(4);
  cluster.tick(15_000, 250);
  expect(elect(cluster)).toMatchObject({ partitions: [{ code: ErrorCode.NONE }] });
  cluster.tick(5000, 250);
  expect(readFrom(cluster, 0)).toEqual([1]);
});
