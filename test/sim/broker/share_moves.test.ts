// ExportShareState and ImportShareState: a queue's state goes to a second cluster that has the same
// jobs, fewer of them, or the same jobs at other offsets.

import { expect, test } from "bun:test";
import { elementAt } from "../../../src/base/arrays.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { AcknowledgeType, QueueConfig } from "../../../src/contracts/log/share.ts";
import { copiedDefaultsConfig } from "../../../src/contracts/operations/mirror.ts";
import { ConfigResource } from "../../../src/core/metadata/metadata.ts";
import { partitionOfKey } from "../../../src/wire/murmur2.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { SimRandom } from "../random.ts";
import type { ScriptedCluster } from "../scripted.ts";
import {
  acquiredIn,
  ask,
  configure,
  coordinatorOf,
  declare,
  enqueue,
  progressOf,
  startQueue,
  Worker,
} from "./share_requests.ts";

const { accept, release } = AcknowledgeType;
const { NONE, FENCED_STATE_EPOCH } = ErrorCode;
const hourMs = 3_600_000;
const id = { topic: "t", partition: 0 };

/** A declared queue with one job for each key. */
function start(keys: Iterable<string>, order = "none"): ScriptedCluster {
  const cluster = startQueue({});
  const configs = { [QueueConfig.order]: order, [QueueConfig.backoffMs]: "0" };
  const groupConfigs = Object.entries(configs).map(([name, value]) => ({ name, value }));
  expect(declare(cluster, { groupConfigs }).errorCode).toBe(NONE);
  send(cluster, keys);
  return cluster;
}

function send(cluster: ScriptedCluster, keys: Iterable<string>): void {
  const jobs = Array.from(keys, (name) => {
    let key = name;
    while (partitionOfKey(Buffer.from(key), 3) !== 0) key += ".";
    return { key: Buffer.from(key), value: Buffer.from("job"), timestamp: -1 };
  });
  if (jobs.length > 0) enqueue(cluster, buildBatch(jobs));
}

function exportFrom(cluster: ScriptedCluster, knownVersion = "") {
  const request = { groupId: "g", partitions: [{ ...id, knownVersion }] };
  return elementAt(ask(coordinatorOf(cluster), "ExportShareState", request).partitions, 0);
}

function importInto(cluster: ScriptedCluster, state: Uint8Array, ranges: number[][], fields = {}) {
  const partition = {
    ...id,
    origin: null,
    state,
    expectedVersion: exportFrom(cluster).version,
    ranges: ranges.map(([from = 0, to = 0]) => ({ from, to })),
    ...fields,
  };
  const { errorCode, partitions } = ask(coordinatorOf(cluster), "ImportShareState", {
    groupId: "g",
    partitions: [partition],
  });
  return errorCode === NONE ? partitions[0]?.isWhole : errorCode;
}

function settle(worker: Worker, offset: number, type: number, delayMs = -1): void {
  const batch = { firstOffset: offset, lastOffset: offset, acknowledgeTypes: [type], delayMs };
  const response = worker.await(
    worker.start("ShareAcknowledge", { topics: worker.topics([batch]) }),
  );
  expect(response.responses[0]?.partitions[0]?.errorCode).toBe(NONE);
}

/** Returns the offsets and delivery counts of the jobs that a worker gets now. */
function take(worker: Worker): [number, number][] {
  const { responses } = worker.fetch();
  return (responses[0]?.partitions[0]?.acquiredRecords ?? []).flatMap((range) =>
    Array.from({ length: range.lastOffset + 1 - range.firstOffset }, (_, i): [number, number] => [
      range.firstOffset + i,
      range.deliveryCount,
    ]),
  );
}

/** Accepts every job that is due, and returns them by offset. */
function drain(cluster: ScriptedCluster): [number, number][] {
  const worker = new Worker(cluster, "drain");
  const all = [];
  for (let jobs = take(worker); jobs.length > 0; jobs = take(worker)) {
    for (const [offset] of jobs) settle(worker, offset, accept);
    all.push(...jobs);
  }
  return all.sort(([a], [b]) => a - b);
}

const retry = (cluster: ScriptedCluster) =>
  ask(coordinatorOf(cluster), "RetryShareRecords", { groupId: "g", topic: null });

/** Jobs 1 and 3 of five are finished, 0 waits for an hour, and 2 and 4 have failed once. */
function startUsed(order: string): ScriptedCluster {
  const cluster = start("abcde", order);
  const worker = new Worker(cluster, "a");
  expect(worker.take()).toBe("0-4");
  settle(worker, 0, release, hourMs);
  for (const offset of [1, 3]) settle(worker, offset, accept);
  for (const offset of [2, 4]) settle(worker, offset, release);
  return cluster;
}

test.each(["none", "key"])(
  "move: finished jobs, attempts and backoffs arrive (order %s)",
  (order) => {
    const { state, version } = exportFrom(startUsed(order));
    const next = start("abcdef", order);
    expect([version === "", importInto(next, state, [[0, 6]])]).toEqual([false, true]);
    expect(progressOf(next)).toMatchObject({ startOffset: 0, lag: 4, retried: 3 });
    expect(drain(next)).toEqual([
      [2, 2],
      [4, 2],
      [5, 1],
    ]);
    expect(retry(next).count).toBe(1);
    expect(drain(next)).toEqual([[0, 2]]);
  },
);

test.each(["none", "key"])("move: new jobs at the offsets of lost ones run (order %s)", (order) => {
  const { state } = exportFrom(startUsed(order));
  const next = start("abc", order);
  expect(importInto(next, state, [[0, 3]])).toBe(false);
  expect(progressOf(next)).toMatchObject({ lag: 2, deleted: 0 });
  send(next, "xy");
  expect(drain(next)).toEqual([
    [2, 2],
    [3, 1],
    [4, 1],
  ]);
});

test("move: the attempts of a missing job do not pass to the next job of its key", () => {
  const { state } = exportFrom(startUsed("key"));
  const next = start("abde", "key");
  expect(
    importInto(next, state, [
      [0, 2],
      [3, 5],
    ]),
  ).toBe(false);
  expect(drain(next)).toEqual([
    [2, 1],
    [3, 1],
  ]);
});

test.each(["none", "key"])(
  "move: random histories continue at other offsets (order %s)",
  (order) => {
    for (let seed = 1; seed <= 6; seed += 1) {
      const random = new SimRandom(seed);
      const keys = Array.from({ length: 40 }, () => random.pick("abcdefgh".split("")));
      const old = start(keys, order);
      const worker = new Worker(old, "a");
      const finished = new Set<number>();
      const failures = keys.map(() => 0);
      for (let round = 0; round < 3; round += 1)
        for (const [offset] of take(worker))
          if (random.chance(500)) {
            settle(worker, offset, accept);
            finished.add(offset);
          } else {
            settle(worker, offset, release, random.pick([0, hourMs]));
            failures[offset] = elementAt(failures, offset) + 1;
          }
      // The other cluster has three jobs of its own first. It lacks some jobs that were not tried again.
      const end = random.pick([40, 25]);
      const kept = [...keys.keys()].filter(
        (at) => at < end && ((failures[at] !== 0 && !finished.has(at)) || random.chance(800)),
      );
      const next = start(["x", "y", "z", ...kept.map((at) => elementAt(keys, at))], order);
      const ranges = kept.map((at) => [at, at + 1]);
      expect(importInto(next, exportFrom(old).state, ranges, { baseOffset: 3 })).toBeBoolean();
      retry(next);
      const expected = kept.flatMap((at, i) =>
        finished.has(at) ? [] : [[3 + i, elementAt(failures, at) + 1]],
      );
      expect(drain(next) as number[][], `seed ${seed}`).toEqual(expected);
      expect(progressOf(next), `seed ${seed}`).toMatchObject({ lag: 0, deleted: 0 });
    }
  },
);

test("move: an import replaces the state of the current leader and its pages", () => {
  const old = start("abcde");
  const next = startUsed("none");
  drain(old);
  const before = exportFrom(next);
  expect(exportFrom(next, before.version).state).toHaveLength(0);
  expect(importInto(next, exportFrom(old).state, [[0, 5]])).toBe(true);
  expect([retry(next).count, acquiredIn(new Worker(next, "b").fetch())]).toEqual([0, ""]);
  for (let i = 0; i < 2; i += 1) expect(importInto(next, before.state, [[0, 5]])).toBe(true);
  expect(retry(next).count).toBe(1);
});

test("move: an import that is outdated or invalid changes nothing", () => {
  const { state, origin } = exportFrom(startUsed("none"));
  const next = start("abcde");
  expect([
    importInto(next, state, [[0, 5]], { expectedVersion: "older" }),
    // The topic is not a mirror.
    importInto(next, state, [[0, 5]], { origin }),
    importInto(next, state, [[0, 5]], { topic: "missing" }),
    importInto(next, state, [
      [3, 5],
      [0, 2],
    ]),
    importInto(next, state, [[0, 5]], { baseOffset: -1 }),
    importInto(next, state.with(1, 99), [[0, 5]]),
  ]).toEqual([
    FENCED_STATE_EPOCH,
    FENCED_STATE_EPOCH,
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode.INVALID_REQUEST,
    ErrorCode.INVALID_REQUEST,
    ErrorCode.UNSUPPORTED_VERSION,
  ]);
  const member = { groupId: "g", memberId: "m", subscribedTopicNames: ["t"] };
  ask(coordinatorOf(next), "ShareGroupHeartbeat", member);
  expect(importInto(next, state, [[0, 5]])).toBe(ErrorCode.NON_EMPTY_GROUP);
  expect(new Worker(next, "a").take()).toBe("0-4");
});

test("move: a copied default yields to a hold until its value changes", () => {
  const cluster = start("a");
  const isHeldWith = (configs: Record<string, string>) => {
    expect(configure(cluster, configs, ConfigResource.topic, "t")).toBe(NONE);
    return coordinatorOf(cluster).node.broker.image.topicByName("t")?.isHeld;
  };
  expect([
    isHeldWith({ "retention.ms": "5000" }),
    isHeldWith({ [copiedDefaultsConfig]: "retention.ms:5000" }),
    isHeldWith({ "retention.ms": "6000" }),
  ]).toEqual([false, true, false]);
});

test("move: the jobs on both sides of a missing one keep their attempts", () => {
  const old = start("abcd");
  const worker = new Worker(old, "a");
  expect(worker.take()).toBe("0-3");
  for (const [offset, type] of [release, accept, release, accept].entries())
    settle(worker, offset, type);
  const next = start("acd");
  const ranges = [
    [0, 1],
    [2, 4],
  ];
  expect(importInto(next, exportFrom(old).state, ranges)).toBe(true);
  expect(drain(next)).toEqual([
    [0, 2],
    [1, 2],
  ]);
});

test("move: a state that is gone is exported as empty, and one without memory is not imported", () => {
  const { state, version } = exportFrom(startUsed("none"));
  const next = start("abcde");
  expect(exportFrom(next, version)).toMatchObject({ version: "", state: new Uint8Array() });
  next.node(1).node.broker.budgets.state.capacity = 0;
  expect(importInto(next, state, [[0, 5]])).toBe(ErrorCode.POLICY_VIOLATION);
  expect(exportFrom(next).version).toBe("");
});

test("move: a queue is as old as its original", () => {
  const old = startUsed("none");
  const next = startQueue({});
  next.tick(hourMs, hourMs);
  importInto(next, exportFrom(old).state, [[0, 0]]);
  const [original, copy] = [old, next].map((cluster) => {
    const [shard] = coordinatorOf(cluster).node.broker.groups.loadedShards;
    const { createdAt = 0, usedAt = 0 } = shard?.shares.byId.get("g") ?? {};
    return { createdAt, usedAt };
  });
  expect([copy, original?.usedAt === 0]).toEqual([original, false]);
});
