// What resets, trims, deletions, imports and restarts do to the jobs of a queue (ADRs 410 and 411).

import { expect, spyOn, test } from "bun:test";
import { elementAt } from "../../../src/base/arrays.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { AcknowledgeType, QueueConfig } from "../../../src/contracts/log/share.ts";
import { mirrorSourceConfig } from "../../../src/contracts/operations/mirror.ts";
import type { ScriptedCluster } from "../scripted.ts";
import {
  alterJobs,
  bytesOf,
  confirmJobs,
  describeJobs,
  listJobs,
  lookUp,
  lowerLevel,
  send,
  settle,
  startTracked,
  statesOf,
} from "./job_requests.ts";
import { ask, coordinatorOf, declareWith, progressOf, Worker } from "./share_requests.ts";
import { leaderOf } from "./transaction_requests.ts";

const { NONE } = ErrorCode;
const slow = { [QueueConfig.backoffMs]: "3600000" };
const skip = (id: string) => ({ id, ifExists: "skip" });
const replace = (id: string) => ({ id, ifExists: "replace" });
const states = (cluster: ScriptedCluster, ...ids: string[]) => statesOf(lookUp(cluster, ...ids));
const cancel = (cluster: ScriptedCluster, id: string) =>
  expect(alterJobs(cluster, "cancel", { ids: [bytesOf(id)] }).counts).toEqual([1]);

/** Accepts jobs one at a time until none is due, and returns their offsets. */
function drain(cluster: ScriptedCluster): number[] {
  const worker = new Worker(cluster, "drain");
  const offsets = [];
  for (let taken = worker.take(1); taken; taken = worker.take(1)) {
    const offset = Number.parseInt(taken, 10);
    expect(worker.settle(offset, offset)).toBe(NONE);
    offsets.push(offset);
  }
  return offsets;
}

function unload(cluster: ScriptedCluster): void {
  for (const loaded of [...leaderOf(cluster, "t").node.broker.shares.loaded.all()])
    loaded.drop(ErrorCode.NOT_LEADER_OR_FOLLOWER);
  cluster.tick(50, 50);
}

function reset(cluster: ScriptedCluster, startOffset: number, flags = {}) {
  const topics = [{ topicName: "t", partitions: [{ partitionIndex: 0, startOffset, ...flags }] }];
  const response = ask(coordinatorOf(cluster), "AlterShareGroupOffsets", { groupId: "g", topics });
  cluster.tick(100, 50);
  return response;
}

function preview(cluster: ScriptedCluster, offset: number) {
  const resets = [{ topic: "t", partition: 0, offset }];
  return ask(coordinatorOf(cluster), "DescribeShareProgress", { groupId: "g", resets })
    .effects?.[0];
}

function trim(cluster: ScriptedCluster, offset: number): void {
  const topics = [{ name: "t", partitions: [{ offset }] }];
  const response = ask(leaderOf(cluster, "t"), "DeleteRecords", { topics, timeoutMs: 1000 });
  expect(response.topics[0]?.partitions[0]?.errorCode).toBe(NONE);
}

/** As if the queue had failed to load before the trim. */
function trimUnseen(cluster: ScriptedCluster, offset: number): void {
  const { jobs } = leaderOf(cluster, "t").node.broker.shares;
  spyOn(jobs, "index").mockImplementation(function* () {
    yield (resume) => resume();
  });
  trim(cluster, offset);
}

function passTwoDays(cluster: ScriptedCluster): void {
  for (const { machine } of cluster.nodes.values()) machine.wallSkewMs += 48 * 3_600_000;
  cluster.tick(100, 50);
}

function exportFrom(cluster: ScriptedCluster) {
  const request = { groupId: "g", partitions: [{ topic: "t" }] };
  return elementAt(ask(coordinatorOf(cluster), "ExportShareState", request).partitions, 0);
}

test("tracked operations: a reset backward repeats the jobs that have run, also days later, and no others (rule 11)", () => {
  const cluster = startTracked({}, 3);
  send(cluster, skip("a"), skip("a"), skip("b"), replace("c"), replace("c"), replace("d"));
  cancel(cluster, "b");
  expect(drain(cluster)).toEqual([0, 4, 5]);
  send(cluster, replace("d"));
  expect([drain(cluster), reset(cluster, 7).errorCode]).toEqual([[6], NONE]);
  expect(states(cluster, "a", "b", "d")).toBe("0:done 2:canceled 6:done");
  expect(preview(cluster, 0)).toMatchObject({ repeated: 4, mayRunCanceled: false });
  expect([reset(cluster, 5).errorCode, reset(cluster, 0).errorCode]).toEqual([NONE, NONE]);
  expect(progressOf(cluster)).toMatchObject({ lag: 4 });
  unload(cluster);
  expect(states(cluster, "a", "b")).toBe("0:waiting 2:canceled");
  expect(drain(cluster)).toEqual([0, 4, 5, 6]);
  passTwoDays(cluster);
  expect([states(cluster, "b"), reset(cluster, 0).errorCode]).toEqual(["-1:unknown", NONE]);
  expect(drain(cluster)).toEqual([0, 4, 5, 6]);
});

test("tracked operations: a new queue runs the replaced jobs that its topic already has", () => {
  const cluster = startTracked();
  declareWith(cluster, { [QueueConfig.tracksJobs]: "false" });
  drain(cluster);
  send(cluster, replace("a"), replace("a"));
  declareWith(cluster, { [QueueConfig.tracksJobs]: "true" });
  expect(drain(cluster)).toEqual([0, 1]);
});

test("tracked operations: after an upgrade, only a reset beyond the stored outcomes needs consent", () => {
  const cluster = startTracked();
  const finalize = lowerLevel(cluster);
  expect(reset(cluster, 0).errorCode).toBe(NONE);
  send(cluster, skip("old"), skip("old"));
  expect(drain(cluster)).toEqual([0]);
  passTwoDays(cluster);
  unload(cluster);
  send(cluster, skip("a"), skip("a"));
  expect([drain(cluster), preview(cluster, 2)?.mayRunCanceled]).toEqual([[2], true]);
  finalize();
  unload(cluster);
  expect([states(cluster, "a"), reset(cluster, 2).errorCode, drain(cluster)]).toEqual([
    "2:done",
    NONE,
    [2],
  ]);
  expect(preview(cluster, 0)).toMatchObject({ mayRunCanceled: true });
  expect(reset(cluster, 0)).toMatchObject({
    errorCode: ErrorCode.POLICY_VIOLATION,
    errorMessage: expect.stringContaining("below offset 2"),
  });
  expect([drain(cluster), reset(cluster, 0, { runsCanceled: true }).errorCode]).toEqual([[], NONE]);
  expect(drain(cluster)).toEqual([0, 2, 1]);
});

test.each([true, false])(
  "tracked operations: a job that a reset skips is removed, and its ID is free (skipsAhead: %p)",
  (skipsAhead) => {
    const cluster = startTracked(slow);
    send(cluster, skip("a"));
    expect(drain(cluster)).toEqual([0]);
    send(cluster, skip("retrying"), skip("a"), skip("new"), skip("kept"));
    const worker = new Worker(cluster, "1");
    expect([worker.take(1), worker.settle(1, 1, "release")]).toEqual(["1-1", NONE]);
    expect(reset(cluster, 4, { skipsAhead }).errorCode).toBe(NONE);
    unload(cluster);
    expect(states(cluster, "retrying", "a", "new", "kept")).toBe(
      "1:removed 2:removed 3:removed 4:waiting",
    );
    send(cluster, skip("a"));
    expect([confirmJobs(cluster, 5).duplicates, drain(cluster)]).toEqual([[0], [4, 5]]);
  },
);

test("tracked operations: a trim of an idle queue gives its waiting jobs an outcome", () => {
  const cluster = startTracked();
  send(cluster, skip("a"), skip("b"));
  confirmJobs(cluster, 0, 1);
  unload(cluster);
  trim(cluster, 1);
  expect(states(cluster, "a", "b")).toBe("0:removed 1:waiting");
});

test("tracked operations: a job that is deleted while no leader has it loaded hides its ID's earlier outcome (rule 10)", () => {
  const cluster = startTracked();
  send(cluster, skip("a"), skip("b"));
  const worker = new Worker(cluster, "1");
  expect([worker.take(), worker.settle(0, 0)]).toEqual(["0-1", NONE]);
  send(cluster, skip("a"), { id: "b", ifExists: "rerun" });
  expect([confirmJobs(cluster, 2, 3).duplicates, worker.settle(1, 1)]).toEqual([[0, 0], NONE]);
  unload(cluster);
  trimUnseen(cluster, 4);
  expect(states(cluster, "a", "b")).toBe("-1:removed -1:removed");
});

/** Jobs "a" and "old" are done. A producer has then sent "a" and "new", which no leader has read. */
function startWithUnscannedJobs(): ScriptedCluster {
  const cluster = startTracked();
  send(cluster, skip("a"), skip("old"));
  expect(drain(cluster)).toEqual([0, 1]);
  unload(cluster);
  send(cluster, skip("a"), skip("new"));
  expect([...leaderOf(cluster, "t").node.broker.shares.loaded.all()]).toEqual([]);
  return cluster;
}

test("tracked operations: retention gives an outcome to jobs that no leader has read", () => {
  const cluster = startWithUnscannedJobs();
  const configs = [{ name: "retention.bytes", configOperation: 0, value: "0" }];
  const resources = [{ resourceType: 2, resourceName: "t", configs }];
  const response = ask(leaderOf(cluster, "t"), "IncrementalAlterConfigs", { resources });
  expect(response.responses[0]?.errorCode).toBe(NONE);
  const { image, partitions } = leaderOf(cluster, "t").node.broker;
  const slot = elementAt([image.topicByName("t")?.slotOf(0) ?? []].flat(), 0);
  partitions.holds.expire(slot, partitions.highWatermarkOf(slot), { ms: -1, bytes: 0 });
  cluster.tick(1000, 50);
  expect(states(cluster, "a", "new", "old")).toBe("2:removed 3:removed 1:done");
});

test.each([true, false])(
  "tracked operations: a reset gives an outcome to jobs that no leader has read (skipsAhead: %p)",
  (skipsAhead) => {
    const cluster = startWithUnscannedJobs();
    for (const offset of [3, 4])
      expect(reset(cluster, offset, { skipsAhead }).errorCode).toBe(NONE);
    expect(states(cluster, "a", "new", "old")).toBe("2:removed 3:removed 1:done");
    send(cluster, skip("a"));
    expect(drain(cluster)).toEqual([4]);
    unload(cluster);
    expect(states(cluster, "a", "new")).toBe("4:done 3:removed");
  },
);

test("tracked operations: a queue that could not read its deleted jobs shows no earlier outcome", () => {
  const cluster = startWithUnscannedJobs();
  trimUnseen(cluster, 3);
  expect(states(cluster, "a", "new")).toBe("-1:unknown 3:waiting");
  unload(cluster);
  expect(states(cluster, "a")).toBe("-1:unknown");
});

test.each([
  ["tracked", {}],
  ["plain", { [QueueConfig.tracksJobs]: "false" }],
  ["ordered", { [QueueConfig.tracksJobs]: "false", [QueueConfig.order]: "key" }],
])(
  "tracked operations: a running job of a %s queue is listed and counted after a trim",
  (_, configs) => {
    const cluster = startTracked(configs);
    send(cluster, {});
    const worker = new Worker(cluster, "1");
    expect([worker.take(1), settle(worker, 0, AcknowledgeType.release, { delayMs: 0 })]).toEqual([
      "0-0",
      NONE,
    ]);
    expect(worker.take(1)).toBe("0-0#2");
    send(cluster, {}, {});
    trim(cluster, 2);
    expect(statesOf(listJobs(cluster, { limit: 1 }))).toBe("0:running 2:waiting");
    expect(progressOf(cluster)).toMatchObject({ lag: 2, inFlight: 1, retried: 1, deleted: 1 });
  },
);

test.each([
  ["tracked", {}],
  ["plain", { [QueueConfig.tracksJobs]: "false" }],
  ["ordered", { [QueueConfig.tracksJobs]: "false", [QueueConfig.order]: "key" }],
])(
  "tracked operations: the stored locks of a %s queue count before a new leader has loaded them, and then expire",
  (_, configs) => {
    const cluster = startTracked(configs);
    send(cluster, {}, {}, {});
    const worker = new Worker(cluster, "1");
    worker.fetch({ maxRecords: 2, shareAcquireMode: 1, keepsLocks: true });
    const { loaded } = leaderOf(cluster, "t").node.broker.shares;
    for (const each of [...loaded.all()])
      each.retire(
        () => true,
        () => {},
      );
    cluster.tick(100, 50);
    expect(progressOf(cluster)).toMatchObject({ lag: 3, inFlight: 2 });
    cluster.tick(31_000, 500);
    expect(progressOf(cluster)).toMatchObject({ lag: 3, inFlight: 0 });
  },
);

test("tracked operations: a queue whose group was deleted is not tracked until it is declared", () => {
  const cluster = startTracked();
  ask(coordinatorOf(cluster), "DeleteGroups", { groupsNames: ["g"] });
  cluster.tick(1000, 100);
  unload(cluster);
  expect(confirmJobs(cluster)).toMatchObject({ errorCode: NONE, isTracked: false });
  expect(describeJobs(cluster, { ids: [bytesOf("a")] }).errorMessage).toContain("declare");
  declareWith(cluster, {});
  expect(confirmJobs(cluster).isTracked).toBe(true);
});

test.each([
  [true, 0, 1],
  [true, 2, 1],
  [false, 0, 0],
])(
  "tracked operations: after an import with isFinal=%p at offset %d, %d of one send is a duplicate",
  (isFinal, baseOffset, count) => {
    const source = startTracked();
    const target = startTracked();
    const jobs = [skip("done"), skip("done"), skip("a"), skip("canceled")];
    send(source, ...jobs);
    cancel(source, "canceled");
    const worker = new Worker(source, "1");
    expect([worker.take(1), worker.settle(0, 0)]).toEqual(["0-0", NONE]);
    send(target, ...Array.from({ length: baseOffset }, () => ({})), ...jobs);
    confirmJobs(target, baseOffset + 3);
    const { state } = exportFrom(source);
    const { version: expectedVersion } = exportFrom(target);
    const ranges = [{ from: 0, to: 4 }];
    const partitions = [
      { topic: "t", origin: null, state, expectedVersion, ranges, baseOffset, isFinal },
    ];
    expect(
      ask(coordinatorOf(target), "ImportShareState", { groupId: "g", partitions }).errorCode,
    ).toBe(NONE);
    unload(target);
    send(target, skip("a"));
    expect(confirmJobs(target, baseOffset + 4).duplicates).toEqual([count]);
    expect(reset(target, baseOffset).errorCode).toBe(NONE);
    expect(drain(target).map((at) => at - baseOffset)).toEqual(count === 1 ? [0, 2] : [0, 2, 4]);
  },
);

test("tracked operations: malformed options are counted, and logged once a minute", () => {
  const cluster = startTracked();
  send(
    cluster,
    { id: "x".repeat(300) },
    { id: "a", ifExists: "SKIP" },
    { ifExists: "skip" },
    skip("b"),
  );
  send(cluster, { priority: 0 }, { attempts: "many" }, { backoffMs: -1 });
  confirmJobs(cluster, 6);
  unload(cluster);
  expect(drain(cluster)).toHaveLength(7);
  const { node, logs } = leaderOf(cluster, "t");
  expect(node.broker.shares.malformed.count).toBe(6);
  expect(logs.filter(({ event }) => event === "job-option-malformed")).toHaveLength(1);
});

test.each([
  ["plain", {}],
  ["ordered", { [QueueConfig.order]: "key" }],
])(
  "tracked operations: a %s queue without workers stops counting the retrying jobs that a trim has deleted",
  (_, configs) => {
    const cluster = startTracked({ ...slow, ...configs });
    declareWith(cluster, { [QueueConfig.tracksJobs]: "false" });
    send(cluster, { key: "a" }, { key: "b" }, { key: "c" }, { key: "a" });
    const worker = new Worker(cluster, "1");
    expect(worker.take(3)).toBe("0-2");
    expect([
      worker.settle(0, 0, "release"),
      worker.settle(1, 1),
      worker.settle(2, 2, "release"),
    ]).toEqual([NONE, NONE, NONE]);
    unload(cluster);
    trim(cluster, 1);
    progressOf(cluster);
    cluster.tick(200, 50);
    expect(progressOf(cluster)).toMatchObject({ lag: 2, retried: 1, deleted: 1 });
  },
);

test("tracked operations: a mirror that copies an unchanged state again does not undo a promotion's import", () => {
  const source = startTracked();
  const target = startTracked();
  send(source, skip("a"));
  send(target, skip("a"));
  confirmJobs(source, 0);
  const { configs } = coordinatorOf(target).node.broker.image;
  const copy = (isFinal: boolean) => {
    const { state, origin } = exportFrom(source);
    const { version: expectedVersion } = exportFrom(target);
    const of = spyOn(configs, "of").mockReturnValue(new Map([[mirrorSourceConfig, origin]]));
    const ranges = [{ from: 0, to: 1 }];
    const partitions = [{ topic: "t", origin, state, expectedVersion, ranges, isFinal }];
    expect(
      ask(coordinatorOf(target), "ImportShareState", { groupId: "g", partitions }).errorCode,
    ).toBe(NONE);
    of.mockRestore();
  };
  for (const isFinal of [false, true, false]) copy(isFinal);
  unload(target);
  send(target, skip("a"));
  expect(confirmJobs(target, 1).duplicates).toEqual([1]);
});
