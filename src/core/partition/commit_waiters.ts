// Callbacks that wait for a batch that is already appended, such as a retry of that batch.
//
// Invariant: a partition has one entry for each distinct end offset, in offset order, so the
// replication window bounds its entries. The callers bound the waiters.

import { countLeading, elementAt } from "../../base/arrays.ts";
import type { Offset, Slot } from "../../base/ids.ts";
import type { SealWaiter } from "./deposed_appends.ts";

/** Receives the outcome of one append, exactly once. */
export interface CommitWaiter {
  committed(): void;
  /** This node lost leadership first. The next leader may still recover the batch. */
  failed(slot: Slot): void;
  /** The write quorum is offline. The outcome still follows, possibly after more such calls. */
  stalled?(): void;
  /** Set to wait for the seal instead of failing with the leadership. */
  readonly afterSeal?: SealWaiter;
}

interface Entry {
  readonly end: Offset;
  /** In arrival order. */
  readonly waiters: CommitWaiter[];
}

export class CommitWaiters {
  readonly #entries = new Map<Slot, Entry[]>();

  has(slot: Slot): boolean {
    return this.#entries.has(slot);
  }

  add(slot: Slot, end: Offset, waiter: CommitWaiter): void {
    const entries = this.#entries.get(slot) ?? [];
    this.#entries.set(slot, entries);
    const index = indexOf(entries, end);
    const entry = entries[index];
    if (entry?.end === end) entry.waiters.push(waiter);
    else entries.splice(index, 0, { end, waiters: [waiter] });
  }

  commit(slot: Slot, highWatermark: Offset): void {
    const entries = this.#entries.get(slot);
    if (entries === undefined) return;
    while (entries[0] !== undefined && entries[0].end <= highWatermark)
      for (const waiter of entries.shift()?.waiters ?? []) waiter.committed();
    if (entries.length === 0) this.#entries.delete(slot);
  }

  /** Notifies the waiters of the batch that ends at `end`. They keep waiting. */
  stall(slot: Slot, end: Offset): void {
    const entries = this.#entries.get(slot) ?? [];
    const entry = entries[indexOf(entries, end)];
    if (entry?.end === end) for (const waiter of entry.waiters) waiter.stalled?.();
  }

  fail(slot: Slot): void {
    for (const { waiters } of this.#entries.get(slot) ?? [])
      for (const waiter of waiters) waiter.failed(slot);
    this.#entries.delete(slot);
  }
}

/** Returns the index of the first entry at or above `end`, or the number of entries. */
function indexOf(entries: readonly Entry[], end: Offset): number {
  return countLeading(entries.length, (i) => elementAt(entries, i).end < end);
}
