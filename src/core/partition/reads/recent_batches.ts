// Caches the newest committed batches of partitions that this node leads but does not store, so
// that a caught-up consumer needs no read from a peer. Eviction is first in, first out across all
// partitions.

import { countLeading, elementAt, noBytes } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import type { Slot } from "../../../base/ids.ts";
import type { Budget } from "../../../limits/budget.ts";
import { nodeOwner } from "../../../limits/memory_plan.ts";

/** Consecutive batches of one partition. The oldest is at index `head`. */
interface Tail {
  readonly slot: Slot;
  readonly bases: number[];
  readonly batches: Uint8Array[];
  head: number;
  end: number;
}

/** Arrays are compacted once they have this many evicted entries. */
const evictedEntriesMax = 1024;

/** Each entry costs several hundred bytes of heap, which is more than a small batch itself. */
const batchCountMax = 32_768;

export class RecentBatches {
  readonly #pool: () => Budget;
  readonly #tails = new Map<Slot, Tail>();
  /** One entry per batch, in insertion order. Entries before `#oldest` are evicted. */
  #order: Tail[] = [];
  #oldest = 0;
  #bytes = 0;
  #batchCount = 0;

  /** The cache takes up to a quarter of the pool. */
  constructor(pool: () => Budget) {
    this.#pool = pool;
  }

  #resize(bytes: number): void {
    this.#bytes += bytes;
    this.#pool().charge(nodeOwner, bytes);
  }

  get bytes(): number {
    return this.#bytes;
  }

  add(slot: Slot, base: number, end: number, batch: Uint8Array): void {
    let tail = this.#tails.get(slot);
    if (tail === undefined || tail.end !== base) {
      this.drop(slot);
      tail = { slot, bases: [], batches: [], head: 0, end: base };
      this.#tails.set(slot, tail);
    }
    tail.bases.push(base);
    tail.batches.push(batch);
    tail.end = end;
    this.#order.push(tail);
    this.#batchCount += 1;
    this.#resize(batch.byteLength);
    const bytesMax = this.#pool().capacity / 4;
    while (this.#bytes > bytesMax || this.#batchCount > batchCountMax) this.#evict();
  }

  #evict(): void {
    const tail = this.#order[this.#oldest];
    assert(tail !== undefined, "every cached batch is in the eviction queue");
    this.#oldest += 1;
    if (this.#oldest > evictedEntriesMax) {
      this.#order = this.#order.slice(this.#oldest);
      this.#oldest = 0;
    }
    // A dropped partition's bytes were already subtracted.
    if (this.#tails.get(tail.slot) === tail) this.#shift(tail);
  }

  #shift(tail: Tail): void {
    this.#resize(-elementAt(tail.batches, tail.head).byteLength);
    tail.batches[tail.head] = noBytes;
    tail.head += 1;
    this.#batchCount -= 1;
    if (tail.head === tail.batches.length) this.#tails.delete(tail.slot);
    if (tail.head <= evictedEntriesMax) return;
    tail.bases.splice(0, tail.head);
    tail.batches.splice(0, tail.head);
    tail.head = 0;
  }

  drop(slot: Slot): void {
    const tail = this.#tails.get(slot);
    if (tail === undefined) return;
    for (const batch of tail.batches.slice(tail.head)) this.#resize(-batch.byteLength);
    this.#batchCount -= tail.batches.length - tail.head;
    tail.batches.length = 0;
    this.#tails.delete(slot);
    // Eviction also removes the dropped entries, but a cache that never fills never evicts.
    if (this.#order.length <= 2 * this.#batchCount + evictedEntriesMax) return;
    this.#order = this.#order
      .slice(this.#oldest)
      .filter((each) => this.#tails.get(each.slot) === each);
    this.#oldest = 0;
  }

  /**
   * Returns whole batches from the one containing `from` up to `limit`: about `bytesMax`, and at
   * least one. Returns null on a cache miss.
   */
  read(
    slot: Slot,
    from: number,
    limit: number,
    bytesMax: number,
  ): { readonly records: Uint8Array; readonly next: number } | null {
    const tail = this.#tails.get(slot);
    if (tail === undefined || from >= tail.end) return null;
    const first = indexOf(tail, from);
    if (first < 0) return null;
    let last = first;
    let bytes = 0;
    for (; last < tail.batches.length; last += 1) {
      const size = elementAt(tail.batches, last).byteLength;
      if (last > first && bytes + size > bytesMax) break;
      if ((tail.bases[last + 1] ?? tail.end) > limit) break;
      bytes += size;
    }
    if (last === first) return null;
    const records = new Uint8Array(bytes);
    let at = 0;
    for (const batch of tail.batches.slice(first, last)) {
      records.set(batch, at);
      at += batch.byteLength;
    }
    return { records, next: tail.bases[last] ?? tail.end };
  }
}

/** Returns the index of the batch that contains the offset, or -1 if it was evicted. */
function indexOf(tail: Tail, offset: number): number {
  const { head, bases } = tail;
  const count = countLeading(bases.length - head, (i) => elementAt(bases, head + i) <= offset);
  return count === 0 ? -1 : head + count - 1;
}
