// CancelDelayed (1052), v0, a Pyralog extension: cancels waiting records, and says which were in time.
// The leader of the topic's delay partition serves it, or any node if there is none.
//
// Errors: UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER (also during a load), INVALID_REQUEST (a
// malformed ID, or too many), POLICY_VIOLATION (a mirror), REQUEST_TIMED_OUT, and those of an append.

import type {
  CancelDelayedRequest as Request,
  CancelDelayedResponse as Response,
} from "../../../../proto/kafka/1052_cancel_delayed.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { cancelByIds, serveDelays } from "../../delays/delays.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { cancelsPerRequestMax, validateDelayId } from "../../../contracts/log/delays.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";

function handle(broker: Broker, call: Call<Request, Response>): void {
  const { topic, token, records } = call.request;
  const ids = records.map(({ id }) => new Uint8Array(id));
  // The audit log reads the IDs with the response.
  Object.assign(call.request, { records: ids.map((id) => ({ id })) });
  const isValid = (id: Uint8Array): boolean => validateDelayId(id) === null;
  if (ids.length === 0 || ids.length > cancelsPerRequestMax || !ids.every(isValid))
    return broker.reply(call, { errorCode: ErrorCode.INVALID_REQUEST, records: [] });
  serveDelays(
    broker,
    { topic, empty: ids.map(() => false) },
    (partition, done) => cancelByIds(partition, ids, { token, owner: ownerOf(call) }, done),
    (errorCode, results) =>
      broker.reply(call, { errorCode, records: results.map((wasWaiting) => ({ wasWaiting })) }),
  );
}

export const cancelDelayed = defineHandler<Request, Response>("CancelDelayed", handle);
