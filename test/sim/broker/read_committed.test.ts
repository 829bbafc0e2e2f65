// The partition side of transactions: admission, the last stable offset and aborted transactions.

import { expect, spyOn, test } from "bun:test";
import type { FetchResponse } from "../../../proto/kafka/01_fetch.ts";
import { elementAt, viewOf } from "../../../src/base/arrays.ts";
import { Attribute } from "../../../src/contracts/log/batch_summary.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { abortedPerPartitionMax } from "../../../src/limits/limits.ts";
import { ProducerLoader } from "../../../src/core/partition/producers/producer_loader.ts";
import { ProducerTable } from "../../../src/core/partition/producers/producers.ts";
import { batchBaseOffset, batchEndOffset, batchesOf } from "../../../src/wire/batch.ts";
import { BatchFilter, buildMarker, readMarker } from "../../../src/wire/markers.ts";
import type { ScriptedCluster, ScriptedNode } from "../scripted.ts";
import {
  baseOffsets,
  batchOf,
  fetchPartition,
  fetchRequest,
  produceBatch,
  produceRequest,
} from "./data_requests.ts";
import { begin, leaderOf, slotOf, startCluster, TestProducer } from "./transaction_requests.ts";

function beginFetch(
  node: ScriptedNode,
  from: number,
  overrides: Parameters<typeof fetchRequest>[1] = {},
) {
  const response = begin(
    node,
    "Fetch",
    12,
    fetchRequest(from, { isolationLevel: 1, maxWaitMs: 300, rackId: "remote", ...overrides }),
  );
  return () => elementAt(elementAt(response().responses, 0).partitions, 0);
}

/** The offsets that a consumer delivers if it fetches one batch at a time. */
function readCommitted(node: ScriptedNode, from = 0): number[] {
  const delivered: number[] = [];
  for (let next = from; ;) {
    const { errorCode, records, abortedTransactions } = beginFetch(node, next, { maxBytes: 1 })();
    expect(errorCode).toBe(ErrorCode.NONE);
    if (!records?.byteLength) return delivered;
    const filter = new BatchFilter(abortedTransactions);
    for (const view of batchesOf(records).map(viewOf)) {
      if (filter.accept(view, 0)) delivered.push(batchBaseOffset(view, 0));
      next = batchEndOffset(view, 0);
    }
  }
}

function listOffset(node: ScriptedNode, timestamp = -1): number | undefined {
  const topics = [{ name: "t", partitions: [{ timestamp }] }];
  return begin(node, "ListOffsets", 9, { replicaId: -1, isolationLevel: 1, topics })().topics[0]
    ?.partitions[0]?.offset;
}

function deleteRecords(cluster: ScriptedCluster, offset: number): void {
  begin(leaderOf(cluster, "t"), "DeleteRecords", 1, {
    topics: [{ name: "t", partitions: [{ offset }] }],
  })();
}

function write(producer: TestProducer, outcome: "commit" | "abort"): void {
  expect([producer.produce(), producer.end(outcome)]).toEqual([0, 0]);
}

test("markers: a marker round-trips and has the size that header scans return", () => {
  const marker = {
    producerId: 2 ** 40,
    producerEpoch: 32767,
    coordinatorEpoch: -1,
    isCommit: true,
  };
  const batch = buildMarker(marker, 1_700_000_000_000);
  expect([readMarker(batch, 0), batch.byteLength]).toEqual([marker, 78]);
  expect(readMarker(batchOf(["a"], { attributes: Attribute.control }), 0)).toBeNull();
});

test("read_committed: a partition without transactions loads no state", () => {
  const cluster = startCluster();
  produceBatch(
    cluster.node(1),
    batchOf(["a"], { producerId: 7, producerEpoch: 0, baseSequence: 0 }),
  );
  const node = cluster.restart(1);
  expect([readCommitted(node), listOffset(node), node.store.headersRead]).toEqual([[0], 1, []]);
  expect(cluster.image.isTransactional(slotOf(cluster, "t"))).toBe(false);
});

test("read_committed: an open transaction hides later records, and its marker wakes long polls", () => {
  const cluster = startCluster(3);
  const leader = leaderOf(cluster, "t");
  const producer = new TestProducer(cluster, 2);
  producer.produce();
  produceBatch(leader, batchOf(["x".repeat(500)]));
  expect(fetchPartition(leader, 0)).toMatchObject({
    highWatermark: 2,
    lastStableOffset: 0,
    abortedTransactions: null,
  });
  expect([-1, -2, -3, 0].map((timestamp) => listOffset(leader, timestamp))).toEqual([0, 0, -1, -1]);
  const polls = [...cluster.nodes.values()].map((node) =>
    beginFetch(node, 0, { minBytes: 400, maxWaitMs: 60_000 }),
  );
  cluster.tick(500, 50);
  expect(leader.node.broker.partitions.transactions.stats()).toMatchObject({
    open: 1,
    lastStableLag: 2,
  });
  producer.end("commit");
  for (const poll of polls) expect(baseOffsets(poll().records)).toEqual([0, 1, 2]);
});

test("read_committed: evicted aborts are read from the log, by any node and after a restart", () => {
  const cluster = startCluster(3);
  const { transactions, producers } = leaderOf(cluster, "t").node.broker.partitions;
  transactions.scans.limits = { aborted: 2, scans: 1, readBytes: 1 };
  producers.snapshotInterval = { bytes: 1, times: 0 };
  const long = new TestProducer(cluster, 2, "long");
  const short = new TestProducer(cluster, 1, "short");
  long.produce();
  for (let i = 0; i < 9; i += 1) write(short, i % 3 === 0 ? "commit" : "abort");
  write(long, "abort");
  write(long, "commit");
  cluster.tick(100);
  expect(producers.tableOf(slotOf(cluster, "t")).transactions.aborted).toHaveLength(2);
  for (const node of cluster.nodes.values()) expect(readCommitted(node)).toEqual([1, 7, 13, 21]);
  cluster.restart(leaderOf(cluster, "t").machine.id);
  const leader = leaderOf(cluster, "t");
  expect(readCommitted(leader, 3)).toEqual([7, 13, 21]);
  expect(leader.node.broker.partitions.transactions.scans.readBytes).toBeGreaterThan(0);
});

test.each(["leader", "follower"])(
  "read_committed: an owner cannot keep every scan by using many topics (on a %s)",
  (role) => {
    const cluster = startCluster(role === "leader" ? 1 : 3);
    const leader = leaderOf(cluster, "t");
    const node = role === "leader" ? leader : cluster.node((leader.machine.id % 3) + 1);
    leader.node.broker.partitions.transactions.scans.limits = {
      aborted: 1,
      scans: 4,
      readBytes: 1,
    };
    const flooded: string[] = [];
    for (let i = 0; flooded.length < 4; i += 1) {
      cluster.createTopic(`f${i}`, 1);
      if (leaderOf(cluster, `f${i}`) === leader) flooded.push(`f${i}`);
    }
    const producer = new TestProducer(cluster, 2);
    for (let i = 0; i < 2; i += 1) {
      const { identity } = producer;
      const attributes = Attribute.transactional;
      const batch = batchOf(["v"], { ...identity, baseSequence: 0, attributes });
      for (const name of [...flooded, "t"]) {
        const response = begin(leader, "Produce", 12, produceRequest(batch, { ...identity, name }));
        cluster.tick(100);
        response();
      }
      producer.end("abort");
      cluster.tick(100);
    }
    const fetchAs = (principal: string, name: string) => {
      const request = fetchRequest(0, {
        name,
        isolationLevel: 1,
        maxWaitMs: 10_000,
        rackId: "remote",
      });
      const connection = 10 + flooded.indexOf(name);
      const call = { ...node.createCall("Fetch", 12, request, connection), principal };
      node.step({ kind: "request", call });
      cluster.deliver();
      return call;
    };
    // These scans do not end, like those of long logs.
    leader.heldReads = [];
    for (const name of flooded) fetchAs("User:flood", name);
    expect(leader.heldReads).toHaveLength(4);
    leader.heldReads = null;
    const call = fetchAs("User:other", "t");
    cluster.tick(2000, 100);
    expect(node.responseTo(call)).toMatchObject({
      responses: [{ partitions: [{ errorCode: 0, abortedTransactions: [{ firstOffset: 0 }] }] }],
    });
  },
);

test("read_committed: open transactions count toward the size of a scan", () => {
  const cluster = startCluster();
  const node = cluster.node(1);
  const { transactions } = node.node.broker.partitions;
  transactions.scans.limits = { aborted: 2, scans: 1, readBytes: 1e6 };
  const producers = Array.from({ length: 8 }, (_, i) => new TestProducer(cluster, 1, `p${i}`));
  for (const producer of producers) producer.produce();
  for (const [i, producer] of producers.entries()) producer.end(i % 3 === 1 ? "commit" : "abort");
  beginFetch(node, 0)();
  expect(transactions.stableRange(slotOf(cluster, "t"), 0)).toMatchObject({
    to: 2,
    aborted: [{ firstOffset: 0 }],
  });
  expect(readCommitted(node)).toEqual([1, 4, 7]);
});

/** The leader's index has evicted the first aborts, and a scan from offset 0 ends below the LSO. */
function startWithEvictedAborts() {
  const cluster = startCluster(3);
  const leader = leaderOf(cluster, "t");
  leader.node.broker.partitions.transactions.scans.limits = { aborted: 2, scans: 1, readBytes: 1 };
  const producer = new TestProducer(cluster, 2);
  for (let i = 0; i < 6; i += 1) write(producer, "abort");
  cluster.tick(100);
  return { leader, follower: cluster.node((leader.machine.id % 3) + 1) };
}

/** No time passes, so the result is undefined if the fetch waits for a timer. */
function fetchAtOnce(node: ScriptedNode, minBytes: number): number | undefined {
  const request = fetchRequest(0, {
    isolationLevel: 1,
    maxWaitMs: 500,
    rackId: "remote",
    minBytes,
  });
  const response = node.request<FetchResponse>("Fetch", 12, request);
  return response && baseOffsets(response.responses[0]?.partitions[0]?.records ?? null)[0];
}

test("read_committed: the leader responds to a follower as soon as its scan has a range", () => {
  expect(fetchAtOnce(startWithEvictedAborts().follower, 1)).toBe(0);
});

test("read_committed: a fetch does not wait for min_bytes at the end of a scan", () => {
  const { leader, follower } = startWithEvictedAborts();
  expect([fetchAtOnce(leader, 600), fetchAtOnce(follower, 600)]).toEqual([0, 0]);
});

test("read_committed: a snapshot does not reopen a transaction whose marker was deleted", () => {
  const cluster = startCluster();
  const { producers } = cluster.node(1).node.broker.partitions;
  const ended = new TestProducer(cluster, 1, "ended");
  const open = new TestProducer(cluster, 1, "open");
  producers.snapshotInterval = { bytes: 1, times: 0 };
  ended.produce();
  open.produce();
  producers.snapshotInterval = { bytes: Infinity, times: 0 };
  ended.end("commit");
  produceBatch(cluster.node(1), batchOf(["plain"]));
  open.produce();
  // Otherwise the trim would write a newer snapshot.
  cluster.node(1).step({ kind: "disk-state", isWritable: false });
  deleteRecords(cluster, 3);
  expect(listOffset(cluster.node(1))).toBe(3);
  expect(listOffset(cluster.restart(1))).toBe(4);
  open.end("abort");
  expect([listOffset(cluster.node(1)), readCommitted(cluster.node(1), 3)]).toEqual([6, [3]]);
});

test.each([1, Infinity])(
  "read_committed: running loads share a bound on aborted transactions (snapshot every %d bytes)",
  (bytes) => {
    const cluster = startCluster();
    cluster.node(1).node.broker.partitions.producers.snapshotInterval = { bytes, times: 0 };
    const producer = new TestProducer(cluster, 2);
    for (let i = 0; i < 20; i += 1) {
      for (const partition of [1, 2]) producer.produce(partition);
      write(producer, "abort");
    }
    write(producer, "commit");
    const counts: number[] = [];
    const load = Reflect.get(ProducerLoader.prototype, "load");
    const spy = spyOn(ProducerLoader.prototype, "load").mockImplementation(function (
      this: ProducerLoader,
      slot,
      limit,
      caller,
    ) {
      cluster.node(1).node.broker.budgets.state.capacity = 15 * 512;
      load.call(this, slot, limit, {
        ...caller,
        done: (table) => {
          if (table?.abortedCount) counts.push(table.abortedCount);
          caller.done(table);
        },
      });
    });
    try {
      cluster.restart(1).tick(100);
    } finally {
      spy.mockRestore();
    }
    // A load ends as soon as it has a current snapshot. Replays run side by side, so each keeps less.
    expect(counts).toHaveLength(3);
    for (const count of counts) expect(count).toBeWithin(1, bytes === 1 ? 16 : 15);
    cluster.node(1).node.broker.budgets.state.capacity = 2 ** 24;
    expect(readCommitted(cluster.node(1))).toEqual([40]);
  },
);

test("read_committed: nothing is served while a marker may be unreadable, until it is deleted", () => {
  const cluster = startCluster();
  write(new TestProducer(cluster, 2), "abort");
  cluster.node(1).store.headersStatus = "corrupt";
  const node = cluster.restart(1);
  expect(beginFetch(node, 0)().errorCode).toBe(ErrorCode.OFFSET_NOT_AVAILABLE);
  expect(node.logs).toContainEqual({ level: "error", event: "producers-incomplete" });
  expect(baseOffsets(fetchPartition(node, 0)?.records)).toEqual([0, 1]);
  deleteRecords(cluster, 2);
  cluster.tick(1000, 500);
  expect(listOffset(node)).toBe(2);
});

test("read_committed: a follower that cannot reach the leader sends the consumer away", () => {
  const cluster = startCluster(3);
  write(new TestProducer(cluster, 2), "abort");
  cluster.tick(100);
  const leader = leaderOf(cluster, "t").machine.id;
  const follower = (leader % 3) + 1;
  cluster.partition(leader, follower);
  const { errorCode, records } = beginFetch(cluster.node(follower), 0, { maxWaitMs: 5000 })();
  expect([errorCode, records?.byteLength]).toEqual([ErrorCode.OFFSET_NOT_AVAILABLE, 0]);
});

test("produce: batches wait in order for their verification, and other producers do not", () => {
  const cluster = startCluster(3);
  const { identity, coordinator } = new TestProducer(cluster, 2);
  const index = [0, 1, 2].findIndex((each) => leaderOf(cluster, "t", each) !== coordinator);
  const leader = leaderOf(cluster, "t", index);
  cluster.partition(leader.machine.id, coordinator.machine.id);
  const responses = [0, 1, 2].map((baseSequence) => {
    const batch = batchOf(["v"], {
      ...identity,
      baseSequence,
      attributes: Attribute.transactional,
    });
    return begin(leader, "Produce", 12, {
      ...produceRequest(batch, { ...identity, index }),
      timeoutMs: 9000,
    });
  });
  expect<unknown>(produceBatch(leader, batchOf(["plain"]), { index })?.baseOffset).toBe(0);
  cluster.heal();
  expect<unknown>(responses.map((each) => each().topics[0]?.partitions[0]?.baseOffset)).toEqual([
    1, 2, 3,
  ]);
});

test("produce: a batch that does not fit the transaction is rejected and not stored", () => {
  const cluster = startCluster();
  const producer = new TestProducer(cluster, 2);
  const identity = { ...producer.identity };
  const send = (
    version: number,
    baseSequence: number,
    attributes: number = Attribute.transactional,
  ) =>
    produceBatch(cluster.node(1), batchOf(["v"], { ...identity, baseSequence, attributes }), {
      ...identity,
      version,
    })?.errorCode;
  expect(send(10, 0)).toBe(ErrorCode.INVALID_TXN_STATE);
  expect(send(11, 0)).toBe(ErrorCode.TRANSACTION_ABORTABLE);
  expect(send(12, 1)).toBe(ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER);
  expect([send(12, 0), send(12, 0)]).toEqual([ErrorCode.NONE, ErrorCode.NONE]);
  expect(send(12, 1, 0)).toBe(ErrorCode.INVALID_TXN_STATE);
  producer.end("abort");
  expect(send(12, 1)).toBe(ErrorCode.INVALID_PRODUCER_EPOCH);
  // The next transaction reuses the sequence, and is not taken for a retry.
  write(producer, "commit");
  expect(readCommitted(cluster.node(1))).toEqual([2]);
});

test("producers: a snapshot keeps open transactions past expiry, and only recent aborts", () => {
  const table = new ProducerTable();
  table.transactions.recordBatch(1, 0, 5);
  table.recordBatch(1, 3, 0, 1, 0, 77, 5);
  const marker = { producerId: 2, producerEpoch: 4, coordinatorEpoch: 9, isCommit: false };
  for (let i = 0; i <= abortedPerPartitionMax; i += 1) {
    table.transactions.recordBatch(2, 2 * i + 1, 5);
    table.recordMarker(marker, 2 * i + 2, 88, 90);
  }
  table.pruneAborted(0);
  const state = table.snapshot();
  expect(ProducerTable.fromSnapshot(state.subarray(0, -8), 1e6)).toBeNull();
  const restored = ProducerTable.fromSnapshot(state, 1e6);
  const open = {
    producerId: 1,
    producerEpoch: 3,
    lastSequence: 0,
    lastTimestamp: 77,
    coordinatorEpoch: -1,
    currentTxnStartOffset: 0,
  };
  expect(restored?.describe()).toEqual([
    open,
    {
      producerId: 2,
      producerEpoch: 4,
      lastSequence: -1,
      lastTimestamp: 88,
      coordinatorEpoch: 9,
      currentTxnStartOffset: -1,
    },
  ]);
  restored?.expire(100);
  expect(restored?.describe()).toEqual([open]);
  expect([restored?.transactions.aborted.length, restored?.transactions.abortedFrom]).toEqual([
    abortedPerPartitionMax,
    3,
  ]);
});

test('read_committed: a transactional batch waits for its sync at durability "os"', () => {
  const cluster = startCluster(3, {}, { durability: "os" });
  const producer = new TestProducer(cluster, 2);
  expect(producer.produce()).toBe(0);
  const highWatermarks = (): number[] =>
    [0, 1].map((index) =>
      leaderOf(cluster, "t", index).node.broker.partitions.highWatermarkOf(
        slotOf(cluster, "t", index),
      ),
    );
  const producePlain = () =>
    leaderOf(cluster, "t", 1).request("Produce", 9, produceRequest(batchOf(["a"]), { index: 1 }));
  producePlain();
  const appends = [...cluster.nodes.values()].map((node) => {
    node.autoSync = false;
    return spyOn(node, "append");
  });
  const response = producer.beginProduce(0);
  producePlain();
  cluster.tick(30);
  expect(highWatermarks()).toEqual([1, 2]);
  for (const { mock } of appends)
    expect(mock.calls.map(([, , , , , isSynced]) => isSynced)).toEqual([true, false]);
  for (const node of cluster.nodes.values()) node.autoSync = true;
  expect([response(), highWatermarks()]).toEqual([0, [2, 2]]);
});

test("read_committed: an abort is not listed after compaction has removed its marker", () => {
  const cluster = startCluster(1, {
    "log.cleanup.policy": "compact",
    "log.cleaner.backoff.ms": "100",
    "log.roll.ms": "1",
  });
  const producer = new TestProducer(cluster, 1);
  producer.hasKeys = true;
  for (const outcome of ["commit", "abort", "commit"] as const) write(producer, outcome);
  cluster.tick(2000, 100);
  expect(cluster.image.prefixOf(slotOf(cluster, "t")).end).toBe(6);
  write(producer, "commit");
  expect(beginFetch(cluster.node(1), 0)().abortedTransactions).toEqual([]);
  expect(readCommitted(cluster.node(1))).toEqual([0, 4, 6]);
});
