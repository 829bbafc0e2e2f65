// What advances the epochs of a consumer group, and which requests they fence (KIP-848).

import { expect, spyOn, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { groupEpochMax, groupJoinEpochMax } from "../../../src/limits/limits.ts";
import { GroupWriter } from "../../../src/core/coordinator/consumer/group_writer.ts";
import type { ScriptedNode } from "../scripted.ts";
import { describe, heartbeat, heartbeatRequest, start } from "./consumer_group_requests.ts";
import { commit, idOf } from "./group_requests.ts";
import { begin } from "./transaction_requests.ts";

const owning = (node: ScriptedNode, ...partitions: number[]) => ({
  topicPartitions: [{ topicId: idOf(node, "t"), partitions }],
});

test("consumer epochs: the previous epoch is accepted only from a member that owns nothing revoked", () => {
  const node = start();
  const { memberEpoch } = heartbeat(node, "a");
  heartbeat(node, "b");
  // The client does not receive this response.
  expect(heartbeat(node, "a", owning(node, 0)).memberEpoch).toBe(memberEpoch + 1);
  for (const fields of [
    { memberEpoch },
    { memberEpoch, ...owning(node, 0, 1) },
    { memberEpoch: memberEpoch - 1, ...owning(node, 0) },
    { memberEpoch: memberEpoch + 2, ...owning(node, 0) },
  ])
    expect(heartbeat(node, "a", fields).errorCode).toBe(ErrorCode.FENCED_MEMBER_EPOCH);
  expect(heartbeat(node, "a", { memberEpoch, ...owning(node, 0) }).memberEpoch).toBe(
    memberEpoch + 1,
  );
});

test("consumer epochs: near the end of int32, members can stay or leave, but not join or change", () => {
  const node = start();
  for (const id of ["a", "b", "c"]) heartbeat(node, id);
  const opens = spyOn(GroupWriter, "open");
  heartbeat(node, "a");
  const writer = opens.mock.results.at(-1)?.value as GroupWriter;
  const { group } = writer;
  opens.mockRestore();
  group.epoch = groupJoinEpochMax;
  for (const id of ["a", "new"])
    expect(heartbeat(node, id, { subscribedTopicNames: ["u"] }).errorMessage).toContain(
      "delete the group",
    );
  expect(heartbeat(node, "a").errorCode).toBe(ErrorCode.NONE);
  group.epoch = groupEpochMax - 1;
  for (const id of ["b", "c"])
    expect(heartbeat(node, id, { memberEpoch: -1 }).errorCode).toBe(ErrorCode.NONE);
  expect(heartbeat(node, "a", { topicPartitions: [] }).memberEpoch).toBe(groupEpochMax);
  expect(heartbeat(node, "a", { memberEpoch: -1 }).errorCode).toBe(ErrorCode.NONE);
  const restarted = node.powerCut();
  expect(describe(restarted)?.groupEpoch).toBe(groupEpochMax);
  begin(restarted, "DeleteGroups", 2, { groupsNames: ["g"] })();
  expect(heartbeat(restarted, "a").errorCode).toBe(ErrorCode.NONE);
});

test("consumer epochs: a member that unsubscribes during a revocation must revoke the rest too", () => {
  const node = start();
  const { memberEpoch } = heartbeat(node, "a");
  for (const id of ["b", "a"]) heartbeat(node, id);
  expect(heartbeat(node, "a", { subscribedTopicNames: [] })).toMatchObject({
    memberEpoch,
    assignment: { topicPartitions: [] },
  });
  heartbeat(node, "a", owning(node, 0));
  expect(heartbeat(node, "b").assignment).toBeNull();
  heartbeat(node, "a", { topicPartitions: [] });
  expect(heartbeat(node, "b").assignment).toEqual(owning(node, 0, 1));
});

test("consumer epochs: a new assignor advances the epoch, but an invalid regex or a restart does not", () => {
  const node = start();
  const { memberEpoch } = heartbeat(node, "a");
  heartbeat(node, "a", { serverAssignor: "range" });
  expect(heartbeat(node, "a", { subscribedTopicRegex: "(" }).errorCode).toBe(
    ErrorCode.INVALID_REGULAR_EXPRESSION,
  );
  heartbeat(node, "b", { groupId: "other" });
  expect(describe(node.powerCut())).toMatchObject({
    groupEpoch: memberEpoch + 1,
    assignorName: "range",
  });
});

test("consumer epochs: offset requests of a member need its epoch, and a version that has one", () => {
  const node = start();
  const epoch = heartbeat(node, "a").memberEpoch;
  const member = { memberId: "a", generationIdOrMemberEpoch: epoch };
  expect([8, 9].map((version) => commit(node, version, 1, member))).toEqual([
    ErrorCode.UNSUPPORTED_VERSION,
    0,
  ]);
  for (const [memberId, memberEpoch, code] of [
    ["a", epoch, ErrorCode.NONE],
    ["a", epoch - 1, ErrorCode.STALE_MEMBER_EPOCH],
    ["b", epoch, ErrorCode.UNKNOWN_MEMBER_ID],
  ] as const) {
    const { groups } = begin(node, "OffsetFetch", 9, {
      groups: [{ groupId: "g", memberId, memberEpoch }],
    })();
    expect(groups[0]?.errorCode).toBe(code);
  }
});

test.each([
  ["after a static leave accepts", true, ErrorCode.NONE],
  ["without a leave rejects", false, ErrorCode.STALE_MEMBER_EPOCH],
])("consumer epochs: a rejoin %s a commit from before the assignment", (_, leaves, code) => {
  const node = start();
  const instanceId = "static";
  const epoch = heartbeat(node, "a", { instanceId }).memberEpoch;
  if (leaves) heartbeat(node, "a", { instanceId, memberEpoch: -2 });
  expect(heartbeat(node, "a", { ...heartbeatRequest("a", 0), instanceId }).memberEpoch).toBe(epoch);
  expect(commit(node, 9, 1, { memberId: "a", generationIdOrMemberEpoch: epoch - 1 })).toBe(code);
});
