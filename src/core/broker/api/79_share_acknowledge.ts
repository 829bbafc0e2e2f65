// ShareAcknowledge (79), v1-2: accepts, releases or rejects acquired records, or in v2 renews their locks
// (KIP-932). A partition's acknowledgments succeed or fail together, and success means that they are stored.
//
// Errors: INVALID_REQUEST, SHARE_SESSION_NOT_FOUND,
// INVALID_SHARE_SESSION_EPOCH. Per partition: UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION,
// INVALID_REQUEST, INVALID_RECORD_STATE (the member does not hold a record), NOT_LEADER_OR_FOLLOWER (they
// may or may not be stored).

import type {
  ShareAcknowledgeRequest as Request,
  ShareAcknowledgeResponse as Response,
} from "../../../../proto/kafka/79_share_acknowledge.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { ShareSessionEpoch } from "../../../contracts/log/share.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { endpointsOf } from "./leader_hints.ts";
import { enterSession, hintsIn, leaderOf } from "./share_requests.ts";

const blank: Response = {
  throttleTimeMs: 0,
  errorCode: ErrorCode.NONE,
  errorMessage: null,
  acquisitionLockTimeoutMs: 0,
  responses: [],
  nodeEndpoints: [],
};

function handle(broker: Broker, call: Call<Request, Response>): void {
  const { shares } = broker;
  const epoch = call.request.shareSessionEpoch;
  if (epoch === ShareSessionEpoch.open) {
    const errorMessage = "Only ShareFetch can open a share session.";
    return broker.reply(call, {
      ...blank,
      errorCode: ErrorCode.INVALID_SHARE_SESSION_EPOCH,
      errorMessage,
    });
  }
  const session = enterSession(broker, call, null);
  if ("errorCode" in session) return broker.reply(call, { ...blank, ...session });
  shares.acknowledge(call, session, (results) => {
    const byTopic = Map.groupBy(results.values(), ({ topicId }) => topicId);
    const responses = Array.from(byTopic, ([topicId, partitions]) => ({
      topicId,
      partitions: partitions.map((result) => ({
        partitionIndex: result.partition,
        errorCode: result.code,
        errorMessage: result.message,
        currentLeader: leaderOf(broker, result, result.code),
      })),
    }));
    broker.reply(call, {
      ...blank,
      acquisitionLockTimeoutMs: shares.rulesOf(session.group).lockMs,
      responses,
      nodeEndpoints: endpointsOf(broker, call, hintsIn(responses)),
    });
  });
}

export const shareAcknowledge = defineHandler<Request, Response>("ShareAcknowledge", handle);
