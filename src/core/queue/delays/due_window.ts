// The waiting records that are due next, with their payloads, within a budget of memory.
//
// Records are ordered by due time and then by offset. The log is divided into pages, and each page has
// a mark in that order. When the window is half empty, the leader reads the page with the lowest mark,
// until no mark is below the cutoff. When it overflows, its last records are evicted, which lowers the
// cutoff and their pages' marks. So one refill reads a page at most once, whatever the order of the due
// times, and reads only a few pages if the records were sent in that order.
//
// Invariants: a waiting record is in the window if and only if it is before its page's mark; every
// record in the window is before the cutoff.

import { countLeading, elementAt, noBytes } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import type { RecordCursor } from "../../../wire/batch.ts";

/** A place in the order of delivery. `due` is Unix ms. */
export interface Place {
  readonly due: number;
  readonly offset: number;
}

export interface DueRecord extends Place {
  /** The key, value and headers, for `readPayload`. Empty once the record has left the window. */
  payload: Uint8Array;
}

/** The batches in the offsets [start, end). */
export interface Page {
  readonly start: number;
  end: number;
  /** Their size. A page that has reached `pageBytes` gets no further batch. */
  bytes: number;
  /** Its waiting records, and its batches of open transactions. */
  useCount: number;
  mark: Place;
}

export const last: Place = { due: Infinity, offset: Infinity };
const recordOverheadBytes = 160;
const pageOverheadBytes = 128;

export function isBefore(due: number, offset: number, place: Place): boolean {
  return due < place.due || (due === place.due && offset < place.offset);
}

function compare(a: Place, b: Place): number {
  return a.due - b.due || a.offset - b.offset;
}

export class DueWindow {
  cutoff = last;
  readonly #pageBytes: number;
  /** In offset order. Only the last one may be unused. */
  readonly #pages: Page[] = [];
  /** The page with the lowest mark, or undefined if that must be searched again. */
  #lowest: Page | undefined;
  /** By offset. */
  readonly #records = new Map<number, DueRecord>();
  #recordBytes = 0;
  /** A binary heap. It lacks the records that were taken, and may have some that have left. */
  #heap: DueRecord[] = [];
  /** The due time at which the last refill started, and whether the window has overflowed since. */
  #refillFrom = Infinity;
  #hasEvicted = false;
  /** No record in the window is after this place. */
  #latest: Place = { due: -1, offset: -1 };

  constructor(pageBytes: number) {
    this.#pageBytes = pageBytes;
  }

  get memoryBytes(): number {
    return this.#recordBytes + this.#pages.length * pageOverheadBytes;
  }

  /** Call for every batch in offset order, before its records are added. */
  addBatch(base: number, end: number, bytes: number): void {
    const page = this.#pages.at(-1);
    if (page !== undefined && page.bytes < this.#pageBytes) {
      page.end = end;
      page.bytes += bytes;
      return;
    }
    if (page?.useCount === 0) this.#removePage(this.#pages.length - 1);
    this.#pages.push({ start: base, end, bytes, useCount: 0, mark: last });
  }

  /** Call before reading a page, so that it does not grow in the meantime. */
  close(page: Page): void {
    page.bytes = Infinity;
  }

  #indexOf(offset: number): number {
    const pages = this.#pages;
    const newest = pages.length - 1;
    if (offset >= elementAt(pages, newest).start) return newest;
    const index = countLeading(newest, (i) => elementAt(pages, i).end <= offset);
    assert(elementAt(pages, index).start <= offset, "a page is kept while it is used");
    return index;
  }

  /** Keeps the page of this offset until `release`. */
  retain(offset: number): Page {
    const page = elementAt(this.#pages, this.#indexOf(offset));
    page.useCount += 1;
    return page;
  }

  release(offset: number): void {
    const index = this.#indexOf(offset);
    const page = elementAt(this.#pages, index);
    page.useCount -= 1;
    if (page.useCount > 0) return;
    if (index < this.#pages.length - 1) this.#removePage(index);
    else this.setMark(page, last);
  }

  #removePage(index: number): void {
    const [page] = this.#pages.splice(index, 1);
    if (page === this.#lowest) this.#lowest = undefined;
  }

  /** Adds the new waiting record at the cursor. */
  add(due: number, offset: number, cursor: RecordCursor, records: Uint8Array): void {
    const page = this.retain(offset);
    if (!isBefore(due, offset, page.mark)) return;
    if (isBefore(due, offset, this.cutoff)) this.load(due, offset, cursor, records);
    else this.setMark(page, { due, offset });
  }

  /** Copies the record at the cursor. The caller puts its page's mark after it. */
  load(due: number, offset: number, cursor: RecordCursor, records: Uint8Array): void {
    const payload = new Uint8Array(records.subarray(cursor.payloadStart, cursor.end));
    const record = { due, offset, payload };
    assert(!this.#records.has(offset), "a record is in the window once");
    this.#records.set(offset, record);
    if (!isBefore(due, offset, this.#latest)) this.#latest = record;
    this.#recordBytes += payload.length + recordOverheadBytes;
    this.#push(record);
  }

  /** The record was delivered, replaced or canceled. */
  remove(offset: number): void {
    this.release(offset);
    const record = this.#records.get(offset);
    if (record === undefined) return;
    this.#unload(record);
    if (this.#heap.length > 2 * this.#records.size + 64) this.reorder();
  }

  #unload(record: DueRecord): void {
    this.#records.delete(record.offset);
    this.#recordBytes -= record.payload.length + recordOverheadBytes;
    record.payload = noBytes;
  }

  setMark(page: Page, mark: Place): void {
    const lowest = this.#lowest;
    if (lowest !== undefined && isBefore(mark.due, mark.offset, lowest.mark)) this.#lowest = page;
    else if (lowest === page) this.#lowest = undefined;
    page.mark = mark;
  }

  get #lowestPage(): Page | undefined {
    if (this.#lowest !== undefined) return this.#lowest;
    let lowest = this.#pages[0];
    for (const page of this.#pages)
      if (isBefore(page.mark.due, page.mark.offset, lowest?.mark ?? last)) lowest = page;
    return (this.#lowest = lowest);
  }

  /** Evicts down to three quarters of the budget, if it is exceeded. At least one record stays. */
  trim(bytesMax: number): void {
    if (this.#recordBytes <= bytesMax) return;
    this.#hasEvicted = true;
    this.reorder();
    let keptCount = 0;
    for (let bytes = 0; bytes < 0.75 * bytesMax; keptCount += 1)
      bytes += elementAt(this.#heap, keptCount).payload.length + recordOverheadBytes;
    for (const record of this.#heap.splice(keptCount)) {
      const { due, offset } = record;
      const page = elementAt(this.#pages, this.#indexOf(offset));
      if (isBefore(due, offset, this.cutoff)) this.cutoff = { due, offset };
      if (isBefore(due, offset, page.mark)) this.setMark(page, { due, offset });
      this.#unload(record);
    }
    this.#latest = elementAt(this.#heap, keptCount - 1);
  }

  /** Returns the page to read next, if any. It may start a refill. */
  pageToRead(bytesMax: number): Page | undefined {
    const page = this.#lowestPage;
    if (page === undefined) return undefined;
    const { due, offset } = page.mark;
    // If the records were sent in order, another page would only be evicted again.
    const isFull = this.#recordBytes >= 0.75 * bytesMax;
    if (isFull && compare(this.#latest, page.mark) < 0 && isBefore(due, offset, this.cutoff))
      this.cutoff = page.mark;
    if (!isBefore(due, offset, this.cutoff) && this.#recordBytes < bytesMax / 2)
      this.#startRefill(due);
    return isBefore(due, offset, this.cutoff) ? page : undefined;
  }

  /**
   * Expects about as many records per millisecond as the last refill found. Without a first cutoff, a
   * refill would load and evict several windows of records.
   */
  #startRefill(due: number): void {
    const spanMs = this.cutoff.due - this.#refillFrom;
    const nextSpanMs = this.#hasEvicted ? 1.2 * spanMs : 2 * spanMs + 1;
    const isKnown = due < Infinity && nextSpanMs >= 0;
    this.cutoff = isKnown ? { due: due + nextSpanMs, offset: Infinity } : last;
    this.#refillFrom = due;
    this.#hasEvicted = false;
  }

  payloadAt(offset: number): Uint8Array | undefined {
    return this.#records.get(offset)?.payload;
  }

  /** No record that `take` could return is due earlier. Infinity if there is none. */
  get nextDue(): number {
    return Math.min(this.#first?.due ?? Infinity, this.#lowestPage?.mark.due ?? Infinity);
  }

  /** The next record, if it is due at `time` and no page may have an earlier one. */
  peek(time: number): DueRecord | undefined {
    const first = this.#first;
    if (first === undefined || first.due > time) return undefined;
    return isBefore(first.due, first.offset, this.#lowestPage?.mark ?? last) ? first : undefined;
  }

  get #first(): DueRecord | undefined {
    while (this.#heap[0]?.payload === noBytes) this.take();
    return this.#heap[0];
  }

  /** Skips the record that `peek` has returned, until the next `reorder`. */
  take(): void {
    const heap = this.#heap;
    const moved = heap.pop();
    if (moved === undefined || heap.length === 0) return;
    let at = 0;
    for (let child = 1; child < heap.length; child = 2 * at + 1) {
      const right = heap[child + 1];
      if (right !== undefined && compare(right, elementAt(heap, child)) < 0) child += 1;
      if (compare(moved, elementAt(heap, child)) < 0) break;
      heap[at] = elementAt(heap, child);
      at = child;
    }
    heap[at] = moved;
  }

  #push(record: DueRecord): void {
    const heap = this.#heap;
    let at = heap.length;
    for (; at > 0 && compare(record, elementAt(heap, (at - 1) >> 1)) < 0; at = (at - 1) >> 1)
      heap[at] = elementAt(heap, (at - 1) >> 1);
    heap[at] = record;
  }

  /** Rebuilds the heap from the records in the window. A sorted array is a heap. */
  reorder(): void {
    this.#heap = [...this.#records.values()].sort(compare);
  }
}
