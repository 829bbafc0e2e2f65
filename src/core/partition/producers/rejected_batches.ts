// The idempotent batches that this node has rejected with a retriable error, as leader or not.
//
// The batches in flight after a rejected one are *deferred*: they get a retriable error too.
//
// - An unknown producer may start at any sequence. If its second batch were appended first, the retry
//   of the first would be out of order forever.
// - For a known producer they look like a gap. After OUT_OF_ORDER_SEQUENCE_NUMBER, librdkafka resends
//   all unacknowledged batches under a new epoch, including those that are already stored.
//
// Clients resend in order. So a client that keeps resending a deferred batch alone has given up on the
// rejected one, and its gap is real. For the same reason, rejections need not survive a restart.
//
// The node keeps a bounded number, and evicts the oldest. That partition then defers such a batch
// until its producer has an entry, unless it starts at sequence 0:
//
//   1. Batch 5 is rejected, and its entry is evicted.
//   2. Batch 6 was in flight. It has no entry, so it is rejected and recorded, and batch 7 waits for it.
//   3. The client resends in order. Batch 5 is not after batch 6, so the leader appends it.

import { ensureCapacity, f64At } from "../../../base/arrays.ts";
import { FairQueue } from "../../../limits/fair_queue.ts";
import { type None, none, type Slot } from "../../../base/ids.ts";
import { rejectedBatchesMax } from "../../../limits/limits.ts";
import { isSequenceAfter } from "./producers.ts";

/** A producer's earliest rejected batch that has not been retried successfully. */
interface RejectedBatch {
  /** `none` if this node did not know the partition, which may have been created just before. */
  readonly slot: Slot | None;
  readonly producerId: number;
  readonly epoch: number;
  sequence: number;
  /** Of the producer's latest rejected batch. */
  readonly sequenceMax: number;
  /** Unix ms. */
  readonly wall: number;
  /** How often the client has sent later batches since this node last saw the rejected one. */
  roundCount: number;
  /** The sequence of the last of them. */
  lastDeferred: number;
}

/** One for the batches in flight, and two for their copies on connections that have timed out. */
const deferredRoundsMax = 3;
/** An entry takes up to about 500 bytes, so all of them take about a sixteenth of the pool's size. */
const poolBytesPerEntry = 8192;
/** A client has retried a rejected request after this long. */
export const clientBackoffMsMax = 3000;

export class RejectedBatches {
  readonly #poolBytes: () => number;
  /** Oldest first. They are not charged, because they would keep a client from adding producers. */
  readonly #entries = new FairQueue<null, RejectedBatch>();
  /** By producer id. No map is empty. */
  readonly #bySlot = new Map<Slot | None, Map<number, RejectedBatch>>();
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

  /** Whether a batch that does not follow a known one must wait for the retry of an earlier one. */
  mayOvertake(slot: Slot, producerId: number, epoch: number, sequence: number): boolean {
    const rejected = this.#bySlot.get(slot)?.get(producerId);
    if (rejected?.epoch === epoch) return isSequenceAfter(rejected.sequence, sequence);
    const evictedWall = f64At(this.#evictedWall, slot);
    const mayBeEvicted = evictedWall > 0 && evictedWall >= this.#expiredBefore;
    return sequence !== 0 && (mayBeEvicted || this.#bySlot.get(none)?.has(producerId) === true);
  }

  /**
   * Records a rejection that `mayOvertake` caused. If more producers retry than there are entries, the
   * recorded ones go first. Otherwise each retry would evict the entry that the next one needs.
   */
  recordOvertaking(
    slot: Slot,
    producerId: number,
    epoch: number,
    sequence: number,
    wall: number,
  ): void {
    const known = this.#bySlot.get(slot)?.get(producerId);
    if (known?.epoch === epoch) return countDeferral(known, sequence);
    const isFull = this.size >= this.#sizeMax;
    if (isFull && wall < this.#crowdedUntil) this.#evictedWall[slot] = wall;
    else this.record(slot, producerId, epoch, sequence, wall);
  }

  /** Records a rejection, keeping the producer's earliest sequence. */
  record(
    slot: Slot | None,
    producerId: number,
    epoch: number,
    sequence: number,
    wall: number,
  ): void {
    const known = this.#bySlot.get(slot)?.get(producerId);
    // Rejections can happen in any order.
    if (known !== undefined && epoch < known.epoch) return;
    const batch = {
      slot,
      producerId,
      epoch,
      sequence,
      sequenceMax: sequence,
      wall,
      roundCount: 0,
      lastDeferred: 0,
    };
    if (known?.epoch === epoch) {
      if (isSequenceAfter(known.sequence, sequence)) batch.sequence = known.sequence;
      if (isSequenceAfter(sequence, known.sequenceMax)) batch.sequenceMax = known.sequenceMax;
    }
    this.#delete(slot, producerId);
    const batches = this.#bySlot.get(slot) ?? new Map<number, RejectedBatch>();
    this.#bySlot.set(slot, batches.set(producerId, batch));
    this.#entries.add(null, batch);
    const oldest = this.#entries.first;
    if (oldest !== undefined && this.size > this.#sizeMax) this.#evict(oldest, wall);
  }

  #evict({ slot, producerId, wall }: RejectedBatch, now: number): void {
    if (now < wall + clientBackoffMsMax) this.#crowdedUntil = now + clientBackoffMsMax;
    if (slot !== none) this.#evictedWall[slot] = Math.max(f64At(this.#evictedWall, slot), wall);
    this.#delete(slot, producerId);
  }

  /** A batch can wait for its append while a later one is rejected, so only the latest ends the entry. */
  onAccepted(slot: Slot, producerId: number, epoch: number, sequence: number): void {
    const known = this.#bySlot.get(slot)?.get(producerId);
    if (known === undefined || epoch < known.epoch) return;
    if (epoch > known.epoch || !isSequenceAfter(sequence, known.sequenceMax))
      this.#delete(slot, producerId);
  }

  #delete(slot: Slot | None, producerId: number): void {
    const batches = this.#bySlot.get(slot);
    const batch = batches?.get(producerId);
    if (batches === undefined || batch === undefined) return;
    this.#entries.cancel(batch);
    batches.delete(producerId);
    if (batches.size === 0) this.#bySlot.delete(slot);
  }

  #deleteBefore(slot: Slot | None, wallMin: number): void {
    for (const [producerId, { wall }] of this.#bySlot.get(slot) ?? [])
      if (wall < wallMin) this.#delete(slot, producerId);
  }

  /** Call when the partition is deleted, because its slot is reused. */
  clear(slot: Slot): void {
    this.#deleteBefore(slot, Infinity);
    this.#evictedWall[slot] = 0;
  }

  /** Forgets the rejections from before `wall`. */
  expire(wall: number): void {
    this.#expiredBefore = wall;
    this.#crowdedUntil = 0;
    for (const slot of this.#bySlot.keys()) this.#deleteBefore(slot, wall);
  }
}

/** A sequence that is not after the previous one starts another round of resends. */
function countDeferral(rejected: RejectedBatch, sequence: number): void {
  const isResend = rejected.roundCount === 0 || !isSequenceAfter(rejected.lastDeferred, sequence);
  rejected.lastDeferred = sequence;
  if (isResend) rejected.roundCount += 1;
  if (rejected.roundCount < deferredRoundsMax) return;
  rejected.sequence = sequence;
  rejected.roundCount = 0;
}
