// Shares one resource, such as bytes or connections, among owners.
//
// There are two rules. An owner stops growing once it holds four times what is still free
// (`canCharge`), so one owner can use most of an idle pool, and the next one still finds room. If
// the pool is short anyway, the largest owner loses its largest claim (`makeRoom`, `Claim.resize`).
// Source: Choudhury and Hahne, "Dynamic queue length thresholds for shared-memory packet switches".

import { countLeading, elementAt } from "./arrays.ts";
import { assert } from "./assert.ts";

const freeMultiple = 4;
/** The fraction of a pool that only privileged owners may use. */
const reserveFraction = 1 / 16;
/** An owner that holds at most this fraction of a pool is small. */
const smallFraction = 1 / 32;

/** Something that can be taken away from its owner: a connection, a buffer or a cache entry. */
export interface Claim {
  readonly amount: number;
  /** Evicts claims while the pool is over its capacity, possibly this one. It then stays at 0. */
  resize(amount: number): void;
}

interface Account {
  /** Increases with each new account. Of two equal owners, the older one is evicted first. */
  readonly sequence: number;
  held: number;
  /** The part of `held` that is in claims. */
  claimed: number;
  /** Whether the owner is in `#largeOwners`. */
  isLarge: boolean;
  /** The claims that hold something, oldest first, by `sizeClassOf`. No list is empty. */
  readonly claims: Map<number, ClaimList>;
}

/** What an owner held when it was ranked. */
interface Rank {
  readonly owner: string;
  readonly excess: number;
  readonly sequence: number;
}

/** Lets a series of evictions find the largest of many owners. One request can cause thousands. */
interface Ranking {
  readonly capacity: number;
  /** Largest last. Each owner with a claim has a current rank or is in `changed`. Others are stale. */
  readonly ranks: Rank[];
  readonly changed: Set<string>;
}

/** Up to this many owners are compared for each eviction, without a `Ranking`. */
const scannedOwnersMax = 64;

function compareRanks(a: Rank, b: Rank): number {
  return a.excess - b.excess || b.sequence - a.sequence;
}

/** A linked list, because finding the first element of a Set takes linear time after deletions. */
interface ClaimList {
  first: OpenClaim | null;
  last: OpenClaim | null;
}

interface OpenClaim extends Claim {
  amount: number;
  previous: OpenClaim | null;
  next: OpenClaim | null;
  evict(): void;
}

/** An eviction compares only this many claims, the oldest of the highest size class. */
const candidatesMax = 16;

/** The claims of one class differ by less than a factor of two. Class 0 is empty claims. */
function sizeClassOf(amount: number): number {
  return 32 - Math.clz32(Math.min(Math.ceil(amount), 2 ** 31));
}

function reclassify(claims: Account["claims"], claim: OpenClaim, amount: number): void {
  const from = sizeClassOf(claim.amount);
  const to = sizeClassOf(amount);
  if (from === to) return;
  const source = claims.get(from);
  if (source !== undefined) {
    const { previous, next } = claim;
    if (previous === null) source.first = next;
    else previous.next = next;
    if (next === null) source.last = previous;
    else next.previous = previous;
    if (source.first === null) claims.delete(from);
    claim.previous = claim.next = null;
  }
  if (to === 0) return;
  const target = claims.get(to);
  if (!target?.last) return void claims.set(to, { first: claim, last: claim });
  claim.previous = target.last;
  target.last.next = claim;
  target.last = claim;
}

export class Budget {
  capacity: number;
  /** Claims evicted since the start. */
  evictions = 0;
  /** The owner that lost the last of them. */
  lastEvicted = "";
  /** Calls of `recordRejection` since the start. */
  rejections = 0;
  /** The owner of the last of them. */
  lastRejected = "";
  readonly isPrivileged: (owner: string) => boolean;
  /** Only owners that hold something. */
  readonly #accounts = new Map<string, Account>();
  /** The owners that were not small after their last charge. */
  readonly #largeOwners = new Set<string>();
  readonly #allowsOverdraft: boolean;
  #used = 0;
  #accountSequence = 0;
  /** Built by an eviction, and dropped once it has twice as many entries as there are owners. */
  #ranking: Ranking | null = null;

  /**
   * With `allowsOverdraft`, what an owner is charged beyond `shareMaxOf` takes no room from the others,
   * which could not evict it. The callers of `charge` must bound that excess. If such charges fill the
   * pool anyway, `makeRoom` still admits small and privileged owners.
   */
  constructor(
    capacity: number,
    isPrivileged: (owner: string) => boolean = () => false,
    { allowsOverdraft = false } = {},
  ) {
    this.capacity = capacity;
    this.isPrivileged = isPrivileged;
    this.#allowsOverdraft = allowsOverdraft;
  }

  /** Exceeds the capacity only through `charge`. */
  get used(): number {
    return this.#used;
  }

  /** `used` without the overdrafts. No owner can have one in a pool that is half empty. */
  get #sharedUse(): number {
    let use = this.#used;
    if (!this.#allowsOverdraft || 2 * use <= this.capacity) return use;
    for (const owner of this.#largeOwners)
      use -= Math.max(0, this.heldBy(owner) - this.claimedBy(owner) - this.shareMaxOf(owner));
    return use;
  }

  heldBy(owner: string): number {
    return this.#accounts.get(owner)?.held ?? 0;
  }

  get smallHoldingMax(): number {
    return this.capacity * smallFraction;
  }

  /**
   * For a pool that is full of what cannot be evicted. Small owners then share a quarter of its size,
   * toward which a large owner counts like a small one, and `excluded` not at all.
   */
  fitsSmallShare(owner: string, amount: number, excluded?: string): boolean {
    if (this.heldBy(owner) + amount > this.smallHoldingMax) return false;
    let use = this.#used - (excluded === undefined ? 0 : this.heldBy(excluded));
    for (const large of this.#largeOwners)
      if (large !== excluded) use -= Math.max(0, this.heldBy(large) - this.smallHoldingMax);
    return use + amount <= this.capacity / 4;
  }

  /** What the owner holds that can be evicted. */
  claimedBy(owner: string): number {
    return this.#accounts.get(owner)?.claimed ?? 0;
  }

  /** The most that the owner may add now, or once it has released `released`. */
  roomFor(owner: string, released = 0): number {
    const free = this.capacity - this.#sharedUse + released;
    if (this.isPrivileged(owner)) return Math.max(0, free);
    const shared = free - this.capacity * reserveFraction;
    const room = (freeMultiple * shared - this.heldBy(owner) + released) / (freeMultiple + 1);
    return Math.max(0, Math.floor(room));
  }

  /** The most that the owner can hold while no other owner holds anything. */
  shareMaxOf(owner: string): number {
    if (this.isPrivileged(owner)) return this.capacity;
    return Math.floor((freeMultiple * this.capacity * (1 - reserveFraction)) / (freeMultiple + 1));
  }

  /** If this is false, the caller rejects the owner's request or makes it wait. */
  canCharge(owner: string, amount: number): boolean {
    return amount <= this.roomFor(owner);
  }

  /** Counts something that the owner was denied for lack of room, so that the node can report it. */
  recordRejection(owner: string): void {
    this.rejections += 1;
    this.lastRejected = owner;
  }

  /** Like `canCharge`, after evicting claims of owners that hold `margin` more than this one would. */
  makeRoom(owner: string, amount: number, margin = 0): boolean {
    while (!this.canCharge(owner, amount)) {
      const threshold = this.#excessOf(owner) + amount + margin;
      const largest = this.#largestOwner();
      if (largest === undefined || this.#excessOf(largest) <= threshold)
        return this.#allowsOverdraft && this.#canExceed(owner, amount);
      this.#evictFrom(largest);
    }
    return true;
  }

  /** Several owners' charges can fill the pool, even without their overdrafts. The reserve remains. */
  #canExceed(owner: string, amount: number): boolean {
    if (this.isPrivileged(owner)) return this.#excessOf(owner) + amount <= 0;
    return this.fitsSmallShare(owner, amount);
  }

  /** Records state that cannot be evicted. It always succeeds, and a negative amount releases. */
  charge(owner: string, amount: number): void {
    if (amount === 0) return;
    const account = this.#accounts.get(owner) ?? {
      sequence: this.#accountSequence++,
      held: 0,
      claimed: 0,
      isLarge: false,
      claims: new Map(),
    };
    if (account.held === 0) this.#accounts.set(owner, account);
    account.held += amount;
    this.#used += amount;
    assert(account.held >= 0, "an owner releases no more than it holds");
    if (account.held === 0) this.#accounts.delete(owner);
    if (this.#ranking !== null) {
      const { ranks, changed } = this.#ranking;
      if (ranks.length + changed.add(owner).size > 2 * this.#accounts.size) this.#ranking = null;
    }
    if (account.isLarge === account.held > this.smallHoldingMax) return;
    account.isLarge = !account.isLarge;
    if (account.isLarge) this.#largeOwners.add(owner);
    else this.#largeOwners.delete(owner);
  }

  /** Returns an empty claim. `onEvict` must free the resource, and may run in any `resize`. */
  claim(owner: string, onEvict: () => void): Claim {
    let isEvicted = false;
    const claim: OpenClaim = {
      amount: 0,
      previous: null,
      next: null,
      resize: (amount) => {
        const growth = amount - claim.amount;
        if (growth === 0 || isEvicted) return;
        this.charge(owner, growth);
        const account = this.#accounts.get(owner);
        if (account !== undefined) {
          account.claimed += growth;
          reclassify(account.claims, claim, amount);
        }
        claim.amount = amount;
        if (growth > 0) this.evictTo(this.capacity);
      },
      evict: () => {
        claim.resize(0);
        isEvicted = true;
        this.evictions += 1;
        this.lastEvicted = owner;
        onEvict();
      },
    };
    return claim;
  }

  /**
   * Evicts claims of the largest owners until at most `amount` is used. It stops early if the excess
   * is another owner's charge, and every owner with a claim is within an equal share.
   */
  evictTo(amount: number): void {
    while (this.#used > amount && this.#sharedUse > amount) {
      const largest = this.#largestOwner();
      if (largest === undefined) return;
      const held = this.heldBy(largest);
      const isCharged = (other: Account): boolean => other.claims.size === 0 && other.held > held;
      if (held * this.#accounts.size <= amount && this.#accounts.values().some(isCharged)) return;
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
    if (this.#accounts.size > scannedOwnersMax) return this.#largestRanked();
    let largest: string | undefined;
    let excessMax = -Infinity;
    for (const [owner, { held, claims }] of this.#accounts) {
      if (claims.size > 0 && held > excessMax && this.#excessOf(owner) > excessMax)
        [largest, excessMax] = [owner, this.#excessOf(owner)];
    }
    return largest;
  }

  #largestRanked(): string | undefined {
    const { capacity } = this;
    if (this.#ranking?.capacity !== capacity) {
      const all = [...this.#accounts.keys()].flatMap((owner) => this.#rankOf(owner) ?? []);
      this.#ranking = { capacity, ranks: all.sort(compareRanks), changed: new Set() };
    }
    const { ranks, changed } = this.#ranking;
    for (const owner of changed) {
      const rank = this.#rankOf(owner);
      if (rank === null) continue;
      const at = countLeading(ranks.length, (i) => compareRanks(elementAt(ranks, i), rank) < 0);
      ranks.splice(at, 0, rank);
    }
    changed.clear();
    for (let last = ranks.at(-1); last !== undefined; last = ranks.at(-1)) {
      const current = this.#rankOf(last.owner);
      if (current !== null && compareRanks(current, last) === 0) return last.owner;
      ranks.pop();
    }
    return undefined;
  }

  /** Null if the owner has no claim. */
  #rankOf(owner: string): Rank | null {
    const account = this.#accounts.get(owner);
    if (account === undefined || account.claims.size === 0) return null;
    return { owner, excess: this.#excessOf(owner), sequence: account.sequence };
  }

  #evictFrom(owner: string): void {
    const claims = this.#accounts.get(owner)?.claims;
    let largest = claims?.get(Math.max(...claims.keys()))?.first ?? null;
    assert(largest !== null, "the owner has a claim");
    let claim = largest.next;
    for (let i = 1; i < candidatesMax && claim !== null; i += 1, claim = claim.next)
      if (claim.amount > largest.amount) largest = claim;
    largest.evict();
  }
}
