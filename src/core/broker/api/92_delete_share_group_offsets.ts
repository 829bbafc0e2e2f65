// DeleteShareGroupOffsets (92), v0: deletes the state of a share group without members for whole topics.
// The group then starts at share.auto.offset.reset. A repeated topic is returned once.
//
// Errors: coordinator errors, INVALID_GROUP_ID, GROUP_ID_NOT_FOUND, NON_EMPTY_GROUP. Per topic:
// UNKNOWN_TOPIC_OR_PARTITION (also if the group has no state for it).

import type {
  DeleteShareGroupOffsetsRequest as Request,
  DeleteShareGroupOffsetsResponse as Response,
} from "../../../../proto/kafka/92_delete_share_group_offsets.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { noTopicId } from "../../../base/ids.ts";
import { NameSet } from "../../../base/name_map.ts";
import { ownerOf } from "../../../contracts/host/memory_plan.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { type Broker, codeInDoubt, defineHandler } from "../broker.ts";
import { checkGroupId, groupErrorOf } from "./share_requests.ts";

function handle(broker: Broker, call: Call<Request, Response>): void {
  const { groupId } = call.request;
  const names = new NameSet(call.request.topics.map(({ topicName }) => topicName));
  const topics = Array.from(names, (topicName) => {
    const denial = broker.access.check(call, "Topic", topicName);
    const topic = denial === null ? broker.image.topicByName(topicName) : undefined;
    return {
      topicName,
      topicId: topic?.id ?? noTopicId,
      errorCode: denial?.code ?? ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
      errorMessage: denial?.message ?? "The group has no offsets for this topic.",
    };
  });
  const responseOf = (code: number, responses: Response["responses"] = []): Response => ({
    throttleTimeMs: 0,
    ...groupErrorOf(groupId, code),
    responses,
  });
  const invalid = checkGroupId(broker, groupId);
  if (invalid !== ErrorCode.NONE) return broker.reply(call, responseOf(invalid));
  broker.groups.execute(
    groupId,
    ({ shares }, operation) => {
      const code = shares.checkEmpty(groupId);
      const responses = (code === ErrorCode.NONE ? topics : []).map((topic) =>
        shares.deleteTopic(operation, groupId, topic.topicId)
          ? { ...topic, errorCode: ErrorCode.NONE, errorMessage: null }
          : { ...topic, topicId: noTopicId },
      );
      return { code, responses };
    },
    (code, result, inDoubt) => {
      const response = responseOf(result?.code ?? code, result?.responses);
      if (inDoubt === null) return broker.reply(call, response);
      const audited = inDoubt.responses.map((each) => ({
        ...each,
        errorCode: codeInDoubt(each.errorCode),
      }));
      broker.replyInDoubt(call, response, responseOf(inDoubt.code, audited));
    },
    ownerOf(call),
  );
}

export const deleteShareGroupOffsets = defineHandler<Request, Response>(
  "DeleteShareGroupOffsets",
  handle,
);
