// ListSchedules (1053), v0, a Pyralog extension: lists a topic's schedules by ID.
// The leader of the topic's delay partition serves it, or any node if there is none.
//
// Errors: UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER (also during a load), REQUEST_TIMED_OUT.

import type {
  ListSchedulesRequest as Request,
  ListSchedulesResponse as Response,
} from "../../../../proto/kafka/1053_list_schedules.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { confirm, type Schedule, serveDelays } from "../../delays/delays.ts";
import { type Broker, defineHandler } from "../broker.ts";

const pageSize = 1000;

function handle(broker: Broker, call: Call<Request, Response>): void {
  const { topic, after } = call.request;
  serveDelays<readonly Schedule[]>(
    broker,
    { topic, empty: [] },
    (partition, done) =>
      confirm(broker, partition, partition.listSchedules(after, pageSize + 1), done),
    (errorCode, found) =>
      broker.reply(call, {
        errorCode,
        schedules: found.slice(0, pageSize).map(({ id, due, rule }) => ({
          id,
          deliverAt: due,
          ...rule,
          everyMs: rule.everyMs ?? -1,
        })),
        hasMore: found.length > pageSize,
      }),
  );
}

export const listSchedules = defineHandler<Request, Response>("ListSchedules", handle);
