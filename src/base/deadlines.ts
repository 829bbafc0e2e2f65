// A timer wheel. A tick visits only what is due, and the wheel keeps no reference to a canceled entry.
// Clients choose some entries, such as transactional IDs, and with their timeouts the buckets.

import { assert } from "./assert.ts";

/** Width of one bucket: the tick interval. */
const bucketMs = 10;

export class Deadlines<T> {
  readonly #buckets = new Map<number, Set<T>>();
  readonly #bucketByEntry = new Map<T, number>();
  /** The last bucket that expired. */
  #current = 0;

  get size(): number {
    return this.#bucketByEntry.size;
  }

  has(entry: T): boolean {
    return this.#bucketByEntry.has(entry);
  }

  /** Sets or moves a deadline, in monotonic ms. One in the past expires with the next bucket. */
  set(entry: T, deadline: number): void {
    assert(Number.isFinite(deadline), "deadline must be finite");
    this.cancel(entry);
    const bucket = Math.max(Math.ceil(deadline / bucketMs), this.#current + 1);
    this.#bucketByEntry.set(entry, bucket);
    this.#buckets.set(bucket, (this.#buckets.get(bucket) ?? new Set<T>()).add(entry));
  }

  cancel(entry: T): void {
    const bucket = this.#bucketByEntry.get(entry);
    if (bucket === undefined) return;
    this.#bucketByEntry.delete(entry);
    const entries = this.#buckets.get(bucket);
    assert(entries?.delete(entry) === true, "entry must be in its bucket");
    if (entries.size === 0) this.#buckets.delete(bucket);
  }

  /** Removes each entry that is due and passes it to `expire`, which may set and cancel deadlines. */
  advance(now: number, expire: (entry: T) => void): void {
    // Most wheels are empty.
    if (this.#buckets.size === 0)
      return void (this.#current = Math.max(this.#current, Math.floor(now / bucketMs)));
    const target = Math.floor(now / bucketMs);
    if (target - this.#current > this.#buckets.size) {
      // After a long jump (the first tick, a stall), visit only the buckets that exist.
      const due = [...this.#buckets.keys()].filter((bucket) => bucket <= target);
      this.#current = target;
      for (const bucket of due.sort((a, b) => a - b)) this.#expire(bucket, expire);
    }
    while (this.#current < target) {
      this.#current += 1;
      this.#expire(this.#current, expire);
    }
  }

  #expire(bucket: number, expire: (entry: T) => void): void {
    for (const entry of this.#buckets.get(bucket) ?? []) {
      this.cancel(entry);
      expire(entry);
    }
  }
}
