// DescribeDelays (1050), v0, a Pyralog extension: counts a topic's waiting records.
// The leader of the topic's delay partition serves it, or any node if there is none.
//
// Errors: UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER (also during a load).

import type {
  DescribeDelaysRequest as Request,
  DescribeDelaysResponse as Response,
} from "../../../../proto/kafka/1050_describe_delays.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { serveDelays } from "../../delays/delays.ts";
import { type Broker, defineHandler } from "../broker.ts";

function handle(broker: Broker, call: Call<Request, Response>): void {
  const { topic } = call.request;
  const bytesMax = broker.image.topicByName(topic)?.configs.delayBytesMax ?? 0;
  const empty = {
    count: 0,
    bytes: 0,
    bytesMax,
    scheduleCount: 0,
    nextDeliverAt: -1,
    latenessMs: 0,
    problem: "",
  };
  serveDelays(
    broker,
    { topic, empty },
    // The counts may be stale, so that a partition without a quorum can still report its problem.
    (partition, done) => done(broker.delays.statusOf(partition)),
    (errorCode, result) => broker.reply(call, { errorCode, ...result }),
  );
}

export const describeDelays = defineHandler<Request, Response>("DescribeDelays", handle);
