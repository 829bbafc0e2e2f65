// AlterShareGroupOffsets (91), v0: sets the start offsets of a share group without members, and forgets
// its deliveries in those partitions. It creates a missing group. With -1, share.auto.offset.reset applies.
// With `skipsAhead`, the deliveries from the offset on stay, and a repeat of the request changes nothing.
// A tracked queue keeps its outcomes, and does not run the jobs that it has canceled or dropped.
//
// Errors: coordinator errors, INVALID_GROUP_ID, NON_EMPTY_GROUP, GROUP_ID_NOT_FOUND (a group of another
// type), POLICY_VIOLATION (the queue has forgotten such jobs, and `runsCanceled` is not set).
// Per partition: UNKNOWN_TOPIC_OR_PARTITION, INVALID_REQUEST (an offset below -1).

import type {
  AlterShareGroupOffsetsRequest as Request,
  AlterShareGroupOffsetsResponse as Response,
} from "../../../../proto/kafka/91_alter_share_group_offsets.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { none, noTopicId, type Slot } from "../../../base/ids.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";
import { findUnsafeReset, planResets, type ResetTarget, resume } from "../../queue/queue.ts";
import { type Broker, codeInDoubt, defineHandler } from "../broker.ts";
import { changeGroups, type GroupChange } from "../group_steps.ts";
import { checkGroupId, groupErrorOf } from "./share_requests.ts";

function handle(broker: Broker, call: Call<Request, Response>): void {
  const { groupId, topics } = call.request;
  const offsets = new Map<Slot, ResetTarget>();
  const responses = topics.map(({ topicName, partitions }) => {
    const denial = broker.access.check(call, "Topic", topicName);
    const topic = denial === null ? broker.image.topicByName(topicName) : undefined;
    const topicId = topic?.id ?? noTopicId;
    const errorMessage = denial?.message ?? null;
    const results = partitions.map(({ partitionIndex: partition, ...target }) => {
      const slot = topic?.slotOf(partition);
      let errorCode: number = ErrorCode.NONE;
      if (slot === undefined) errorCode = denial?.code ?? ErrorCode.UNKNOWN_TOPIC_OR_PARTITION;
      else if (target.startOffset < none) errorCode = ErrorCode.INVALID_REQUEST;
      else offsets.set(slot, { topicId, partition, ...target });
      return { partitionIndex: partition, errorCode, errorMessage };
    });
    return { topicName, topicId, partitions: results };
  });
  let danger: string | null = null;
  const responseOf = (code: number): Response => ({
    throttleTimeMs: 0,
    ...groupErrorOf(groupId, code),
    ...(danger !== null && { errorMessage: danger }),
    responses: code === ErrorCode.NONE ? responses : [],
  });
  const code = checkGroupId(groupId);
  if (code !== ErrorCode.NONE) return broker.reply(call, responseOf(code));
  const remaining = [...offsets.values()];
  const change: GroupChange = {
    groupId,
    step(shard, operation, countMax) {
      const { image } = broker;
      if (remaining.length === offsets.size)
        danger = findUnsafeReset(image, shard, groupId, remaining);
      if (danger !== null) return ErrorCode.POLICY_VIOLATION;
      const result = planResets(image, shard, operation, groupId, remaining.splice(0, countMax));
      return result === ErrorCode.NONE && remaining.length > 0 ? null : result;
    },
    done(result, isInDoubt) {
      const response = responseOf(result);
      // Its counts and outcomes are right only once the leader has read the jobs again.
      if (result === ErrorCode.NONE && broker.shares.rulesOf(groupId).isTracked)
        for (const slot of offsets.keys()) resume(broker, groupId, ownerOf(call), slot);
      if (!isInDoubt) return broker.reply(call, response);
      const audited = responses.map((topic) => ({
        ...topic,
        partitions: topic.partitions.map((each) => ({
          ...each,
          errorCode: codeInDoubt(each.errorCode),
        })),
      }));
      broker.replyInDoubt(call, response, { ...responseOf(ErrorCode.NONE), responses: audited });
    },
  };
  changeGroups(broker, call, [change]);
}

export const alterShareGroupOffsets = defineHandler<Request, Response>(
  "AlterShareGroupOffsets",
  handle,
);
