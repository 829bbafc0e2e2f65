// RetryShareRecords (1033), v0, a Pyralog extension: ends the backoffs of a share group. The group's
// coordinator serves it, and queue/leader_commands.ts forwards it to the leaders.
//
// Errors: coordinator errors, INVALID_GROUP_ID, GROUP_ID_NOT_FOUND (also for a group of another type),
// UNKNOWN_TOPIC_OR_PARTITION, TOPIC_AUTHORIZATION_FAILED,
// LEADER_NOT_AVAILABLE (the other partitions have been retried).

import type {
  RetryShareRecordsRequest as Request,
  RetryShareRecordsResponse as Response,
} from "../../../../proto/kafka/1033_retry_share_records.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { countRecords } from "../../../contracts/log/share.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { endBackoffs } from "../../queue/queue.ts";
import { checkGroupId, groupErrorOf } from "./share_requests.ts";

function handle(broker: Broker, call: Call<Request, Response>): void {
  const { groupId, topic: only } = call.request;
  const { image, access, groups } = broker;
  const fail = (errorCode: number, errorMessage = groupErrorOf(groupId, errorCode).errorMessage) =>
    broker.reply(call, { errorCode, errorMessage, count: 0 });
  const invalid = checkGroupId(groupId);
  if (invalid !== ErrorCode.NONE) return fail(invalid);
  const denial = only === null ? null : access.check(call, "Topic", only);
  if (denial !== null) return fail(denial.code);
  if (only !== null && image.topicByName(only) === undefined)
    return fail(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION);
  groups.execute(
    groupId,
    ({ shares }) => {
      const topics = shares.byId.get(groupId)?.partitions;
      if (topics === undefined) return null;
      return [...topics].flatMap(([id, partitions]) => {
        const topic = image.topicById(id);
        if (topic === undefined || (only ?? topic.name) !== topic.name) return [];
        const slots = [...partitions].flatMap(([partition, state]) => {
          // A tracked queue stays postponed without a retrying job, if that job was replaced.
          const mayBePostponed = Boolean(state.tracked) && !topic.isMirrored;
          const mayWait = mayBePostponed || countRecords(state, 0, -1).retried > 0;
          return mayWait ? (topic.slotOf(partition) ?? []) : [];
        });
        return { name: topic.name, slots };
      });
    },
    (code, topics) => {
      if (topics === null) return fail(code || ErrorCode.GROUP_ID_NOT_FOUND);
      if (topics.some(({ name }) => access.check(call, "Topic", name) !== null))
        return fail(ErrorCode.TOPIC_AUTHORIZATION_FAILED, "Each of the group's topics needs Read.");
      const slots = topics.flatMap((each) => each.slots);
      endBackoffs(broker, groupId, ownerOf(call), slots, (count, failedCount) => {
        if (failedCount === 0)
          return broker.reply(call, { errorCode: ErrorCode.NONE, errorMessage: null, count });
        const errorMessage = `${failedCount} of ${slots.length} partitions with waiting jobs are unavailable; the others have been retried.`;
        broker.reply(call, { errorCode: ErrorCode.LEADER_NOT_AVAILABLE, errorMessage, count });
      });
    },
    call,
  );
}

export const retryShareRecords = defineHandler<Request, Response>("RetryShareRecords", handle);
