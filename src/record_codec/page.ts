// The records of one HTTP or RPC response, as views of the batches that they were fetched in.

import { freeBuffer } from "../base/arrays.ts";
import { assert } from "../base/assert.ts";
import { batchHeaderBytes, RecordCursor } from "../wire/batch.ts";
import { recordAt, type StoredRecord } from "../wire/records.ts";

/** By partition: what the receipts of its records start with, and their delivery counts by offset. */
export type Receipts = Map<
  number,
  { readonly prefix: string; readonly counts: Map<number, number> }
>;

export type PageRecord = readonly [partition: number, record: StoredRecord];

/** Consecutive records of one batch. */
export interface PagePart {
  readonly partition: number;
  /** Begins with the header of the batch. */
  readonly batch: Uint8Array;
  /** Uncompressed, and known to be `count` valid records. */
  readonly records: Uint8Array;
  readonly count: number;
}

export class Page {
  parts: PagePart[] = [];
  count = 0;
  headerCount = 0;
  size = 0;
  /** The page has one key's records from several partitions, whose order is unknown. */
  isUnordered = false;
  /** Fetched batches that no other page has views of. */
  fetched: readonly Uint8Array[] = [];

  /** Frees `fetched`, after which the page must not be used. A new buffer would cost page faults. */
  free(): void {
    // A view of a larger buffer is part of another node's response.
    for (const each of this.fetched) if (each.length === each.buffer.byteLength) freeBuffer(each);
  }

  /** By default, the part is a whole uncompressed batch. */
  add(
    partition: number,
    part: { batch: Uint8Array; records?: Uint8Array; count: number; headerCount: number },
  ): void {
    const { batch, records = batch.subarray(batchHeaderBytes), count } = part;
    this.parts.push({ partition, batch, records, count });
    this.count += count;
    this.headerCount += part.headerCount;
    this.size += batchHeaderBytes + records.length;
  }

  /** Adds the records of another page, without copying them. */
  append(other: Page): void {
    for (const part of other.parts) this.parts.push(part);
    this.count += other.count;
    this.headerCount += other.headerCount;
    this.size += other.size;
  }

  /** Returns views of the records for which `isWanted` is true. */
  filter(isWanted: (partition: number, offset: number) => boolean): Page {
    const page = new Page();
    divide(this, (cursor, { partition }) => (isWanted(partition, cursor.offset) ? page : null));
    return page;
  }

  /** Copies the parts into one new buffer of `size` bytes. A view keeps its whole fetch in memory. */
  copyParts(): PagePart[] {
    const bytes = new Uint8Array(this.size);
    let end = 0;
    const copy = (source: Uint8Array): Uint8Array => {
      bytes.set(source, end);
      end += source.length;
      return bytes.subarray(end - source.length, end);
    };
    return this.parts.map((part) => ({
      ...part,
      batch: copy(part.batch.subarray(0, batchHeaderBytes)),
      records: copy(part.records),
    }));
  }
}

/** Calls `visit` for each record, with a cursor that is at that record of its part. */
export function forEachRecord(
  parts: readonly PagePart[],
  visit: (cursor: RecordCursor, part: PagePart) => void,
): void {
  for (const part of parts) {
    const cursor = new RecordCursor(part.batch, part.records);
    for (let i = 0; i < part.count; i += 1) {
      assert(cursor.next(), "a reader has checked the records of a page");
      visit(cursor, part);
    }
  }
}

/** Adds a view of each record to the page that `targetOf` returns for it, if any. */
function divide(
  { parts }: Page,
  targetOf: (cursor: RecordCursor, part: PagePart) => Page | null,
): void {
  let start = 0;
  forEachRecord(parts, (cursor, part) => {
    const { index, end, headerCount } = cursor;
    const records = part.records.subarray(index === 0 ? 0 : start, end);
    targetOf(cursor, part)?.add(part.partition, { ...part, records, count: 1, headerCount });
    start = end;
  });
}

/** A string that is equal for equal keys, and only for those. */
export function keyTextOf(key: Uint8Array): string {
  return Buffer.from(key.buffer, key.byteOffset, key.length).toString("latin1");
}

/** Returns views of the records that have a key, by `keyTextOf`. */
export function pagesByKey(page: Page): ReadonlyMap<string, Page> {
  const pages = new Map<string, Page>();
  divide(page, ({ hasKey, keyStart, keyEnd }, { records }) => {
    if (!hasKey) return null;
    const key = keyTextOf(records.subarray(keyStart, keyEnd));
    return pages.getOrInsertComputed(key, () => new Page());
  });
  return pages;
}

/** Builds an object for each record. */
export function recordsOf({ parts }: { readonly parts: readonly PagePart[] }): PageRecord[] {
  const all: PageRecord[] = [];
  forEachRecord(parts, (cursor, { partition, records }) => {
    all.push([partition, recordAt(cursor, records)]);
  });
  return all;
}

/** Formats positions as `partition:offset,...`, followed by the `tag` that identifies their topic. */
export function formatPositions(positions: ReadonlyMap<number, number>, tag: string): string {
  let text = "";
  for (const [partition, at] of positions) text += `${text === "" ? "" : ","}${partition}:${at}`;
  return text + tag;
}
