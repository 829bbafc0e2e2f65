// AlterShareGroupOffsets (91), v0: sets the start offsets of a share group without members, and forgets
// its deliveries in those partitions. It creates a missing group. With -1, share.auto.offset.reset applies.
//
// Errors: coordinator errors, INVALID_GROUP_ID, NON_EMPTY_GROUP, GROUP_ID_NOT_FOUND (a group of another
// type). Per partition: UNKNOWN_TOPIC_OR_PARTITION, INVALID_REQUEST (an offset below -1).

import type {
  AlterShareGroupOffsetsRequest as Request,
  AlterShareGroupOffsetsResponse as Response,
} from "../../../../proto/kafka/91_alter_share_group_offsets.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { none, noTopicId } from "../../../base/ids.ts";
import { NameMap } from "../../../base/name_map.ts";
import { ownerOf } from "../../../contracts/host/memory_plan.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { planReset } from "../../coordinator/coordinator.ts";
import { type Broker, codeInDoubt, defineHandler } from "../broker.ts";
import { partitionKey } from "../share/share_sessions.ts";
import { checkGroupId, groupErrorOf } from "./share_requests.ts";

function handle(broker: Broker, call: Call<Request, Response>): void {
  const { groupId, topics } = call.request;
  const offsets = new NameMap<string, Parameters<typeof planReset>[3][number]>();
  const responses = topics.map(({ topicName, partitions }) => {
    const denial = broker.access.check(call, "Topic", topicName);
    const topic = denial === null ? broker.image.topicByName(topicName) : undefined;
    const topicId = topic?.id ?? noTopicId;
    const results = partitions.map(({ partitionIndex: partition, startOffset }) => {
      const result = { partitionIndex: partition, errorMessage: denial?.message ?? null };
      if (topic?.slotOf(partition) === undefined)
        return { ...result, errorCode: denial?.code ?? ErrorCode.UNKNOWN_TOPIC_OR_PARTITION };
      if (startOffset < none) return { ...result, errorCode: ErrorCode.INVALID_REQUEST };
      offsets.set(partitionKey(topicId, partition), { topicId, partition, startOffset });
      return { ...result, errorCode: ErrorCode.NONE };
    });
    return { topicName, topicId, partitions: results };
  });
  const responseOf = (code: number): Response => ({
    throttleTimeMs: 0,
    ...groupErrorOf(groupId, code),
    responses: code === ErrorCode.NONE ? responses : [],
  });
  const code = checkGroupId(broker, groupId);
  if (code !== ErrorCode.NONE) return broker.reply(call, responseOf(code));
  broker.groups.execute(
    groupId,
    ({ shares }, operation) => planReset(shares, operation, groupId, [...offsets.values()]),
    (failure, result, inDoubt) => {
      const response = responseOf(result ?? failure);
      if (inDoubt !== ErrorCode.NONE) return broker.reply(call, response);
      const audited = responses.map((topic) => ({
        ...topic,
        partitions: topic.partitions.map((each) => ({
          ...each,
          errorCode: codeInDoubt(each.errorCode),
        })),
      }));
      broker.replyInDoubt(call, response, { ...responseOf(inDoubt), responses: audited });
    },
    ownerOf(call),
  );
}

export const alterShareGroupOffsets = defineHandler<Request, Response>(
  "AlterShareGroupOffsets",
  handle,
);
