// The idempotent batches that this node has rejected with a retriable error, as leader or not.
//
// An unknown producer may start at any sequence. But if its first batch was rejected, a later batch in
// flight must not be appended first, or the retry would be out of order forever. Rejections are kept
// in memory only: after a restart, clients resend in order.
//
// The node keeps a bounded number, and evicts the oldest. That partition then rejects an unknown
// producer until it has an entry, unless it starts at sequence 0:
//
//   1. Batch 5 is rejected, and its entry is evicted.
//   2. Batch 6 was in flight. It has no entry, so it is rejected and recorded, and batch 7 waits for it.
//   3. The client resends in order. Batch 5 is not after batch 6, so the leader appends it.

import { ensureCapacity, f64At } from "../../../base/arrays.ts";
import { FairQueue } from "../../../limits/fair_queue.ts";
import type { Slot } from "../../../base/ids.ts";
import { rejectedBatchesMax } from "../../../limits/limits.ts";
import { isSequenceAfter } from "./producers.ts";

/** A producer's earliest rejected batch that has not been retried successfully. */
interface RejectedBatch {
  readonly slot: Slot;
  readonly producerId: number;
  readonly epoch: number;
  readonly sequence: number;
  /** Unix ms. */
  readonly wall: number;
}

/** An entry takes up to about 500 bytes, so all of them take about a sixteenth of the pool's size. */
const poolBytesPerEntry = 8192;
/** A client has retried a rejected request after this long. */
export const clientBackoffMsMax = 3000;

export class RejectedBatches {
  readonly #poolBytes: () => number;
  /** Oldest first. They are not charged, because they would keep a client from adding producers. */
  readonly #entries = new FairQueue<null, RejectedBatch>();
  /** By producer id. No map is empty. */
  readonly #bySlot = new Map<Slot, Map<number, RejectedBatch>>();
  /** The newest `wall` of each partition's evicted entries, or 0. */
  #evictedWall = new Float64Array(0);
  /** Entries from before this Unix ms have expired. */
  #expiredBefore = 0;
  /** Set to a Unix ms in the future when an entry is evicted before its retry is due. */
  #crowdedUntil = 0;

  /** The size of the `state` pool determines the number of entries. */
  constructor(poolBytes: () => number) {
    this.#poolBytes = poolBytes;
  }

  get size(): number {
    return this.#entries.size;
  }

  get #sizeMax(): number {
    return Math.min(rejectedBatchesMax, Math.ceil(this.#poolBytes() / poolBytesPerEntry));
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
  ): void {
    if (this.#bySlot.get(slot)?.get(producerId)?.epoch === epoch) return;
    const isFull = this.size >= this.#sizeMax;
    if (isFull && wall < this.#crowdedUntil) this.#evictedWall[slot] = wall;
    else this.record(slot, producerId, epoch, sequence, wall);
  }

  /** Records a rejection, keeping the producer's earliest sequence. */
  record(slot: Slot, producerId: number, epoch: number, sequence: number, wall: number): void {
    const known = this.#bySlot.get(slot)?.get(producerId);
    // Rejections can happen in any order.
    const isLater = known?.epoch === epoch && isSequenceAfter(known.sequence, sequence);
    this.delete(slot, producerId);
    const batch = { slot, producerId, epoch, sequence: isLater ? known.sequence : sequence, wall };
    const batches = this.#bySlot.get(slot) ?? new Map<number, RejectedBatch>();
    this.#bySlot.set(slot, batches.set(producerId, batch));
    this.#entries.add(null, batch);
    const oldest = this.#entries.first;
    if (oldest !== undefined && this.size > this.#sizeMax) this.#evict(oldest, wall);
  }

  #evict({ slot, producerId, wall }: RejectedBatch, now: number): void {
    if (now < wall + clientBackoffMsMax) this.#crowdedUntil = now + clientBackoffMsMax;
    this.#evictedWall[slot] = Math.max(f64At(this.#evictedWall, slot), wall);
    this.delete(slot, producerId);
  }

  delete(slot: Slot, producerId: number): void {
    const batches = this.#bySlot.get(slot);
    const batch = batches?.get(producerId);
    if (batches === undefined || batch === undefined) return;
    this.#entries.cancel(batch);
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
    this.#crowdedUntil = 0;
    for (const slot of this.#bySlot.keys()) this.deleteIf(slot, (_, at) => at < wall);
  }
}
