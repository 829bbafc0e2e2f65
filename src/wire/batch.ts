// Record batch v2 (magic 2, KIP-98): header accessors, a record cursor and the batch check. The
// header is big-endian:
//
//    0 baseOffset int64          21 attributes int16         51 producerEpoch int16
//    8 batchLength int32         23 lastOffsetDelta int32    53 baseSequence int32
//   12 partitionLeaderEpoch i32  27 baseTimestamp int64      57 recordsCount int32
//   16 magic int8                35 maxTimestamp int64       61 records
//   17 crc uint32                43 producerId int64
//
// batchLength counts from byte 12. The CRC-32C covers bytes 21 to the end, so setting the base
// offset and leader epoch does not affect it. A record consists of length, attributes (int8),
// timestamp delta, offset delta, key, value, header count and headers. Its numbers are zigzag
// varints, and a length of -1 means null.
//
// Accessors require a complete header at `at`. An int64 that is not a safe integer reads as NaN;
// validation keeps such batches out of the log.

import { concatBytes, hasBytesAt, viewOf } from "../base/arrays.ts";
import { assert } from "../base/assert.ts";
import {
  Attribute,
  BatchSummary,
  BatchError,
  summaryStride,
} from "../contracts/log/batch_summary.ts";
import { crc32c } from "./crc32c.ts";
import { Varints } from "./varints.ts";

export const batchHeaderBytes = 61;
/** Base offset and length field, which batchLength does not count (Kafka's LOG_OVERHEAD). */
export const batchPrefixBytes = 12;
const crcStart = 21;
export const batchMagic = 2;

function int64(view: DataView, at: number): number {
  const value = view.getInt32(at) * 4294967296 + view.getUint32(at + 4);
  return Number.isSafeInteger(value) ? value : Number.NaN;
}

function setInt64(view: DataView, at: number, value: number): void {
  assert(Number.isSafeInteger(value), "an int64 field takes a safe integer");
  view.setInt32(at, Math.floor(value / 4294967296));
  view.setInt32(at + 4, value | 0);
}

export function batchBaseOffset(view: DataView, at: number): number {
  return int64(view, at);
}

/** Bytes of the whole batch. */
export function batchBytes(view: DataView, at: number): number {
  return view.getInt32(at + 8) + batchPrefixBytes;
}

/** Splits whole, valid batches into one view each. */
export function* batchesOf(bytes: Uint8Array): Generator<Uint8Array> {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  for (let at = 0; at < bytes.byteLength; at += batchBytes(view, at))
    yield bytes.subarray(at, at + batchBytes(view, at));
}

export function batchLeaderEpoch(view: DataView, at: number): number {
  return view.getInt32(at + 12);
}

export function batchMagicOf(view: DataView, at: number): number {
  return view.getInt8(at + 16);
}

export function batchCrc(view: DataView, at: number): number {
  return view.getUint32(at + 17);
}

/** Like `batchCrc`. A `DataView` of a small array would move its bytes out of the collected heap. */
export function crcOf(batch: Uint8Array): number {
  let crc = 0;
  for (let at = 17; at < 21; at += 1) crc = crc * 256 + (batch[at] ?? 0);
  return crc;
}

/** Bits of `Attribute`. */
export function batchAttributes(view: DataView, at: number): number {
  return view.getUint16(at + 21);
}

/** A value of `Codec`. */
export function batchCodec(batch: Uint8Array): number {
  return (batch[22] ?? 0) & Attribute.codecMask;
}

export function batchLastOffsetDelta(view: DataView, at: number): number {
  return view.getInt32(at + 23);
}

/** The offset after the batch. */
export function batchEndOffset(view: DataView, at: number): number {
  return batchBaseOffset(view, at) + batchLastOffsetDelta(view, at) + 1;
}

/** Unix ms. A stored value beyond 2^53 reads as -1 (no timestamp). */
export function batchMaxTimestamp(view: DataView, at: number): number {
  const timestamp = int64(view, at + 35);
  return Number.isNaN(timestamp) ? -1 : timestamp;
}

/** Negative if the producer is not idempotent; epoch and sequence are then unused. */
export function batchProducerId(view: DataView, at: number): number {
  return int64(view, at + 43);
}

/** Tests the sign byte of the producer id, which avoids allocating a DataView. */
export function hasProducer(batch: Uint8Array): boolean {
  return (batch[43] ?? 0xff) < 0x80;
}

export function batchProducerEpoch(view: DataView, at: number): number {
  return view.getInt16(at + 51);
}

export function batchBaseSequence(view: DataView, at: number): number {
  return view.getInt32(at + 53);
}

export function batchRecordsCount(view: DataView, at: number): number {
  return view.getInt32(at + 57);
}

/** Sets the base offset and leader epoch. The CRC covers neither. */
export function stampBatch(view: DataView, at: number, offset: number, leaderEpoch: number): void {
  setInt64(view, at, offset);
  view.setInt32(at + 12, leaderEpoch);
}

/** Marks the batch as LogAppendTime with the given Unix ms, and updates the CRC. */
export function stampAppendTime(
  bytes: Uint8Array,
  view: DataView,
  at: number,
  time: number,
  checksum?: Checksum,
): void {
  view.setUint16(at + 21, batchAttributes(view, at) | Attribute.logAppendTime);
  setInt64(view, at + 35, time);
  stampCrc(bytes, view, at, checksum);
}

/** CRC-32C of `bytes[start..end)`. Callers that have the native library pass its faster one. */
export type Checksum = (bytes: Uint8Array, start: number, end: number) => number;

export function stampCrc(
  bytes: Uint8Array,
  view: DataView,
  at: number,
  checksum: Checksum = crc32c,
): void {
  view.setUint32(at + 17, checksum(bytes, at + crcStart, at + batchBytes(view, at)));
}

/** `view` starts at `batch`, which is exactly one batch. */
export function hasValidCrc(batch: Uint8Array, view: DataView, checksum: Checksum): boolean {
  return batchCrc(view, 0) === checksum(batch, crcStart, batch.length);
}

/** Overwrites the max timestamp and updates the CRC. */
export function stampMaxTimestamp(batch: Uint8Array, timestamp: number, checksum: Checksum): void {
  const view = new DataView(batch.buffer, batch.byteOffset, batch.byteLength);
  setInt64(view, 35, timestamp);
  stampCrc(batch, view, 0, checksum);
}

/** Sets the idempotent producer fields of a finished batch and updates the CRC. */
export function stampProducer(
  bytes: Uint8Array,
  producerId: number,
  producerEpoch: number,
  baseSequence: number,
): void {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  setInt64(view, 43, producerId);
  view.setInt16(51, producerEpoch);
  view.setInt32(53, baseSequence);
  stampCrc(bytes, view, 0);
}

/**
 * Returns a new batch with the header of `batch` and the records in `section`, which is compressed
 * with `codec`. If records were removed, `options` overrides the header fields that change.
 */
export function replaceRecords(
  batch: Uint8Array,
  section: Uint8Array | readonly Uint8Array[],
  codec: number,
  options: {
    readonly count?: number;
    readonly lastOffsetDelta?: number;
    readonly maxTimestamp?: number;
    readonly checksum?: Checksum;
  } = {},
): Uint8Array {
  const parts = section instanceof Uint8Array ? [section] : section;
  const bytes = concatBytes([batch.subarray(0, batchHeaderBytes), ...parts]);
  const view = new DataView(bytes.buffer);
  view.setInt32(8, bytes.length - batchPrefixBytes);
  view.setUint16(21, (batchAttributes(view, 0) & ~Attribute.codecMask) | codec);
  if (options.count !== undefined) view.setInt32(57, options.count);
  if (options.lastOffsetDelta !== undefined) view.setInt32(23, options.lastOffsetDelta);
  if (options.maxTimestamp !== undefined) setInt64(view, 35, options.maxTimestamp);
  stampCrc(bytes, view, 0, options.checksum);
  return bytes;
}

/**
 * Writes the summary of the batch in `bytes[start..end)` to `summaries`, starting at `at`. Header
 * fields are filled if the size is valid. Records are checked if magic and CRC are also valid and
 * the batch is uncompressed. Topic configs are not applied. Must agree with zig/codec/batch.zig.
 */
export function checkBatch(
  bytes: Uint8Array,
  start: number,
  end: number,
  summaries: Float64Array,
  at: number,
): void {
  assert(start >= 0 && start <= end, "a batch starts before it ends");
  assert(at + summaryStride <= summaries.length, "the summary fits in its array");
  summaries.fill(0, at, at + summaryStride);
  summaries[at + BatchSummary.firstWithoutKey] = -1;
  summaries[at + BatchSummary.firstBadRecord] = -1;
  summaries[at + BatchSummary.lowestTimestamp] = -1;
  summaries[at + BatchSummary.highestTimestamp] = -1;
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  let errors = 0;
  if (end - start > 16 && batchMagicOf(view, start) !== batchMagic) errors |= BatchError.magic;
  const size = end - start < batchHeaderBytes ? 0 : batchBytes(view, start);
  if (size < batchHeaderBytes || size > end - start) {
    summaries[at + BatchSummary.errors] = errors | BatchError.size;
    return;
  }
  if (size < end - start) errors |= BatchError.severalBatches;
  if (batchCrc(view, start) !== crc32c(bytes, start + crcStart, start + size))
    errors |= BatchError.crc;
  if (fillHeader(view, start, summaries, at)) errors |= BatchError.unsafeInt64;
  summaries[at + BatchSummary.bytes] = size;
  const compressed = (batchAttributes(view, start) & Attribute.codecMask) !== 0;
  if (!compressed && (errors & (BatchError.magic | BatchError.crc)) === 0) {
    errors |= checkRecords(new RecordCursor(bytes.subarray(start, start + size)), summaries, at);
  }
  summaries[at + BatchSummary.errors] = errors;
}

/** Fills in the header fields. Returns true if an int64 that must be exact had to be rounded. */
function fillHeader(view: DataView, start: number, summaries: Float64Array, at: number): boolean {
  const rounded = (position: number) =>
    view.getInt32(position) * 4294967296 + view.getUint32(position + 4);
  const baseOffset = rounded(start);
  const baseTimestamp = rounded(start + 27);
  const maxTimestamp = rounded(start + 35);
  const producerId = rounded(start + 43);
  summaries[at + BatchSummary.attributes] = batchAttributes(view, start);
  summaries[at + BatchSummary.lastOffsetDelta] = batchLastOffsetDelta(view, start);
  summaries[at + BatchSummary.baseTimestamp] = baseTimestamp;
  summaries[at + BatchSummary.maxTimestamp] = maxTimestamp;
  summaries[at + BatchSummary.producerId] = producerId;
  summaries[at + BatchSummary.producerEpoch] = batchProducerEpoch(view, start);
  summaries[at + BatchSummary.baseSequence] = batchBaseSequence(view, start);
  summaries[at + BatchSummary.recordsCount] = batchRecordsCount(view, start);
  summaries[at + BatchSummary.partitionLeaderEpoch] = batchLeaderEpoch(view, start);
  summaries[at + BatchSummary.baseOffset] = baseOffset;
  return !(
    Number.isSafeInteger(baseOffset) &&
    Number.isSafeInteger(baseTimestamp) &&
    Number.isSafeInteger(producerId)
  );
}

/** Fills in the record fields of the summary and returns the error bits. */
function checkRecords(cursor: RecordCursor, summaries: Float64Array, at: number): number {
  let lowest = Number.POSITIVE_INFINITY;
  let highest = Number.NEGATIVE_INFINITY;
  let errors = 0;
  while (cursor.next() && cursor.offsetDelta === cursor.index) {
    if (!cursor.hasKey && summaries[at + BatchSummary.firstWithoutKey] === -1) {
      summaries[at + BatchSummary.firstWithoutKey] = cursor.index;
    }
    if (cursor.createTime === -1) continue;
    if (!Number.isSafeInteger(cursor.createTime)) errors |= BatchError.unsafeInt64;
    lowest = Math.min(lowest, cursor.createTime);
    highest = Math.max(highest, cursor.createTime);
  }
  if (lowest <= highest) {
    summaries[at + BatchSummary.lowestTimestamp] = lowest;
    summaries[at + BatchSummary.highestTimestamp] = highest;
  }
  const hasBadRecord = cursor.index < cursor.count;
  if (hasBadRecord) summaries[at + BatchSummary.firstBadRecord] = cursor.index;
  return hasBadRecord || cursor.isMalformed ? errors | BatchError.records : errors;
}

/** Iterates over the records of a batch without allocating per record. Accepts untrusted bytes. */
export class RecordCursor {
  /** The record count in the batch header. */
  readonly count: number;
  /** Set when `next` stops at a malformed record or finds bytes after the last one. */
  isMalformed = false;
  index = -1;
  offsetDelta = 0;
  /** The producer's timestamp, in Unix ms. Rounded if it is not a safe integer. */
  createTime = 0;
  hasKey = false;
  hasValue = false;
  headerCount = 0;
  /** Positions in `records`: after the length prefix, at the key length, and after the record. */
  bodyStart = 0;
  payloadStart = 0;
  end = 0;
  /** The key is `records[keyStart..keyEnd)`, and the value likewise. */
  keyStart = 0;
  keyEnd = 0;
  valueStart = 0;
  valueEnd = 0;
  readonly skipsHeaders: boolean;
  /** Whether the batch's records are erasure markers. */
  readonly erases: boolean;
  /** Whether its one record is the copy that a redrive has appended. */
  readonly isRedriven: boolean;
  readonly #header: DataView;
  readonly #varints = new Varints();

  /**
   * `batch` is exactly one batch. If it is compressed, pass its decompressed `records`. With
   * `skipsHeaders`, record headers are not validated, which saves time if there are millions.
   */
  constructor(
    batch: Uint8Array,
    records = batch.subarray(batchHeaderBytes),
    { skipsHeaders = false } = {},
  ) {
    this.skipsHeaders = skipsHeaders;
    this.#header = new DataView(batch.buffer, batch.byteOffset, batchHeaderBytes);
    this.#varints.reset(records);
    this.count = batchRecordsCount(this.#header, 0);
    this.erases = (batchAttributes(this.#header, 0) & Attribute.erases) !== 0;
    this.isRedriven =
      this.count === 1 && (batchAttributes(this.#header, 0) & Attribute.redriven) !== 0;
  }

  get offset(): number {
    return batchBaseOffset(this.#header, 0) + this.offsetDelta;
  }

  /** The timestamp that a consumer sees, according to the batch's timestamp type. */
  get timestamp(): number {
    const isAppendTime = (batchAttributes(this.#header, 0) & Attribute.logAppendTime) !== 0;
    return isAppendTime ? int64(this.#header, 35) : this.createTime;
  }

  get hasSafeIntegers(): boolean {
    return Number.isSafeInteger(this.timestamp) && Number.isSafeInteger(this.offset);
  }

  /** Whether the record has exactly this key. Every filter by key uses this. */
  isKey(key: Uint8Array): boolean {
    const { keyStart, keyEnd } = this;
    return this.hasKey && hasBytesAt(this.#varints.bytes, keyStart, keyEnd - keyStart, key);
  }

  /**
   * Passes the records below `offset`, several times as fast as `next`, because it checks only their
   * lengths. Of the cursor's fields, only `index` and `end` follow.
   */
  skipBelow(offset: number): void {
    const varints = this.#varints;
    const { bytes } = varints;
    const deltaMin = offset - batchBaseOffset(this.#header, 0);
    while (deltaMin > 0 && this.index + 1 < this.count) {
      const length = varints.int32(bytes.length);
      const end = varints.position + length;
      if (varints.failed || length < 1 || end > bytes.length) break;
      // The attributes, and the timestamp delta.
      let at = varints.position + 1;
      while (at < end && (bytes[at] ?? 0) >= 0x80) at += 1;
      varints.position = at + 1;
      if (varints.int32(end) >= deltaMin || varints.failed) break;
      this.index += 1;
      varints.position = this.end = end;
    }
    varints.position = this.end;
  }

  /** Advances to the next record. Returns false at the end and at a malformed record. */
  next(): boolean {
    this.index += 1;
    const hasNext = this.index < this.count;
    this.isMalformed = hasNext ? !this.#parse() : this.end !== this.#varints.bytes.length;
    return hasNext && !this.isMalformed;
  }

  #parse(): boolean {
    const varints = this.#varints;
    const length = varints.int32(varints.bytes.length);
    const end = varints.position + length;
    if (varints.failed || length < 1 || end > varints.bytes.length) return false;
    this.bodyStart = varints.position;
    this.end = end;
    varints.position += 1; // Record attributes, which Kafka ignores.
    varints.int64(end);
    if (varints.failed) return false;
    // The halves are added separately, because a delta can be unsafe while the sum is safe.
    const low = this.#header.getUint32(31) + varints.low;
    this.createTime = (this.#header.getInt32(27) + varints.high) * 4294967296 + low;
    this.offsetDelta = varints.int32(end);
    if (varints.failed) return false;
    this.payloadStart = varints.position;
    const keyLength = varints.int32(end);
    this.hasKey = keyLength !== -1;
    this.keyStart = varints.position;
    if (varints.failed || !varints.skip(keyLength, end, -1)) return false;
    this.keyEnd = varints.position;
    const valueLength = varints.int32(end);
    this.hasValue = valueLength !== -1;
    this.valueStart = varints.position;
    if (varints.failed || !varints.skip(valueLength, end, -1)) return false;
    this.valueEnd = varints.position;
    this.headerCount = varints.int32(end);
    if (varints.failed || this.headerCount < 0) return false;
    if (this.skipsHeaders) varints.position = end;
    for (let i = 0; i < this.headerCount && !this.skipsHeaders; i += 1) {
      if (!this.#skipField(0) || !this.#skipField(-1)) return false;
    }
    return varints.position === end;
  }

  #skipField(lengthMin: -1 | 0): boolean {
    const length = this.#varints.int32(this.end);
    return !this.#varints.failed && this.#varints.skip(length, this.end, lengthMin);
  }
}

/** Whether the records of these whole batches may all be below `offset`. False without a batch. */
export function mayLackRecords(batches: Uint8Array, offset: number): boolean {
  if (batches.byteLength < batchHeaderBytes) return false;
  const view = viewOf(batches);
  const size = batchBytes(view, 0);
  if (size > batchHeaderBytes && offset < batchBaseOffset(view, 0) + batchRecordsCount(view, 0))
    return false;
  for (const { byteLength } of batchesOf(batches.subarray(size)))
    if (byteLength !== batchHeaderBytes) return false;
  return true;
}
