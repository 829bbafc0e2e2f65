// Producers that a new leader has not loaded yet still limit what a client can add (ADR 81).

import { expect, spyOn, test } from "bun:test";
import { ErrorCode } from "../../src/base/error_code.ts";
import { nodeId, offset, partitionIndex, slot } from "../../src/base/ids.ts";
import { DataThread } from "../sim/node/data_thread.ts";
import { ScriptedCluster, ScriptedNode } from "../sim/scripted.ts";
import { Table } from "./compaction_fixture.ts";
import { batchOf, produceBatch, produceRequest } from "./data_requests.ts";

const capacity = 100_000;

function poolOf(node: ScriptedNode) {
  return Object.assign(node.node.broker.budgets.state, { capacity });
}

function produce(node: ScriptedNode, index: number, producerId: number, name = "t") {
  const batch = batchOf(["v"], { producerId, producerEpoch: 0, baseSequence: 0 });
  return produceBatch(node, batch, { name, index });
}

/** Adds producers as fast as the node allows, until it rejects one for good. Returns their number. */
function fill(node: ScriptedNode, index: number, name = "t"): number {
  poolOf(node);
  for (let count = 0, retries = 0; ; ) {
    const code = produce(node, index, count, name)?.errorCode;
    if (code === ErrorCode.POLICY_VIOLATION) return count;
    if (code === ErrorCode.NONE) count += 1;
    else {
      expect([code, (retries += 1) < 400]).toEqual([ErrorCode.NOT_ENOUGH_REPLICAS, true]);
      node.cluster.tick(100, 50);
    }
  }
}

function start(partitionCount: number, nodeCount = 1): ScriptedNode {
  const cluster = new ScriptedCluster(nodeCount);
  cluster.createTopic("t", partitionCount);
  return cluster.node(1);
}

test("inherited producers: restarts do not renew a client's share", () => {
  let node = start(300);
  const counts = [299, 298, 297, 296, 295].map((index) => {
    node = node.powerCut();
    return [index, fill(node, index)] as const;
  });
  for (const [index, count] of counts)
    expect(produce(node, index, count - 1)?.baseOffset).toBe(offset(count - 1));
  expect(poolOf(node).used / capacity).toBeWithin(0.7, 1.1);
});

test("inherited producers: a leadership move does not renew a client's share", () => {
  const { cluster } = start(2, 3);
  const topic = cluster.image.topicByName("t")?.id;
  if (topic === undefined) throw new Error("the topic was not created");
  const moveTo = (id: number): ScriptedNode => {
    const leader = nodeId(id);
    const partitions = [0, 1].map((i) => ({ topic, partition: partitionIndex(i), leader }));
    cluster.commit({ kind: "transfer", partitions });
    cluster.tick(1000);
    return cluster.node(id);
  };
  const count = fill(moveTo(1), 0);
  // A follower that remembers idempotent batches would load their producers anyway.
  cluster.node(2).powerCut();
  cluster.tick(3000);
  expect(fill(moveTo(2), 1)).toBeLessThan(count / 3);
});

test("inherited producers: those of compacted batches count", () => {
  const table = new Table();
  table.cluster.createTopic("u", 1);
  for (let id = 0; id < 1000; id += 1) produce(table.leader, 0, id);
  table.wait(2000);
  expect(table.prefix.end).toBe(1000);
  expect(fill(table.leader.powerCut(), 0, "u")).toBeLessThan(300);
});

test("inherited producers: a small client causes no load", () => {
  let node = start(2);
  fill(node, 0);
  node = node.powerCut();
  poolOf(node);
  for (let id = 0; id < 40; id += 1) expect(produce(node, 1, id)?.errorCode).toBe(0);
  node.cluster.tick(1000);
  expect(node.node.broker.partitions.producers.isLoaded(slot(0))).toBe(false);
});

test("inherited producers: a log without a snapshot is read only for a client", () => {
  let node = start(2);
  produce(node, 0, 7);
  node = node.powerCut();
  fill(node, 1);
  expect(node.node.broker.partitions.producers.isLoaded(slot(0))).toBe(false);
  expect(produce(node, 0, 7)?.baseOffset).toBe(offset(0));
});

test("inherited producers: a batch that joins a background load gets the whole state", () => {
  let node = start(2);
  produce(node, 0, 7);
  node = node.powerCut();
  poolOf(node);
  node.heldReads = [];
  for (let id = 0; id < 50; id += 1) produce(node, 1, id);
  node.cluster.tick(50);
  expect(node.heldReads).toHaveLength(1);
  const retry = batchOf(["v"], { producerId: 7, producerEpoch: 0, baseSequence: 0 });
  const call = node.send("Produce", 9, produceRequest(retry));
  node.releaseReads();
  const partitions = [{ errorCode: ErrorCode.NONE, baseOffset: 0 }];
  expect(node.responseTo(call)).toMatchObject({ topics: [{ partitions }] });
});

test("inherited producers: a stalled load delays new producers for a bounded time", () => {
  let node = start(2);
  const count = fill(node, 0);
  node = node.powerCut();
  const { partitions } = node.node.broker;
  node.heldReads = [];
  expect(fill(node, 1)).toBe(count);
  expect(node.heldReads).toHaveLength(1);
  expect([...partitions.producers.blockedSlots()]).toEqual([]);
});

test("inherited producers: a partition that never opens does not disable the throttle", () => {
  let node = start(3);
  produce(node, 0, 7);
  using held = spyOn(ScriptedNode.prototype, "open").mockImplementation(() => {});
  node = node.powerCut();
  node.cluster.tick(50);
  const openLate = (index: number): void => {
    const args = held.mock.calls.find(([, , partition]) => partition === index);
    if (args === undefined) throw new Error("the node did not try to open the partition");
    DataThread.prototype.open.apply(node, args);
    node.runUntilIdle();
  };
  const isThrottledAfter = (first: number): boolean => {
    for (let id = first; id < first + 100; id += 1)
      if (produce(node, 1, id)?.errorCode === ErrorCode.NOT_ENOUGH_REPLICAS) return true;
    return false;
  };
  poolOf(node);
  openLate(1);
  expect(isThrottledAfter(0)).toBe(true);
  node.cluster.tick(31_000, 1000);
  expect(isThrottledAfter(100)).toBe(false);
  openLate(0);
  expect(isThrottledAfter(200)).toBe(true);
});
