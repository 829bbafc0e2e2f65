// What the workers of one queue have done lately, as its coordinator learns from the leaders' loads and
// saves (ADR 450). It is not stored, so it starts again with each load of the shard.
//
// A job that fails is retried, so it ends later than the jobs around it. The last deaths of a batch
// therefore say nothing about its workers:
//
// 1. Of 1,000 jobs, ten fail and wait for a retry. The other 990 succeed.
// 2. The ten use up their attempts, and die one after another.
// 3. All ten had failed before the last success, so they are *excused*, and `deathCount` stays 0.

import type { PartitionIndex } from "../../../base/ids.ts";
import { countFinished, countRecords, type StoredState } from "../../../contracts/log/share.ts";
import type { OffsetGaps } from "../../../contracts/operations/offset_gaps.ts";

export interface Save {
  readonly partition: PartitionIndex;
  readonly before: StoredState;
  readonly after: StoredState;
  /** -1 from a leader that does not count them. */
  readonly acceptedCount: number;
  readonly gaps: OffsetGaps;
}

export class QueueActivity {
  /** Monotonic ms. An HTTP worker is no member, so only its requests show that it exists. */
  httpWorkerSeenAt = -Infinity;
  /** The jobs that were accepted or have died. Duplicates and canceled jobs do not count. */
  finishedCount = 0;
  /** The jobs that have died since the last success without being excused, and when the last one did. */
  deathCount = 0;
  diedAt = -Infinity;
  #excusedCount = 0;
  /** The unfinished jobs that have failed, for the partitions that have any. */
  readonly #failedCounts = new Map<PartitionIndex, number>();

  /** A success may have come just before the load. */
  constructor(states: ReadonlyMap<PartitionIndex, StoredState>) {
    for (const [partition, state] of states) this.#countFailed(partition, state);
    this.#excuseFailed();
  }

  onSave({ partition, before, after, acceptedCount, gaps }: Save, now: number): void {
    const died = Math.max(0, after.deadCount - before.deadCount);
    const accepted =
      acceptedCount >= 0
        ? acceptedCount
        : Math.max(0, countFinished(after, gaps) - countFinished(before, gaps) - died);
    this.finishedCount += accepted + died;
    this.#countFailed(partition, after);
    if (accepted > 0) return this.#excuseFailed();
    const excused = Math.min(died, this.#excusedCount);
    this.#excusedCount -= excused;
    if (died === excused) return;
    this.deathCount += died - excused;
    this.diedAt = now;
  }

  #countFailed(partition: PartitionIndex, state: StoredState): void {
    const { retried, archiving } = countRecords(state, 0, -1);
    if (retried + archiving > 0) this.#failedCounts.set(partition, retried + archiving);
    else this.#failedCounts.delete(partition);
  }

  #excuseFailed(): void {
    this.deathCount = 0;
    this.#excusedCount = 0;
    for (const count of this.#failedCounts.values()) this.#excusedCount += count;
  }
}
