// The keys of an ordered group that have unfinished records: one cursor for each.

import { type Attempt, undelivered } from "../../attempt.ts";

/** A copy of one record, from which a response can be built without a read. */
export interface CachedRecord {
  readonly offset: number;
  /** Of its batch. */
  readonly baseOffset: number;
  readonly header: Uint8Array;
  /** The uncompressed record. If `isWhole`, the batch as it is stored, which is much smaller. */
  readonly bytes: Uint8Array;
  readonly isWhole: boolean;
}

/** Iterates over the records to deliver in the offsets [from, to). */
export interface KeyPage {
  readonly from: number;
  readonly to: number;
  /** Of the current record, or `to` after the last one. */
  readonly offset: number;
  /** Negative if the record has no key. */
  readonly digest: number;
  readonly size: number;
  /** How many of the offsets [from, to) are in batches that are not delivered, such as markers. */
  countIgnored?(from: number, to: number): number;
  /** A view of the record's headers, from their count on. They are not validated. */
  headers?(): Uint8Array;
  copy(): CachedRecord;
  next(): void;
}

/** The key's records from `offset` on are unfinished, and those before it are finished. */
export class KeyCursor {
  /** A record without a key has its own cursor, whose digest is `digestOfOffset`. */
  readonly digest: number;
  /** The key's first unfinished record, its *head*. Until that has been read, a lower bound. */
  offset: number;
  /** The key's last record below the scan offset. */
  last: number;
  /** The key's unfinished records below the scan offset. Too high if the log has lost some. */
  count = 1;
  /** The log has deleted an unknown number of those. */
  wasTrimmed = false;

  /** Of the head. */
  attempt: Attempt = undelivered;
  /** The head has been acquired, even if it was put back, so a worker may acknowledge it. */
  wasAcquired = false;

  /** The key's records below `readTo` that wait for a delivery. Only `KeyCache` changes these fields. */
  cached: CachedRecord[] = [];
  cachedBytes = 0;
  readTo: number;
  /** Ascending pairs of offsets. The key has no record between those of a pair. */
  gaps: number[] | null = null;

  constructor(digest: number, offset: number) {
    this.digest = digest;
    this.offset = this.last = this.readTo = offset;
  }
}

/** The digest of the cursor that the page's current record belongs to. */
export function digestIn(page: KeyPage): number {
  return page.digest < 0 ? digestOfOffset(page.offset) : page.digest;
}

export function digestOfOffset(offset: number): number {
  return -1 - offset;
}
