// DescribeGroups (15), v0-6: the state and members of classic groups. The protocol and
// subscriptions are included only for a stable group. An unknown group has state "Dead". A repeated
// group is returned once, because member metadata may be large.
//
// Errors per group: coordinator errors, GROUP_ID_NOT_FOUND (v6+).

import type {
  DescribeGroupsRequest,
  DescribeGroupsResponse,
} from "../../../../proto/kafka/15_describe_groups.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import type { DescribedGroup } from "../../coordinator/coordinator.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { countdown, truncateGroupId } from "../../coordinator/groups.ts";
import { operationsNotRequested } from "./admin.ts";

const notFoundSince = 6;

type DescribeCall = Call<DescribeGroupsRequest, DescribeGroupsResponse>;
type GroupResponse = DescribeGroupsResponse["groups"][number];

function handle(broker: Broker, call: DescribeCall): void {
  const ids = [...new Set(call.request.groups)];
  const groups = new Array<GroupResponse>(ids.length);
  const finishOne = countdown(ids.length, () => broker.reply(call, { throttleTimeMs: 0, groups }));
  for (const [at, groupId] of ids.entries()) {
    const denial = broker.access.check(call, "Group", groupId);
    if (denial !== null) {
      groups[at] = deadGroup(groupId, denial.code, null);
      finishOne();
      continue;
    }
    broker.groups.execute(
      groupId,
      (shard) => ({ group: shard.describe(groupId) }),
      (code, result) => {
        const group =
          result === null
            ? deadGroup(groupId, code, null)
            : groupResponse(call, groupId, result.group);
        groups[at] =
          call.request.includeAuthorizedOperations && group.errorCode === ErrorCode.NONE
            ? {
                ...group,
                authorizedOperations: broker.access.authorizedOperations(call, "Group", groupId),
              }
            : group;
        finishOne();
      },
      call,
    );
  }
}

function groupResponse(
  call: DescribeCall,
  groupId: string,
  group: DescribedGroup | null,
): GroupResponse {
  if (group === null) {
    if (call.version < notFoundSince) return deadGroup(groupId, ErrorCode.NONE, null);
    return deadGroup(
      groupId,
      ErrorCode.GROUP_ID_NOT_FOUND,
      `Group ${truncateGroupId(groupId)} not found.`,
    );
  }
  return {
    errorCode: ErrorCode.NONE,
    errorMessage: null,
    groupId,
    groupState: group.state,
    protocolType: group.protocolType,
    protocolData: group.protocol,
    members: group.members.map((member) => ({
      memberId: member.memberId,
      groupInstanceId: member.instanceId,
      clientId: member.clientId,
      clientHost: member.clientHost,
      memberMetadata: member.metadata,
      memberAssignment: member.assignment,
    })),
    authorizedOperations: operationsNotRequested,
  };
}

function deadGroup(groupId: string, errorCode: number, errorMessage: string | null): GroupResponse {
  // Kafka returns an empty state with a coordinator error.
  const groupState =
    errorCode === ErrorCode.NONE || errorCode === ErrorCode.GROUP_ID_NOT_FOUND ? "Dead" : "";
  return {
    errorCode,
    errorMessage,
    groupId,
    groupState,
    protocolType: "",
    protocolData: "",
    members: [],
    authorizedOperations: operationsNotRequested,
  };
}

export const describeGroups = defineHandler<DescribeGroupsRequest, DescribeGroupsResponse>(
  "DescribeGroups",
  handle,
);
