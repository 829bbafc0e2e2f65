// Acquires records from the batches that a read has returned. The state may have changed since the
// read began, so this runs in the step that delivers the bytes.

import { noBytes, viewOf } from "../../../base/arrays.ts";
import { shareLocksMax } from "../../../limits/limits.ts";
import type { ReadOutcome, ReadPart } from "../../../contracts/host/node_contract.ts";
import { Attribute } from "../../../contracts/log/batch_summary.ts";
import {
  batchAttributes,
  batchBaseOffset,
  batchBytes,
  batchEndOffset,
  batchProducerId,
  batchRecordsCount,
} from "../../../wire/batch.ts";
import { withoutUnacquired } from "./trimmed_batches.ts";
import type {
  AcquiredRange,
  Delivery,
  DeliveryRules,
  SharePartition,
} from "../select/share_partition.ts";
import type { StableRange } from "../../partition/partition.ts";

export interface PlannedRead {
  readonly read: ReadPart;
  /** Empty unless the group reads committed records. */
  readonly aborted: StableRange["aborted"];
}

export interface Acquisition {
  /** From the first to the last batch with an acquired record. Valid only during the step. */
  readonly records: Uint8Array;
  readonly ranges: readonly AcquiredRange[];
}

/** Finishes the offsets that have nothing to deliver, as far as it gets. */
export function acquireRead(
  state: SharePartition,
  { read: { offset: from }, aborted }: PlannedRead,
  { records }: ReadOutcome,
  delivery: Delivery,
  rules: DeliveryRules,
  now: number,
): Acquisition {
  if (delivery.room <= 0) return { records: noBytes, ranges: [] };
  // Records that were put back during the read hold no lock. Passing them would add ranges without bound.
  if (state.rangeCount > shareLocksMax && state.nextOffset(rules) < from)
    return { records: noBytes, ranges: [] };
  const view = viewOf(records);
  const ranges: AcquiredRange[] = [];
  let [start, end] = [Infinity, 0];
  const pending = abortedByProducer(aborted);
  // Compaction leaves gaps between batches. A run without records is skipped in one change.
  let [skipFrom, skipTo]: [number, number] = [from, from];
  let hasRoom = true;
  for (let at = 0; hasRoom && at < records.byteLength; at += batchBytes(view, at)) {
    const base = batchBaseOffset(view, at);
    const to = batchEndOffset(view, at);
    skipTo = to;
    if (!isDeliverable(view, at, pending)) continue;
    state.skip(skipFrom, base);
    skipFrom = to;
    const before = delivery.count;
    hasRoom = state.acquire(Math.max(base, from), to, delivery, rules, now, ranges, base);
    if (delivery.count > before) [start, end] = [Math.min(start, at), at + batchBytes(view, at)];
  }
  state.skip(skipFrom, skipTo);
  if (end === 0) return { records: noBytes, ranges };
  return { records: withoutUnacquired(records.subarray(start, end), ranges), ranges };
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
