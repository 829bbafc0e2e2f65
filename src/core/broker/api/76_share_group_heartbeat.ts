// ShareGroupHeartbeat (76), v1: joins, stays in or leaves a share group, and returns the partitions that
// the member should fetch from (KIP-932). Unlike in Kafka, the response to a join has the assignment.
//
// Errors: coordinator errors, INVALID_REQUEST, GROUP_ID_NOT_FOUND
// (also for a group of another type), UNKNOWN_MEMBER_ID, FENCED_MEMBER_EPOCH, GROUP_MAX_SIZE_REACHED.

import type {
  ShareGroupHeartbeatRequest as Request,
  ShareGroupHeartbeatResponse as Response,
} from "../../../../proto/kafka/76_share_group_heartbeat.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { isOffline } from "../../../contracts/host/commands.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { Epoch, heartbeatError, planShareHeartbeat } from "../../coordinator/coordinator.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { validateMember } from "./share_requests.ts";

function handle(broker: Broker, call: Call<Request, Response>): void {
  const { request } = call;
  const reason = validateMember(request) ?? validate(request);
  const reply = (response: Omit<Response, "nodesDigest">): void =>
    broker.reply(call, {
      ...response,
      nodesDigest: request.includeNodesDigest ? nodesDigestOf(broker) : 0,
    });
  if (reason !== null) return reply(heartbeatError(ErrorCode.INVALID_REQUEST, reason));
  const heartbeat = {
    ...request,
    clientId: call.clientId ?? "",
    clientHost: `/${call.clientAddress}`,
  };
  broker.groups.execute(
    request.groupId,
    ({ shares }, operation) => {
      broker.groups.recordUse(shares, operation, request.groupId);
      return planShareHeartbeat(shares, operation, heartbeat);
    },
    (code, response) => reply(response ?? heartbeatError(code, null)),
    call,
  );
}

/** A leader that has lost power ends no long poll, so its idle workers learn of that here. */
function nodesDigestOf({ image }: Broker): number {
  let sum = 0;
  for (const { state, bootId } of image.nodes())
    if (!isOffline(state)) sum = (sum + (bootId % 2 ** 30)) % 2 ** 30;
  return 1 + sum;
}

/** Returns the reason why the request is invalid, or null. */
function validate({ memberEpoch, rackId, subscribedTopicNames }: Request): string | null {
  if (rackId?.trim() === "") return "rackId must not be empty.";
  if (memberEpoch < Epoch.leave) return `memberEpoch ${memberEpoch} is not valid.`;
  if (memberEpoch === Epoch.join && !subscribedTopicNames?.length)
    return "A joining member must send topic names.";
  return null;
}

export const shareGroupHeartbeat = defineHandler<Request, Response>("ShareGroupHeartbeat", handle);
