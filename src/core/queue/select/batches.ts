// Finds the records to deliver in the batches of a read.

import { viewOf } from "../../../base/arrays.ts";
import { type Steps, waitFor } from "../../../base/steps.ts";
import { Attribute } from "../../../contracts/log/batch_summary.ts";
import {
  batchAttributes,
  batchBaseOffset,
  batchEndOffset,
  batchHeaderBytes,
  batchProducerId,
  batchRecordsCount,
  RecordCursor,
} from "../../../wire/batch.ts";
import type { StableRange } from "../../partition/partition.ts";
import type { ShareHost } from "../share_host.ts";
import type { SuppliedPartition, Supplies } from "./supplier.ts";

/** A compressed batch is expanded in parts of about this size. */
export const expandedBytesTarget = 1024 * 1024;

/** Returns null if the group has nothing to read at `from` now. `owner` is charged for a lookup. */
export function readableRange(
  { partitions }: ShareHost,
  { slot, rules }: SuppliedPartition,
  from: number,
  owner: string,
): StableRange | null {
  const end = partitions.highWatermarkOf(slot);
  if (from >= end) return null;
  const range = rules.isReadCommitted
    ? partitions.transactions.stableRange(slot, from, undefined, owner)
    : { from, to: end, lastStable: end, aborted: [] };
  return range !== null && from < range.to ? range : null;
}

/** By producer, last first. Each batch takes those that have ended before it. */
export function abortedByProducer(aborted: StableRange["aborted"]) {
  return Map.groupBy(
    aborted.toSorted((a, b) => b.lastOffset - a.lastOffset),
    ({ producerId }) => producerId,
  );
}

/** Call it for the batches in the order of their offsets. */
export function isDeliverable(
  view: DataView,
  at: number,
  aborted: ReturnType<typeof abortedByProducer>,
): boolean {
  const attributes = batchAttributes(view, at);
  if ((attributes & Attribute.control) !== 0 || batchRecordsCount(view, at) === 0) return false;
  if ((attributes & Attribute.transactional) === 0) return true;
  const base = batchBaseOffset(view, at);
  const own = aborted.get(batchProducerId(view, at));
  if (own === undefined) return true;
  while ((own.at(-1)?.lastOffset ?? Infinity) < base) own.pop();
  return (own.at(-1)?.firstOffset ?? Infinity) > base;
}

/**
 * Has a worker decompress the first records from offset `from` on. Returns them as one uncompressed batch,
 * and the offset after them. Returns null if the batch is malformed or too large.
 */
export function* expand(
  { host, pages }: Supplies,
  stored: Uint8Array,
  from: number,
  owner: string,
): Steps<{ readonly batch: Uint8Array; readonly to: number } | null> {
  const end = batchEndOffset(viewOf(stored), 0);
  const bounds = { from, countMax: Infinity, bytesMax: expandedBytesTarget, keepsHeaders: true };
  const batch = yield* waitFor<Uint8Array | null>((done) =>
    host.effects.readPage(pages.add(done), new Uint8Array(stored), bounds, owner),
  );
  const last = batch === null ? null : lastOffsetIn(batch);
  return batch === null || last === null ? null : { batch, to: last >= from ? last + 1 : end };
}

/** Returns -1 if the batch has no record, and null if one is malformed, as it can be in a mirrored batch. */
export function lastOffsetIn(batch: Uint8Array): number | null {
  const cursor = new RecordCursor(batch, batch.subarray(batchHeaderBytes), { skipsHeaders: true });
  const view = viewOf(batch);
  let delta = -1;
  while (cursor.next()) {
    if (cursor.offsetDelta <= delta) return null;
    delta = cursor.offsetDelta;
  }
  const last = batchBaseOffset(view, 0) + delta;
  if (cursor.isMalformed || last >= batchEndOffset(view, 0)) return null;
  return delta < 0 ? -1 : last;
}
