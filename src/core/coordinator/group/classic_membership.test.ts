import { expect, test } from "bun:test";
import { ErrorCode } from "../../../base/error_code.ts";
import { subscription, textOf, ShardFixture } from "./fixture.ts";

test("coordinator: members get their assignments when the leader syncs", () => {
  const fixture = new ShardFixture();
  const first = fixture.member();
  const second = fixture.member();
  fixture.advance(6_000);
  const follower = fixture.sync(second.id, 1);
  expect(follower.result).toBeNull();
  const leader = fixture.sync(first.id, 1, { [first.id]: "p0", [second.id]: "p1" });
  expect(textOf(leader.result?.assignment ?? new Uint8Array())).toBe("p0");
  expect(follower.result).toMatchObject({ code: 0, protocolType: "consumer", protocol: "range" });
  expect(textOf(follower.result?.assignment ?? new Uint8Array())).toBe("p1");
  expect(fixture.state()).toBe("Stable");
});

test("coordinator: a member that the leader omits gets an empty assignment", () => {
  const fixture = new ShardFixture();
  const first = fixture.member();
  const second = fixture.member();
  fixture.advance(6_000);
  const follower = fixture.sync(second.id, 1);
  fixture.sync(first.id, 1, { [first.id]: "all" });
  expect(follower.result?.code).toBe(0);
  expect(follower.result?.assignment.byteLength).toBe(0);
});

test("coordinator: an invalid sync gets Kafka's error code", () => {
  const fixture = new ShardFixture();
  const { ids, generation } = fixture.stable(2);
  const [leader = "", follower = ""] = ids;
  const code = (...of: Parameters<ShardFixture["sync"]>): number | undefined =>
    fixture.sync(...of).result?.code;
  expect(code("unknown-member", generation)).toBe(ErrorCode.UNKNOWN_MEMBER_ID);
  expect(code(leader, generation, {}, { instanceId: "i" })).toBe(ErrorCode.UNKNOWN_MEMBER_ID);
  expect(code(leader, generation - 1)).toBe(ErrorCode.ILLEGAL_GENERATION);
  expect(code(leader, generation + 1)).toBe(ErrorCode.ILLEGAL_GENERATION);
  expect(code(leader, generation, {}, { protocolType: "connect" })).toBe(
    ErrorCode.INCONSISTENT_GROUP_PROTOCOL,
  );
  expect(code(leader, generation, {}, { protocol: "sticky" })).toBe(
    ErrorCode.INCONSISTENT_GROUP_PROTOCOL,
  );
  expect(code(leader, generation, {}, { protocolType: "consumer", protocol: "range" })).toBe(0);
  fixture.join({ memberId: leader });
  expect(code(follower, generation)).toBe(ErrorCode.REBALANCE_IN_PROGRESS);
  expect(new ShardFixture().sync("m", 1).result?.code).toBe(ErrorCode.UNKNOWN_MEMBER_ID);
});

test("coordinator: an empty group id is rejected", () => {
  const fixture = new ShardFixture();
  expect(fixture.heartbeat("m", 1, null, "")).toBe(ErrorCode.INVALID_GROUP_ID);
  expect(
    fixture.run((operation) => fixture.shard.leave(operation, { groupId: "", members: [] })).code,
  ).toBe(ErrorCode.INVALID_GROUP_ID);
  const deleted = fixture.run((operation) =>
    fixture.shard.deleteOffsets(operation, { groupId: "", topics: [] }),
  );
  expect(deleted.code).toBe(ErrorCode.INVALID_GROUP_ID);
});

test("coordinator: a new rebalance fails the waiting syncs", () => {
  const fixture = new ShardFixture();
  fixture.member();
  const second = fixture.member();
  fixture.advance(6_000);
  const waiting = fixture.sync(second.id, 1);
  fixture.member();
  expect(waiting.result?.code).toBe(ErrorCode.REBALANCE_IN_PROGRESS);
  expect(fixture.state()).toBe("PreparingRebalance");
});

test("coordinator: a retried sync replaces the earlier request", () => {
  const fixture = new ShardFixture();
  const first = fixture.member();
  const second = fixture.member();
  fixture.advance(6_000);
  const lost = fixture.sync(second.id, 1);
  const again = fixture.sync(second.id, 1);
  expect(lost.result?.code).toBe(ErrorCode.REBALANCE_IN_PROGRESS);
  fixture.sync(first.id, 1, { [second.id]: "p" });
  expect(textOf(again.result?.assignment ?? new Uint8Array())).toBe("p");
});

test("coordinator: a group that is too large for a record gets no assignment and may try again", () => {
  const fixture = new ShardFixture({ recordBytesMax: 1_000 });
  const { id } = fixture.member();
  fixture.advance(3_000);
  expect(fixture.sync(id, 1, { [id]: "x".repeat(1_000) }).result?.code).toBe(
    ErrorCode.UNKNOWN_SERVER_ERROR,
  );
  expect(fixture.log).toEqual([]);
  expect(fixture.join({ memberId: id }).result?.generation).toBe(2);
  expect(fixture.sync(id, 2, { [id]: "small" }).result?.code).toBe(0);
});

test("coordinator: members that do not sync within the rebalance timeout are removed", () => {
  const fixture = new ShardFixture();
  const options = { rebalanceTimeoutMs: 20_000, sessionTimeoutMs: 60_000 };
  const first = fixture.member(options);
  const second = fixture.member(options);
  fixture.advance(6_000);
  const leader = fixture.sync(first.id, 1, { [first.id]: "a", [second.id]: "b" });
  expect(leader.result?.code).toBe(0);
  fixture.advance(19_900);
  expect(fixture.heartbeat(first.id, 1)).toBe(0);
  fixture.advance(200);
  expect(fixture.members()).toEqual([first.id]);
  expect(fixture.heartbeat(first.id, 1)).toBe(ErrorCode.REBALANCE_IN_PROGRESS);
});

test("coordinator: a leader that does not sync is removed and its followers rejoin", () => {
  const fixture = new ShardFixture();
  const options = { rebalanceTimeoutMs: 20_000, sessionTimeoutMs: 60_000 };
  const first = fixture.member(options);
  const second = fixture.member(options);
  fixture.advance(6_000);
  const waiting = fixture.sync(second.id, 1);
  fixture.advance(20_000);
  expect(waiting.result?.code).toBe(ErrorCode.REBALANCE_IN_PROGRESS);
  expect(fixture.members()).toEqual([second.id]);
  expect(fixture.heartbeat(first.id, 1)).toBe(ErrorCode.UNKNOWN_MEMBER_ID);
  expect(fixture.join({ memberId: second.id, ...options }).result?.leader).toBe(second.id);
});

test("coordinator: an invalid heartbeat gets Kafka's error code", () => {
  const fixture = new ShardFixture();
  const { ids, generation } = fixture.stable(1);
  const [member = ""] = ids;
  expect(fixture.heartbeat(member, generation)).toBe(0);
  expect(fixture.heartbeat(member, generation + 1)).toBe(ErrorCode.ILLEGAL_GENERATION);
  expect(fixture.heartbeat("unknown-member", generation)).toBe(ErrorCode.UNKNOWN_MEMBER_ID);
  expect(fixture.heartbeat(member, generation, "i")).toBe(ErrorCode.UNKNOWN_MEMBER_ID);
  expect(fixture.heartbeat(member, generation, null, "unknown")).toBe(ErrorCode.UNKNOWN_MEMBER_ID);
});

test("coordinator: each member expires after its own session timeout", () => {
  const fixture = new ShardFixture();
  const slow = fixture.member({ sessionTimeoutMs: 30_000 });
  const quick = fixture.member({ sessionTimeoutMs: 6_000 });
  fixture.advance(6_000);
  fixture.sync(slow.id, 1, {});
  fixture.sync(quick.id, 1);
  fixture.advance(5_900);
  expect(fixture.state()).toBe("Stable");
  expect(fixture.heartbeat(quick.id, 1)).toBe(0);
  fixture.advance(5_900);
  expect(fixture.state()).toBe("Stable");
  fixture.advance(100);
  expect(fixture.members()).toEqual([slow.id]);
  expect(fixture.heartbeat(slow.id, 1)).toBe(ErrorCode.REBALANCE_IN_PROGRESS);
});

test("coordinator: when the last member expires, the empty group is stored", () => {
  const fixture = new ShardFixture();
  const { generation } = fixture.stable(1);
  fixture.advance(10_100);
  expect(fixture.state()).toBe("Empty");
  expect(fixture.log.at(-1)).toMatchObject({
    kind: "group-metadata",
    value: {
      generation: generation + 1,
      protocolType: "consumer",
      protocol: null,
      leader: null,
      members: [],
      stateTimestamp: fixture.wall - 100,
    },
  });
});

test("coordinator: a commit keeps a member alive", () => {
  const fixture = new ShardFixture();
  const { ids, generation } = fixture.stable(1);
  for (let i = 0; i < 3; i += 1) {
    fixture.advance(8_000);
    expect(fixture.commit(i, { generation, memberId: ids[0] ?? "" })).toBe(0);
  }
  expect(fixture.state()).toBe("Stable");
});

test("coordinator: a waiting join replaces heartbeats, but a first join expires after five minutes", () => {
  const fixture = new ShardFixture();
  const options = { rebalanceTimeoutMs: 600_000 };
  const { ids, generation } = fixture.stable(2, options);
  const [first = "", second = ""] = ids;
  const newMember = fixture.member(options);
  const waiting = fixture.join({ memberId: first, ...options });
  for (let waited = 0; waited < 290_000; waited += 5_000) {
    fixture.advance(5_000);
    expect(fixture.heartbeat(second, generation)).toBe(ErrorCode.REBALANCE_IN_PROGRESS);
  }
  expect(newMember.pending.result).toBeNull();
  expect(waiting.result).toBeNull();
  for (let waited = 0; waited < 15_000; waited += 5_000) {
    fixture.advance(5_000);
    fixture.heartbeat(second, generation);
  }
  expect(newMember.pending.result?.code).toBe(ErrorCode.UNKNOWN_MEMBER_ID);
  expect(waiting.result).toBeNull();
  fixture.join({ memberId: second, ...options });
  expect(waiting.result?.generation).toBe(generation + 1);
});

test("coordinator: a leaving member starts a rebalance immediately", () => {
  const fixture = new ShardFixture();
  const { ids, generation } = fixture.stable(2);
  const [first = "", second = ""] = ids;
  expect(fixture.leave({ memberId: second })).toEqual([0]);
  expect(fixture.heartbeat(first, generation)).toBe(ErrorCode.REBALANCE_IN_PROGRESS);
  expect(fixture.join({ memberId: first }).result?.generation).toBe(generation + 1);
});

test("coordinator: the last member that leaves empties the group", () => {
  const fixture = new ShardFixture();
  const { ids } = fixture.stable(1);
  fixture.leave({ memberId: ids[0] ?? "" });
  expect(fixture.state()).toBe("Empty");
  expect(fixture.log.at(-1)?.kind).toBe("group-metadata");
});

test("coordinator: LeaveGroup returns an error code per member", () => {
  const fixture = new ShardFixture();
  const one = fixture.join({ instanceId: "one" });
  const dynamic = fixture.member();
  fixture.advance(6_000);
  fixture.sync(one.result?.memberId ?? "", 1, {}, { instanceId: "one" });
  fixture.sync(dynamic.id, 1);
  const unused = fixture.join().result?.memberId ?? "";
  const codes = fixture.leave(
    { memberId: "unknown-member" },
    { instanceId: "unknown" },
    { memberId: "", instanceId: "one" },
    { memberId: "unknown-member", instanceId: "one" },
    { memberId: unused },
    { memberId: dynamic.id },
    { memberId: dynamic.id },
    {},
  );
  expect(codes).toEqual([
    ErrorCode.UNKNOWN_MEMBER_ID,
    ErrorCode.UNKNOWN_MEMBER_ID,
    0,
    ErrorCode.UNKNOWN_MEMBER_ID,
    0,
    0,
    ErrorCode.UNKNOWN_MEMBER_ID,
    ErrorCode.UNKNOWN_MEMBER_ID,
  ]);
  expect(fixture.members()).toEqual([]);
  expect(fixture.state()).toBe("Empty");
  const gone = fixture.run((operation) =>
    fixture.shard.leave(operation, {
      groupId: "unknown",
      members: [{ memberId: "m", instanceId: null, reason: "" }],
    }),
  );
  expect(gone).toEqual({ code: 0, codes: [ErrorCode.UNKNOWN_MEMBER_ID] });
});

test("coordinator: a pending member that leaves neither starts nor blocks a rebalance", () => {
  const fixture = new ShardFixture();
  const { ids, generation } = fixture.stable(1);
  const unused = fixture.join().result?.memberId ?? "";
  expect(fixture.leave({ memberId: unused })).toEqual([0]);
  expect(fixture.heartbeat(ids[0] ?? "", generation)).toBe(0);
  const other = fixture.join().result?.memberId ?? "";
  const again = fixture.join({ memberId: ids[0] ?? "" });
  expect(again.result).toBeNull();
  fixture.leave({ memberId: other });
  expect(again.result?.generation).toBe(generation + 1);
});

test("coordinator: removing a member fails its waiting request", () => {
  const fixture = new ShardFixture();
  const first = fixture.join({ instanceId: "one" });
  const second = fixture.join({ instanceId: "two" });
  fixture.leave({ instanceId: "one" });
  expect(first.result?.code).toBe(ErrorCode.UNKNOWN_MEMBER_ID);
  fixture.advance(6_000);
  const waiting = fixture.join({ instanceId: "three" });
  expect(second.result?.code).toBe(0);
  const sync = fixture.sync(second.result?.memberId ?? "", 1, {}, { instanceId: "two" });
  expect(sync.result?.code).toBe(ErrorCode.REBALANCE_IN_PROGRESS);
  expect(waiting.result).toBeNull();
});

test("coordinator: cooperative members move partitions in two generations and keep the rest", () => {
  const fixture = new ShardFixture();
  const owning = (...parts: string[]) => ({
    protocols: [{ name: "cooperative-sticky", metadata: subscription("t", ...parts) }],
  });
  const first = fixture.member(owning());
  fixture.advance(3_000);
  fixture.sync(first.id, 1, { [first.id]: "0,1" });
  const second = fixture.member(owning());
  expect(fixture.heartbeat(first.id, 1)).toBe(ErrorCode.REBALANCE_IN_PROGRESS);
  // A member may commit during the join phase.
  expect(fixture.commit(7, { generation: 1, memberId: first.id })).toBe(0);
  const again = fixture.join({ memberId: first.id, ...owning("0", "1") });
  expect(again.result?.members.map((each) => textOf(each.metadata))).toEqual(["t,0,1", "t"]);
  fixture.sync(first.id, 2, { [first.id]: "0" });
  expect(textOf(fixture.sync(second.id, 2).result?.assignment ?? new Uint8Array())).toBe("");
  // The first member has revoked partition 1, so it can move to the second.
  fixture.join({ memberId: first.id, ...owning("0") });
  const last = fixture.join({ memberId: second.id, ...owning() });
  expect(last.result?.generation).toBe(3);
  fixture.sync(first.id, 3, { [first.id]: "0", [second.id]: "1" });
  expect(textOf(fixture.sync(second.id, 3).result?.assignment ?? new Uint8Array())).toBe("1");
  expect(fixture.committed()).toBe(7);
});
