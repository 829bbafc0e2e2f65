// A bounded LRU cache of object ranges. Concurrent readers of a page share one request.

import { run, Signal, type Steps } from "../../../base/steps.ts";
import { ChunkFailure } from "../chunks/chunk_format.ts";
import { attempt, type Bucket } from "./bucket.ts";
import { freeBuffer } from "../../../base/arrays.ts";

/** Bytes [start, end) of an object. */
export interface PageRange {
  readonly key: string;
  readonly start: number;
  readonly end: number;
}

interface Page extends PageRange {
  /** Null while the request is in flight. */
  result: Uint8Array | ChunkFailure | null;
  /** Readers, plus one while the page is cached. Its memory is freed at 0. */
  references: number;
}

export interface LoadedPage {
  readonly bytes: Uint8Array;
  release(): void;
}

/** Bounds the number of tiny pages. */
const pageOverheadBytes = 512;
const requestsMax = 64;

export class PageCache {
  /** Includes the pages in flight. */
  bytes = 0;
  readonly #bucket: Bucket;
  readonly #bytesMax: number;
  /** Least recently used first. */
  readonly #pages = new Map<string, Page>();
  readonly #completed = new Signal();
  #requestCount = 0;

  constructor(bucket: Bucket, bytesMax: number) {
    this.#bucket = bucket;
    this.#bytesMax = bytesMax;
  }

  /** Starts loading the page, unless the cache is full of requests in flight. */
  prefetch(range: PageRange): void {
    this.#request(range);
  }

  /** The page stays valid until it is released, even if it is evicted. */
  *load(range: PageRange): Steps<LoadedPage> {
    let page = this.#request(range);
    for (; page === null; page = this.#request(range)) yield* this.#completed.wait();
    page.references += 1;
    while (page.result === null) yield* this.#completed.wait();
    if (page.result instanceof ChunkFailure) throw page.result;
    return { bytes: page.result, release: () => release(page) };
  }

  /** Drops the loaded pages of an object. */
  invalidate(key: string): void {
    for (const page of this.#pages.values())
      if (page.key === key && page.result !== null) this.#remove(page);
  }

  #request(range: PageRange): Page | null {
    const id = idOf(range);
    const cached = this.#pages.get(id);
    if (cached !== undefined) {
      this.#pages.delete(id);
      this.#pages.set(id, cached);
      return cached;
    }
    if (this.#requestCount === requestsMax || !this.#makeSpace(sizeOf(range))) return null;
    const page: Page = { ...range, result: null, references: 1 };
    this.#pages.set(id, page);
    this.bytes += sizeOf(page);
    this.#requestCount += 1;
    run(attempt(this.#bucket.get(range.key, range.start, range.end)), (result) => {
      page.result = result;
      this.#requestCount -= 1;
      if (result instanceof ChunkFailure) this.#remove(page);
      this.#completed.notify();
    });
    return page;
  }

  #makeSpace(size: number): boolean {
    for (const page of this.#pages.values()) {
      if (this.bytes + size <= this.#bytesMax) break;
      if (page.result !== null) this.#remove(page);
    }
    return this.bytes + size <= this.#bytesMax || this.#pages.size === 0;
  }

  #remove(page: Page): void {
    this.#pages.delete(idOf(page));
    this.bytes -= sizeOf(page);
    release(page);
  }
}

function release(page: Page): void {
  page.references -= 1;
  if (page.references === 0 && page.result instanceof Uint8Array) freeBuffer(page.result);
}

function idOf({ key, start }: PageRange): string {
  return `${key}@${start}`;
}

function sizeOf({ start, end }: PageRange): number {
  return end - start + pageOverheadBytes;
}
