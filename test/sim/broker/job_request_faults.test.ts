// Requests about single jobs that reach the wrong node, lose their state, or meet a job in a rare state.

import { expect, spyOn, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { offset } from "../../../src/base/ids.ts";
import { JobState } from "../../../src/contracts/log/jobs.ts";
import { QueueConfig } from "../../../src/contracts/log/share.ts";
import type { ScriptedCluster } from "../scripted.ts";
import { deleteTopic } from "./coordinator_faults.ts";
import {
  alterJobs,
  bytesOf,
  describeJobs,
  listJobs,
  send,
  startTracked,
  statesOf,
} from "./job_requests.ts";
import { dropStates, useUpTick } from "./queue_fault_fixture.ts";
import {
  ask,
  configure,
  coordinatorOf,
  declareWith,
  enqueue,
  keyIn,
  progressOf,
  startQueue,
  Worker,
} from "./share_requests.ts";
import { begin, leaderOf } from "./transaction_requests.ts";

const { NONE, NOT_LEADER_OR_FOLLOWER } = ErrorCode;
const listing = { groupId: "g", topic: "t", key: null };

/** A queue with one job for each of `keys`. */
function start(keys: Iterable<string>, configs: Record<string, string> = {}, nodes = 1) {
  const cluster = startQueue({}, nodes);
  declareWith(cluster, { [QueueConfig.backoffMs]: "1000", ...configs });
  send(cluster, ...Array.from(keys, (name) => ({ key: keyIn(0, name) })));
  return cluster;
}

function statesAt(cluster: ScriptedCluster, ...offsets: number[]): string {
  return statesOf(describeJobs(cluster, { offsets }).jobs);
}

test("job requests: a follower, and a leader without memory, send the client to try again", () => {
  const cluster = start("a", {}, 3);
  const leader = leaderOf(cluster, "t");
  const follower = cluster.node((leader.machine.id % 3) + 1);
  expect(ask(follower, "DescribeJobs", listing).errorCode).toBe(NOT_LEADER_OR_FOLLOWER);
  leader.node.broker.budgets.state.capacity = 0;
  expect(describeJobs(cluster).errorCode).toBe(NOT_LEADER_OR_FOLLOWER);
});

test("job requests: a consumer group has no jobs, even with a hold", () => {
  const cluster = startQueue({});
  const topics = [{ name: "t", partitions: [{ partitionIndex: 0 }] }];
  const commit = { groupId: "g", generationIdOrMemberEpoch: -1, topics };
  begin(coordinatorOf(cluster), "OffsetCommit", 8, commit)();
  configure(cluster, { "pyralog.queue.holds": "g" }, 2, "t");
  expect(describeJobs(cluster).errorCode).toBe(ErrorCode.GROUP_ID_NOT_FOUND);
});

test.each(["the thread", "a read"])(
  "job requests: one fails if its state is dropped while it waits for %s",
  (cause) => {
    const cluster = start("a");
    const node = cluster.node(1);
    expect(statesOf(listJobs(cluster))).toBe("0:waiting");
    if (cause === "a read") node.heldReads = [];
    else useUpTick(node);
    const response = begin(node, "DescribeJobs", 0, listing);
    dropStates(node);
    node.releaseReads();
    expect(response().errorCode).toBe(NOT_LEADER_OR_FOLLOWER);
  },
);

test("job requests: a listing reads nothing while its partition is being closed", () => {
  const cluster = start("a");
  expect(statesOf(listJobs(cluster))).toBe("0:waiting");
  const { partitions } = cluster.node(1).node.broker;
  const isOpen = partitions.isOpen.bind(partitions);
  const slot = cluster.image.topicByName("t")?.slotOf(0);
  using _end = spyOn(partitions, "highWatermarkOf").mockReturnValue(offset(1));
  using _closed = spyOn(partitions, "isOpen").mockImplementation((at) => at !== slot && isOpen(at));
  expect(describeJobs(cluster)).toMatchObject({ errorCode: NONE, jobs: [], nextOffset: 0 });
});

test("job requests: a lookup makes a bounded number of reads, and ascending offsets share one", () => {
  const cluster = start("a".repeat(300));
  const offsets = [...Array(300).keys()];
  const found = (order: number[]) =>
    describeJobs(cluster, { offsets: order }).jobs.map((job) => job.offset);
  using reads = spyOn(cluster.node(1).node.broker.partitions.reads, "readOne");
  expect([found(offsets), reads.mock.calls.length]).toEqual([offsets, 1]);
  expect(found(offsets.toReversed())).toEqual(offsets.toReversed().slice(0, 256));
});

test("job requests: a lookup of scattered jobs returns the record of each", () => {
  const cluster = startTracked();
  for (let from = 0; from < 600; from += 100)
    send(cluster, ...Array.from({ length: 100 }, (_, i) => ({ id: `job-${from + i}` })));
  const ids = Array.from({ length: 64 }, (_, i) => bytesOf(`job-${(i * 277) % 600}`));
  const { jobs } = describeJobs(cluster, { ids, includesRecords: true });
  expect(jobs.map(({ id }) => id && [...id])).toEqual(ids.map((id) => [...id]));
});

test("job requests: a job that waits for its dead letter is dead", () => {
  const cluster = start("a");
  deleteTopic(cluster, "dlq.g");
  const worker = new Worker(cluster, "w");
  expect([worker.take(), worker.settle(0, 0, "reject")]).toEqual(["0-0", NONE]);
  expect(statesAt(cluster, 0)).toBe("0:dead");
});

test("job requests: the retry of a job that is due changes nothing", () => {
  const cluster = start("a");
  const worker = new Worker(cluster, "w");
  expect([worker.take(), worker.settle(0, 0, "release")]).toEqual(["0-0", NONE]);
  cluster.tick(1500, 100);
  expect(alterJobs(cluster, "retry", { offsets: [0] }).counts).toEqual([1]);
  expect([worker.take(), worker.take()]).toEqual(["0-0#2", ""]);
});

test("job requests: an ordered job that is rejected just before its retry is not delivered", () => {
  const cluster = start("aab", { [QueueConfig.order]: "key" });
  const worker = new Worker(cluster, "w");
  expect([worker.take(1), worker.settle(0, 0, "release")]).toEqual(["0-0", NONE]);
  cluster.tick(1500, 100);
  // The probe has the leader cache the job.
  worker.fetch({ maxRecords: 0 });
  expect(alterJobs(cluster, "reject", { offsets: [0] }).counts).toEqual([1]);
  cluster.tick(200, 50);
  const delivered = [worker.take(1), worker.take(1), worker.take(1)];
  expect([delivered.sort(), progressOf(cluster)?.dead]).toEqual([["", "1-1", "2-2"], 1]);
});

test("job requests: a job that finished before its queue became ordered is not listed", () => {
  const cluster = start("abc");
  const worker = new Worker(cluster, "w");
  expect([worker.take(2), worker.settle(1, 1), worker.settle(0, 0, "release")]).toEqual([
    "0-1",
    NONE,
    NONE,
  ]);
  declareWith(cluster, { [QueueConfig.order]: "key" });
  expect(statesOf(listJobs(cluster, { states: JobState.waiting }))).toBe("0:waiting 2:waiting");
});

test("resets: nothing changes for a partition that would start at its end", () => {
  const cluster = startQueue({});
  enqueue(cluster, 3);
  const topics = [{ topicName: "t", partitions: [{ partitionIndex: 0, startOffset: -1 }] }];
  ask(coordinatorOf(cluster), "AlterShareGroupOffsets", { groupId: "g", topics });
  const request = { groupId: "g", previewsDeletion: true };
  const { effects } = ask(coordinatorOf(cluster), "DescribeShareProgress", request);
  expect(effects?.[0]).toMatchObject({ partition: 0, repeated: 0, skipped: 0 });
});
