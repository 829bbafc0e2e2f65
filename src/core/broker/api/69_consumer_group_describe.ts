// ConsumerGroupDescribe (69), v0-1: the epochs of consumer groups, and their members' current and
// target assignments. A repeated group is returned once.
//
// Errors per group: coordinator errors, INVALID_GROUP_ID, GROUP_ID_NOT_FOUND (also for a classic
// group, which makes clients fall back to DescribeGroups).

import type {
  ConsumerGroupDescribeRequest as Request,
  ConsumerGroupDescribeResponse as Response,
} from "../../../../proto/kafka/69_consumer_group_describe.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Call } from "../../../base/node_contract.ts";
import { countdown, truncateGroupId } from "../../coordinator/groups.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { allOperations, operationsOmitted } from "./15_describe_groups.ts";

function handle(broker: Broker, call: Call<Request, Response>): void {
  const ids = [...new Set(call.request.groupIds)];
  const groups = ids.map((groupId) => emptyGroup(groupId, ErrorCode.INVALID_GROUP_ID));
  const authorizedOperations = call.request.includeAuthorizedOperations
    ? allOperations
    : operationsOmitted;
  const finishOne = countdown(ids.length, () => broker.reply(call, { throttleTimeMs: 0, groups }));
  for (const [at, groupId] of ids.entries()) {
    if (groupId === "") {
      finishOne();
      continue;
    }
    broker.groups.execute(
      groupId,
      (shard) => shard.describeConsumerGroup(groupId),
      (code, group) => {
        if (group !== null)
          groups[at] = { ...emptyGroup(groupId, code), ...group, authorizedOperations };
        else
          groups[at] = emptyGroup(
            groupId,
            code === ErrorCode.NONE ? ErrorCode.GROUP_ID_NOT_FOUND : code,
          );
        finishOne();
      },
    );
  }
}

function emptyGroup(groupId: string, errorCode: number): Response["groups"][number] {
  const isMissing = errorCode === ErrorCode.GROUP_ID_NOT_FOUND;
  return {
    errorCode,
    errorMessage: isMissing ? `Group ${truncateGroupId(groupId)} not found.` : null,
    groupId,
    groupState: "",
    groupEpoch: 0,
    assignmentEpoch: 0,
    assignorName: "",
    members: [],
    authorizedOperations: operationsOmitted,
  };
}

export const consumerGroupDescribe = defineHandler<Request, Response>(
  "ConsumerGroupDescribe",
  handle,
);
