// The response memory of one poll. Records are charged as each leader's response arrives, and are
// dropped if they do not fit. A new batch can wake thousands of polls in one step, so charging their
// results afterward would be too late.

import type { Budget, Claim } from "../../limits/budget.ts";
import { busy } from "./problems.ts";
import { retryMsMax } from "./router.ts";

/** A page is fetched, decoded, rendered and encoded. */
const pageRatio = 5;
/** What a decoded and rendered record takes besides its key and value. */
const recordOverheadBytes = 256;
const roomCheckMs = 50;

/** What a stored batch and the page that was cut from it take of the `responses` pool. */
export function heldBytesOf(stored: Uint8Array, page: Uint8Array): number {
  return stored.length + 2 * page.length;
}

export class FetchMemory {
  /** The largest response of one leader in the current fetch, in bytes. A page may be this large. */
  largestBytes = 0;
  readonly #budget: Budget;
  readonly #owner: string;
  readonly #claim: Claim;
  #fetchedBytes = 0;
  /** What the last refused response would have raised the charge to. */
  #refusedCharge = 0;
  #isClosed = false;

  /** `claim` belongs to `owner` in `budget`. */
  constructor(budget: Budget, owner: string, claim: Claim) {
    this.#budget = budget;
    this.#owner = owner;
    this.#claim = claim;
  }

  /** Releases the last fetch and its page. */
  reset(): void {
    this.largestBytes = this.#fetchedBytes = this.#refusedCharge = 0;
    this.#claim.resize(0);
  }

  close(): void {
    this.#isClosed = true;
    this.reset();
  }

  /** Charges the records of one response. Returns false if they must be dropped. */
  readonly admit = (bytes: number): boolean => {
    if (this.#isClosed) return false;
    const largest = Math.max(this.largestBytes, bytes);
    const needed = this.#fetchedBytes + bytes + (pageRatio - 1) * largest;
    // The largest batch must be readable.
    const charge = Math.min(needed, Math.floor(this.#budget.capacity / 2));
    const growth = charge - this.#claim.amount;
    if (growth > 0 && !this.#budget.canCharge(this.#owner, growth)) {
      this.#refusedCharge = charge;
      return false;
    }
    if (growth > 0) this.#claim.resize(charge);
    this.#fetchedBytes += bytes;
    this.largestBytes = largest;
    return true;
  };

  /**
   * Reserves room for the refused response, so that only the polls that fit fetch it again. It waits
   * before it evicts, because a client that reads frees its memory soon. False if no room appears.
   */
  readonly waitForRoom = async (): Promise<boolean> => {
    const charge = this.#refusedCharge;
    if (charge === 0) return !this.#isClosed;
    this.reset();
    for (const deadline = performance.now() + retryMsMax; performance.now() < deadline; ) {
      await Bun.sleep(roomCheckMs * (1 + Math.random()));
      if (this.#isClosed) return false;
      // A few pages are a large part of a small pool, so two readers would keep evicting each other.
      const margin = this.#budget.heldBy(this.#owner);
      if (!this.#budget.makeRoom(this.#owner, charge, margin)) continue;
      this.#claim.resize(charge);
      return true;
    }
    return false;
  };

  /** Whether the page that was cut from a stored batch fits in an idle pool. If not, it evicts itself. */
  canHold(stored: Uint8Array, page: Uint8Array): boolean {
    return heldBytesOf(stored, page) <= this.#budget.capacity;
  }

  /**
   * Charges a page, which can be larger than its compressed batches. Rendering has its own charge,
   * which cannot be evicted, so this throws `busy` if the poll is closed and its owner has no room.
   */
  holdPage({ size, count }: { readonly size: number; readonly count: number }): void {
    const bytes = this.#fetchedBytes + 2 * size + recordOverheadBytes * count;
    if (!this.#isClosed) this.#claim.resize(bytes);
    // The resize can evict this claim, which closes the poll.
    if (this.#isClosed && !this.#budget.canCharge(this.#owner, bytes)) throw busy();
  }

  /** Replaces the charge of the current page and its fetch. */
  holdOnly(bytes: number): void {
    if (!this.#isClosed) this.#claim.resize(bytes);
  }
}
