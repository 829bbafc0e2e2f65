// The keys of an ordered group that have unfinished records: one cursor for each.

import { type Attempt, undelivered } from "../../attempt.ts";
import type { CachedRecord, KeyPage } from "../cached_records.ts";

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
