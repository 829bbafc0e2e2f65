// ListDelayed (1054), v0, a Pyralog extension: lists waiting records, by due time or in the order of the log.
// The leader of the topic's delay partition serves it, or any node if there is none.
//
// Errors: UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER (also during a load), REQUEST_TIMED_OUT.

import type {
  ListDelayedRequest as Request,
  ListDelayedResponse as Response,
} from "../../../../proto/kafka/1054_list_delayed.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { listedRecordsMax } from "../../../contracts/log/delays.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";
import { confirm, type Found, serveDelays } from "../../delays/delays.ts";
import { type Broker, defineHandler } from "../broker.ts";

const empty: Found = { records: [], nextOffset: -1, isTruncated: false };

function handle(broker: Broker, call: Call<Request, Response>): void {
  const { request } = call;
  const { topic, key, fromOffset } = request;
  const respond = (errorCode: number, found: Found): void => {
    const records = found.records.map(({ due, order, payload }) => ({
      deliverAt: due,
      order,
      payload,
    }));
    broker.reply(call, { ...found, errorCode, errorMessage: null, records });
  };
  const after = { due: request.afterDeliverAt, order: request.afterOrder, offset: Infinity };
  const until = { due: request.untilDeliverAt, order: request.untilOrder, offset: Infinity };
  const query = {
    keys: key && [new Uint8Array(key)],
    fromOffset: Math.max(0, fromOffset),
    countMax: Math.max(1, Math.min(listedRecordsMax, request.limit)),
    range: request.isByDueTime ? { after, until } : null,
  };
  serveDelays(
    broker,
    { topic, empty },
    (partition, done, isPending) =>
      partition.list(
        query,
        ownerOf(call),
        (found) =>
          found === null
            ? done(ErrorCode.NOT_LEADER_OR_FOLLOWER)
            : confirm(broker, partition, found, done),
        isPending,
      ),
    respond,
  );
}

export const listDelayed = defineHandler<Request, Response>("ListDelayed", handle);
