// Decides which records survive one compaction pass. `map` first finds the latest offset of each key
// in the dirty range, and `filter` then removes the records that those offsets supersede. The pass of
// an erasable topic maps only the keys of its erasure markers.
//
// A surviving record is copied byte for byte, so it keeps its offset, timestamp and headers. Only a
// batch that loses some of its records is compressed again with its own codec, or stored uncompressed
// if it is large and that would enlarge it.

import {
  countLeading,
  elementAt,
  ensureCapacity,
  i32At,
  u8At,
  viewOf,
} from "../../../base/arrays.ts";
import { Attribute, Codec } from "../../../contracts/log/batch_summary.ts";
import type { AbortedRange, CleanerTask } from "../../../contracts/host/chunk_tasks.ts";
import { batchBytesMax, decompressedBatchBytesMax } from "../../../limits/limits.ts";
import { nativeCrc32c } from "../../../storage/storage.ts";
import {
  batchAttributes,
  batchBaseOffset,
  batchCodec,
  batchEndOffset,
  batchHeaderBytes,
  batchLastOffsetDelta,
  batchProducerId,
  batchRecordsCount,
  hasValidCrc,
  RecordCursor,
  replaceRecords,
} from "../../../wire/batch.ts";
import { isErasureBatch } from "../../../wire/erasure_markers.ts";
import { isRedrivenBatch } from "../../../wire/redriven_jobs.ts";
import {
  compressRecords,
  decompressRecords,
  fastLevelOf,
  freeOutput,
  largeRecordsBytesMin,
} from "../../validation/compression.ts";
import { ChunkFailure } from "./chunk_format.ts";
import { KeyMap, keyMapCapacity } from "./key_map.ts";

type PassOptions = Extract<CleanerTask, { kind: "begin-pass" }>;

interface RetainedBatch {
  readonly batch: Uint8Array;
  readonly isReadable: boolean;
}

interface CollectedKeys {
  readonly count: number;
  readonly restAt: number | null;
}

const noKeys: CollectedKeys = { count: 0, restAt: null };

/** Takes 4 MiB. The keys at later offsets are looked up in the map. */
const supersededOffsetsMax = 2 ** 25;

/** Takes 30 KB. A pass makes progress however little memory it gets. */
const firstBatchKeysMin = 1024;

/** More survivors than this get a fast level, because all passes share a thread. */
const slowLevelBytesMax = 4 * 1024 * 1024;

/** Start, end and offset delta of each key in the batch being mapped. All passes share it. */
let batchKeys = new Int32Array(0);
/** The records that remain of the batch being filtered. */
let survivorBytes = new Uint8Array(0);

/** Frees the buffers that all passes share. */
export function releaseFilterBuffers(): void {
  batchKeys = new Int32Array(0);
  survivorBytes = new Uint8Array(0);
}

export class RecordFilter {
  /** The first offset that is not mapped, if the map filled up inside its first batch. */
  fullAt: number | null = null;
  /** The range of the mapped tombstones and control batches. */
  readonly tombstones = { start: Infinity, end: 0 };
  readonly #options: PassOptions;
  readonly #recordsBytesMax: number;
  /** By producer id, in offset order. One producer's transactions do not overlap. */
  readonly #aborted: ReadonlyMap<number, readonly AbortedRange[]>;
  #expiredBelow: number;
  #keys: KeyMap | null = null;
  /** Offsets that `map` saw being superseded. `filter` removes them without hashing their keys again. */
  #superseded: OffsetSet | null = null;
  /** The offset deltas of the first and last tombstone in the batch being mapped, or -1. */
  #batchTombstones = { first: -1, last: -1 };

  constructor(options: PassOptions, recordsBytesMax: number) {
    this.#recordsBytesMax = recordsBytesMax;
    this.#options = options;
    this.#expiredBelow = options.expiredBelow;
    const aborted = options.aborted.toSorted((a, b) => a.firstOffset - b.firstOffset);
    this.#aborted = Map.groupBy(aborted, (range) => range.producerId);
  }

  /**
   * Maps the keys of the next batch. Returns "full", and maps none, if they might not all fit. Of the
   * first batch it maps as many as fit, or the partition could never be cleaned beyond it.
   */
  map(batch: Uint8Array): "mapped" | "unreadable" | "full" {
    if (this.fullAt !== null) return "full";
    const header = verifiedHeader(batch);
    const base = batchBaseOffset(header, 0);
    if (this.#options.mapsMarkersOnly === true && !isErasureBatch(header, 0)) return "mapped";
    if (isControl(header)) this.#addTombstones(base, base);
    if (isControl(header) || this.#isAborted(header)) return "mapped";
    // Consumer groups and other queues pass over the copy of a dead job, so they need its original (ADR 437).
    if (isRedrivenBatch(header, 0)) return "mapped";
    const records = decompressRecords(batch, this.#recordsBytesMax);
    if (typeof records === "string") return "unreadable";
    const { mapFrom, recordsMax, mapBytesMax } = this.#options;
    const capacity = Math.min(recordsMax, keyMapCapacity(mapBytesMax));
    const countMax = Math.max(capacity, firstBatchKeysMin);
    const { count, restAt } = this.#collectKeys(new RecordCursor(batch, records), header, countMax);
    if (restAt !== null && this.#keys !== null) return "full";
    this.fullAt = restAt;
    this.#keys ??= new KeyMap(Math.max(count, capacity));
    if (!this.#keys.reserve(count)) return "full";
    const { first, last } = this.#batchTombstones;
    if (count > 0 && first >= 0) this.#addTombstones(base + first, base + last);
    this.#superseded ??= new OffsetSet(
      Math.max(base, mapFrom),
      Math.min(recordsMax, supersededOffsetsMax),
    );
    const found = batchKeys;
    for (let at = 0; at < 3 * count; at += 3) {
      const offset = base + i32At(found, at + 2);
      this.#superseded.add(this.#keys.set(records, i32At(found, at), i32At(found, at + 1), offset));
    }
    freeOutput(records, batch);
    return "mapped";
  }

  #addTombstones(first: number, last: number): void {
    this.tombstones.start = Math.min(this.tombstones.start, first);
    this.tombstones.end = last + 1;
  }

  /**
   * Collects up to `countMax` keys from `mapFrom` on. `restAt` is the offset of the next one. A
   * malformed batch has no keys, because it must supersede nothing.
   */
  #collectKeys(cursor: RecordCursor, header: DataView, countMax: number): CollectedKeys {
    const base = batchBaseOffset(header, 0);
    const deltaMin = this.#options.mapFrom - base;
    const deltaMax = batchLastOffsetDelta(header, 0);
    const tombstones = { first: -1, last: -1 };
    this.#batchTombstones = tombstones;
    let at = 0;
    let restAt: number | null = null;
    for (let previous = -1; cursor.next(); previous = cursor.offsetDelta) {
      if (cursor.offsetDelta <= previous || cursor.offsetDelta > deltaMax) return noKeys;
      if (!cursor.hasKey || cursor.offsetDelta < deltaMin) continue;
      if (at === 3 * countMax) {
        restAt ??= base + cursor.offsetDelta;
        continue;
      }
      if (!cursor.hasValue) {
        if (tombstones.first < 0) tombstones.first = cursor.offsetDelta;
        tombstones.last = cursor.offsetDelta;
      }
      if (at + 3 > batchKeys.length) batchKeys = ensureCapacity(batchKeys, at + 3);
      batchKeys[at] = cursor.keyStart;
      batchKeys[at + 1] = cursor.keyEnd;
      batchKeys[at + 2] = cursor.offsetDelta;
      at += 3;
    }
    return cursor.isMalformed ? noKeys : { count: at / 3, restAt };
  }

  /** Returns what remains of a batch: the same array if that is all of it, and null if nothing. */
  filter(batch: Uint8Array): RetainedBatch | null {
    const header = verifiedHeader(batch);
    const base = batchBaseOffset(header, 0);
    if (isControl(header)) return base < this.#expiredBelow ? null : { batch, isReadable: true };
    if (this.#isAborted(header)) return null;
    if (this.#options.mapsMarkersOnly === true && base >= this.tombstones.end)
      return batchRecordsCount(header, 0) === 0 ? null : { batch, isReadable: true };
    if (this.#superseded?.hasAll(base, batchEndOffset(header, 0))) return null;
    const records = decompressRecords(batch, this.#recordsBytesMax);
    const retained = typeof records === "string" ? records : this.#filterCopy(batch, records);
    if (typeof retained !== "string") return retained;
    // The batch may hold a value that a later tombstone deletes.
    this.#expiredBelow = Math.min(this.#expiredBelow, base);
    return { batch, isReadable: false };
  }

  /** Survivors move to the front of a copy of the records, which needs no view per record. */
  #filterCopy(batch: Uint8Array, records: Uint8Array): RetainedBatch | null | "malformed" {
    // A client can keep `survivorBytes` allocated with other passes, so large records do not use it.
    if (records.length <= largeRecordsBytesMin) {
      survivorBytes = ensureCapacity(survivorBytes, records.length);
      survivorBytes.set(records);
      const copy = survivorBytes.subarray(0, records.length);
      freeOutput(records, batch);
      return this.#filterRecords(batch, copy);
    }
    const copy = records.buffer === batch.buffer ? new Uint8Array(records) : records;
    const retained = this.#filterRecords(batch, copy);
    freeOutput(copy, batch);
    return retained;
  }

  /** Overwrites `records`. */
  #filterRecords(batch: Uint8Array, records: Uint8Array): RetainedBatch | null | "malformed" {
    const header = viewOf(batch);
    const base = batchBaseOffset(header, 0);
    const deltaMax = batchLastOffsetDelta(header, 0);
    const cursor = new RecordCursor(batch, records);
    const fields = { count: 0, lastOffsetDelta: 0, maxTimestamp: -1 };
    let size = 0;
    for (let start = 0, previous = -1; cursor.next(); start = cursor.end) {
      if (cursor.offsetDelta <= previous || cursor.offsetDelta > deltaMax) return "malformed";
      previous = cursor.offsetDelta;
      const offset = base + cursor.offsetDelta;
      if (this.#superseded?.has(offset)) continue;
      if (cursor.hasKey) {
        const latest = this.#keys?.get(records, cursor.keyStart, cursor.keyEnd) ?? -1;
        if (latest > offset || (!cursor.hasValue && offset < this.#expiredBelow)) continue;
      }
      if (size < start) records.copyWithin(size, start, cursor.end);
      size += cursor.end - start;
      fields.count += 1;
      fields.lastOffsetDelta = cursor.offsetDelta;
      fields.maxTimestamp = Math.max(fields.maxTimestamp, cursor.timestamp);
    }
    if (cursor.isMalformed || !Number.isSafeInteger(fields.maxTimestamp)) return "malformed";
    if (fields.count === 0) return null;
    if (fields.count === cursor.count) return { batch, isReadable: true };
    const survivors = records.subarray(0, size);
    const { section, codec } = this.#compress(survivors, batchCodec(batch));
    // Only a stored batch that exceeds today's limits can have so many survivors.
    if (batchHeaderBytes + section.length > batchBytesMax)
      throw new ChunkFailure(
        "failed",
        `the batch at offset ${base} would exceed ${batchBytesMax} bytes when it is compressed again; remove it with "pyralog topic trim"`,
      );
    const rebuilt = replaceRecords(batch, section, codec, { ...fields, checksum: nativeCrc32c });
    freeOutput(section, survivors);
    if (codec !== Codec.none) verifyRoundTrip(rebuilt, survivors);
    return { batch: rebuilt, isReadable: true };
  }

  /**
   * The producer may have compressed far better, so a batch can grow. A large one never exceeds the
   * size of its records, which Produce limits to what a node can store and serve. Keeping the original
   * batch instead would be unsafe:
   *
   * 1. This pass keeps a value, although a later tombstone supersedes it.
   * 2. The next pass does not map that tombstone again, and finds nothing to remove from the batch.
   * 3. The tombstone expires, and the value is visible again.
   */
  #compress(survivors: Uint8Array, codec: number): { section: Uint8Array; codec: number } {
    const size = survivors.length;
    const level = levelOf(codec, elementAt(this.#options.compressionLevels, codec), size);
    const section = compressRecords(survivors, codec, level);
    if (section.length <= Math.max(size, slowLevelBytesMax)) return { section, codec };
    return { section: survivors, codec: Codec.none };
  }

  #isAborted(header: DataView): boolean {
    if ((batchAttributes(header, 0) & Attribute.transactional) === 0) return false;
    const ranges = this.#aborted.get(batchProducerId(header, 0)) ?? [];
    const base = batchBaseOffset(header, 0);
    const next = ranges[countLeading(ranges.length, (i) => elementAt(ranges, i).lastOffset < base)];
    return next !== undefined && next.firstOffset <= base;
  }
}

/** A bitmap of `count` offsets from `start`. It ignores all others. */
class OffsetSet {
  readonly #start: number;
  readonly #count: number;
  readonly #bits: Uint8Array;

  constructor(start: number, count: number) {
    this.#start = start;
    this.#count = count;
    this.#bits = new Uint8Array(Math.ceil(count / 8));
  }

  add(offset: number): void {
    const bit = offset - this.#start;
    if (bit >= 0 && bit < this.#count)
      this.#bits[bit >> 3] = u8At(this.#bits, bit >> 3) | (1 << (bit & 7));
  }

  has(offset: number): boolean {
    const bit = offset - this.#start;
    return bit >= 0 && bit < this.#count && (u8At(this.#bits, bit >> 3) & (1 << (bit & 7))) !== 0;
  }

  hasAll(start: number, end: number): boolean {
    for (let offset = start; offset < end; offset += 1) if (!this.has(offset)) return false;
    return true;
  }
}

/** The level for `size` bytes of survivors. zstd's negative levels hardly compress some input. */
function levelOf(codec: number, configured: number, size: number): number {
  const level = codec === Codec.zstd && configured < 0 ? 1 : configured;
  return size <= slowLevelBytesMax ? level : fastLevelOf(codec, level);
}

function isControl(header: DataView): boolean {
  return (batchAttributes(header, 0) & Attribute.control) !== 0;
}

/** Rewriting a corrupt batch would give it a valid CRC and replace the intact replicas. */
function verifiedHeader(batch: Uint8Array): DataView {
  const header = viewOf(batch);
  if (hasValidCrc(batch, header, nativeCrc32c)) return header;
  throw new ChunkFailure(
    "corrupt",
    `the batch at offset ${batchBaseOffset(header, 0)} fails its CRC`,
  );
}

/** The output replaces the input on every replica, so a compressor bug would be unrecoverable. */
function verifyRoundTrip(batch: Uint8Array, records: Uint8Array): void {
  const restored = decompressRecords(batch, decompressedBatchBytesMax);
  if (typeof restored === "string" || Buffer.compare(restored, records) !== 0)
    throw new ChunkFailure(
      "failed",
      "a compressed batch does not match its input; report this bug",
    );
  freeOutput(restored, batch);
}
