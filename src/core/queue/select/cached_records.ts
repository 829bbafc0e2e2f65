// The records of the selectors that store their locks: how a scan sees them, their copies in a cache, and
// the response that is built from those.

import { concatBytes, elementAt } from "../../../base/arrays.ts";
import { Codec } from "../../../contracts/log/batch_summary.ts";
import { replaceRecords } from "../../../wire/batch.ts";
import type { Acquired } from "../attempt.ts";
import { type AcquiredRange, addAcquired } from "./selector.ts";
import type { Acquisition } from "./supplier.ts";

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
  /** Whether the current record comes from the topic's delay topic. */
  readonly isDue?: boolean;
  /** Whether the current record is the copy of a dead job. */
  readonly isRedriven?: boolean;
  /** How many of the offsets [from, to) are in batches that are not delivered, such as markers. */
  countIgnored?(from: number, to: number): number;
  /** A view of the record's headers, from their count on. They are not validated. */
  headers?(): Uint8Array;
  copy(): CachedRecord;
  next(): void;
}

/** Each batch keeps its offsets and has only the locked records, like a compacted one. */
export function acquisitionOf(
  locked: readonly { readonly record: CachedRecord; readonly lock: Acquired }[],
): Acquisition {
  const ranges: AcquiredRange[] = [];
  const groups: CachedRecord[][] = [];
  for (const { record, lock } of locked) {
    addAcquired(ranges, record.offset, record.offset + 1, lock);
    const group = groups.at(-1);
    if (group?.[0]?.baseOffset === record.baseOffset) group.push(record);
    else groups.push([record]);
  }
  const batches = groups.map((group) => {
    const { header, bytes, isWhole } = elementAt(group, 0);
    const section = group.map((each) => each.bytes);
    return isWhole ? bytes : replaceRecords(header, section, Codec.none, { count: group.length });
  });
  return { records: batches.length === 1 ? elementAt(batches, 0) : concatBytes(batches), ranges };
}
