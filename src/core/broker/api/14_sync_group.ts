// SyncGroup (14), v0-5: the group leader submits the assignment, and each member receives its part,
// which is empty if the leader omitted it. v5 requires the protocol type and name (KIP-559).
//
// Errors: coordinator errors, UNKNOWN_SERVER_ERROR (group metadata too large), ILLEGAL_GENERATION,
// INCONSISTENT_GROUP_PROTOCOL, INVALID_GROUP_ID, UNKNOWN_MEMBER_ID, REBALANCE_IN_PROGRESS,
// FENCED_INSTANCE_ID.

import type { SyncGroupRequest, SyncGroupResponse } from "../../../../proto/kafka/14_sync_group.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { type SyncResult, type SyncRequest, Waiter } from "../../coordinator/coordinator.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { parkGroupRequest } from "../../../contracts/host/parked_requests.ts";

const protocolSince = 5;
const noBytes = new Uint8Array(0);

type SyncCall = Call<SyncGroupRequest, SyncGroupResponse>;

export function lacksProtocol(request: SyncGroupRequest, version: number): boolean {
  return (
    version >= protocolSince && (request.protocolType === null || request.protocolName === null)
  );
}

function handle(broker: Broker, call: SyncCall): void {
  const request = syncRequest(call);
  const waiter = waiterOf(broker, call);
  if (lacksProtocol(call.request, call.version))
    return waiter.deliver(ErrorCode.INCONSISTENT_GROUP_PROTOCOL);
  broker.groups.run(
    request.groupId,
    waiter,
    (shard, operation) => {
      shard.sync(operation, waiter, request);
      if (waiter.result === null) parkGroupRequest(call);
    },
    call,
  );
}

function waiterOf(broker: Broker, call: SyncCall): Waiter<SyncResult> {
  return new Waiter((error, result) => {
    if (result !== null && !broker.access.canReadGroup(call))
      return broker.reply(call, errorResponse(ErrorCode.GROUP_AUTHORIZATION_FAILED));
    // As in Kafka, because the Java client does not retry that error here.
    const isLoading = error === ErrorCode.COORDINATOR_LOAD_IN_PROGRESS;
    const code = isLoading ? ErrorCode.REBALANCE_IN_PROGRESS : error;
    broker.reply(call, result === null ? errorResponse(code) : response(result));
  });
}

/** Copies the assignments, which outlive the request buffer. */
function syncRequest({ request }: SyncCall): SyncRequest {
  return {
    groupId: request.groupId,
    generation: request.generationId,
    memberId: request.memberId,
    instanceId: request.groupInstanceId,
    protocolType: request.protocolType,
    protocol: request.protocolName,
    assignments: request.assignments.map(({ memberId, assignment }) => ({
      memberId,
      assignment: assignment.slice(),
    })),
  };
}

function response({ code, protocolType, protocol, assignment }: SyncResult): SyncGroupResponse {
  return { throttleTimeMs: 0, errorCode: code, protocolType, protocolName: protocol, assignment };
}

function errorResponse(code: number): SyncGroupResponse {
  return response({ code, protocolType: null, protocol: null, assignment: noBytes });
}

export const syncGroup = defineHandler<SyncGroupRequest, SyncGroupResponse>("SyncGroup", handle);
