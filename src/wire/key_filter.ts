// Reduces the batches of a Fetch response to the records of some keys (ADR 246). The result looks like a
// compacted log, so a consumer needs no further rule to keep its position.

import { concatBytes, viewOf } from "../base/arrays.ts";
import { Attribute, Codec } from "../contracts/log/batch_summary.ts";
import {
  batchAttributes,
  batchBaseOffset,
  batchBytes,
  batchCodec,
  batchEndOffset,
  batchHeaderBytes,
  batchLeaderEpoch,
  batchRecordsCount,
  RecordCursor,
  replaceRecords,
} from "./batch.ts";
import { digestOfKey } from "./record_keys.ts";
import { buildEmptyBatch } from "./records.ts";

/** For more keys, a digest costs less than the comparisons. The reader removes what only has the digest. */
const comparedKeysMax = 4;

/** What an index knows: below `to`, the reader needs only records at `offsets`, which are in order. */
export interface KeyHints {
  readonly offsets: readonly number[];
  readonly to: number;
}

export class KeyFilter {
  /** The stored bytes that were examined and left out. */
  skippedBytes = 0;
  readonly #isWanted: (cursor: RecordCursor, records: Uint8Array) => boolean;
  #recordsLeft: number;

  /** Once it has examined `recordsMax` records, the filter leaves all further batches to a later fetch. */
  constructor(keys: readonly Uint8Array[], recordsMax: number) {
    const digests =
      keys.length > comparedKeysMax ? new Set(keys.map((key) => digestOfKey(key))) : null;
    this.#isWanted = (cursor, records) => {
      if (digests !== null)
        return cursor.hasKey && digests.has(digestOfKey(records, cursor.keyStart, cursor.keyEnd));
      for (const key of keys) if (cursor.isKey(key)) return true;
      return false;
    };
    this.#recordsLeft = recordsMax;
  }

  /**
   * Takes the batches of one partition. Markers, compressed batches and malformed ones stay as they are.
   * If the last batch is dropped, an empty one has its last offset.
   */
  apply(batches: Uint8Array, hints?: KeyHints): Uint8Array {
    const view = viewOf(batches);
    const kept: Uint8Array[] = [];
    let at = 0;
    let droppedAt = -1;
    while (at + batchHeaderBytes <= batches.length && this.#recordsLeft > 0) {
      const end = at + batchBytes(view, at);
      if (end > batches.length) break;
      const batch = batches.subarray(at, end);
      const isControl = (batchAttributes(view, at) & Attribute.control) !== 0;
      const isOpaque = isControl || batchCodec(batch) !== Codec.none;
      const reduced = isOpaque ? batch : this.#reduce(batch, hints);
      if (reduced !== null) kept.push(reduced);
      if (!isOpaque) this.#recordsLeft -= batchRecordsCount(view, at);
      this.skippedBytes += batch.length - (reduced?.length ?? 0);
      droppedAt = reduced === null ? at : -1;
      at = end;
    }
    if (droppedAt >= 0)
      kept.push(
        buildEmptyBatch(batchEndOffset(view, droppedAt) - 1, batchLeaderEpoch(view, droppedAt)),
      );
    return concatBytes(kept);
  }

  /** Returns null if no record has one of the keys. */
  #reduce(batch: Uint8Array, hints: KeyHints | undefined): Uint8Array | null {
    const records = batch.subarray(batchHeaderBytes);
    const cursor = new RecordCursor(batch, records, { skipsHeaders: true });
    const matches: Uint8Array[] = [];
    const examineNext = (): boolean => {
      const start = cursor.end;
      if (!cursor.next()) return false;
      if (this.#isWanted(cursor, records)) matches.push(records.subarray(start, cursor.end));
      return true;
    };
    const view = viewOf(batch);
    const end = batchEndOffset(view, 0);
    if (hints === undefined || end > hints.to) while (examineNext());
    else {
      let next: number = batchBaseOffset(view, 0);
      for (const offset of hints.offsets) {
        if (offset < next) continue;
        if (offset >= end) break;
        cursor.skipBelow(offset);
        if (!examineNext()) break;
        // Compaction may have removed the record, and the cursor is then at a later one.
        next = cursor.offset + 1;
      }
    }
    if (cursor.isMalformed) return batch;
    const count = matches.length;
    if (count === 0) return null;
    return count === cursor.count ? batch : replaceRecords(batch, matches, Codec.none, { count });
  }
}
