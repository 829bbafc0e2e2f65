import { expect, spyOn, test } from "bun:test";
import { Deadlines } from "../../../base/deadlines.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { JoinResult, JoinRequest } from "../coordinator.ts";
import { bytesOf, subscription, textOf, ShardFixture } from "./fixture.ts";

const uuid = /^client-[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$/;

function codeOf(fixture: ShardFixture, request: Partial<JoinRequest>): number | undefined {
  return fixture.join(request).result?.code;
}

test("coordinator: an invalid first join gets Kafka's error code", () => {
  const table: [string, Partial<JoinRequest>, number][] = [
    ["empty group id", { groupId: "" }, ErrorCode.INVALID_GROUP_ID],
    ["session timeout too short", { sessionTimeoutMs: 5_999 }, ErrorCode.INVALID_SESSION_TIMEOUT],
    [
      "session timeout too long",
      { sessionTimeoutMs: 1_800_001 },
      ErrorCode.INVALID_SESSION_TIMEOUT,
    ],
    ["member id of a group that does not exist", { memberId: "m" }, ErrorCode.UNKNOWN_MEMBER_ID],
    ["no protocol type", { protocolType: "" }, ErrorCode.INCONSISTENT_GROUP_PROTOCOL],
    ["no protocols", { protocols: [] }, ErrorCode.INCONSISTENT_GROUP_PROTOCOL],
    ["first step of KIP-394", {}, ErrorCode.MEMBER_ID_REQUIRED],
  ];
  for (const [name, request, code] of table)
    expect([name, codeOf(new ShardFixture(), request)]).toEqual([name, code]);
});

test("coordinator: an invalid join to a stable group gets Kafka's error code", () => {
  const table: [string, Partial<JoinRequest>, number][] = [
    ["another protocol type", { protocolType: "connect" }, ErrorCode.INCONSISTENT_GROUP_PROTOCOL],
    [
      "no common protocol",
      { protocols: [{ name: "sticky", metadata: bytesOf("") }] },
      ErrorCode.INCONSISTENT_GROUP_PROTOCOL,
    ],
    ["unknown member id", { memberId: "unknown-member" }, ErrorCode.UNKNOWN_MEMBER_ID],
    [
      "unknown instance id",
      { memberId: "unknown-member", instanceId: "i" },
      ErrorCode.UNKNOWN_MEMBER_ID,
    ],
  ];
  for (const [name, request, code] of table) {
    const fixture = new ShardFixture();
    fixture.stable(1);
    expect([name, codeOf(fixture, request)]).toEqual([name, code]);
  }
});

test("coordinator: a rejected first join does not create a group", () => {
  const fixture = new ShardFixture();
  fixture.join({ protocols: [] });
  expect(fixture.shard.describe("g")).toBeNull();
});

test("coordinator: a member id is the client id and a random UUID", () => {
  const fixture = new ShardFixture();
  const first = fixture.join().result;
  const second = fixture.join().result;
  expect(first?.memberId).toMatch(uuid);
  expect(second?.memberId).toMatch(uuid);
  expect(first?.memberId).not.toBe(second?.memberId);
});

test("coordinator: a restart with the same seed does not reuse member ids", () => {
  const fixture = new ShardFixture();
  const { ids } = fixture.stable(2);
  fixture.reseed();
  fixture.reload();
  const fresh = [fixture.join().result?.memberId ?? "", fixture.join().result?.memberId ?? ""];
  expect(new Set([...ids, ...fresh]).size).toBe(4);
});

test("coordinator: JoinGroup v0-3 joins without MEMBER_ID_REQUIRED", () => {
  const fixture = new ShardFixture();
  const pending = fixture.join({ requiresMemberId: false });
  expect(pending.result).toBeNull();
  fixture.advance(3_000);
  expect(pending.result?.code).toBe(0);
  expect(pending.result?.leader).toBe(pending.result?.memberId ?? "none");
});

test("coordinator: each new member extends the initial delay, up to the rebalance timeout", () => {
  const fixture = new ShardFixture();
  const first = fixture.member({ rebalanceTimeoutMs: 7_000 });
  fixture.advance(2_900);
  const second = fixture.member({ rebalanceTimeoutMs: 7_000 });
  fixture.advance(2_900);
  expect(first.pending.result).toBeNull();
  const third = fixture.member({ rebalanceTimeoutMs: 7_000 });
  fixture.advance(1_100);
  expect(first.pending.result).toBeNull();
  fixture.advance(200);
  // 3 s, then 3 s more, then the last second of the 7 s timeout.
  for (const member of [first, second, third]) expect(member.pending.result?.generation).toBe(1);
  expect(fixture.state()).toBe("CompletingRebalance");
});

test("coordinator: without further members, the initial delay is not extended", () => {
  const fixture = new ShardFixture();
  const { pending } = fixture.member();
  fixture.advance(2_900);
  expect(pending.result).toBeNull();
  fixture.advance(100);
  expect(pending.result?.code).toBe(0);
});

test("coordinator: with an initial delay of 0 the first member joins at once", () => {
  const fixture = new ShardFixture({ initialRebalanceDelayMs: 0 });
  const { id, pending } = fixture.member();
  expect(pending.result).toMatchObject({
    code: 0,
    generation: 1,
    leader: id,
    memberId: id,
    protocol: "range",
  });
});

test("coordinator: only the leader receives the members and their subscriptions", () => {
  const fixture = new ShardFixture();
  const first = fixture.member({ protocols: [{ name: "range", metadata: subscription("a") }] });
  const second = fixture.member({ protocols: [{ name: "range", metadata: subscription("b") }] });
  fixture.advance(6_000);
  expect(
    first.pending.result?.members.map((each) => [each.memberId, textOf(each.metadata)]),
  ).toEqual([
    [first.id, "a"],
    [second.id, "b"],
  ]);
  expect(second.pending.result?.members).toEqual([]);
  expect(second.pending.result?.leader).toBe(first.id);
});

test("coordinator: the common protocol with the most votes is selected", () => {
  const fixture = new ShardFixture();
  const options = (...names: string[]): Partial<JoinRequest> => ({
    protocols: names.map((name) => ({ name, metadata: subscription("t") })),
  });
  const pending = [
    fixture.member(options("a", "b", "c")),
    fixture.member(options("c", "b")),
    fixture.member(options("c", "a", "b")),
  ];
  fixture.advance(10_000);
  // One member lacks "a". Of the rest, "b" gets one vote and "c" gets two.
  for (const member of pending) expect(member.pending.result?.protocol).toBe("c");
});

test("coordinator: a new member makes a stable group rebalance", () => {
  const fixture = new ShardFixture();
  const { ids, generation } = fixture.stable(1);
  const [old = ""] = ids;
  const newMember = fixture.member();
  expect(fixture.state()).toBe("PreparingRebalance");
  expect(fixture.heartbeat(old, generation)).toBe(ErrorCode.REBALANCE_IN_PROGRESS);
  const again = fixture.join({ memberId: old });
  expect(again.result?.generation).toBe(generation + 1);
  expect(newMember.pending.result?.generation).toBe(generation + 1);
  expect(again.result?.leader).toBe(old);
});

test("coordinator: members that do not rejoin are removed at the rebalance timeout", () => {
  const fixture = new ShardFixture();
  const { ids, generation } = fixture.stable(2, {
    rebalanceTimeoutMs: 20_000,
    sessionTimeoutMs: 60_000,
  });
  const [first = "", second = ""] = ids;
  const again = fixture.join({
    memberId: first,
    rebalanceTimeoutMs: 20_000,
    sessionTimeoutMs: 60_000,
  });
  expect(again.result).toBeNull();
  fixture.advance(19_900);
  expect(again.result).toBeNull();
  fixture.advance(100);
  expect(again.result?.generation).toBe(generation + 1);
  expect(fixture.members()).toEqual([first]);
  expect(fixture.heartbeat(second, generation)).toBe(ErrorCode.UNKNOWN_MEMBER_ID);
});

test("coordinator: a leader that does not rejoin is replaced", () => {
  const fixture = new ShardFixture();
  const { ids } = fixture.stable(2, { rebalanceTimeoutMs: 20_000, sessionTimeoutMs: 60_000 });
  const [, second = ""] = ids;
  const again = fixture.join({
    memberId: second,
    protocols: [{ name: "range", metadata: subscription("t", "u") }],
    rebalanceTimeoutMs: 20_000,
    sessionTimeoutMs: 60_000,
  });
  fixture.advance(20_000);
  expect(again.result?.leader).toBe(second);
  expect(again.result?.members.length).toBe(1);
});

test("coordinator: an unchanged rejoin starts a rebalance only if it comes from the leader", () => {
  const fixture = new ShardFixture();
  const { ids, generation } = fixture.stable(2);
  const [leader = "", follower = ""] = ids;
  expect(fixture.join({ memberId: follower }).result).toMatchObject({
    code: 0,
    generation,
    leader,
    members: [],
  });
  expect(fixture.state()).toBe("Stable");
  expect(fixture.join({ memberId: leader }).result).toBeNull();
  expect(fixture.state()).toBe("PreparingRebalance");
});

test("coordinator: a follower that rejoins with a new subscription starts a rebalance", () => {
  const fixture = new ShardFixture();
  const { ids } = fixture.stable(2);
  fixture.join({
    memberId: ids[1] ?? "",
    protocols: [{ name: "range", metadata: subscription("other") }],
  });
  expect(fixture.state()).toBe("PreparingRebalance");
});

test("coordinator: a join retried before the assignment gets the same response", () => {
  const fixture = new ShardFixture();
  const { id, pending } = fixture.member();
  fixture.advance(3_000);
  expect(fixture.join({ memberId: id }).result).toEqual(pending.result as JoinResult);
  expect(fixture.state()).toBe("CompletingRebalance");
});

test("coordinator: a changed join before the assignment starts a rebalance", () => {
  const fixture = new ShardFixture();
  const { id } = fixture.member();
  fixture.advance(3_000);
  const again = fixture.join({
    memberId: id,
    protocols: [{ name: "range", metadata: subscription("other") }],
  });
  expect(again.result?.generation).toBe(2);
});

test("coordinator: a join retried during the join phase replaces the earlier request", () => {
  const fixture = new ShardFixture();
  const { id, pending } = fixture.member();
  const again = fixture.join({ memberId: id });
  expect(pending.result?.code).toBe(ErrorCode.REBALANCE_IN_PROGRESS);
  fixture.advance(6_000);
  expect(again.result?.code).toBe(0);
});

test("coordinator: a pending member expires after the session timeout and unblocks the rebalance", () => {
  const fixture = new ShardFixture();
  const { ids, generation } = fixture.stable(1);
  const [old = ""] = ids;
  const unused = fixture.join().result?.memberId ?? "";
  const newMember = fixture.member();
  const again = fixture.join({ memberId: old });
  expect(newMember.pending.result).toBeNull();
  fixture.advance(10_000);
  expect(again.result?.generation).toBe(generation + 1);
  expect(newMember.pending.result?.generation).toBe(generation + 1);
  expect(fixture.join({ memberId: unused }).result?.code).toBe(ErrorCode.UNKNOWN_MEMBER_ID);
});

test("coordinator: a pending member id cannot be used with an instance id", () => {
  const fixture = new ShardFixture();
  const id = fixture.join().result?.memberId ?? "";
  expect(fixture.join({ memberId: id, instanceId: "i" }).result?.code).toBe(
    ErrorCode.UNKNOWN_MEMBER_ID,
  );
});

test("coordinator: group.max.size is enforced in a stable group and during a rebalance", () => {
  const fixture = new ShardFixture({ groupMembersMax: 2 });
  const { ids } = fixture.stable(2);
  expect(fixture.member().pending.result?.code).toBe(ErrorCode.GROUP_MAX_SIZE_REACHED);
  fixture.join({ memberId: ids[0] ?? "" });
  expect(fixture.state()).toBe("PreparingRebalance");
  fixture.join({ memberId: ids[1] ?? "" });
  const rejected = fixture.join({ requiresMemberId: false });
  expect(rejected.result?.code).toBe(ErrorCode.GROUP_MAX_SIZE_REACHED);
  expect(fixture.members()).toEqual(ids);
});

test("coordinator: after a restart with a smaller limit the group shrinks to it", () => {
  const fixture = new ShardFixture();
  const { ids, generation } = fixture.stable(3);
  fixture.settings = { ...fixture.settings, groupMembersMax: 2 };
  fixture.reload();
  expect(fixture.state()).toBe("PreparingRebalance");
  const pending = ids.map((memberId) => fixture.join({ memberId }));
  expect(pending.map((each) => each.result?.code)).toEqual([
    0,
    0,
    ErrorCode.GROUP_MAX_SIZE_REACHED,
  ]);
  expect(pending[0]?.result?.generation).toBe(generation + 1);
  expect(fixture.members()).toEqual(ids.slice(0, 2));
});

test("coordinator: a static member that restarts keeps its assignment without a rebalance", () => {
  const fixture = new ShardFixture();
  const first = fixture.join({ instanceId: "one", requiresMemberId: true });
  const second = fixture.join({ instanceId: "two" });
  fixture.advance(6_000);
  const generation = first.result?.generation ?? -1;
  const one = first.result?.memberId ?? "";
  const two = second.result?.memberId ?? "";
  expect(one.startsWith("one-")).toBe(true);
  fixture.sync(one, generation, { [one]: "p0", [two]: "p1" }, { instanceId: "one" });
  fixture.sync(two, generation, {}, { instanceId: "two" });
  const again = fixture.join({ instanceId: "two" }).result;
  expect(again).toMatchObject({
    code: 0,
    generation,
    leader: one,
    skipAssignment: false,
    members: [],
  });
  expect(again?.memberId).not.toBe(two);
  expect(fixture.state()).toBe("Stable");
  expect(
    textOf(
      fixture.sync(again?.memberId ?? "", generation, {}, { instanceId: "two" }).result
        ?.assignment ?? bytesOf(""),
    ),
  ).toBe("p1");
  // The old member id is fenced everywhere.
  expect(fixture.heartbeat(two, generation, "two")).toBe(ErrorCode.FENCED_INSTANCE_ID);
  expect(fixture.sync(two, generation, {}, { instanceId: "two" }).result?.code).toBe(
    ErrorCode.FENCED_INSTANCE_ID,
  );
  expect(fixture.join({ memberId: two, instanceId: "two" }).result?.code).toBe(
    ErrorCode.FENCED_INSTANCE_ID,
  );
  expect(fixture.commit(1, { generation, memberId: two, instanceId: "two" })).toBe(
    ErrorCode.FENCED_INSTANCE_ID,
  );
  expect(fixture.leave({ memberId: two, instanceId: "two" })).toEqual([
    ErrorCode.FENCED_INSTANCE_ID,
  ]);
  expect(fixture.heartbeat(two, generation)).toBe(ErrorCode.UNKNOWN_MEMBER_ID);
  // The new member id survives a restart.
  fixture.reload();
  expect(fixture.members()).toContain(again?.memberId ?? "");
  expect(fixture.members()).not.toContain(two);
});

test("coordinator: a restarted static leader skips assignment (v9) or is treated as a follower", () => {
  for (const skipsAssignment of [true, false]) {
    const fixture = new ShardFixture();
    const first = fixture.join({ instanceId: "one", canSkipAssignment: skipsAssignment });
    fixture.advance(3_000);
    const { memberId = "", generation = -1 } = first.result ?? {};
    fixture.sync(memberId, generation, { [memberId]: "all" }, { instanceId: "one" });
    const again = fixture.join({ instanceId: "one", canSkipAssignment: skipsAssignment }).result;
    const next = again?.memberId ?? "";
    expect(again?.skipAssignment).toBe(skipsAssignment);
    expect(again?.leader).toBe(skipsAssignment ? next : memberId);
    expect(again?.members.map((each) => each.memberId)).toEqual(skipsAssignment ? [next] : []);
    expect(
      textOf(
        fixture.sync(next, generation, {}, { instanceId: "one" }).result?.assignment ?? bytesOf(""),
      ),
    ).toBe("all");
  }
});

test("coordinator: a static rejoin fences the instance's waiting join", () => {
  const fixture = new ShardFixture();
  const first = fixture.join({ instanceId: "one" });
  const second = fixture.join({ instanceId: "one" });
  expect(first.result?.code).toBe(ErrorCode.FENCED_INSTANCE_ID);
  fixture.advance(6_000);
  expect(second.result?.code).toBe(0);
  expect(fixture.members().length).toBe(1);
});

test("coordinator: a static rejoin before the assignment starts a rebalance", () => {
  const fixture = new ShardFixture();
  const first = fixture.join({ instanceId: "one" });
  const second = fixture.join({ instanceId: "two" });
  fixture.advance(6_000);
  const waiting = fixture.sync(second.result?.memberId ?? "", 1, {}, { instanceId: "two" });
  const again = fixture.join({ instanceId: "two" });
  expect(waiting.result?.code).toBe(ErrorCode.FENCED_INSTANCE_ID);
  expect(again.result).toBeNull();
  const other = fixture.join({ instanceId: "one", memberId: first.result?.memberId ?? "" });
  expect(again.result?.generation).toBe(2);
  expect(other.result?.generation).toBe(2);
});

test("coordinator: a static member that restarts with another protocol starts a rebalance", () => {
  const fixture = new ShardFixture();
  const both = [
    { name: "range", metadata: subscription("t") },
    { name: "sticky", metadata: subscription("t") },
  ];
  const first = fixture.join({ instanceId: "one", protocols: both });
  fixture.advance(3_000);
  const { memberId = "", generation = -1, protocol } = first.result ?? {};
  expect(protocol).toBe("range");
  fixture.sync(memberId, generation, {}, { instanceId: "one" });
  const again = fixture.join({ instanceId: "one", protocols: both.slice(1) }).result;
  expect(again).toMatchObject({ code: 0, generation: generation + 1, protocol: "sticky" });
});

test.each([
  [["t", "u", "v"], 1],
  [["t"], 1],
  [["?"], 1],
  [["u", "t"], 0],
])(
  "coordinator: a static member of t and u that restarts with %j causes %i rebalances",
  (topics, count) => {
    const fixture = new ShardFixture();
    const join = (...names: string[]) =>
      fixture.join({
        instanceId: "one",
        protocols: [{ name: "range", metadata: subscription(...names) }],
      });
    const first = join("t", "u");
    fixture.advance(3_000);
    const { memberId = "", generation = -1 } = first.result ?? {};
    fixture.sync(memberId, generation, {}, { instanceId: "one" });
    expect(join(...topics).result).toMatchObject({ code: 0, generation: generation + count });
  },
);

test("coordinator: a static member that misses a rebalance stays in the group", () => {
  const fixture = new ShardFixture();
  const options = { sessionTimeoutMs: 60_000, rebalanceTimeoutMs: 20_000 };
  const one = fixture.join({ instanceId: "one", ...options });
  const two = fixture.join({ instanceId: "two", ...options });
  fixture.advance(6_000);
  const first = one.result?.memberId ?? "";
  const second = two.result?.memberId ?? "";
  fixture.sync(first, 1, { [first]: "a", [second]: "b" }, { instanceId: "one" });
  fixture.sync(second, 1, {}, { instanceId: "two" });
  const again = fixture.join({ instanceId: "one", memberId: first, ...options });
  fixture.advance(20_000);
  expect(again.result?.generation).toBe(2);
  expect(again.result?.members.map((each) => each.memberId)).toEqual([first, second]);
});

test("coordinator: if only static members remain and none rejoins, the group waits for their sessions", () => {
  const fixture = new ShardFixture();
  const options = { sessionTimeoutMs: 60_000, rebalanceTimeoutMs: 10_000 };
  const one = fixture.join({ instanceId: "one", ...options });
  const dynamic = fixture.member(options);
  fixture.advance(6_000);
  const first = one.result?.memberId ?? "";
  fixture.sync(first, 1, {}, { instanceId: "one" });
  fixture.sync(dynamic.id, 1);
  expect(fixture.leave({ memberId: dynamic.id })).toEqual([0]);
  fixture.advance(30_000);
  expect(fixture.state()).toBe("PreparingRebalance");
  expect(fixture.members()).toEqual([first]);
  fixture.advance(40_000);
  expect(fixture.state()).toBe("Empty");
});

test("coordinator: a group that waits for static members does not check them in every tick", () => {
  const fixture = new ShardFixture({ initialRebalanceDelayMs: 0 });
  const options = { sessionTimeoutMs: 60_000, rebalanceTimeoutMs: 0 };
  const one = { instanceId: "one", ...options };
  const memberId = fixture.join(one).result?.memberId ?? "";
  const two = fixture.join({ instanceId: "two", ...options });
  fixture.join({ ...one, memberId });
  expect(fixture.leave({ memberId: two.result?.memberId ?? "" })).toEqual([0]);
  using set = spyOn(Deadlines.prototype, "set");
  fixture.advance(10_000);
  expect(set.mock.calls.length).toBeWithin(1, 12);
  expect(fixture.join({ ...one, memberId }).result?.code).toBe(ErrorCode.NONE);
});

test("coordinator: a join whose metadata cannot be stored leaves the group unchanged", () => {
  const fixture = new ShardFixture({ recordBytesMax: 2_000 });
  const { ids } = fixture.stable(1);
  const protocols = [{ name: "range", metadata: new Uint8Array(2_001) }];
  for (const member of [{}, { instanceId: "static" }, { memberId: ids[0] ?? "" }])
    expect(codeOf(fixture, { ...member, protocols })).toBe(ErrorCode.UNKNOWN_SERVER_ERROR);
  expect([fixture.state(), fixture.members()]).toEqual(["Stable", ids]);
});

test("coordinator: a static rejoin that makes the group too large rebalances instead of storing it", () => {
  const fixture = new ShardFixture({ recordBytesMax: 2_000, initialRebalanceDelayMs: 0 });
  const id = fixture.join({ instanceId: "one" }).result?.memberId ?? "";
  fixture.sync(id, 1, { [id]: "x".repeat(1_000) });
  const protocols = [{ name: "range", metadata: new Uint8Array(1_000) }];
  const rejoin = fixture.join({ instanceId: "one", protocols }).result;
  expect([rejoin?.generation, fixture.log.length]).toEqual([2, 1]);
  expect(fixture.sync(rejoin?.memberId ?? "", 2).result?.code).toBe(ErrorCode.NONE);
});

test("join: the protocol with the most votes wins, whatever the last member prefers", () => {
  const fixture = new ShardFixture();
  const members = [
    ["range", "sticky"],
    ["range", "sticky"],
    ["sticky", "range"],
  ].map((names) =>
    fixture.member({ protocols: names.map((name) => ({ name, metadata: subscription("t") })) }),
  );
  fixture.advance(10_000);
  expect(members.map(({ pending }) => pending.result?.protocol)).toEqual([
    "range",
    "range",
    "range",
  ]);
});

test.each([
  ["another topic", ["range"], "u"],
  ["an additional assignor", ["range", "sticky"], "t"],
])("join: a follower that rejoins with %s starts a rebalance", (_, names, topic) => {
  const fixture = new ShardFixture();
  const [, memberId = ""] = fixture.stable(2).ids;
  fixture.join({
    memberId,
    protocols: names.map((name) => ({ name, metadata: subscription(topic) })),
  });
  expect(fixture.state()).toBe("PreparingRebalance");
});
