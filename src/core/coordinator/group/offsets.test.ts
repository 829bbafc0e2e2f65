import { expect, test } from "bun:test";
import { ErrorCode } from "../../../base/error_code.ts";
import {
  none,
  noTopicId,
  offset,
  partitionIndex,
  type TopicId,
  topicId,
} from "../../../base/ids.ts";
import type { CommitRequest } from "../coordinator.ts";
import { bytesOf, subscription, Trial } from "./fixture.ts";

const day = 24 * 3_600_000;
const first = topicId("AAAAAAAAAAAAAAAAAAAAAQ");
const second = topicId("AAAAAAAAAAAAAAAAAAAAAg");

function offsetsOf(
  topic: string,
  partition: number,
  value: number,
  id: TopicId = noTopicId,
  metadata: string | null = "",
) {
  return {
    topics: [
      {
        name: topic,
        topicId: id,
        partitions: [
          {
            partition: partitionIndex(partition),
            offset: offset(value),
            leaderEpoch: none,
            metadata,
          },
        ],
      },
    ],
  };
}

test("coordinator: a commit is validated against the group state, member and generation", () => {
  type Case = [string, (trial: Trial) => Partial<CommitRequest>, number];
  const stable = (trial: Trial): { memberId: string; generation: number } => {
    const { ids, generation } = trial.stable(1);
    return { memberId: ids[0] ?? "", generation };
  };
  const table: Case[] = [
    ["no group, no member", () => ({}), 0],
    [
      "no group, a generation, v9",
      () => ({ generation: 1, memberId: "m" }),
      ErrorCode.GROUP_ID_NOT_FOUND,
    ],
    [
      "no group, a generation, v8",
      () => ({ generation: 1, memberId: "m", knowsGroupIdNotFound: false }),
      ErrorCode.ILLEGAL_GENERATION,
    ],
    ["stable, its member", stable, 0],
    ["stable, no member", (trial) => (stable(trial), {}), ErrorCode.UNKNOWN_MEMBER_ID],
    [
      "stable, an unknown member",
      (trial) => ({ ...stable(trial), memberId: "stranger" }),
      ErrorCode.UNKNOWN_MEMBER_ID,
    ],
    [
      "stable, an unknown member without a generation",
      (trial) => (stable(trial), { memberId: "stranger" }),
      ErrorCode.UNKNOWN_MEMBER_ID,
    ],
    [
      "stable, its member without generation",
      (trial) => ({ ...stable(trial), generation: -1 }),
      ErrorCode.ILLEGAL_GENERATION,
    ],
    [
      "stable, an old generation",
      (trial) => ({ ...stable(trial), generation: 0 }),
      ErrorCode.ILLEGAL_GENERATION,
    ],
    [
      "stable, a future generation",
      (trial) => ({ ...stable(trial), generation: 2 }),
      ErrorCode.ILLEGAL_GENERATION,
    ],
    [
      "stable, an unknown instance id",
      (trial) => ({ ...stable(trial), instanceId: "i" }),
      ErrorCode.UNKNOWN_MEMBER_ID,
    ],
    [
      "join phase, the previous generation",
      (trial) => {
        const member = stable(trial);
        trial.member();
        return member;
      },
      0,
    ],
    [
      "before the assignment",
      (trial) => {
        const { id } = trial.member();
        trial.pass(3_000);
        return { memberId: id, generation: 1 };
      },
      ErrorCode.REBALANCE_IN_PROGRESS,
    ],
    [
      "empty, no member",
      (trial) => {
        trial.leave({ memberId: stable(trial).memberId });
        return {};
      },
      0,
    ],
    [
      "empty, the member that left",
      (trial) => {
        const member = stable(trial);
        trial.leave({ memberId: member.memberId });
        return member;
      },
      ErrorCode.UNKNOWN_MEMBER_ID,
    ],
  ];
  for (const [name, request, code] of table) {
    const trial = new Trial();
    expect([name, trial.commit(5, request(trial))]).toEqual([name, code]);
    expect([name, trial.committed()]).toEqual([name, code === 0 ? 5 : null]);
  }
});

test("coordinator: commit metadata is kept, up to its limit (offset.metadata.max.bytes)", () => {
  const trial = new Trial();
  expect(trial.commit(0, offsetsOf("t", 0, 1, noTopicId, "m".repeat(4_096)))).toBe(0);
  expect(trial.commit(0, offsetsOf("t", 0, 2, noTopicId, "m".repeat(4_097)))).toBe(
    ErrorCode.OFFSET_METADATA_TOO_LARGE,
  );
  expect(trial.commit(0, offsetsOf("t", 1, 3, noTopicId, null))).toBe(0);
  expect(trial.shard.committed("g", "t", noTopicId, partitionIndex(0))).toMatchObject({
    offset: 1,
    metadata: "m".repeat(4_096),
  });
  expect(trial.shard.committed("g", "t", noTopicId, partitionIndex(1))?.metadata).toBe("");
});

test("coordinator: a recreated topic does not inherit offsets", () => {
  const trial = new Trial();
  trial.commit(0, offsetsOf("t", 0, 9, first));
  expect(trial.shard.committed("g", "t", first, partitionIndex(0))?.offset).toBe(offset(9));
  expect(trial.shard.committed("g", "t", noTopicId, partitionIndex(0))?.offset).toBe(offset(9));
  expect(trial.shard.committed("g", "t", second, partitionIndex(0))).toBeNull();
});

test("coordinator: deleting a topic keeps the offsets of a newer topic with its name", () => {
  const trial = new Trial();
  trial.commit(0, offsetsOf("t", 0, 1, first));
  trial.commit(0, offsetsOf("t", 1, 2, second));
  trial.commit(0, offsetsOf("t", 2, 3));
  trial.commit(0, offsetsOf("u", 0, 4, first));
  trial.turn((turn) => trial.shard.topicDeleted(turn, "t", first));
  expect([0, 1, 2].map((partition) => trial.committed("t", partition))).toEqual([null, 2, null]);
  expect(trial.committed("u")).toBe(4);
});

test("coordinator: OffsetDelete skips subscribed topics", () => {
  const trial = new Trial();
  const { ids, generation } = trial.stable(1, {
    protocols: [{ name: "range", metadata: subscription("read") }],
  });
  for (const topic of ["read", "left"])
    trial.commit(0, { ...offsetsOf(topic, 0, 1), generation, memberId: ids[0] ?? "" });
  const topics = ["read", "left", "never"].map((name) => ({
    name,
    partitions: [partitionIndex(0), partitionIndex(1)],
  }));
  const answer = trial.turn((turn) => trial.shard.deleteOffsets(turn, { groupId: "g", topics }));
  expect(answer).toEqual({ code: 0, codes: [ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC, 0, 0] });
  expect([trial.committed("read"), trial.committed("left")]).toEqual([1, null]);
});

test("coordinator: an invalid OffsetDelete gets Kafka's error code", () => {
  const deleteOffset = (trial: Trial) => {
    const topics = [{ name: "t", partitions: [partitionIndex(0)] }];
    return trial.turn((turn) => trial.shard.deleteOffsets(turn, { groupId: "g", topics }));
  };
  expect(deleteOffset(new Trial()).code).toBe(ErrorCode.GROUP_ID_NOT_FOUND);
  const connect = new Trial();
  connect.stable(1, { protocolType: "connect" });
  expect(deleteOffset(connect).code).toBe(ErrorCode.NON_EMPTY_GROUP);
  const unreadable = new Trial();
  unreadable.stable(1, { protocols: [{ name: "range", metadata: bytesOf("?") }] });
  expect(deleteOffset(unreadable)).toEqual({
    code: 0,
    codes: [ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC],
  });
  const empty = new Trial();
  empty.leave({ memberId: empty.stable(1).ids[0] ?? "" });
  expect(deleteOffset(empty)).toEqual({ code: 0, codes: [0] });
});

function deleteGroup(trial: Trial, groupId = "g"): number {
  return trial.turn((turn) => trial.shard.delete(turn, groupId));
}

test("coordinator: only an empty group can be deleted, together with its offsets", () => {
  const trial = new Trial();
  expect(deleteGroup(trial)).toBe(ErrorCode.GROUP_ID_NOT_FOUND);
  const { ids, generation } = trial.stable(1);
  trial.commit(1, { generation, memberId: ids[0] ?? "" });
  expect(deleteGroup(trial)).toBe(ErrorCode.NON_EMPTY_GROUP);
  trial.leave({ memberId: ids[0] ?? "" });
  expect(deleteGroup(trial)).toBe(0);
  expect(trial.log.slice(-2).map((record) => record.kind)).toEqual([
    "offset-tombstone",
    "group-tombstone",
  ]);
  expect([trial.state(), trial.committed()]).toEqual(["Dead", null]);
  trial.reload();
  expect([trial.state(), trial.committed()]).toEqual(["Dead", null]);
});

test("coordinator: an offsets-only group is Empty and is removed with its last offset", () => {
  const trial = new Trial();
  trial.commit(1);
  expect(trial.state()).toBe("Empty");
  expect(deleteGroup(trial)).toBe(0);
  expect(trial.state()).toBe("Dead");
  expect(trial.log.at(-1)?.kind).toBe("offset-tombstone");
});

test("coordinator: deleting an empty group invalidates its pending member ids", () => {
  const trial = new Trial();
  trial.leave({ memberId: trial.stable(1).ids[0] ?? "" });
  const unused = trial.join().answer?.memberId ?? "";
  expect(deleteGroup(trial)).toBe(0);
  expect(trial.state()).toBe("Dead");
  expect(trial.join({ memberId: unused }).answer?.code).toBe(ErrorCode.UNKNOWN_MEMBER_ID);
});

/** Moves the wall clock forward by `ms` and runs one expiration scan. */
function advanceAndSweep(trial: Trial, ms: number): void {
  trial.wall += ms;
  trial.pass(trial.settings.retentionCheckMs + 200);
}

test("coordinator: retention of a standalone consumer's offsets starts at the commit", () => {
  const trial = new Trial();
  trial.commit(0, offsetsOf("old", 0, 1));
  advanceAndSweep(trial, 6 * day);
  trial.commit(0, offsetsOf("new", 0, 2));
  advanceAndSweep(trial, day);
  expect([trial.committed("old"), trial.committed("new")]).toEqual([null, 2]);
  advanceAndSweep(trial, 7 * day);
  expect(trial.state()).toBe("Dead");
});

test("coordinator: retention of a group's offsets starts when it becomes empty", () => {
  const trial = new Trial();
  const { ids, generation } = trial.stable(1, { sessionTimeoutMs: 1_800_000 });
  trial.commit(1, { generation, memberId: ids[0] ?? "" });
  advanceAndSweep(trial, 30 * day);
  expect(trial.committed()).toBe(1);
  trial.leave({ memberId: ids[0] ?? "" });
  advanceAndSweep(trial, 6 * day);
  expect(trial.committed()).toBe(1);
  advanceAndSweep(trial, day);
  expect(trial.committed()).toBeNull();
  expect(trial.state()).toBe("Dead");
  expect(trial.log.at(-1)?.kind).toBe("group-tombstone");
});

test("coordinator: offsets of an unsubscribed topic expire in a stable group", () => {
  const trial = new Trial();
  const { ids, generation } = trial.stable(1, { sessionTimeoutMs: 1_800_000 });
  const member = { generation, memberId: ids[0] ?? "" };
  trial.commit(0, { ...offsetsOf("t", 0, 1), ...member });
  trial.commit(0, { ...offsetsOf("left", 0, 2), ...member });
  advanceAndSweep(trial, 7 * day);
  expect([trial.committed("t"), trial.committed("left")]).toEqual([1, null]);
  expect(trial.state()).toBe("Stable");
});

test("coordinator: offsets do not expire while the subscriptions are unknown", () => {
  for (const options of [
    { protocolType: "connect" },
    { protocols: [{ name: "range", metadata: bytesOf("?") }] },
  ]) {
    const trial = new Trial();
    const { ids, generation } = trial.stable(1, { sessionTimeoutMs: 1_800_000, ...options });
    trial.commit(0, { ...offsetsOf("left", 0, 2), generation, memberId: ids[0] ?? "" });
    advanceAndSweep(trial, 30 * day);
    expect(trial.committed("left")).toBe(2);
  }
});

test("coordinator: a commit's retention time overrides the broker's (OffsetCommit v2-4)", () => {
  const trial = new Trial();
  trial.commit(0, { ...offsetsOf("short", 0, 1), retentionMs: day });
  trial.commit(0, { ...offsetsOf("hostile", 0, 2), retentionMs: Number.MAX_SAFE_INTEGER });
  advanceAndSweep(trial, 2 * day);
  expect([trial.committed("short"), trial.committed("hostile")]).toEqual([null, 2]);
});

test("coordinator: the expiration scan removes an empty group without offsets", () => {
  const trial = new Trial();
  trial.leave({ memberId: trial.stable(1).ids[0] ?? "" });
  advanceAndSweep(trial, 0);
  expect(trial.state()).toBe("Dead");
  expect(trial.log.at(-1)?.kind).toBe("group-tombstone");
});

test("coordinator: the expiration scan is spread over several ticks", () => {
  const trial = new Trial();
  const groups = 30;
  const partitions = Array.from({ length: 1_000 }, (_, i) => ({
    partition: partitionIndex(i),
    offset: offset(i),
    leaderEpoch: none,
    metadata: "",
  }));
  for (let i = 0; i < groups; i += 1) {
    trial.commit(0, { groupId: `g${i}`, topics: [{ name: "t", topicId: noTopicId, partitions }] });
  }
  trial.wall += 8 * day;
  trial.now += trial.settings.retentionCheckMs;
  const left = (): number => trial.shard.list(new Set()).length;
  trial.tick();
  expect(left()).toBe(20);
  trial.tick();
  trial.tick();
  expect(left()).toBe(0);
});

test("coordinator: ListGroups filters by state", () => {
  const trial = new Trial();
  trial.stable(1);
  trial.commit(1, { groupId: "offsets" });
  const listed = (...states: string[]) =>
    trial.shard
      .list(new Set(states))
      .map((group) => [group.groupId, group.protocolType, group.state]);
  expect(listed()).toEqual([
    ["g", "consumer", "Stable"],
    ["offsets", "", "Empty"],
  ]);
  expect(listed("empty")).toEqual([["offsets", "", "Empty"]]);
  expect(listed("stable", "empty").length).toBe(2);
  expect(listed("dead")).toEqual([]);
});

test("coordinator: only a stable group reports its protocol and subscriptions", () => {
  const trial = new Trial();
  const { ids } = trial.stable(1);
  const stable = trial.shard.describe("g");
  expect(stable).toMatchObject({ state: "Stable", protocolType: "consumer", protocol: "range" });
  expect(stable?.members[0]).toMatchObject({
    memberId: ids[0] ?? "",
    clientId: "client",
    clientHost: "/127.0.0.1",
    metadata: subscription("t"),
    assignment: bytesOf(`parts of ${ids[0]}`),
  });
  trial.join({
    memberId: ids[0] ?? "",
    protocols: [{ name: "range", metadata: subscription("u") }],
  });
  trial.member();
  expect(trial.shard.describe("g")).toMatchObject({ state: "PreparingRebalance", protocol: "" });
  expect(trial.shard.describe("nobody")).toBeNull();
});
