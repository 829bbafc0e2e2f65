// Deletions, resets and expirations of large groups, which write their records in several steps.

import type { ScriptedNode } from "../scripted.ts";
import { afterEach, expect, mock, spyOn, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { groupRecordsPerStep } from "../../../src/limits/limits.ts";
import { stepsMsMax } from "../../../src/core/broker/group_steps.ts";
import { Shard } from "../../../src/core/coordinator/coordinator.ts";
import { recordsPerStepOf } from "../../../src/core/coordinator/group/records.ts";
import { deleteTopic } from "./coordinator_faults.ts";
import { ask, earliest, startQueue } from "./share_requests.ts";
import { begin } from "./transaction_requests.ts";

afterEach(() => mock.restore());

const indexes = (length: number) => Array.from({ length }, (_, i) => i);

function start(partitionCount: number) {
  const kafka = { "offsets.retention.check.interval.ms": "1000", "offsets.retention.minutes": "1" };
  const authorization = { mode: "on", superUsers: [], allowsUnprotected: true } as const;
  const cluster = startQueue(earliest, 1, { kafka, authorization });
  cluster.createTopic("wide", partitionCount);
  const node = cluster.node(1);
  const { groups } = node.node.broker;
  ask(node, "ListGroups", {});
  /** The records of each step that has written any. */
  const counts: number[] = [];
  const applies = spyOn(Shard.prototype, "apply");
  const step = node.node.step.bind(node.node);
  node.node.step = (input, effects) => {
    applies.mockClear();
    step(input, effects);
    const { length } = applies.mock.calls;
    if (length > 0 && input.kind !== "read-done") counts.push(length);
  };
  return { cluster, node, groups, counts };
}

const shareCount = groupRecordsPerStep + 100;

function startShareGroup() {
  const started = start(shareCount);
  const partitions = indexes(shareCount).map((partitionIndex) => ({
    partitionIndex,
    startOffset: 0,
  }));
  const reset = () =>
    ask(started.node, "AlterShareGroupOffsets", {
      groupId: "g",
      topics: [{ topicName: "wide", partitions }],
    }).errorCode;
  const storedCount = () =>
    started.groups.loadedShards[0]?.shares.byId.get("g")?.partitions.values().next().value?.size ??
    0;
  expect([reset(), storedCount()]).toEqual([ErrorCode.NONE, shareCount]);
  expect(started.counts.splice(0)).toEqual([1 + groupRecordsPerStep, 100]);
  return { ...started, reset, storedCount };
}

test.each(["group", "offsets", "topic", "topic while unloaded"])(
  "group steps: a large share group is reset and deleted in steps (%s)",
  (deleted) => {
    const { cluster, node, groups, counts, storedCount } = startShareGroup();
    if (deleted === "group")
      expect(ask(node, "DeleteGroups", { groupsNames: ["g"] }).results[0]?.errorCode).toBe(0);
    else if (deleted === "offsets") {
      const request = { groupId: "g", topics: [{ topicName: "wide" }] };
      expect(ask(node, "DeleteShareGroupOffsets", request).responses[0]?.errorCode).toBe(0);
    } else {
      if (deleted !== "topic") groups.logOf("g")?.resign();
      deleteTopic(cluster, "wide");
      ask(node, "ListGroups", {});
      cluster.tick(1500, 50);
    }
    expect(counts).toEqual([groupRecordsPerStep, deleted === "group" ? 101 : 100]);
    expect(storedCount()).toBe(0);
  },
);

function pauseWork({ node }: ScriptedNode) {
  return spyOn(node.broker.work, "tick").mockReturnValue();
}

test("group steps: topics that are deleted during a scan wait for it, and share the next one", () => {
  const { cluster, node, groups, storedCount } = startShareGroup();
  cluster.createTopic("u", 1);
  const [shard] = groups.loadedShards;
  if (shard === undefined) throw new Error("the shard is not loaded");
  const scans = spyOn(shard.deletedTopics, "startScan");
  const scanned = () => scans.mock.calls.map(([{ names }]) => [...names]);
  const pause = pauseWork(node);
  for (const name of ["wide", "t", "u"]) deleteTopic(cluster, name);
  cluster.tick(100, 50);
  expect(scanned()).toEqual([["wide"]]);
  pause.mockRestore();
  cluster.tick(500, 50);
  expect([scanned(), storedCount()]).toEqual([[["wide"], ["t", "u"]], 0]);
});

/** Starts a deletion whose second step waits until `pause` is restored. */
function startDeletion() {
  const started = startShareGroup();
  const pause = pauseWork(started.node);
  const poll = begin(started.node, "DeleteGroups", 2, { groupsNames: ["g"] });
  started.cluster.tick(100, 50);
  expect(started.storedCount()).toBe(100);
  const inDoubt = spyOn(started.node.node.broker, "replyInDoubt");
  return { ...started, pause, inDoubt, codeOf: () => poll().results[0]?.errorCode };
}

test("group steps: a member that joins between two steps keeps the group, and the change is audited", () => {
  const { node, pause, inDoubt, codeOf, storedCount } = startDeletion();
  const request = { groupId: "g", memberId: "a", memberEpoch: 0, subscribedTopicNames: ["t"] };
  expect(ask(node, "ShareGroupHeartbeat", request).errorCode).toBe(ErrorCode.NONE);
  pause.mockRestore();
  expect([codeOf(), storedCount()]).toEqual([ErrorCode.NON_EMPTY_GROUP, 100]);
  expect(inDoubt).toHaveBeenCalledTimes(1);
});

test("group steps: a request that waits for its next step is audited when the node stops", () => {
  const { node, inDoubt } = startDeletion();
  node.step({ kind: "stop" });
  expect(inDoubt).toHaveBeenCalledTimes(1);
});

test("group steps: a deletion continues after a reload, and a new group inherits nothing", () => {
  const { node, groups, pause, codeOf, storedCount } = startDeletion();
  groups.logOf("g")?.resign();
  pause.mockRestore();
  expect([codeOf(), groups.bytes]).toEqual([ErrorCode.NONE, 0]);
  const topics = [{ topicName: "wide", partitions: [{ partitionIndex: 0, startOffset: 0 }] }];
  ask(node, "AlterShareGroupOffsets", { groupId: "g", topics });
  groups.logOf("g")?.resign();
  ask(node, "ListGroups", {});
  expect(storedCount()).toBe(1);
});

test("group steps: a request whose next step does not run ends with a retriable error", () => {
  const { cluster, node, codeOf, groups, pause } = startDeletion();
  cluster.tick(stepsMsMax, 1000);
  pause.mockRestore();
  expect(codeOf()).toBe(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS);
  expect(ask(node, "DeleteGroups", { groupsNames: ["g"] }).results[0]?.errorCode).toBe(0);
  expect(groups.bytes).toBe(0);
});

const longIds = ["a", "b"].map((letter) => letter.repeat(30_000));
const stepCount = recordsPerStepOf("a".repeat(30_000));

test("group steps: offsets that were deleted before a member subscribed are reported as deleted", () => {
  const partitions = indexes(stepCount + 1).map((partitionIndex) => ({ partitionIndex }));
  const { node } = start(partitions.length);
  const request = { groupId: "a".repeat(30_000), topics: [{ name: "wide", partitions }] };
  begin(node, "OffsetCommit", 8, { ...request, generationIdOrMemberEpoch: -1 })();
  const pause = pauseWork(node);
  const poll = begin(node, "OffsetDelete", 0, request);
  const member = { memberId: "a", rebalanceTimeoutMs: 1000, topicPartitions: [] };
  const { groupId } = request;
  ask(node, "ConsumerGroupHeartbeat", { ...member, groupId, subscribedTopicNames: ["wide"] });
  pause.mockRestore();
  expect(poll().topics[0]?.partitions.map(({ errorCode }) => errorCode)).toEqual([
    ...new Array(stepCount).fill(ErrorCode.NONE),
    ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC,
  ]);
});

test.each(["groups", "offsets", "topic", "expiration"])(
  "group steps: the offsets of consumer groups with long IDs are deleted in steps (%s)",
  (deleted) => {
    const partitions = indexes(2 * stepCount + 1).map((partitionIndex) => ({ partitionIndex }));
    const { cluster, node, groups, counts } = start(partitions.length);
    for (const groupId of longIds)
      for (const partition of partitions) {
        const topics = [{ name: "wide", partitions: [partition] }];
        begin(node, "OffsetCommit", 8, { groupId, generationIdOrMemberEpoch: -1, topics })();
      }
    counts.length = 0;
    if (deleted === "groups") {
      const { results } = ask(node, "DeleteGroups", { groupsNames: longIds });
      expect(results.map(({ errorCode }) => errorCode)).toEqual([0, 0]);
    } else if (deleted === "offsets")
      for (const groupId of longIds) {
        const response = ask(node, "OffsetDelete", {
          groupId,
          topics: [{ name: "wide", partitions }],
        });
        const codes = response.topics[0]?.partitions.map(({ errorCode }) => errorCode);
        expect(codes).toEqual(partitions.map(() => ErrorCode.NONE));
      }
    else if (deleted === "topic") {
      deleteTopic(cluster, "wide");
      cluster.tick(3000, 50);
    } else {
      cluster.tick(59_000, 1000);
      cluster.tick(2500, 50);
    }
    expect(Math.max(...counts)).toBeLessThanOrEqual(stepCount + 1);
    expect([counts.reduce((a, b) => a + b), groups.bytes]).toEqual([2 * partitions.length, 0]);
  },
);
