// Lets the control thread distinguish a hung data thread from a busy one.
//
// A failover of thousands of partitions can delay the next tick by seconds. Fencing the node for
// that would give the other nodes as much work, and they would be fenced in turn.

import { f64At } from "../../base/arrays.ts";
import { dataThreadBusyMsMax } from "../../limits/limits.ts";

/**
 * Indexes of the shared counters. `work` counts steps, per-partition effects and client events.
 * `isCollecting` is 1 during a forced garbage collection, which cannot count its work.
 */
export const Activity = {
  ticks: 0,
  work: 1,
  diskWaitMs: 2,
  silentPeerCount: 3,
  isCollecting: 4,
  metadataIndex: 5,
} as const;

/** Allocates the counters, which the data thread writes and the control thread reads. */
export function newActivityCounters(): Float64Array {
  return new Float64Array(new SharedArrayBuffer(6 * Float64Array.BYTES_PER_ELEMENT));
}

/** Increments the counter at an `Activity` index. */
export function countActivity(counters: Float64Array, index: number): void {
  counters[index] = f64At(counters, index) + 1;
}

export class StallDetector {
  readonly #counters: Float64Array;
  readonly #seen = Float64Array.of(-1, -1);
  readonly #changedAt = Float64Array.of(0, 0);

  constructor(counters: Float64Array) {
    this.#counters = counters;
  }

  /** How long the data thread has been stalled at `now`, in monotonic ms. Call it regularly. */
  stalledMs(now: number): number {
    if (f64At(this.#counters, Activity.isCollecting) > 0) this.#changedAt[Activity.work] = now;
    return Math.max(
      this.#ageMs(Activity.work, now),
      this.#ageMs(Activity.ticks, now) - dataThreadBusyMsMax,
    );
  }

  #ageMs(index: number, now: number): number {
    const count = f64At(this.#counters, index);
    if (count !== this.#seen[index]) this.#changedAt[index] = now;
    this.#seen[index] = count;
    return now - f64At(this.#changedAt, index);
  }
}
