// Converts between record batches and record objects, for internal topics, the client, and the HTTP
// and RPC APIs. Kafka Produce and Fetch requests never create an object per record.

import { elementAt } from "../base/arrays.ts";
import { assert } from "../base/assert.ts";
import { Attribute, Codec, BatchSummary, summaryStride } from "../contracts/log/batch_summary.ts";
import {
  batchBytes,
  batchPrefixBytes,
  batchHeaderBytes,
  batchLastOffsetDelta,
  batchMagic,
  batchMagicOf,
  batchCodec,
  checkBatch,
  type Checksum,
  RecordCursor,
  replaceRecords,
  stampBatch,
  stampCrc,
} from "./batch.ts";
import { type DecodeRejection, isRejected, rejection } from "./rejection.ts";
import { Varints } from "./varints.ts";

export interface RecordHeader {
  readonly key: string;
  readonly value: Uint8Array | null;
}

/** A record to add to a batch. */
export interface NewRecord {
  readonly key: Uint8Array | null;
  /** Null is a tombstone on a compacted topic. */
  readonly value: Uint8Array | null;
  readonly headers?: readonly RecordHeader[];
  /** Unix time in milliseconds; -1 = none. */
  readonly timestamp: number;
}

/** A decoded record. Key, value and header values are views into the batch. */
export interface StoredRecord extends Required<NewRecord> {
  readonly offset: number;
  /** Only an erasure marker has this field. */
  readonly erased?: true;
  /** Only the copy of a dead job has this field. */
  readonly redriven?: true;
}

/** Batch header fields. By default the batch is neither idempotent nor transactional. */
export interface BatchOptions {
  readonly baseOffset?: number;
  readonly leaderEpoch?: number;
  readonly producerId?: number;
  readonly producerEpoch?: number;
  readonly baseSequence?: number;
  /** Bits of `Attribute`, without a codec: the builder does not compress. */
  readonly attributes?: number;
}

const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });
const noHeaders: readonly RecordHeader[] = [];

/** Returns a complete uncompressed batch in a new buffer. */
export function buildBatch(
  records: readonly NewRecord[],
  options: BatchOptions = {},
): Uint8Array<ArrayBuffer> {
  const batch = new BatchBuilder();
  for (const record of records) batch.add(record);
  return batch.finish(options);
}

/** Returns a batch without records. It moves a consumer past `count` offsets (KAFKA-5490). */
export function buildEmptyBatch(offset: number, leaderEpoch: number, count = 1): Uint8Array {
  const record = { key: null, value: null, timestamp: -1 };
  const batch = buildBatch([record], { baseOffset: offset, leaderEpoch });
  return replaceRecords(batch, new Uint8Array(0), Codec.none, {
    count: 0,
    lastOffsetDelta: count - 1,
  });
}

/** Writes the header of `batch`, which has its uncompressed records. */
export function sealBatch(
  batch: Uint8Array,
  records: Readonly<Record<"count" | "baseTimestamp" | "maxTimestamp", number>>,
  options: BatchOptions,
  checksum?: Checksum,
): void {
  assert(records.count > 0, "a batch has a record");
  const attributes = options.attributes ?? 0;
  assert((attributes & Attribute.codecMask) === 0, "the builder does not compress");
  const view = new DataView(batch.buffer, batch.byteOffset, batch.length);
  stampBatch(view, 0, options.baseOffset ?? 0, options.leaderEpoch ?? -1);
  view.setInt32(8, batch.length - batchPrefixBytes);
  view.setInt8(16, batchMagic);
  view.setUint16(21, attributes);
  view.setInt32(23, records.count - 1);
  view.setBigInt64(27, BigInt(records.baseTimestamp));
  view.setBigInt64(35, BigInt(records.maxTimestamp));
  view.setBigInt64(43, BigInt(options.producerId ?? -1));
  view.setInt16(51, options.producerEpoch ?? -1);
  view.setInt32(53, options.baseSequence ?? -1);
  view.setInt32(57, records.count);
  stampCrc(batch, view, 0, checksum);
}

/** Builds a batch incrementally. `add` copies the record's bytes. */
export class BatchBuilder {
  bytes = new Uint8Array(256);
  /** Records so far. */
  count = 0;
  /** Current size in bytes, including the batch header. */
  position = batchHeaderBytes;
  #baseTimestamp = 0;
  #maxTimestamp = 0;

  /** Returns the complete batch in a new buffer. Call `reset` to reuse the builder. */
  finish(options: BatchOptions = {}, checksum?: Checksum): Uint8Array<ArrayBuffer> {
    const bytes = this.bytes.slice(0, this.position);
    const baseTimestamp = this.#baseTimestamp;
    const maxTimestamp = this.#maxTimestamp;
    sealBatch(bytes, { count: this.count, baseTimestamp, maxTimestamp }, options, checksum);
    return bytes;
  }

  /** Discards the records but keeps the buffer. */
  reset(): void {
    this.count = 0;
    this.position = batchHeaderBytes;
  }

  add(record: NewRecord): void {
    const { timestamp } = record;
    assert(Number.isSafeInteger(timestamp), "a timestamp is a safe integer");
    assert(timestamp >= -1, "a timestamp is at least -1");
    if (this.count === 0) this.#baseTimestamp = this.#maxTimestamp = timestamp;
    else if (timestamp > this.#maxTimestamp) this.#maxTimestamp = timestamp;
    this.#writeRecord(record, timestamp - this.#baseTimestamp, this.count);
    this.count += 1;
  }

  #writeRecord(record: NewRecord, timestampDelta: number, offsetDelta: number): void {
    const headers = record.headers ?? noHeaders;
    const start = this.position;
    // The length is not known yet, so leave space for the longest varint and close the gap
    // afterward.
    this.position = start + 5;
    this.#reserve(5);
    this.bytes[this.position] = 0;
    this.position += 1;
    this.#writeVarint(timestampDelta);
    this.#writeVarint(offsetDelta);
    this.#writeBytes(record.key);
    this.#writeBytes(record.value);
    this.#writeVarint(headers.length);
    for (const header of headers) {
      this.#writeBytes(encoder.encode(header.key));
      this.#writeBytes(header.value);
    }
    const bodyStart = start + 5;
    const bodyEnd = this.position;
    this.position = start;
    this.#writeVarint(bodyEnd - bodyStart);
    this.bytes.copyWithin(this.position, bodyStart, bodyEnd);
    this.position += bodyEnd - bodyStart;
  }

  #writeBytes(source: Uint8Array | null): void {
    if (source === null) return this.#writeVarint(-1);
    this.#writeVarint(source.length);
    this.#reserve(source.length);
    this.bytes.set(source, this.position);
    this.position += source.length;
  }

  /** Writes a safe integer as a zigzag varint, without 32-bit operators. */
  #writeVarint(value: number): void {
    this.#reserve(10);
    const magnitude = value < 0 ? -value - 1 : value;
    // `%` is a slow library call once any value has been a double.
    let rest = Math.floor(magnitude / 64);
    let group = (magnitude - rest * 64) * 2 + (value < 0 ? 1 : 0);
    while (rest > 0) {
      this.bytes[this.position] = group | 0x80;
      this.position += 1;
      const higher = Math.floor(rest / 128);
      group = rest - higher * 128;
      rest = higher;
    }
    this.bytes[this.position] = group;
    this.position += 1;
  }

  #reserve(count: number): void {
    const needed = this.position + count;
    if (needed <= this.bytes.length) return;
    // The fields after a large value must not cause another copy of it.
    const larger = new Uint8Array(Math.max(needed + 256, this.bytes.length * 2));
    // A view of only the used part would cost more than copying the rest.
    larger.set(this.bytes);
    this.bytes = larger;
  }
}

/**
 * Decodes the batch at `start`, which must end at or before `end`. Rejects a compressed, truncated
 * or malformed batch. Does not verify the CRC.
 */
export function readBatch(
  bytes: Uint8Array,
  start = 0,
  end = bytes.length,
): readonly StoredRecord[] | DecodeRejection {
  const records = recordsOf(bytes.subarray(start, end));
  return isRejected(records) ? records : readRecords(bytes.subarray(start), records);
}

/** The records section of the uncompressed batch at the start of `bytes`. */
function recordsOf(bytes: Uint8Array): Uint8Array | DecodeRejection {
  if (bytes.length < batchHeaderBytes) return rejection("truncated");
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const size = batchBytes(view, 0);
  if (size < batchHeaderBytes || size > bytes.length) return rejection("truncated");
  if (batchMagicOf(view, 0) !== batchMagic) return rejection("version");
  if (batchCodec(bytes) !== Codec.none) return rejection("version");
  return bytes.subarray(batchHeaderBytes, size);
}

/** Decodes `records`, the uncompressed records section of the batch that starts with `header`. */
export function readRecords(
  header: Uint8Array,
  records: Uint8Array,
  /** Selects records. The others cost no object. */
  isWanted?: (offset: number, cursor: RecordCursor) => boolean,
): readonly StoredRecord[] | DecodeRejection {
  const cursor = new RecordCursor(header, records);
  const decoded: StoredRecord[] = [];
  while (cursor.next()) {
    if (!cursor.hasSafeIntegers) return rejection("unsafe-int64");
    if (isWanted?.(cursor.offset, cursor) !== false) decoded.push(recordAt(cursor, records));
  }
  return cursor.isMalformed ? rejection("truncated") : decoded;
}

/** Decodes the record at the cursor, which iterates over `records` and has checked every length. */
export function recordAt(cursor: RecordCursor, records: Uint8Array): StoredRecord {
  const record = {
    offset: cursor.offset,
    timestamp: cursor.timestamp,
    key: cursor.hasKey ? records.subarray(cursor.keyStart, cursor.keyEnd) : null,
    value: cursor.hasValue ? records.subarray(cursor.valueStart, cursor.valueEnd) : null,
    headers: headersAt(cursor, records),
  };
  if (cursor.erases) return { ...record, erased: true };
  return cursor.isRedriven ? { ...record, redriven: true } : record;
}

export function headersAt(cursor: RecordCursor, records: Uint8Array): RecordHeader[] {
  const hasHeaders = cursor.headerCount > 0 && !cursor.skipsHeaders;
  return hasHeaders ? readHeaders(fieldsAt(records, cursor.valueEnd), cursor.end) : [];
}

/** Decodes the key, value and headers of a valid record. */
export function readPayload(bytes: Uint8Array) {
  const fields = fieldsAt(bytes, 0);
  const key = readField(fields, bytes.length);
  const value = readField(fields, bytes.length);
  return { key, value, headers: readHeaders(fields, bytes.length) };
}

/** Decodes a valid list of headers, which begins with their count. */
export function decodeHeaders(bytes: Uint8Array): RecordHeader[] {
  return readHeaders(fieldsAt(bytes, 0), bytes.length);
}

function fieldsAt(bytes: Uint8Array, position: number): Varints {
  const fields = new Varints();
  fields.reset(bytes);
  fields.position = position;
  return fields;
}

function readHeaders(fields: Varints, end: number): RecordHeader[] {
  const headers: RecordHeader[] = [];
  for (let remaining = fields.int32(end); remaining > 0; remaining -= 1) {
    const length = Math.max(0, fields.int32(end));
    const key = nameAt(fields.bytes, fields.position, length, remaining % recentNames.length);
    fields.position += length;
    headers.push({ key, value: readField(fields, end) });
  }
  return headers;
}

/** Records tend to repeat their header names, and comparing a short one is much cheaper than decoding it. */
const recentNames = Array.from({ length: 8 }, () => "");
const recentNameBytesMax = 64;

function nameAt(bytes: Uint8Array, start: number, length: number, slot: number): string {
  const recent = elementAt(recentNames, slot);
  let isSame = recent.length === length;
  for (let i = 0; isSame && i < length; i += 1) {
    const code = recent.charCodeAt(i);
    isSame = code < 0x80 && code === bytes[start + i];
  }
  if (isSame) return recent;
  const name = decoder.decode(bytes.subarray(start, start + length));
  if (length <= recentNameBytesMax) recentNames[slot] = name;
  return name;
}

function readField(fields: Varints, end: number): Uint8Array | null {
  const length = fields.int32(end);
  if (length === -1) return null;
  fields.position += length;
  return fields.bytes.subarray(fields.position - length, fields.position);
}

export interface OffsetAndTimestamp {
  readonly offset: number;
  readonly timestamp: number;
}

/**
 * Among the records at or above offset `from`, finds the first with a timestamp of at least `value`
 * ("timestamp") or the first with the highest timestamp ("max-timestamp"). Returns null if there is
 * none. For a compressed batch, pass its decompressed `records`.
 */
export function findRecord(
  batch: Uint8Array,
  by: "timestamp" | "max-timestamp",
  value: number,
  from: number,
  records = recordsOf(batch),
): OffsetAndTimestamp | null | DecodeRejection {
  if (isRejected(records)) return records;
  const lastDelta = batchLastOffsetDelta(new DataView(batch.buffer, batch.byteOffset), 0);
  const cursor = new RecordCursor(batch, records, { skipsHeaders: true });
  let best: OffsetAndTimestamp | null = null;
  // A negative timestamp is never the maximum: Kafka treats it as unset.
  let minimum = by === "timestamp" ? value : 0;
  while (cursor.next()) {
    const { offset, offsetDelta, timestamp } = cursor;
    if (offsetDelta < 0 || offsetDelta > lastDelta) return rejection("count");
    if (!Number.isSafeInteger(timestamp)) return rejection("unsafe-int64");
    if (offset < from || timestamp < minimum) continue;
    best = { offset, timestamp };
    if (by === "timestamp") break;
    minimum = timestamp + 1;
  }
  return cursor.isMalformed ? rejection("truncated") : best;
}

const summary = new Float64Array(summaryStride);

/**
 * Verifies internal batches and calls `onValue` for each record in order. Stops with a rejection at
 * a corrupt batch, at a null value, or when `onValue` returns one.
 */
export function readValues(
  batches: Uint8Array,
  onValue: (value: Uint8Array, offset: number) => DecodeRejection | null,
): DecodeRejection | null {
  const view = new DataView(batches.buffer, batches.byteOffset, batches.byteLength);
  for (let start = 0; start < batches.length;) {
    if (batches.length - start < batchHeaderBytes) return rejection("truncated");
    const end = start + batchBytes(view, start);
    if (end > batches.length || end - start < batchHeaderBytes) return rejection("truncated");
    checkBatch(batches, start, end, summary, 0);
    if (summary[BatchSummary.errors] !== 0) return rejection("truncated");
    const records = readBatch(batches, start, end);
    if (isRejected(records)) return records;
    for (const { offset, value } of records) {
      const failure = value === null ? rejection("null") : onValue(value, offset);
      if (failure !== null) return failure;
    }
    start = end;
  }
  return null;
}
