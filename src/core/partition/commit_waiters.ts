// Callbacks that wait for a batch of one partition that is already appended, such as a retry of it.
//
// Invariant: there is one entry for each distinct end offset, in offset order, so the uncommitted
// batches bound the entries. The callers bound the waiters.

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
  /** Set if the caller accounts for the batch's memory. Otherwise it is charged to `replication`. */
  readonly isCharged?: boolean;
  /** Set to wait for the seal instead of failing with the leadership. */
  readonly afterSeal?: SealWaiter;
}

interface Entry {
  readonly end: Offset;
  /** In arrival order. */
  readonly waiters: CommitWaiter[];
}

export class CommitWaiters {
  readonly #entries: Entry[] = [];

  add(end: Offset, waiter: CommitWaiter): void {
    const index = this.#indexOf(end);
    const entry = this.#entries[index];
    if (entry?.end === end) entry.waiters.push(waiter);
    else this.#entries.splice(index, 0, { end, waiters: [waiter] });
  }

  commit(highWatermark: Offset): void {
    const entries = this.#entries;
    while (entries[0] !== undefined && entries[0].end <= highWatermark)
      for (const waiter of entries.shift()?.waiters ?? []) waiter.committed();
  }

  /** Notifies the waiters of the batch that ends at `end`. They keep waiting. */
  stall(end: Offset): void {
    const entry = this.#entries[this.#indexOf(end)];
    if (entry?.end === end) for (const waiter of entry.waiters) waiter.stalled?.();
  }

  fail(slot: Slot): void {
    for (const { waiters } of this.#entries.splice(0))
      for (const waiter of waiters) waiter.failed(slot);
  }

  /** Returns the index of the first entry at or above `end`, or the number of entries. */
  #indexOf(end: Offset): number {
    return countLeading(this.#entries.length, (i) => elementAt(this.#entries, i).end < end);
  }
}
