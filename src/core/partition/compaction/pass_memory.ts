// One pass's share of the `cleaner` pool. Clients decide the size of its producer table and of its
// batches, and either can exceed the whole pool. So the passes take turns to exceed it.
//
// Invariant: the pass that has the turn waits for no other pass.

import type { Budget } from "../../../limits/budget.ts";
import type { Signal, Steps } from "../../../base/steps.ts";
import { nodeOwner } from "../../../limits/memory_plan.ts";

/** Of the passes that share one, only the holder may grow beyond the pool. */
export interface PassTurn {
  holder: PassMemory | null;
}

/** Caps log.cleaner.io.buffer.size, because each read passes through the data thread. */
export const readBytesMax = 4 * 1024 * 1024;

/** Each part is charged `copyCount` times its size. Up to `smallBytes`, it never waits. */
const parts = {
  /** The key map and the aborted transactions, which the cleaner's lanes bound. */
  keys: { copyCount: 1, smallBytes: Infinity },
  /** A read, and what the worker keeps of it. */
  batches: { copyCount: 2, smallBytes: readBytesMax },
  /** By the size of its snapshot. The table takes twice that, and the snapshot is copied twice. */
  producers: { copyCount: 5, smallBytes: 64 * 1024 },
} as const;

export type PassPart = keyof typeof parts;

export class PassMemory {
  readonly #pool: Budget;
  readonly #turn: PassTurn;
  readonly #held: Record<PassPart, number> = { keys: 0, batches: 0, producers: 0 };

  constructor(pool: Budget, turn: PassTurn) {
    this.#pool = pool;
    this.#turn = turn;
  }

  /** Sets the size of a part. Returns false, and changes nothing, if the pass must wait. */
  tryResize(part: PassPart, bytes: number): boolean {
    const [pool, turn] = [this.#pool, this.#turn];
    const { copyCount, smallBytes } = parts[part];
    const growth = copyCount * bytes - this.#held[part];
    if (growth > 0 && bytes > smallBytes && pool.used + growth > pool.capacity) {
      turn.holder ??= this;
      if (turn.holder !== this) return false;
    }
    this.#held[part] += growth;
    pool.charge(nodeOwner, growth);
    if (turn.holder === this && (pool.used <= pool.capacity || this.#isSmall)) turn.holder = null;
    return true;
  }

  *resize(part: PassPart, bytes: number, ticked: Signal): Steps {
    while (!this.tryResize(part, bytes)) yield* ticked.wait();
  }

  release(): void {
    for (const part of ["keys", "batches", "producers"] as const) this.tryResize(part, 0);
  }

  get #isSmall(): boolean {
    return (["batches", "producers"] as const).every(
      (part) => this.#held[part] <= parts[part].copyCount * parts[part].smallBytes,
    );
  }
}
