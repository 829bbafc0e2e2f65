// Reads chunks from the bucket with ranged requests. `ChunkReader` is synchronous, so a query runs until
// it needs a page that it does not have, and runs again once that page is loaded.

import { ensureCapacity, noBytes } from "../../../base/arrays.ts";
import {
  objectKey,
  type RemoteObject,
  type RemoteTask,
} from "../../../contracts/host/remote_tasks.ts";
import type { Steps } from "../../../base/steps.ts";
import { ChunkFailure, ChunkReader } from "../chunks/chunk_format.ts";
import { attempt, type Bucket } from "./bucket.ts";
import { decodeState, removeAborted, skipAborted } from "./object_format.ts";
import { type LoadedPage, PageCache, type PageRange } from "./page_cache.ts";

type ReadTask = Extract<RemoteTask, { kind: "read" }>;

const pageBytesMax = 2 * 1024 * 1024;
const cachedPagesMin = 16;
/** The last page of an object is this many times smaller. It usually has the index and the state. */
const trailerRatio = 32;
const pagesPerReadMax = 2;
/** Consumers that time out leave their reads behind. */
const readsMax = 1024;

/** Interrupts a query. */
class PageMiss extends Error {
  readonly start: number;
  readonly end: number;

  constructor(start: number, end: number) {
    super();
    this.start = start;
    this.end = end;
  }
}

export class ObjectReads {
  readonly cache: PageCache;
  readonly #pageBytes: number;
  /**
   * The partitions of the last fetches. Each reads ahead by one page per entry, so a single fetch costs
   * little, and sequential consumers share half of the cache.
   */
  readonly #recent: string[] = [];
  readonly #recentMax: number;
  #readCount = 0;
  /** Reused by all queries for batches. */
  #buffer: Uint8Array = noBytes;

  constructor(bucket: Bucket, cacheBytes: number) {
    this.cache = new PageCache(bucket, cacheBytes);
    this.#pageBytes = Math.min(pageBytesMax, Math.ceil(cacheBytes / cachedPagesMin));
    this.#recentMax = Math.floor(cacheBytes / this.#pageBytes / 2);
  }

  /** Returns verified bytes, which are valid until the next wait. */
  *read(task: ReadTask): Steps<Uint8Array> {
    if (this.#readCount === readsMax)
      throw new ChunkFailure("failed", `${readsMax} reads are waiting for storage.remote.url`);
    this.#readCount += 1;
    let result = yield* attempt(this.#run(task));
    // The corruption may have happened in transit. It is fatal for a consumer, so it must be certain.
    for (
      let retries = 2;
      result instanceof ChunkFailure && result.status === "corrupt";
      retries -= 1
    ) {
      this.cache.invalidate(objectKey(task.object));
      if (retries === 0) break;
      result = yield* attempt(this.#run(task));
    }
    this.#readCount -= 1;
    if (result instanceof ChunkFailure) throw result;
    return result;
  }

  *#run(task: ReadTask): Steps<Uint8Array> {
    // The cache may evict these before the query has all that it needs.
    const pages = new Map<number, LoadedPage>();
    try {
      return yield* this.#query(task, pages);
    } finally {
      for (const page of pages.values()) page.release();
    }
  }

  *#query(task: ReadTask, pages: Map<number, LoadedPage>): Steps<Uint8Array> {
    const { object, query, skipsAborted } = task;
    const files = {
      size: () => object.bytes,
      read: (_: string, start: number, size: number) =>
        this.#copy(object, pages, start, start + size, query.kind === "batches"),
    };
    const load = <T>(read: () => T, onMiss?: (end: number) => void) =>
      this.#withPages(object, pages, read, onMiss);
    const reader = yield* load(
      () => new ChunkReader(files, object, objectKey(object).replace("chunks/", "")),
    );
    const readState = () => load(() => decodeState(reader.producers()));
    if (query.kind === "producers") return (yield* readState()).producers;
    if (query.kind !== "batches")
      return yield* load(() => reader.lookUp(query.kind, query.value, query.from));
    const aborted = skipsAborted ? (yield* readState()).aborted : new Float64Array(0);
    const bytesMax = Math.min(query.bytesMax, pagesPerReadMax * this.#pageBytes);
    const from = skipAborted(aborted, query.from);
    let position = object.bytes;
    const batches = yield* load(
      () => reader.batches(from, bytesMax),
      (end) => (position = end),
    );
    this.#readAhead(task, position);
    return removeAborted(aborted, batches);
  }

  *#withPages<T>(
    object: RemoteObject,
    pages: Map<number, LoadedPage>,
    read: () => T,
    onMiss?: (end: number) => void,
  ): Steps<T> {
    for (;;) {
      try {
        return read();
      } catch (error) {
        if (!(error instanceof PageMiss)) throw error;
        onMiss?.(error.end);
        const ranges = [...this.#pagesOf(object, error.start, error.end)].filter(
          ({ start }) => !pages.has(start),
        );
        for (const range of ranges) this.cache.prefetch(range);
        for (const range of ranges) pages.set(range.start, yield* this.cache.load(range));
      }
    }
  }

  #copy(
    object: RemoteObject,
    pages: Map<number, LoadedPage>,
    start: number,
    end: number,
    reusesBuffer: boolean,
  ): Uint8Array {
    const parts = Array.from(this.#pagesOf(object, start, end), (range) => {
      const page = pages.get(range.start);
      if (page === undefined) throw new PageMiss(start, end);
      return page.bytes.subarray(Math.max(0, start - range.start), end - range.start);
    });
    if (!reusesBuffer) return new Uint8Array(Bun.concatArrayBuffers(parts));
    this.#buffer = ensureCapacity(this.#buffer, end - start);
    let size = 0;
    for (const part of parts) {
      this.#buffer.set(part, size);
      size += part.length;
    }
    return this.#buffer.subarray(0, size);
  }

  #readAhead({ object, following }: ReadTask, position: number): void {
    const partition = `${object.topic}/${object.partition}`;
    let count = this.#recent.filter((each) => each === partition).length;
    if (this.#recent.push(partition) > this.#recentMax) this.#recent.shift();
    for (const each of [object, ...following]) {
      const trailer = this.#pagesOf(each, each.bytes - 1, each.bytes);
      if (count > 0) for (const range of trailer) this.cache.prefetch(range);
      for (const range of this.#pagesOf(each, each === object ? position : 0, each.bytes).take(
        count,
      )) {
        this.cache.prefetch(range);
        count -= 1;
      }
    }
  }

  /** The pages that contain bytes [start, end). */
  *#pagesOf(object: RemoteObject, start: number, end: number): Generator<PageRange> {
    const [key, size] = [objectKey(object), this.#pageBytes];
    const trailerStart = Math.max(0, object.bytes - Math.ceil(size / trailerRatio));
    if (start < trailerStart)
      for (let at = start - (start % size); at < Math.min(end, trailerStart); at += size)
        yield { key, start: at, end: Math.min(at + size, trailerStart) };
    if (end > trailerStart) yield { key, start: trailerStart, end: object.bytes };
  }
}
