// Finds the records that match a filter in the stored batches of one partition. It runs on a worker.
//
// A record passes two stages. The first compares its bytes in place and allocates nothing. Only a
// record that may match becomes an object, for its schemas, the expression and the rendering.

import { hasBytesAt, viewOf } from "../../base/arrays.ts";
import { assert } from "../../base/assert.ts";
import { decodedBytesMax, decodedHeadersMax } from "../../limits/limits.ts";
import {
  idAt,
  noSchemaId,
  type RecordPart,
  type SchemaId,
  schemaHeaders,
} from "../../contracts/log/schema_frame.ts";
import { attempt } from "../../registry/formats/tasks.ts";
import { nativeCrc32c } from "../../storage/storage.ts";
import {
  batchBaseOffset,
  batchBytes,
  batchEndOffset,
  batchHeaderBytes,
  RecordCursor,
} from "../../wire/batch.ts";
import { type AbortedTransaction, BatchFilter } from "../../wire/markers.ts";
import { packHeaders } from "../../wire/packed_headers.ts";
import { recordAt, type StoredRecord } from "../../wire/records.ts";
import { Varints } from "../../wire/varints.ts";
import type { Schemas } from "../schemas/serde.ts";
import { decompressReasons, decompressRecords } from "../../server/validation/compression.ts";
import { compileExpression, type Predicate } from "./expression.ts";
import {
  type Decoded,
  type Formats,
  keyTextOf,
  renderRecord,
} from "../../record_codec/record_codec.ts";
import { SchemaDecoder } from "./schema_decoder.ts";
import { TextFinder } from "./text_finder.ts";

/** A record matches if it meets every condition that is present. */
export interface Filter {
  readonly key?: Uint8Array | undefined;
  /** A key that has a schema also meets `key` if it decodes to one of these JSON texts. */
  readonly decodedKeys?: readonly string[] | undefined;
  readonly text?: string | undefined;
  readonly headers?: readonly { readonly key: string; readonly value?: string }[] | undefined;
  readonly expression?: string | undefined;
}

export interface ScanTask {
  readonly kind: "scan";
  readonly partition: number;
  /** As fetched at offset `start`. */
  readonly batches: Uint8Array;
  readonly aborted: readonly AbortedTransaction[] | null;
  /** Limits the decompressed size of a batch. */
  readonly recordsBytesMax: number;
  readonly start: number;
  readonly end: number;
  readonly filter: Filter;
  readonly formats: Formats;
  readonly schemas: Schemas;
  readonly limit: number;
  /** Returns the last `limit` matches in reverse, instead of stopping at the first `limit`. */
  readonly isNewestFirst: boolean;
  /** By `keyTextOf` a stored key, the offset below which its records are erased. Absent if that does not matter. */
  readonly erasedBelow?: ReadonlyMap<string, number> | undefined;
}

export interface ScanResult {
  /** The matches as JSON, separated by commas. */
  readonly body: Uint8Array<ArrayBuffer>;
  readonly count: number;
  /** The result covers the offsets [start, end). */
  readonly start: number;
  readonly end: number;
  readonly scanned: number;
  /** Records that could not be tested, and the last reason. */
  readonly failed: number;
  readonly failure: string;
  /** Schemas that the records from `end` on need. */
  readonly missing: readonly SchemaId[];
  /** The stored keys of the matches that `erasedBelow` lacks, and the first such offset of each. */
  readonly uncheckedKeys: ReadonlyMap<string, number>;
}

/** A task ends after this long, so that searches alternate and notice a cancellation. */
const sliceMs = 50;
const missingMax = 256;
const bothParts = ["key", "value"] as const;
const encoder = new TextEncoder();

let compiled: { readonly text: string; readonly predicate: Predicate } | null = null;

/** Returns `error` if the expression is invalid. */
export function scan(task: ScanTask): ScanResult | { readonly error: string } {
  const text = task.filter.expression;
  if (text === undefined) return new Scan(task, null).run();
  if (compiled?.text !== text) {
    const outcome = attempt(() => compileExpression(text));
    if (outcome.kind === "error") return { error: firstLine(outcome.message) };
    compiled = { text, predicate: outcome.value };
  }
  return new Scan(task, compiled.predicate).run();
}

class Scan {
  readonly #task: ScanTask;
  readonly #predicate: Predicate | null;
  readonly #text: TextFinder | null;
  readonly #headers: readonly { key: Uint8Array; value: Uint8Array | undefined }[];
  readonly #schemas: SchemaDecoder;
  readonly #decodedParts: readonly RecordPart[];
  readonly #fields = new Varints();
  readonly #matches: { offset: number; json: string }[] = [];
  readonly #uncheckedKeys = new Map<string, number>();
  /** The next occurrence of the text in the current batch, and the next escape that may hide it. */
  #textAt = -1;
  #escapeAt = -1;
  #chars = 0;
  #scanned = 0;
  #failed = 0;
  #failure = "";
  /** All records below this offset have been tested. */
  #next: number;
  #deadline = Number.POSITIVE_INFINITY;

  constructor(task: ScanTask, predicate: Predicate | null) {
    const { text, headers = [] } = task.filter;
    this.#task = task;
    this.#predicate = predicate;
    this.#text = text === undefined ? null : new TextFinder(text);
    this.#headers = headers.map(({ key, value }) => ({
      key: encoder.encode(key),
      value: value === undefined ? undefined : encoder.encode(value),
    }));
    this.#schemas = new SchemaDecoder(task.schemas);
    this.#decodedParts = bothParts.filter(
      (part) =>
        text !== undefined ||
        predicate !== null ||
        task.formats[`${part}Format`] === "schema" ||
        (part === "key" && task.filter.decodedKeys !== undefined),
    );
    this.#next = task.start;
  }

  run(): ScanResult {
    const { batches, aborted, start, end, limit, isNewestFirst } = this.#task;
    const view = viewOf(batches);
    const filter = new BatchFilter(aborted);
    for (let at = 0; at + batchHeaderBytes <= batches.length; at += batchBytes(view, at)) {
      const batchEnd = at + batchBytes(view, at);
      if (batchEnd > batches.length) break;
      const isWanted = batchBaseOffset(view, at) < end && filter.accept(view, at);
      if (isWanted && !this.#scanBatch(batches.subarray(at, batchEnd))) break;
      this.#advance(Math.min(end, batchEndOffset(view, at)));
      if (batchEndOffset(view, at) >= end || this.#isFull()) break;
    }
    const kept = this.#matches.slice(-limit);
    const first = kept.length < this.#matches.length ? kept[0]?.offset : undefined;
    if (isNewestFirst) kept.reverse();
    return {
      body: encoder.encode(kept.map(({ json }) => json).join()),
      count: kept.length,
      start: first ?? start,
      end: this.#next,
      scanned: this.#scanned,
      failed: this.#failed,
      failure: this.#failure,
      missing: [...this.#schemas.missing],
      uncheckedKeys: this.#uncheckedKeys,
    };
  }

  /** After a record that lacks a schema, the scan only collects further IDs. */
  #advance(offset: number): void {
    if (this.#schemas.missing.size === 0) this.#next = Math.max(this.#next, offset);
  }

  #isFull(): boolean {
    const { limit, isNewestFirst } = this.#task;
    return (
      (!isNewestFirst && this.#matches.length >= limit) ||
      this.#chars >= decodedBytesMax ||
      this.#schemas.isHalfSpent ||
      this.#schemas.missing.size >= missingMax ||
      performance.now() > this.#deadline
    );
  }

  /** Returns false if the task ends within this batch. */
  #scanBatch(batch: Uint8Array): boolean {
    const { start, end } = this.#task;
    const startedAt = performance.now();
    const records = decompressRecords(batch, this.#task.recordsBytesMax);
    if (records === "too-large") return this.#fail(`its batch ${decompressReasons[records]}`);
    if (records === "malformed") return this.#fail("it is in a malformed batch");
    // The next task would decompress this batch again, so most of the time must go to records.
    const now = performance.now();
    this.#deadline = Math.min(this.#deadline, now + Math.max(sliceMs, 4 * (now - startedAt)));
    const cursor = new RecordCursor(batch, records);
    const baseOffset = batchBaseOffset(viewOf(batch), 0);
    this.#fields.reset(records);
    this.#textAt = -1;
    this.#escapeAt = -1;
    while (cursor.next()) {
      const offset = baseOffset + cursor.offsetDelta;
      if (offset < start) continue;
      if (offset >= end) return true;
      const mayMatch = this.#mayMatch(cursor, records);
      if (mayMatch) this.#advance(offset);
      if (mayMatch) this.#test(decodeRecord(batch, records, cursor));
      if (this.#schemas.missing.size === 0) this.#scanned += 1;
      if (!mayMatch) continue;
      this.#advance(offset + 1);
      if (this.#isFull()) return false;
    }
    return !cursor.isMalformed || this.#fail("it is in a malformed batch");
  }

  #mayDecodeToKey(cursor: RecordCursor, records: Uint8Array): boolean {
    const { keyStart, keyEnd, valueEnd, end, headerCount } = cursor;
    if (this.#task.filter.decodedKeys === undefined) return false;
    if (idAt(records, keyStart, keyEnd) !== noSchemaId) return true;
    return headerCount > 0 && this.#hasHeader(valueEnd, end, keySchemaHeader);
  }

  #fail(reason: string): true {
    if (this.#schemas.missing.size > 0) return true;
    this.#failed += 1;
    this.#failure = reason;
    return true;
  }

  /** Decides the headers, and rules out most records for the key and the text. */
  #mayMatch(cursor: RecordCursor, records: Uint8Array): boolean {
    const { key } = this.#task.filter;
    const { keyStart, keyEnd, end } = cursor;
    if (key !== undefined && !cursor.isKey(key) && !this.#mayDecodeToKey(cursor, records))
      return false;
    if (this.#text === null && this.#headers.length === 0) return true;
    const fields = this.#fields;
    fields.position = keyEnd;
    const valueSize = Math.max(0, fields.int32(end));
    const valueStart = fields.position;
    for (const header of this.#headers)
      if (!this.#hasHeader(valueStart + valueSize, end, header.key, header.value)) return false;
    if (this.#text === null) return true;
    if (this.#textAt < keyStart) this.#textAt = this.#text.find(records, keyStart);
    if (this.#escapeAt < keyStart) this.#escapeAt = this.#text.findEscape(records, keyStart);
    if (this.#textAt < end || this.#escapeAt < end) return true;
    // The text may appear only once the record is decoded.
    return (
      this.#canReveal(this.#text, idAt(records, keyStart, keyEnd)) ||
      this.#canReveal(this.#text, idAt(records, valueStart, valueStart + valueSize)) ||
      (cursor.headerCount > 0 &&
        (this.#hasHeader(valueStart + valueSize, end, valueSchemaHeader) ||
          this.#hasHeader(valueStart + valueSize, end, keySchemaHeader)))
    );
  }

  #canReveal(text: TextFinder, id: number): boolean {
    return id !== noSchemaId && this.#schemas.canReveal(id, text);
  }

  #hasHeader(start: number, end: number, key: Uint8Array, value?: Uint8Array): boolean {
    const fields = this.#fields;
    fields.position = start;
    for (let remaining = fields.int32(end); remaining > 0; remaining -= 1) {
      const keySize = fields.int32(end);
      const isKey = hasBytesAt(fields.bytes, fields.position, keySize, key);
      fields.position += keySize;
      const size = fields.int32(end);
      if (isKey && (value === undefined || hasBytesAt(fields.bytes, fields.position, size, value)))
        return true;
      fields.position += Math.max(0, size);
    }
    return false;
  }

  #isErased({ key, offset }: StoredRecord): boolean {
    const { erasedBelow } = this.#task;
    if (erasedBelow === undefined || key === null) return false;
    const text = keyTextOf(key);
    const end = erasedBelow.get(text);
    if (end === undefined) this.#uncheckedKeys.getOrInsert(text, offset);
    return end !== undefined && offset < end;
  }

  #test(record: StoredRecord): void {
    const { partition, formats } = this.#task;
    this.#schemas.require(record, this.#decodedParts);
    if (this.#schemas.missing.size > 0) return;
    const decoded: Partial<Record<RecordPart, Decoded>> = {};
    const decode = (part: RecordPart) => (decoded[part] ??= this.#schemas.decode(record, part));
    if (!hasKey(this.#task.filter, record, decode) || this.#isErased(record)) return;
    if (this.#text !== null && !hasText(this.#text, record, decode)) return;
    const outcome = attempt(() => this.#predicate?.(partition, record, decode) ?? true);
    if (outcome.kind === "error") return void this.#fail(firstLine(outcome.message));
    if (!outcome.value) return;
    const [key, value] = bothParts.map((part) =>
      formats[`${part}Format`] === "schema" ? decode(part) : null,
    );
    const json = renderRecord(partition, record, formats, key, value);
    this.#matches.push({ offset: record.offset, json });
    this.#chars += json.length;
  }
}

const keySchemaHeader = encoder.encode(schemaHeaders.key);
const valueSchemaHeader = encoder.encode(schemaHeaders.value);

function decodeRecord(batch: Uint8Array, records: Uint8Array, cursor: RecordCursor): StoredRecord {
  if (cursor.headerCount <= decodedHeadersMax) return recordAt(cursor, records);
  const packed = packHeaders(batch, records, cursor, nativeCrc32c);
  const section = packed.subarray(batchHeaderBytes);
  const only = new RecordCursor(packed, section);
  assert(only.next(), "a packed record is well formed");
  return recordAt(only, section);
}

function hasKey(filter: Filter, record: StoredRecord, decode: (part: RecordPart) => Decoded) {
  const { key, decodedKeys } = filter;
  if (key === undefined || decodedKeys === undefined) return true;
  if (record.key !== null && hasBytesAt(record.key, 0, record.key.length, key)) return true;
  const decoded = decode("key");
  return decoded !== null && "json" in decoded && decodedKeys.includes(decoded.json);
}

function firstLine(message: string): string {
  return message.split("\n", 1).join();
}

/** Unlike a search of the whole record, ignores an occurrence that spans two fields. */
function hasText(text: TextFinder, record: StoredRecord, decode: (part: RecordPart) => Decoded) {
  const has = (field: Uint8Array | string | null): boolean =>
    field !== null && text.isIn(typeof field === "string" ? Buffer.from(field) : field);
  const hasDecoded = (decoded: Decoded) =>
    decoded !== null && "json" in decoded && has(decoded.json);
  return (
    has(record.key) ||
    has(record.value) ||
    record.headers.some((header) => has(header.key) || has(header.value)) ||
    hasDecoded(decode("key")) ||
    hasDecoded(decode("value"))
  );
}
