// Reads, saves and clients that fail during a share fetch. None of them may cost a job an attempt.

import { expect, spyOn, test } from "bun:test";
import { gzipSync } from "node:zlib";
import { noBytes } from "../../../src/base/arrays.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { Codec } from "../../../src/contracts/log/batch_summary.ts";
import { QueueConfig, ShareSessionEpoch } from "../../../src/contracts/log/share.ts";
import { batchCodec, batchHeaderBytes, replaceRecords } from "../../../src/wire/batch.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import type { ScriptedNode, ScriptedOptions } from "../scripted.ts";
import { deleteTopic } from "./coordinator_faults.ts";
import { record } from "./data_requests.ts";
import { dropStates } from "./queue_fault_fixture.ts";
import {
  acquiredIn,
  coordinatorOf,
  declareWith,
  earliest,
  enqueue,
  enqueueUnchecked,
  holdMessages,
  otherPartition,
  startQueue,
  Worker,
} from "./share_requests.ts";

const longPoll = { maxWaitMs: 20_000 };
const sessionless = { shareSessionEpoch: ShareSessionEpoch.sessionless };

function start(order: string, configs = {}, nodes = 1, options: ScriptedOptions = {}) {
  const cluster = startQueue({}, nodes, options);
  declareWith(cluster, { [QueueConfig.order]: order, ...configs });
  return cluster;
}

function jobs(count: number, value = "job"): Uint8Array {
  return buildBatch(Array.from({ length: count }, () => record(value, undefined, null)));
}

function compressed(batch: Uint8Array): Uint8Array {
  return replaceRecords(batch, gzipSync(batch.subarray(batchHeaderBytes)), Codec.gzip);
}

function resultOf(response: ReturnType<Worker["fetch"]>) {
  return response.responses[0]?.partitions[0];
}

/** Holds back the node's reads of partition logs, and returns the function that starts them. */
function holdReads({ disk }: ScriptedNode, action: () => void): () => void {
  const held = spyOn(disk, "read").mockImplementation(() => {});
  action();
  const calls = [...held.mock.calls];
  held.mockRestore();
  expect(calls).not.toBeEmpty();
  return () => {
    for (const call of calls) disk.read(...call);
  };
}

for (const order of ["none", "key"]) {
  test.each([
    ["failed", ErrorCode.KAFKA_STORAGE_ERROR],
    ["corrupt", ErrorCode.CORRUPT_MESSAGE],
  ] as const)(
    `queue faults: a read that is %s is reported, and repeated (order ${order})`,
    (status, code) => {
      const cluster = start(order);
      enqueue(cluster, jobs(2));
      const worker = new Worker(cluster, "a");
      const reads = spyOn(worker.node.node.broker.partitions.reads, "read");
      reads.mockImplementation((parts, _, done) =>
        done(parts.map(({ offset }) => ({ status, records: noBytes, nextOffset: offset }))),
      );
      expect(resultOf(worker.fetch())?.errorCode).toBe(code);
      expect(reads.mock.calls.length).toBeLessThan(3);
      reads.mockRestore();
      cluster.tick(1500, 100);
      expect(worker.take()).toBe("0-1");
    },
  );

  test(`queue faults: a batch that exceeds the response pool is read once (order ${order})`, () => {
    const cluster = start(order);
    enqueue(cluster, jobs(1, "x".repeat(2000)));
    const worker = new Worker(cluster, "a");
    const { oversized, partitions } = worker.node.node.broker;
    Object.defineProperty(oversized, "servedBytesMax", { value: 1000 });
    using reads = spyOn(partitions.reads, "read");
    for (let i = 0; i < 3; i += 1, cluster.tick(1500, 100))
      expect(resultOf(worker.fetch())?.errorMessage).toContain("offset 0 cannot be read");
    expect(reads).toHaveBeenCalledTimes(1);
  });

  test(`queue faults: a fetch ends during its read if its client or its state goes away (order ${order})`, () => {
    const cluster = start(order);
    enqueue(cluster, jobs(2));
    const first = new Worker(cluster, "a");
    const second = new Worker(cluster, "b");
    const release = holdReads(first.node, () => first.startFetch({ ...longPoll, ...sessionless }));
    first.node.disconnect(first.connection);
    dropStates(first.node);
    release();
    expect(second.take()).toBe("0-1");
  });

  test(`queue faults: only the first partition of a response may exceed max_bytes (order ${order})`, () => {
    const cluster = start(order);
    for (const index of [0, 1]) enqueue(cluster, jobs(1, "x".repeat(600)), index);
    const worker = new Worker(cluster, "a");
    const fetch = (maxBytes: number) =>
      acquiredIn(worker.fetch({ ...sessionless, maxBytes, topics: worker.topics([], [0, 1]) }));
    expect([fetch(0), fetch(1000), fetch(1000), fetch(1000)]).toEqual(["", "0-0", "0-0", ""]);
  });
}

test("queue faults: an ordered job is not sent if its save fails, or its lock has expired meanwhile", () => {
  const kafka = { "group.share.min.record.lock.duration.ms": "1000" };
  const cluster = start("key", { "share.record.lock.duration.ms": "1000" }, 3, { kafka });
  const index = otherPartition(cluster);
  const worker = new Worker(cluster, "a", index);
  for (const [offset, saveMs] of [1200, 5500].entries()) {
    expect(worker.take()).toBe("");
    enqueue(cluster, jobs(1), index);
    const messages = holdMessages(worker.node);
    const poll = worker.startFetch(longPoll);
    cluster.tick(saveMs, 100);
    expect(poll()).toBeUndefined();
    messages.stop();
    if (saveMs < 5000) messages.deliver();
    expect([acquiredIn(worker.await(poll)), worker.settle(offset, offset)]).toEqual([
      `${offset}-${offset}`,
      0,
    ]);
  }
});

test("queue faults: an ordered job costs no attempt if its client leaves during the last save of a leader", () => {
  const cluster = start("key", {}, 3);
  const index = otherPartition(cluster);
  const worker = new Worker(cluster, "a", index);
  worker.take();
  enqueue(cluster, jobs(1), index);
  const messages = holdMessages(worker.node);
  worker.startFetch(longPoll);
  const { broker } = worker.node.node;
  const [loaded] = broker.shares.loaded.all();
  using tick = spyOn(broker.shares, "tick");
  tick.mockImplementationOnce(
    () => loaded && broker.shares.onLeadershipLost(loaded.slot, ErrorCode.NOT_LEADER_OR_FOLLOWER),
  );
  cluster.tick(50, 50);
  worker.node.disconnect(worker.connection);
  messages.stop();
  messages.deliver();
  const next = new Worker(cluster, "b", index);
  expect(next.take()).toBe("");
  cluster.tick(31_000, 1000);
  expect([next.take(), broker.shares.fetches.stats.delivered]).toEqual(["0-0", 1]);
});

test("queue faults: an ordered fetch without memory for its response unlocks its jobs, and tries again", () => {
  const cluster = start("key");
  enqueue(cluster, jobs(2));
  const worker = new Worker(cluster, "a");
  const { node } = worker;
  const createCall = node.createCall.bind(node);
  let hasRoom = false;
  node.createCall = (...args) => ({ ...createCall(...args), reserveRecords: () => hasRoom });
  const poll = worker.startFetch();
  cluster.tick(500, 50);
  const [loaded] = node.node.broker.shares.loaded.all();
  expect([poll(), loaded?.state?.inFlightCount]).toEqual([undefined, 0]);
  hasRoom = true;
  expect(acquiredIn(worker.await(poll))).toBe("0-1");
});

test("queue faults: an ordered partition goes on after another has displaced its cache, up to its lock limit", () => {
  const cluster = start("key", { "share.partition.max.record.locks": "100" });
  for (const index of [0, 1]) enqueue(cluster, jobs(150, "x".repeat(2000)), index);
  cluster.node(1).node.broker.budgets.state.capacity = 4_000_000;
  const first = new Worker(cluster, "a");
  const second = new Worker(cluster, "b", 1);
  expect([first.take(1), second.take(1)]).toEqual(["0-0", "0-0"]);
  using reads = spyOn(first.node.node.broker.partitions.reads, "readOne");
  expect([first.take(), first.take(), first.take()]).toEqual(["1-1", "2-99", ""]);
  expect(reads).toHaveBeenCalled();
});

test("queue faults: an ordered queue expands compressed batches, except for a record that would be too large", () => {
  const cluster = start("key");
  for (const batch of [jobs(3, "x".repeat(600_000)), jobs(1, "x".repeat(9_000_000))])
    enqueueUnchecked(cluster, compressed(batch));
  const worker = new Worker(cluster, "a");
  const codecs = Array.from({ length: 4 }, () =>
    batchCodec(resultOf(worker.fetch({ maxRecords: 1 }))?.records ?? noBytes),
  );
  expect(codecs).toEqual([Codec.none, Codec.none, Codec.none, Codec.gzip]);
});

const twice = jobs(1).subarray(batchHeaderBytes);
test.each([
  ["repeats an offset", replaceRecords(jobs(2), [twice, twice], Codec.none)],
  ["is cut off", replaceRecords(jobs(2), twice, Codec.none)],
  ["cannot be decompressed", replaceRecords(jobs(2), twice, Codec.gzip)],
])("queue faults: an ordered queue stops at a batch that %s", (_, batch) => {
  const cluster = start("key");
  enqueue(cluster, jobs(1));
  enqueueUnchecked(cluster, batch);
  const worker = new Worker(cluster, "a");
  expect(worker.take()).toBe("0-0");
  cluster.tick(300, 100);
  expect(resultOf(worker.fetch())).toMatchObject({
    errorCode: ErrorCode.CORRUPT_MESSAGE,
    errorMessage: expect.stringContaining("offset 1 cannot be read"),
  });
});

test("queue faults: a topic can be deleted while a batch is being expanded", () => {
  const cluster = start("none");
  const values = Array.from({ length: 3000 }, (_, i) => record(`${i ** 3}`));
  enqueueUnchecked(cluster, compressed(buildBatch(values)));
  const worker = new Worker(cluster, "a");
  const { node } = worker;
  const readPage = node.readPage.bind(node);
  const pages = spyOn(node, "readPage").mockImplementation(() => {});
  const poll = worker.startFetch({ ...longPoll, maxRecords: 1 });
  deleteTopic(cluster);
  const { state } = node.node.broker.budgets;
  expect(resultOf(worker.await(poll))?.errorCode).toBe(ErrorCode.UNKNOWN_TOPIC_ID);
  cluster.tick(1000, 100);
  const { used } = state;
  for (const call of pages.mock.calls) readPage(...call);
  cluster.tick(100, 50);
  expect([pages.mock.calls.length, state.used]).toEqual([1, used]);
});

test("queue faults: a group that starts by duration has no start while the log cannot be searched", () => {
  const cluster = startQueue({ [QueueConfig.offsetReset]: "by_duration:PT1H" });
  enqueue(cluster, buildBatch([record("job", cluster.wall)]));
  const worker = new Worker(cluster, "a");
  const lookups = spyOn(worker.node.node.broker.partitions.timeLookups, "find");
  lookups.mockImplementation((_slot, _by, _time, from, _end, _owner, done) =>
    done({ status: "failed", records: noBytes, nextOffset: from }),
  );
  expect(resultOf(worker.fetch())?.errorCode).toBe(ErrorCode.KAFKA_STORAGE_ERROR);
  lookups.mockRestore();
  expect(worker.take()).toBe("0-0");
});

test("queue faults: an acknowledgment at a leader without state says whether the worker can repeat it", () => {
  const cluster = startQueue(earliest, 3);
  const index = otherPartition(cluster);
  enqueue(cluster, 1, index);
  const worker = new Worker(cluster, "a", index);
  expect(worker.take()).toBe("0-0");
  dropStates(worker.node);
  expect(worker.settle(0, 0)).toBe(ErrorCode.INVALID_RECORD_STATE);
  worker.node.node.broker.budgets.state.capacity = 0;
  const request = { ...sessionless, topics: worker.acknowledging(0, 0, 1) };
  const { responses } = worker.await(worker.start("ShareAcknowledge", request));
  expect(responses[0]?.partitions[0]?.errorCode).toBe(ErrorCode.NOT_LEADER_OR_FOLLOWER);
});

test("queue faults: a retry of all jobs fails while a leader cannot load its state", () => {
  const cluster = startQueue({ ...earliest, [QueueConfig.backoffMs]: "100000" }, 3);
  const index = otherPartition(cluster);
  enqueue(cluster, 1, index);
  const worker = new Worker(cluster, "a", index);
  expect([worker.take(), worker.settle(0, 0, "release")]).toEqual(["0-0", 0]);
  dropStates(worker.node);
  worker.node.node.broker.budgets.state.capacity = 0;
  const coordinator = coordinatorOf(cluster);
  const call = coordinator.send("RetryShareRecords", 0, { groupId: "g", topic: null });
  expect(worker.await(() => coordinator.responseTo<object>(call))).toMatchObject({
    errorCode: ErrorCode.LEADER_NOT_AVAILABLE,
    count: 0,
  });
});
