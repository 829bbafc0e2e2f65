// Charges one compaction pass or upload to the `background` pool.
//
// The number of jobs bounds what they ordinarily need. But clients decide the size of a batch and of a
// producer table, and either can exceed the whole pool. A job that needs that much waits for a
// reservation, and keeps it for as long as the pool is over its limit, so such jobs run one at a time.
//
// Invariant: a job that holds a reservation does not wait for memory, so every job finishes.

import type { Signal, Steps } from "../../base/steps.ts";
import type { Budget, Holding, Reservation } from "../../limits/budget.ts";
import { nodeOwner } from "../../limits/memory_plan.ts";

/** Each part is charged this many times its size. */
const copyCounts = {
  /** A read, its transfer to the worker, and what the worker keeps of it. */
  batches: 3,
  /** By the size of its snapshot. The table takes twice that, and the snapshot is copied like a batch. */
  producers: 5,
} as const;

export type JobPart = keyof typeof copyCounts;

interface JobSizes {
  /** Charged from the start, such as a key map or the chunk of an upload. */
  readonly fixedBytes: number;
  /** What the parts may take without a wait. */
  readonly ordinaryBytes: number;
}

export class JobMemory {
  readonly #pool: Budget;
  readonly #sizes: JobSizes;
  /** Everything that is not in the reservation. */
  readonly #holding: Holding;
  readonly #parts: Record<JobPart, number> = { batches: 0, producers: 0 };
  #reserved: { readonly bytes: number; readonly reservation: Reservation } | null = null;

  constructor(pool: Budget, sizes: JobSizes) {
    this.#pool = pool;
    this.#sizes = sizes;
    this.#holding = pool.hold(nodeOwner);
    this.#holding.resize(sizes.fixedBytes);
  }

  /** Sets the size of a part. Returns false if the job must wait, and then call this again. */
  tryResize(part: JobPart, size: number): boolean {
    const pool = this.#pool;
    const { fixedBytes, ordinaryBytes } = this.#sizes;
    const growth = copyCounts[part] * size - this.#parts[part];
    const bytes = this.#parts.batches + this.#parts.producers + growth;
    if (growth > 0 && bytes > ordinaryBytes && !pool.canCharge(nodeOwner, growth)) {
      this.#reserved ??= { bytes: growth, reservation: pool.reserve(nodeOwner, growth, () => {}) };
      if (!this.#reserved.reservation.isGranted) return false;
    }
    this.#parts[part] += growth;
    const reservedBytes = this.#reserved?.reservation.isGranted ? this.#reserved.bytes : 0;
    this.#holding.resize(fixedBytes + Math.max(0, bytes - reservedBytes));
    if (reservedBytes > 0 && bytes > ordinaryBytes && pool.used > pool.limit) return true;
    this.#releaseReservation();
    this.#holding.resize(fixedBytes + bytes);
    return true;
  }

  *resize(part: JobPart, size: number, ticked: Signal): Steps {
    while (!this.tryResize(part, size)) yield* ticked.wait();
  }

  /** The size is known only after a read. Without room, the job drops the result and reads it again. */
  *read<T>(
    part: JobPart,
    read: () => Steps<T>,
    sizeOf: (result: T) => number,
    ticked: Signal,
  ): Steps<T> {
    for (;;) {
      let result: T | null = yield* read();
      const size = sizeOf(result);
      if (this.tryResize(part, size)) return result;
      result = null;
      yield* this.resize(part, size, ticked);
    }
  }

  /** Call when the job has ended, even if it is waiting. */
  release(): void {
    this.#releaseReservation();
    this.#holding.resize(0);
  }

  #releaseReservation(): void {
    this.#reserved?.reservation.release();
    this.#reserved = null;
  }
}
