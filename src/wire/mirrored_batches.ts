// Converts the batches that a mirror fetches into those that it appends at the same offsets (ADR 89).
//
//   source        0-4 data   5 marker   6-8 aborted   9 marker   10-11 data   (12-19 compacted)
//   destination   0-4 data   5 marker   6-8 empty     9 marker   10-11 data   12-19 empty
//
// A log has no gaps, so an empty batch spans the unused offsets. A marker loses its producer and ends
// no transaction (ADR 89). Of a batch with records only the header changes, and its CRC is derived
// from the source's. The destination's CRC check therefore also detects corruption on the way.

import { concatBytes, viewOf } from "../base/arrays.ts";
import { Attribute, BatchSummary } from "../contracts/log/batch_summary.ts";
import {
  batchAttributes,
  batchBaseOffset,
  batchBytes,
  batchCrc,
  batchEndOffset,
  batchesOf,
  batchHeaderBytes,
  batchLeaderEpoch,
  batchMagic,
  batchMagicOf,
  batchMaxTimestamp,
  batchRecordsCount,
  hasProducer,
  hasValidCrc,
  stampBatch,
} from "./batch.ts";
import { crc32c, updateCrc32c } from "./crc32c.ts";
import { BatchFilter, buildMarker, markerBatchBytes, readMarker } from "./markers.ts";
import { buildEmptyBatch } from "./records.ts";

/**
 * In place of the leader epoch of a produced batch, "MIRR" negated. Such a batch is appended only at
 * its own base offset, and only to a mirrored topic.
 */
const mirroredEpoch = -0x4d495252;

export function isMirroredBatch(summaries: Float64Array, at: number): boolean {
  return summaries[at + BatchSummary.partitionLeaderEpoch] === mirroredEpoch;
}

export const offsetsPerBatchMax = 2 ** 31 - 1;
/** Bounds the empty batches of one conversion. A larger gap takes several. */
const gapOffsetsMax = 1024 * offsetsPerBatchMax;

export interface Conversion {
  /** They cover the offsets from the requested position to `end`, without gaps. */
  readonly batches: readonly Uint8Array[];
  readonly end: number;
  /** The source's leader epoch of the last batch, or -1. */
  readonly epoch: number;
  /** Why the batch at `end` cannot be mirrored, or null. */
  readonly error: string | null;
}

/**
 * `fetched` is a read_committed Fetch response for `position`, and may end inside a batch. Its records
 * are modified in place.
 */
export function convertBatches(
  fetched: {
    readonly records: Uint8Array;
    readonly abortedTransactions: ConstructorParameters<typeof BatchFilter>[0];
  },
  position: number,
): Conversion {
  const { records } = fetched;
  const view = viewOf(records);
  const filter = new BatchFilter(fetched.abortedTransactions);
  const batches: Uint8Array[] = [];
  let end = position;
  let epoch = -1;
  let error: string | null = null;
  let covered = position;
  for (let at = 0; at + 16 < records.length; at += batchBytes(view, at)) {
    const batch = records.subarray(at, at + batchBytes(view, at));
    if (batchMagicOf(view, at) !== batchMagic)
      error = "has a message format older than Kafka 0.11, which cannot be mirrored";
    else if (batchBytes(view, at) < batchHeaderBytes) error = "is corrupt in the source";
    if (error !== null || batch.length < batchBytes(view, at)) break;
    const base = batchBaseOffset(view, at);
    const next = batchEndOffset(view, at);
    const hasRecords = filter.accept(view, at) && batchRecordsCount(view, at) > 0;
    // The destination never sees the other batches, so it cannot check them.
    if (!(next > base) || (!hasRecords && !hasValidCrc(batch, viewOf(batch), crc32c)))
      error = "is corrupt in the source";
    else if (hasRecords && base < end)
      error = "is inside a batch of the source, which has diverged";
    if (error !== null) break;
    if (next - position > gapOffsetsMax + offsetsPerBatchMax) {
      end = Math.max(end, position + gapOffsetsMax);
      break;
    }
    const isMarker = (batchAttributes(view, at) & Attribute.control) !== 0 && base >= end;
    [end, epoch] = [Math.max(end, next), batchLeaderEpoch(view, at)];
    if (hasRecords) batches.push(...buildGap(covered, base), rewriteHeader(batch));
    else if (isMarker) batches.push(...buildMarkedGap(covered, next, batchMaxTimestamp(view, at)));
    else continue;
    covered = next;
  }
  batches.push(...buildGap(covered, end));
  return { batches, end, epoch, error: error && `offset ${end} ${error}` };
}

/** Returns empty batches for the offsets [from, to), or for as many as one conversion covers. */
export function buildGap(from: number, to: number): Uint8Array[] {
  const batches: Uint8Array[] = [];
  for (let base = from; base < Math.min(to, from + 2 * gapOffsetsMax); base += offsetsPerBatchMax)
    batches.push(buildEmptyBatch(base, mirroredEpoch, Math.min(to - base, offsetsPerBatchMax)));
  return batches;
}

/** Like `buildGap`, but ends in a marker: librdkafka's position does not advance over an empty batch. */
export function buildMarkedGap(from: number, to: number, timestamp: number): Uint8Array[] {
  const fields = { producerId: -1, producerEpoch: -1, coordinatorEpoch: 0, isCommit: true };
  const marker = buildMarker(
    fields,
    Number.isSafeInteger(timestamp) ? Math.max(-1, timestamp) : -1,
  );
  stampBatch(viewOf(marker), 0, to - 1, mirroredEpoch);
  return [...buildGap(from, to - 1), rewriteHeader(marker)];
}

/** Replaces the markers without a producer by empty batches. Returns `records` if there are none. */
export function hideMirroredMarkers(records: Uint8Array): Uint8Array {
  const isMarker = (batch: Uint8Array) =>
    batch.length === markerBatchBytes && !hasProducer(batch) && readMarker(batch, 0) !== null;
  if (!batchesOf(records).some(isMarker)) return records;
  const emptied = (view: DataView) =>
    buildEmptyBatch(batchBaseOffset(view, 0), batchLeaderEpoch(view, 0));
  return concatBytes(
    Array.from(batchesOf(records), (each) => (isMarker(each) ? emptied(viewOf(each)) : each)),
  );
}

/** The base offset, the timestamps, and the records with their count. */
const comparedRanges = [
  [0, 8],
  [27, 43],
  [57, Infinity],
] as const;

/** Whether two batches have the same records, in the bytes that `rewriteHeader` keeps. */
export function hasSameRecords(a: Uint8Array, b: Uint8Array): boolean {
  const isSame = ([start, end]: readonly [number, number]): boolean =>
    Buffer.compare(a.subarray(start, end), b.subarray(start, end)) === 0;
  const attributes = batchAttributes(viewOf(a), 0) ^ batchAttributes(viewOf(b), 0);
  return (attributes & ~Attribute.transactional) === 0 && comparedRanges.every(isSame);
}

/** Passes what `hasSameRecords` compares to `hasher`. */
export function hashRecords(
  hasher: { update(bytes: Uint8Array): unknown },
  batch: Uint8Array,
): void {
  const attributes = batchAttributes(viewOf(batch), 0) & ~Attribute.transactional;
  hasher.update(new Uint8Array(Uint32Array.of(attributes, batch.length).buffer));
  for (const [start, end] of comparedRanges) hasher.update(batch.subarray(start, end));
}

/** Removes the producer and its transaction. */
function rewriteHeader(batch: Uint8Array): Uint8Array {
  const view = viewOf(batch);
  const base = batchBaseOffset(view, 0);
  const before = crc32c(batch, 21, batchHeaderBytes);
  stampBatch(view, 0, base, mirroredEpoch);
  view.setUint16(21, batchAttributes(view, 0) & ~Attribute.transactional);
  batch.fill(0xff, 43, 57); // Producer ID, epoch and sequence.
  const after = crc32c(batch, 21, batchHeaderBytes);
  view.setUint32(
    17,
    updateCrc32c(batchCrc(view, 0), before, after, batch.length - batchHeaderBytes),
  );
  return batch;
}
