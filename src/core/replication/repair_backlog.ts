// The offsets of one partition that repair has yet to compare, as disjoint intervals.

import { assert } from "../../base/assert.ts";

/**
 * Why offsets are still in a backlog.
 *
 *   due       they have not been compared
 *   blocked   an online peer has not responded, or a source did not send its batches
 *   offline   they have a hole that only an offline peer can fill
 */
export interface Status {
  readonly kind: "due" | "blocked" | "offline";
  /** On the replicator's clock. Infinity if only a trim or a change of nodes or placements can help. */
  readonly retryAt: number;
}

/** The batches with base offsets in [from, to). */
export interface Interval extends Status {
  readonly from: number;
  readonly to: number;
}

export const due: Status = { kind: "due", retryAt: -Infinity };
const noIntervals: readonly Interval[] = [];

export class RepairBacklog {
  /** In ascending order. */
  intervals = noIntervals;
  /** The log position after the last pulled batch, until that is durable. Otherwise 0. */
  unsyncedTo = 0;

  /** Replaces the status of [from, to). Null removes those offsets. */
  set(from: number, to: number, status: Status | null): void {
    if (from >= to || (status === null && this.intervals.length === 0)) return;
    const intervals: Interval[] = [];
    const push = (each: Interval): void => {
      if (each.from >= each.to) return;
      const last = intervals.at(-1);
      assert(last === undefined || last.to <= each.from, "intervals are disjoint and ascending");
      if (last?.to === each.from && last.kind === each.kind && last.retryAt === each.retryAt)
        intervals[intervals.length - 1] = { ...last, to: each.to };
      else intervals.push(each);
    };
    for (const each of this.intervals) push({ ...each, to: Math.min(each.to, from) });
    if (status !== null) push({ ...status, from, to });
    for (const each of this.intervals) push({ ...each, from: Math.max(each.from, to) });
    this.intervals = intervals.length === 0 ? noIntervals : intervals;
  }

  /** Lets every deferred interval run again. */
  wake(): void {
    for (const { kind, from, to } of this.intervals)
      if (kind !== "due") this.set(from, to, { kind, retryAt: 0 });
  }

  /** The lowest due interval, or else the one that has waited longest. So no retry starves the rest. */
  next(now: number): Interval | undefined {
    let best: Interval | undefined;
    for (const each of this.intervals)
      if (each.retryAt <= now && each.retryAt < (best?.retryAt ?? Infinity)) best = each;
    return best;
  }

  /** Whether a batch in [from, to) may be missing or unsynced. */
  isPending(from = 0, to = Infinity): boolean {
    return this.unsyncedTo > 0 || this.intervals.some((each) => each.from < to && each.to > from);
  }

  /** The lowest offset of any status, or Infinity. */
  get start(): number {
    return this.intervals[0]?.from ?? Infinity;
  }
}
