// The records that an ordered group has read ahead for its keys, and what it knows of the others.
//
// A key's backlog is not kept, so the key reads the log again when it goes on. Two things keep that cheap:
//
// - A cursor remembers the long *gaps* between its records, and its reads skip them.
// - When one key recovers, an outage may be over, and the other keys will follow. A *sweep* reads the log
//   once for all keys whose retry is due soon, as far as the cache has room.
//
// Invariant: `cached` has every record of the key from its first element up to `readTo`.

import { countLeading, dropFirst, elementAt } from "../../../../base/arrays.ts";
import { assert } from "../../../../base/assert.ts";
import { hasFailed } from "../../attempt.ts";
import type { CachedRecord } from "../cached_records.ts";
import type { KeyCursor } from "./key_cursor.ts";

/** The objects of a cached record. */
const cachedRecordBytes = 160;
/** The most that one key caches, and that the active keys together read ahead. */
const keyBytesMax = 512 * 1024;
const readAheadBytesMax = 4 * 1024 * 1024;
/** A gap takes 16 bytes. A shorter one is not remembered, and neither are more than `gapsMax`. */
const gapOffsetsMin = 16;
const gapsMax = 200_000;

export class KeyCache {
  /** The memory of the cached records. Only heads can raise it above `bytesMax`, which the caller sets. */
  bytes = 0;
  bytesMax = Infinity;
  gapCount = 0;
  /** The keys that the sweep has yet to read to their ends. */
  readonly swept = new Set<KeyCursor>();
  /** A moving average of the records that were scanned. */
  #recordBytes = cachedRecordBytes;

  /** Whether the key may cache a record that is not its available head. */
  hasRoom(key: KeyCursor, size: number, activeCount: number): boolean {
    const bytes = size + cachedRecordBytes;
    if (this.bytes + bytes > this.bytesMax || key.cachedBytes + bytes > keyBytesMax) return false;
    if (this.swept.size > 0 && this.swept.has(key)) return true;
    // A key that has failed is likely to fail again.
    const allowance = Math.min(readAheadBytesMax, this.bytesMax / 2) / activeCount;
    return !hasFailed(key.attempt) && key.cachedBytes + bytes <= allowance;
  }

  add(key: KeyCursor, record: CachedRecord): void {
    assert(record.offset >= key.readTo, "a key's records are cached in order");
    key.cached.push(record);
    this.skipTo(key, record.offset + 1);
    this.#charge(key, record.bytes.length + cachedRecordBytes);
  }

  takeHead(key: KeyCursor): CachedRecord {
    const record = elementAt(key.cached, 0);
    assert(record.offset === key.offset, "only the head is delivered");
    dropFirst(key.cached, 1);
    this.#charge(key, -record.bytes.length - cachedRecordBytes);
    return record;
  }

  restoreHead(key: KeyCursor, record: CachedRecord): void {
    assert(record.offset === key.offset, "only the head was taken");
    key.cached.unshift(record);
    this.#charge(key, record.bytes.length + cachedRecordBytes);
  }

  evict(key: KeyCursor): void {
    if (key.cached.length > 0) key.cached = [];
    const { kind } = key.attempt;
    key.readTo = key.offset;
    if (kind === "acquired" || kind === "archiving") this.skipTo(key, key.offset + 1);
    this.#charge(key, -key.cachedBytes);
    this.swept.delete(key);
  }

  /** The key has no record between `readTo` and `offset`. Moves `readTo` there, and past a gap. */
  skipTo(key: KeyCursor, offset: number): void {
    const { gaps } = key;
    const from = Math.max(key.readTo, offset);
    const index = gaps === null ? 0 : countLeading(gaps.length, (i) => elementAt(gaps, i) < from);
    key.readTo = gaps !== null && index % 2 === 1 ? elementAt(gaps, index) : from;
  }

  /** The scan has found the key's next record. Call this before raising its `last`. */
  onScanned(key: KeyCursor, offset: number, size: number): void {
    this.#recordBytes += (size + cachedRecordBytes - this.#recordBytes) / 16;
    if (key.readTo > key.last) key.readTo = offset;
    if (offset - key.last < gapOffsetsMin || this.gapCount >= gapsMax) return;
    (key.gaps ??= []).push(key.last, offset);
    this.gapCount += 1;
  }

  /** Forgets the key's gaps that end at or before `offset`. */
  forgetGaps({ gaps }: KeyCursor, offset: number): void {
    if (gaps === null) return;
    let count = 0;
    while (2 * count < gaps.length && elementAt(gaps, 2 * count + 1) <= offset) count += 1;
    if (count > 0) dropFirst(gaps, 2 * count);
    this.gapCount -= count;
  }

  /** A sweep starts only with most of the cache free, so that each pass over the log serves many keys. */
  get canSweep(): boolean {
    return this.swept.size === 0 && this.bytes <= this.bytesMax / 4;
  }

  /** Takes the first of the keys, as many as are likely to fit. */
  startSweep(keys: Iterable<KeyCursor>): void {
    let room = (3 / 4) * this.bytesMax - this.bytes;
    for (const key of keys) {
      if (key.readTo > key.last) continue;
      room -= Math.min(keyBytesMax, key.count * this.#recordBytes);
      if (room < 0) return;
      this.swept.add(key);
    }
  }

  #charge(key: KeyCursor, bytes: number): void {
    key.cachedBytes += bytes;
    this.bytes += bytes;
    assert(key.cachedBytes >= 0, "a record leaves the cache once");
  }
}
