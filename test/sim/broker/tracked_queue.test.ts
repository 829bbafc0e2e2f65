// Tracked queues on the scripted cluster. "Rule" refers to the list in src/core/queue/README.md.

import { expect, spyOn, test } from "bun:test";
import { elementAt } from "../../../src/base/arrays.ts";
import { assert } from "../../../src/base/assert.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { JobState, PostponeScope } from "../../../src/contracts/log/jobs.ts";
import { AcknowledgeType, postponeType, QueueConfig } from "../../../src/contracts/log/share.ts";
import { queueProblems } from "../../../src/core/broker/health/queue_health.ts";
import { Delivery } from "../../../src/core/queue/select/selector.ts";
import { TrackedSupplier } from "../../../src/core/queue/select/tracked/tracked_supplier.ts";
import type { ScriptedCluster } from "../scripted.ts";
import { failOver } from "./coordinator_faults.ts";
import {
  alterJobs,
  bytesOf,
  confirmJobs,
  corruptRead,
  describeJobs,
  type Job,
  listJobs,
  lookUp,
  send,
  settle,
  startTracked,
  statesOf,
  textOf,
} from "./job_requests.ts";
import {
  acquiredIn,
  ask,
  configure,
  coordinatorOf,
  declare,
  declareWith,
  holdMessages,
  progressOf,
  startQueue,
  Worker,
} from "./share_requests.ts";
import { begin, leaderOf, TestProducer } from "./transaction_requests.ts";

const { accept, release, renew } = AcknowledgeType;
const { NONE, INVALID_CONFIG } = ErrorCode;
const hourMs = 3_600_000;
const slow = { [QueueConfig.backoffMs]: `${hourMs}` };
const times = (count: number, jobOf: (i: number) => Job) =>
  Array.from({ length: count }, (_, i) => jobOf(i));
const cancel = (cluster: ScriptedCluster, id: string) =>
  alterJobs(cluster, "cancel", { ids: [bytesOf(id)] }).counts[0];

function offsetsIn(taken: string | undefined): number[] {
  return [...(taken ?? "").matchAll(/(\d+)-(\d+)/g)].flatMap(([, first, last]) =>
    Array.from({ length: Number(last) + 1 - Number(first) }, (_, i) => Number(first) + i),
  );
}

/** Accepts jobs until none is due, and returns their offsets in the order of their delivery. */
function drain(cluster: ScriptedCluster, count = 1): number[] {
  const worker = new Worker(cluster, "drain");
  const all = [];
  for (let taken = worker.take(count); taken; taken = worker.take(count)) {
    const batches = offsetsIn(taken).map((at) => ({
      firstOffset: at,
      lastOffset: at,
      acknowledgeTypes: [accept],
    }));
    worker.await(worker.start("ShareAcknowledge", { topics: worker.topics(batches) }));
    all.push(...offsetsIn(taken));
  }
  return all;
}

/** The next request loads the stored state. */
function reload(cluster: ScriptedCluster): void {
  const node = leaderOf(cluster, "t");
  for (const loaded of [...node.node.broker.shares.loaded.all()])
    loaded.drop(ErrorCode.NOT_LEADER_OR_FOLLOWER);
  cluster.tick(50, 50);
}

function reset(cluster: ScriptedCluster, startOffset: number, skipsAhead: boolean): void {
  const topics = [{ topicName: "t", partitions: [{ partitionIndex: 0, startOffset, skipsAhead }] }];
  expect(
    ask(coordinatorOf(cluster), "AlterShareGroupOffsets", { groupId: "g", topics }).errorCode,
  ).toBe(NONE);
  reload(cluster);
}

function pageIdsOf(cluster: ScriptedCluster): number[] {
  const group = coordinatorOf(cluster).node.broker.groups.loadedShards[0]?.shares.byId.get("g");
  return [...(group?.backoffs.values() ?? [])].flatMap((topic) => [
    ...(topic.values().next().value?.keys() ?? []),
  ]);
}

test("tracked queue: a limit turns tracking on, which needs one partition without compaction", () => {
  const cluster = startQueue({});
  const groupConfigs = [{ name: QueueConfig.concurrency, value: "3" }];
  const rejected = (text: string) => ({
    errorCode: INVALID_CONFIG,
    errorMessage: expect.stringContaining(text),
  });
  expect(declare(cluster, { groupConfigs })).toMatchObject(rejected("one partition"));
  const topicConfigs = [{ name: "cleanup.policy", value: "compact" }];
  expect(declare(cluster, { topic: "u", groupConfigs, topicConfigs })).toMatchObject(
    rejected("cannot be compacted"),
  );
  expect(declare(cluster, { topic: "u", groupId: "h", groupConfigs })).toMatchObject({
    errorCode: NONE,
    partitions: 1,
    isTracked: true,
    concurrency: 3,
  });
  const topics = [{ name: "u", count: 2, assignments: null }];
  expect(
    ask(cluster.node(1), "CreatePartitions", { topics, timeoutMs: 1000 }).results[0]?.errorCode,
  ).toBe(ErrorCode.POLICY_VIOLATION);
  // A config can get around the declaration, but a limit must not silently apply to each partition.
  const worker = new Worker(cluster, "1");
  worker.take();
  expect(declare(cluster, { topic: "v", groupConfigs })).toMatchObject(rejected("one partition"));
  configure(cluster, { [QueueConfig.tracksJobs]: "true" });
  expect(worker.fetch().responses[0]?.partitions[0]).toMatchObject(rejected("one partition"));
  expect(describeJobs(cluster)).toMatchObject(rejected("one partition"));
});

test("tracked queue: priorities are strict, a malformed one is ignored, and the next leader knows them (rule 3)", () => {
  const cluster = startTracked({}, 3);
  send(
    cluster,
    { priority: 5 },
    {},
    { priority: "x", attempts: 99, id: "" },
    { priority: 2, key: "a" },
    { priority: 1 },
  );
  const worker = new Worker(cluster, "1");
  expect(worker.fetch({ maxRecords: 1, includeAbandoned: true })).toMatchObject({
    isTracked: true,
    isLimited: false,
  });
  expect([worker.settle(4, 4), progressOf(cluster)?.lag]).toEqual([NONE, 4]);
  failOver(worker.node);
  send(cluster, { priority: 1 });
  expect(drain(cluster)).toEqual([5, 3, 1, 2, 0]);
  expect(progressOf(cluster)).toMatchObject({ startOffset: 6, lag: 0, deleted: 0 });
});

test("tracked queue: a job has its own attempts and backoff, also at the next leader", () => {
  const cluster = startTracked(slow);
  send(cluster, { id: "once", attempts: 1 }, { id: "twice", attempts: 2, backoffMs: 500 }, {});
  const worker = new Worker(cluster, "1");
  expect(worker.take()).toBe("0-2");
  reload(cluster);
  for (const at of [0, 1, 2])
    expect(settle(worker, at, release, { failure: `error ${at}` })).toBe(NONE);
  reload(cluster);
  expect(worker.take()).toBe("");
  cluster.tick(1000, 100);
  expect([worker.take(), lookUp(cluster, "twice")]).toMatchObject([
    "1-1#2",
    [{ attemptsMax: 2, error: "error 1" }],
  ]);
  settle(worker, 1, release, { failure: "again" });
  expect(lookUp(cluster, "once", "twice")).toMatchObject([
    { state: JobState.dead, attempt: 1, error: "error 0" },
    { state: JobState.dead, attempt: 2, error: "again" },
  ]);
  expect(progressOf(cluster)).toMatchObject({ lag: 1, retried: 1, dead: 2 });
});

test("tracked queue: duplicates are skipped, rerun or replaced, and jobs of an ID never overlap (rules 5 to 7)", () => {
  const cluster = startTracked();
  const [skip, rerun, replace] = ["skip", "rerun", "replace"].map((ifExists) => ({
    id: "a",
    ifExists,
  })) as [Job, Job, Job];
  send(cluster, skip, skip, rerun);
  const worker = new Worker(cluster, "1");
  expect([confirmJobs(cluster, 0, 1, 2, 9).duplicates, worker.take()]).toEqual([
    [0, 1, 1, -1],
    "0-0",
  ]);
  send(cluster, skip, rerun, rerun, { id: "a" }, { ...replace, priority: 1 });
  expect([cancel(cluster, "b"), worker.take()]).toEqual([0, ""]);
  expect(statesOf(listJobs(cluster, { states: 127 }))).toBe(
    "0:running 1:duplicate 2:duplicate 3:duplicate 4:canceled 5:duplicate 6:canceled 7:waiting",
  );
  reload(cluster);
  expect([worker.take(), statesOf(lookUp(cluster, "a", "b"))]).toEqual([
    "",
    "0:running -1:unknown",
  ]);
  expect([worker.settle(0, 0), drain(cluster), statesOf(lookUp(cluster, "a"))]).toEqual([
    NONE,
    [7],
    "7:done",
  ]);
  send(cluster, skip);
  expect([confirmJobs(cluster, 8).duplicates, drain(cluster)]).toEqual([[0], [8]]);
});

test("tracked queue: a delivery, a lookup and a cancel wait for a save (rules 1 and 2), and then hold", () => {
  const cluster = startTracked({}, 3);
  const node = leaderOf(cluster, "t");
  expect(node === coordinatorOf(cluster)).toBe(false);
  send(cluster, { id: "a" }, { id: "b" }, { id: "c" });
  expect(cancel(cluster, "c")).toBe(1);
  const messages = holdMessages(node);
  const poll = new Worker(cluster, "1").startFetch({ maxRecords: 1 });
  const request = {
    groupId: "g",
    topic: "t",
    partition: 0,
    ids: [bytesOf("b")],
    offsets: [],
    key: null,
    fromOffset: 0,
  };
  const calls = [
    node.send(
      "AlterJobs",
      0,
      { ...request, action: 2, reason: "", delayedIds: [], token: "A".repeat(22), delayedFrom: -1 },
      7,
    ),
    node.send("DescribeJobs", 0, { ...request, states: 0, limit: 1, includesRecords: false }, 8),
  ];
  cluster.tick(200, 50);
  expect([poll(), ...calls.map((call) => node.responseTo(call))]).toEqual([
    undefined,
    undefined,
    undefined,
  ]);
  messages.stop();
  failOver(node);
  expect([statesOf(lookUp(cluster, "c")), drain(cluster)]).toEqual(["2:canceled", [0, 1]]);
});

test("tracked queue: a cancel waits for an open transaction (rule 4), and names it if that takes long", () => {
  const cluster = startTracked(slow);
  const producer = new TestProducer(cluster, 2);
  producer.produce(0);
  send(cluster, { id: "a", key: "k" }, { key: "k" }, { key: "k" }, { key: "l" });
  const blocked = {
    errorCode: ErrorCode.REQUEST_TIMED_OUT,
    errorMessage: expect.stringContaining("open transaction"),
  };
  expect([alterJobs(cluster, "cancel", { ids: [bytesOf("a")] }), listJobs(cluster)]).toMatchObject([
    blocked,
    [],
  ]);
  producer.end("abort");
  const worker = new Worker(cluster, "1");
  expect([worker.take(2), worker.settle(1, 1, "release")]).toEqual(["1-2", NONE]);
  expect(alterJobs(cluster, "cancel", { key: bytesOf("k") }).counts).toEqual([2]);
  expect([worker.settle(2, 2), drain(cluster)]).toEqual([NONE, [4]]);
  expect(progressOf(cluster)).toMatchObject({ lag: 0, retried: 0, deleted: 0 });
});

test("tracked queue: progress is shown while a job runs, and its result is stored with the accept", () => {
  const cluster = startTracked({}, 3);
  send(cluster, { id: "a", key: "k" }, { id: "large" }, { id: "none" }, { id: "empty" });
  const worker = new Worker(cluster, "1");
  expect(worker.take()).toBe("0-3");
  settle(worker, 0, renew, { progress: bytesOf("50") });
  settle(worker, 0, renew);
  expect(textOf(lookUp(cluster, "a")[0]?.progress)).toBe("50");
  const results = [bytesOf("done"), new Uint8Array(20_000), null, bytesOf("")];
  for (const [at, result] of results.entries())
    expect(settle(worker, at, accept, { result })).toBe(NONE);
  failOver(worker.node);
  expect(
    lookUp(cluster, "a", "large", "none", "empty").map((job) => [
      job.state,
      textOf(job.result),
      job.droppedResultBytes,
    ]),
  ).toEqual([
    [JobState.done, "done", 0],
    [JobState.done, null, 20_000],
    [JobState.done, null, 0],
    [JobState.done, "", 0],
  ]);
  const [job] = describeJobs(cluster, { ids: [bytesOf("a")], includesRecords: true }).jobs;
  expect([textOf(job?.id), textOf(job?.key), job?.progress]).toEqual(["a", "k", null]);
});

test("tracked queue: results displace no outcome, and a later outcome supersedes a dead one", () => {
  const cluster = startTracked();
  send(cluster, { id: "dead" }, { id: "redriven" });
  const worker = new Worker(cluster, "1");
  expect([worker.take(), worker.settle(0, 1, "reject")]).toEqual(["0-1", NONE]);
  send(cluster, { id: "redriven" }, ...times(600, (i) => ({ id: i })));
  expect([worker.take(1), worker.settle(2, 2), worker.take(600)]).toEqual(["2-2", NONE, "3-602"]);
  const batch = { lastOffset: 602, result: new Uint8Array(16_000) };
  expect(settle(worker, 3, accept, batch)).toBe(NONE);
  reload(cluster);
  expect(statesOf(lookUp(cluster, "dead", "redriven", "0", "599"))).toBe(
    "0:dead 2:done 3:done 602:done",
  );
  expect(lookUp(cluster, ...Array.from({ length: 100 }, () => "599")).length).toBeWithin(60, 70);
});

test("tracked queue: a rate limit holds over all workers and through a failover, and wakes a fetch", () => {
  const rate = { [QueueConfig.rateLimitMax]: "3", [QueueConfig.rateLimitPerMs]: "10000" };
  const cluster = startTracked(rate, 3);
  send(cluster, ...times(9, () => ({})));
  const worker = new Worker(cluster, "1");
  expect([worker.take(2), worker.settle(0, 1)]).toEqual(["0-1", NONE]);
  const startedAt = cluster.wall;
  cluster.tick(4000, 100);
  expect(new Worker(cluster, "2").fetch({ includeAbandoned: true }).isLimited).toBe(true);
  failOver(worker.node);
  const next = new Worker(cluster, "3");
  expect(acquiredIn(next.fetch({ maxWaitMs: 15_000 }))).toBe("3-4");
  expect(cluster.wall - startedAt).toBeWithin(10_000, 12_000);
});

test("tracked queue: the running jobs of the queue and of each key are limited, and a new limit applies at once", () => {
  const cluster = startTracked({
    [QueueConfig.concurrency]: "5",
    [QueueConfig.concurrencyPerKey]: "2",
  });
  send(cluster, ...times(4, () => ({ key: "a" })), ...times(4, () => ({})));
  const worker = new Worker(cluster, "1");
  expect([worker.take(), worker.take(), worker.settle(4, 4), worker.take()]).toEqual([
    "0-1 4-6",
    "",
    NONE,
    "7-7",
  ]);
  expect([worker.settle(0, 0), worker.take(), worker.settle(5, 7)]).toEqual([NONE, "2-2", NONE]);
  const poll = worker.startFetch({ maxWaitMs: 20_000 });
  configure(cluster, { [QueueConfig.concurrencyPerKey]: "0" });
  cluster.runUntilIdle();
  expect(acquiredIn(poll())).toBe("3-3");
});

test("tracked queue: in a fair queue the key with the fewest running jobs goes next, and equal keys take turns", () => {
  const cluster = startTracked({ [QueueConfig.fairBy]: "key" });
  send(
    cluster,
    ...times(100, () => ({ key: "slow" })),
    ...times(3, () => ({ key: "b" })),
    ...times(2, () => ({ key: "c" })),
  );
  expect(new Worker(cluster, "1").take(1)).toBe("0-0");
  expect(drain(cluster).slice(0, 6)).toEqual([100, 103, 101, 104, 102, 1]);
});

test.each([
  ["key", "2-2"],
  ["queue", ""],
] as const)(
  "tracked queue: a postponement holds back its %s until it is due or retried",
  (scope, taken) => {
    const cluster = startTracked();
    send(cluster, { key: "a", id: "first" }, { key: "a", priority: 4 }, { key: "b" });
    const worker = new Worker(cluster, "1");
    expect(worker.take(1)).toBe("0-0");
    expect(
      settle(worker, 0, postponeType, { delayMs: hourMs, postponeScope: PostponeScope[scope] }),
    ).toBe(NONE);
    reload(cluster);
    configure(cluster, { [QueueConfig.fairBy]: "key" });
    expect(worker.take()).toBe(taken);
    expect(alterJobs(cluster, "retry", { ids: [bytesOf("first")] }).counts).toEqual([1]);
    expect(drain(cluster).sort((a, b) => a - b)).toEqual(taken ? [0, 1] : [0, 1, 2]);
  },
);

test("tracked queue: an ordered one ignores priorities, and a key waits for its retry and for an ID", () => {
  const cluster = startTracked({ [QueueConfig.order]: "key" });
  send(
    cluster,
    { key: "a", id: "x" },
    { key: "a", priority: 1 },
    { key: "b", id: "x" },
    { key: "b" },
    {},
    {},
  );
  const worker = new Worker(cluster, "1");
  expect([worker.take(), worker.settle(0, 0, "release"), worker.take()]).toEqual([
    "0-0 4-5",
    NONE,
    "",
  ]);
  expect(listJobs(cluster).map(({ behind }) => behind)).toEqual([1, 0, 0, 0, 0, 0]);
  cluster.tick(1100, 100);
  expect([worker.take(), worker.settle(0, 0), worker.take()]).toEqual(["0-0#2", NONE, "1-2"]);
});

test("tracked queue: turning tracking on keeps attempts and backoffs, and turning it off removes its pages", () => {
  const cluster = startTracked(slow);
  declareWith(cluster, { [QueueConfig.tracksJobs]: "false" });
  send(cluster, ...times(5, (i) => ({ id: i })));
  const worker = new Worker(cluster, "1");
  expect([worker.take(4), worker.settle(0, 0, "release"), worker.settle(2, 2)]).toEqual([
    "0-3",
    NONE,
    NONE,
  ]);
  settle(worker, 1, release, { delayMs: 0 });
  declareWith(cluster, { [QueueConfig.tracksJobs]: "true" });
  expect(describeJobs(cluster, { ids: [bytesOf("0")] }).errorMessage).toContain(
    "not tracked until",
  );
  expect([worker.take(), worker.settle(3, 3)]).toEqual(["", NONE]);
  expect(statesOf(lookUp(cluster, "0", "1", "2", "4"))).toBe(
    "0:retrying 1:retrying -1:unknown 4:waiting",
  );
  expect([worker.take(), worker.settle(1, 1), worker.settle(4, 4)]).toEqual([
    "1-1#2 4-4",
    NONE,
    NONE,
  ]);
  declareWith(cluster, { [QueueConfig.tracksJobs]: "false" });
  expect([pageIdsOf(cluster).some((id) => id < 0), cancel(cluster, "0")]).toEqual([true, 1]);
  send(cluster, {}, { priority: 1 });
  expect([drain(cluster), pageIdsOf(cluster)]).toEqual([[5, 6], []]);
});

test("tracked queue: after a reset, a job that runs again is no reason to drop a new one (rule 8)", () => {
  const cluster = startTracked();
  const job = { id: "a", ifExists: "skip" };
  send(cluster, job, { id: "b" });
  expect([cancel(cluster, "b"), drain(cluster)]).toEqual([1, [0]]);
  reset(cluster, 0, false);
  expect(statesOf(lookUp(cluster, "a", "b"))).toBe("0:waiting 1:canceled");
  send(cluster, job, job);
  expect([confirmJobs(cluster, 2, 3).duplicates, drain(cluster)]).toEqual([
    [0, 1],
    [0, 2],
  ]);
});

test("tracked queue: a reset that skips ahead and a trim finish only the jobs below their offsets", () => {
  const cluster = startTracked(slow);
  send(cluster, ...times(8, (i) => ({ id: i, priority: i % 2 ? 1 : 3 })));
  const worker = new Worker(cluster, "1");
  expect([worker.take(3), cancel(cluster, "6")]).toEqual(["1-1 3-3 5-5", 1]);
  for (const at of [1, 3, 5]) worker.settle(at, at, "release");
  const resets = [{ topic: "t", partition: 0, offset: 2 }];
  expect(
    ask(coordinatorOf(cluster), "DescribeShareProgress", { groupId: "g", resets }).effects?.[0],
  ).toMatchObject({ skipped: 2 });
  reset(cluster, 2, true);
  expect(statesOf(listJobs(cluster))).toBe("2:waiting 3:retrying 4:waiting 5:retrying 7:waiting");
  ask(worker.node, "DeleteRecords", {
    topics: [{ name: "t", partitions: [{ offset: 4 }] }],
    timeoutMs: 1000,
  });
  expect([statesOf(lookUp(cluster, "2", "3", "6")), drain(cluster)]).toEqual([
    "2:removed 3:removed 6:canceled",
    [7, 4],
  ]);
  expect(progressOf(cluster)).toMatchObject({ startOffset: 5, lag: 1, retried: 1, deleted: 2 });
});

test.each([
  ["all jobs", [{ from: 0, to: 6 }], 0, [5, 0, 1]],
  ["fewer jobs at other offsets", [{ from: 0, to: 5 }], 3, [3, 4]],
])(
  "tracked queue: a cluster with %s continues the state, and runs no canceled job",
  (_, ranges, baseOffset, expected) => {
    const jobs = times(6, (i) => ({ id: i, ifExists: "skip", priority: i < 2 ? 3 : 2 }));
    const source = startTracked({ ...slow, [QueueConfig.rateLimitMax]: "99" });
    const target = startTracked(slow);
    send(source, ...jobs);
    const worker = new Worker(source, "1");
    expect([cancel(source, "2"), worker.take(2), worker.settle(3, 3, "release")]).toEqual([
      1,
      "3-4",
      NONE,
    ]);
    settle(worker, 4, accept, { result: bytesOf("four") });
    send(target, ...times(baseOffset, () => ({})), ...jobs.slice(0, elementAt(ranges, 0).to));
    const exportFrom = (cluster: ScriptedCluster) =>
      elementAt(
        ask(coordinatorOf(cluster), "ExportShareState", {
          groupId: "g",
          partitions: [{ topic: "t" }],
        }).partitions,
        0,
      );
    const { state } = exportFrom(source);
    const { version: expectedVersion } = exportFrom(target);
    const partitions = [{ topic: "t", origin: null, state, expectedVersion, ranges, baseOffset }];
    expect(
      ask(coordinatorOf(target), "ImportShareState", { groupId: "g", partitions }).errorCode,
    ).toBe(NONE);
    reload(target);
    expect(
      lookUp(target, "2", "3", "4").map((job) => [
        job.offset - baseOffset,
        job.state,
        textOf(job.result),
      ]),
    ).toEqual([
      [2, JobState.canceled, null],
      [3, JobState.retrying, null],
      [4, JobState.done, "four"],
    ]);
    // The source may have run job 0 since the export.
    send(target, { id: 0, ifExists: "skip" });
    expect(drain(target)).toEqual([...expected, baseOffset + elementAt(ranges, 0).to]);
  },
);

test("tracked queue: a backlog that exceeds its memory is reported and still runs, also after a load", () => {
  const cluster = startTracked();
  const { broker } = cluster.node(1).node;
  const { state } = broker.budgets;
  state.capacity = state.used + 1_000_000;
  for (let i = 0; i < 10; i += 1)
    send(cluster, ...times(2000, (n) => ({ id: `${i}.${n}`, key: `${i}.${n}` })));
  for (const _ of ["before", "after"]) {
    expect(describeJobs(cluster, { ids: [bytesOf("9.9")] }).errorMessage).toContain(
      "fit in memory",
    );
    expect([...queueProblems(broker)].map(({ code }) => code)).toEqual(["queue-full"]);
    expect(state.used).toBeLessThan(state.capacity);
    reload(cluster);
  }
  const drained = drain(cluster, 500);
  expect([drained.length, drained.every((at, i) => at === i)]).toEqual([20_000, true]);
  expect([[...queueProblems(broker)], statesOf(lookUp(cluster, "9.1999"))]).toEqual([
    [],
    "19999:done",
  ]);
});

test("tracked queue: a record that cannot be read fails the fetch, and is delivered once it can", () => {
  const cluster = startTracked();
  send(cluster, {});
  confirmJobs(cluster, 0);
  reload(cluster);
  const worker = new Worker(cluster, "1");
  const reads = spyOn(worker.node.node.broker.partitions.reads, "readOne");
  reads.mockImplementation(corruptRead);
  expect(worker.fetch().responses[0]?.partitions[0]?.errorCode).toBe(ErrorCode.CORRUPT_MESSAGE);
  expect(describeJobs(cluster, { ids: [bytesOf("a")] }).errorMessage).toContain(
    "only up to offset 0",
  );
  reads.mockRestore();
  cluster.tick(1500, 100);
  expect(worker.take()).toBe("0-0");
});

test("tracked queue: an ordered queue with a stuck key gets its limits once no job is running", () => {
  const cluster = startTracked({ ...slow, [QueueConfig.order]: "key" });
  declareWith(cluster, { [QueueConfig.tracksJobs]: "false" });
  send(cluster, ...times(12, (i) => ({ id: i, key: i % 3 })));
  const worker = new Worker(cluster, "1");
  expect([worker.take(), worker.settle(0, 0, "release"), worker.settle(1, 1)]).toEqual([
    "0-2",
    NONE,
    NONE,
  ]);
  expect([worker.take(), settle(worker, 4, release, { delayMs: 0 })]).toEqual(["4-4", NONE]);
  declareWith(cluster, { [QueueConfig.tracksJobs]: "true", [QueueConfig.concurrency]: "1" });
  expect(worker.take()).toBe("");
  // The listing is repeated after a failed read.
  const { partitions, oversized } = leaderOf(cluster, "t").node.broker;
  const recall = spyOn(oversized, "recall").mockReturnValue("too large");
  expect(worker.settle(2, 2)).toBe(NONE);
  expect(worker.fetch().responses[0]?.partitions[0]?.errorMessage).toContain("too large");
  recall.mockRestore();
  const read = spyOn(partitions.reads, "readOne").mockImplementation(corruptRead);
  expect(worker.take()).toBe("");
  read.mockRestore();
  expect(statesOf(lookUp(cluster, "0", "1", "2", "3", "4", "11"))).toBe(
    "0:retrying -1:unknown -1:unknown 3:waiting 4:retrying 11:waiting",
  );
  reload(cluster);
  expect([worker.take(), worker.take(), worker.settle(4, 4)]).toEqual(["4-4#2", "", NONE]);
  expect(drain(cluster, 50)).toEqual([5, 7, 8, 10, 11]);
  expect(alterJobs(cluster, "retry", { ids: [bytesOf("0")] }).counts).toEqual([1]);
  expect(drain(cluster, 50)).toEqual([0, 3, 6, 9]);
});

test("tracked queue: a job that was not sent is read again after its cache was dropped", () => {
  const cluster = startTracked();
  send(cluster, {});
  confirmJobs(cluster, 0);
  const { shares, oversized, partitions } = leaderOf(cluster, "t").node.broker;
  const loaded = elementAt([...shares.loaded.all()], 0);
  const supplier = loaded.currentSupplier();
  assert(supplier instanceof TrackedSupplier, "the queue is tracked");
  const demand = { owner: "", minBytes: 1, bytesMax: 1000, canDefer: false };
  const offer = supplier.offer(demand, 1);
  assert(offer?.kind === "offer", "the job is cached");
  const [first, second] = ["1", "2"].map((id) => offer.lock(new Delivery(id, 1, true), 1000, null));
  expect([first?.ranges.length, second]).toEqual([1, null]);
  first?.unsent?.undo();
  supplier.dropRecords();
  const recall = spyOn(oversized, "recall").mockReturnValue("too large");
  expect(supplier.offer(demand, 1)).toMatchObject({
    message: expect.stringContaining("too large"),
  });
  recall.mockRestore();
  // The state is dropped while the read is in flight.
  const readOne = partitions.reads.readOne.bind(partitions.reads);
  const read = spyOn(partitions.reads, "readOne").mockImplementationOnce(function* (...args) {
    const outcome = yield* readOne(...args);
    loaded.drop(ErrorCode.NOT_LEADER_OR_FOLLOWER);
    return outcome;
  });
  expect([new Worker(cluster, "2").take(), loaded.isDropped]).toEqual(["", true]);
  read.mockRestore();
  expect(new Worker(cluster, "3").take()).toBe("0-0");
});

test("tracked queue: a topic with several partitions wakes no fetch", () => {
  const cluster = startQueue({});
  configure(cluster, { [QueueConfig.tracksJobs]: "true" });
  send(cluster, {});
  expect(new Worker(cluster, "1").fetch().responses[0]?.partitions[0]?.errorCode).toBe(
    INVALID_CONFIG,
  );
  const [loaded] = leaderOf(cluster, "t").node.broker.shares.loaded.all();
  expect(loaded?.currentSupplier()?.countReady(1)).toBe(0);
});

test("tracked queue: an ID whose dead outcome has expired does not show its earlier success", () => {
  const cluster = startTracked();
  send(cluster, { id: "sync" });
  expect(drain(cluster)).toEqual([0]);
  send(cluster, { id: "sync" }, ...times(1500, () => ({})));
  const worker = new Worker(cluster, "1");
  const failure = "x".repeat(1000);
  expect([worker.take(1), worker.settle(1, 1, "reject")]).toEqual(["1-1", NONE]);
  expect(statesOf(describeJobs(cluster, { ids: [bytesOf("sync")], offsets: [1] }).jobs)).toBe(
    "1:dead 1:dead",
  );
  for (
    let taken = offsetsIn(worker.take(500));
    taken.length > 0;
    taken = offsetsIn(worker.take(500))
  )
    settle(worker, elementAt(taken, 0), AcknowledgeType.reject, {
      lastOffset: taken.at(-1),
      failure,
    });
  expect(statesOf(lookUp(cluster, "sync"))).toBe("-1:unknown");
});

test("tracked queue: the cancel of a delayed job is stored as the outcome of its ID", () => {
  const cluster = startTracked({ [QueueConfig.rateLimitMax]: "1" });
  send(cluster, { id: "a" }, {});
  const worker = new Worker(cluster, "1");
  expect([worker.fetch({ includeAbandoned: true }).isThrottled, worker.settle(0, 0)]).toEqual([
    true,
    NONE,
  ]);
  alterJobs(cluster, "cancel", { delayedIds: [bytesOf("a")] });
  reload(cluster);
  expect(statesOf(lookUp(cluster, "a"))).toBe("-1:canceled");
});

test("tracked queue: health reports a pause while jobs are waiting", () => {
  const cluster = startTracked();
  const codes = () =>
    Array.from(queueProblems(leaderOf(cluster, "t").node.broker), ({ code }) => code);
  configure(cluster, { [QueueConfig.paused]: "true" });
  expect(codes()).toEqual([]);
  send(cluster, {});
  expect(codes()).toEqual(["queue-paused"]);
  configure(cluster, { [QueueConfig.paused]: "false" });
  expect(codes()).toEqual([]);
});

test("tracked queue: a coordinator without memory still stores an accept and its outcome", () => {
  const cluster = startTracked({}, 3);
  send(cluster, { id: "a" }, { id: "b" });
  const worker = new Worker(cluster, "1");
  expect([worker.take(), worker.settle(0, 0)]).toEqual(["0-1", NONE]);
  const { state } = coordinatorOf(cluster).node.broker.budgets;
  const { capacity } = state;
  state.capacity = state.used;
  expect(settle(worker, 1, accept, { result: new Uint8Array(10_000) })).toBe(NONE);
  state.capacity = capacity;
  reload(cluster);
  expect([statesOf(lookUp(cluster, "a", "b")), drain(cluster)]).toEqual(["0:done 1:done", []]);
});

test("tracked queue: a request fails if its state is dropped while it waits, and so does a declaration without a leader", () => {
  const cluster = startTracked({}, 3);
  const node = leaderOf(cluster, "t");
  new TestProducer(cluster, 2).produce(0);
  const query = {
    groupId: "g",
    topic: "t",
    partition: 0,
    ids: [bytesOf("a")],
    offsets: [],
    key: null,
  };
  const call = node.send("DescribeJobs", 0, {
    ...query,
    fromOffset: 0,
    states: 0,
    limit: 1,
    includesRecords: false,
  });
  cluster.tick(100, 50);
  reload(cluster);
  expect(node.responseTo<object>(call)).toMatchObject({
    errorCode: ErrorCode.NOT_LEADER_OR_FOLLOWER,
  });
  holdMessages(node);
  const declared = begin(coordinatorOf(cluster), "DeclareQueue", 0, { groupId: "g", topic: "t" });
  cluster.tick(5000, 100);
  expect(declared().errorMessage).toContain("tracking has not started");
});
