// What every queue can do with single jobs: one attempt, pausing, postponing, listing, retrying and rejecting.

import { describe, expect, spyOn, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { JobState, PostponeScope } from "../../../src/contracts/log/jobs.ts";
import {
  AcknowledgeType,
  postponeType,
  putBackType,
  QueueConfig,
} from "../../../src/contracts/log/share.ts";
import { readPayload } from "../../../src/wire/records.ts";
import { failOver } from "./coordinator_faults.ts";
import {
  alterJobs,
  bytesOf,
  confirmJobs,
  corruptRead,
  describeJobs,
  listJobs,
  send,
  settle,
  startTracked,
  statesOf,
  textOf,
} from "./job_requests.ts";
import {
  acquiredIn,
  configure,
  declare,
  declareWith,
  enqueue,
  keyIn,
  progressOf,
  startQueue,
  Worker,
} from "./share_requests.ts";
import { leaderOf } from "./transaction_requests.ts";

const { release } = AcknowledgeType;
const { NONE, INVALID_REQUEST, INVALID_CONFIG } = ErrorCode;
const hourMs = 3_600_000;
const key = (name: string) => keyIn(0, name);
const jobsOf = (names: Iterable<string>) => Array.from(names, (name) => ({ key: key(name) }));

describe.each(["none", "key", "tracked"])("single jobs (%s):", (kind) => {
  function start(configs: Record<string, string> = {}, nodes = 1) {
    const all = { [QueueConfig.backoffMs]: `${hourMs}`, ...configs };
    if (kind === "tracked") return startTracked(all, nodes);
    const cluster = startQueue({}, nodes);
    declareWith(cluster, { [QueueConfig.order]: kind, ...all });
    return cluster;
  }

  test("with one attempt, a failure makes a dead letter, and a crash does not", () => {
    const cluster = start({ [QueueConfig.attempts]: "1", [QueueConfig.backoffMs]: "0" });
    send(cluster, ...jobsOf("ab"));
    const worker = new Worker(cluster, "1");
    expect([declare(cluster).attempts, worker.take(), worker.settle(0, 0, "release")]).toEqual([
      1,
      "0-1",
      NONE,
    ]);
    cluster.tick(31_000, 1000);
    expect([worker.take(), progressOf(cluster)?.dead]).toEqual(["1-1#2", 1]);
  });

  test("a paused queue takes outcomes and delivers nothing, and only a resume wakes its fetches", () => {
    const cluster = start();
    send(cluster, ...jobsOf("abc"));
    const worker = new Worker(cluster, "1");
    expect([worker.take(1), configure(cluster, { [QueueConfig.paused]: "true" })]).toEqual([
      "0-0",
      NONE,
    ]);
    expect([
      worker.settle(0, 0),
      declare(cluster).isPaused,
      describeJobs(cluster).isPaused,
    ]).toEqual([NONE, true, true]);
    const poll = worker.startFetch({ maxWaitMs: 20_000 });
    send(cluster, ...jobsOf("d"));
    cluster.tick(1000, 100);
    expect(poll()).toBeUndefined();
    configure(cluster, { [QueueConfig.paused]: "false" });
    cluster.runUntilIdle();
    expect(acquiredIn(poll())).toStartWith("1-");
  });

  test("a listing has each job's attempt, error and next time, also after a failover", () => {
    const cluster = start({}, 3);
    send(cluster, ...jobsOf("abcde"));
    let worker = new Worker(cluster, "1");
    expect(statesOf(listJobs(cluster, { limit: 2 }))).toBe(
      "0:waiting 1:waiting 2:waiting 3:waiting 4:waiting",
    );
    expect([worker.take(3), worker.settle(0, 0)]).toEqual(["0-2", NONE]);
    settle(worker, 1, release, { failure: "status 503" });
    settle(worker, 2, postponeType, { failure: "status 429", delayMs: 60_000 });
    const failedAt = cluster.wall;
    failOver(worker.node);
    worker = new Worker(cluster, "2");
    expect([worker.take(1), worker.take(1)].map(String).sort()).toEqual(["3-3", "4-4"]);
    expect(settle(worker, 4, putBackType)).toBe(NONE);
    expect(statesOf(listJobs(cluster))).toBe("1:retrying 2:retrying 3:running 4:waiting");
    expect(statesOf(listJobs(cluster, { states: JobState.running }))).toBe("3:running");
    const [failed, postponed] = listJobs(cluster, {
      states: JobState.retrying,
      includesRecords: true,
    });
    expect(failed).toMatchObject({
      attempt: 1,
      attemptsMax: 5,
      error: "status 503",
      postponeScope: -1,
    });
    expect(postponed).toMatchObject({ attempt: 0, error: "status 429", postponeScope: 0 });
    expect(Math.abs((failed?.nextAttemptAt ?? 0) - failedAt - hourMs)).toBeLessThan(5000);
    expect([textOf(failed?.key), textOf(readPayload(failed?.record ?? bytesOf("")).value)]).toEqual(
      [key("b"), "job"],
    );
    expect(statesOf(listJobs(cluster, { key: bytesOf(key("e")) }))).toBe("4:waiting");
    expect(statesOf(describeJobs(cluster, { offsets: [4, 1, 0, 9] }).jobs)).toBe(
      `4:waiting 1:retrying 0:${kind === "tracked" ? "done" : "unknown"} 9:unknown`,
    );
  });

  test("an operator retries the jobs of one key, and rejects one job", () => {
    const cluster = start();
    send(cluster, ...jobsOf("abc"));
    const worker = new Worker(cluster, "1");
    expect([worker.take(), worker.settle(0, 2, "release")]).toEqual(["0-2", NONE]);
    send(cluster, ...jobsOf("c"));
    expect(alterJobs(cluster, "retry", { key: bytesOf(key("b")) })).toMatchObject({
      counts: [1],
      nextOffset: -1,
    });
    expect([worker.take(1), worker.settle(1, 1)]).toEqual(["1-1#2", NONE]);
    expect(alterJobs(cluster, "reject", { offsets: [2, 1, 3], reason: "gone" }).counts).toEqual([
      1, 0, 0,
    ]);
    cluster.tick(500, 50);
    expect([worker.take(), worker.settle(3, 3), worker.take()]).toEqual(["3-3", NONE, ""]);
    expect(progressOf(cluster)).toMatchObject({ startOffset: 0, lag: 1, retried: 1, dead: 1 });
  });

  test("a listing by state reads only where such jobs are, and pages through thousands", () => {
    const cluster = start();
    const worker = new Worker(cluster, "1");
    const padded = (i: number) => ({ key: key(`k${i}`), value: "x".repeat(300) });
    send(cluster, ...Array.from({ length: 1200 }, (_, i) => padded(i)));
    for (let taken = worker.take(); taken; taken = worker.take()) {
      const [first = 0, last = 0] = taken.split("-").map(Number);
      expect(worker.settle(first, last, "release")).toBe(NONE);
    }
    for (let i = 0; i < 8; i += 1) send(cluster, ...Array.from({ length: 500 }, () => padded(7)));
    const all = listJobs(cluster, { states: JobState.retrying, limit: 5000 });
    expect(all.map((job) => job.offset)).toEqual(Array.from({ length: 1200 }, (_, i) => i));
    using reads = spyOn(worker.node.node.broker.partitions.reads, "readOne");
    const own = listJobs(cluster, { states: JobState.retrying, key: bytesOf(key("k7")) });
    expect([statesOf(own), reads.mock.calls.length <= 2]).toEqual(["7:retrying", true]);
  });
});

test("single jobs: an ordered queue reports how many jobs wait behind a failed one", () => {
  const cluster = startQueue({});
  declareWith(cluster, { [QueueConfig.order]: "key" });
  send(cluster, ...jobsOf("aaab"));
  const worker = new Worker(cluster, "1");
  expect([worker.take(), worker.settle(0, 0, "release")]).toEqual(["0-0 3-3", NONE]);
  expect(listJobs(cluster, { states: JobState.retrying })).toMatchObject([
    { offset: 0, behind: 2 },
  ]);
});

test("single jobs: what needs tracking fails with the remedy, and so does an invalid request", () => {
  const cluster = startQueue();
  enqueue(cluster, 1);
  const untracked = {
    errorCode: INVALID_REQUEST,
    errorMessage: expect.stringContaining("trackJobs"),
  };
  const ids = [bytesOf("a")];
  // The group has no state yet, and gets none from these requests.
  expect(describeJobs(cluster, { ids })).toMatchObject(untracked);
  expect(statesOf(describeJobs(cluster, { offsets: [0] }).jobs)).toBe("0:unknown");
  expect([
    alterJobs(cluster, "retry", { offsets: [0] }).counts,
    confirmJobs(cluster, 0).duplicates,
  ]).toEqual([[0], [-1]]);
  const worker = new Worker(cluster, "1");
  expect(worker.take()).toBe("0-0");
  expect(alterJobs(cluster, "cancel", { offsets: [0] })).toMatchObject(untracked);
  expect(confirmJobs(cluster, 0)).toMatchObject({ duplicates: [0], isTracked: false });
  expect([
    settle(worker, 0, postponeType, { delayMs: 1, postponeScope: PostponeScope.key }),
    settle(worker, 0, postponeType),
    settle(worker, 0, AcknowledgeType.renew, { progress: new Uint8Array(1025) }),
    alterJobs(cluster, "retry", {}).errorCode,
    alterJobs(cluster, "retry", { offsets: [0], action: 9 }).errorCode,
    describeJobs(cluster, { offsets: Array.from({ length: 1001 }, () => 0) }).errorCode,
  ]).toEqual(Array.from({ length: 6 }, () => INVALID_REQUEST));
  expect(describeJobs(cluster, { partition: 3 }).errorCode).toBe(
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
  );
  expect(configure(cluster, { [QueueConfig.concurrency]: "5" })).toBe(INVALID_CONFIG);
});

test("single jobs: a listing fails if the log cannot be read", () => {
  const cluster = startQueue({});
  declare(cluster);
  enqueue(cluster, 1);
  using reads = spyOn(leaderOf(cluster, "t").node.broker.partitions.reads, "readOne");
  reads.mockImplementation(corruptRead);
  expect(describeJobs(cluster).errorCode).toBe(ErrorCode.CORRUPT_MESSAGE);
  expect(describeJobs(cluster, { offsets: [0] }).errorCode).toBe(ErrorCode.CORRUPT_MESSAGE);
});
