// The parts of a delay partition's log that are still needed, in pages of one or more batches.
//
// Invariant: every offset that is retained is in a page, so the log before the first page is obsolete.

import { countLeading, elementAt } from "../../base/arrays.ts";
import { assert } from "../../base/assert.ts";
import { Heap } from "../../base/heap.ts";

/** A place in the order of delivery. */
export interface Place {
  /** Unix ms. */
  readonly due: number;
  /** The offset at which the record was sent. It differs from `offset` once the record has been moved. */
  readonly order: number;
  readonly offset: number;
}

export const last: Place = { due: Infinity, order: Infinity, offset: Infinity };

export function compare(a: Place, b: Place): number {
  return a.due - b.due || a.order - b.order || a.offset - b.offset;
}

export function isBefore(a: Place, b: Place): boolean {
  if (a.due !== b.due) return a.due < b.due;
  return a.order === b.order ? a.offset < b.offset : a.order < b.order;
}

export function copyOf({ due, order, offset }: Place): Place {
  return { due, order, offset };
}

/** The batches in the offsets [start, end). */
export interface Page {
  readonly start: number;
  end: number;
  /** The value of `Pages.position` before its first batch. */
  readonly position: number;
  bytes: number;
  /** How often its offsets are retained. */
  useCount: number;
  /** See due_window.ts. */
  mark: Place;
  /** None of its records is due later. */
  lastDue: number;
  /** Its index in the heap, or -1 once it is removed. */
  rank: number;
}

const pageOverheadBytes = 192;

export class Pages {
  /** The size of all batches that were added. */
  position = 0;
  /** The offset after the last of them. */
  end = 0;
  readonly #pageBytes: number;
  /** In offset order. Only the last one may be unused. */
  readonly #pages: Page[] = [];
  /** The same pages, by mark. */
  readonly #heap = new Heap<Page>({
    isBefore: (a, b) => isBefore(a.mark, b.mark),
    onPlace: (page, index) => void (page.rank = index),
  });
  /** The last page, while it may grow. */
  #open: Page | null = null;

  constructor(pageBytes: number) {
    this.#pageBytes = pageBytes;
  }

  get memoryBytes(): number {
    return this.#pages.length * pageOverheadBytes;
  }

  /** The page with the lowest mark. */
  get lowest(): Page | undefined {
    return this.#heap.first;
  }

  /** Call for every batch in offset order, before its offsets are retained. */
  addBatch(base: number, end: number, bytes: number): void {
    const { position } = this;
    this.position += bytes;
    this.end = end;
    if (this.#pages.at(-1)?.useCount === 0) this.#remove(this.#pages.length - 1);
    const open = this.#open;
    if (open !== null && open.bytes + bytes <= this.#pageBytes) {
      open.end = end;
      open.bytes += bytes;
      return;
    }
    const rank = this.#heap.size;
    this.#open = { start: base, end, position, bytes, useCount: 0, mark: last, lastDue: 0, rank };
    this.#pages.push(this.#open);
    this.#heap.add(this.#open);
  }

  #indexOf(offset: number): number {
    const pages = this.#pages;
    const newest = pages.length - 1;
    if (offset >= elementAt(pages, newest).start) return newest;
    const index = countLeading(newest, (i) => elementAt(pages, i).end <= offset);
    assert(elementAt(pages, index).start <= offset, "a page is kept while it is used");
    return index;
  }

  /** The page of a retained offset. */
  at(offset: number): Page {
    return elementAt(this.#pages, this.#indexOf(offset));
  }

  /** The used pages that end after the offset, in order. Do not iterate across a change. */
  *from(offset: number): Generator<Page, undefined> {
    const pages = this.#pages;
    const first = countLeading(pages.length, (i) => elementAt(pages, i).end <= offset);
    for (let i = first; i < pages.length; i += 1)
      if (elementAt(pages, i).useCount > 0) yield elementAt(pages, i);
  }

  /**
   * Returns the pages for one read: `first`, and those that follow it without a gap while `isWanted`,
   * up to about `bytesMax`. They no longer grow.
   */
  takeRun(first: Page, bytesMax: number, isWanted: (page: Page) => boolean): Page[] {
    const run = [first];
    let { bytes, end } = first;
    for (const page of this.from(end)) {
      bytes += page.bytes;
      if (page.start !== end || bytes > bytesMax || !isWanted(page)) break;
      run.push(page);
      end = page.end;
    }
    if (run.at(-1) === this.#open) this.#open = null;
    return run;
  }

  /** Keeps the page of this offset until `release`. */
  retain(offset: number): Page {
    const page = this.at(offset);
    page.useCount += 1;
    return page;
  }

  release(offset: number): void {
    const index = this.#indexOf(offset);
    const page = elementAt(this.#pages, index);
    page.useCount -= 1;
    if (page.useCount > 0) return;
    if (index < this.#pages.length - 1) this.#remove(index);
    else this.setMark(page, last);
  }

  #remove(index: number): void {
    const page = elementAt(this.#pages.splice(index, 1), 0);
    this.#heap.removeAt(page.rank);
    page.rank = -1;
    if (page === this.#open) this.#open = null;
  }

  setMark(page: Page, mark: Place): void {
    page.mark = mark;
    if (page.rank >= 0) this.#heap.update(page.rank);
  }
}
