// Leaves out of a share fetch's response the records that it has not acquired (README.md). Otherwise a worker
// that takes one job at a time would get a batch of thousands for each. A trimmed batch keeps its offsets,
// like a compacted one, so every client can read it.

import { concatBytes, elementAt, viewOf } from "../../../../base/arrays.ts";
import { Codec } from "../../../../contracts/log/batch_summary.ts";
import {
  batchBaseOffset,
  batchCodec,
  batchEndOffset,
  batchesOf,
  batchHeaderBytes,
  batchRecordsCount,
  RecordCursor,
  replaceRecords,
} from "../../../../wire/batch.ts";
import type { AcquiredRange } from "../selector.ts";

/** Smaller responses cost less to send than to trim. */
const trimBytesMin = 8 * 1024;
const keptFractionMax = 0.25;
/** These bound the time to walk through one partition's records, and to checksum those that are kept. */
const walkedRecordsMax = 32_768;
const keptBytesMax = 256 * 1024;

/** Whether a delivery of `count` records is so small a part of a compressed batch that it should be expanded. */
export function isWorthExpanding(batch: Uint8Array, count: number): boolean {
  if (batchCodec(batch) === Codec.none || batch.byteLength < trimBytesMin) return false;
  return count <= keptFractionMax * batchRecordsCount(viewOf(batch), 0);
}

/** `records` runs from the first to the last batch with an offset in `ranges`, which are ascending. */
export function withoutUnacquired(
  records: Uint8Array,
  ranges: readonly AcquiredRange[],
): Uint8Array {
  if (records.byteLength < trimBytesMin) return records;
  const view = viewOf(records);
  const acquiredCount = ranges.reduce(
    (sum, each) => sum + each.lastOffset + 1 - each.firstOffset,
    0,
  );
  const batches = [...batchesOf(records)];
  const lastAt = records.byteLength - elementAt(batches, batches.length - 1).byteLength;
  const share = acquiredCount / (batchEndOffset(view, lastAt) - batchBaseOffset(view, 0));
  if (share > keptFractionMax || share * records.byteLength > keptBytesMax) return records;
  const kept: Uint8Array[] = [];
  let index = 0;
  let walkedCount = 0;
  for (const batch of batches) {
    const header = viewOf(batch);
    while (elementAt(ranges, index).lastOffset < batchBaseOffset(header, 0)) index += 1;
    if (elementAt(ranges, index).firstOffset >= batchEndOffset(header, 0)) continue;
    walkedCount += batchRecordsCount(header, 0);
    const canTrim = batchCodec(batch) === Codec.none && walkedCount <= walkedRecordsMax;
    kept.push(canTrim ? trimBatch(batch, ranges, index, keptBytesMax) : batch);
  }
  return kept.length === 1 ? elementAt(kept, 0) : concatBytes(kept);
}

/** For an uncompressed batch. The ranges before `firstIndex` end before it. It stays whole above `bytesMax`. */
export function trimBatch(
  batch: Uint8Array,
  ranges: readonly AcquiredRange[],
  firstIndex: number,
  bytesMax: number,
) {
  const section = batch.subarray(batchHeaderBytes);
  const cursor = new RecordCursor(batch, section, { skipsHeaders: true });
  const base = batchBaseOffset(viewOf(batch), 0);
  const parts: Uint8Array[] = [];
  let index = firstIndex;
  let keptBytes = 0;
  for (let start = 0; index < ranges.length && cursor.next(); start = cursor.end) {
    const offset = base + cursor.offsetDelta;
    while (index < ranges.length && elementAt(ranges, index).lastOffset < offset) index += 1;
    if (index === ranges.length || offset < elementAt(ranges, index).firstOffset) continue;
    parts.push(section.subarray(start, cursor.end));
    keptBytes += cursor.end - start;
  }
  if (cursor.isMalformed || parts.length === 0 || keptBytes > bytesMax) return batch;
  return replaceRecords(batch, parts, Codec.none, { count: parts.length });
}
