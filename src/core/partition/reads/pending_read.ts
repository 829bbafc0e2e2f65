// The outcomes of one read while some of its parts wait for a chunk, a peer or the bucket.
//
// Invariant: the records that a client's read holds between steps are charged to its owner. If they do
// not fit, the read completes at once, and its other parts return nothing. Each part returns a whole
// batch whatever its limit, so the read drops those that exceed the pool.

import type { Budget } from "../../../limits/budget.ts";
import type { ReadOutcome } from "../../../contracts/host/node_contract.ts";

export class PendingRead {
  isDone = false;
  readonly #pool: Budget;
  /** Null if the node reads for itself, which no limit applies to. */
  readonly #owner: string | null;
  readonly #bytesMax: number;
  readonly #outcomes: ReadOutcome[];
  readonly #done: (outcomes: readonly ReadOutcome[]) => void;
  #pendingCount = 0;
  #firstIndex: number | undefined;
  #heldBytes = 0;

  /** Until `start`, the caller may change `outcomes`. Their records must outlive the step. */
  constructor(
    pool: Budget,
    owner: string | null,
    bytesMax: number,
    outcomes: ReadOutcome[],
    done: (outcomes: readonly ReadOutcome[]) => void,
  ) {
    this.#pool = pool;
    this.#owner = owner;
    this.#bytesMax = bytesMax;
    this.#outcomes = outcomes;
    this.#done = done;
  }

  /** Whether a part that has not started yet should return nothing. */
  get isFull(): boolean {
    return this.isDone || (this.#heldBytes > 0 && this.#heldBytes >= this.#bytesMax);
  }

  /**
   * Expects `count` calls of `add`. The part at `firstIndex` may exceed the limit (KIP-74). Returns
   * false if the read has completed instead.
   */
  start(count: number, firstIndex: number | undefined): boolean {
    this.#pendingCount = count;
    this.#firstIndex = firstIndex;
    const bytes = this.#outcomes.reduce((sum, { records }) => sum + records.length, 0);
    return this.#holdOrComplete(bytes, bytes);
  }

  /** Takes outcomes, with the indexes of their parts. Their records are valid only during the call. */
  add(found: readonly (readonly [index: number, outcome: ReadOutcome])[]): void {
    if (this.isDone) return;
    let bytes = 0;
    const accepted = found.filter(([index, { records }]) => {
      const before = this.#heldBytes + bytes;
      if (before > 0 && records.length > 0 && before + records.length > this.#totalMaxFor(index))
        return false;
      bytes += records.length;
      return true;
    });
    for (const [index, outcome] of accepted) this.#outcomes[index] = outcome;
    this.#pendingCount -= 1;
    // Without room for another such result, waiting would only keep the pool from other responses.
    if (!this.#holdOrComplete(bytes, 2 * bytes)) return;
    for (const [index, outcome] of accepted) this.#outcomes[index] = retained(outcome);
  }

  /** The most that the read may hold with this part, unless no other part has records. */
  #totalMaxFor(index: number): number {
    if (this.#owner === null) return Infinity;
    if (index === this.#firstIndex) return this.#pool.capacity;
    return Math.min(this.#bytesMax, this.#heldBytes + this.#pool.roomFor(this.#owner));
  }

  /** Returns whether the read keeps waiting, which requires `roomMin` in its owner's allowance. */
  #holdOrComplete(bytes: number, roomMin: number): boolean {
    const owner = this.#owner;
    if (this.#pendingCount > 0 && (owner === null || this.#pool.canCharge(owner, roomMin))) {
      if (owner !== null) this.#pool.charge(owner, bytes);
      this.#heldBytes += bytes;
      return true;
    }
    this.isDone = true;
    if (owner !== null) this.#pool.charge(owner, -this.#heldBytes);
    // Parts that are still in flight refer to this object.
    this.#done(this.#outcomes.splice(0));
    return false;
  }
}

/** Copies the records so that they outlive the step. */
export function retained(outcome: ReadOutcome): ReadOutcome {
  return { ...outcome, records: new Uint8Array(outcome.records) };
}
