// Replication limits and intervals. `limits/limits.ts` documents them; simulations use much smaller
// ones.

import * as limits from "../../limits/limits.ts";
import { largestBatchOf, type MemoryPlan, scaleToLimit } from "../../limits/memory_plan.ts";
import { type Portions, portionOf, portionSizes } from "../../limits/portions.ts";

export interface ReplicationLimits {
  readonly blocksInFlightMax: number;
  readonly batchesInFlightMax: number;
  readonly bytesInFlightMax: number;
  readonly sendWindowBytes: number;
  readonly laggingBytesMax: number;
  readonly laggingMs: number;
  readonly bumpRequestIntervalMs: number;
  readonly gapRecoveredMs: number;
  readonly resendMs: number;
  readonly probeMs: number;
  readonly highWatermarkDelayMs: number;
  readonly highWatermarkRoundMs: number;
  readonly retryIntervalMs: number;
  readonly failoverHoldMsMax: number;
  readonly leaderResignAfterMs: number;
  readonly limboStallMs: number;
  readonly restartWaitMs: number;
  readonly restartSkewMs: number;
  readonly earlyMessagesMax: number;
  readonly earlyBytesMax: number;
  readonly repairsInFlightMax: number;
  readonly recoveryBytesMax: number;
  readonly recoveryOffsetBytesMax: number;
  readonly repairOffsetsMax: number;
  readonly repairBytesPerMs: number;
  readonly repairBatchCostMin: number;
  readonly repairTailOffsets: number;
  readonly repairTasksMax: number;
  readonly repairTurnMs: number;
  readonly portions?: Portions | undefined;
}

export const replicationLimits: ReplicationLimits = {
  blocksInFlightMax: limits.blocksInFlightMax,
  batchesInFlightMax: limits.replicationBatchesMax,
  bytesInFlightMax: limits.replicationBytesMax,
  sendWindowBytes: limits.sendWindowBytes,
  // A smaller limit would make a follower lag that is only working through a full window.
  laggingBytesMax: limits.replicationBytesMax,
  laggingMs: limits.laggingMs,
  bumpRequestIntervalMs: limits.bumpRequestIntervalMs,
  gapRecoveredMs: limits.gapRecoveredMs,
  resendMs: limits.resendMs,
  probeMs: limits.probeMs,
  highWatermarkDelayMs: limits.highWatermarkDelayMs,
  highWatermarkRoundMs: limits.highWatermarkRoundMs,
  retryIntervalMs: limits.retryIntervalMs,
  failoverHoldMsMax: limits.failoverHoldMsMax,
  leaderResignAfterMs: limits.leaderResignAfterMs,
  limboStallMs: limits.limboStallMs,
  restartWaitMs: limits.restartWaitMs,
  restartSkewMs: limits.restartSkewMs,
  earlyMessagesMax: limits.earlyMessagesMax,
  earlyBytesMax: limits.earlyBytesMax,
  repairsInFlightMax: portionSizes.recoveryRepairs,
  recoveryBytesMax: limits.recoveryBytesMax,
  recoveryOffsetBytesMax: limits.recoveryOffsetBytesMax,
  repairOffsetsMax: limits.repairOffsetsMax,
  repairBytesPerMs: limits.repairBytesPerMs,
  repairBatchCostMin: limits.repairBatchCostMin,
  repairTailOffsets: limits.repairTailOffsets,
  repairTasksMax: portionSizes.repairTasks,
  repairTurnMs: limits.repairTurnMs,
};

/** The limits of a node with this memory. Recovery and repair progress with buffers of any size. */
export function replicationLimitsOf(
  memory: MemoryPlan | undefined,
  portions?: Portions,
): ReplicationLimits {
  const portioned = {
    ...replicationLimits,
    portions,
    repairsInFlightMax: portionOf({ portions }, "recoveryRepairs"),
    repairTasksMax: portionOf({ portions }, "repairTasks"),
  };
  if (memory === undefined) return portioned;
  // An early batch that does not fit has to wait for the leader's resend timeout.
  const earlyBytesMin = Math.min(limits.earlyBytesMax, largestBatchOf(memory));
  return {
    ...portioned,
    earlyBytesMax: Math.max(earlyBytesMin, scaleToLimit(limits.earlyBytesMax, memory)),
    recoveryBytesMax: scaleToLimit(limits.recoveryBytesMax, memory),
    recoveryOffsetBytesMax: scaleToLimit(limits.recoveryOffsetBytesMax, memory),
  };
}
