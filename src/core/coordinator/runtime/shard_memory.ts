// Charges the estimated memory of one shard to the `state` pool. A key (a group or transactional ID)
// belongs to the last client that changed its size. What a shard loads belongs to the node until then,
// and is never rejected.

import type { Budget } from "../../../limits/budget.ts";
import { nodeOwner } from "../../../limits/memory_plan.ts";

/** An owner adds no keys once its room is below this part of what it holds, so its others can grow. */
const growthReserve = 1 / 8;

export class ShardMemory {
  readonly #pool: Budget;
  /** Only keys that have a size. */
  readonly #charges = new Map<string, { owner: string; bytes: number }>();
  /** Set by the last `admit`. The records of an operation are applied right after it. */
  #admitted: { readonly key: string; readonly owner: string } | null = null;
  #bytes = 0;

  constructor(pool: Budget) {
    this.#pool = pool;
  }

  /** The size of all keys. */
  get bytes(): number {
    return this.#bytes;
  }

  bytesOf(key: string): number {
    return this.#charges.get(key)?.bytes ?? 0;
  }

  ownerOf(key: string): string {
    return this.#charges.get(key)?.owner ?? nodeOwner;
  }

  /** Whether `caller`, or else the key's owner, may add `bytes`. The pool counts a rejection if not. */
  admit(caller: string | null, key: string, bytes: number, isNew: boolean): boolean {
    const owner = caller ?? this.ownerOf(key);
    const reserve = isNew ? this.#pool.heldBy(owner) * growthReserve : 0;
    if (bytes > 0 && !this.#pool.canCharge(owner, bytes + reserve)) {
      this.#pool.recordRejection(owner);
      return false;
    }
    this.#admitted = { key, owner };
    return true;
  }

  /** Records that the key has grown by `bytes`, or shrunk if that is negative. */
  resize(key: string, bytes: number): void {
    if (bytes === 0) return;
    const charge = this.#charges.get(key) ?? { owner: nodeOwner, bytes: 0 };
    this.#pool.charge(charge.owner, -charge.bytes);
    if (this.#admitted?.key === key) charge.owner = this.#admitted.owner;
    charge.bytes += bytes;
    this.#bytes += bytes;
    this.#pool.charge(charge.owner, charge.bytes);
    if (charge.bytes === 0) this.#charges.delete(key);
    else this.#charges.set(key, charge);
  }

  /** Releases everything, because the shard is discarded. */
  clear(): void {
    for (const { owner, bytes } of this.#charges.values()) this.#pool.charge(owner, -bytes);
    this.#charges.clear();
    this.#admitted = null;
    this.#bytes = 0;
  }
}
