// The batches that a delay partition has committed itself to, until their target partitions have them.
//
// Each is the value of a record in the delay partition, so compaction keeps it and the next leader finds
// it. A tombstone removes it after the target has committed it. The key is big-endian:
//
//    0 zero u8    1 target partition u32    5 earliest due time f64    13 producer ID f64    21 sequence u32

import { viewOf } from "../../base/arrays.ts";
import { batchBytes, batchHeaderBytes, batchRecordsCount } from "../../wire/batch.ts";
import { idText } from "./open_transactions.ts";
import type { Pages } from "./pages.ts";

const keyBytes = 25;
const entryOverheadBytes = 400;

export interface OutboxEntry {
  readonly key: Uint8Array;
  /** Of its record in the delay partition. */
  readonly offset: number;
  readonly partition: number;
  /** Unix ms. */
  readonly due: number;
  readonly batch: Uint8Array;
  readonly count: number;
}

export function outboxKey(
  partition: number,
  due: number,
  producerId: number,
  sequence: number,
): Uint8Array {
  const key = new Uint8Array(keyBytes);
  const view = viewOf(key);
  view.setUint32(1, partition);
  view.setFloat64(5, due);
  view.setFloat64(13, producerId);
  view.setUint32(21, sequence);
  return key;
}

export class Outbox {
  memoryBytes = 0;
  /** The records in all entries. */
  recordCount = 0;
  /** By target partition, and then by `idText` of the key, in offset order. */
  readonly lanes = new Map<number, Map<string, OutboxEntry>>();
  readonly #pages: Pages;

  constructor(pages: Pages) {
    this.#pages = pages;
  }

  /** Applies a record whose key starts with 0. Only a mirror could have written a malformed one. */
  apply(key: Uint8Array, value: Uint8Array | null, offset: number): void {
    if (key.length !== keyBytes) return;
    this.remove(key);
    if (value === null || value.length < batchHeaderBytes) return;
    const count = batchRecordsCount(viewOf(value), 0);
    if (count <= 0 || batchBytes(viewOf(value), 0) !== value.length) return;
    const partition = viewOf(key).getUint32(1);
    const due = viewOf(key).getFloat64(5);
    const copies = { key: new Uint8Array(key), batch: new Uint8Array(value) };
    const lane = this.lanes.get(partition) ?? new Map<string, OutboxEntry>();
    this.lanes.set(partition, lane.set(idText(key), { ...copies, offset, partition, due, count }));
    this.#pages.retain(offset);
    this.memoryBytes += value.length + entryOverheadBytes;
    this.recordCount += count;
  }

  remove(key: Uint8Array): void {
    const partition = viewOf(key).getUint32(1);
    const text = idText(key);
    const lane = this.lanes.get(partition);
    const entry = lane?.get(text);
    if (lane === undefined || entry === undefined) return;
    lane.delete(text);
    this.#pages.release(entry.offset);
    if (lane.size === 0) this.lanes.delete(partition);
    this.memoryBytes -= entry.batch.length + entryOverheadBytes;
    this.recordCount -= entry.count;
  }

  /** Infinity if the outbox is empty. */
  get earliestDue(): number {
    let due = Infinity;
    for (const lane of this.lanes.values())
      due = Math.min(due, lane.values().next().value?.due ?? Infinity);
    return due;
  }
}
