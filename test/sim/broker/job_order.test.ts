// One order for the delayed and the queued jobs of an ID (ADRs 400 and 401). The simulator of job IDs has the
// races. These tests have what it lacks: upgrades, outages, limits and a second queue.

import { expect, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { DelayHeader } from "../../../src/contracts/log/delays.ts";
import { JobHeader, JobState, PostponeScope } from "../../../src/contracts/log/jobs.ts";
import { postponeType, QueueConfig } from "../../../src/contracts/log/share.ts";
import { delayProblems } from "../../../src/core/broker/health/delay_health.ts";
import { queueProblems } from "../../../src/core/broker/health/queue_health.ts";
import { defaultLimits } from "../../../src/core/delays/delay_log.ts";
import { textHeader } from "../../../src/wire/delayed_records.ts";
import { type BatchOptions, buildBatch } from "../../../src/wire/records.ts";
import type { ScriptedCluster } from "../scripted.ts";
import { produceRequest } from "./data_requests.ts";
import {
  alterJobs,
  bytesOf,
  confirmJobs,
  describeJobs,
  lookUp,
  lowerLevel,
  send,
  settle,
  startTracked,
  statesOf,
} from "./job_requests.ts";
import { acquiredIn, ask, coordinatorOf, declare, Worker } from "./share_requests.ts";
import { begin, leaderOf } from "./transaction_requests.ts";

const delayTopic = "__delayed.t";
const hour = 3_600_000;
const slow = { [QueueConfig.backoffMs]: `${hour}` };
const token = "BBBBBBBBBBBBBBBBBBBBBA";
const states = (cluster: ScriptedCluster, ...ids: string[]) => statesOf(lookUp(cluster, ...ids));

interface Delayed {
  readonly id: string;
  /** Null cancels. */
  readonly ms: number | null;
  readonly ifExists?: string;
  readonly isSchedule?: boolean;
  readonly after?: string;
  readonly bytes?: number;
}

function start(configs: Record<string, string> = {}, nodes = 1): ScriptedCluster {
  const cluster = startTracked(configs, nodes);
  cluster.createTopic(delayTopic, 1);
  cluster.tick(100, 50);
  return cluster;
}

function delay(cluster: ScriptedCluster, jobs: readonly Delayed[], options?: BatchOptions) {
  const records = jobs.map(({ id, ms, ifExists = "replace", isSchedule, after, bytes = 1 }) => {
    const headers = [
      textHeader(isSchedule ? DelayHeader.everyMs : DelayHeader.delayMs, ms ?? 0),
      textHeader(DelayHeader.key, "k"),
      textHeader(JobHeader.ifExists, ifExists),
      ...(after === undefined ? [] : [textHeader(DelayHeader.after, after)]),
    ];
    const record = { key: bytesOf(id), value: null, timestamp: -1 };
    return ms === null ? record : { ...record, value: new Uint8Array(bytes), headers };
  });
  const request = produceRequest(buildBatch(records, options), { name: delayTopic });
  const { topics } = begin(leaderOf(cluster, delayTopic), "Produce", 9, request)();
  return topics[0]?.partitions[0];
}

function unload(cluster: ScriptedCluster): void {
  for (const loaded of [...leaderOf(cluster, "t").node.broker.shares.loaded.all()])
    loaded.drop(ErrorCode.NOT_LEADER_OR_FOLLOWER);
  cluster.tick(50, 50);
}

function finishOne(cluster: ScriptedCluster, offset: number): void {
  const worker = new Worker(cluster, `w${offset}`);
  expect(worker.take(1)).toBe(`${offset}-${offset}`);
  expect(worker.settle(offset, offset)).toBe(ErrorCode.NONE);
}

test("job order: a delayed job from before the upgrade counts for each ifExists", () => {
  const cluster = startTracked();
  const finalize = lowerLevel(cluster);
  cluster.createTopic(delayTopic, 1);
  cluster.tick(100, 50);
  const ids = ["skip", "rerun", "replace"];
  delay(
    cluster,
    ids.map((id) => ({ id, ms: hour })),
  );
  expect(describeJobs(cluster, { ids: [bytesOf("skip")] }).includesDelayed).toBe(false);
  unload(cluster);
  finalize();
  // A real upgrade is a change of the metadata.
  cluster.createTopic("other", 1);
  cluster.tick(100, 50);
  // No request has loaded the queue since the upgrade.
  send(cluster, ...ids.map((id) => ({ id, ifExists: id })));
  expect(confirmJobs(cluster, 0, 1, 2)).toMatchObject({
    duplicates: [1, 1, 0],
    ordersDelays: true,
  });
  expect(states(cluster, ...ids)).toBe("-1:delayed -1:delayed 2:waiting");
});

test("job order: a cancel whose two requests straddle the finalization leaves an outcome", () => {
  const cluster = startTracked();
  const finalize = lowerLevel(cluster);
  cluster.createTopic(delayTopic, 1);
  cluster.tick(100, 50);
  send(cluster, { id: "a" });
  finishOne(cluster, 0);
  for (const ms of [hour, null]) for (const id of ["a", "b", "c"]) delay(cluster, [{ id, ms }]);
  finalize();
  cluster.createTopic("other", 1);
  cluster.tick(100, 50);
  send(cluster, { id: "c" });
  finishOne(cluster, 1);
  const ids = ["a", "b", "c"].map(bytesOf);
  alterJobs(cluster, "cancel", { ids, delayedIds: ids });
  expect(states(cluster, "a", "b", "c")).toBe("-1:canceled -1:canceled 1:done");
});

test("job order: a job without ifExists and a schedule are not compared", () => {
  const cluster = start();
  delay(cluster, [
    { id: "a", ms: hour },
    { id: "s", ms: hour, isSchedule: true },
  ]);
  send(cluster, { id: "a" }, { id: "s", ifExists: "replace" });
  expect(confirmJobs(cluster, 0, 1).duplicates).toEqual([0, 0]);
  finishOne(cluster, 0);
  expect(lookUp(cluster, "s")).toMatchObject([
    { state: JobState.delayed, runState: JobState.waiting, offset: 1, schedule: { everyMs: hour } },
  ]);
  delay(cluster, [{ id: "a", ms: null }]);
  expect(states(cluster, "a")).toBe("-1:canceled");
});

test("job order: a cancel in the batch of its job leaves an outcome, in each queue of the topic", () => {
  const cluster = start();
  const groupConfigs = [{ name: QueueConfig.tracksJobs, value: "true" }];
  expect(declare(cluster, { groupId: "other", groupConfigs }).errorCode).toBe(ErrorCode.NONE);
  delay(cluster, [
    { id: "a", ms: hour },
    { id: "a", ms: null },
  ]);
  for (const groupId of ["g", "other"])
    expect(statesOf(describeJobs(cluster, { groupId, ids: [bytesOf("a")] }).jobs)).toBe(
      "-1:canceled",
    );
});

test("job order: a sender's own place is replaced", () => {
  const cluster = start();
  const after = `${cluster.image.topicByName("t")?.id}.0.1000`;
  delay(cluster, [{ id: "a", ms: hour, after }]);
  send(cluster, { id: "a", ifExists: "skip" });
  expect(confirmJobs(cluster, 0).duplicates).toEqual([1]);
});

test("job order: skip returns the kept due time from the batch, from the log and to a retry", () => {
  const cluster = start();
  cluster.node(1).node.broker.delays.limits = { ...defaultLimits, windowBytes: 500 };
  const due = cluster.wall + 2 * hour;
  const first = delay(cluster, [
    { id: "near", ms: hour, bytes: 400 },
    { id: "a", ms: 2 * hour, ifExists: "skip" },
    { id: "a", ms: 5, ifExists: "rerun" },
  ]);
  expect(first?.scheduleTimes).toEqual([-1, -1, due]);
  const producer = { producerId: 7, producerEpoch: 0, baseSequence: 0 };
  const again = () =>
    delay(cluster, [{ id: "a", ms: 5, ifExists: "skip" }], producer)?.scheduleTimes;
  expect(again()).toEqual([due]);
  delay(cluster, [{ id: "a", ms: null }]);
  expect(again()).toEqual([due]);
});

test("job order: a page with more hits than one check reads is checked in parts", () => {
  const cluster = start();
  cluster.node(1).node.broker.delays.limits = { ...defaultLimits, windowBytes: 500 };
  const ids = Array.from({ length: 600 }, (_, i) => `${i}`);
  delay(
    cluster,
    ids.map((id) => ({ id, ms: hour })),
  );
  send(cluster, ...ids.map((id, i) => ({ id, ifExists: i % 2 ? "replace" : "skip" })));
  expect(confirmJobs(cluster, ...ids.keys()).duplicates).toEqual(ids.map((_, i) => 1 - (i % 2)));
  const request = { topic: "t" };
  expect(ask(leaderOf(cluster, delayTopic), "DescribeDelays", request).count).toBe(300);
});

test("job order: a lookup of large delayed jobs ends at the size of a response", () => {
  const cluster = start();
  for (const id of ["a", "b", "c"]) delay(cluster, [{ id, ms: hour, bytes: 400_000 }]);
  expect(states(cluster, "a", "b", "c")).toBe("-1:delayed -1:delayed");
});

test("job order: the retry of a cancel has the first count, also at the next leader", () => {
  const cluster = start();
  send(cluster, { id: "a", key: "k" }, { id: "b", key: "k" });
  delay(cluster, [
    { id: "a", ms: hour },
    { id: "c", ms: hour },
  ]);
  const byId = { ids: [bytesOf("a")], token, delayedFrom: 0 };
  expect(alterJobs(cluster, "cancel", byId).counts).toEqual([2]);
  unload(cluster);
  send(cluster, { id: "a" });
  expect(alterJobs(cluster, "cancel", byId).counts).toEqual([2]);
  expect(states(cluster, "a")).toBe("2:waiting");
  const byKey = { key: bytesOf("k"), token: `C${token.slice(1)}`, delayedFrom: 0 };
  expect(alterJobs(cluster, "cancel", byKey)).toMatchObject({ counts: [2], nextDelayedOffset: -1 });
  expect(alterJobs(cluster, "cancel", byKey)).toMatchObject({ counts: [2], nextDelayedOffset: 0 });
  expect(alterJobs(cluster, "retry", byId).errorCode).toBe(ErrorCode.INVALID_REQUEST);
  expect(alterJobs(cluster, "cancel", { ...byId, ids: [Uint8Array.of(0)] }).errorCode).toBe(
    ErrorCode.INVALID_REQUEST,
  );
});

test("job order: a job that was replaced while it ran is not retried, also by the next leader", () => {
  const cluster = startTracked(slow);
  send(cluster, { id: "a" });
  const worker = new Worker(cluster, "1");
  expect(worker.take()).toBe("0-0");
  send(cluster, { id: "a", ifExists: "replace" });
  expect(states(cluster, "a")).toBe("0:running");
  unload(cluster);
  expect(worker.settle(0, 0, "release")).toBe(ErrorCode.NONE);
  expect(statesOf(describeJobs(cluster, { offsets: [0, 1] }).jobs)).toBe("0:canceled 1:waiting");
  expect(worker.take()).toBe("1-1");
});

test("job order: a replaced job whose replacement was canceled is no reason to drop another", () => {
  const cluster = startTracked(slow);
  send(cluster, { id: "a" });
  const worker = new Worker(cluster, "1");
  expect(worker.take()).toBe("0-0");
  send(cluster, { id: "a", ifExists: "replace" });
  expect(alterJobs(cluster, "cancel", { ids: [bytesOf("a")] }).counts).toEqual([1]);
  send(cluster, { id: "a", ifExists: "skip" }, { id: "a", ifExists: "skip" });
  expect(confirmJobs(cluster, 2, 3).duplicates).toEqual([0, 1]);
  expect([worker.settle(0, 0, "release"), worker.take()]).toEqual([ErrorCode.NONE, "2-2"]);
});

test.each(["before", "after"])(
  "job order: the queue stays postponed by a job that is replaced %s it postpones",
  (when) => {
    const cluster = startTracked();
    send(cluster, { id: "a" });
    const worker = new Worker(cluster, "1");
    expect(worker.take()).toBe("0-0");
    if (when === "before") send(cluster, { id: "a", ifExists: "replace" });
    const postponement = { delayMs: 5000, postponeScope: PostponeScope.queue };
    expect(settle(worker, 0, postponeType, postponement)).toBe(ErrorCode.NONE);
    if (when === "after") send(cluster, { id: "a", ifExists: "replace" });
    expect(states(cluster, "a")).toBe("1:waiting");
    unload(cluster);
    cluster.tick(4000, 500);
    expect(worker.take()).toBe("");
    cluster.tick(1500, 500);
    expect(worker.take()).toBe("1-1");
  },
);

test("job order: a retry of the group ends the postponement of a job that was replaced", () => {
  const cluster = startTracked();
  send(cluster, { id: "a" });
  const worker = new Worker(cluster, "1");
  expect(worker.take()).toBe("0-0");
  const postponement = { delayMs: hour, postponeScope: PostponeScope.queue };
  expect(settle(worker, 0, postponeType, postponement)).toBe(ErrorCode.NONE);
  send(cluster, { id: "a", ifExists: "replace" });
  expect([states(cluster, "a"), worker.take()]).toEqual(["1:waiting", ""]);
  const waiting = worker.startFetch({ maxWaitMs: 30_000 });
  const retried = ask(coordinatorOf(cluster), "RetryShareRecords", { groupId: "g", topic: null });
  expect(retried).toMatchObject({ errorCode: ErrorCode.NONE, count: 0 });
  cluster.tick(100, 50);
  expect(acquiredIn(waiting())).toBe("1-1");
});

test("job order: health names the leader that the other one waits for, and nothing is lost", () => {
  const cluster = start({}, 3);
  const queueLeader = leaderOf(cluster, "t");
  const others = [...cluster.nodes.values()].filter((node) => node !== queueLeader);
  const delayLeader = others.find((node) => node !== coordinatorOf(cluster)) ?? queueLeader;
  const topic = cluster.image.topicByName(delayTopic)?.id;
  const partitions = [{ topic, partition: 0, leader: delayLeader.machine.id }];
  cluster.commit({ kind: "transfer", partitions } as never);
  cluster.tick(500, 50);
  delay(cluster, [{ id: "a", ms: hour }]);
  const kinds = ["queue-request", "delay-request"];
  const restores = [queueLeader, delayLeader].map(({ node }) => {
    const { peers } = node.broker.partitions;
    const pass = peers.send.bind(peers);
    peers.send = (to, message) => (kinds.includes(message.kind) ? undefined : pass(to, message));
    return () => (peers.send = pass);
  });
  send(cluster, { id: "a", ifExists: "replace" });
  expect(describeJobs(cluster, { ids: [bytesOf("a")] }).errorMessage).toContain("delayed jobs");
  expect(delay(cluster, [{ id: "b", ms: hour }])).toMatchObject({
    errorCode: ErrorCode.REQUEST_TIMED_OUT,
  });
  cluster.tick(6000, 500);
  const problems = [
    ...queueProblems(queueLeader.node.broker),
    ...delayProblems(delayLeader.node.broker),
  ];
  expect(problems.map(({ code }) => code)).toEqual(["queue-stalled", "queue-stalled"]);
  for (const restore of restores) restore();
  expect(states(cluster, "a", "b")).toBe("0:waiting -1:unknown");
});

test("job order: a full queue refuses a lookup and a cancel within a second, and takes delayed jobs", () => {
  const cluster = start();
  const { state } = cluster.node(1).node.broker.budgets;
  state.capacity = state.used + 1_000_000;
  for (let i = 0; i < 10; i += 1)
    send(cluster, ...Array.from({ length: 2000 }, (_, n) => ({ id: `${i}.${n}` })));
  const ids = [bytesOf("9.9")];
  for (const request of [
    () => describeJobs(cluster, { ids }),
    () => alterJobs(cluster, "cancel", { ids }),
  ]) {
    const { wall } = cluster;
    expect(request().errorCode).toBe(ErrorCode.POLICY_VIOLATION);
    expect(cluster.wall - wall).toBeLessThan(1000);
  }
  state.capacity += 100_000;
  expect(delay(cluster, [{ id: "0.0", ms: null }])?.errorCode).toBe(ErrorCode.NONE);
});
