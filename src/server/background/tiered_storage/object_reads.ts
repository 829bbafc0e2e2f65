// Reads chunks from the bucket with ranged requests. `ChunkReader` is synchronous, so a query runs until
// it needs bytes that it does not have, and runs again once they are loaded.
//
// The core admits a read by the size that it expects. Only the object's index tells how large the first
// batch or the producer state is, so the queries that need more wait for that memory. A lookup
// keeps its memory while it waits for the thread, so other owners must not have to wait for all of those.

import { elementAt, ensureCapacity, freeBuffer, noBytes, viewOf } from "../../../base/arrays.ts";
import type { Budget, Reservation } from "../../../limits/budget.ts";
import { decompressedBatchBytesMax } from "../../../limits/limits.ts";
import type { Steps } from "../../../base/steps.ts";
import {
  cacheSizesOf,
  objectKey,
  objectOf,
  type RemoteObject,
  type RemoteQuery,
  type RemoteRange,
  type RemoteTask,
} from "../../../contracts/host/remote_tasks.ts";
import { isManifest, type RemoteChunk } from "../../../contracts/log/remote_log.ts";
import { batchBaseOffset, batchMaxTimestamp } from "../../../wire/batch.ts";
import { ChunkFailure, ChunkReader, indexBytesMax } from "../chunks/chunk_format.ts";
import { createSemaphore, reserveInSteps } from "../../process/reservations.ts";
import { attempt, type Bucket } from "./bucket.ts";
import { decodeManifest, type LoadManifest, openFirst, openManifest } from "./manifests.ts";
import { decodeState, removeAborted, skipAborted } from "./object_format.ts";
import { type ByteRange, type CachedRange, RangeCache, type RangeKind } from "./range_cache.ts";
import { ReadAhead } from "./read_ahead.ts";

type ReadTask = Extract<RemoteTask, { kind: "read" }>;
type Lookup = Extract<RemoteQuery, { value: number }>;

/** The first request for an object includes this much of its state, which is usually all of it. */
const stateBytesMax = 4096;
/** Lets read-ahead span many small chunks. */
const followingMax = 8;
/** The chunks that a brief read searches. */
const briefChunksMax = 3;
/** A read needs whole blocks, so it may load this much more than it returns. */
const slackBytes = 128 * 1024;

/** The memory of one attempt at a query. */
interface Hold {
  readonly owner: string;
  /** The cache may evict these before the query has all that it needs. */
  readonly ranges: CachedRange[];
  /** It may load this much, and `reservedBytes` more. */
  readonly admittedBytes: number;
  reservedBytes: number;
  reservation: Reservation | null;
  loadedBytes: number;
}

/** Ends an attempt whose reservation is too small. Waiting for more while it holds one could deadlock. */
class ReservationExceeded extends Error {}

/** Interrupts a query. */
class RangeMiss extends Error {
  readonly range: ByteRange;

  constructor(range: ByteRange) {
    super();
    this.range = range;
  }
}

export class ObjectReads {
  readonly cache: RangeCache;
  /** The results that the data thread has yet to receive. Null if it runs the queries itself. */
  results: { drainTo(bytesMax: number): Steps } | null = null;
  readonly #rangeBytes: number;
  readonly #readAhead: ReadAhead;
  readonly #readBytesMax: number;
  readonly #recordsBytesMax: number;
  readonly #bucket: Bucket;
  readonly #memory: Budget;
  /** A lookup decompresses a batch, which holds up the whole thread. */
  readonly #lookups = createSemaphore(1);
  /** Reused by all queries of chunks, because this thread frees its garbage late. */
  #buffer: Uint8Array = noBytes;

  /** `recordsBytesMax` limits the decompressed size of a batch. */
  constructor(bucket: Bucket, cacheBytes: number, recordsBytesMax = decompressedBatchBytesMax) {
    this.#recordsBytesMax = recordsBytesMax;
    const { rangeBytes, readBytesMax } = cacheSizesOf(cacheBytes);
    this.cache = new RangeCache(bucket, rangeBytes);
    this.#readAhead = new ReadAhead(this.cache, rangeBytes / 2, this.#trailerOf);
    this.#rangeBytes = rangeBytes;
    this.#readBytesMax = readBytesMax;
    this.#bucket = bucket;
    this.#memory = createSemaphore(rangeBytes);
  }

  /** The buffer is in no pool. This invalidates the last result, like a wait. */
  freeLargeBuffer(): void {
    if (this.#buffer.length <= this.#readBytesMax + slackBytes) return;
    freeBuffer(this.#buffer);
    this.#buffer = noBytes;
  }

  readonly loadManifest: LoadManifest = (object) =>
    this.#verified(object.topic, object.bytes, (held) =>
      this.#load(held, "index", () => decodeManifest(object, this.#copy(held, wholeOf(object)))),
    );

  /** Returns verified bytes, which are valid until the next wait. */
  *read(task: ReadTask): Steps<Uint8Array> {
    const { range, query, skipsAborted, isBrief, owner = range.topic } = task;
    const entry = elementAt(range.chunks, 0);
    if ("value" in query) return yield* this.#lookUp(range, entry, query);
    let chunksLeft = isBrief === true ? briefChunksMax : Infinity;
    // Compaction and aborted transactions can leave a chunk without a batch to return.
    for (let { from, chunks } = range; from < entry.end; from = elementAt(chunks, 0).end) {
      chunks = yield* openFirst(this.loadManifest, { ...range, from, chunks });
      const object = objectOf(range, elementAt(chunks, 0));
      if (query.kind === "producers")
        return yield* this.#verified(range.topic, slackBytes, (held) =>
          this.#readProducers(held, object),
        );
      const next = chunks.slice(1, 1 + followingMax);
      const following = next
        .filter((_, i) => !next.slice(0, i + 1).some(isManifest))
        .map((chunk) => objectOf(range, chunk));
      const read = { from, bytesMax: Math.min(query.bytesMax, this.#readBytesMax), skipsAborted };
      const batches = yield* this.#verified(owner, read.bytesMax + slackBytes, (held) =>
        this.#readBatches(held, object, following, read),
      );
      chunksLeft -= 1;
      if (batches.length > 0 || chunksLeft === 0) return batches;
    }
    return noBytes;
  }

  /** Searches a manifest's entries by their timestamps, so it reads few of its chunks. */
  *#lookUp(range: RemoteRange, entry: RemoteChunk, query: Lookup): Steps<Uint8Array> {
    const { kind, value } = query;
    if (!isManifest(entry))
      return yield* this.#verified(query.owner ?? range.topic, 0, (held) =>
        this.#lookUpIn(held, objectOf(range, entry), query),
      );
    const chunks = yield* openManifest(this.loadManifest, { ...range, from: query.from }, entry);
    const candidates = chunks
      .map((chunk, i) => ({ chunk, from: chunks[i - 1]?.end ?? query.from }))
      .filter(({ chunk }) => chunk.maxTimestamp >= (kind === "timestamp" ? value : 0));
    if (kind === "max-timestamp")
      candidates.sort((a, b) => b.chunk.maxTimestamp - a.chunk.maxTimestamp);
    let best: Uint8Array = noBytes;
    for (const { chunk, from } of candidates) {
      if (!isBetter(chunk.maxTimestamp, from, best)) continue;
      const found = yield* this.#lookUp(range, chunk, { ...query, from });
      if (found.length === 0) continue;
      if (kind === "timestamp") return found;
      const header = viewOf(found);
      if (isBetter(batchMaxTimestamp(header, 0), batchBaseOffset(header, 0), best))
        best = new Uint8Array(found);
    }
    return best;
  }

  /** Corruption may have happened in transit. It is fatal for a consumer, so it must be certain. */
  *#verified<T>(owner: string, admittedBytes: number, read: (held: Hold) => Steps<T>): Steps<T> {
    for (let retries = 2, neededBytes = 0; ;) {
      const held: Hold = {
        owner,
        ranges: [],
        admittedBytes,
        reservedBytes: 0,
        reservation: null,
        loadedBytes: 0,
      };
      if (neededBytes > 0) yield* this.#reserve(held, neededBytes);
      let result: T | ChunkFailure;
      try {
        result = yield* attempt(read(held));
      } catch (error) {
        if (!(error instanceof ReservationExceeded)) throw error;
        this.#release(held, false);
        neededBytes = 2 * held.loadedBytes;
        continue;
      }
      const isCorrupt = result instanceof ChunkFailure && result.status === "corrupt";
      this.#release(held, isCorrupt);
      if (!(result instanceof ChunkFailure)) return result;
      if (!isCorrupt || retries === 0) throw result;
      retries -= 1;
    }
  }

  *#reserve(held: Hold, bytes: number): Steps {
    held.reservation = yield* reserveInSteps(this.#memory, held.owner, bytes);
    held.reservedBytes = bytes;
    // Even cached bytes take time to copy and verify.
    yield* this.#bucket.pause();
    // A result outlives its reservation, and this thread can produce them faster than they are sent.
    if (this.results !== null) yield* this.results.drainTo(this.#rangeBytes);
  }

  #release({ ranges, reservation }: Hold, isCorrupt: boolean): void {
    this.cache.release(ranges, isCorrupt);
    // The next query may run now, and must not overwrite the result of this one.
    const buffer = this.#buffer;
    this.#buffer = noBytes;
    reservation?.release();
    this.#buffer = buffer;
  }

  *#readProducers(held: Hold, object: RemoteObject): Steps<Uint8Array> {
    const reader = yield* this.#open(held, object);
    return yield* this.#load(held, "index", () => decodeState(reader.producers()).producers);
  }

  *#lookUpIn(held: Hold, object: RemoteObject, query: Lookup): Steps<Uint8Array> {
    const reader = yield* this.#open(held, object);
    for (;;) {
      // A large batch must not stay in memory behind the lookups that its owner has queued before.
      const queue = held.reservedBytes > 0 ? `loaded ${held.owner}` : held.owner;
      const lookup = yield* reserveInSteps(this.#lookups, queue, 1);
      let missing: ByteRange;
      try {
        yield* this.#bucket.pause();
        return reader.lookUp(query.kind, query.value, query.from, this.#recordsBytesMax);
      } catch (error) {
        if (!(error instanceof RangeMiss)) throw error;
        missing = error.range;
      } finally {
        lookup.release();
      }
      yield* this.#loadRange(held, missing, "read");
    }
  }

  *#readBatches(
    held: Hold,
    object: RemoteObject,
    following: readonly RemoteObject[],
    { from, bytesMax, skipsAborted }: { from: number; bytesMax: number; skipsAborted: boolean },
  ): Steps<Uint8Array> {
    if (object.bytes <= bytesMax) yield* this.cache.load(wholeOf(object), "read", held.ranges);
    const reader = yield* this.#open(held, object);
    const aborted = skipsAborted
      ? yield* this.#load(held, "index", () => decodeState(reader.producers()).aborted)
      : new Float64Array(0);
    const { batches, start, next } = yield* this.#load(held, "read", () =>
      reader.wholeBlocks(skipAborted(aborted, from), bytesMax),
    );
    const read = { start, next: next ?? object.bytes, bytes: batches.length };
    this.#readAhead.onRead(object, read, following);
    return removeAborted(aborted, batches);
  }

  *#open(held: Hold, object: RemoteObject): Steps<ChunkReader> {
    const key = objectKey(object);
    const files = {
      size: () => object.bytes,
      read: (_: string, start: number, size: number) =>
        this.#copy(held, { key, start, end: start + size }, true),
    };
    if (held.ranges.length === 0)
      yield* this.cache.load(this.#trailerOf(object), "index", held.ranges);
    return yield* this.#load(
      held,
      "index",
      () => new ChunkReader(files, object, key.replace("chunks/", "")),
    );
  }

  readonly #trailerOf = (object: RemoteObject): ByteRange => {
    const size = indexBytesMax(object.bytes) + Math.min(stateBytesMax, this.#readBytesMax >>> 3);
    return { ...wholeOf(object), start: Math.max(0, object.bytes - size) };
  };

  *#load<T>(held: Hold, kind: RangeKind, read: () => T): Steps<T> {
    for (;;) {
      try {
        return read();
      } catch (error) {
        if (!(error instanceof RangeMiss)) throw error;
        yield* this.#loadRange(held, error.range, kind);
      }
    }
  }

  *#loadRange(held: Hold, range: ByteRange, kind: RangeKind): Steps {
    held.loadedBytes += range.end - range.start;
    if (held.loadedBytes > held.admittedBytes + held.reservedBytes) {
      if (held.reservedBytes > 0) throw new ReservationExceeded();
      yield* this.#reserve(held, held.loadedBytes);
    }
    yield* this.cache.load(range, kind, held.ranges);
  }

  #copy(held: Hold, range: ByteRange, reusesBuffer = false): Uint8Array {
    const parts: Uint8Array[] = [];
    for (let at = range.start; at < range.end;) {
      const cached = held.ranges.find(({ start, end }) => start <= at && at < end);
      if (!(cached?.result instanceof Uint8Array)) throw new RangeMiss({ ...range, start: at });
      parts.push(cached.result.subarray(at - cached.start, range.end - cached.start));
      at = cached.end;
    }
    if (!reusesBuffer) return new Uint8Array(Bun.concatArrayBuffers(parts));
    this.#buffer = ensureCapacity(this.#buffer, range.end - range.start);
    let size = 0;
    for (const part of parts) {
      this.#buffer.set(part, size);
      size += part.length;
    }
    return this.#buffer.subarray(0, size);
  }
}

function wholeOf(object: RemoteObject): ByteRange {
  return { key: objectKey(object), start: 0, end: object.bytes };
}

/** Of two records with the same timestamp, the earlier one is the result. */
function isBetter(timestamp: number, offset: number, best: Uint8Array): boolean {
  if (best.length === 0) return true;
  const header = viewOf(best);
  return (timestamp - batchMaxTimestamp(header, 0) || batchBaseOffset(header, 0) - offset) > 0;
}
