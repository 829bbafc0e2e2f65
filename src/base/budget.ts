// Shares one resource, such as bytes or connections, among owners.
//
// There are two rules. An owner stops growing once it holds four times what is still free
// (`canCharge`), so one owner can use most of an idle pool, and the next one still finds room. If
// the pool is short anyway, the largest owner loses its largest claim (`makeRoom`, `Claim.resize`).
// Source: Choudhury and Hahne, "Dynamic queue length thresholds for shared-memory packet switches".

import { assert } from "./assert.ts";

const freeMultiple = 4;
/** The fraction of a pool that only privileged owners may use. */
const reserveFraction = 1 / 16;

/** Something that can be taken away from its owner: a connection, a buffer or a cache entry. */
export interface Claim {
  readonly amount: number;
  /** Evicts claims while the pool is over its capacity, possibly this one. It then stays at 0. */
  resize(amount: number): void;
}

interface Account {
  held: number;
  /** The claims that hold something, oldest first. */
  readonly claims: Set<OpenClaim>;
  /** No claim is larger. It ends the search among thousands of equal connections at the first. */
  claimMax: number;
}

interface OpenClaim extends Claim {
  amount: number;
  evict(): void;
}

export class Budget {
  capacity: number;
  /** Claims evicted since the start. */
  evictions = 0;
  readonly isPrivileged: (owner: string) => boolean;
  /** Only owners that hold something. */
  readonly #accounts = new Map<string, Account>();
  #used = 0;

  constructor(capacity: number, isPrivileged: (owner: string) => boolean = () => false) {
    this.capacity = capacity;
    this.isPrivileged = isPrivileged;
  }

  /** Exceeds the capacity only through `charge`. */
  get used(): number {
    return this.#used;
  }

  heldBy(owner: string): number {
    return this.#accounts.get(owner)?.held ?? 0;
  }

  /** The most that the owner may add now. */
  roomFor(owner: string): number {
    const free = this.capacity - this.#used;
    if (this.isPrivileged(owner)) return Math.max(0, free);
    const shared = free - this.capacity * reserveFraction;
    const room = (freeMultiple * shared - this.heldBy(owner)) / (freeMultiple + 1);
    return Math.max(0, Math.floor(room));
  }

  /** If this is false, the caller rejects the owner's request or makes it wait. */
  canCharge(owner: string, amount: number): boolean {
    return amount <= this.roomFor(owner);
  }

  /** Like `canCharge`, after evicting claims of owners that hold `margin` more than this one would. */
  makeRoom(owner: string, amount: number, margin = 0): boolean {
    while (!this.canCharge(owner, amount)) {
      const threshold = this.#excessOf(owner) + amount + margin;
      const largest = this.#largestOwner();
      if (largest === undefined || this.#excessOf(largest) <= threshold) return false;
      this.#evictFrom(largest);
    }
    return true;
  }

  /** Records state that cannot be evicted. It always succeeds, and a negative amount releases. */
  charge(owner: string, amount: number): void {
    if (amount === 0) return;
    const account = this.#accounts.get(owner) ?? { held: 0, claims: new Set(), claimMax: 0 };
    if (account.held === 0) this.#accounts.set(owner, account);
    account.held += amount;
    this.#used += amount;
    assert(account.held >= 0, "an owner releases no more than it holds");
    if (account.held === 0) this.#accounts.delete(owner);
  }

  /** Returns an empty claim. `onEvict` must free the resource, and may run in any `resize`. */
  claim(owner: string, onEvict: () => void): Claim {
    let isEvicted = false;
    const claim: OpenClaim = {
      amount: 0,
      resize: (amount) => {
        const growth = amount - claim.amount;
        if (growth === 0 || isEvicted) return;
        if (amount === 0) this.#accounts.get(owner)?.claims.delete(claim);
        this.charge(owner, growth);
        const account = this.#accounts.get(owner);
        if (claim.amount === 0) account?.claims.add(claim);
        if (account !== undefined && amount > account.claimMax) account.claimMax = amount;
        claim.amount = amount;
        if (growth > 0) this.evictTo(this.capacity);
      },
      evict: () => {
        claim.resize(0);
        isEvicted = true;
        this.evictions += 1;
        onEvict();
      },
    };
    return claim;
  }

  /** Evicts claims of the largest owners until at most `amount` is used, or no claim is left. */
  evictTo(amount: number): void {
    while (this.#used > amount) {
      const largest = this.#largestOwner();
      if (largest === undefined) return;
      this.#evictFrom(largest);
    }
  }

  /** The owners with what they hold, largest first. */
  holders(): { readonly owner: string; readonly held: number }[] {
    const all = Array.from(this.#accounts, ([owner, { held }]) => ({ owner, held }));
    return all.sort((a, b) => b.held - a.held);
  }

  /** The reserve does not count against a privileged owner. */
  #excessOf(owner: string): number {
    return this.heldBy(owner) - (this.isPrivileged(owner) ? this.capacity * reserveFraction : 0);
  }

  /** Among the owners that have a claim. */
  #largestOwner(): string | undefined {
    let largest: string | undefined;
    let excessMax = -Infinity;
    for (const [owner, { held, claims }] of this.#accounts) {
      if (claims.size > 0 && held > excessMax && this.#excessOf(owner) > excessMax)
        [largest, excessMax] = [owner, this.#excessOf(owner)];
    }
    return largest;
  }

  #evictFrom(owner: string): void {
    let largest: OpenClaim | undefined;
    const account = this.#accounts.get(owner);
    assert(account !== undefined, "the owner holds something");
    for (const claim of account.claims) {
      if (claim.amount > (largest?.amount ?? 0)) largest = claim;
      if (claim.amount === account.claimMax) break;
    }
    assert(largest !== undefined, "the owner has a claim");
    account.claimMax = largest.amount;
    largest.evict();
  }
}
