// One client's groups can neither make one step large nor delay the groups of other clients.

import { expect, test } from "bun:test";
import type { JoinGroupResponse } from "../../proto/kafka/11_join_group.ts";
import type { DescribeGroupsResponse } from "../../proto/kafka/15_describe_groups.ts";
import { elementAt } from "../../src/base/arrays.ts";
import { ErrorCode } from "../../src/base/error_code.ts";
import { noTopicId } from "../../src/base/ids.ts";
import {
  classicGroupBytesMax,
  consumerGroupBytesMax,
  groupPartitionsMax,
  groupTopicsMax,
  joinProtocolsMax,
  parkedBatchesMax,
} from "../../src/limits/limits.ts";
import { immediateResultBytesMax } from "../../src/core/coordinator/runtime/runtime.ts";
import { assignmentOf } from "../../src/wire/assignment.ts";
import type { ScriptedNode } from "../sim/scripted.ts";
import { heartbeatRequest, start } from "./consumer_group_requests.ts";
import { assignmentTo, Coordinator, namesOf, sessionMs, subscriptionTo } from "./group_fixture.ts";
import {
  commitRequest,
  joinRequest,
  restart,
  roundTrip,
  sendAs,
  syncRequest,
} from "./group_requests.ts";

test.each(["ticks", "a disconnect"])(
  "group step size: a request for many large groups continues in later steps (%s)",
  (end) => {
    const node = start();
    const groups = namesOf(12);
    const assignment = new Uint8Array(immediateResultBytesMax / 4);
    for (const groupId of groups) {
      const join = joinRequest({ groupId, groupInstanceId: "i" });
      const member = roundTrip<JoinGroupResponse>(node, "JoinGroup", 9, join);
      const { memberId, generationId } = member;
      const request = syncRequest(memberId, generationId, [{ memberId, assignment }], { groupId });
      roundTrip(node, "SyncGroup", 5, request);
    }
    node.cluster.tick(200, 10);
    expect(node.node.broker.isBusy).toBe(false);
    const request = { groups, includeAuthorizedOperations: false };
    const call = sendAs(node, "mallory", "DescribeGroups", 3, request);
    const codes = () =>
      node.responseTo<DescribeGroupsResponse>(call)?.groups.map(({ errorCode }) => errorCode);
    expect([codes(), node.node.broker.isBusy]).toEqual([undefined, true]);
    if (end === "ticks") node.cluster.tick(200, 10);
    else node.step({ kind: "closed", connection: call.connection });
    const last = end === "ticks" ? ErrorCode.NONE : ErrorCode.COORDINATOR_LOAD_IN_PROGRESS;
    expect([codes()?.[0], codes()?.[11]]).toEqual([ErrorCode.NONE, last]);
    expect(node.node.broker.pendingResults.bytesOf(call)).toBe(0);
  },
);

test("group step size: one owner cannot queue more batches than a shard's partition accepts", () => {
  const node = start();
  const commit = (user: string) =>
    node.responseTo(
      sendAs(node, user, "OffsetCommit", 9, commitRequest(node, 9, 1, { groupId: user })),
    );
  commit("mallory");
  node.autoSync = false;
  let queued = 0;
  while (queued < parkedBatchesMax && commit("mallory") === undefined) queued += 1;
  expect([queued, commit("alice")]).toEqual([parkedBatchesMax / 2, undefined]);
});

test("group step size: members that expire together bump the epoch once", () => {
  const shard = new Coordinator();
  for (const id of namesOf(100)) shard.beat(id);
  const epoch = shard.epochOf("g");
  shard.advance(sessionMs);
  expect(shard.shard.membershipOf("g")).toMatchObject({ epoch: epoch + 1, memberCount: 0 });
});

test.each(["classic", "consumer"])(
  "group step size: an owner's large groups expire over several ticks, without delaying others (%s)",
  (protocol) => {
    const shard = new Coordinator();
    const join = (groupId: string, bytes: number) => {
      const protocols = [{ name: "p", metadata: new Uint8Array(bytes) }];
      if (protocol === "consumer") shard.beat("a", { groupId, rackId: "r".repeat(bytes / 2) });
      else shard.join({ groupId, protocols, requiresMemberId: false, sessionTimeoutMs: sessionMs });
    };
    const large = namesOf(5);
    for (const groupId of large) join(groupId, 2_000_000);
    shard.owner = "User:alice";
    join("small", 2);
    const count = (ids: string[]) =>
      ids.filter((id) => shard.shard.membershipOf(id).memberCount > 0).length;
    shard.advance(sessionMs);
    expect([count(large), count(["small"])]).toEqual([4, 0]);
    shard.advance(1000);
    expect(count(large)).toBe(0);
  },
);

test("group step size: a KIP-848 group has limits on its topics, partitions and size", () => {
  const shard = new Coordinator({ t: 1, wide: groupPartitionsMax + 1 });
  shard.checked = false;
  const join = (groupId: string, id: string, subscribedTopicNames: string[]) =>
    shard.beat(id, { groupId, subscribedTopicNames }).errorCode;
  expect(join("names", "a", namesOf(groupTopicsMax))).toBe(0);
  expect([join("names", "b", ["t"]), join("names", "b", ["n0"])]).toEqual([
    ErrorCode.GROUP_MAX_SIZE_REACHED,
    0,
  ]);

  join("wide", "a", ["wide"]);
  shard.advance(5000);
  expect(shard.shard.describeConsumerGroup("wide")?.groupState).toBe("Assigning");

  const name = "x".repeat(1_000_000);
  const codes = namesOf(25).map((id) => join("large", id, [name]));
  expect(codes.indexOf(ErrorCode.GROUP_MAX_SIZE_REACHED)).toBe(
    Math.floor(consumerGroupBytesMax / 3e6),
  );
  shard.shard.invariants();
});

test("group step size: a classic group has limits on its size and its members' protocols", () => {
  const shard = new Coordinator();
  const join = (protocols: { name: string; metadata: Uint8Array }[]) =>
    shard.join({ protocols, protocolType: "x", requiresMemberId: false }).result?.code;
  const many = namesOf(joinProtocolsMax + 1).map((name) => ({ name, metadata: new Uint8Array() }));
  expect(join(many)).toBe(ErrorCode.INCONSISTENT_GROUP_PROTOCOL);
  const large = [{ name: "p", metadata: new Uint8Array(classicGroupBytesMax / 4 - 1000) }];
  expect(
    namesOf(5)
      .map(() => join(large))
      .indexOf(ErrorCode.GROUP_MAX_SIZE_REACHED),
  ).toBe(4);
});

test("group step size: a classic member of a KIP-848 group cannot choose a very long ID", () => {
  const shard = new Coordinator();
  shard.beat("a");
  const { result } = shard.join({ memberId: "x".repeat(2000), protocols: subscriptionTo(["t"]) });
  expect(result?.code).toBe(ErrorCode.UNKNOWN_MEMBER_ID);
});

test("group step size: a load parses the subscriptions of large groups over several ticks", () => {
  const shard = new Coordinator();
  const ids = namesOf(3);
  for (const id of ids) shard.loadClassic(id, 100, ["x".repeat(20_000)], new Uint8Array());
  shard.reload();
  const known = () => ids.filter((id) => !shard.shard.membershipOf(id).isSubscribedTo("t")).length;
  expect(known()).toBe(1);
  shard.advance(500);
  expect(known()).toBe(3);
});

test("group step size: an owner's timers rest after they have parsed many topic names", () => {
  const shard = new Coordinator();
  const ids = namesOf(3);
  for (const id of ids) shard.loadClassic(id, 1, namesOf(10_000), new Uint8Array());
  shard.reload();
  const known = () => ids.filter((id) => !shard.shard.membershipOf(id).isSubscribedTo("t")).length;
  const counts = [known()];
  for (let i = 0; i < 30; i += 1) {
    shard.advance(10);
    counts.push(known());
  }
  const ticksWith = (count: number) => counts.filter((each) => each === count).length;
  expect(Math.min(ticksWith(1), ticksWith(2), ticksWith(3))).toBeGreaterThan(4);
});

test("group step size: one owner's regexes do not delay another's, and are charged to it after a load", () => {
  const shard = new Coordinator(Object.fromEntries(namesOf(1000).map((name) => [name, 1])));
  const byRegex = (groupId: string, subscribedTopicRegex: string) =>
    shard.beat("a", { groupId, subscribedTopicNames: [], subscribedTopicRegex });
  const ids = namesOf(20);
  for (const id of ids) byRegex(id, `n.*|${id}`);
  shard.reload();
  for (const id of ids) byRegex(id, `n.*|${id}`);
  shard.owner = "User:alice";
  byRegex("small", "n1");
  shard.advance(300);
  const isResolved = (id: string) => shard.shard.membershipOf(id).isSubscribedTo("n1");
  expect([isResolved("small"), ids.filter(isResolved).length < 4]).toEqual([true, true]);
  expect(shard.pool.holders().filter(({ owner }) => owner.startsWith("id:"))).toEqual([]);
});

test("group step size: deleting topics scans the groups over several ticks", () => {
  const shard = new Coordinator();
  shard.checked = false;
  const ids = namesOf(2000);
  for (const groupId of ids) shard.commit(1, { groupId });
  shard.shard.deletedTopics.startScan({ names: new Set(["t"]), ids: new Set([noTopicId]) });
  shard.tick();
  const remaining = () => shard.shard.byId.size;
  expect(remaining()).toBeWithin(1000, 2000);
  shard.advance(3000);
  expect(remaining()).toBe(0);
});

test("group step size: a scan for deleted topics visits few long group IDs per tick", () => {
  const shard = new Coordinator();
  shard.checked = false;
  for (const groupId of namesOf(200, "g".repeat(30_000))) shard.commit(1, { groupId });
  const { deletedTopics } = shard.shard;
  deletedTopics.startScan({ names: new Set(["other"]), ids: new Set([noTopicId]) });
  shard.tick();
  expect(deletedTopics.isScanning).toBe(true);
  shard.advance(300);
  expect(deletedTopics.isScanning).toBe(false);
});

test("group step size: an assignment that is too large to describe counts as empty", () => {
  const lengthOf = (topic: string, count: number) =>
    assignmentOf(assignmentTo(topic, count)).length;
  expect([
    lengthOf("t", 2),
    lengthOf("t", groupPartitionsMax + 1),
    lengthOf("t".repeat(300), 2),
  ]).toEqual([2, 0, 0]);
});

test.each(["classic", "consumer"])(
  "group step size: the timers of an inherited group do not postpone those of another client (%s)",
  (protocol) => {
    const before = start({ "offsets.topic.num.partitions": "2" });
    // Once "short" expires, the join phase of the other member times out in every tick.
    const member = (groupInstanceId: string, sessionTimeoutMs: number, bytes: number) =>
      joinRequest({
        ...{ groupId: "l", groupInstanceId, sessionTimeoutMs, rebalanceTimeoutMs: 0 },
        ...{ protocolType: "p", protocols: [{ name: "range", metadata: new Uint8Array(bytes) }] },
      });
    const joinAll = (groupId: string, protocolType: string, requests: object[]) => {
      let joined: JoinGroupResponse[] = [];
      for (const request of requests) {
        const calls = [
          request,
          ...joined.map(({ memberId }) => ({ ...requests[0], memberId })),
        ].map((each) => sendAs(before, groupId, "JoinGroup", 9, each));
        joined = calls.map((call) => before.responseTo(call) as JoinGroupResponse);
      }
      const { leader, generationId } = elementAt(joined, 0);
      const request = syncRequest(leader, generationId, [], { groupId, protocolType });
      sendAs(before, groupId, "SyncGroup", 5, request);
      return { groupId, memberId: leader, generationId, groupInstanceId: null };
    };
    joinAll("l", "p", [member("long", 600_000, 2_000_000), member("short", 6000, 0)]);

    const statics = ["a", "b"].map((groupInstanceId) =>
      joinRequest({ groupInstanceId, sessionTimeoutMs: sessionMs }),
    );
    const classic = protocol === "classic" ? joinAll("g", "consumer", statics) : null;
    const beat = (node: ScriptedNode, id: string) =>
      classic === null
        ? sendAs(node, "g", "ConsumerGroupHeartbeat", 1, heartbeatRequest(id, 0))
        : sendAs(node, "g", "Heartbeat", 4, classic);
    for (const id of ["b", "a", "a"]) beat(before, id);

    const node = restart(before);
    for (let i = 0; i < 5; i += 1) {
      beat(node, "a");
      node.cluster.tick(10_000, 200);
    }
    const summaries = node.node.broker.groups.summaries();
    expect(summaries.map(({ members }) => members)).toEqual([1, 1]);
  },
);
