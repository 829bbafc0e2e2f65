// The records of one HTTP or RPC response. They stay in uncompressed batches until they are rendered,
// so that another thread can render them.

import { elementAt } from "../../base/arrays.ts";
import { assert } from "../../base/assert.ts";
import { gatewayElementBytes } from "../../limits/limits.ts";
import { readBatch, type StoredRecord } from "../../wire/records.ts";
import { isRejected } from "../../wire/rejection.ts";

/** By partition: what the receipts of its records start with, and their delivery counts by offset. */
export type Receipts = Map<
  number,
  { readonly prefix: string; readonly counts: Map<number, number> }
>;

export type PageRecord = readonly [partition: number, record: StoredRecord];

export class Page {
  /** Null for a page that stays empty. */
  readonly topic: string | null;
  readonly batches: Uint8Array[] = [];
  /** The partition of each batch. */
  readonly partitions: number[] = [];
  count = 0;
  headerCount = 0;
  size = 0;

  constructor(topic: string | null = null) {
    this.topic = topic;
  }

  add(partition: number, part: { batch: Uint8Array; count: number; headerCount: number }): void {
    this.batches.push(part.batch);
    this.partitions.push(partition);
    this.count += part.count;
    this.headerCount += part.headerCount;
    this.size += part.batch.length;
  }
}

/** Builds an object for each record. */
export function recordsOf(page: Pick<Page, "batches" | "partitions">): PageRecord[] {
  return page.batches.flatMap((batch, i) => {
    const records = readBatch(batch);
    assert(!isRejected(records), "a poll has checked the records of a page");
    return records.map((record): PageRecord => [elementAt(page.partitions, i), record]);
  });
}

/**
 * Returns a `recordsOf` for a request that keeps the records of one page at a time while it waits. The
 * request is charged for its largest page, and fails like `Session.retain`.
 */
export function chargedRecordsOf(session: {
  retain(bytes: number): void;
}): (page: Page) => PageRecord[] {
  let retainedBytes = 0;
  return (page) => {
    const bytes = gatewayElementBytes * (page.count + page.headerCount) + page.size;
    if (bytes > retainedBytes) session.retain(bytes - retainedBytes);
    retainedBytes = Math.max(retainedBytes, bytes);
    return recordsOf(page);
  };
}

/** Formats positions as `partition:offset,...`, as used by `from` and event IDs. */
export function formatPositions(positions: ReadonlyMap<number, number>): string {
  let text = "";
  for (const [partition, at] of positions) text += `${text === "" ? "" : ","}${partition}:${at}`;
  return text;
}
