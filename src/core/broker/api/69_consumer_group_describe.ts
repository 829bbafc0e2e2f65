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
import type { Call } from "../../../contracts/host/node_contract.ts";
import type { Shard } from "../../coordinator/coordinator.ts";
import { countdown, truncateGroupId } from "../../coordinator/groups.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { operationsNotRequested } from "./admin.ts";

interface Assigned {
  readonly topicPartitions: readonly { readonly topicName: string }[];
}
type Member = { readonly assignment: Assigned; readonly targetAssignment?: Assigned };
type Group<M> = Omit<Response["groups"][number], "members"> & { readonly members: readonly M[] };

function handle(broker: Broker, call: Call<Request, Response>): void {
  describeEach(broker, call, (shard, groupId) => shard.describeConsumerGroup(groupId));
}

/** Also serves ShareGroupDescribe, which differs only in the fields of a member. */
export function describeEach<M extends Member>(
  broker: Broker,
  call: Call<Request, { readonly throttleTimeMs: number; readonly groups: readonly Group<M>[] }>,
  describe: (shard: Shard, groupId: string) => Pick<Group<M>, "members"> | null,
): void {
  const ids = [...new Set(call.request.groupIds)];
  const groups = ids.map((groupId): Group<M> => emptyGroup(groupId, ErrorCode.INVALID_GROUP_ID));
  const finishOne = countdown(ids.length, () => broker.reply(call, { throttleTimeMs: 0, groups }));
  for (const [at, groupId] of ids.entries()) {
    const denial = broker.access.check(call, "Group", groupId);
    if (denial !== null) groups[at] = emptyGroup(groupId, denial.code);
    if (denial !== null || groupId === "") {
      finishOne();
      continue;
    }
    broker.groups.execute(
      groupId,
      (shard) => describe(shard, groupId),
      (code, group) => {
        if (group !== null)
          groups[at] = authorize(broker, call, { ...emptyGroup(groupId, code), ...group });
        else
          groups[at] = emptyGroup(
            groupId,
            code === ErrorCode.NONE ? ErrorCode.GROUP_ID_NOT_FOUND : code,
          );
        finishOne();
      },
      call,
    );
  }
}

/** Withholds the whole group if it is assigned a topic that the caller may not describe. */
function authorize<M extends Member>(
  { access }: Broker,
  call: Call<Request>,
  group: Group<M>,
): Group<M> {
  const topics = group.members.flatMap((member) => [
    ...member.assignment.topicPartitions,
    ...(member.targetAssignment?.topicPartitions ?? []),
  ]);
  if (topics.some(({ topicName }) => access.check(call, "Topic", topicName) !== null))
    return emptyGroup(group.groupId, ErrorCode.TOPIC_AUTHORIZATION_FAILED);
  if (!call.request.includeAuthorizedOperations) return group;
  return {
    ...group,
    authorizedOperations: access.authorizedOperations(call, "Group", group.groupId),
  };
}

function emptyGroup(groupId: string, errorCode: number): Group<never> {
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
    authorizedOperations: operationsNotRequested,
  };
}

export const consumerGroupDescribe = defineHandler<Request, Response>(
  "ConsumerGroupDescribe",
  handle,
);
