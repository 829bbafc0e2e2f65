// The memory in which a node's suppliers keep records. They share a part of the `state` pool, and the
// cache that was used least recently is dropped first.

import type { Budget, Holding } from "../../../limits/budget.ts";
import { nodeOwner } from "../../../limits/memory_plan.ts";

export interface RecordCache {
  /** Frees all records. The cache must still make progress afterward. */
  dropRecords(): void;
}

const poolFraction = 1 / 8;

export class RecordCaches {
  readonly #pool: Budget;
  /** The size of each, least recently used first. */
  readonly #sizes = new Map<RecordCache, number>();
  #memory: Holding | null = null;

  constructor(pool: Budget) {
    this.#pool = pool;
  }

  /** What each cache can have without displacing another. */
  get fairBytes(): number {
    return (poolFraction * this.#pool.capacity) / Math.max(1, this.#sizes.size);
  }

  /** Call after a cache was used or has changed. */
  update(cache: RecordCache, bytes: number): void {
    const memory = (this.#memory ??= this.#pool.hold(nodeOwner));
    memory.resize(memory.amount + bytes - (this.#sizes.get(cache) ?? 0));
    this.#sizes.delete(cache);
    this.#sizes.set(cache, bytes);
    for (const [other, size] of this.#sizes) {
      if (memory.amount <= poolFraction * this.#pool.capacity) return;
      if (other === cache || size === 0) continue;
      other.dropRecords();
      this.#sizes.set(other, 0);
      memory.resize(memory.amount - size);
    }
  }

  remove(cache: RecordCache): void {
    this.#memory?.resize(this.#memory.amount - (this.#sizes.get(cache) ?? 0));
    this.#sizes.delete(cache);
  }
}
