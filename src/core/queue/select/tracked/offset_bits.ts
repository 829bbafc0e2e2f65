// A stored set of offsets, such as those of a tracked queue's waiting jobs: one bit for each, in pages that
// exist only where a bit is set. A stored page has the offset of its first bit, and then its bits.

import { countLeading, elementAt, u8At, viewOf } from "../../../../base/arrays.ts";
import { assert } from "../../../../base/assert.ts";
import { trackedKindOf } from "../../../../contracts/log/jobs.ts";
import type { StoredPage } from "../../store/backoff_page.ts";
import { newPage, pageHeaderBytes, type Pages, pagesOfKind } from "./pages.ts";

interface Page {
  readonly id: number;
  readonly base: number;
  readonly bits: Uint8Array;
  count: number;
  readonly encode: () => Uint8Array;
}

const pageOffsets = 4096;
const bitsAt = pageHeaderBytes + 8;
const pageBytes = pageOffsets / 8 + 256;

/** Ascending. A page of another kind has none. */
export function offsetsIn(bytes: Uint8Array, kind: number): number[] {
  if (trackedKindOf(bytes) !== kind) return [];
  const base = viewOf(bytes).getFloat64(pageHeaderBytes);
  const offsets = [];
  for (let i = 0; i < 8 * (bytes.length - bitsAt); i += 1)
    if (u8At(bytes, bitsAt + (i >> 3)) & (1 << (i & 7))) offsets.push(base + i);
  return offsets;
}

export class OffsetBits {
  count = 0;
  readonly #store: Pages;
  readonly #kind: number;
  /** Ascending, and none is empty. */
  readonly #pages: Page[] = [];
  /** Where the last search has ended. Most searches are for the same page. */
  #lastIndex = 0;

  /** Keeps the offsets in [from, to). A reset or a lost log can leave others behind. */
  constructor(store: Pages, kind: number, stored: readonly StoredPage[], from: number, to: number) {
    this.#store = store;
    this.#kind = kind;
    for (const { id, bytes } of pagesOfKind(stored, kind)) {
      const all = offsetsIn(bytes, kind);
      const kept = all.filter((offset) => from <= offset && offset < to);
      if (kept.length === 0) {
        store.remove(id);
        continue;
      }
      const page = this.#addPage(id, elementAt(kept, 0), this.#pages.length);
      for (const offset of kept) this.#flip(page, offset, 1);
      if (kept.length < all.length) store.onChange(id, page.encode);
    }
    this.#pages.sort((a, b) => a.base - b.base);
  }

  get bytes(): number {
    return pageBytes * this.#pages.length;
  }

  /** The lowest offset from `from` on, or Infinity. */
  next(from: number): number {
    for (let index = this.#indexOf(from); index < this.#pages.length; index += 1) {
      const { base, bits } = elementAt(this.#pages, index);
      for (let i = Math.max(0, from - base); i < pageOffsets; i = (i | 7) + 1) {
        const rest = u8At(bits, i >> 3) >> (i & 7);
        if (rest !== 0) return base + i + 31 - Math.clz32(rest & -rest);
      }
    }
    return Infinity;
  }

  has(offset: number): boolean {
    const page = this.#pages[this.#indexOf(offset)];
    if (page === undefined || offset < page.base) return false;
    return (u8At(page.bits, (offset - page.base) >> 3) & (1 << ((offset - page.base) & 7))) !== 0;
  }

  add(offset: number): void {
    const index = this.#indexOf(offset);
    let page = this.#pages[index];
    if (page === undefined || offset < page.base)
      page = this.#addPage(this.#store.takeId(), offset, index);
    assert(!this.has(offset), "an offset is added once");
    this.#flip(page, offset, 1);
    this.#store.onChange(page.id, page.encode);
  }

  delete(offset: number): void {
    assert(this.has(offset), "the offset is in the set");
    const index = this.#indexOf(offset);
    const page = elementAt(this.#pages, index);
    this.#flip(page, offset, -1);
    if (page.count > 0) return this.#store.onChange(page.id, page.encode);
    this.#pages.splice(index, 1);
    this.#store.remove(page.id);
  }

  /** The offset after the first page, or Infinity. */
  get firstPageEnd(): number {
    return (this.#pages[0]?.base ?? Infinity) + pageOffsets;
  }

  deleteFirstPage(): void {
    const page = elementAt(this.#pages.splice(0, 1), 0);
    this.count -= page.count;
    this.#store.remove(page.id);
  }

  #flip(page: Page, offset: number, change: number): void {
    const i = offset - page.base;
    page.bits[i >> 3] = u8At(page.bits, i >> 3) ^ (1 << (i & 7));
    page.count += change;
    this.count += change;
  }

  #addPage(id: number, offset: number, index: number): Page {
    const base = offset - (offset % pageOffsets);
    const bits = new Uint8Array(pageOffsets / 8);
    const encode = (): Uint8Array => {
      const first = bits.findIndex((byte) => byte !== 0);
      const used = bits.subarray(first, bits.findLastIndex((byte) => byte !== 0) + 1);
      const bytes = newPage(this.#kind, bitsAt + used.length);
      viewOf(bytes).setFloat64(pageHeaderBytes, base + 8 * first);
      bytes.set(used, bitsAt);
      return bytes;
    };
    const page = { id, base, bits, count: 0, encode };
    this.#pages.splice(index, 0, page);
    return page;
  }

  /** The first page that ends after the offset. */
  #indexOf(offset: number): number {
    const pages = this.#pages;
    const base = pages[this.#lastIndex]?.base ?? Infinity;
    if (offset < base || offset >= base + pageOffsets)
      this.#lastIndex = countLeading(
        pages.length,
        (i) => elementAt(pages, i).base + pageOffsets <= offset,
      );
    return this.#lastIndex;
  }
}
