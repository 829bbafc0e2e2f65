// Heartbeat (12), v0-4: keeps a classic group member alive and notifies it of a rebalance.
//
// Errors: coordinator errors, ILLEGAL_GENERATION, INVALID_GROUP_ID, UNKNOWN_MEMBER_ID,
// REBALANCE_IN_PROGRESS, FENCED_INSTANCE_ID.

import type { HeartbeatRequest, HeartbeatResponse } from "../../../../proto/kafka/12_heartbeat.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { type Broker, defineHandler } from "../broker.ts";

function handle(broker: Broker, call: Call<HeartbeatRequest, HeartbeatResponse>): void {
  const { groupId, generationId, memberId, groupInstanceId } = call.request;
  const heartbeat = { groupId, generation: generationId, memberId, instanceId: groupInstanceId };
  broker.groups.execute(
    groupId,
    (shard, operation) => shard.heartbeat(operation, heartbeat),
    (error, result) => {
      // The Java client does not retry that error here.
      const isLoading = error === ErrorCode.COORDINATOR_LOAD_IN_PROGRESS;
      const code = isLoading ? ErrorCode.COORDINATOR_NOT_AVAILABLE : error;
      broker.reply(call, { throttleTimeMs: 0, errorCode: result ?? code });
    },
    ownerOf(call),
  );
}

export const heartbeat = defineHandler<HeartbeatRequest, HeartbeatResponse>("Heartbeat", handle);
