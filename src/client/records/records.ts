// The record types of the client's public API.

import { inspect } from "node:util";
import type { NewRecord, RecordHeader } from "../../wire/records.ts";
import { unknownOption } from "../arguments/arguments.ts";
import { UsageError } from "../errors.ts";

/** Text is sent as UTF-8; null is Kafka's null: no key, or a tombstone. */
export type Bytes = string | Uint8Array | null;

/** An object such as `{ source: "web" }`, [name, value] pairs, or the headers of a consumed record. */
export type OutgoingHeaders =
  Readonly<Record<string, Bytes>> | Iterable<readonly [name: string, value: Bytes] | RecordHeader>;

/** A record to produce. To send a consumed record again, pass `{ ...record, topic }`. */
export interface OutgoingRecord {
  readonly topic: string;
  /** Records with the same key go to the same partition, in order. */
  readonly key?: Bytes;
  readonly value: Bytes;
  readonly headers?: OutgoingHeaders;
  /** Default: chosen by the key's hash, or by the sticky partitioner if there is no key. */
  readonly partition?: number;
  /** Unix time in milliseconds; by default the time of the call. */
  readonly timestamp?: number;
}

/** The position of an acknowledged record. */
export interface Delivered {
  readonly topic: string;
  readonly partition: number;
  /** -1 with `acks: "none"`. */
  readonly offset: number;
  /** The record's timestamp, or the broker's if the topic uses LogAppendTime. */
  readonly timestamp: number;
  /** For `ifVersion`. Set if the record has a key, and the topic was declared with `orderBy: "key"`. */
  readonly version?: string;
  /** @internal The due time in Unix ms, if the record has declared a schedule. */
  readonly scheduleTime?: number;
}

/**
 * Called once per record. `delivered` is null if and only if there is an error. An exception
 * is printed to standard error, and affects no record.
 */
export type OnDelivery = (error: Error | null, delivered: Delivered | null) => void;

/** A consumed record. The key, value and header values are views into the fetch response. */
export interface ConsumedRecord {
  readonly offset: number;
  /** Unix time in milliseconds; -1 = none. */
  readonly timestamp: number;
  readonly key: Uint8Array | null;
  readonly value: Uint8Array | null;
  readonly headers: readonly RecordHeader[];
  /**
   * Only an erasure marker has this field. Forget the earlier records that its partition had of its key. A
   * marker that is sent again is an ordinary record, and erases nothing.
   */
  readonly erased?: true;
  /** It is a dead job that was sent back to one queue. Consumer groups and other queues pass over it. */
  readonly redriven?: true;
}

/** A consumed record that is sent again also has an `offset`, and can have `erased` or `redriven`. */
const recordFields = new Set(["topic", "key", "value", "headers", "partition", "timestamp"]);
const encoder = new TextEncoder();
/** For a short string, each is at least three times as fast as the other on its runtime. */
const encodeText: (text: string) => Uint8Array =
  "bun" in process.versions ? (text) => encoder.encode(text) : (text) => Buffer.from(text);

function invalid(field: string, expected: string, value: unknown): UsageError {
  const isObject = typeof value === "object" && value !== null;
  const found = isObject ? `an instance of ${value.constructor?.name ?? "Object"}` : inspect(value);
  return new UsageError(`a record's ${field} must be ${expected}, not ${found}`);
}

function bytesOf(field: string, value: unknown): Uint8Array | null {
  if (typeof value === "string") return encodeText(value);
  if (value === null || value instanceof Uint8Array) return value;
  throw invalid(field, "a string, a Uint8Array or null", value);
}

function headerOf(given: unknown): RecordHeader {
  const isConsumed =
    typeof given === "object" && given !== null && "key" in given && "value" in given;
  const pair = isConsumed ? [given.key, given.value] : given;
  if (!Array.isArray(pair)) throw invalid("header", "a [name, value] pair", pair);
  const key: unknown = pair[0];
  if (typeof key !== "string") throw invalid("header name", "a string", key);
  return { key, value: bytesOf("header value", pair[1] ?? null) };
}

/**
 * Validates every field, because the caller may not check types. The result shares the caller's buffers.
 * @throws UsageError
 */
export function newRecord(record: OutgoingRecord): NewRecord {
  if (typeof record !== "object" || record === null)
    throw invalid("fields", "in an object", record);
  for (const name in record)
    if (!recordFields.has(name) && name !== "offset" && name !== "erased" && name !== "redriven")
      throw unknownOption("send", name, [...recordFields]);
  const { topic, partition, headers } = record;
  if (typeof topic !== "string") throw invalid("topic", "a string", topic);
  if (!Number.isInteger(partition ?? 0) || (partition ?? 0) < 0)
    throw invalid("partition", "an integer of at least 0", partition);
  const key = bytesOf("key", record.key ?? null);
  // A missing value is rejected, because a tombstone would delete the key.
  const value = bytesOf("value", record.value);
  const timestamp = record.timestamp ?? Date.now();
  if (!Number.isSafeInteger(timestamp) || timestamp < -1)
    throw invalid("timestamp", "a Unix time in whole milliseconds", timestamp);
  if (headers === undefined) return { key, value, timestamp };
  return { key, value, timestamp, headers: headersOf(headers) };
}

/** @throws UsageError */
export function headersOf(headers: NonNullable<OutgoingRecord["headers"]>): RecordHeader[] {
  if (typeof headers !== "object" || headers === null)
    throw invalid("headers", "an object or [name, value] pairs", headers);
  const pairs: RecordHeader[] = [];
  for (const pair of Symbol.iterator in headers ? headers : Object.entries(headers))
    pairs.push(headerOf(pair));
  return pairs;
}

/** Returns `record`, which is `newRecord(source)`, without references to the caller's buffers. */
export function copyRecord(record: NewRecord, source: OutgoingRecord): NewRecord {
  const key = typeof source.key === "string" ? record.key : copyBytes(record.key);
  const value = typeof source.value === "string" ? record.value : copyBytes(record.value);
  const { timestamp } = record;
  const headers = record.headers && copyHeaders(record.headers);
  return headers === undefined ? { key, value, timestamp } : { key, value, timestamp, headers };
}

export function copyBytes(bytes: Uint8Array | null): Uint8Array | null {
  return bytes && new Uint8Array(bytes);
}

export function copyHeaders(headers: readonly RecordHeader[]): RecordHeader[] {
  return headers.map(({ key, value }) => ({ key, value: copyBytes(value) }));
}
