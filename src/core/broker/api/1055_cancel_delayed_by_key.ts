// CancelDelayedByKey (1055), v0, a Pyralog extension: cancels up to 1,000 waiting records of some keys.
// The leader of the topic's delay partition serves it, or any node if there is none.
//
// Errors: those of CancelDelayed, and INVALID_REQUEST (too many keys).

import type {
  CancelDelayedByKeyRequest as Request,
  CancelDelayedByKeyResponse as Response,
} from "../../../../proto/kafka/1055_cancel_delayed_by_key.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { erasureKeysMax } from "../../../contracts/operations/erasures.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";
import { type CanceledByKey, cancelByKey, serveDelays } from "../../delays/delays.ts";
import { type Broker, defineHandler } from "../broker.ts";

const empty: CanceledByKey = { canceledCount: 0, ids: [], nextOffset: -1 };

function handle(broker: Broker, call: Call<Request, Response>): void {
  const { topic, token, key, otherKeys } = call.request;
  if (otherKeys.length >= erasureKeysMax) {
    const errorMessage = `a request can have at most ${erasureKeysMax} keys`;
    return broker.reply(call, { errorCode: ErrorCode.INVALID_REQUEST, errorMessage, ...empty });
  }
  const keys = [key, ...otherKeys].map((each) => new Uint8Array(each));
  const query = { keys, fromOffset: Math.max(0, call.request.fromOffset) };
  serveDelays(
    broker,
    { topic, empty },
    (partition, done, isPending) =>
      cancelByKey(partition, query, { token, owner: ownerOf(call) }, done, isPending),
    (errorCode, result) => {
      const mayRead = broker.image.authorizer.isAllowed(call, "Read", "Topic", topic);
      const ids = mayRead ? result.ids : [];
      broker.reply(call, { errorCode, errorMessage: null, ...result, ids });
    },
  );
}

export const cancelDelayedByKey = defineHandler<Request, Response>("CancelDelayedByKey", handle);
