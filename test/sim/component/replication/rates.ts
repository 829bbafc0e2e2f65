// Fault rates of a replication run, and limits that are small enough for every run to hit them.

import {
  replicationLimits,
  type ReplicationLimits,
} from "../../../../src/core/replication/settings.ts";

export const limits: ReplicationLimits = {
  ...replicationLimits,
  blocksInFlightMax: 2,
  batchesInFlightMax: 8,
  bytesInFlightMax: 64,
  sendWindowBytes: 96,
  laggingBytesMax: 64,
  laggingMs: 200,
  bumpRequestIntervalMs: 100,
  restartWaitMs: 300,
  restartSkewMs: 100,
  earlyMessagesMax: 8,
  earlyBytesMax: 48,
  repairsInFlightMax: 2,
  recoveryBytesMax: 16,
  recoveryOffsetBytesMax: 96,
  repairOffsetsMax: 16,
  repairBytesPerMs: 8,
  repairBatchCostMin: 0,
  repairTailOffsets: 24,
  repairTasksMax: 2,
  repairTurnMs: 10,
};

/** Probabilities per mille (per message or per fault round), or delays in milliseconds. */
export interface Rates {
  readonly drop: number;
  readonly duplicate: number;
  readonly delay: number;
  readonly partition: number;
  readonly crash: number;
  readonly powerCut: number;
  readonly powerCutAll: number;
  readonly survive: number;
  readonly diskLoss: number;
  readonly corruption: number;
  readonly pause: number;
  readonly slowSync: number;
  /** A clock jumps forward, as after a suspend. */
  readonly clock: number;
  readonly declareLost: number;
  readonly assign: number;
  readonly replace: number;
  readonly strategy: number;
  readonly transfer: number;
  readonly trim: number;
  readonly metadataDelay: number;
  readonly metadataStall: number;
  readonly produceMs: number;
}

/**
 * Swarm testing: each fault is disabled in many runs, which lets the others reach deeper states.
 */
export function drawRates(pick: (of: readonly number[]) => number): Rates {
  const one = (...of: readonly number[]): number => pick(of);
  return {
    drop: one(0, 0, 10, 50, 200),
    duplicate: one(0, 0, 20, 100),
    delay: one(1, 3, 20, 80),
    partition: one(0, 0, 4, 15),
    crash: one(0, 0, 4, 15),
    powerCut: one(0, 0, 4, 15),
    powerCutAll: one(0, 0, 0, 10),
    survive: one(0, 300, 700),
    diskLoss: one(0, 0, 3, 10),
    corruption: one(0, 0, 4),
    pause: one(0, 0, 5),
    slowSync: one(0, 20, 100),
    clock: one(0, 0, 5),
    declareLost: one(0, 0, 20, 200),
    assign: one(0, 10, 40, 160),
    replace: one(0, 0, 20, 80),
    strategy: one(0, 0, 30),
    transfer: one(0, 0, 30),
    trim: one(0, 0, 20),
    metadataDelay: one(1, 5, 60),
    metadataStall: one(0, 0, 5),
    produceMs: one(5, 15, 40),
  };
}
