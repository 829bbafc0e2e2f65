// The waiting records that are due next, with their payloads, within a budget of memory.
//
// Each page of the log has a mark in the order of delivery. When the window is half empty, the leader
// reads the page with the lowest mark, until no mark is below the cutoff. When it overflows, its last
// records are evicted, which lowers the cutoff and their pages' marks. So one refill reads a page at most
// once, whatever the order of the due times, and reads only a few pages if the log has that order.
//
// Invariants: a waiting record is in the window or held if it is before its page's mark, and is not in
// the window otherwise; every record in the window is before the cutoff.

import { elementAt, noBytes } from "../../base/arrays.ts";
import { assert } from "../../base/assert.ts";
import { Heap } from "../../base/heap.ts";
import type { RecordCursor } from "../../wire/batch.ts";
import { compare, copyOf, isBefore, last, type Page, type Pages, type Place } from "./pages.ts";

export interface DueRecord extends Place {
  /** The key, value and headers, for `readPayload`. Empty once the record has left the window. */
  payload: Uint8Array;
}

export const recordOverheadBytes = 160;

/** Copies the record at the cursor. */
export function dueRecordOf(place: Place, cursor: RecordCursor, records: Uint8Array): DueRecord {
  const payload = new Uint8Array(records.subarray(cursor.payloadStart, cursor.end));
  return { due: place.due, order: place.order, offset: place.offset, payload };
}

export class DueWindow {
  cutoff = last;
  memoryBytes = 0;
  readonly #pages: Pages;
  /** By offset. */
  readonly #records = new Map<number, DueRecord>();
  /** By offset: the due records whose IDs an open transaction has written. They leave room for others. */
  readonly #held = new Map<number, { readonly id: string; readonly place: Place }>();
  /** It lacks the records that were taken, and may have some that have left. */
  readonly #heap = new Heap<DueRecord>({ isBefore: (a, b) => compare(a, b) < 0 });
  /** The due time at which the last refill started, and whether the window has overflowed since. */
  #refillFrom = Infinity;
  #hasEvicted = false;
  /** No record in the window is after this place. */
  #latest: Place = { due: -1, order: -1, offset: -1 };

  constructor(pages: Pages) {
    this.#pages = pages;
  }

  get hasHeldRecords(): boolean {
    return this.#held.size > 0;
  }

  /** In no particular order. */
  records(): Iterable<DueRecord> {
    return this.#records.values();
  }

  /** Adds the new waiting record at the cursor. */
  add(place: Place, cursor: RecordCursor, records: Uint8Array): void {
    const page = this.#pages.retain(place.offset);
    page.lastDue = Math.max(page.lastDue, place.due);
    if (!isBefore(place, page.mark)) return;
    if (isBefore(place, this.cutoff)) this.load(place, cursor, records);
    else this.#pages.setMark(page, copyOf(place));
  }

  /** Copies the record at the cursor. The caller puts its page's mark after it. */
  load(place: Place, cursor: RecordCursor, records: Uint8Array): void {
    const record = dueRecordOf(place, cursor, records);
    assert(!this.#records.has(record.offset), "a record is in the window once");
    this.#records.set(record.offset, record);
    if (this.#held.size > 0) this.#held.delete(record.offset);
    if (!isBefore(record, this.#latest)) this.#latest = record;
    this.memoryBytes += record.payload.length + recordOverheadBytes;
    this.#heap.add(record);
  }

  /** The record was delivered, replaced or canceled. */
  remove(offset: number): void {
    this.#pages.release(offset);
    const record = this.#records.get(offset);
    if (record === undefined) return void this.#held.delete(offset);
    this.#unload(record);
    if (this.#heap.size > 2 * this.#records.size + 64) this.#heap.reset(this.#sorted());
  }

  #unload(record: DueRecord): void {
    this.#records.delete(record.offset);
    this.memoryBytes -= record.payload.length + recordOverheadBytes;
    record.payload = noBytes;
  }

  /** Sets a record of the window aside until `releaseHeld`. */
  hold(record: DueRecord, id: string): void {
    this.#unload(record);
    this.#held.set(record.offset, { id, place: record });
  }

  /** Has the pages of the held records read again, unless their IDs are still open. */
  releaseHeld(isOpen: (id: string) => boolean): void {
    const released = [...this.#held.values()].filter(({ id }) => !isOpen(id));
    if (released.length === 0) return;
    for (const { place } of released) {
      this.#held.delete(place.offset);
      this.#lowerMark(place);
    }
    const pages = this.#pages;
    for (const record of this.#records.values())
      if (!isBefore(record, pages.at(record.offset).mark)) this.#unload(record);
    this.#heap.reset(this.#sorted());
  }

  #lowerMark(place: Place): void {
    const page = this.#pages.at(place.offset);
    if (isBefore(place, page.mark)) this.#pages.setMark(page, copyOf(place));
  }

  /** Evicts down to three quarters of the budget, if it is exceeded. At least one record stays. */
  trim(bytesMax: number): void {
    if (this.memoryBytes <= bytesMax || this.#records.size === 1) return;
    this.#hasEvicted = true;
    const sorted = this.#sorted();
    let keptCount = 0;
    for (let bytes = 0; bytes < 0.75 * bytesMax; keptCount += 1)
      bytes += elementAt(sorted, keptCount).payload.length + recordOverheadBytes;
    for (const record of sorted.splice(keptCount)) {
      if (isBefore(record, this.cutoff)) this.cutoff = copyOf(record);
      this.#lowerMark(record);
      this.#unload(record);
    }
    this.#heap.reset(sorted);
    this.#latest = elementAt(sorted, keptCount - 1);
  }

  /** Returns the page to read next, if any. It may start a refill. */
  pageToRead(bytesMax: number): Page | undefined {
    const page = this.#pages.lowest;
    if (page === undefined) return undefined;
    const { mark } = page;
    // If the records were sent in order, another page would only be evicted again.
    const isFull = this.memoryBytes >= 0.75 * bytesMax;
    if (isFull && isBefore(this.#latest, mark) && isBefore(mark, this.cutoff)) this.cutoff = mark;
    if (!isBefore(mark, this.cutoff) && this.memoryBytes < bytesMax / 2)
      this.#startRefill(mark.due);
    return isBefore(mark, this.cutoff) ? page : undefined;
  }

  /**
   * Expects about as many records per millisecond as the last refill found. Without a first cutoff, a
   * refill would load and evict several windows of records.
   */
  #startRefill(due: number): void {
    const spanMs = this.cutoff.due - this.#refillFrom;
    const nextSpanMs = this.#hasEvicted ? 1.2 * spanMs : 2 * spanMs + 1;
    const isKnown = due < Infinity && nextSpanMs >= 0;
    this.cutoff = isKnown ? { ...last, due: due + nextSpanMs } : last;
    this.#refillFrom = due;
    this.#hasEvicted = false;
  }

  payloadAt(offset: number): Uint8Array | undefined {
    return this.#records.get(offset)?.payload;
  }

  /** No record that `peek` could return is due earlier. Infinity if there is none. */
  get nextDue(): number {
    return Math.min(this.#first?.due ?? Infinity, this.#pages.lowest?.mark.due ?? Infinity);
  }

  /** The next record, if it is due at `time` and no page may have an earlier one. */
  peek(time: number): DueRecord | undefined {
    const first = this.#first;
    if (first === undefined || first.due > time) return undefined;
    return isBefore(first, this.#pages.lowest?.mark ?? last) ? first : undefined;
  }

  get #first(): DueRecord | undefined {
    while (this.#heap.first?.payload === noBytes) this.take();
    return this.#heap.first;
  }

  /** Skips the record that `peek` has returned. The caller then ends it, or holds it. */
  take(): void {
    this.#heap.removeAt(0);
  }

  #sorted(): DueRecord[] {
    return [...this.#records.values()].sort(compare);
  }
}
