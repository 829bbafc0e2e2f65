// UseQueue (1032), v0, a Pyralog extension: gives a worker's share group the defaults of a declared queue.
// The group's coordinator serves it, and core/queue/declaration/plan.ts has the rules.
//
// Errors: coordinator errors, INVALID_GROUP_ID, INVALID_REQUEST (a group of another type),
// UNKNOWN_TOPIC_OR_PARTITION, REQUEST_TIMED_OUT, THROTTLING_QUOTA_EXCEEDED, POLICY_VIOLATION (too many configs),
// TOPIC_AUTHORIZATION_FAILED (the worker needs a hold, and may not set it).

import type {
  UseQueueRequest as Request,
  UseQueueResponse as Response,
} from "../../../../proto/kafka/1032_use_queue.ts";
import { ErrorCode, truncateMessage } from "../../../base/error_code.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { checkGroupId, groupErrorOf } from "./share_requests.ts";

function handle(broker: Broker, call: Call<Request, Response>): void {
  const { groupId } = call.request;
  const invalid = checkGroupId(groupId);
  if (invalid !== ErrorCode.NONE) return broker.reply(call, groupErrorOf(groupId, invalid));
  broker.shares.declarations.use(call, ({ code, message }) =>
    broker.reply(call, { errorCode: code, errorMessage: truncateMessage(message) }),
  );
}

export const useQueue = defineHandler<Request, Response>("UseQueue", handle);
