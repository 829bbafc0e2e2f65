// The records of a tracked queue's jobs that are likely to start soon, by offset.

import type { CachedRecord } from "../cached_records.ts";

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
