// The response memory of one ShareFetch from the gateway or a peer. Dropping acquired records would
// cost them a delivery attempt, so the leader reserves room first, and a response is never refused.
// A node that forwards the fetch sends the size that it has reserved, and the leader stays within that.

import type { Budget } from "../../limits/budget.ts";

/** A gateway reserves this much before it sends a ShareFetch. Only a larger batch exceeds it. */
export const shareFetchBytes = 256 * 1024;
/** After this many, an owner's only large response needs no room, so that any batch is readable. */
export const rejectionsMax = 20;

/** By pool and owner, the number of larger responses. Locks and sessions in the pool do not drain. */
const largeCounts = new WeakMap<Budget, Map<string, number>>();

export class AcquiredRecords {
  readonly #budget: Budget;
  readonly #owner: string;
  readonly #largeCounts: Map<string, number>;
  readonly #onWait: () => void;
  #bytes = 0;
  #rejectionCount = 0;

  /** `onWait` must release what the request has reserved, because other requests wait for that room. */
  constructor(budget: Budget, owner: string, onWait = (): void => {}) {
    this.#onWait = onWait;
    this.#budget = budget;
    this.#owner = owner;
    this.#largeCounts = largeCounts.get(budget) ?? new Map();
    largeCounts.set(budget, this.#largeCounts);
  }

  /** The size of the records that the fetch may return without a further `reserve`. */
  get reservedBytes(): number {
    return Math.max(shareFetchBytes, this.#bytes);
  }

  /** See `Call.reserveRecords`. */
  reserve(bytes: number): boolean {
    this.resize(0);
    if (this.#fits(bytes)) {
      this.resize(bytes);
      return true;
    }
    this.#rejectionCount += 1;
    this.#onWait();
    return false;
  }

  #fits(bytes: number): boolean {
    if (bytes <= shareFetchBytes) return true;
    // A worker or a frame gets a copy of the records.
    if (this.#largeCounts.has(this.#owner)) return this.#budget.canCharge(this.#owner, 2 * bytes);
    return this.#rejectionCount >= rejectionsMax || this.#budget.canCharge(this.#owner, bytes);
  }

  /** Sets the charge. The creator must set it to 0 when it no longer has the records. */
  resize(bytes: number): void {
    const change = Number(bytes > shareFetchBytes) - Number(this.#bytes > shareFetchBytes);
    const count = (this.#largeCounts.get(this.#owner) ?? 0) + change;
    if (count === 0) this.#largeCounts.delete(this.#owner);
    else this.#largeCounts.set(this.#owner, count);
    this.#budget.charge(this.#owner, bytes - this.#bytes);
    this.#bytes = bytes;
  }
}

/** The leader's side of a ShareFetch from a peer. */
export class ForwardedRecords extends AcquiredRecords {
  /** The size of the records that the peer has no room for, or 0. */
  declinedBytes = 0;
  /** Ends the fetch, which has acquired nothing if it is declined. */
  readonly signal: AbortSignal;
  readonly #declined = new AbortController();
  readonly #bytesMax: number;

  /** `bytesMax` is what the peer has reserved, or 0 if it accepts any size. */
  constructor(budget: Budget, owner: string, bytesMax: number, canceled: AbortSignal) {
    super(budget, owner);
    this.#bytesMax = bytesMax > 0 ? bytesMax : Infinity;
    this.signal = AbortSignal.any([canceled, this.#declined.signal]);
  }

  override reserve(bytes: number): boolean {
    if (bytes <= this.#bytesMax) return super.reserve(bytes);
    this.declinedBytes = bytes;
    this.#declined.abort();
    return false;
  }
}
