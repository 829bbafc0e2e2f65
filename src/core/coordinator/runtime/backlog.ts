// Shares a coordinator's uncommitted batches among their owners. A request of 60 bytes can rewrite a
// record of 4 MiB, so the requests pool does not limit them.

import { Budget } from "../../../limits/budget.ts";
import { coordinatorBacklogBytesMax } from "../../../limits/limits.ts";

/** The bookkeeping and the waiting responses of a batch. */
const batchOverheadBytes = 512;

export class Backlog {
  /** Separate from the pool, so that a pool that producers have filled does not stop heartbeats. */
  readonly #shares: Budget;

  /** The batches take their memory from `pool`. */
  constructor(pool: Budget) {
    this.#shares = new Budget(Math.min(pool.capacity / 4, coordinatorBacklogBytesMax));
  }

  /** One operation can exceed the capacity, so an owner that holds little is always admitted. */
  hasRoom(owner: string): boolean {
    const shares = this.#shares;
    return shares.heldBy(owner) < shares.capacity / 64 || shares.roomFor(owner) > 0;
  }

  add(owner: string, batchBytes: number): void {
    this.#shares.charge(owner, batchBytes + batchOverheadBytes);
  }

  remove(owner: string, batchBytes: number): void {
    this.#shares.charge(owner, -batchBytes - batchOverheadBytes);
  }
}
