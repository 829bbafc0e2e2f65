import { expect, spyOn, test } from "bun:test";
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
import { bytesOf, subscription, ShardFixture } from "./fixture.ts";
import { recordsPerStepOf } from "./records.ts";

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
  type Case = [string, (fixture: ShardFixture) => Partial<CommitRequest>, number];
  const stable = (fixture: ShardFixture): { memberId: string; generation: number } => {
    const { ids, generation } = fixture.stable(1);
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
      () => ({ generation: 1, memberId: "m", supportsGroupIdNotFound: false }),
      ErrorCode.ILLEGAL_GENERATION,
    ],
    ["stable, its member", stable, 0],
    ["stable, no member", (fixture) => (stable(fixture), {}), ErrorCode.UNKNOWN_MEMBER_ID],
    [
      "stable, an unknown member",
      (fixture) => ({ ...stable(fixture), memberId: "unknown-member" }),
      ErrorCode.UNKNOWN_MEMBER_ID,
    ],
    [
      "stable, an unknown member without a generation",
      (fixture) => (stable(fixture), { memberId: "unknown-member" }),
      ErrorCode.UNKNOWN_MEMBER_ID,
    ],
    [
      "stable, its member without generation",
      (fixture) => ({ ...stable(fixture), generation: -1 }),
      ErrorCode.ILLEGAL_GENERATION,
    ],
    [
      "stable, an old generation",
      (fixture) => ({ ...stable(fixture), generation: 0 }),
      ErrorCode.ILLEGAL_GENERATION,
    ],
    [
      "stable, a future generation",
      (fixture) => ({ ...stable(fixture), generation: 2 }),
      ErrorCode.ILLEGAL_GENERATION,
    ],
    [
      "stable, an unknown instance id",
      (fixture) => ({ ...stable(fixture), instanceId: "i" }),
      ErrorCode.UNKNOWN_MEMBER_ID,
    ],
    [
      "join phase, the previous generation",
      (fixture) => {
        const member = stable(fixture);
        fixture.member();
        return member;
      },
      0,
    ],
    [
      "before the assignment",
      (fixture) => {
        const { id } = fixture.member();
        fixture.advance(3_000);
        return { memberId: id, generation: 1 };
      },
      ErrorCode.REBALANCE_IN_PROGRESS,
    ],
    [
      "empty, no member",
      (fixture) => {
        fixture.leave({ memberId: stable(fixture).memberId });
        return {};
      },
      0,
    ],
    [
      "empty, the member that left",
      (fixture) => {
        const member = stable(fixture);
        fixture.leave({ memberId: member.memberId });
        return member;
      },
      ErrorCode.UNKNOWN_MEMBER_ID,
    ],
  ];
  for (const [name, request, code] of table) {
    const fixture = new ShardFixture();
    expect([name, fixture.commit(5, request(fixture))]).toEqual([name, code]);
    expect([name, fixture.committed()]).toEqual([name, code === 0 ? 5 : null]);
  }
});

test("coordinator: commit metadata is kept, up to its limit (offset.metadata.max.bytes)", () => {
  const fixture = new ShardFixture();
  expect(fixture.commit(0, offsetsOf("t", 0, 1, noTopicId, "m".repeat(4_096)))).toBe(0);
  expect(fixture.commit(0, offsetsOf("t", 0, 2, noTopicId, "m".repeat(4_097)))).toBe(
    ErrorCode.OFFSET_METADATA_TOO_LARGE,
  );
  expect(fixture.commit(0, offsetsOf("t", 1, 3, noTopicId, null))).toBe(0);
  expect(fixture.shard.committed("g", "t", noTopicId, partitionIndex(0))).toMatchObject({
    offset: 1,
    metadata: "m".repeat(4_096),
  });
  expect(fixture.shard.committed("g", "t", noTopicId, partitionIndex(1))?.metadata).toBe("");
});

test("coordinator: a recreated topic does not inherit offsets", () => {
  const fixture = new ShardFixture();
  fixture.commit(0, offsetsOf("t", 0, 9, first));
  expect(fixture.shard.committed("g", "t", first, partitionIndex(0))?.offset).toBe(offset(9));
  expect(fixture.shard.committed("g", "t", noTopicId, partitionIndex(0))?.offset).toBe(offset(9));
  expect(fixture.shard.committed("g", "t", second, partitionIndex(0))).toBeNull();
});

test("coordinator: deleting a topic keeps the offsets of a newer topic with its name", () => {
  const fixture = new ShardFixture();
  fixture.commit(0, offsetsOf("t", 0, 1, first));
  fixture.commit(0, offsetsOf("t", 1, 2, second));
  fixture.commit(0, offsetsOf("t", 2, 3));
  fixture.commit(0, offsetsOf("u", 0, 4, first));
  fixture.shard.deletedTopics.startScan({ names: new Set(["t"]), ids: new Set([first]) });
  expect([0, 1, 2].map((partition) => fixture.committed("t", partition))).toEqual([null, 2, null]);
  expect(fixture.committed("u")).toBe(4);
});

test("coordinator: a scan for deleted topics runs no operation for a group with nothing to delete", () => {
  const fixture = new ShardFixture();
  fixture.commit(0, offsetsOf("t", 0, 1, second));
  const execute = spyOn(fixture.settings, "execute");
  fixture.shard.deletedTopics.startScan({ names: new Set(["t"]), ids: new Set([first]) });
  expect(fixture.shard.deletedTopics.isScanning).toBe(false);
  expect(execute).not.toHaveBeenCalled();
});

test("coordinator: a scan for deleted topics skips an offset that was deleted between its steps", () => {
  const fixture = new ShardFixture();
  const { deletedTopics } = fixture.shard;
  const groupId = "g".repeat(30_000);
  const last = recordsPerStepOf(groupId);
  for (let i = 0; i <= last; i += 1) fixture.commit(0, { ...offsetsOf("t", i, 1, first), groupId });
  deletedTopics.startScan({ names: new Set(["t"]), ids: new Set([first]) });
  expect([0, last].map((index) => fixture.committed("t", index, groupId))).toEqual([null, 1]);
  expect(deleteGroup(fixture, groupId)).toBe(ErrorCode.NONE);
  const { length } = fixture.log;
  fixture.advance(100);
  expect([deletedTopics.isScanning, fixture.log.length]).toEqual([false, length]);
});

test("coordinator: OffsetDelete skips subscribed topics", () => {
  const fixture = new ShardFixture();
  const { ids, generation } = fixture.stable(1, {
    protocols: [{ name: "range", metadata: subscription("read") }],
  });
  for (const topic of ["read", "left"])
    fixture.commit(0, { ...offsetsOf(topic, 0, 1), generation, memberId: ids[0] ?? "" });
  const topics = ["read", "left", "never"].map((name) => ({
    name,
    partitions: [partitionIndex(0), partitionIndex(1)],
  }));
  const result = fixture.run((operation) =>
    fixture.shard.deleteOffsets(operation, { groupId: "g", topics }),
  );
  expect(result).toEqual({ code: 0, codes: [ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC, 0, 0] });
  expect([fixture.committed("read"), fixture.committed("left")]).toEqual([1, null]);
});

test("coordinator: an invalid OffsetDelete gets Kafka's error code", () => {
  const deleteOffset = (fixture: ShardFixture) => {
    const topics = [{ name: "t", partitions: [partitionIndex(0)] }];
    return fixture.run((operation) =>
      fixture.shard.deleteOffsets(operation, { groupId: "g", topics }),
    );
  };
  expect(deleteOffset(new ShardFixture()).code).toBe(ErrorCode.GROUP_ID_NOT_FOUND);
  const connect = new ShardFixture();
  connect.stable(1, { protocolType: "connect" });
  expect(deleteOffset(connect).code).toBe(ErrorCode.NON_EMPTY_GROUP);
  const unreadable = new ShardFixture();
  unreadable.stable(1, { protocols: [{ name: "range", metadata: bytesOf("?") }] });
  expect(deleteOffset(unreadable)).toEqual({
    code: 0,
    codes: [ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC],
  });
  const empty = new ShardFixture();
  empty.leave({ memberId: empty.stable(1).ids[0] ?? "" });
  expect(deleteOffset(empty)).toEqual({ code: 0, codes: [0] });
});

function deleteGroup(fixture: ShardFixture, groupId = "g") {
  return fixture.run((operation) => fixture.shard.delete(operation, groupId));
}

test("coordinator: only an empty group can be deleted, together with its offsets", () => {
  const fixture = new ShardFixture();
  expect(deleteGroup(fixture)).toBe(ErrorCode.GROUP_ID_NOT_FOUND);
  const { ids, generation } = fixture.stable(1);
  fixture.commit(1, { generation, memberId: ids[0] ?? "" });
  expect(deleteGroup(fixture)).toBe(ErrorCode.NON_EMPTY_GROUP);
  fixture.leave({ memberId: ids[0] ?? "" });
  expect(deleteGroup(fixture)).toBe(0);
  expect(fixture.log.slice(-2).map((record) => record.kind)).toEqual([
    "offset-tombstone",
    "group-tombstone",
  ]);
  expect([fixture.state(), fixture.committed()]).toEqual(["Dead", null]);
  fixture.reload();
  expect([fixture.state(), fixture.committed()]).toEqual(["Dead", null]);
});

test("coordinator: an offsets-only group is Empty and is removed with its last offset", () => {
  const fixture = new ShardFixture();
  fixture.commit(1);
  expect(fixture.state()).toBe("Empty");
  expect(deleteGroup(fixture)).toBe(0);
  expect(fixture.state()).toBe("Dead");
  expect(fixture.log.at(-1)?.kind).toBe("offset-tombstone");
});

test("coordinator: deleting an empty group invalidates its pending member ids", () => {
  const fixture = new ShardFixture();
  fixture.leave({ memberId: fixture.stable(1).ids[0] ?? "" });
  const unused = fixture.join().result?.memberId ?? "";
  expect(deleteGroup(fixture)).toBe(0);
  expect(fixture.state()).toBe("Dead");
  expect(fixture.join({ memberId: unused }).result?.code).toBe(ErrorCode.UNKNOWN_MEMBER_ID);
});

/** Moves the wall clock forward by `ms` and runs one expiration scan. */
function advanceAndSweep(fixture: ShardFixture, ms: number): void {
  fixture.wall += ms;
  fixture.advance(fixture.settings.retentionCheckMs + 200);
}

test("coordinator: retention of a standalone consumer's offsets starts at the commit", () => {
  const fixture = new ShardFixture();
  fixture.commit(0, offsetsOf("old", 0, 1));
  advanceAndSweep(fixture, 6 * day);
  fixture.commit(0, offsetsOf("new", 0, 2));
  advanceAndSweep(fixture, day);
  expect([fixture.committed("old"), fixture.committed("new")]).toEqual([null, 2]);
  advanceAndSweep(fixture, 7 * day);
  expect(fixture.state()).toBe("Dead");
});

test("coordinator: retention of a group's offsets starts when it becomes empty", () => {
  const fixture = new ShardFixture();
  const { ids, generation } = fixture.stable(1, { sessionTimeoutMs: 1_800_000 });
  fixture.commit(1, { generation, memberId: ids[0] ?? "" });
  advanceAndSweep(fixture, 30 * day);
  expect(fixture.committed()).toBe(1);
  fixture.leave({ memberId: ids[0] ?? "" });
  advanceAndSweep(fixture, 6 * day);
  expect(fixture.committed()).toBe(1);
  advanceAndSweep(fixture, day);
  expect(fixture.committed()).toBeNull();
  expect(fixture.state()).toBe("Dead");
  expect(fixture.log.at(-1)?.kind).toBe("group-tombstone");
});

test("coordinator: offsets of an unsubscribed topic expire in a stable group", () => {
  const fixture = new ShardFixture();
  const { ids, generation } = fixture.stable(1, { sessionTimeoutMs: 1_800_000 });
  const member = { generation, memberId: ids[0] ?? "" };
  fixture.commit(0, { ...offsetsOf("t", 0, 1), ...member });
  fixture.commit(0, { ...offsetsOf("left", 0, 2), ...member });
  advanceAndSweep(fixture, 7 * day);
  expect([fixture.committed("t"), fixture.committed("left")]).toEqual([1, null]);
  expect(fixture.state()).toBe("Stable");
});

test("coordinator: offsets do not expire while the subscriptions are unknown", () => {
  for (const options of [
    { protocolType: "connect" },
    { protocols: [{ name: "range", metadata: bytesOf("?") }] },
  ]) {
    const fixture = new ShardFixture();
    const { ids, generation } = fixture.stable(1, { sessionTimeoutMs: 1_800_000, ...options });
    fixture.commit(0, { ...offsetsOf("left", 0, 2), generation, memberId: ids[0] ?? "" });
    advanceAndSweep(fixture, 30 * day);
    expect(fixture.committed("left")).toBe(2);
  }
});

test("coordinator: a commit's retention time overrides the broker's (OffsetCommit v2-4)", () => {
  const fixture = new ShardFixture();
  fixture.commit(0, { ...offsetsOf("short", 0, 1), retentionMs: day });
  fixture.commit(0, { ...offsetsOf("hostile", 0, 2), retentionMs: Number.MAX_SAFE_INTEGER });
  advanceAndSweep(fixture, 2 * day);
  expect([fixture.committed("short"), fixture.committed("hostile")]).toEqual([null, 2]);
});

test("coordinator: the expiration scan removes an empty group without offsets", () => {
  const fixture = new ShardFixture();
  fixture.leave({ memberId: fixture.stable(1).ids[0] ?? "" });
  advanceAndSweep(fixture, 0);
  expect(fixture.state()).toBe("Dead");
  expect(fixture.log.at(-1)?.kind).toBe("group-tombstone");
});

test("coordinator: the expiration scan is spread over several ticks", () => {
  const fixture = new ShardFixture();
  const groups = 30;
  const partitions = Array.from({ length: 1_000 }, (_, i) => ({
    partition: partitionIndex(i),
    offset: offset(i),
    leaderEpoch: none,
    metadata: "",
  }));
  for (let i = 0; i < groups; i += 1) {
    fixture.commit(0, {
      groupId: `g${i}`,
      topics: [{ name: "t", topicId: noTopicId, partitions }],
    });
  }
  fixture.wall += 8 * day;
  fixture.now += fixture.settings.retentionCheckMs;
  const left = (): number => fixture.shard.list(new Set()).length;
  fixture.tick();
  expect(left()).toBe(25);
  for (let i = 0; i < 5; i += 1) fixture.tick();
  expect(left()).toBe(0);
});

test("coordinator: the expiration scan ends although new groups fill every step", () => {
  const fixture = new ShardFixture();
  const { retentionCheckMs } = fixture.settings;
  fixture.commit(1);
  const partitions = Array.from({ length: 40 }, (_, i) => ({
    partition: partitionIndex(i),
    offset: offset(i),
    leaderEpoch: none,
    metadata: "",
  }));
  const topics = [{ name: "t", topicId: noTopicId, partitions }];
  for (let i = 0; i < 10; i += 1) {
    fixture.commit(0, { groupId: `${i}`.padEnd(32_000), retentionMs: 0, topics });
    fixture.now += retentionCheckMs;
    fixture.wall += day;
    fixture.tick();
  }
  expect(fixture.committed("t")).toBeNull();
});

test("coordinator: ListGroups filters by state", () => {
  const fixture = new ShardFixture();
  fixture.stable(1);
  fixture.commit(1, { groupId: "offsets" });
  const listed = (...states: string[]) =>
    fixture.shard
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
  const fixture = new ShardFixture();
  const { ids } = fixture.stable(1);
  const stable = fixture.shard.describe("g");
  expect(stable).toMatchObject({ state: "Stable", protocolType: "consumer", protocol: "range" });
  expect(stable?.members[0]).toMatchObject({
    memberId: ids[0] ?? "",
    clientId: "client",
    clientHost: "/127.0.0.1",
    metadata: subscription("t"),
    assignment: bytesOf(`parts of ${ids[0]}`),
  });
  fixture.join({
    memberId: ids[0] ?? "",
    protocols: [{ name: "range", metadata: subscription("u") }],
  });
  fixture.member();
  expect(fixture.shard.describe("g")).toMatchObject({ state: "PreparingRebalance", protocol: "" });
  expect(fixture.shard.describe("unknown")).toBeNull();
});

test("offsets: a commit whose records are too large stores nothing", () => {
  const fixture = new ShardFixture({ recordBytesMax: 1000 });
  expect(fixture.commit(1, { groupId: "g".repeat(1000) })).toBe(
    ErrorCode.INVALID_COMMIT_OFFSET_SIZE,
  );
  expect(fixture.log).toEqual([]);
});
