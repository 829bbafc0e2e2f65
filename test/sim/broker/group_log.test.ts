// A group shard's log on an in-memory node: loading, power failures, a full disk, and limits.

import { describe, expect, spyOn, test } from "bun:test";
import type { JoinGroupResponse } from "../../../proto/kafka/11_join_group.ts";
import type { OffsetCommitResponse } from "../../../proto/kafka/08_offset_commit.ts";
import type { OffsetFetchResponse } from "../../../proto/kafka/09_offset_fetch.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { noTopicId } from "../../../src/base/ids.ts";
import {
  coordinatorBatchBytes,
  coordinatorLoadBytes,
  groupMetadataBytesMax,
  coordinatorRequestsParkedMax,
} from "../../../src/limits/limits.ts";
import type { Call } from "../../../src/contracts/host/node_contract.ts";
import { shardOf } from "../../../src/core/coordinator/coordinator.ts";
import { startNode } from "../scripted.ts";
import {
  longMs,
  noRebalanceDelay,
  send,
  responseTo,
  roundTrip,
  findCoordinator,
  startCoordinator,
  noBytes,
  joinRequest,
  joinAndSync,
  sync,
  commitRequest,
  commit,
  codeOf,
  committedOffset,
  shardSlot,
  describeGroup,
  startCoordinatorWith,
} from "./group_requests.ts";

describe("group log", () => {
  test("a group keeps its members and offsets across a power failure", () => {
    const node = startCoordinator();
    const { memberId, generationId } = joinAndSync(node);
    commit(node, 9, 33, { memberId, generationIdOrMemberEpoch: generationId });
    const again = node.powerCut();
    findCoordinator(again);
    // The shard is not loaded yet, so this request waits for it.
    const beat = send(again, "Heartbeat", 4, {
      groupId: "g",
      generationId,
      memberId,
      groupInstanceId: null,
    });
    expect(responseTo<{ errorCode: number }>(again, "Heartbeat", beat)?.errorCode).toBe(0);
    expect(sync(again, memberId, generationId, []).assignment).toEqual(new Uint8Array([7]));
    expect(committedOffset(again)).toBe(33);
  });

  test(
    "shards load in the background, so members expire without any request",
    () => {
      const node = startCoordinator();
      const { memberId } = joinAndSync(node);
      const again = node.powerCut();
      for (let i = 0; i < 60; i += 1) again.tick(10);
      again.tick(10_000);
      again.tick(10_000);
      expect(describeGroup(again)).toMatchObject({ groupState: "Empty", members: [] });
      expect(memberId).not.toBe("");
    },
    longMs,
  );

  test("an unreadable shard does not block the background load of other shards", () => {
    const node = startCoordinator({ ...noRebalanceDelay, "offsets.topic.num.partitions": "2" });
    const [bad = "", good = ""] = [0, 1].map((shard) =>
      ["a", "b"].find((groupId) => shardOf(groupId, 2) === shard),
    );
    for (const groupId of [bad, good]) joinAndSync(node, { groupId });
    const slot = shardSlot(node, bad);
    const again = node.powerCut();
    const read = again.store.read.bind(again.store);
    again.store.read = (part, ...rest) => {
      const found = read(part, ...rest);
      return part.slot === slot ? { ...found, status: "corrupt" } : found;
    };
    for (let i = 0; i < 10; i += 1) again.tick(1_000);
    const events = again.logs.map(({ event }) => event);
    expect(events).toContain("coordinator-log-unreadable");
    expect(events).toContain("group-loaded");
  });

  test.each([
    [4_000, ErrorCode.NONE],
    [6_000, ErrorCode.COORDINATOR_NOT_AVAILABLE],
  ])(
    "after an idle minute, a commit that waits %d ms for the disk gets code %d",
    (waitMs, code) => {
      const node = startCoordinator();
      commit(node, 9, 1);
      for (let i = 0; i < 60; i += 1) node.tick(1_000);
      const backpressure = spyOn(node.node.broker.partitions.disk, "canStage").mockReturnValue(
        false,
      );
      const call = send(node, "OffsetCommit", 9, commitRequest(node, 9, 2));
      node.tick(waitMs);
      backpressure.mockRestore();
      node.tick(10);
      expect(codeOf(responseTo(node, "OffsetCommit", call))).toBe(code);
    },
  );

  test("on a full disk, commits fail but the group survives", () => {
    const node = startCoordinator();
    const { memberId, generationId } = joinAndSync(node);
    commit(node, 9, 1, { memberId, generationIdOrMemberEpoch: generationId });
    const full = (isWritable: boolean): void => {
      node.node.step({ kind: "disk-state", isWritable: !isWritable }, node);
      node.runUntilIdle();
    };
    full(true);
    expect(commit(node, 9, 2, { memberId, generationIdOrMemberEpoch: generationId })).toBe(
      ErrorCode.NOT_COORDINATOR,
    );
    expect(committedOffset(node)).toBe(1);
    expect(
      roundTrip<{ errorCode: number }>(node, "Heartbeat", 4, {
        groupId: "g",
        generationId,
        memberId,
        groupInstanceId: null,
      }).errorCode,
    ).toBe(0);
    const rejoined = roundTrip<JoinGroupResponse>(node, "JoinGroup", 9, joinRequest({ memberId }));
    expect(rejoined.generationId).toBe(generationId + 1);
    // The new generation cannot be stored, so the shard reloads the previous one.
    expect(sync(node, memberId, rejoined.generationId, []).errorCode).toBe(
      ErrorCode.NOT_COORDINATOR,
    );
    expect(sync(node, memberId, generationId, []).assignment).toEqual(new Uint8Array([7]));
    full(false);
    expect(commit(node, 9, 3, { memberId, generationIdOrMemberEpoch: generationId })).toBe(0);
    expect(committedOffset(node)).toBe(3);
  });

  test("a commit that is never synced times out after five seconds", () => {
    const node = startCoordinator();
    commit(node, 9, 1);
    node.autoSync = false;
    const call = send(node, "OffsetCommit", 9, commitRequest(node, 9, 2));
    for (let i = 0; i < 49; i += 1) node.tick(100);
    expect(node.responseTo(call)).toBeUndefined();
    for (let i = 0; i < 3; i += 1) node.tick(100);
    expect(codeOf(responseTo<OffsetCommitResponse>(node, "OffsetCommit", call))).toBe(
      ErrorCode.COORDINATOR_NOT_AVAILABLE,
    );
  });

  test(
    "a commit waits while the ring is full and times out after five seconds",
    () => {
      const node = startCoordinator(noRebalanceDelay, ["t"], { ringBytes: 64 * 1024 });
      commit(node, 9, 1);
      node.autoSync = false;
      const waiting: Call[] = [];
      for (let i = 0; i < 40; i += 1)
        waiting.push(
          send(
            node,
            "OffsetCommit",
            9,
            commitRequest(node, 9, 100 + i, { metadata: "m".repeat(4_000) }),
          ),
        );
      expect(waiting.some((call) => node.responseTo(call) !== undefined)).toBe(false);
      node.sync();
      node.runUntilIdle();
      expect(
        codeOf(responseTo<OffsetCommitResponse>(node, "OffsetCommit", waiting[0] as Call)),
      ).toBe(0); // proof: pushed above
      node.autoSync = true;
      for (let i = 0; i < 10; i += 1) node.tick(10);
      expect(
        waiting.map((call) => codeOf(responseTo<OffsetCommitResponse>(node, "OffsetCommit", call))),
      ).toEqual(waiting.map(() => 0));
      expect(committedOffset(node)).toBe(139);
      node.autoSync = false;
      const lost = Array.from({ length: 40 }, (_, i) =>
        send(
          node,
          "OffsetCommit",
          9,
          commitRequest(node, 9, 200 + i, { metadata: "m".repeat(4_000) }),
        ),
      );
      for (let i = 0; i < 60; i += 1) node.tick(100);
      const codes = new Set(
        lost.map((call) => codeOf(responseTo<OffsetCommitResponse>(node, "OffsetCommit", call))),
      );
      expect([...codes]).toEqual([ErrorCode.COORDINATOR_NOT_AVAILABLE]);
      node.autoSync = true;
      node.tick(10);
      node.tick(10);
      // Commits that reached the log take effect even though they timed out.
      expect(committedOffset(node)).toBeGreaterThanOrEqual(200);
      expect(commit(node, 9, 300)).toBe(0);
    },
    longMs,
  );

  test("an unreadable shard returns a retriable error and loads once it is readable", () => {
    const node = startCoordinator();
    commit(node, 9, 5);
    const again = node.powerCut();
    const { store } = again;
    const read = store.read.bind(store);
    for (const status of ["failed", "corrupt"] as const) {
      store.read = (part) => ({ status, records: noBytes, nextOffset: part.offset });
      findCoordinator(again);
      const response = roundTrip<OffsetFetchResponse>(again, "OffsetFetch", 7, {
        groupId: "g",
        topics: [{ name: "t", partitionIndexes: [0] }],
        groups: [],
        requireStable: false,
      });
      expect([status, response.errorCode]).toEqual([status, ErrorCode.NOT_COORDINATOR]);
    }
    store.read = (part, bytesMax, first) => ({
      ...read(part, bytesMax, first),
      records: new Uint8Array(80),
    });
    expect(commit(again, 9, 6)).toBe(ErrorCode.NOT_COORDINATOR);
    store.read = read;
    expect(committedOffset(again)).toBe(5);
  });

  test("COORDINATOR_NOT_AVAILABLE is returned while __consumer_offsets cannot be created", () => {
    const node = startNode({ "offsets.topic.replication.factor": "3" });
    for (let i = 0; i < 2; i += 1) {
      expect(findCoordinator(node, 0)).toMatchObject({
        errorCode: ErrorCode.COORDINATOR_NOT_AVAILABLE,
        nodeId: -1,
      });
      expect(roundTrip<JoinGroupResponse>(node, "JoinGroup", 9, joinRequest()).errorCode).toBe(
        ErrorCode.COORDINATOR_NOT_AVAILABLE,
      );
    }
  });

  test(
    "a limited number of requests wait for a load, and the rest get a retriable error",
    () => {
      const again = startCoordinatorWith(1).powerCut();
      const beat = { groupId: "g", generationId: 1, memberId: "m", groupInstanceId: null };
      again.heldReads = [];
      const calls = Array.from({ length: coordinatorRequestsParkedMax + 1 }, () =>
        again.send("Heartbeat", 4, beat),
      );
      again.runUntilIdle();
      expect(again.responses).toMatchObject([
        { call: calls.at(-1), response: { errorCode: ErrorCode.COORDINATOR_NOT_AVAILABLE } },
      ]);
      again.releaseReads();
      expect(again.responses).toHaveLength(calls.length);
      const codes = again.responses
        .slice(1)
        .map(({ response }) => (response as { errorCode: number }).errorCode);
      expect([...new Set(codes)]).toEqual([ErrorCode.UNKNOWN_MEMBER_ID]);
    },
    longMs,
  );

  test(
    "a large commit is split into batches and acknowledged after the last one",
    () => {
      const node = startCoordinator();
      const groupId = "long".repeat(8_000);
      const count = Math.ceil(coordinatorBatchBytes / groupId.length) + 4;
      const partitions = Array.from({ length: count }, (_, at) => ({
        partitionIndex: at % 3,
        committedOffset: at,
        committedLeaderEpoch: -1,
        committedMetadata: "",
      }));
      const request = {
        ...commitRequest(node, 9, 0),
        groupId,
        topics: [{ name: "t", topicId: noTopicId, partitions }],
      };
      const before = node.store.staged;
      node.autoSync = false;
      const waiting = send(node, "OffsetCommit", 9, request);
      expect(node.store.staged - before).toBeGreaterThan(coordinatorBatchBytes);
      expect(node.responseTo(waiting)).toBeUndefined();
      node.sync();
      node.runUntilIdle();
      const response = responseTo<OffsetCommitResponse>(node, "OffsetCommit", waiting);
      expect(response?.topics[0]?.partitions.map((each) => each.errorCode)).toEqual(
        partitions.map(() => 0),
      );
      expect(committedOffset(node, groupId)).toBe(
        partitions.findLast((each) => each.partitionIndex === 0)?.committedOffset,
      );
    },
    longMs,
  );

  test(
    "SyncGroup fails for oversized group metadata, and the group can retry",
    () => {
      const node = startCoordinator();
      const id = roundTrip<JoinGroupResponse>(node, "JoinGroup", 9, joinRequest()).memberId;
      const first = roundTrip<JoinGroupResponse>(
        node,
        "JoinGroup",
        9,
        joinRequest({ memberId: id }),
      );
      const assignment = new Uint8Array(groupMetadataBytesMax);
      expect(sync(node, id, first.generationId, [{ memberId: id, assignment }]).errorCode).toBe(
        ErrorCode.UNKNOWN_SERVER_ERROR,
      );
      const second = roundTrip<JoinGroupResponse>(
        node,
        "JoinGroup",
        9,
        joinRequest({ memberId: id }),
      );
      expect(
        sync(node, id, second.generationId, [
          { memberId: id, assignment: assignment.subarray(0, groupMetadataBytesMax - 4_096) },
        ]).errorCode,
      ).toBe(0);
    },
    longMs,
  );

  test(
    "a large shard loads in several reads",
    () => {
      const again = startCoordinatorWith(
        Math.ceil((2.5 * coordinatorLoadBytes) / 4_096),
      ).powerCut();
      let reads = 0;
      const read = again.store.read.bind(again.store);
      again.store.read = (...of) => {
        reads += 1;
        return read(...of);
      };
      findCoordinator(again);
      expect(committedOffset(again)).toBe(Math.ceil((2.5 * coordinatorLoadBytes) / 4_096));
      expect(reads).toBeGreaterThan(2);
    },
    longMs,
  );

  test("offsets of an empty group expire, except while the disk is full", () => {
    const retention = {
      "offsets.retention.minutes": "1",
      "offsets.retention.check.interval.ms": "1000",
    };
    const node = startCoordinator({ ...noRebalanceDelay, ...retention });
    commit(node, 9, 5);
    node.tick(59_000);
    node.tick(10);
    expect(committedOffset(node)).toBe(5);
    node.node.step({ kind: "disk-state", isWritable: false }, node);
    node.tick(2_000);
    expect(committedOffset(node)).toBe(5);
    node.node.step({ kind: "disk-state", isWritable: true }, node);
    node.tick(2_000);
    expect(committedOffset(node)).toBe(-1);
    expect(describeGroup(node).groupState).toBe("Dead");
    const again = node.powerCut();
    findCoordinator(again);
    expect([committedOffset(again), describeGroup(again).groupState]).toEqual([-1, "Dead"]);
  });

  test("offsets expire although another shard writes tombstones in every tick", () => {
    const node = startCoordinator({
      "offsets.topic.num.partitions": "2",
      "offsets.retention.check.interval.ms": "10",
    });
    const [busy, quiet] = [0, 1].map((shard) =>
      ["a", "b"].find((groupId) => shardOf(groupId, 2) === shard),
    );
    commit(node, 2, 5, { groupId: quiet, retentionTimeMs: 50 });
    for (let i = 0; i < 10; i += 1) {
      commit(node, 2, 5, { groupId: busy, retentionTimeMs: 0 });
      node.tick(10);
    }
    expect(committedOffset(node, quiet)).toBe(-1);
  });
});
