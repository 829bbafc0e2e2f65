// CancelDelayedByKey (1055), v0, a Pyralog extension: cancels up to 1,000 waiting records of a key.
// The leader of the topic's delay partition serves it, or any node if there is none.
//
// Errors: those of CancelDelayed.

import type {
  CancelDelayedByKeyRequest as Request,
  CancelDelayedByKeyResponse as Response,
} from "../../../../proto/kafka/1055_cancel_delayed_by_key.ts";
import { noBytes } from "../../../base/arrays.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { cancelsPerRequestMax } from "../../../contracts/log/delays.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";
import { readPayload } from "../../../wire/records.ts";
import { confirm, type Found, serveDelays } from "../../delays/delays.ts";
import { type Broker, defineHandler } from "../broker.ts";

const empty: Omit<Response, "errorCode" | "errorMessage"> = {
  canceledCount: 0,
  ids: [],
  nextOffset: -1,
};

function handle(broker: Broker, call: Call<Request, Response>): void {
  const { topic, token } = call.request;
  const respond = (errorCode: number, result: typeof empty): void =>
    broker.reply(call, { errorCode, errorMessage: null, ...result });
  const key = new Uint8Array(call.request.key);
  const fromOffset = Math.max(0, call.request.fromOffset);
  const query = { key, fromOffset, countMax: cancelsPerRequestMax, range: null };
  const owner = ownerOf(call);
  serveDelays(
    broker,
    { topic, empty },
    (partition, done, isPending) => {
      const { ids: table, cancels } = partition.state;
      const cancel = (found: Found | null): void => {
        if (found === null) return done(ErrorCode.NOT_LEADER_OR_FOLLOWER);
        const known = cancels.of(token);
        // The next request finds what the first attempt has left.
        if (known !== undefined)
          return confirm(
            broker,
            partition,
            { canceledCount: known.length, ids: [], nextOffset: fromOffset },
            done,
          );
        // A record that was replaced during the scan may have another key now.
        const ids = found.records.flatMap(({ offset, payload }) => {
          const id = readPayload(payload).key ?? noBytes;
          return table.select(id) === offset ? [id] : [];
        });
        const { nextOffset } = found;
        const mayRead = broker.image.authorizer.isAllowed(call, "Read", "Topic", topic);
        const result = { canceledCount: ids.length, ids: mayRead ? ids : [], nextOffset };
        if (ids.length === 0) return confirm(broker, partition, result, done);
        partition.cancel(ids, token, owner, (code) =>
          done(typeof code === "number" ? code : result),
        );
      };
      partition.list(query, owner, cancel, isPending);
    },
    respond,
  );
}

export const cancelDelayedByKey = defineHandler<Request, Response>("CancelDelayedByKey", handle);
