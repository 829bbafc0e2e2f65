// JoinGroup (11), v0-9: joins or rejoins a classic group. The response is sent when the join phase
// completes. v0 has no separate rebalance timeout, v4 requires a member id (KIP-394), v5 adds
// static members, and v9 lets the leader skip assignment (KIP-814).
//
// Errors: coordinator errors, INCONSISTENT_GROUP_PROTOCOL, INVALID_GROUP_ID, UNKNOWN_MEMBER_ID,
// INVALID_SESSION_TIMEOUT, REBALANCE_IN_PROGRESS (superseded by a later request),
// MEMBER_ID_REQUIRED, GROUP_MAX_SIZE_REACHED, FENCED_INSTANCE_ID, UNKNOWN_SERVER_ERROR (metadata
// too large).

import type { JoinGroupRequest, JoinGroupResponse } from "../../../../proto/kafka/11_join_group.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import {
  type JoinResult,
  type JoinRequest,
  type Protocol,
  Waiter,
} from "../../coordinator/coordinator.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { parkGroupRequest } from "../../../contracts/host/parked_requests.ts";
import { truncateReason } from "../../coordinator/groups.ts";

const rebalanceTimeoutSince = 1;
const memberIdRequiredSince = 4;
/** Earlier versions use an empty name for no protocol. */
const nullProtocolSince = 7;
const skipAssignmentSince = 9;

type JoinCall = Call<JoinGroupRequest, JoinGroupResponse>;

function handle(broker: Broker, call: JoinCall): void {
  const request = joinRequest(call);
  const waiter = waiterOf(broker, call);
  broker.groups.whenTopicExists((code) => {
    if (code !== ErrorCode.NONE) return waiter.deliver(code);
    broker.groups.run(
      request.groupId,
      waiter,
      (shard, operation) => {
        shard.join(operation, waiter, request);
        if (waiter.result === null) parkGroupRequest(call);
      },
      call,
    );
  });
}

function waiterOf(broker: Broker, call: JoinCall): Waiter<JoinResult> {
  return new Waiter((code, result) => {
    if (result !== null && !broker.access.canReadGroup(call))
      return broker.reply(call, errorResponse(call, ErrorCode.GROUP_AUTHORIZATION_FAILED));
    broker.reply(call, result === null ? errorResponse(call, code) : response(call, result));
  });
}

/** Copies the metadata, which outlives the request buffer. */
function joinRequest(call: JoinCall): JoinRequest {
  const { request, version } = call;
  const protocols = new Map<string, Protocol>();
  for (const { name, metadata } of request.protocols) {
    if (!protocols.has(name)) protocols.set(name, { name, metadata: metadata.slice() });
  }
  return {
    groupId: request.groupId,
    memberId: request.memberId,
    instanceId: request.groupInstanceId,
    caller: { principal: call.principal, clientAddress: call.clientAddress },
    clientId: call.clientId ?? "",
    clientHost: `/${call.clientAddress}`,
    sessionTimeoutMs: request.sessionTimeoutMs,
    rebalanceTimeoutMs:
      version >= rebalanceTimeoutSince ? request.rebalanceTimeoutMs : request.sessionTimeoutMs,
    protocolType: request.protocolType,
    protocols: [...protocols.values()],
    reason: truncateReason(request.reason),
    requiresMemberId: version >= memberIdRequiredSince,
    canSkipAssignment: version >= skipAssignmentSince,
  };
}

function response(call: JoinCall, result: JoinResult): JoinGroupResponse {
  return {
    throttleTimeMs: 0,
    errorCode: result.code,
    generationId: result.generation,
    protocolType: result.protocolType,
    protocolName: result.protocol ?? (call.version >= nullProtocolSince ? null : ""),
    leader: result.leader,
    skipAssignment: result.skipAssignment,
    memberId: result.memberId,
    members: result.members.map(({ memberId, instanceId, metadata }) => ({
      memberId,
      groupInstanceId: instanceId,
      metadata,
    })),
  };
}

function errorResponse(call: JoinCall, code: number): JoinGroupResponse {
  return response(call, {
    code,
    memberId: call.request.memberId,
    generation: -1,
    protocolType: null,
    protocol: null,
    leader: "",
    skipAssignment: false,
    members: [],
  });
}

export const joinGroup = defineHandler<JoinGroupRequest, JoinGroupResponse>("JoinGroup", handle);
