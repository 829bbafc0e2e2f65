// Idempotent producers across restarts of an in-memory node: what a load reads, the order of the
// batches that wait for it, and load failures.

import { describe, expect, spyOn, test } from "bun:test";
import type { ProduceResponse } from "../../../proto/kafka/00_produce.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { keyedProducerIdMin, noTopicId, slot } from "../../../src/base/ids.ts";
import {
  keyedProducersPerPartitionMax,
  producerLoadRetryMs,
  diskStallMs,
} from "../../../src/limits/limits.ts";
import { portionSizes } from "../../../src/limits/portions.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { type ScriptedNode, startNode } from "../scripted.ts";
import { ProducerLoader } from "../../../src/core/partition/producers/producer_loader.ts";
import { readsMax } from "../../../src/core/partition/producers/request_queue.ts";

const mebibyte = 1 << 20;

function withTopic(kafka: Record<string, string> = {}, partitions = 1): ScriptedNode {
  const node = startNode(kafka);
  const topic = { name: "t", numPartitions: partitions, replicationFactor: -1 };
  node.request("CreateTopics", 7, {
    topics: [{ ...topic, assignments: [], configs: [] }],
    timeoutMs: 1000,
    validateOnly: false,
  });
  return node;
}

/** One record; `producer` < 0: not idempotent. */
function batchOf(producer: number, sequence: number, bytes = 10, epoch = 0): Uint8Array {
  const record = { key: null, value: new Uint8Array(bytes), timestamp: 1_600_000_000_000 };
  const from = { producerId: producer, producerEpoch: epoch, baseSequence: sequence };
  return new Uint8Array(buildBatch([record], producer < 0 ? {} : from));
}

function send(
  node: ScriptedNode,
  records: Uint8Array,
  overrides: { index?: number; connection?: number },
) {
  const { index = 0, connection = 1 } = overrides;
  const topic = { name: "t", topicId: noTopicId, partitions: [{ index, records }] };
  const request = { transactionalId: null, acks: -1, timeoutMs: 1000, topics: [topic] };
  return node.send("Produce", 9, request, connection);
}

function responseTo(node: ScriptedNode, call: ReturnType<typeof send>) {
  return node.responseTo<ProduceResponse>(call)?.topics[0]?.partitions[0];
}

function produce(node: ScriptedNode, records: Uint8Array, index = 0) {
  const call = send(node, records, { index });
  node.runUntilIdle();
  const result = responseTo(node, call);
  return result?.errorCode === 0 ? Number(result.baseOffset) : -(result?.errorCode ?? 0);
}

/** Producer 7 writes nine 1 MiB batches, which triggers a producer snapshot. */
function withSnapshot(kafka: Record<string, string> = {}): ScriptedNode {
  const node = withTopic(kafka);
  for (let i = 0; i < 9; i += 1) expect(produce(node, batchOf(7, i, mebibyte - 200))).toBe(i);
  return node;
}

describe("producer state after a restart", () => {
  test("opening a partition and non-idempotent batches do not load producer state", () => {
    let node = withTopic();
    for (let i = 0; i < 7; i += 1) produce(node, batchOf(7, i));
    node = node.powerCut();
    node.heldReads = [];
    for (let i = 0; i < 10; i += 1) node.tick(10);
    expect(produce(node, batchOf(-1, -1))).toBe(7);
    expect(node.heldReads).toEqual([]);
    expect(node.store.headersRead).toEqual([]);
  });

  test("evicted idempotency keys trigger a snapshot once they would double the table", () => {
    const node = withTopic();
    produce(node, batchOf(7, 0));
    const table = node.node.broker.partitions.producers.tableOf(slot(0));
    const snapshots = spyOn(table, "snapshot");
    let count = 0;
    const snapshotsAfter = (keys: number): number => {
      for (; count < keys * keyedProducersPerPartitionMax; count += 1)
        table.recordBatch(keyedProducerIdMin + count, 0, 0, 1, 0, 0, count * 1000);
      produce(node, batchOf(-1, -1));
      return snapshots.mock.calls.length;
    };
    expect([1.9, 2.1, 2.9].map(snapshotsAfter)).toEqual([0, 1, 1]);
  });

  test("a partition that never had a batch has no producers to load", () => {
    const node = withTopic();
    node.heldReads = [];
    expect(produce(node, batchOf(7, 0))).toBe(0);
    expect(node.heldReads).toEqual([]);
  });

  test("without a snapshot, state is rebuilt from batch headers", () => {
    let node = withTopic();
    for (let i = 0; i < 7; i += 1) produce(node, batchOf(7, i));
    produce(node, batchOf(-1, -1));
    node = node.powerCut();
    expect(produce(node, batchOf(7, 6))).toBe(6);
    expect(produce(node, batchOf(7, 9))).toBe(-ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER);
    expect(produce(node, batchOf(7, 7))).toBe(8);
    expect(node.store.headersRead).toEqual([0, 1, 2, 3, 4, 5, 6, 7]);
  });

  test("batches covered by a snapshot are not read", () => {
    let node = withSnapshot();
    node = node.powerCut();
    expect(produce(node, batchOf(7, 8, mebibyte - 200))).toBe(8);
    expect(produce(node, batchOf(7, 3, mebibyte - 200))).toBe(
      -ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
    );
    expect(produce(node, batchOf(7, 9))).toBe(9);
    expect(node.store.headersRead).toEqual([]);
  });

  test("state combines the snapshot with the batch headers after it", () => {
    let node = withSnapshot();
    produce(node, batchOf(-1, -1));
    produce(node, batchOf(8, 0));
    produce(node, batchOf(7, 9));
    produce(node, batchOf(7, 0, 10, 1));
    node = node.powerCut();
    expect(produce(node, batchOf(8, 0))).toBe(10);
    expect(produce(node, batchOf(7, 0, 10, 1))).toBe(12);
    expect(produce(node, batchOf(7, 10))).toBe(-ErrorCode.INVALID_PRODUCER_EPOCH);
    expect(node.store.headersRead).toEqual([9, 10, 11, 12]);
  });

  for (const fault of ["newer", "gone", "corrupt", "failed"] as const) {
    test(`an unusable snapshot falls back to all batch headers (${fault})`, () => {
      let node = withSnapshot();
      node = node.powerCut();
      if (fault === "corrupt" || fault === "failed") node.store.producerSnapshotStatus = fault;
      else
        for (const stream of node.store.streams.values()) {
          if (fault === "gone") stream.producerSnapshot = null;
          // The format version follows the four-byte leader epoch.
          else stream.producerSnapshot?.state.set([2], 4);
        }
      expect(produce(node, batchOf(7, 8, mebibyte - 200))).toBe(8);
      expect(node.store.headersRead).toEqual([0, 1, 2, 3, 4, 5, 6, 7, 8]);
    });
  }

  test("a producer expires by its last activity, also across a restart", () => {
    const kafka = { "producer.id.expiration.ms": "60000" };
    let node = withSnapshot(kafka);
    node = node.powerCut();
    node.tick(61_000);
    expect(produce(node, batchOf(7, 3, mebibyte - 200))).toBe(9);
    node = withTopic(kafka);
    produce(node, batchOf(7, 0));
    node = node.powerCut();
    node.tick(61_000);
    // Without a snapshot the last activity is unknown. Record timestamps come from the client.
    expect(produce(node, batchOf(7, 0))).toBe(0);
  });
});

describe("batches after a rejected one", () => {
  const retry = -ErrorCode.NOT_ENOUGH_REPLICAS;
  const gap = -ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER;
  const produceAll = (node: ScriptedNode, sequences: number[]) =>
    sequences.map((sequence) => produce(node, batchOf(7, sequence)));

  /** Batch 0 is stored, and the others were rejected before the node loaded its producers. */
  function withRejected(...sequences: number[]): ScriptedNode {
    let node = withTopic();
    produce(node, batchOf(7, 0));
    node = node.powerCut();
    for (const sequence of sequences)
      node.node.broker.partitions.producers.onRejected(slot(0), 7, 0, sequence);
    return node;
  }

  test("get a retriable error until it is retried", () => {
    expect(produceAll(withRejected(1), [2, 3, 1, 2, 3, 5])).toEqual([retry, retry, 1, 2, 3, gap]);
  });

  test("also wait for a second rejected batch", () => {
    expect(produceAll(withRejected(1, 2), [1, 3, 2, 3])).toEqual([1, retry, 2, 3]);
  });

  test("are out of order once the client has given up on it", () => {
    expect(produceAll(withRejected(1), [2, 2, 2, 2])).toEqual([retry, retry, retry, gap]);
  });

  test("wait although the node did not know the partition then", () => {
    const node = withTopic();
    expect(produce(node, batchOf(7, 0), 1)).toBe(-ErrorCode.UNKNOWN_TOPIC_OR_PARTITION);
    const topics = [{ name: "t", count: 2, assignments: null }];
    node.request("CreatePartitions", 3, { topics, timeoutMs: 1000, validateOnly: false });
    expect([1, 0, 1].map((each) => produce(node, batchOf(7, each), 1))).toEqual([retry, 0, 1]);
  });
});

describe("caches of a node with a small pool", () => {
  test("a batch does not overtake a rejected one that was evicted", () => {
    const node = withTopic({}, 3);
    const { producers } = node.node.broker.partitions;
    node.node.broker.budgets.state.capacity = 2048;
    for (const index of [0, 1, 2]) producers.onRejected(slot(index), 7, 0, 5);
    expect([...producers.slots()]).toEqual([]);
    node.node.broker.budgets.state.capacity = mebibyte;
    const results = [6, 7, 5, 6, 7].map((sequence) => produce(node, batchOf(7, sequence)));
    const retry = -ErrorCode.NOT_ENOUGH_REPLICAS;
    expect(results).toEqual([retry, retry, 0, 1, 2]);
    expect(produce(node, batchOf(8, 0))).toBe(3);
  });

  test("each partition indexes as few as one aborted transaction", () => {
    const node = withTopic({}, 8);
    for (let index = 0; index < 8; index += 1) produce(node, batchOf(7, 0), index);
    node.node.broker.budgets.state.capacity = 1024;
    expect(node.node.broker.partitions.producers.abortedMax).toBe(1);
  });

  test("idle partitions give up aborted transactions as other partitions get producers", () => {
    const node = withTopic({}, 64);
    const { producers } = node.node.broker.partitions;
    node.node.broker.budgets.state.capacity = mebibyte;
    const counts = [];
    const indexes = [];
    for (let index = 0; index < 64; index += 1) {
      produce(node, batchOf(7, 0), index);
      const { transactions } = producers.tableOf(slot(index));
      for (let i = 0; i < producers.abortedMax; i += 1)
        transactions.aborted.push({ producerId: 7, firstOffset: 2 * i, lastOffset: 2 * i + 1 });
      indexes.push(transactions);
      counts.push(indexes.reduce((sum, { aborted }) => sum + aborted.length, 0));
    }
    expect(Math.max(...counts)).toBeLessThanOrEqual((1.25 * mebibyte) / 256);
  });
});

describe("batches waiting for producer state", () => {
  function restarted(partitions = 1): ScriptedNode {
    let node = withTopic({}, partitions);
    for (let index = 0; index < partitions; index += 1) {
      for (let i = 0; i < 4; i += 1) produce(node, batchOf(7, i), index);
    }
    node = node.powerCut();
    node.heldReads = [];
    return node;
  }

  test("are appended in arrival order across connections", () => {
    const node = restarted();
    const calls = [
      send(node, batchOf(7, 4), {}),
      send(node, batchOf(-1, -1), {}),
      send(node, batchOf(7, 5), {}),
      send(node, batchOf(8, 0), { connection: 2 }),
      send(node, batchOf(-1, -1), { connection: 2 }),
      send(node, batchOf(7, 4), { connection: 3 }),
    ];
    node.runUntilIdle();
    const late = send(node, batchOf(-1, -1), { connection: 4 });
    node.runUntilIdle();
    expect([...calls, late].map((call) => responseTo(node, call))).toEqual(
      new Array(7).fill(undefined),
    );
    node.releaseReads();
    const offsets = [...calls, late].map((call) => Number(responseTo(node, call)?.baseOffset));
    expect(offsets).toEqual([4, 5, 6, 7, 8, 4, 9]);
  });

  test("do not block other partitions, and concurrent loads are limited", () => {
    using load = spyOn(ProducerLoader.prototype, "load");
    const partitions = portionSizes.producerLoads + 4;
    const node = restarted(partitions);
    const calls = Array.from({ length: partitions }, (_, index) =>
      send(node, batchOf(7, 3), { index }),
    );
    node.runUntilIdle();
    expect(load).toHaveBeenCalledTimes(portionSizes.producerLoads * 0.75);
    expect(node.heldReads).toHaveLength(readsMax);
    expect(produce(node, batchOf(-1, -1), partitions - 1)).toBe(-0);
    node.releaseReads();
    expect(calls.map((call) => Number(responseTo(node, call)?.baseOffset))).toEqual(
      new Array(partitions).fill(3),
    );
  });

  test("cost linear work when their topic is deleted", () => {
    const partitions = 4 * portionSizes.producerLoads;
    const node = restarted(partitions);
    for (let index = 0; index < partitions; index += 1) send(node, batchOf(7, 3), { index });
    node.runUntilIdle();
    const lookups = spyOn(node.image, "slotTopic");
    node.request("DeleteTopics", 3, { topics: [], topicNames: ["t"], timeoutMs: 1000 });
    expect([...node.node.broker.partitions.producers.blockedSlots()]).toEqual([]);
    expect(lookups.mock.calls.length).toBeLessThan(50 * partitions);
  });

  test("are rejected when the load fails, unless they are non-idempotent", () => {
    const node = restarted();
    node.store.headersStatus = "failed";
    const first = send(node, batchOf(7, 3), {});
    const plain = send(node, batchOf(-1, -1), {});
    node.runUntilIdle();
    node.releaseReads();
    expect(responseTo(node, first)?.errorCode).toBe(ErrorCode.KAFKA_STORAGE_ERROR);
    expect(Number(responseTo(node, plain)?.baseOffset)).toBe(4);
    node.store.headersStatus = "ok";
    expect(produce(node, batchOf(7, 3))).toBe(-ErrorCode.KAFKA_STORAGE_ERROR);
    node.tick(producerLoadRetryMs);
    expect(produce(node, batchOf(7, 3))).toBe(3);
  });

  test("keep their order when the load fails", () => {
    const node = restarted();
    node.store.headersStatus = "failed";
    const rejected = [send(node, batchOf(9, 0), {}), send(node, batchOf(9, 1), {})];
    node.runUntilIdle();
    node.releaseReads();
    expect(rejected.map((call) => responseTo(node, call)?.errorCode)).toEqual([
      ErrorCode.KAFKA_STORAGE_ERROR,
      ErrorCode.KAFKA_STORAGE_ERROR,
    ]);
    node.store.headersStatus = "ok";
    node.tick(producerLoadRetryMs);
    // This batch was in flight when the first was rejected.
    expect(produce(node, batchOf(9, 2))).toBe(-ErrorCode.NOT_ENOUGH_REPLICAS);
    expect([0, 1, 2].map((sequence) => produce(node, batchOf(9, sequence)))).toEqual([4, 5, 6]);
  });

  test("do not trigger a snapshot of unloaded state", () => {
    const node = restarted();
    node.node.broker.partitions.producers.snapshotInterval = { bytes: 1, times: 0 };
    node.store.headersStatus = "failed";
    send(node, batchOf(9, 0), {});
    node.runUntilIdle();
    node.releaseReads();
    // The table has a rejected batch but none of the stored producers.
    for (let i = 0; i < 3; i += 1) expect(produce(node, batchOf(-1, 0))).toBe(4 + i);
    node.store.headersStatus = "ok";
    const next = node.powerCut();
    expect(produce(next, batchOf(7, 3))).toBe(3);
  });

  test("keep their order when the partition fails to open", () => {
    const node = withTopic();
    node.store.failsOpens = true;
    expect(produce(node, batchOf(9, 0))).toBe(-ErrorCode.KAFKA_STORAGE_ERROR);
    node.store.failsOpens = false;
    expect(produce(node, batchOf(9, 1))).toBe(-ErrorCode.NOT_ENOUGH_REPLICAS);
    expect([0, 1].map((sequence) => produce(node, batchOf(9, sequence)))).toEqual([0, 1]);
  });

  test("proceed when the stored batch headers are corrupt", () => {
    const node = restarted();
    node.store.headersStatus = "corrupt";
    const call = send(node, batchOf(7, 9), {});
    node.runUntilIdle();
    node.releaseReads();
    expect(responseTo(node, call)?.errorCode).toBe(ErrorCode.NONE);
    expect(Number(responseTo(node, call)?.baseOffset)).toBe(4);
  });

  test("are rejected when their topic is deleted, and the load is abandoned", () => {
    const node = restarted();
    const calls = [0, 1].map((index) => send(node, batchOf(7, 4), { index }));
    node.runUntilIdle();
    node.request("DeleteTopics", 4, { topicNames: ["t"], topics: [], timeoutMs: 1000 }, 9);
    expect(calls.map((call) => responseTo(node, call)?.errorCode)).toEqual([
      ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
      ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ]);
    node.releaseReads();
    expect(node.store.headersRead).toEqual([]);
  });
});

describe("batches rejected for lack of space", () => {
  const large = 4 * mebibyte;

  /** Returns a node whose staging ring has space only for small batches until the next sync. */
  function withNearlyFullRing(): ScriptedNode {
    const node = withTopic({ "message.max.bytes": String(8 * mebibyte) });
    node.autoSync = false;
    while (node.store.credit > large) {
      send(node, batchOf(-1, -1, large - mebibyte), {});
      node.runUntilIdle();
    }
    return node;
  }

  test("wait instead, in order, while the disk makes progress", () => {
    const node = withNearlyFullRing();
    const calls = [send(node, batchOf(7, 0, large), {}), send(node, batchOf(7, 1), {})];
    node.runUntilIdle();
    node.autoSync = true;
    node.cluster.tick(500, 10);
    const [first, second] = calls.map((call) => responseTo(node, call));
    expect([first, second]).toMatchObject([
      { errorCode: 0 },
      { baseOffset: Number(first?.baseOffset) + 1 },
    ]);
  });

  function withStalledDisk(): ScriptedNode {
    const node = withNearlyFullRing();
    node.cluster.tick(2 * diskStallMs, 50);
    return node;
  }

  test("must be retried before their producer's later batches", () => {
    const node = withStalledDisk();
    const first = send(node, batchOf(7, 0, large), {});
    const second = send(node, batchOf(7, 1), {});
    const other = send(node, batchOf(8, 1), {});
    node.runUntilIdle();
    expect(responseTo(node, first)?.errorCode).toBe(ErrorCode.KAFKA_STORAGE_ERROR);
    expect(responseTo(node, second)?.errorCode).toBe(ErrorCode.NOT_ENOUGH_REPLICAS);
    node.autoSync = true;
    node.runUntilIdle();
    expect(responseTo(node, other)?.errorCode).toBe(0);
    expect(produce(node, batchOf(7, 1))).toBe(-ErrorCode.NOT_ENOUGH_REPLICAS);
    const at = Number(responseTo(node, other)?.baseOffset);
    expect(produce(node, batchOf(7, 0, large))).toBe(at + 1);
    expect(produce(node, batchOf(7, 1))).toBe(at + 2);
    expect(produce(node, batchOf(7, 0, large))).toBe(at + 1);
  });

  test("stop blocking when the producer bumps its epoch", () => {
    const node = withStalledDisk();
    const first = send(node, batchOf(7, 0, large), {});
    node.runUntilIdle();
    expect(responseTo(node, first)?.errorCode).toBe(ErrorCode.KAFKA_STORAGE_ERROR);
    node.autoSync = true;
    node.runUntilIdle();
    expect(produce(node, batchOf(7, 0, 10, 1))).toBeGreaterThan(0);
    expect(produce(node, batchOf(7, 1, 10, 1))).toBeGreaterThan(0);
    expect(produce(node, batchOf(7, 0, large))).toBe(-ErrorCode.INVALID_PRODUCER_EPOCH);
  });

  test("keep their order on a full disk, across an expiration scan", () => {
    const node = withTopic();
    node.node.step({ kind: "disk-state", isWritable: false }, node);
    expect(produce(node, batchOf(7, 0))).toBe(-ErrorCode.KAFKA_STORAGE_ERROR);
    node.tick(600_000);
    node.node.step({ kind: "disk-state", isWritable: true }, node);
    expect(produce(node, batchOf(7, 1))).toBe(-ErrorCode.NOT_ENOUGH_REPLICAS);
    expect(produce(node, batchOf(7, 0))).toBe(0);
    expect(produce(node, batchOf(7, 1))).toBe(1);
  });
});

test("at a producer limit, new producers are rejected and existing ones are still deduplicated", () => {
  const limits = { partition: 3 };
  const rejected = -ErrorCode.POLICY_VIOLATION;
  let node = withTopic({ "producer.id.expiration.ms": "60000" }, 2);
  for (let restarts = 0; restarts < 2; restarts += 1) {
    node = node.powerCut();
    node.node.broker.partitions.producers.limits = limits;
    expect([1, 2, 3, 4, 1].map((id) => produce(node, batchOf(id, 0)))).toEqual([
      0,
      1,
      2,
      rejected,
      0,
    ]);
  }
  expect(produce(node, batchOf(-1, -1))).toBe(3);
  node.tick(700_000);
  expect(produce(node, batchOf(4, 0))).toBe(4);
});

test.each([
  ["have expired", 61_000, 1],
  ["expire after it", 40_000, 11],
])("a restart does not revive producers that %s", (_, idleMs, count) => {
  let node = withTopic({ "producer.id.expiration.ms": "60000" });
  const wait = (ms: number): void => {
    for (let waited = 0; waited < ms; waited += 1000) node.tick(1000);
  };
  const producers = () => node.node.broker.partitions.producers.tableOf(slot(0));
  for (let id = 0; id < 10; id += 1) produce(node, batchOf(id, 0));
  wait(idleMs);
  // Snapshots are not synced by themselves.
  produce(node, batchOf(-1, -1));
  node = node.powerCut();
  produce(node, batchOf(99, 0));
  expect(producers().count).toBe(count);
  wait(30_000);
  expect(producers().count).toBe(1);
});
