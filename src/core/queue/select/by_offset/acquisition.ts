// Acquires records from the batches that a read has returned. The state may have changed since the
// read began, so this runs in the step that delivers the bytes.

import { viewOf } from "../../../../base/arrays.ts";
import { shareLocksMax } from "../../../../limits/limits.ts";
import { batchBaseOffset, batchBytes, batchEndOffset } from "../../../../wire/batch.ts";
import { isRedrivenBatch } from "../../../../wire/redriven_jobs.ts";
import type { StableRange } from "../../../partition/partition.ts";
import type { DeliveryRules } from "../../attempt.ts";
import { abortedByProducer, isDeliverable } from "../batches.ts";
import type { AcquiredRange, Delivery } from "../selector.ts";
import type { Acquisition } from "../supplier.ts";
import type { OffsetSelector } from "./offset_selector.ts";

export interface ReadBatches {
  readonly records: Uint8Array;
  /** Only the offsets [from, to) are acquired. */
  readonly from: number;
  readonly to: number;
  /** Empty unless the group reads committed records. */
  readonly aborted: StableRange["aborted"];
  /** See `RedrivenCopies`. */
  readonly isForOthers: (batches: Uint8Array) => boolean | null;
}

/**
 * Returns the batches from the first to the last with an acquired record, or null if there is none.
 * Finishes the offsets that have nothing to deliver, as far as it gets.
 */
export function acquireRead(
  state: OffsetSelector,
  { records, from, to: limit, aborted, isForOthers }: ReadBatches,
  delivery: Delivery,
  rules: DeliveryRules,
  now: number,
): Acquisition | null {
  // Records that were put back during the read hold no lock. Passing them would add ranges without bound.
  if (state.rangeCount > shareLocksMax && state.nextOffset(rules, now) < from) return null;
  const view = viewOf(records);
  const ranges: AcquiredRange[] = [];
  let start = Infinity;
  let end = 0;
  const pending = abortedByProducer(aborted);
  // Compaction leaves gaps between batches. A run without records is skipped in one change.
  let skipFrom: number = from;
  let skipTo: number = from;
  let hasRoom = true;
  for (
    let at = 0;
    hasRoom && skipTo < limit && at < records.byteLength;
    at += batchBytes(view, at)
  ) {
    const base = batchBaseOffset(view, at);
    const to = Math.min(limit, batchEndOffset(view, at));
    state.skipMissing(skipTo, Math.min(base, to));
    const isSkipped = isRedrivenBatch(view, at) && isForOthers(records.subarray(at));
    if (isSkipped === null) break;
    skipTo = to;
    if (!isDeliverable(view, at, pending) || isSkipped) continue;
    state.skip(skipFrom, base);
    skipFrom = to;
    const before = delivery.count;
    hasRoom = state.acquire(Math.max(base, from), to, delivery, rules, now, ranges, base);
    if (delivery.count > before) [start, end] = [Math.min(start, at), at + batchBytes(view, at)];
  }
  state.skip(skipFrom, skipTo);
  return end === 0 ? null : { records: records.subarray(start, end), ranges };
}
