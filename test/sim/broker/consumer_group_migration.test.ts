// Classic members in a consumer group, and classic groups that cannot be upgraded (KIP-848).

import { expect, test } from "bun:test";
import { ConsumerProtocolAssignment } from "../../../proto/records/consumer_protocol.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { decodeVersioned, encodeVersioned } from "../../../src/wire/codec.ts";
import type { ScriptedNode } from "../scripted.ts";
import { describe, heartbeat, joinClassic, memberIds, start } from "./consumer_group_requests.ts";
import { commit, joinRequest, subscription } from "./group_requests.ts";
import { begin } from "./transaction_requests.ts";

type Classic = ReturnType<typeof joinClassic>;
const malformed = { protocols: [{ name: "range", metadata: Uint8Array.of(0) }] };

const beat = (node: ScriptedNode, member: Classic) =>
  begin(node, "Heartbeat", 4, member)().errorCode;
const joinCode = (node: ScriptedNode, fields = {}) =>
  begin(node, "JoinGroup", 3, joinRequest(fields))().errorCode;

test("migration: a classic member is asked to rejoin only once its partitions are free", () => {
  const node = start();
  heartbeat(node, "a");
  const classic = joinClassic(node);
  const topicPartitions = heartbeat(node, "a").assignment?.topicPartitions ?? [];
  expect(beat(node, classic)).toBe(ErrorCode.NONE);
  heartbeat(node, "a", { topicPartitions });
  expect(beat(node, classic)).toBe(ErrorCode.REBALANCE_IN_PROGRESS);
  const { assignment } = begin(node, "SyncGroup", 4, joinClassic(node, classic))();
  expect(decodeVersioned(ConsumerProtocolAssignment, assignment)).toMatchObject({
    assignedPartitions: [{ topic: "t", partitions: [1] }],
  });
  expect([beat(node, classic), describe(node)?.groupState]).toEqual([ErrorCode.NONE, "Stable"]);
  expect(begin(node, "ListGroups", 5, {})().groups).toEqual([
    { groupId: "g", groupType: "consumer", protocolType: "consumer", groupState: "Stable" },
  ]);
});

test("migration: a restarted static member cannot commit with a generation before its assignment", () => {
  const node = start();
  heartbeat(node, "a", { subscribedTopicNames: ["other"] });
  const join = () => begin(node, "JoinGroup", 5, joinRequest({ groupInstanceId: "static" }))();
  join();
  const { memberId, generationId } = join();
  expect(
    [generationId, generationId - 1].map((generationIdOrMemberEpoch) =>
      commit(node, 9, 1, { memberId, generationIdOrMemberEpoch }),
    ),
  ).toEqual([ErrorCode.NONE, ErrorCode.ILLEGAL_GENERATION]);
});

test("migration: heartbeats extend a classic member's session, but not its rebalance timeout", () => {
  const node = start();
  const classic = joinClassic(node);
  heartbeat(node, "a");
  expect(begin(node, "SyncGroup", 4, classic)().errorCode).toBe(ErrorCode.REBALANCE_IN_PROGRESS);
  for (let i = 0; i < 3; i += 1) {
    expect(beat(node, classic)).toBe(ErrorCode.REBALANCE_IN_PROGRESS);
    node.tick(7000);
  }
  expect([beat(node, classic), memberIds(node)]).toEqual([ErrorCode.UNKNOWN_MEMBER_ID, ["a"]]);
});

test("migration: SyncGroup validates the member, its generation and its protocol", () => {
  const node = start();
  heartbeat(node, "a");
  const classic = joinClassic(node);
  for (const [fields, code] of [
    [{ memberId: "a" }, ErrorCode.UNKNOWN_MEMBER_ID],
    [{ generationId: 1 }, ErrorCode.ILLEGAL_GENERATION],
    [{ protocolName: "sticky" }, ErrorCode.INCONSISTENT_GROUP_PROTOCOL],
    [{ protocolType: "connect" }, ErrorCode.INCONSISTENT_GROUP_PROTOCOL],
  ] as const)
    expect(
      begin(node, "SyncGroup", 5, {
        ...classic,
        protocolType: "consumer",
        protocolName: "range",
        ...fields,
      })().errorCode,
    ).toBe(code);
});

test("migration: a classic member needs a shared assignor, a valid subscription and a free place", () => {
  const node = start({ "group.consumer.max.size": "3" });
  heartbeat(node, "a");
  joinClassic(node);
  for (const fields of [
    malformed,
    { protocolType: "connect" },
    { protocols: [{ name: "sticky", metadata: subscription }] },
  ])
    expect(joinCode(node, fields)).toBe(ErrorCode.INCONSISTENT_GROUP_PROTOCOL);
  expect([joinCode(node), joinCode(node)]).toEqual([
    ErrorCode.NONE,
    ErrorCode.GROUP_MAX_SIZE_REACHED,
  ]);
});

test("migration: LeaveGroup removes members of both protocols in one epoch", () => {
  const node = start();
  for (const id of ["a", "b"]) heartbeat(node, id, { instanceId: `static-${id}` });
  const { memberId, generationId } = joinClassic(node);
  const members = [
    { memberId },
    { groupInstanceId: "static-a" },
    { memberId: "x", groupInstanceId: "static-b" },
    { memberId: "x" },
  ];
  const response = begin(node, "LeaveGroup", 5, { groupId: "g", members })();
  expect(response.members.map(({ errorCode }) => errorCode)).toEqual([
    0,
    0,
    ErrorCode.FENCED_INSTANCE_ID,
    ErrorCode.UNKNOWN_MEMBER_ID,
  ]);
  expect([memberIds(node), describe(node)?.groupEpoch]).toEqual([["b"], generationId + 1]);
});

const assignmentWith = (userData: Uint8Array | null) =>
  encodeVersioned(ConsumerProtocolAssignment, 0, { assignedPartitions: [], userData });

test.each([
  ["not consumers", { protocolType: "connect" }, assignmentWith(null)],
  ["subscription is malformed", malformed, assignmentWith(null)],
  ["assignment is malformed", {}, Uint8Array.of(7)],
  ["custom data", {}, assignmentWith(Uint8Array.of(1))],
])(
  "migration: a rejected upgrade leaves the classic group stable (%s)",
  (reason, fields, assignment) => {
    const node = start();
    const { memberId, generationId } = begin(node, "JoinGroup", 3, joinRequest(fields))();
    begin(node, "SyncGroup", 3, {
      groupId: "g",
      memberId,
      generationId,
      assignments: [{ memberId, assignment }],
    })();
    const { errorCode, errorMessage } = heartbeat(node, "a");
    expect(errorCode).toBe(ErrorCode.GROUP_ID_NOT_FOUND);
    expect(errorMessage).toContain(reason);
    expect(node.node.broker.groups.summaries()).toEqual([
      { type: "classic", state: "Stable", members: 1 },
    ]);
  },
);
