// Charges the estimated memory of one shard to a pool (ADR 81). What a key (a group or transactional
// id) has grown by since the load belongs to the clients that added it. The rest is inherited.

import type { Budget } from "../../../limits/budget.ts";
import { nodeOwner } from "../../../limits/memory_plan.ts";

/** An owner adds no keys once its room is below this part of what it holds, so its others can grow. */
const growthReserve = 1 / 8;
/** One owner for all keys. With one each, a client's inherited keys would have many shares. */
const unknownOwner = "unknown clients";
/** Besides its characters: what a name adds to a listing, and the least memory that is charged for it. */
const nameOverheadBytes = { listed: 16, charged: 128 } as const;
const encoder = new TextEncoder();

export class ShardMemory {
  readonly #budget: Budget;
  readonly #listingWeight: number;
  /**
   * The charges of each key, one per owner, with the last writer's last. If that one took over the
   * others, a client could pass its memory on to those who share a group with it. Only the last can be
   * 0, and it stays so that a key that shrinks and grows again does not become inherited.
   */
  readonly #charges = new Map<string, { readonly owner: string; bytes: number }[]>();
  /** The inherited bytes of each key that has any. */
  readonly #inherited = new Map<string, number>();
  /** Set by the last `admit`. The records of an operation are applied right after it. */
  #writer: { readonly key: string; readonly owner: string } | null = null;

  /** The shards that share `budget` are together listed in about `listingBytesMax`. */
  constructor(budget: Budget, listingBytesMax = Number.POSITIVE_INFINITY) {
    this.#budget = budget;
    this.#listingWeight = budget.capacity / listingBytesMax;
  }

  /**
   * What a listed name is charged on top of its memory, so that it takes at least the same part of the
   * pool as of the largest listing. `admit` and `resize` add that for a key.
   */
  surchargeOf(name: string): number {
    const { listed, charged } = nameOverheadBytes;
    const excessOf = (bytes: number): number =>
      Math.floor(this.#listingWeight * (listed + bytes)) - charged - 2 * name.length;
    if (name === "" || excessOf(3 * name.length) <= 0) return 0;
    return Math.max(0, excessOf(encoder.encode(name).length));
  }

  /** Who is charged without a caller: the key's last writer, if it has had one since the load. */
  payerOf(key: string): string {
    return this.writerOf(key) ?? unknownOwner;
  }

  /** The key's last writer, or null if it has had none since the load. */
  writerOf(key: string): string | null {
    return this.#charges.get(key)?.at(-1)?.owner ?? null;
  }

  /** Whether the node has room for state that a load can do without. */
  canInherit(bytes: number): boolean {
    return this.#budget.canCharge(nodeOwner, bytes);
  }

  /** Whether `caller` may add `bytes` to the key. The pool counts a rejection if not. */
  admit(caller: string | null, key: string, bytes: number, isNew: boolean): boolean {
    const owner = caller ?? this.payerOf(key);
    const reserve = isNew ? this.#budget.heldBy(owner) * growthReserve + this.surchargeOf(key) : 0;
    if (bytes > 0 && !this.#budget.canCharge(owner, bytes + reserve)) {
      this.#budget.recordRejection(owner);
      return false;
    }
    this.#writer = { key, owner };
    return true;
  }

  /**
   * Makes `caller` the key's writer without a check. An inherited key then has an owner, so its timers
   * no longer take turns with those of other clients.
   */
  attribute(caller: string | null, key: string): void {
    if (caller === null) return;
    this.#writer = { key, owner: caller };
    if (!this.#charges.has(key) && this.#inherited.has(key))
      this.#charges.set(key, [{ owner: caller, bytes: 0 }]);
  }

  /** Whether the client holds more than a small part of the pool. */
  isLarge(owner: string | null): boolean {
    return owner !== null && this.#budget.heldBy(owner) > this.#budget.smallHoldingMax;
  }

  /** The key's last writer, or the node if it has had none since the load. */
  ownerOf(key: string): string {
    return this.writerOf(key) ?? nodeOwner;
  }

  /** The size of the key, whether inherited or added. */
  bytesOf(key: string): number {
    const added = this.#charges.get(key)?.reduce((sum, { bytes }) => sum + bytes, 0) ?? 0;
    return added + (this.#inherited.get(key) ?? 0);
  }

  /** Records that the key has grown by `bytes`, or shrunk if that is negative. */
  resize(key: string, bytes: number): void {
    if (bytes === 0) return;
    const charges = this.#charges.get(key) ?? [];
    let left = bytes;
    if (bytes < 0) {
      const surcharge = this.surchargeOf(key);
      if (surcharge > 0 && this.bytesOf(key) + bytes === surcharge) left -= surcharge;
    } else if (charges.length === 0 && !this.#inherited.has(key)) left += this.surchargeOf(key);
    const writer = this.#writer?.key === key ? this.#writer.owner : null;
    if (writer !== null && charges.at(-1)?.owner !== writer) {
      if (charges.at(-1)?.bytes === 0) charges.pop();
      const at = charges.findIndex(({ owner }) => owner === writer);
      charges.push(...(at < 0 ? [{ owner: writer, bytes: 0 }] : charges.splice(at, 1)));
    }
    const latest = charges.at(-1);
    for (let last = charges.at(-1); last !== undefined && left !== 0; last = charges.at(-1)) {
      const change = Math.max(left, -last.bytes);
      this.#budget.charge(last.owner, change);
      last.bytes += change;
      left -= change;
      if (last.bytes === 0) charges.pop();
    }
    if (left !== 0) this.#inherit(key, left);
    const exists = charges.length > 0 || this.#inherited.has(key);
    if (exists && latest?.bytes === 0) charges.push(latest);
    if (charges.length === 0) this.#charges.delete(key);
    else this.#charges.set(key, charges);
  }

  /** Releases everything, because the shard is discarded. */
  clear(): void {
    for (const charges of this.#charges.values())
      for (const { owner, bytes } of charges) this.#budget.charge(owner, -bytes);
    this.#charges.clear();
    for (const bytes of this.#inherited.values()) this.#budget.charge(nodeOwner, -bytes);
    this.#inherited.clear();
    this.#writer = null;
  }

  #inherit(key: string, bytes: number): void {
    const total = (this.#inherited.get(key) ?? 0) + bytes;
    if (total === 0) this.#inherited.delete(key);
    else this.#inherited.set(key, total);
    this.#budget.charge(nodeOwner, bytes);
  }
}
