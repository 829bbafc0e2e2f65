// The records of a tracked queue's jobs that are likely to start soon, by offset.

import type { CachedRecord, KeyPage } from "../cached_records.ts";

/** The objects of a cached record. */
const overheadBytes = 200;

export class JobCache {
  bytes = 0;
  /** The caller sets it. One record may exceed it. */
  bytesMax = Infinity;
  /** Oldest first. */
  readonly #records = new Map<number, CachedRecord>();

  get(offset: number): CachedRecord | undefined {
    return this.#records.get(offset);
  }

  /** Whether a record that no fetch needs yet may be added. It must leave room for those that one does. */
  hasRoom(size: number): boolean {
    return this.bytes + JobCache.bytesOf(size) <= this.bytesMax / 2;
  }

  static bytesOf(size: number): number {
    return size + overheadBytes;
  }

  /** Evicts the oldest records if necessary. */
  add(record: CachedRecord): void {
    const bytes = JobCache.bytesOf(record.bytes.length);
    this.delete(record.offset);
    if (this.bytes + bytes > this.bytesMax)
      for (const offset of this.#records.keys()) {
        this.delete(offset);
        if (this.bytes + bytes <= (7 / 8) * this.bytesMax) break;
      }
    this.#records.set(record.offset, record);
    this.bytes += bytes;
  }

  /**
   * Adds the queued jobs of a page that was read for its first one. If keys take turns in `laneCount` lanes, each
   * gets an equal part of the cache. Otherwise `laneCount` is 0.
   */
  fill(page: KeyPage, isQueued: (offset: number) => boolean, laneCount: number): void {
    const keyBytesMax = laneCount > 0 ? this.bytesMax / (2 * laneCount) : Infinity;
    const keyBytes = new Map<number, number>();
    for (
      let room = Math.max(1, this.bytesMax / 4);
      page.offset < page.to && room > 0;
      page.next()
    ) {
      if (this.#records.has(page.offset) || !isQueued(page.offset)) continue;
      const used = keyBytes.get(page.digest) ?? 0;
      const bytes = JobCache.bytesOf(page.size);
      if (used > keyBytesMax || (keyBytes.size > 0 && bytes > room)) continue;
      keyBytes.set(page.digest, used + bytes);
      room -= bytes;
      this.add(page.copy());
    }
  }

  delete(offset: number): void {
    const record = this.#records.get(offset);
    if (record === undefined) return;
    this.#records.delete(offset);
    this.bytes -= JobCache.bytesOf(record.bytes.length);
  }

  clear(): void {
    this.#records.clear();
    this.bytes = 0;
  }
}
