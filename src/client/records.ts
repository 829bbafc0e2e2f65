// The record types of the client's public API.

import type { NewRecord, RecordHeader } from "../wire/records.ts";

/** Text is sent as UTF-8; null is Kafka's null: no key, or a tombstone. */
export type Bytes = string | Uint8Array | null;

/** A record to produce. */
export interface OutgoingRecord {
  readonly topic: string;
  /** Records with the same key go to the same partition, in order. */
  readonly key?: Bytes;
  readonly value: Bytes;
  /** Pairs, such as `Object.entries({ trace: "1" })`. */
  readonly headers?: Iterable<readonly [name: string, value: Bytes]>;
  /** Default: chosen by the key's hash, or by the sticky partitioner if there is no key. */
  readonly partition?: number;
  /** Unix time in milliseconds; by default the time of the call. */
  readonly timestamp?: number;
}

/** A consumed record. The key, value and header values are views into the fetch response. */
export interface ConsumedRecord {
  readonly offset: number;
  /** Unix time in milliseconds; -1 = none. */
  readonly timestamp: number;
  readonly key: Uint8Array | null;
  readonly value: Uint8Array | null;
  readonly headers: readonly RecordHeader[];
}

const encoder = new TextEncoder();

function bytesOf(value: Bytes | undefined): Uint8Array | null {
  if (value === undefined || value === null) return null;
  return typeof value === "string" ? encoder.encode(value) : value;
}

export function newRecord(record: OutgoingRecord): NewRecord {
  const key = bytesOf(record.key);
  const value = bytesOf(record.value);
  const timestamp = record.timestamp ?? Date.now();
  if (record.headers === undefined) return { key, value, timestamp };
  const headers = Array.from(record.headers, ([name, content]) => ({
    key: name,
    value: bytesOf(content),
  }));
  return { key, value, timestamp, headers };
}
