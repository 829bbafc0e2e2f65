// Share groups that are ordered by key, on the scripted cluster.

import { expect, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { AcknowledgeType, AcquireMode, QueueConfig } from "../../../src/contracts/log/share.ts";
import { queueProblems } from "../../../src/core/broker/health/queue_health.ts";
import { shareBackoffsMax } from "../../../src/limits/limits.ts";
import { batchesOf } from "../../../src/wire/batch.ts";
import { partitionOfKey } from "../../../src/wire/murmur2.ts";
import { buildBatch, readBatch } from "../../../src/wire/records.ts";
import { isRejected } from "../../../src/wire/rejection.ts";
import type { ScriptedCluster, ScriptedOptions } from "../scripted.ts";
import { failOver } from "./coordinator_faults.ts";
import { record } from "./data_requests.ts";
import {
  acquiredIn,
  ask,
  configure,
  coordinatorOf,
  declare,
  earliest,
  enqueue,
  holdMessages,
  otherPartition,
  progressOf,
  startQueue,
  use,
  Worker,
} from "./share_requests.ts";
import { leaderOf, slotOf, TestProducer } from "./transaction_requests.ts";

const { accept, release } = AcknowledgeType;
const lockMs = 30_000;
const longPoll = { maxWaitMs: 20_000 };
const listOf = (values: Record<string, string>) =>
  Object.entries(values).map(([name, value]) => ({ name, value }));

function declareOrder(cluster: ScriptedCluster, configs: Record<string, string> = {}) {
  const groupConfigs = listOf({ [QueueConfig.order]: "key", ...configs });
  return declare(cluster, { groupConfigs });
}

function startOrdered(configs: Record<string, string> = {}, nodes = 1, options?: ScriptedOptions) {
  const cluster = startQueue({}, nodes, options);
  expect(declareOrder(cluster, configs)).toMatchObject({ errorCode: 0, isOrdered: true });
  return cluster;
}

/** A key that starts with `name` and belongs in the partition. "-" stands for no key. */
function keyOf(name: string, index: number): string | null {
  let key = name;
  while (partitionOfKey(Buffer.from(key), 3) !== index) key += ".";
  return name === "-" ? null : key;
}

function batchOfKeys(names: Iterable<string>, index = 0, value = "job"): Uint8Array {
  return buildBatch(Array.from(names, (name) => record(value, undefined, keyOf(name, index))));
}

/** Appends one batch, with a job for each character. */
function send(cluster: ScriptedCluster, names: string, index = 0): void {
  enqueue(cluster, batchOfKeys(names, index), index);
}

function recordsIn(response: ReturnType<Worker["fetch"]>) {
  const bytes = response.responses[0]?.partitions[0]?.records ?? new Uint8Array(0);
  return [...batchesOf(bytes)].flatMap((batch) => {
    const records = readBatch(batch);
    return isRejected(records) ? [] : records;
  });
}

/** A fetch returns the jobs that are ready, and does not wait for the next page. */
function takeAll(worker: Worker): string {
  const taken = [];
  for (let next = worker.take(); next; next = worker.take()) taken.push(next);
  return taken.sort().join(" ");
}

function trim(cluster: ScriptedCluster, offset: number): void {
  const topics = [{ name: "t", partitions: [{ offset }] }];
  ask(leaderOf(cluster, "t"), "DeleteRecords", { topics, timeoutMs: 1000 });
}

test("ordered queue: a key has one job in flight, and a response has only the locked jobs", () => {
  const cluster = startOrdered();
  send(cluster, "aab--ab");
  const first = new Worker(cluster, "1");
  const second = new Worker(cluster, "2");
  const response = first.fetch({ shareAcquireMode: AcquireMode.batchOptimized });
  expect(recordsIn(response).map(({ offset }) => offset)).toEqual([0, 2, 3, 4]);
  const poll = second.startFetch(longPoll);
  expect([acquiredIn(response), poll()]).toEqual(["0-0 2-4", undefined]);
  expect(progressOf(cluster)).toMatchObject({ startOffset: 0, lag: 7, inFlight: 4 });
  expect([first.settle(2, 4), acquiredIn(poll())]).toEqual([0, "6-6"]);
  expect(second.settle(0, 0)).toBe(ErrorCode.INVALID_RECORD_STATE);
  expect([first.settle(0, 0), first.take(), second.take()]).toEqual([0, "1-1", ""]);
  expect(progressOf(cluster)).toMatchObject({ startOffset: 1, lag: 3 });
});

test("ordered queue: an accept and the next lock share a save, which the delivery waits for", () => {
  const cluster = startOrdered({}, 3);
  const index = otherPartition(cluster);
  send(cluster, "aaa", index);
  const worker = new Worker(cluster, "1", index);
  expect(worker.take()).toBe("0-0");
  const messages = holdMessages(worker.node);
  const poll = worker.startFetch({ topics: worker.acknowledging(0, 0, accept) });
  // The session's next request does not take the job away from that fetch.
  const interrupt = worker.startFetch({ maxRecords: 0 });
  expect([messages.held.length, poll()]).toEqual([1, undefined]);
  messages.deliver();
  expect(acquiredIn(poll())).toBe("1-1");
  messages.stop();
  messages.deliver();
  expect(acquiredIn(worker.await(interrupt))).toBe("");
});

test("ordered queue: a closed connection keeps its locks, unless the jobs were not sent yet", () => {
  const cluster = startOrdered({ [QueueConfig.backoffMs]: "0" }, 3);
  const index = otherPartition(cluster);
  send(cluster, "abc", index);
  const [crashed, early, closing, next] = ["1", "2", "3", "4"].map(
    (id) => new Worker(cluster, id, index),
  ) as [Worker, Worker, Worker, Worker];
  expect([crashed.take(1), closing.take(1)]).toEqual(["0-0", "1-1"]);
  const messages = holdMessages(early.node);
  early.startFetch();
  for (const { node, connection } of [crashed, early]) node.disconnect(connection);
  messages.stop();
  messages.deliver();
  closing.await(closing.start("ShareAcknowledge", { shareSessionEpoch: -1 }));
  expect([takeAll(next), next.settle(1, 2)]).toEqual(["1-1#2 2-2", 0]);
  cluster.tick(lockMs + 500, 500);
  expect(next.take()).toBe("0-0#2");
});

test("ordered queue: locks and backoffs survive a crash, and a lost lock costs no attempt", () => {
  const cluster = startOrdered({ [QueueConfig.backoffMs]: "100000" }, 3);
  const index = otherPartition(cluster);
  send(cluster, "abcabcd", index);
  const worker = new Worker(cluster, "1", index);
  expect([worker.take(3), worker.settle(2, 2, "release")]).toEqual(["0-2", 0]);
  cluster.tick(50_000, 1000);
  // The locks of offsets 0 and 1 have expired into backoffs.
  expect(progressOf(cluster, index)).toMatchObject({ lag: 7, retried: 3, inFlight: 0 });
  send(cluster, "ee", index);
  expect(takeAll(worker)).toBe("6-6 7-7");
  failOver(worker.node);
  const same = new Worker(cluster, "1", index);
  const other = new Worker(cluster, "2", index);
  expect([other.take(), same.take(), same.settle(7, 7)]).toEqual(["", "", 0]);
  expect([other.take(), other.settle(8, 8)]).toEqual(["8-8", 0]);
  cluster.tick(lockMs + 1000, 1000);
  expect([other.take(), other.settle(6, 6)]).toEqual(["6-6", 0]);
  cluster.tick(22_000, 1000);
  expect([other.take(), other.settle(2, 2), other.take()]).toEqual(["2-2#2", 0, "5-5"]);
});

test("ordered queue: a key waits for a chosen delay of days, or until it is retried now", () => {
  const cluster = startOrdered();
  send(cluster, "aab");
  const worker = new Worker(cluster, "1");
  worker.take(1);
  const delayed = { acknowledgeTypes: [release], delayMs: 3 * 86_400_000 };
  worker.await(worker.start("ShareAcknowledge", { topics: worker.topics([delayed]) }));
  cluster.node(1).powerCut();
  const next = new Worker(cluster, "2");
  expect([next.take(), next.settle(2, 2)]).toEqual(["2-2", 0]);
  cluster.tick(3_600_000, 600_000);
  expect(next.take()).toBe("");
  ask(coordinatorOf(cluster), "RetryShareRecords", { groupId: "g" });
  expect([next.take(), next.settle(0, 0), next.take()]).toEqual(["0-0#2", 0, "1-1"]);
});

test("ordered queue: a key goes on only when its dead letter is stored", () => {
  const cluster = startOrdered();
  configure(cluster, { [QueueConfig.acceptsDeadLetters]: "false" }, 2, "dlq.g");
  send(cluster, "aa");
  const worker = new Worker(cluster, "1");
  expect([worker.take(), worker.settle(0, 0, "reject"), worker.take()]).toEqual(["0-0", 0, ""]);
  cluster.node(1).powerCut();
  configure(cluster, { [QueueConfig.acceptsDeadLetters]: "true" }, 2, "dlq.g");
  // Without any worker, the coordinator has the leader load the state.
  worker.await(() => (progressOf(cluster)?.dead === 1 ? true : undefined));
  expect(new Worker(cluster, "2").take()).toBe("1-1");
});

test("ordered queue: a stuck key's backlog is not stored, and runs in order afterward", () => {
  const cluster = startOrdered();
  const worker = new Worker(cluster, "1");
  const large = "x".repeat(100_000);
  for (let i = 0; i < 20; i += 1) enqueue(cluster, batchOfKeys("a", 0, large));
  for (let i = 0; i < 10; i += 1) send(cluster, "b".repeat(3000));
  send(cluster, "c");
  expect(takeAll(worker)).toBe("0-0 20-20 30020-30020");
  expect(worker.settle(20, 20, "release")).toBe(0);
  const { groups } = worker.node.node.broker;
  expect([progressOf(cluster)?.lag, groups.bytes < 5000]).toEqual([30_021, true]);
  for (let offset = 0; offset < 19; offset += 1) {
    const response = worker.fetch({ topics: worker.acknowledging(offset, offset, accept) });
    expect(recordsIn(response).map((each) => each.offset)).toEqual([offset + 1]);
  }
});

test("ordered queue: it skips aborted jobs, waits for open transactions, and ends without lag", () => {
  const cluster = startOrdered();
  const index = partitionOfKey(Buffer.from("k"), 3);
  const producer = new TestProducer(cluster, 2);
  for (const outcome of ["abort", "commit", "abort"] as const) {
    producer.produce(index);
    producer.end(outcome);
  }
  producer.produce(index);
  const worker = new Worker(cluster, "1", index);
  expect(worker.take()).toBe("2-2");
  const poll = worker.startFetch({ ...longPoll, topics: worker.acknowledging(2, 2, accept) });
  expect(poll()).toBeUndefined();
  producer.end("commit");
  expect([acquiredIn(poll()), worker.settle(6, 6), worker.take()]).toEqual(["6-6", 0, ""]);
  expect(progressOf(cluster, index)).toMatchObject({ startOffset: 8, lag: 0 });
});

test("ordered queue: a trim frees a key in backoff, keeps running jobs, and counts the deleted", () => {
  const cluster = startOrdered({ [QueueConfig.backoffMs]: "100000" });
  send(cluster, "abababab");
  const worker = new Worker(cluster, "1");
  expect([worker.take(), worker.settle(0, 0, "release")]).toEqual(["0-1", 0]);
  trim(cluster, 5);
  expect([worker.take(), worker.settle(1, 1), worker.take()]).toEqual(["6-6", 0, "5-5"]);
  expect([worker.settle(5, 6), worker.take(), worker.settle(7, 7)]).toEqual([0, "7-7", 0]);
  expect(progressOf(cluster)).toMatchObject({ startOffset: 8, lag: 0, deleted: 4 });
});

test("ordered queue: the default retention stops at the job of a waiting key", () => {
  const kafka = { "log.retention.check.interval.ms": "100", "log.retention.ms": "1000" };
  const cluster = startOrdered({ [QueueConfig.backoffMs]: "10000" }, 1, { kafka });
  for (const name of "abcb") send(cluster, name);
  const worker = new Worker(cluster, "1");
  const logStartAfter = (ms: number): number => {
    cluster.tick(ms, 50);
    return cluster.image.logStartOf(slotOf(cluster, "t"));
  };
  expect([worker.take(), worker.settle(0, 0), worker.settle(2, 2)]).toEqual(["0-2", 0, 0]);
  expect([worker.settle(1, 1, "release"), logStartAfter(10_500)]).toEqual([0, 1]);
  expect([worker.take(), worker.settle(1, 1), worker.take()]).toEqual(["1-1#2", 0, "3-3"]);
  expect([logStartAfter(500), worker.settle(3, 3), logStartAfter(500)]).toEqual([3, 0, 4]);
});

test("ordered queue: after a compaction, a key goes on with its newest job", () => {
  const cluster = startOrdered({}, 1, { kafka: { "log.cleaner.backoff.ms": "100" } });
  for (const name of "aaba") send(cluster, name);
  const worker = new Worker(cluster, "1");
  expect([worker.take(), worker.settle(0, 0, "release")]).toEqual(["0-0 2-2", 0]);
  const eager = { "segment.ms": "1", "min.cleanable.dirty.ratio": "0" };
  configure(cluster, { [QueueConfig.allowsCompaction]: "true" });
  configure(cluster, { "cleanup.policy": "compact", ...eager }, 2, "t");
  worker.await(() => (cluster.image.tailStartOf(slotOf(cluster, "t")) === 4 ? true : undefined));
  cluster.tick(1100, 100);
  expect([worker.take(), worker.settle(2, 3)]).toEqual(["3-3", 0]);
  expect(progressOf(cluster)).toMatchObject({ startOffset: 4, lag: 0, deleted: 2 });
  // These are compacted before the queue has read them.
  for (const name of "ccc") send(cluster, name);
  worker.await(() => (cluster.image.tailStartOf(slotOf(cluster, "t")) === 7 ? true : undefined));
  expect([worker.take(), worker.settle(6, 6)]).toEqual(["6-6", 0]);
  expect(progressOf(cluster)).toMatchObject({ lag: 0, deleted: 4 });
});

test("ordered queue: in a compacted topic, a transaction's marker does not count as a deleted job", () => {
  const cluster = startOrdered({ [QueueConfig.allowsCompaction]: "true" });
  expect(configure(cluster, { "cleanup.policy": "compact" }, 2, "t")).toBe(ErrorCode.NONE);
  const index = partitionOfKey(Buffer.from("k"), 3);
  const producer = new TestProducer(cluster, 2);
  producer.produce(index);
  producer.end("commit");
  const worker = new Worker(cluster, "1", index);
  expect([worker.take(), worker.settle(0, 0), worker.take()]).toEqual(["0-0", 0, ""]);
  expect(progressOf(cluster, index)).toMatchObject({ startOffset: 2, deleted: 0 });
});

test("ordered queue: offsets that the log lost and reused are delivered", () => {
  const cluster = startOrdered({}, 3, { replicationFactor: 1, writeQuorum: 1 });
  const index = otherPartition(cluster);
  configure(cluster, { "pyralog.durability": "os" }, 2, "t");
  send(cluster, "a", index);
  const worker = new Worker(cluster, "1", index);
  worker.node.autoSync = false;
  send(cluster, "abc", index);
  expect([worker.take(), worker.settle(2, 2, "release")]).toEqual(["0-0 2-3", 0]);
  worker.node.autoSync = true;
  worker.node.powerCut();
  send(cluster, "cba", index);
  const next = new Worker(cluster, "1", index);
  expect([next.take(), next.settle(0, 2), next.take()]).toEqual(["1-2", 0, "3-3"]);
});

test("ordered queue: a reset forgets the locks and backoffs, and starts again in order", () => {
  const cluster = startOrdered({ [QueueConfig.backoffMs]: "100000" });
  send(cluster, "abab");
  const worker = new Worker(cluster, "1");
  expect([worker.take(), worker.settle(1, 1, "release")]).toEqual(["0-1", 0]);
  const topics = [{ topicName: "t", partitions: [{ partitionIndex: 0, startOffset: 1 }] }];
  ask(coordinatorOf(cluster), "AlterShareGroupOffsets", { groupId: "g", topics });
  expect(new Worker(cluster, "2").take()).toBe("1-2");
  expect(progressOf(cluster)).toMatchObject({ startOffset: 1, lag: 3, retried: 0 });
});

test("ordered queue: the order starts after the running jobs, repeats no job, and can end", () => {
  const cluster = startQueue({ ...earliest, [QueueConfig.backoffMs]: "100000" });
  send(cluster, "aaabab");
  const worker = new Worker(cluster, "1");
  expect([worker.take(4), worker.settle(0, 0, "release"), worker.settle(1, 2)]).toEqual([
    "0-3",
    0,
    0,
  ]);
  declareOrder(cluster);
  expect([worker.take(), worker.settle(3, 3), worker.take()]).toEqual(["", 0, "0-0 5-5"]);
  expect(progressOf(cluster)).toMatchObject({ startOffset: 0, lag: 3 });
  cluster.node(1).powerCut();
  expect(declareOrder(cluster, { [QueueConfig.order]: "none" }).isOrdered).toBe(false);
  const next = new Worker(cluster, "1");
  expect([next.take(), next.settle(0, 0), next.take()]).toEqual(["", 0, "4-4"]);
  // A worker that took the queue for unordered would delay the outcomes that its keys wait for.
  const isOrdered = () => next.fetch({ includeAbandoned: true }).isOrdered;
  expect([isOrdered(), next.settle(4, 5), isOrdered()]).toEqual([true, 0, false]);
  send(cluster, "aa");
  expect(next.take()).toBe("6-7");
});

test("ordered queue: it refuses a topic whose keys can be anywhere", () => {
  const cluster = startQueue({ ...earliest, [QueueConfig.order]: "key" });
  send(cluster, "a");
  const [result] = new Worker(cluster, "1").fetch().responses[0]?.partitions ?? [];
  expect([result?.errorCode, use(cluster)]).toEqual(Array(2).fill(ErrorCode.INVALID_CONFIG));
  expect(result?.errorMessage).toContain("pyralog.key.partitioner=murmur2");
  const groupConfigs = listOf({ [QueueConfig.order]: "key" });
  const other = declare(cluster, { topic: "other", groupConfigs });
  expect(other.errorMessage).toContain("also reads a topic without");
  expect(declare(cluster, { partitions: 4 })).toMatchObject({ partitions: 4, isOrdered: true });
  expect(declare(cluster, { partitions: 5 }).errorMessage).toContain("partition count is fixed");
});

test("[system] ordered queue: at its bound of keys, the lag report and health say so", () => {
  const cluster = startOrdered({ [QueueConfig.backoffMs]: "900000" });
  const worker = new Worker(cluster, "1");
  const keyCount = shareBackoffsMax + 2000;
  for (let first = 0; first < keyCount; first += 2000) {
    expect(progressOf(cluster)?.isFull ?? false).toBe(false);
    enqueue(cluster, batchOfKeys(Array.from({ length: 2000 }, (_, i) => `${first + i}`)));
    const last = first + 1999;
    expect([worker.take(2000), worker.settle(first, last, "release")]).toEqual([
      `${first}-${last}`,
      0,
    ]);
  }
  send(cluster, "a");
  expect(worker.take()).toBe("");
  expect(progressOf(cluster)).toMatchObject({ isFull: true, retried: keyCount, lag: keyCount + 1 });
  const problems = [...queueProblems(worker.node.node.broker)];
  expect(problems.map(({ code }) => code)).toEqual(["queue-full"]);
  cluster.node(1).powerCut();
  ask(coordinatorOf(cluster), "RetryShareRecords", { groupId: "g" });
  const next = new Worker(cluster, "2");
  expect([next.take(1), next.settle(0, 0)]).toEqual(["0-0#2", 0]);
  expect(progressOf(cluster)).toMatchObject({ isFull: false, lag: keyCount });
}, 60_000);

test("declared queue: a worker gets as many jobs as it requested, and another group whole batches", () => {
  const cluster = startQueue({});
  declare(cluster);
  configure(cluster, earliest, 32, "plain");
  enqueue(cluster, 300);
  const request = { maxRecords: 2, shareAcquireMode: AcquireMode.batchOptimized };
  const responses = ["g", "plain"].map((group) =>
    new Worker(cluster, "1", 0, group).fetch(request),
  );
  expect(responses.map(acquiredIn)).toEqual(["0-1", "0-299"]);
});
