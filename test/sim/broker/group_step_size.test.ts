// One client's groups can neither make one step large nor delay the groups of other clients.

import { expect, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { noTopicId } from "../../../src/base/ids.ts";
import {
  classicGroupBytesMax,
  consumerGroupBytesMax,
  groupPartitionsMax,
  groupTopicsMax,
  joinProtocolsMax,
} from "../../../src/limits/limits.ts";
import { assignmentOf } from "../../../src/wire/assignment.ts";
import { assignmentTo, Coordinator, namesOf, sessionMs, subscriptionTo } from "./group_fixture.ts";

test("group step size: members that expire together bump the epoch once", () => {
  const shard = new Coordinator();
  for (const id of namesOf(100)) shard.beat(id);
  const epoch = shard.epochOf("g");
  shard.advance(sessionMs);
  expect(shard.shard.membershipOf("g")).toMatchObject({ epoch: epoch + 1, memberCount: 0 });
});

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
  shard.advance(100);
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
