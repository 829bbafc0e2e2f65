// A bounded cache of byte ranges of objects. It requests exactly the bytes that it lacks, and
// concurrent readers of a range share one request.
//
// Read-ahead that is evicted unread is downloaded twice. So only other read-ahead can evict it, and
// only up to a fixed fraction of the bytes that consumers have received.

import { freeBuffer } from "../../../base/arrays.ts";
import { run, Signal, type Steps } from "../../../base/steps.ts";
import { ChunkFailure } from "../chunks/chunk_format.ts";
import { attempt, type Bucket } from "./bucket.ts";

/** Bytes [start, end) of an object. */
export interface ByteRange {
  readonly key: string;
  readonly start: number;
  readonly end: number;
}

/** Every read of an object needs its "index", so a replay's "read" batches must not displace it. */
export type RangeKind = "unread" | "read" | "index";

export interface CachedRange extends ByteRange {
  kind: RangeKind;
  /** Null while the request is in flight. */
  result: Uint8Array | ChunkFailure | null;
  /** Readers, plus one while the range is cached. Its memory is freed at 0. */
  references: number;
}

/** Bounds the number of tiny ranges. */
const rangeOverheadBytes = 512;
const requestsMax = 128;
const readAheadRequestsMax = 64;
/** The fraction of the cache that may be unread. */
const unreadFractionMax = 3 / 4;
/** Unread bytes that may be evicted for each delivered byte. */
const wasteRatioMax = 1 / 10;

export class RangeCache {
  readonly #bucket: Bucket;
  readonly #bytesMax: number;
  /** The ranges of each object, in order and without overlaps. */
  readonly #byKey = new Map<string, CachedRange[]>();
  /** Least recently used first. The sizes include the requests in flight. */
  readonly #byKind = {
    unread: { ranges: new Set<CachedRange>(), bytes: 0 },
    read: { ranges: new Set<CachedRange>(), bytes: 0 },
    index: { ranges: new Set<CachedRange>(), bytes: 0 },
  };
  readonly #completed = new Signal();
  #requestCount = 0;
  #wasteAllowance = 0;

  constructor(bucket: Bucket, bytesMax: number) {
    this.#bucket = bucket;
    this.#bytesMax = bytesMax;
  }

  get bytes(): number {
    const { unread, read, index } = this.#byKind;
    return unread.bytes + read.bytes + index.bytes;
  }

  /** Adds the ranges that cover `range` to `held`. They stay valid until `release`, even if evicted. */
  *load(range: ByteRange, kind: RangeKind, held: CachedRange[]): Steps {
    while (this.#requestCount >= requestsMax && this.#gapsOf(range).length > 0)
      yield* this.#completed.wait();
    const ranges = this.#overlapping(range);
    const gaps = this.#gapsOf(range);
    for (const cached of ranges) {
      cached.references += 1;
      this.#touch(cached, cached.kind);
    }
    for (const gap of gaps) ranges.push(this.#request(gap, kind, 1));
    held.push(...ranges);
    for (const each of ranges) {
      while (each.result === null) yield* this.#completed.wait();
      if (each.result instanceof ChunkFailure) throw each.result;
    }
  }

  /** Corrupt ranges leave the cache, so that the next read requests them again. */
  release(held: readonly CachedRange[], isCorrupt: boolean): void {
    for (const range of held) {
      if (isCorrupt) this.#remove(range);
      release(range);
    }
  }

  /** Returns the end of the bytes from `start` on that are cached or requested, and keeps them. */
  keepFrom(key: string, start: number): number {
    let end = start;
    for (const range of this.#byKey.get(key) ?? []) {
      if (range.start > end || range.end <= end) continue;
      this.#touch(range, range.kind);
      end = range.end;
    }
    return end;
  }

  /** Starts loading the range. Returns false if there is no room for it. */
  prefetch(range: ByteRange, kind: RangeKind): boolean {
    const { unread } = this.#byKind;
    for (const gap of this.#gapsOf(range)) {
      if (this.#requestCount >= readAheadRequestsMax) return false;
      const hasRoom = () => unread.bytes + sizeOf(gap) <= unreadFractionMax * this.#bytesMax;
      for (const oldest of unread.ranges) {
        if (hasRoom() || oldest.result === null || sizeOf(oldest) > this.#wasteAllowance) break;
        this.#wasteAllowance -= sizeOf(oldest);
        this.#remove(oldest);
      }
      if (!hasRoom()) return false;
      this.#request(gap, kind, 0);
    }
    return true;
  }

  /** A consumer has received `bytes`, and continues at `position` of the object. */
  onDelivered(key: string, position: number, bytes: number): void {
    this.#wasteAllowance = Math.min(this.#bytesMax, this.#wasteAllowance + wasteRatioMax * bytes);
    for (const range of this.#byKey.get(key) ?? [])
      if (range.end <= position && range.kind !== "read") this.#touch(range, "read");
  }

  #overlapping({ key, start, end }: ByteRange): CachedRange[] {
    return (this.#byKey.get(key) ?? []).filter((each) => each.end > start && each.start < end);
  }

  #gapsOf(range: ByteRange): ByteRange[] {
    const gaps: ByteRange[] = [];
    let { start } = range;
    for (const next of [...this.#overlapping(range), { start: range.end, end: range.end }]) {
      if (start < next.start) gaps.push({ key: range.key, start, end: next.start });
      start = next.end;
    }
    return gaps;
  }

  #request({ key, start, end }: ByteRange, kind: RangeKind, readers: number): CachedRange {
    const range: CachedRange = { key, start, end, kind, result: null, references: 1 + readers };
    this.#makeSpace(sizeOf(range));
    const ranges = this.#byKey.get(key) ?? [];
    ranges.splice(ranges.findLastIndex((each) => each.start < start) + 1, 0, range);
    this.#byKey.set(key, ranges);
    this.#touch(range, kind);
    this.#requestCount += 1;
    run(attempt(this.#bucket.get(key, start, end)), (result) => {
      range.result = result;
      this.#requestCount -= 1;
      if (result instanceof ChunkFailure) this.#remove(range);
      this.#completed.notify();
    });
    return range;
  }

  /** A read proceeds even without space. It was admitted by the memory that it needs. */
  #makeSpace(size: number): void {
    const { read, index } = this.#byKind;
    const oldestOf = ({ ranges }: typeof read) =>
      ranges.values().find(({ result }) => result !== null);
    while (this.bytes + size > this.#bytesMax) {
      const [larger, smaller] = read.bytes >= index.bytes ? [read, index] : [index, read];
      const oldest = oldestOf(larger) ?? oldestOf(smaller);
      if (oldest === undefined) return;
      this.#remove(oldest);
    }
  }

  #touch(range: CachedRange, kind: RangeKind): void {
    this.#unlist(range);
    range.kind = kind;
    this.#byKind[kind].ranges.add(range);
    this.#byKind[kind].bytes += sizeOf(range);
  }

  #unlist(range: CachedRange): boolean {
    const list = this.#byKind[range.kind];
    if (!list.ranges.delete(range)) return false;
    list.bytes -= sizeOf(range);
    return true;
  }

  #remove(range: CachedRange): void {
    if (!this.#unlist(range)) return;
    const rest = (this.#byKey.get(range.key) ?? []).filter((each) => each !== range);
    if (rest.length > 0) this.#byKey.set(range.key, rest);
    else this.#byKey.delete(range.key);
    release(range);
  }
}

function release(range: CachedRange): void {
  range.references -= 1;
  if (range.references === 0 && range.result instanceof Uint8Array) freeBuffer(range.result);
}

function sizeOf({ start, end }: ByteRange): number {
  return end - start + rangeOverheadBytes;
}
