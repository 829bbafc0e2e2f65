// LookUpDelayed (1051), v0, a Pyralog extension: returns the waiting record of an ID.
// The leader of the topic's delay partition serves it, or any node if there is none.
//
// Errors: UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER (also during a load), REQUEST_TIMED_OUT.

import type {
  LookUpDelayedRequest as Request,
  LookUpDelayedResponse as Response,
} from "../../../../proto/kafka/1051_look_up_delayed.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { confirm, serveDelays } from "../../delays/delays.ts";
import { type Broker, defineHandler } from "../broker.ts";

function handle(broker: Broker, call: Call<Request, Response>): void {
  const id = new Uint8Array(call.request.id);
  serveDelays<Uint8Array | null>(
    broker,
    { topic: call.request.topic, empty: null },
    (partition, done, isPending) =>
      partition.run(
        partition.find(id),
        (found) => {
          const respond = (): void => confirm(broker, partition, found?.payload ?? null, done);
          if (found !== null || !call.request.awaitsDeliveries) respond();
          else partition.deliveries.whenDelivered(respond, isPending);
        },
        isPending,
      ),
    (errorCode, payload) => broker.reply(call, { errorCode, payload }),
  );
}

export const lookUpDelayed = defineHandler<Request, Response>("LookUpDelayed", handle);
