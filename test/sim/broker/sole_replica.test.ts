// Partitions with a single replica (ADR 28), their growth to three, and corrupt peer messages.

import { expect, test } from "bun:test";
import type { ProduceResponse } from "../../../proto/kafka/00_produce.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { nodeId, noTopicId, offset, partitionIndex, slot } from "../../../src/base/ids.ts";
import { ScriptedCluster } from "../scripted.ts";
import {
  baseOffsets,
  batchOf,
  createTopic,
  fetchPartition,
  produceBatch,
  produceRequest,
  withTopic,
} from "./data_requests.ts";

const first = slot(0);

function idempotent(baseSequence: number): Uint8Array {
  return batchOf(["x"], { producerId: 7, producerEpoch: 0, baseSequence });
}

function singleNode() {
  const cluster = new ScriptedCluster(1, { replicationFactor: 1, writeQuorum: 1 });
  const node = cluster.node(1);
  createTopic(node, "t", 1);
  const topic = cluster.image.topicByName("t")?.id ?? noTopicId;
  const reassign = (nodes: readonly number[]) =>
    cluster.commit({
      kind: "reassign",
      partitions: [{ topic, partition: partitionIndex(0), nodes }],
    });
  return { cluster, node, reassign };
}

test("partition: idempotent producers continue after one node grows to three", () => {
  const { cluster, node, reassign } = singleNode();
  node.node.broker.partitions.producers.snapshotInterval = { bytes: 1, times: 0 };
  for (const sequence of [0, 1]) produceBatch(node, idempotent(sequence));
  cluster.kill(1);
  const restarted = cluster.restart(1);
  cluster.addNode();
  cluster.addNode();
  expect(produceBatch(restarted, idempotent(1))).toMatchObject({ errorCode: 0, baseOffset: 1 });
  expect(restarted.store.headersRead).toEqual([]);
  reassign([2, 3]);
  cluster.tick(2000);
  cluster.kill(1);
  for (const sequence of [1, 2])
    expect(produceBatch(cluster.node(2), idempotent(sequence))).toMatchObject({
      errorCode: 0,
      baseOffset: sequence,
    });
});

test("partition: batches in flight survive a reassignment, although request buffers are reused", () => {
  const { cluster, node, reassign } = singleNode();
  cluster.addNode();
  cluster.addNode();
  const send = (sequence: number) => {
    const batch = idempotent(sequence);
    const call = node.send("Produce", 9, produceRequest(batch));
    node.cluster.deliver();
    batch.fill(0xdb);
    return call;
  };
  const staged = send(0);
  reassign([1, 2, 3]);
  const parked = send(1);
  cluster.tick(2000);
  const results = [staged, parked].map(
    (call) => node.responseTo<ProduceResponse>(call)?.topics[0]?.partitions[0],
  );
  expect(results).toMatchObject([0, 1].map((baseOffset) => ({ errorCode: 0, baseOffset })));
  const part = { slot: first, offset: offset(0), limit: offset(2), bytesMax: 1000 };
  for (const { store } of cluster.nodes.values())
    expect(baseOffsets(store.read(part, 1000, true).records)).toEqual([0, 1]);
});

test("partition: a sole replica stages the client's own bytes, once, however slow the disk is", () => {
  const node = withTopic();
  node.tick(10);
  const staged: Uint8Array[] = [];
  const append = node.append.bind(node);
  node.append = (...args) => {
    staged.push(args[6]);
    return append(...args);
  };
  node.autoSync = false;
  const batch = batchOf(["a"]);
  const call = node.send("Produce", 9, produceRequest(batch));
  node.tick(60_000);
  node.sync();
  node.runUntilIdle();
  expect(staged.map((bytes) => bytes === batch)).toEqual([true]);
  expect(node.responseTo(call)).toMatchObject({ topics: [{ partitions: [{ errorCode: 0 }] }] });
});

test("partition: a sole replica leaves no hole when the store rejects one batch", () => {
  let node = withTopic();
  produceBatch(node, batchOf(["a"]));
  Object.assign(node, { append: () => null });
  expect(produceBatch(node, batchOf(["rejected"]))).toBeUndefined();
  Reflect.deleteProperty(node, "append");
  expect(produceBatch(node, batchOf(["next"]))).toBeUndefined();
  node = node.powerCut();
  expect(produceBatch(node, batchOf(["b"]))).toMatchObject({ errorCode: 0, baseOffset: 1 });
  expect(baseOffsets(fetchPartition(node, 0)?.records)).toEqual([0, 1]);
});

test("partition: a restarted single node opens partitions lazily, without writing to a corrupt log", () => {
  let node = withTopic();
  produceBatch(node, batchOf(["a"]));
  node = node.powerCut();
  node.store.isCorrupt = true;
  const { staged: tail } = node.store;
  expect(node.node.broker.partitions.isStored(first)).toBe(false);
  expect(baseOffsets(fetchPartition(node, 0)?.records)).toEqual([0]);
  expect(node.store.staged).toBe(tail);
});

test.each(["a frame of rows", "a traced batch"])(
  "partition: a follower takes nothing from %s with any corrupt byte",
  (kind) => {
    const cluster = new ScriptedCluster(3);
    createTopic(cluster.node(1), "t", 1);
    const from = cluster.image.leaderOf(first);
    const follower = cluster.node(nodeId((from % 3) + 1));
    const isTraced = kind === "a traced batch";
    // A traced batch has a message of its own, like a large one.
    const tracer = new Proxy({}, { get: () => () => isTraced });
    Object.defineProperty(cluster.node(from), "tracer", { value: tracer });
    let message: Uint8Array = new Uint8Array(0);
    follower.step = (input) => {
      if (input.kind === "peer") message = input.message.slice();
    };
    for (const value of ["a", "b"]) produceBatch(cluster.node(from), batchOf([value]));
    const { staged: tail } = follower.store;
    const deliver = (bytes: Uint8Array) => {
      follower.node.step({ kind: "peer", from, message: bytes }, follower);
      const highWatermark: number = follower.node.broker.partitions.highWatermarkOf(first);
      return { highWatermark, isStored: follower.store.staged > tail };
    };
    // In a frame of rows, the store overwrites the batch's base offset and leader epoch.
    const batchAt = message.length - batchOf(["b"]).length;
    const isOverwritten = (at: number) => at >= 0 && at < 16 && (at < 8 || at >= 12);
    const covered = [...message.entries()].filter(
      ([at]) => isTraced || !isOverwritten(at - batchAt),
    );
    for (const [at, byte] of covered)
      expect(deliver(message.with(at, byte ^ 1))).toEqual({ highWatermark: 0, isStored: false });
    const mismatches = follower.logs.filter(({ event }) => event === "peer-checksum-mismatch");
    expect(mismatches).toHaveLength(covered.length);
    expect(deliver(message)).toEqual({ highWatermark: 1, isStored: true });
  },
);

test("partition: a time lookup fails at once when the only replica cannot be read", () => {
  const node = withTopic();
  produceBatch(node, batchOf(["a"]));
  node.store.lookup = () => ({
    status: "failed",
    records: new Uint8Array(0),
    nextOffset: offset(0),
  });
  const partitions = [{ partitionIndex: 0, currentLeaderEpoch: -1, timestamp: 1 }];
  expect(
    node.request<unknown>("ListOffsets", 7, { topics: [{ name: "t", partitions }] }),
  ).toMatchObject({
    topics: [{ partitions: [{ errorCode: ErrorCode.KAFKA_STORAGE_ERROR }] }],
  });
});
