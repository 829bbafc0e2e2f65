// The response memory of one ShareFetch from the gateway or a peer. Dropping acquired records would
// cost them a delivery attempt, so the leader reserves room first, and a response is never dropped.
// A node that forwards the fetch sends the size that it has reserved, and the leader stays within that.

import type { Budget } from "../../limits/budget.ts";
import { hasHeadroom } from "../process/reservations.ts";

/** A gateway reserves this much before it sends a ShareFetch. Only a larger batch exceeds it. */
export const shareFetchBytes = 256 * 1024;

export class AcquiredRecords {
  readonly #budget: Budget;
  readonly #owner: string;
  readonly #onWait: () => void;
  #bytes = 0;

  /** `onWait` must release what the request has reserved, because other requests wait for that room. */
  constructor(budget: Budget, owner: string, onWait = (): void => {}) {
    this.#onWait = onWait;
    this.#budget = budget;
    this.#owner = owner;
  }

  /** The size of the records that the fetch may return without a further `reserve`. */
  get reservedBytes(): number {
    return Math.max(shareFetchBytes, this.#bytes);
  }

  /** See `Call.reserveRecords`. */
  reserve(bytes: number): boolean {
    this.resize(0);
    // A worker or a frame gets a copy of the records.
    if (bytes <= shareFetchBytes || hasHeadroom(this.#budget, this.#owner, 2 * bytes)) {
      this.resize(bytes);
      return true;
    }
    this.#onWait();
    return false;
  }

  /** Sets the charge. The creator must set it to 0 when it no longer has the records. */
  resize(bytes: number): void {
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
