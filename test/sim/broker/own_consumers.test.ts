// What the coordinator does for Pyralog's own consumers only (ADR 205): where a new group starts,
// how long its offsets last, and when it takes a member for crashed. The topic "t" has two partitions.

import { expect, setDefaultTimeout, test } from "bun:test";
import type { ConsumerGroupHeartbeatResponse } from "../../../proto/kafka/68_consumer_group_heartbeat.ts";
import type { OffsetFetchResponse } from "../../../proto/kafka/09_offset_fetch.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import type { ScriptedNode } from "../scripted.ts";
import { create, produce } from "./admin_requests.ts";
import {
  describe,
  heartbeat,
  heartbeatRequest,
  memberIds,
  start,
} from "./consumer_group_requests.ts";
import { deleteTopic } from "./coordinator_faults.ts";
import { commit, committedOffset, longMs, roundTrip, send } from "./group_requests.ts";

setDefaultTimeout(longMs);

const shortRetention = {
  "offsets.retention.minutes": "1",
  "offsets.retention.check.interval.ms": "1000",
};

/** Returns the fields of the member's commits. */
function join(node: ScriptedNode, memberId: string, fields: object = { isOwnClient: true }) {
  return { memberId, generationIdOrMemberEpoch: heartbeat(node, memberId, fields).memberEpoch };
}

function leave(node: ScriptedNode, memberId: string): void {
  heartbeat(node, memberId, { memberEpoch: -1 });
}

function outlastOffsetsRetention(node: ScriptedNode, periods = 1): void {
  for (let i = 0; i <= 2 * periods; i += 1) node.tick(31_000);
}

function trim(node: ScriptedNode, partitionIndex: number, offset: number): void {
  const topics = [{ name: "t", partitions: [{ partitionIndex, offset }] }];
  send(node, "DeleteRecords", 2, { topics, timeoutMs: 10_000 });
}

const offsetsOf = (node: ScriptedNode) => [0, 1].map((at) => committedOffset(node, "g", "t", at));

function listedTopics(node: ScriptedNode) {
  return roundTrip<OffsetFetchResponse>(node, "OffsetFetch", 7, {
    groupId: "g",
    topics: null,
    groups: [],
    requireStable: false,
  }).topics;
}

test("own consumers: only the first start of a topic is stored", () => {
  const node = start();
  const first = { ...join(node, "a"), isStart: true };
  expect(commit(node, 9, 5, first)).toBe(ErrorCode.NONE);
  const second = { ...join(node, "b"), isStart: true };
  for (const partition of [0, 1])
    expect(commit(node, 9, 9, { ...second, partition })).toBe(ErrorCode.NONE);
  expect(offsetsOf(node)).toEqual([5, -1]);
});

test("own consumers: no start is stored for a topic that the group has waited for", () => {
  let node = start();
  const fields = { isOwnClient: true, subscribedTopicNames: ["t", "late"] };
  join(node, "a", fields);
  leave(node, "a");
  expect(listedTopics(node)).toEqual([]);
  create(node, [{ name: "late" }]);
  node = node.powerCut();
  const member = { ...join(node, "b", fields), isStart: true };
  for (const topic of ["t", "late"])
    expect(commit(node, 9, 5, { ...member, topic })).toBe(ErrorCode.NONE);
  expect([committedOffset(node), committedOffset(node, "g", "late")]).toEqual([5, -1]);
});

test("own consumers: no start is stored for a topic that was created again, for one period", () => {
  let node = start(shortRetention);
  const first = join(node, "a");
  for (const partition of [0, 1]) commit(node, 9, 1, { ...first, partition });
  leave(node, "a");
  deleteTopic(node.cluster);
  expect(listedTopics(node)).toEqual([]);
  create(node, [{ name: "t" }]);
  node = node.powerCut();
  expect(commit(node, 9, 5, { ...join(node, "b"), isStart: true })).toBe(ErrorCode.NONE);
  expect([committedOffset(node), listedTopics(node)]).toEqual([-1, []]);
  leave(node, "b");
  outlastOffsetsRetention(node);
  expect(
    roundTrip<object>(node, "ListGroups", 4, { statesFilter: [], typesFilter: [] }),
  ).toMatchObject({ groups: [] });
});

test("own consumers: an offset that shows a gap lasts for ten periods", () => {
  const node = start(shortRetention);
  produce(node, "t", 0, 5);
  commit(node, 9, 2, join(node, "a"));
  leave(node, "a");
  trim(node, 0, 4);
  outlastOffsetsRetention(node, 9);
  expect(committedOffset(node)).toBe(2);
  outlastOffsetsRetention(node);
  expect(committedOffset(node)).toBe(-1);
});

test("own consumers: offsets last until retention has passed all of them", () => {
  let node = start(shortRetention);
  for (const partition of [0, 1]) produce(node, "t", partition, 5);
  const member = join(node, "a");
  // The next coordinator gets the commit before any heartbeat.
  node = node.powerCut();
  for (const partition of [0, 1]) commit(node, 9, 2, { ...member, partition });
  leave(node, "a");
  expect(commit(node, 9, 3, { partition: 1 })).toBe(ErrorCode.NONE);
  node = node.powerCut();
  trim(node, 0, 4);
  trim(node, 1, 3);
  outlastOffsetsRetention(node, 10);
  expect(offsetsOf(node)).toEqual([2, 3]);
  trim(node, 1, 4);
  outlastOffsetsRetention(node);
  expect(offsetsOf(node)).toEqual([-1, -1]);
});

test("own consumers: offsets expire once a Kafka client has taken over the group", () => {
  const node = start(shortRetention);
  commit(node, 9, 1, join(node, "a"));
  leave(node, "a");
  expect(commit(node, 9, 2, join(node, "b", {}))).toBe(ErrorCode.NONE);
  leave(node, "b");
  outlastOffsetsRetention(node);
  expect(committedOffset(node)).toBe(-1);
});

/** Like `heartbeat`, on a connection of the member's own. */
function beat(node: ScriptedNode, memberId: string, connection: number, isOwnClient = true) {
  const epoch = describe(node)?.members.find((each) => each.memberId === memberId)?.memberEpoch;
  const request = { ...heartbeatRequest(memberId, epoch ?? 0), isOwnClient };
  return node.request<ConsumerGroupHeartbeatResponse>(
    "ConsumerGroupHeartbeat",
    1,
    request,
    connection,
  );
}

test("own consumers: a member whose connection has closed is removed, and the others learn of it soon", () => {
  const node = start();
  beat(node, "crashed", 7);
  expect(beat(node, "other", 8)?.heartbeatIntervalMs).toBe(5000);
  node.disconnect(7);
  node.tick(5900);
  expect([beat(node, "other", 8)?.heartbeatIntervalMs, memberIds(node)]).toEqual([
    1000,
    ["crashed", "other"],
  ]);
  node.tick(200);
  expect(memberIds(node)).toEqual(["other"]);
  expect(beat(node, "other", 8)?.assignment?.topicPartitions[0]?.partitions).toHaveLength(2);
  node.tick(6000);
  expect(beat(node, "other", 8)?.heartbeatIntervalMs).toBe(5000);
});

test("own consumers: every other member keeps its session timeout", () => {
  const node = start();
  const members = ["frozen", "kafka", "moved first", "reconnected"];
  for (const [i, id] of members.entries()) beat(node, id, 10 + i, id !== "kafka");
  beat(node, "moved first", 20);
  for (const connection of [11, 12, 13]) node.disconnect(connection);
  node.tick(5000);
  beat(node, "reconnected", 21);
  node.tick(39_000);
  expect(memberIds(node)?.toSorted()).toEqual(members);
  node.tick(2000);
  expect(memberIds(node)).toEqual(["reconnected"]);
});

test("own consumers: a member keeps its place if its coordinator fails after its connection", () => {
  let node = start();
  beat(node, "a", 7);
  node.disconnect(7);
  node = node.powerCut();
  expect(memberIds(node)).toEqual(["a"]);
  node.tick(30_000);
  expect(memberIds(node)).toEqual(["a"]);
});

test("own consumers: a member that has left is not removed again when its connection closes", () => {
  const node = start();
  for (const id of ["a", "b"]) beat(node, id, 7);
  leave(node, "a");
  node.disconnect(7);
  leave(node, "b");
  beat(node, "b", 8);
  node.tick(10_000);
  expect(memberIds(node)).toEqual(["b"]);
});
