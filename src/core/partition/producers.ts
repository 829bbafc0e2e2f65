// The idempotent producers of one partition (KIP-98). Like Kafka, it keeps each producer's epoch
// and last five batches, so a retry gets its original offset and a sequence gap is rejected. Each
// producer has a row in typed arrays until it expires; only idempotency keys are evicted earlier.
//
// An unknown producer may start at any sequence, with one exception. If its first batch got a
// retriable error, a later in-flight batch must not be appended first, or the retry would be out of
// order forever. So rejections are tracked too, in memory only: after a restart, clients resend in
// order.
//
// Snapshot format, little-endian:
//
//    0 version uint16 (1)     then per producer, idle longest first:
//    2 zero uint16             0 producer id float64     20 per batch kept, oldest first:
//    4 producers uint32        8 last seen float64          0 base offset float64
//                             16 epoch int16                8 highest timestamp float64
//                             18 batches kept uint16       16 first sequence int32
//                                                          20 records uint32
//
// In version 2 a producer may have no batches, and the transaction index follows the producers.
// Any other version or a malformed snapshot is ignored, and state is rebuilt from batch headers.

import { f64At, ensureCapacity, i32At, u8At } from "../../base/arrays.ts";
import { assert } from "../../base/assert.ts";
import { keyedProducerIdMin } from "../../base/ids.ts";
import {
  abortedPerPartitionMax,
  stagingBytes,
  keyedProducersPerPartitionMax,
  batchesPerProducerMax,
  producersPerPartitionMax,
  rejectedProducersMax,
} from "../../base/limits.ts";
import type { Marker } from "../../wire/markers.ts";
import { TransactionIndex } from "./transactions/transaction_index.ts";

export type SequenceCheck =
  | { readonly kind: "append" }
  /** A retry, with the offsets of the original append. */
  | {
      readonly kind: "duplicate";
      readonly baseOffset: number;
      readonly lastOffset: number;
      readonly timestamp: number;
    }
  | { readonly kind: "out-of-order" }
  /** An earlier batch of this producer was rejected and must be retried first. Retriable. */
  | { readonly kind: "awaits-retry" }
  | { readonly kind: "fenced" };

const append: SequenceCheck = { kind: "append" };
const outOfOrder: SequenceCheck = { kind: "out-of-order" };
const awaitsRetry: SequenceCheck = { kind: "awaits-retry" };
const fenced: SequenceCheck = { kind: "fenced" };

/** A producer's earliest rejected batch that has not been retried successfully. */
interface RejectedBatch {
  readonly epoch: number;
  readonly firstSequence: number;
  readonly wall: number;
}

const sequenceModulus = 2147483648;

const SnapshotVersion = { idempotent: 1, transactional: 2 } as const;
const snapshotHeaderBytes = 8;
const producerBytes = 20;
const batchBytes = 24;

/** Upper bound on the size of a snapshot. */
function snapshotBytesMax(producers: number): number {
  return snapshotHeaderBytes + producers * (producerBytes + batchesPerProducerMax * batchBytes);
}

assert(
  snapshotBytesMax(producersPerPartitionMax) < stagingBytes,
  "a snapshot must fit in the ring",
);

/** Sequences wrap from 2^31 - 1 to 0. */
function sequenceAdd(sequence: number, count: number): number {
  return (sequence + count) % sequenceModulus;
}

export class ProducerTable {
  /** Producer id -> row, least recently active first. */
  readonly #rows = new Map<number, number>();
  /** The producer ids that are derived from an idempotency key. */
  readonly #keyed = new Set<number>();
  #newestId = -1;
  /** Rows that were ever used. Each is in either `#rows` or `#free`. */
  #rowCount = 0;
  #capacity = 4;
  #epochs = new Int32Array(4);
  #lastSeen = new Float64Array(4);
  /** Each row is a ring of up to five batches: its length, and the next index to write. */
  #batchCounts = new Uint8Array(4);
  #next = new Uint8Array(4);
  #firstSequence = new Int32Array(4 * batchesPerProducerMax);
  #lastSequence = new Int32Array(4 * batchesPerProducerMax);
  #baseOffset = new Float64Array(4 * batchesPerProducerMax);
  #lastOffset = new Float64Array(4 * batchesPerProducerMax);
  #timestamp = new Float64Array(4 * batchesPerProducerMax);

  /** By producer id, oldest first. Consulted only for producers without batches. */
  readonly #rejected = new Map<number, RejectedBatch>();

  /** Bytes appended to the partition since the last snapshot. May be an overestimate. */
  bytesSinceSnapshot = 0;

  #transactions: TransactionIndex | null = null;

  /** Created on first use. */
  get transactions(): TransactionIndex {
    return (this.#transactions ??= new TransactionIndex());
  }

  isInTransaction(producerId: number): boolean {
    return this.#transactions?.open.has(producerId) === true;
  }

  /** -1 for an unknown producer. */
  epochOf(producerId: number): number {
    const row = this.#rows.get(producerId);
    return row === undefined ? -1 : i32At(this.#epochs, row);
  }

  /** Whether a batch of the producer's current epoch is known. */
  hasBatches(producerId: number): boolean {
    const row = this.#rows.get(producerId);
    return row !== undefined && u8At(this.#batchCounts, row) > 0;
  }

  /** The Kafka producers, as in a DescribeProducers response (KIP-664). */
  describe() {
    return [...this.#rows]
      .filter(([id]) => id < keyedProducerIdMin)
      .map(([producerId, row]) => {
        const hasBatches = this.hasBatches(producerId);
        const { coordinatorEpoch = -1, timestamp = -1 } =
          this.#transactions?.lastMarkers.get(producerId) ?? {};
        return {
          producerId,
          producerEpoch: i32At(this.#epochs, row),
          lastSequence: hasBatches ? i32At(this.#lastSequence, this.#newestBatch(row)) : -1,
          lastTimestamp:
            hasBatches && timestamp < 0
              ? f64At(this.#timestamp, this.#newestBatch(row))
              : timestamp,
          coordinatorEpoch,
          currentTxnStartOffset: this.#transactions?.open.get(producerId)?.firstOffset ?? -1,
        };
      });
  }

  #newestBatch(row: number): number {
    const index = (u8At(this.#next, row) + batchesPerProducerMax - 1) % batchesPerProducerMax;
    return row * batchesPerProducerMax + index;
  }

  get count(): number {
    return this.#rows.size;
  }

  /** Whether appending a batch of this producer adds a row. */
  wouldAddRow(producerId: number): boolean {
    if (this.#rows.has(producerId)) return false;
    return producerId < keyedProducerIdMin || this.#keyed.size < keyedProducersPerPartitionMax;
  }

  /** Whether there are no producers, rejected batches or aborted transactions. */
  get isEmpty(): boolean {
    return (
      this.#rows.size === 0 && this.#rejected.size === 0 && (this.#transactions?.isEmpty ?? true)
    );
  }

  /**
   * Checks the epoch and sequence of a batch of `count` records. Source: Kafka's
   * ProducerAppendInfo. `startsAtZero` is for transaction version 2, which has an epoch per transaction.
   */
  validate(
    producerId: number,
    epoch: number,
    firstSequence: number,
    count: number,
    startsAtZero = false,
  ): SequenceCheck {
    const row = this.#rows.get(producerId);
    const known = row === undefined ? epoch : i32At(this.#epochs, row);
    if (epoch < known) return fenced;
    if (epoch > known || (startsAtZero && !this.hasBatches(producerId)))
      return firstSequence === 0 ? append : outOfOrder;
    // A producer may be known only from a marker, because retention has removed its batches.
    if (row === undefined || u8At(this.#batchCounts, row) === 0)
      return this.#validateUnknown(producerId, epoch, firstSequence);

    const lastSequence = sequenceAdd(firstSequence, count - 1);
    const batchCount = u8At(this.#batchCounts, row);
    const start = row * batchesPerProducerMax;
    for (let i = 0; i < batchCount; i += 1) {
      if (this.#firstSequence[start + i] !== firstSequence) continue;
      if (this.#lastSequence[start + i] !== lastSequence) continue;
      return {
        kind: "duplicate",
        baseOffset: f64At(this.#baseOffset, start + i),
        lastOffset: f64At(this.#lastOffset, start + i),
        timestamp: f64At(this.#timestamp, start + i),
      };
    }
    const newest = this.#newestBatch(row);
    return isNextSequence(i32At(this.#lastSequence, newest), firstSequence) ? append : outOfOrder;
  }

  #validateUnknown(producerId: number, epoch: number, firstSequence: number): SequenceCheck {
    const rejected = this.#rejected.get(producerId);
    if (rejected === undefined || rejected.epoch !== epoch) return append;
    return isAfter(rejected.firstSequence, firstSequence) ? awaitsRetry : append;
  }

  /** Records a retriable rejection, keeping the producer's earliest sequence. */
  recordRejection(producerId: number, epoch: number, firstSequence: number, wall: number): void {
    const known = this.#rejected.get(producerId);
    // Rejections can happen in any order.
    const isLater = known?.epoch === epoch && isAfter(known.firstSequence, firstSequence);
    const first = isLater ? known.firstSequence : firstSequence;
    this.#rejected.delete(producerId);
    this.#rejected.set(producerId, { epoch, firstSequence: first, wall });
    if (this.#rejected.size <= rejectedProducersMax) return;
    for (const oldest of this.#rejected.keys()) {
      this.#rejected.delete(oldest);
      return;
    }
  }

  /** Copies the rejections in `before` of producers that this table does not know. */
  inheritRejections(before: ProducerTable): void {
    for (const [id, { epoch, firstSequence, wall }] of before.#rejected)
      if (!this.hasBatches(id)) this.recordRejection(id, epoch, firstSequence, wall);
  }

  /**
   * Records an appended batch. `wall` is the Unix time in ms from which the producer's expiry
   * counts.
   */
  recordBatch(
    producerId: number,
    epoch: number,
    firstSequence: number,
    count: number,
    baseOffset: number,
    timestamp: number,
    wall: number,
  ): void {
    const row = this.#touch(producerId, epoch, wall);
    if (this.#rejected.size > 0) this.#rejected.delete(producerId);
    const next = u8At(this.#next, row);
    const at = row * batchesPerProducerMax + next;
    this.#firstSequence[at] = firstSequence;
    this.#lastSequence[at] = sequenceAdd(firstSequence, count - 1);
    this.#baseOffset[at] = baseOffset;
    this.#lastOffset[at] = baseOffset + count - 1;
    this.#timestamp[at] = timestamp;
    this.#next[row] = (next + 1) % batchesPerProducerMax;
    if (u8At(this.#batchCounts, row) < batchesPerProducerMax)
      this.#batchCounts[row] = u8At(this.#batchCounts, row) + 1;
  }

  /** Records a marker at `offset`. A higher epoch in it fences the producer's earlier batches. */
  recordMarker(marker: Marker, offset: number, timestamp: number, wall: number): void {
    const { producerId, producerEpoch, coordinatorEpoch } = marker;
    this.#touch(producerId, producerEpoch, wall);
    this.transactions.lastMarkers.set(producerId, { coordinatorEpoch, timestamp });
    this.transactions.recordMarker(marker, offset);
  }

  /** Makes the producer the most recently active one, and returns its row. */
  #touch(producerId: number, epoch: number, wall: number): number {
    let row = this.#rows.get(producerId);
    if (row === undefined) {
      row = this.#newRow(producerId >= keyedProducerIdMin);
      this.#rows.set(producerId, row);
      if (producerId >= keyedProducerIdMin) this.#keyed.add(producerId);
      this.#epochs[row] = epoch;
    } else if (producerId !== this.#newestId) {
      this.#rows.delete(producerId);
      this.#rows.set(producerId, row);
    }
    this.#newestId = producerId;
    if (i32At(this.#epochs, row) !== epoch) {
      this.#epochs[row] = epoch;
      this.#batchCounts[row] = 0;
      this.#next[row] = 0;
    }
    this.#lastSeen[row] = wall;
    return row;
  }

  /** Drops aborted transactions that end below `tailStart` or exceed the limit. */
  pruneAborted(tailStart: number): void {
    this.#transactions?.prune(tailStart, abortedPerPartitionMax);
  }

  /** Removes producers that were last active before `wall` (producer.id.expiration.ms). */
  expire(wall: number): void {
    for (const [id, row] of this.#rows) {
      if (f64At(this.#lastSeen, row) >= wall || this.isInTransaction(id)) continue;
      this.#transactions?.lastMarkers.delete(id);
      this.#rows.delete(id);
      this.#keyed.delete(id);
      this.#free.push(row);
    }
    for (const [id, rejected] of this.#rejected)
      if (rejected.wall < wall) this.#rejected.delete(id);
  }

  readonly #free: number[] = [];

  #newRow(keyed: boolean): number {
    if (keyed && this.#keyed.size >= keyedProducersPerPartitionMax) this.#evictOldestKey();
    assert(
      this.#rows.size + this.#free.length === this.#rowCount,
      "a row has at most one producer",
    );
    const row = this.#free.pop() ?? this.#rowCount++;
    if (row >= this.#capacity) this.#grow();
    this.#batchCounts[row] = 0;
    this.#next[row] = 0;
    return row;
  }

  #evictOldestKey(): void {
    for (const id of this.#keyed) {
      const row = this.#rows.get(id);
      assert(row !== undefined, "a keyed producer has a row");
      this.#free.push(row);
      this.#rows.delete(id);
      this.#keyed.delete(id);
      return;
    }
  }

  get snapshotBytesMax(): number {
    return snapshotBytesMax(this.#rows.size) + (this.#transactions?.encodedBytes ?? 0);
  }

  snapshot(): Uint8Array {
    const bytes = new Uint8Array(this.snapshotBytesMax);
    const view = new DataView(bytes.buffer);
    view.setUint16(
      0,
      this.#transactions === null ? SnapshotVersion.idempotent : SnapshotVersion.transactional,
      true,
    );
    view.setUint32(4, this.#rows.size, true);
    let at = snapshotHeaderBytes;
    for (const [id, row] of this.#rows) {
      const batchCount = u8At(this.#batchCounts, row);
      view.setFloat64(at, id, true);
      view.setFloat64(at + 8, f64At(this.#lastSeen, row), true);
      view.setInt16(at + 16, i32At(this.#epochs, row), true);
      view.setUint16(at + 18, batchCount, true);
      at += producerBytes;
      const oldest = u8At(this.#next, row) + batchesPerProducerMax - batchCount;
      for (let i = 0; i < batchCount; i += 1, at += batchBytes) {
        const batch = row * batchesPerProducerMax + ((oldest + i) % batchesPerProducerMax);
        const base = f64At(this.#baseOffset, batch);
        view.setFloat64(at, base, true);
        view.setFloat64(at + 8, f64At(this.#timestamp, batch), true);
        view.setInt32(at + 16, i32At(this.#firstSequence, batch), true);
        view.setUint32(at + 20, f64At(this.#lastOffset, batch) - base + 1, true);
      }
    }
    if (this.#transactions === null) return bytes.subarray(0, at);
    bytes.set(this.#transactions.encode(), at);
    return bytes.subarray(0, at + this.#transactions.encodedBytes);
  }

  /**
   * Decodes a snapshot taken at offset `end`. Returns null if it is malformed or of another
   * version.
   */
  static fromSnapshot(state: Uint8Array, end: number): ProducerTable | null {
    const view = new DataView(state.buffer, state.byteOffset, state.byteLength);
    if (state.byteLength < snapshotHeaderBytes) return null;
    const version = view.getUint16(0, true);
    const count = view.getUint32(4, true);
    const table = new ProducerTable();
    let at = snapshotHeaderBytes;
    for (let i = 0; i < count; i += 1) {
      at = table.#readProducer(view, at, end);
      if (at < 0) return null;
    }
    if (table.count !== count) return null;
    if (version === SnapshotVersion.idempotent) return at === state.byteLength ? table : null;
    if (version === SnapshotVersion.transactional)
      table.#transactions = TransactionIndex.decode(state.subarray(at));
    return table.#transactions === null ? null : table;
  }

  /** Returns the position after the producer, or -1 if it is malformed. */
  #readProducer(view: DataView, start: number, end: number): number {
    let at = start + producerBytes;
    if (at > view.byteLength) return -1;
    const id = view.getFloat64(start, true);
    const lastSeen = view.getFloat64(start + 8, true);
    const batchCount = view.getUint16(start + 18, true);
    if (!Number.isSafeInteger(id) || id < 0 || !Number.isSafeInteger(lastSeen)) return -1;
    if (batchCount > batchesPerProducerMax) return -1;
    if (at + batchCount * batchBytes > view.byteLength) return -1;
    const epoch = view.getInt16(start + 16, true);
    this.#touch(id, epoch, lastSeen);
    for (let i = 0; i < batchCount; i += 1, at += batchBytes) {
      const base = view.getFloat64(at, true);
      const timestamp = view.getFloat64(at + 8, true);
      const firstSequence = view.getInt32(at + 16, true);
      const count = view.getUint32(at + 20, true);
      if (!Number.isSafeInteger(base) || base < 0 || !Number.isSafeInteger(timestamp)) return -1;
      if (firstSequence < 0 || count === 0 || base + count > end) return -1;

      this.recordBatch(id, epoch, firstSequence, count, base, timestamp, lastSeen);
    }
    return at;
  }

  #grow(): void {
    this.#capacity *= 2;
    const batchCapacity = this.#capacity * batchesPerProducerMax;
    this.#epochs = ensureCapacity(this.#epochs, this.#capacity);
    this.#lastSeen = ensureCapacity(this.#lastSeen, this.#capacity);
    this.#batchCounts = ensureCapacity(this.#batchCounts, this.#capacity);
    this.#next = ensureCapacity(this.#next, this.#capacity);
    this.#firstSequence = ensureCapacity(this.#firstSequence, batchCapacity);
    this.#lastSequence = ensureCapacity(this.#lastSequence, batchCapacity);
    this.#baseOffset = ensureCapacity(this.#baseOffset, batchCapacity);
    this.#lastOffset = ensureCapacity(this.#lastOffset, batchCapacity);
    this.#timestamp = ensureCapacity(this.#timestamp, batchCapacity);
  }
}

/** Whether `sequence` is less than half the sequence space ahead of `first`. */
function isAfter(first: number, sequence: number): boolean {
  const distance = sequenceAdd(sequence, sequenceModulus - first);
  return distance > 0 && distance < sequenceModulus / 2;
}

/** True when `first` follows `last` directly, with the wrap at 2^31. */
export function isNextSequence(last: number, first: number): boolean {
  return first === sequenceAdd(last, 1);
}
