// Lets the control thread distinguish a hung data thread from a busy one.
//
// A failover of thousands of partitions can delay the next tick by seconds. Fencing the node for
// that would give the other nodes as much work, and they would be fenced in turn.

import { f64At } from "../../base/arrays.ts";
import { dataThreadBusyMsMax } from "../../limits/limits.ts";

/**
 * Indexes of the shared counters. `work` counts steps, per-partition effects and client events.
 * `isCollecting` is 1 during a forced garbage collection, which cannot count its work. `lastStep` and
 * `lastHttpRoute` are the positions of labels.
 */
export const Activity = {
  ticks: 0,
  work: 1,
  diskWaitMs: 2,
  silentPeerCount: 3,
  isCollecting: 4,
  metadataIndex: 5,
  isStepping: 6,
  lastStep: 7,
  lastHttpRoute: 8,
} as const;

const counterCount = Object.keys(Activity).length;
const counterBytes = counterCount * Float64Array.BYTES_PER_ELEMENT;
/** The labels follow the counters, each with a zero byte after it. This holds every step, API and route. */
const labelBytes = 16 * 1024;

/** Allocates the counters, which the data thread writes and the control thread reads. */
export function newActivityCounters(): Float64Array {
  return new Float64Array(new SharedArrayBuffer(counterBytes + labelBytes), 0, counterCount);
}

/** Increments the counter at an `Activity` index. */
export function countActivity(counters: Float64Array, index: number): void {
  counters[index] = f64At(counters, index) + 1;
}

/** Lets the data thread name its work. The text of a label is copied only on its first use. */
export class ActivityLabels {
  readonly #counters: Float64Array;
  readonly #positions = new Map<string, number>();
  /** Position 0 is the empty label. */
  #end = 1;

  constructor(counters: Float64Array) {
    this.#counters = counters;
  }

  /** `label` must be an ASCII constant of the program. */
  set(index: number, label: string): void {
    this.#counters[index] = this.#positions.get(label) ?? this.#add(label);
  }

  #add(label: string): number {
    const position = this.#end;
    if (position + label.length >= labelBytes) return 0;
    Buffer.from(this.#counters.buffer, counterBytes).write(label, position, "latin1");
    this.#end += label.length + 1;
    this.#positions.set(label, position);
    return position;
  }
}

export function labelAt(counters: Float64Array, index: number): string {
  const rest = Buffer.from(counters.buffer, counterBytes + f64At(counters, index));
  return rest.toString("latin1", 0, rest.indexOf(0));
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
