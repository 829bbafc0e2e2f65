// The records of a write, between its body and its batches: a table with the ranges of each record's key,
// value and headers. A field that is stored as the client sent it stays in the body, and is copied only
// into its batch. Any other, such as a string with escapes, is written to a side buffer first.

import { freeBuffer } from "../base/arrays.ts";
import { assert } from "../base/assert.ts";
import { nativeCrc32c, writeRecordTable } from "../storage/storage.ts";
import { batchHeaderBytes, type Checksum } from "../wire/batch.ts";
import { murmur2 } from "../wire/murmur2.ts";
import {
  type BatchOptions,
  decodeHeaders,
  type NewRecord,
  type RecordHeader,
  sealBatch,
} from "../wire/records.ts";
import { fingerprintOf } from "../text/value_type.ts";
import { ByteWriter, varintBytes } from "./byte_writer.ts";

/** In place of a partition or a timestamp that the client has not set. */
export const unset = -2;

/** Where a field's start and size are in a row (zig/codec/record_table.zig). */
export const keyColumn = 0;
export const valueColumn = 2;
/** The headers are encoded as in a batch, beginning with their count. */
export const headersColumn = 4;
export type Column = typeof keyColumn | typeof valueColumn | typeof headersColumn;
const rowLength = 6;
/** Only sizes the first table. */
const typicalRecordBytes = 200;

const encoder = new TextEncoder();
const noBytes = new Uint8Array(0);
/** The index and the timestamp delta of each record that one native call writes. */
const picks = new Float64Array(2 * 1024);

/** Like `elementAt`, which is slow for each record, because its callers pass every kind of array. */
export function numberAt(array: readonly number[], index: number): number {
  const value = array[index];
  assert(value !== undefined, "index is in range");
  return value;
}

function cellAt(table: Int32Array, index: number): number {
  const value = table[index];
  assert(value !== undefined, "the record is in the table");
  return value;
}

/** To add a record, call `add`, or set its fields and then call `endRecord`. An unset field is null. */
export class RecordList {
  readonly partitions: number[] = [];
  /** Unix ms. */
  readonly timestamps: number[] = [];
  /** For the records of an export: the partition count of their topic. Empty, or with holes, for others. */
  readonly sourceCounts: (number | undefined)[] = [];
  /** For the records of an export that have schemas. It has holes too. */
  readonly schemaGuids: ({ key?: string; value?: string } | undefined)[] = [];
  /** For the waiting records of an export: their field `delayed`. Like `sourceCounts`, it has holes. */
  readonly delays: (object | undefined)[] = [];
  /** For the erasure markers of an export. It has holes too. */
  readonly erasures: (true | undefined)[] = [];
  readonly side = new ByteWriter(0);
  readonly #source: Uint8Array;
  /** Has a row for the next record too. A start beyond the source is in `side`. A size of -1 is null. */
  #table: Int32Array;

  /** The list takes over `source`, which must not change, because a batch can be built more than once. */
  constructor(source: Uint8Array = noBytes) {
    this.#source = source;
    this.#table = new Int32Array(rowLength * (2 + Math.floor(source.length / typicalRecordBytes)));
    this.#clearNext();
  }

  get count(): number {
    return this.partitions.length;
  }

  /** Copies the record, except for a value that is the whole source. */
  add({ key, value, headers = [], timestamp }: NewRecord, partition = unset): this {
    if (key !== null) this.setField(keyColumn, key, 0, key.length);
    if (value !== null) this.setField(valueColumn, value, 0, value.length);
    if (headers.length > 0) this.#setHeaders(this.count, headers);
    this.endRecord(partition, timestamp);
    return this;
  }

  #setHeaders(index: number, headers: readonly RecordHeader[]): void {
    const { side } = this;
    const start = side.position;
    side.writeVarint(headers.length);
    for (const { key, value } of headers)
      for (const field of [encoder.encode(key), value]) {
        side.writeVarint(field?.length ?? -1);
        if (field !== null) side.writeBytes(field);
      }
    this.#setSideRange(index, headersColumn, start, side.position);
  }

  /** Replaces the key or the value of a record with a copy of `bytes`. */
  replaceField(index: number, column: Column, bytes: Uint8Array): void {
    const { position } = this.side;
    this.side.writeBytes(bytes);
    this.#setSideRange(index, column, position, this.side.position);
  }

  removeHeaders(index: number, names: readonly string[]): void {
    const encoded = this.fieldAt(index, headersColumn);
    if (encoded === null) return;
    const searched = Buffer.from(encoded.buffer, encoded.byteOffset, encoded.length);
    if (!names.some((name) => searched.includes(name))) return;
    // The values are views, and writing them to `side` may free its buffer.
    const headers = decodeHeaders(encoded.slice());
    const kept = headers.filter(({ key }) => !names.includes(key));
    if (kept.length < headers.length) this.#setHeaders(index, kept);
  }

  hasHeader(index: number, name: string): boolean {
    const encoded = this.fieldAt(index, headersColumn);
    if (encoded === null) return false;
    const searched = Buffer.from(encoded.buffer, encoded.byteOffset, encoded.length);
    return searched.includes(name) && decodeHeaders(encoded).some(({ key }) => key === name);
  }

  /** Sets a field of the next record to `bytes[start..end)`. It copies them unless they are the source. */
  setField(column: Column, bytes: Uint8Array, start: number, end: number): void {
    if (bytes === this.#source) return this.#setRange(this.count, column, start, end - start);
    const { position } = this.side;
    this.side.writeBytes(bytes, start, end);
    this.setSideField(column, position);
  }

  /** Sets a field of the next record to a range of `side`, which records may share. */
  setSideField(column: Column, start: number, end = this.side.position): void {
    this.#setSideRange(this.count, column, start, end);
  }

  #setSideRange(index: number, column: Column, start: number, end: number): void {
    this.#setRange(index, column, this.#source.length + start, end - start);
  }

  #setRange(index: number, column: Column, start: number, size: number): void {
    const at = rowLength * index + column;
    this.#table[at] = start;
    this.#table[at + 1] = size;
  }

  endRecord(partition: number, timestamp: number): void {
    this.partitions.push(partition);
    this.timestamps.push(timestamp);
    if (rowLength * this.count === this.#table.length) this.#grow();
    this.#clearNext();
  }

  #grow(): void {
    const larger = new Int32Array(4 * this.#table.length);
    larger.set(this.#table);
    this.#table = larger;
  }

  #clearNext(): void {
    const at = rowLength * this.count + 1;
    const table = this.#table;
    table[at + keyColumn] = table[at + valueColumn] = table[at + headersColumn] = -1;
  }

  /** Applies to the last record. */
  setSourceCount(partitionCount: number): void {
    this.sourceCounts[this.count - 1] = partitionCount;
  }

  /** Keeps the first `count` records, and the `sideBytes` that `side` had after them. */
  truncate(count: number, sideBytes: number): void {
    this.partitions.length = this.timestamps.length = count;
    this.sourceCounts.splice(count);
    if (this.schemaGuids.length > count) this.schemaGuids.length = count;
    if (this.delays.length > count) this.delays.length = count;
    if (this.erasures.length > count) this.erasures.length = count;
    this.side.position = sideBytes;
    this.#clearNext();
  }

  /** Frees the large buffers, including the source unless it is part of a larger one. */
  free(): void {
    const source = this.#source;
    if (source.length === source.buffer.byteLength) freeBuffer(source);
    this.side.free();
  }

  #sizeOf(index: number, column: Column): number {
    return cellAt(this.#table, rowLength * index + column + 1);
  }

  /** Returns a view of the field. */
  fieldAt(index: number, column: Column): Uint8Array | null {
    const size = this.#sizeOf(index, column);
    if (size < 0) return null;
    const start = cellAt(this.#table, rowLength * index + column);
    const inSide = start - this.#source.length;
    if (inSide < 0) return this.#source.subarray(start, start + size);
    return this.side.bytes.subarray(inSide, inSide + size);
  }

  /** `fingerprintOf` the value of the next record, which must have one. It makes no view. */
  fingerprintOfValue(): number {
    const size = this.#sizeOf(this.count, valueColumn);
    const start = cellAt(this.#table, rowLength * this.count + valueColumn);
    const inSide = start - this.#source.length;
    return inSide < 0
      ? fingerprintOf(this.#source, start, start + size)
      : fingerprintOf(this.side.bytes, inSide, inSide + size);
  }

  /** Decodes a record. Its fields are views of this list. */
  recordAt(index: number): Required<NewRecord> {
    const headers = this.fieldAt(index, headersColumn);
    return {
      key: this.fieldAt(index, keyColumn),
      value: this.fieldAt(index, valueColumn),
      headers: headers === null ? [] : decodeHeaders(headers),
      timestamp: numberAt(this.timestamps, index),
    };
  }

  hasKey(index: number): boolean {
    return this.#sizeOf(index, keyColumn) >= 0;
  }

  /** The partition that Kafka's Java client chooses for the record's key, or `fallback` without a key. */
  partitionOfKey(index: number, partitionCount: number, fallback: number): number {
    const size = this.#sizeOf(index, keyColumn);
    if (size < 0) return fallback;
    const at = cellAt(this.#table, rowLength * index + keyColumn);
    const isInSide = at >= this.#source.length;
    const start = isInSide ? at - this.#source.length : at;
    const hash = murmur2(isInSide ? this.side.bytes : this.#source, start, start + size);
    return (hash & 0x7fffffff) % partitionCount;
  }

  /** The size of a record in a batch. */
  sizeInBatch(index: number, baseTimestamp: number, offsetDelta: number): number {
    const deltas =
      varintBytes(numberAt(this.timestamps, index) - baseTimestamp) + varintBytes(offsetDelta);
    const fields =
      fieldBytes(this.#sizeOf(index, keyColumn)) + fieldBytes(this.#sizeOf(index, valueColumn));
    const size = 1 + deltas + fields + Math.max(1, this.#sizeOf(index, headersColumn));
    return varintBytes(size) + size;
  }

  /** `size` must cover the batch header and the `sizeInBatch` of each record. */
  toBatch(indexes: readonly number[], size: number, options: BatchOptions): Uint8Array {
    const out = new ByteWriter(size);
    writeBatch(out, [{ records: this, indexes }], options, nativeCrc32c);
    return out.view();
  }

  /** Appends records to a batch that has `totals.count` already, and updates `totals`. */
  copyToBatch(out: ByteWriter, indexes: readonly number[], totals: Totals): void {
    const { baseTimestamp } = totals;
    for (let first = 0; first < indexes.length; first += picks.length / 2) {
      const count = Math.min(picks.length / 2, indexes.length - first);
      let { maxTimestamp } = totals;
      for (let i = 0; i < count; i += 1) {
        const index = numberAt(indexes, first + i);
        const timestamp = numberAt(this.timestamps, index);
        if (timestamp > maxTimestamp) maxTimestamp = timestamp;
        picks[2 * i] = index;
        picks[2 * i + 1] = timestamp - baseTimestamp;
      }
      const table = { source: this.#source, side: this.side.bytes, rows: this.#table };
      out.position = writeRecordTable(table, picks, count, totals.count, out.bytes, out.position);
      totals.count += count;
      totals.maxTimestamp = maxTimestamp;
    }
  }
}

function fieldBytes(size: number): number {
  return size < 0 ? 1 : varintBytes(size) + size;
}

type Totals = Record<"count" | "baseTimestamp" | "maxTimestamp", number>;

/** Some records of a list, in order. */
export interface Selection {
  readonly records: RecordList;
  readonly indexes: readonly number[];
}

/**
 * Appends one uncompressed batch with all selected records, whose timestamps must be set. `out` must have
 * room for its header and for the `sizeInBatch` of each record.
 */
export function writeBatch(
  out: ByteWriter,
  selections: readonly Selection[],
  options: BatchOptions,
  checksum: Checksum,
): void {
  const start = out.position;
  out.position += batchHeaderBytes;
  const totals = { count: 0, baseTimestamp: -1, maxTimestamp: -1 };
  for (const { records, indexes } of selections) {
    if (totals.count === 0)
      totals.baseTimestamp = numberAt(records.timestamps, numberAt(indexes, 0));
    records.copyToBatch(out, indexes, totals);
  }
  sealBatch(out.bytes.subarray(start, out.position), totals, options, checksum);
}
