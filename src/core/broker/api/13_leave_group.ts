// LeaveGroup (13), v0-5: removes members from a classic group. v3+ batches members and lets an
// administrator remove static members by instance id.
//
// Errors: coordinator errors, INVALID_GROUP_ID. Per member (top-level in v0-2): UNKNOWN_MEMBER_ID,
// FENCED_INSTANCE_ID.

import { elementAt } from "../../../base/arrays.ts";
import type {
  LeaveGroupRequest,
  LeaveGroupResponse,
} from "../../../../proto/kafka/13_leave_group.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import type { LeavingMember } from "../../coordinator/coordinator.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { truncateReason } from "../../coordinator/groups.ts";

const batchedMembersSince = 3;

function handle(broker: Broker, call: Call<LeaveGroupRequest, LeaveGroupResponse>): void {
  const { groupId, memberId, members } = call.request;
  const isBatched = call.version >= batchedMembersSince;
  const leaving: readonly LeavingMember[] = isBatched
    ? members.map((each) => ({
        memberId: each.memberId,
        instanceId: each.groupInstanceId,
        reason: truncateReason(each.reason),
      }))
    : [{ memberId, instanceId: null, reason: "" }];
  broker.groups.execute(
    groupId,
    (shard, operation) => shard.leave(operation, { groupId, members: leaving }),
    (code, result) => {
      const groupCode = result?.code ?? code;
      const codes = result?.codes ?? [];
      if (!isBatched)
        return broker.reply(call, {
          throttleTimeMs: 0,
          errorCode: groupCode === 0 ? elementAt(codes, 0) : groupCode,
          members: [],
        });
      const responses =
        groupCode !== ErrorCode.NONE
          ? []
          : leaving.map((each, at) => memberResponse(each, elementAt(codes, at)));
      broker.reply(call, { throttleTimeMs: 0, errorCode: groupCode, members: responses });
    },
    ownerOf(call),
  );
}

function memberResponse(
  member: LeavingMember,
  errorCode: number,
): LeaveGroupResponse["members"][number] {
  return { memberId: member.memberId, groupInstanceId: member.instanceId, errorCode };
}

export const leaveGroup = defineHandler<LeaveGroupRequest, LeaveGroupResponse>(
  "LeaveGroup",
  handle,
);
