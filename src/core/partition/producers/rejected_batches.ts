// The idempotent batches that this node has rejected with a retriable error, as leader or not.
//
// An unknown producer may start at any sequence. But if its first batch was rejected, a later batch in
// flight must not be appended first, or the retry would be out of order forever. Rejections are kept
// in memory only: after a restart, clients resend in order.
//
// The node keeps a bounded number, and the owner with the most loses its oldest. That partition then
// rejects an unknown producer until it has an entry, unless it starts at sequence 0:
//
//   1. Batch 5 is rejected, and its entry is evicted.
//   2. Batch 6 was in flight. It has no entry, so it is rejected and recorded, and batch 7 waits for it.
//   3. The client resends in order. Batch 5 is not after batch 6, so the leader appends it.

import { ensureCapacity, f64At } from "../../../base/arrays.ts";
import { Budget, type Claim } from "../../../limits/budget.ts";
import type { Slot } from "../../../base/ids.ts";
import { rejectedBatchesMax } from "../../../limits/limits.ts";
import { isSequenceAfter } from "./producers.ts";

/** A producer's earliest rejected batch that has not been retried successfully. */
interface RejectedBatch {
  readonly epoch: number;
  readonly sequence: number;
  /** Unix ms. */
  readonly wall: number;
  readonly claim: Claim;
}

/** An entry takes up to about 1 KB, so all of them take about half of the pool's size. */
const poolBytesPerEntry = 2048;
/** A client has retried a rejected request after this long. */
export const clientBackoffMsMax = 3000;

export class RejectedBatches {
  readonly #poolBytes: () => number;
  /** Counts entries. They are not in the pool, where they would keep their owner from adding producers. */
  readonly #entries = new Budget(0);
  /** By producer id. No map is empty. */
  readonly #bySlot = new Map<Slot, Map<number, RejectedBatch>>();
  /** The newest `wall` of each partition's evicted entries, or 0. */
  #evictedWall = new Float64Array(0);
  /** Entries from before this Unix ms have expired. */
  #expiredBefore = 0;
  /** Unix ms of the last rejection. */
  #wall = 0;
  /** Owners that have lost an entry before its retry was due, and the Unix ms until which they wait. */
  readonly #crowdedUntil = new Map<string, number>();

  /** The size of the `producers` pool determines the number of entries. */
  constructor(poolBytes: () => number) {
    this.#poolBytes = poolBytes;
  }

  get size(): number {
    return this.#entries.used;
  }

  onSlotsAdded(count: number): void {
    this.#evictedWall = ensureCapacity(this.#evictedWall, count);
  }

  /** Whether a batch of a producer without known batches must wait for the retry of an earlier one. */
  mayOvertake(slot: Slot, producerId: number, epoch: number, sequence: number): boolean {
    const rejected = this.#bySlot.get(slot)?.get(producerId);
    if (rejected?.epoch === epoch) return isSequenceAfter(rejected.sequence, sequence);
    const evictedWall = f64At(this.#evictedWall, slot);
    return sequence !== 0 && evictedWall > 0 && evictedWall >= this.#expiredBefore;
  }

  /**
   * Records a rejection that `mayOvertake` caused. An existing entry is not renewed, so that it expires
   * if its batch is never retried. If more producers retry than there are entries, the recorded ones go
   * first. Otherwise each retry would evict the entry that the next one needs.
   */
  recordOvertaking(
    slot: Slot,
    producerId: number,
    epoch: number,
    sequence: number,
    wall: number,
    owner: string,
  ): void {
    if (this.#bySlot.get(slot)?.get(producerId)?.epoch === epoch) return;
    const isFull = this.#entries.used >= this.#entries.capacity;
    if (isFull && wall < (this.#crowdedUntil.get(owner) ?? 0)) this.#evictedWall[slot] = wall;
    else this.record(slot, producerId, epoch, sequence, wall, owner);
  }

  /** Records a rejection, keeping the producer's earliest sequence. */
  record(
    slot: Slot,
    producerId: number,
    epoch: number,
    sequence: number,
    wall: number,
    owner: string,
  ): void {
    const known = this.#bySlot.get(slot)?.get(producerId);
    // Rejections can happen in any order.
    const isLater = known?.epoch === epoch && isSequenceAfter(known.sequence, sequence);
    this.delete(slot, producerId);
    this.#wall = wall;
    const claim = this.#entries.claim(owner, () => {
      if (this.#wall < wall + clientBackoffMsMax)
        this.#crowdedUntil.set(owner, this.#wall + clientBackoffMsMax);
      this.#evictedWall[slot] = Math.max(f64At(this.#evictedWall, slot), wall);
      this.delete(slot, producerId);
    });
    const batches = this.#bySlot.get(slot) ?? new Map<number, RejectedBatch>();
    this.#bySlot.set(slot, batches);
    batches.set(producerId, { epoch, sequence: isLater ? known.sequence : sequence, wall, claim });
    const affordable = Math.ceil(this.#poolBytes() / poolBytesPerEntry);
    this.#entries.capacity = Math.min(rejectedBatchesMax, affordable);
    claim.resize(1);
  }

  delete(slot: Slot, producerId: number): void {
    const batches = this.#bySlot.get(slot);
    if (batches === undefined) return;
    batches.get(producerId)?.claim.resize(0);
    batches.delete(producerId);
    if (batches.size === 0) this.#bySlot.delete(slot);
  }

  deleteIf(slot: Slot, isObsolete: (producerId: number, wall: number) => boolean): void {
    for (const [producerId, { wall }] of this.#bySlot.get(slot) ?? [])
      if (isObsolete(producerId, wall)) this.delete(slot, producerId);
  }

  /** Call when the partition is deleted, because its slot is reused. */
  clear(slot: Slot): void {
    this.deleteIf(slot, () => true);
    this.#evictedWall[slot] = 0;
  }

  /** Forgets the rejections from before `wall`. */
  expire(wall: number): void {
    this.#expiredBefore = wall;
    this.#crowdedUntil.clear();
    for (const slot of this.#bySlot.keys()) this.deleteIf(slot, (_, at) => at < wall);
  }
}
