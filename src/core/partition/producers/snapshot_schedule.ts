// Decides when a leader writes the producer snapshot of a partition that has changed (ADR 14).
//
// A partition is due `delayMs` after its first append since the last snapshot. Snapshots spend credit,
// which time and appends earn, so large tables wait longer. The batches that no snapshot covers then
// number about as many as the node's tables have rows.

import type { Slot } from "../../../base/ids.ts";
import { producerSnapshotDelayMs, producerSnapshotIntervalRatio } from "../../../limits/limits.ts";
import { type HasPortions, isPortionFull } from "../../../limits/portions.ts";

/** In snapshot bytes. Time alone pays for 1,000 partitions with one producer each in every round. */
const Credit = { perMs: 32, perBatch: 128, max: 1024 * 1024 } as const;
/** The frame and message around a snapshot. */
const snapshotOverheadBytes = 160;

export class SnapshotSchedule {
  /** Simulations lower it. */
  delayMs = producerSnapshotDelayMs;
  /** The monotonic ms of each partition's first change since its snapshot, oldest first. */
  readonly changedAt = new Map<Slot, number>();
  /** Negative after a large snapshot. */
  #credit: number = Credit.max;
  #now = 0;

  /** `bytes` is the size of an appended batch, or 0. */
  onChange(slot: Slot, bytes: number, now: number): void {
    this.#credit += Credit.perBatch + bytes / producerSnapshotIntervalRatio;
    if (!this.changedAt.has(slot)) this.changedAt.set(slot, now);
  }

  onSnapshot(slot: Slot, bytes: number): void {
    this.#credit -= bytes + snapshotOverheadBytes;
    this.changedAt.delete(slot);
  }

  /** `write` must call `onSnapshot`. */
  tick(now: number, write: (slot: Slot) => void, settings: HasPortions = {}): void {
    this.#credit = Math.min(Credit.max, this.#credit + (now - this.#now) * Credit.perMs);
    this.#now = now;
    let count = 0;
    for (const [slot, changedAt] of this.changedAt) {
      if (now < changedAt + this.delayMs || this.#credit <= 0) return;
      if (isPortionFull(settings, "producerSnapshotsPerTick", count)) return;
      count += 1;
      write(slot);
    }
  }
}
