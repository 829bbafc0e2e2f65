// The idempotent producers of one partition (KIP-98). Like Kafka, it keeps each producer's epoch
// and last five batches, so a retry gets its original offset and a sequence gap is rejected. Each
// producer has a row (producer_rows.ts) until it expires; only idempotency keys are evicted earlier.
//
// An unknown producer may start at any sequence, with the exception in rejected_batches.ts. One whose
// last batches may have been deleted unseen may continue at any later sequence; see `markSkipped`.
// After a leader change, a producer can have up to ten batches; see `keepLoadedBatches`.
//
// Snapshot format, little-endian:
//
//    0 version uint16 (1)     then per producer, keys last and oldest first:
//    2 flags uint16            0 producer id float64     20 per batch kept, oldest first:
//    4 producers uint32        8 last seen float64          0 base offset float64
//                             16 epoch int16                8 highest timestamp float64
//                             18 batches kept uint16       16 first sequence int32
//                                                          20 records uint32
//
// A producer may have no batches. In version 2, the transaction index follows the producers.
// With flag 1, the snapshot ends with the offset and time of `markSkipped`, as two float64.
// Any other version or a malformed snapshot is ignored, and state is rebuilt from batch headers.

import { elementAt } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import { keyedProducerIdMin, outboxProducerIdMin } from "../../../base/ids.ts";
import {
  abortedPerPartitionMax,
  stagingBytes,
  idempotencyKeyMsMin,
  keyedProducersPerPartitionMax,
  batchesPerProducerMax,
  outboxProducersKeptMax,
  producersPerPartitionMax,
  producerSnapshotIntervalRatio,
} from "../../../limits/limits.ts";
import type { Signal, Steps } from "../../../base/steps.ts";
import { nodeOwner } from "../../../limits/memory_plan.ts";
import { cellBytes, Narrow, noCell, ProducerRows, rowBytes, Wide } from "./producer_rows.ts";
import type { Marker } from "../../../wire/markers.ts";
import { TransactionIndex } from "../transactions/transaction_index.ts";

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
  | { readonly kind: "fenced" };

const append: SequenceCheck = { kind: "append" };
const outOfOrder: SequenceCheck = { kind: "out-of-order" };
const fenced: SequenceCheck = { kind: "fenced" };

const sequenceModulus = 2147483648;

const SnapshotVersion = { idempotent: 1, transactional: 2 } as const;
const snapshotHeaderBytes = 8;
const skippedFlag = 1;
const skippedBytes = 16;
const producerBytes = 20;
const batchBytes = 24;
/** Decoding this many producers takes a few ms. */
const producersPerSlice = 4096;

assert(
  producersPerPartitionMax * (producerBytes + batchesPerProducerMax * batchBytes) < stagingBytes,
  "a snapshot must fit in the ring",
);

/** Sequences wrap from 2^31 - 1 to 0. */
function sequenceAdd(sequence: number, count: number): number {
  return (sequence + count) % sequenceModulus;
}

/** The entry of an idempotency key in `#keyed`, with its alias. */
const keyBytes = 80;
/**
 * A load restores the keys that were evicted since the last snapshot. Each counts as this many
 * appended bytes, so that a snapshot is due once they would double the table.
 */
const evictedKeyBytes = producerSnapshotIntervalRatio * (producerBytes + batchBytes);

/** An entry of `TransactionIndex.open`, with its alias. */
export const openTransactionBytes = 160;

/** The low bits of a row's flags. The others are its index in `#owners`. */
const Flag = { hasMarker: 1, endsWithMarker: 2, hasTransaction: 4, ownerShift: 3 } as const;

export class ProducerTable {
  #rows = new ProducerRows();
  /** The producer ids that are derived from an idempotency key, oldest first. */
  readonly #keyed = new Set<number>();
  /** The first of `#keyed`, if known. A new iterator would have to skip every evicted entry. */
  #oldest: { id: number | undefined; readonly rest: SetIterator<number> } | null = null;
  #batchCount = 0;
  /** Who is charged for rows, and for how many bytes. Index 0 has the rows that were loaded. */
  readonly #owners = [{ name: nodeOwner, bytes: 0 }];
  /** Of the last new producer. One request can add thousands, and a table can have as many owners. */
  #lastOwnerIndex = 0;
  #onResize: ((owner: string, bytes: number) => void) | null = null;

  /** Bytes appended to the partition since the last snapshot, plus `evictedKeyBytes` per eviction. */
  bytesSinceSnapshot = 0;

  #transactions: TransactionIndex | null = null;
  #skipped: { readonly to: number; readonly wall: number } | null = null;
  #loadedTo = 0;
  #loadedKeptUntil = 0;

  /** Created on first use. */
  get transactions(): TransactionIndex {
    return (this.#transactions ??= new TransactionIndex());
  }

  isInTransaction(producerId: number): boolean {
    return this.#transactions?.open.has(producerId) === true;
  }

  /** For a replay that has skipped offsets, which may have had their markers. */
  forgetOpenTransactions(): void {
    this.#transactions?.open.clear();
  }

  /** Reports the table's memory now, and every later change. Null takes it back. */
  chargeTo(onResize: ((owner: string, bytes: number) => void) | null): void {
    for (const { name, bytes } of this.#owners) {
      this.#onResize?.(name, -bytes);
      onResize?.(name, bytes);
    }
    this.#onResize = onResize;
  }

  #charge(row: number, bytes: number): void {
    const owner = elementAt(this.#owners, this.#rows.narrow(row, Narrow.flags) >> Flag.ownerShift);
    owner.bytes += bytes;
    this.#onResize?.(owner.name, bytes);
  }

  #ownerIndex(name: string): number {
    if (elementAt(this.#owners, this.#lastOwnerIndex).name !== name)
      this.#lastOwnerIndex = this.#findOrAddOwner(name);
    return this.#lastOwnerIndex;
  }

  #findOrAddOwner(name: string): number {
    const known = this.#owners.findIndex((each) => each.name === name);
    if (known >= 0) return known;
    const unused = this.#owners.findIndex(({ bytes }, i) => i > 0 && bytes === 0);
    const index = unused >= 0 ? unused : this.#owners.length;
    this.#owners[index] = { name, bytes: 0 };
    return index;
  }

  /** Whether the owner is charged for more than half of the table. */
  isDominatedBy(owner: string): boolean {
    const balanceOf = ({ name, bytes }: { name: string; bytes: number }) =>
      name === owner ? bytes : -bytes;
    return this.#owners.reduce((sum, each) => sum + balanceOf(each), 0) > 0;
  }

  has(producerId: number): boolean {
    return this.#rows.find(producerId) !== noCell;
  }

  /** -1 for an unknown producer. */
  epochOf(producerId: number): number {
    const row = this.#rows.find(producerId);
    return row === noCell ? -1 : this.#rows.narrow(row, Narrow.epoch);
  }

  /** Of the producer's last known record, or -1. */
  lastSequenceOf(producerId: number): number {
    const row = this.#rows.find(producerId);
    const newest = row === noCell ? noCell : this.#rows.linkOf(row);
    return newest === noCell ? -1 : this.#lastSequence(newest);
  }

  /** Of the producer's last marker, or -1. */
  coordinatorEpochOf(producerId: number): number {
    const row = this.#rows.find(producerId);
    return row === noCell ? -1 : this.#rows.narrow(row, Narrow.coordinatorEpoch);
  }

  /** Whether the last batch of the producer's current epoch is known for certain. */
  hasLastBatch(producerId: number): boolean {
    const row = this.#rows.find(producerId);
    const newest = row === noCell ? noCell : this.#rows.linkOf(row);
    return newest !== noCell && !this.#mayLackBatches(row);
  }

  /**
   * Records that the table lacks some batches below offset `to`. Their producers have skipped no
   * sequence, so a gap proves nothing until a producer has a later batch. The mark expires like a
   * producer that was last active at `wall`.
   */
  markSkipped(to: number, wall: number): void {
    if (to <= (this.#skipped?.to ?? 0)) return;
    // The previous leader's clock may be ahead.
    let wallMax = wall;
    for (let position = 0; position < this.count; position += 1)
      wallMax = Math.max(wallMax, this.#rows.wide(this.#rows.rowAt(position), Wide.lastSeen));
    this.#skipped = { to, wall: wallMax };
  }

  /**
   * Until the Unix ms `wall`, newer batches do not evict those below offset `to`. The Java producer
   * limits the requests in flight per connection, not per partition (KAFKA-9199):
   *
   * 1. The leader replicates batch 0, and is cut off before it responds.
   * 2. The producer learns of the next leader, which appends its batches 1 to 5.
   * 3. The first request fails. With only the last five batches, the retry would be out of order, and
   *    the producer would repeat it and block the partition until delivery.timeout.ms.
   */
  keepLoadedBatches(to: number, wall: number): void {
    this.#loadedTo = to;
    this.#loadedKeptUntil = wall;
  }

  /** Whether the producer has not been seen since the skipped offsets. A marker leaves only its time. */
  #mayLackBatches(row: number): boolean {
    if (this.#skipped === null || row === noCell) return this.#skipped !== null;
    const rows = this.#rows;
    const newest = this.#rows.linkOf(row);
    if (rows.wide(row, Wide.id) >= keyedProducerIdMin) return false;
    return newest === noCell
      ? rows.wide(row, Wide.lastSeen) <= this.#skipped.wall
      : rows.wide(newest, Wide.baseOffset) < this.#skipped.to;
  }

  /** Adds the batches of Kafka producers below `logStart` that only `older` has. */
  inheritDeleted(older: ProducerTable, logStart: number): void {
    this.#skipped = older.#skipped;
    if (logStart === 0) return;
    for (let position = 0; position < older.count - older.#keyed.size; position += 1) {
      const from = older.#rows.rowAt(position);
      const id = older.#rows.wide(from, Wide.id);
      const epoch = older.#rows.narrow(from, Narrow.epoch);
      const row = this.#rows.find(id);
      const own = row === noCell ? [] : this.#batchesOf(row);
      const deleted = older
        .#batchesOf(from)
        .filter(({ base }) => base < logStart && !own.some((each) => each.base === base));
      if (deleted.length === 0 || epoch < this.epochOf(id)) continue;
      const batches = epoch === this.epochOf(id) ? [...own, ...deleted] : deleted;
      const lastSeen = Math.max(
        older.#rows.wide(from, Wide.lastSeen),
        row === noCell ? 0 : this.#rows.wide(row, Wide.lastSeen),
      );
      if (row !== noCell) this.#dropBatches(row);
      for (const { sequence, count, base, timestamp } of batches.sort((a, b) => a.base - b.base))
        this.recordBatch(id, epoch, sequence, count, base, timestamp, lastSeen);
    }
  }

  #batchesOf(row: number) {
    const rows = this.#rows;
    const batches = [];
    for (let batch = rows.linkOf(row); batch !== noCell; batch = rows.linkOf(batch))
      batches.push({
        sequence: rows.narrow(batch, Narrow.firstSequence),
        count: this.#recordCount(batch),
        base: rows.wide(batch, Wide.baseOffset),
        timestamp: rows.wide(batch, Wide.timestamp),
      });
    return batches;
  }

  /** The Kafka producers, as in a DescribeProducers response (KIP-664). */
  describe() {
    const rows = this.#rows;
    return Array.from({ length: rows.count - this.#keyed.size }, (_, position) => {
      const row = rows.rowAt(position);
      const producerId = rows.wide(row, Wide.id);
      const batch = rows.linkOf(row);
      const markedAt = this.#markerTimestamp(row);
      return {
        producerId,
        producerEpoch: rows.narrow(row, Narrow.epoch),
        lastSequence: batch === noCell ? -1 : this.#lastSequence(batch),
        lastTimestamp:
          batch !== noCell && markedAt < 0 ? rows.wide(batch, Wide.timestamp) : markedAt,
        coordinatorEpoch: rows.narrow(row, Narrow.coordinatorEpoch),
        currentTxnStartOffset: this.#transactions?.open.get(producerId)?.firstOffset ?? -1,
      };
    });
  }

  /** -1 unless the producer's last entry in the log is a marker. */
  #markerTimestamp(row: number): number {
    const isLast = (this.#rows.narrow(row, Narrow.flags) & Flag.endsWithMarker) !== 0;
    return isLast ? this.#rows.wide(row, Wide.lastSeen) : -1;
  }

  #recordCount(batch: number): number {
    return this.#rows.narrow(batch, Narrow.records) >>> 0;
  }

  #lastSequence(batch: number): number {
    return sequenceAdd(
      this.#rows.narrow(batch, Narrow.firstSequence),
      this.#recordCount(batch) - 1,
    );
  }

  get count(): number {
    return this.#rows.count;
  }

  /** Grows with the work of adding and evicting producers. */
  get movedCount(): number {
    return this.#rows.movedCount;
  }

  get abortedCount(): number {
    return this.#transactions?.aborted.length ?? 0;
  }

  /** Whether there are no producers, aborted transactions or skipped offsets. */
  get isEmpty(): boolean {
    return this.count === 0 && this.#skipped === null && (this.#transactions?.isEmpty ?? true);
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
    const rows = this.#rows;
    const row = rows.find(producerId);
    const known = row === noCell ? epoch : rows.narrow(row, Narrow.epoch);
    const newest = row === noCell ? noCell : rows.linkOf(row);
    if (epoch < known) return fenced;
    if (epoch > known || (startsAtZero && newest === noCell))
      return firstSequence === 0 || this.#mayLackBatches(row) ? append : outOfOrder;
    // A producer may be known only from a marker, because retention has removed its batches.
    if (newest === noCell) return append;
    for (let batch = newest; batch !== noCell; batch = rows.linkOf(batch)) {
      if (rows.narrow(batch, Narrow.firstSequence) !== firstSequence) continue;
      if (this.#recordCount(batch) !== count) continue;
      const baseOffset = rows.wide(batch, Wide.baseOffset);
      const timestamp = rows.wide(batch, Wide.timestamp);
      return { kind: "duplicate", baseOffset, lastOffset: baseOffset + count - 1, timestamp };
    }
    const last = this.#lastSequence(newest);
    if (isNextSequence(last, firstSequence)) return append;
    return this.#mayLackBatches(row) && isSequenceAfter(last, firstSequence) ? append : outOfOrder;
  }

  /**
   * Records an appended batch. `wall` is the Unix time in ms from which the producer's expiry
   * counts. `owner` is charged for a new producer. Record a transactional batch in `transactions` first.
   */
  recordBatch(
    producerId: number,
    epoch: number,
    firstSequence: number,
    count: number,
    baseOffset: number,
    timestamp: number,
    wall: number,
    owner = nodeOwner,
  ): void {
    const rows = this.#rows;
    const row = this.#touch(producerId, epoch, wall, owner);
    let lastKept = row;
    for (let i = 1; i < batchesPerProducerMax && rows.linkOf(lastKept) !== noCell; i += 1)
      lastKept = rows.linkOf(lastKept);
    // Once the sequence has wrapped, a new batch could be mistaken for a loaded one.
    const keepsLoaded =
      wall < this.#loadedKeptUntil && baseOffset + count - this.#loadedTo < sequenceModulus / 4;
    const growth = 1 - rows.truncate(lastKept, keepsLoaded ? this.#loadedTo : 0);
    if (growth !== 0) {
      this.#batchCount += growth;
      this.#charge(row, growth * cellBytes);
    }
    const batch = rows.allocate();
    rows.setWide(batch, Wide.baseOffset, baseOffset);
    rows.setWide(batch, Wide.timestamp, timestamp);
    rows.setNarrow(batch, Narrow.firstSequence, firstSequence);
    rows.setNarrow(batch, Narrow.records, count);
    rows.setNarrow(batch, Narrow.link, rows.linkOf(row));
    rows.setNarrow(row, Narrow.link, batch);
    rows.setNarrow(row, Narrow.flags, rows.narrow(row, Narrow.flags) & ~Flag.endsWithMarker);
    if (this.isInTransaction(producerId)) this.#chargeTransaction(row, true);
  }

  #chargeTransaction(row: number, isOpen: boolean): void {
    const flags = this.#rows.narrow(row, Narrow.flags);
    if (isOpen === ((flags & Flag.hasTransaction) !== 0)) return;
    this.#rows.setNarrow(row, Narrow.flags, flags ^ Flag.hasTransaction);
    this.#charge(row, isOpen ? openTransactionBytes : -openTransactionBytes);
  }

  /**
   * Records a marker at `offset`. A higher epoch in it fences the producer's earlier batches. A leader
   * has set its `timestamp`, so the producer's expiry counts from there.
   */
  recordMarker(
    marker: Marker,
    offset: number,
    timestamp: number,
    wall: number,
    owner = nodeOwner,
  ): void {
    const lastSeen = Math.min(timestamp, wall);
    const row = this.#touch(marker.producerId, marker.producerEpoch, lastSeen, owner);
    this.#setMarker(row, marker.coordinatorEpoch, true);
    this.transactions.recordMarker(marker, offset);
    this.#chargeTransaction(row, false);
  }

  #setMarker(row: number, coordinatorEpoch: number, isLast: boolean): void {
    const flags = Flag.hasMarker | (isLast ? Flag.endsWithMarker : 0);
    this.#rows.setNarrow(row, Narrow.coordinatorEpoch, coordinatorEpoch);
    this.#rows.setNarrow(row, Narrow.flags, this.#rows.narrow(row, Narrow.flags) | flags);
  }

  /** Records that the producer is active in `epoch`, and returns its row. */
  #touch(producerId: number, epoch: number, wall: number, owner = nodeOwner): number {
    const rows = this.#rows;
    let row = rows.find(producerId);
    if (row === noCell) {
      const isKeyed = producerId >= keyedProducerIdMin;
      // Two at a time, so that the table shrinks after a burst.
      for (let i = 0; isKeyed && i < 2 && this.#keyed.size >= keyedProducersPerPartitionMax; i += 1)
        this.evictKey(wall);
      if (isKeyed) this.#keyed.add(producerId);
      row = rows.insert(producerId);
      rows.setNarrow(row, Narrow.coordinatorEpoch, -1);
      rows.setNarrow(row, Narrow.flags, this.#ownerIndex(owner) << Flag.ownerShift);
      this.#charge(row, rowBytes + (isKeyed ? keyBytes : 0));
    } else if (rows.narrow(row, Narrow.epoch) !== epoch) this.#dropBatches(row);
    rows.setNarrow(row, Narrow.epoch, epoch);
    rows.setWide(row, Wide.lastSeen, wall);
    return row;
  }

  #dropBatches(row: number): void {
    const count = this.#rows.truncate(row);
    this.#batchCount -= count;
    this.#charge(row, -count * cellBytes);
  }

  /** Releases all of a producer but its row. */
  #release(row: number): void {
    this.#dropBatches(row);
    this.#chargeTransaction(row, false);
    const wasKeyed = this.#keyed.delete(this.#rows.wide(row, Wide.id));
    this.#charge(row, -rowBytes - (wasKeyed ? keyBytes : 0));
  }

  /** Evicts the oldest idempotency key. Returns false if there is none that is old enough. */
  evictKey(wall: number): boolean {
    if (this.#oldest?.id === undefined) {
      const rest = this.#keyed.values();
      this.#oldest = { id: rest.next().value, rest };
    }
    const row = this.#rows.find(this.#oldest.id ?? -1);
    if (row === noCell || wall - this.#rows.wide(row, Wide.lastSeen) < idempotencyKeyMsMin)
      return false;
    this.#release(row);
    this.#rows.remove(row);
    this.bytesSinceSnapshot += evictedKeyBytes;
    this.#oldest.id = this.#oldest.rest.next().value;
    return true;
  }

  /**
   * Call before replaying a batch of this key. A replay cannot tell the age of a key, but no leader
   * holds more than `producersPerPartitionMax`, so the leader had evicted any key that has this many
   * newer ones. A key that the leader stored again after its eviction becomes the newest.
   */
  prepareReplayedKey(producerId: number): void {
    if (this.#oldest?.id === producerId) this.#oldest = null;
    if (this.#keyed.delete(producerId)) this.#keyed.add(producerId);
    else if (this.#keyed.size >= producersPerPartitionMax) this.evictKey(Infinity);
  }

  /** Drops aborted transactions that end below `tailStart` or exceed the limit. */
  pruneAborted(tailStart: number, countMax = abortedPerPartitionMax): void {
    this.#transactions?.prune(tailStart, countMax);
  }

  /** Makes no producer more recently active than in `current`. One that it lacks has expired. */
  limitActivity(current: ProducerTable): void {
    const rows = this.#rows;
    for (let position = 0; position < rows.count; position += 1) {
      const row = rows.rowAt(position);
      const other = current.#rows.find(rows.wide(row, Wide.id));
      const lastSeen = other === noCell ? 0 : current.#rows.wide(other, Wide.lastSeen);
      rows.setWide(row, Wide.lastSeen, Math.min(lastSeen, rows.wide(row, Wide.lastSeen)));
    }
  }

  /** Removes producers that were last active before `wall` (producer.id.expiration.ms). */
  expire(wall: number): void {
    const rows = this.#rows;
    const kept: number[] = [];
    const outboxes = this.#newestOutboxRows();
    if (this.#skipped !== null && this.#skipped.wall < wall) this.#skipped = null;
    this.#oldest = null;
    for (let position = 0; position < rows.count; position += 1) {
      const row = rows.rowAt(position);
      const isActive = rows.wide(row, Wide.lastSeen) >= wall || outboxes.includes(row);
      if (isActive || this.isInTransaction(rows.wide(row, Wide.id))) kept.push(row);
      else this.#release(row);
    }
    // Evicted keys and the batches of older epochs leave free cells, which no owner is charged for.
    if (kept.length < rows.count || rows.isSparse(rows.count + this.#batchCount))
      this.#rows = rows.copy(kept);
  }

  /** A client gives up on a batch within minutes, but an outbox resends it after an outage of any length. */
  #newestOutboxRows(): number[] {
    const rows = this.#rows;
    const found: number[] = [];
    const end = rows.positionOf(keyedProducerIdMin);
    for (let position = rows.positionOf(outboxProducerIdMin); position < end; position += 1)
      if (rows.linkOf(rows.rowAt(position)) !== noCell) found.push(rows.rowAt(position));
    const offsetOf = (row: number) => rows.wide(rows.linkOf(row), Wide.baseOffset);
    return found.sort((a, b) => offsetOf(b) - offsetOf(a)).slice(0, outboxProducersKeptMax);
  }

  get snapshotBytesMax(): number {
    const rowsBytes = this.count * producerBytes + this.#batchCount * batchBytes;
    return snapshotHeaderBytes + rowsBytes + (this.#transactions?.encodedBytes(this.count) ?? 0);
  }

  snapshot(): Uint8Array {
    const state = this.#encode();
    if (this.#skipped === null) return state;
    const bytes = new Uint8Array(state.byteLength + skippedBytes);
    const view = new DataView(bytes.buffer);
    bytes.set(state);
    view.setUint16(2, skippedFlag, true);
    view.setFloat64(state.byteLength, this.#skipped.to, true);
    view.setFloat64(state.byteLength + 8, this.#skipped.wall, true);
    return bytes;
  }

  #encode(): Uint8Array {
    const rows = this.#rows;
    const bytes = new Uint8Array(this.snapshotBytesMax);
    const view = new DataView(bytes.buffer);
    view.setUint16(
      0,
      this.#transactions === null ? SnapshotVersion.idempotent : SnapshotVersion.transactional,
      true,
    );
    view.setUint32(4, rows.count, true);
    let at = snapshotHeaderBytes;
    const markers: number[] = [];
    for (let position = 0; position < rows.count - this.#keyed.size; position += 1) {
      const row = rows.rowAt(position);
      at = this.#writeProducer(view, at, row);
      if ((rows.narrow(row, Narrow.flags) & Flag.hasMarker) === 0) continue;
      const coordinatorEpoch = rows.narrow(row, Narrow.coordinatorEpoch);
      markers.push(rows.wide(row, Wide.id), coordinatorEpoch, this.#markerTimestamp(row));
    }
    for (const id of this.#keyed) at = this.#writeProducer(view, at, rows.find(id));
    if (this.#transactions === null) return bytes.subarray(0, at);
    const index = this.#transactions.encode(markers);
    bytes.set(index, at);
    return bytes.subarray(0, at + index.byteLength);
  }

  /** Returns the position after the producer. */
  #writeProducer(view: DataView, start: number, row: number): number {
    const rows = this.#rows;
    const newest = rows.linkOf(row);
    let batchCount = 0;
    for (let batch = newest; batch !== noCell; batch = rows.linkOf(batch)) batchCount += 1;
    batchCount = Math.min(batchCount, batchesPerProducerMax);
    view.setFloat64(start, rows.wide(row, Wide.id), true);
    view.setFloat64(start + 8, rows.wide(row, Wide.lastSeen), true);
    view.setInt16(start + 16, rows.narrow(row, Narrow.epoch), true);
    view.setUint16(start + 18, batchCount, true);
    const end = start + producerBytes + batchCount * batchBytes;
    let at = end;
    for (let batch = newest; at > start + producerBytes; batch = rows.linkOf(batch)) {
      at -= batchBytes;
      view.setFloat64(at, rows.wide(batch, Wide.baseOffset), true);
      view.setFloat64(at + 8, rows.wide(batch, Wide.timestamp), true);
      view.setInt32(at + 16, rows.narrow(batch, Narrow.firstSequence), true);
      view.setUint32(at + 20, this.#recordCount(batch), true);
    }
    return end;
  }

  /**
   * Decodes a snapshot taken at offset `end`. Returns null if it is malformed or of another
   * version.
   */
  static fromSnapshot(state: Uint8Array, end: number): ProducerTable | null {
    for (const slices = ProducerTable.#decode(state, end); ;) {
      const slice = slices.next();
      if (slice.done === true) return slice.value;
    }
  }

  /** Like `fromSnapshot`, but decodes one slice per tick. `state` need not outlive the first wait. */
  static *load(state: Uint8Array, end: number, ticked: Signal): Steps<ProducerTable | null> {
    for (const slices = ProducerTable.#decode(new Uint8Array(state), end); ; yield* ticked.wait()) {
      const slice = slices.next();
      if (slice.done === true) return slice.value;
    }
  }

  static *#decode(bytes: Uint8Array, end: number): Generator<void, ProducerTable | null, void> {
    const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
    const hasSkipped = bytes[2] === skippedFlag;
    const state = hasSkipped ? bytes.subarray(0, -skippedBytes) : bytes;
    if (state.byteLength < snapshotHeaderBytes) return null;
    const version = view.getUint16(0, true);
    const count = view.getUint32(4, true);
    const starts: number[] = [];
    let at = snapshotHeaderBytes;
    while (starts.length < count && at + producerBytes <= state.byteLength) {
      starts.push(at);
      at += producerBytes + view.getUint16(at + 18, true) * batchBytes;
    }
    if (starts.length < count || at > state.byteLength) return null;
    const table = new ProducerTable();
    const trailerAt = (position: number) => view.getFloat64(state.byteLength + position, true);
    if (hasSkipped) table.#skipped = { to: trailerAt(0), wall: trailerAt(8) };
    const idAt = (start: number): number => view.getFloat64(start, true);
    // Keyed producers are stored by age, and inserting them in that order would take quadratic time.
    for (const start of starts.toSorted((a, b) => idAt(a) - idAt(b))) {
      if (!table.#readProducer(view, start, end)) return null;
      table.#keyed.delete(idAt(start));
      if (table.count % producersPerSlice === 0) yield;
    }
    for (const id of starts.map(idAt)) if (id >= keyedProducerIdMin) table.#keyed.add(id);
    if (version === SnapshotVersion.idempotent) return at === state.byteLength ? table : null;
    if (version === SnapshotVersion.transactional)
      table.#transactions = TransactionIndex.decode(
        state.subarray(at),
        (id, coordinatorEpoch, timestamp) => {
          const row = table.#rows.find(id);
          if (row !== noCell) table.#setMarker(row, coordinatorEpoch, timestamp >= 0);
        },
      );
    for (const id of table.#transactions?.open.keys() ?? []) {
      const row = table.#rows.find(id);
      if (row !== noCell) table.#chargeTransaction(row, true);
    }
    return table.#transactions === null ? null : table;
  }

  /** Returns false if the producer is malformed. */
  #readProducer(view: DataView, start: number, end: number): boolean {
    let at = start + producerBytes;
    const id = view.getFloat64(start, true);
    const lastSeen = view.getFloat64(start + 8, true);
    const batchCount = view.getUint16(start + 18, true);
    if (!Number.isSafeInteger(id) || id < 0 || !Number.isSafeInteger(lastSeen)) return false;
    if (batchCount > batchesPerProducerMax || this.has(id)) return false;
    const epoch = view.getInt16(start + 16, true);
    this.#touch(id, epoch, lastSeen);
    for (let i = 0; i < batchCount; i += 1, at += batchBytes) {
      const base = view.getFloat64(at, true);
      const timestamp = view.getFloat64(at + 8, true);
      const firstSequence = view.getInt32(at + 16, true);
      const count = view.getUint32(at + 20, true);
      if (!Number.isSafeInteger(base) || base < 0 || !Number.isSafeInteger(timestamp)) return false;
      if (firstSequence < 0 || count === 0 || base + count > end) return false;

      this.recordBatch(id, epoch, firstSequence, count, base, timestamp, lastSeen);
    }
    return true;
  }
}

/** Whether `sequence` is less than half the sequence space ahead of `first`. */
export function isSequenceAfter(first: number, sequence: number): boolean {
  const distance = sequenceAdd(sequence, sequenceModulus - first);
  return distance > 0 && distance < sequenceModulus / 2;
}

/** True when `first` follows `last` directly, with the wrap at 2^31. */
export function isNextSequence(last: number, first: number): boolean {
  return first === sequenceAdd(last, 1);
}
