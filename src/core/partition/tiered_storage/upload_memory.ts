// One upload's share of the `uploads` pool. It reserves its chunk, but a single batch or a producer
// snapshot can be larger than the whole pool, and the size of a batch is known only after the read.
// So uploads take turns for anything that may be large. If it is, the upload is charged for it, and
// keeps the turn until the object is stored. A producer table is charged from a much smaller size,
// and needs the turn once the pool is over its capacity.
//
// Invariant: the upload that has the turn waits for no other upload.

import type { Budget } from "../../../limits/budget.ts";
import { Signal, type Steps } from "../../../base/steps.ts";
import { nodeOwner } from "../../../limits/memory_plan.ts";

/** A read, the transfer to the worker and the object. */
const copyCount = 3;
/** A producer table takes about twice the size of its snapshot, which is then copied like a batch. */
const producerCopyCount = 2 + copyCount;
/** A table whose snapshot is at most this part of the pool is left to the reservation for the chunk. */
const smallSnapshotShare = 1 / 256;

/** A batch or snapshot up to this size is left to the reservation for the chunk. */
export function ordinaryBytesMaxOf(pool: Budget): number {
  return Math.max(2 * 1024 * 1024, pool.capacity / 16);
}

/** All uploads of a node share one. */
export class UploadTurn {
  holder: UploadMemory | null = null;
  readonly released = new Signal();
}

export class UploadMemory {
  readonly #pool: Budget;
  readonly #turn: UploadTurn;
  readonly #reservedBytes: number;
  #largeBytes = 0;
  #producerBytes = 0;
  #keepsTurn = false;

  constructor(pool: Budget, turn: UploadTurn, reservedBytes: number) {
    this.#pool = pool;
    this.#turn = turn;
    this.#reservedBytes = reservedBytes;
    pool.charge(nodeOwner, reservedBytes);
  }

  *takeTurn(): Steps {
    const turn = this.#turn;
    while ((turn.holder ?? this) !== this) yield* turn.released.wait();
    turn.holder = this;
  }

  isLarge(bytes: number): boolean {
    return bytes > ordinaryBytesMaxOf(this.#pool);
  }

  /** Charges a batch or snapshot if it is large. */
  chargeIfLarge(bytes: number): void {
    if (!this.isLarge(bytes)) return;
    this.#largeBytes += copyCount * bytes;
    this.#pool.charge(nodeOwner, copyCount * bytes);
    this.#keepsTurn = true;
  }

  /** Charges a producer table with a snapshot of this size, and waits until it may be built or grow. */
  *chargeProducers(snapshotBytes: number): Steps {
    const pool = this.#pool;
    if (snapshotBytes <= smallSnapshotShare * pool.capacity) return;
    pool.charge(nodeOwner, producerCopyCount * snapshotBytes - this.#producerBytes);
    this.#producerBytes = producerCopyCount * snapshotBytes;
    if (pool.used <= pool.capacity) return;
    yield* this.takeTurn();
    this.#keepsTurn = true;
  }

  /** Does nothing while the upload holds something large. Other uploads may run during the call. */
  passTurn(): void {
    if (this.#turn.holder !== this || this.#keepsTurn) return;
    this.#turn.holder = null;
    this.#turn.released.notify();
  }

  releaseLarge(): void {
    this.#pool.charge(nodeOwner, -this.#largeBytes - this.#producerBytes);
    this.#largeBytes = 0;
    this.#producerBytes = 0;
    this.#keepsTurn = false;
    this.passTurn();
  }

  /** Call once, when the upload has ended. */
  release(): void {
    this.#pool.charge(nodeOwner, -this.#reservedBytes);
    this.releaseLarge();
  }
}
