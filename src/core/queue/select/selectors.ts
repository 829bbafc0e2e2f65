// Creates the selector and the supplier of a partition. This is the only file that knows all their kinds.

import { type DeliveryState, isArchiving } from "../../../contracts/log/share.ts";
import { release11Level } from "../../../contracts/operations/features.ts";
import type { StoredPage } from "../store/backoff_page.ts";
import type { Backoffs } from "../store/backoffs.ts";
import { KeySelector } from "./by_key/key_selector.ts";
import { KeySupplier } from "./by_key/key_supplier.ts";
import { OffsetSelector } from "./by_offset/offset_selector.ts";
import { OffsetSupplier } from "./by_offset/offset_supplier.ts";
import { recoveryDigestOf } from "./moved_state.ts";
import { type Selector, type SelectorKind, selectorKindOf } from "./selector.ts";
import type { SuppliedPartition, Supplier, Supplies } from "./supplier.ts";
import { TrackedSelector, type Tracking } from "./tracked/tracked_selector.ts";
import { TrackedSupplier } from "./tracked/tracked_supplier.ts";

/** A state keeps its kind while it has something that the `wanted` kind would lose, as in `canSwitch`. */
function kindOf(
  { startOffset, runs, locks, ordered, tracked }: DeliveryState,
  wanted: SelectorKind,
): SelectorKind {
  if (ordered && tracked) return startOffset < ordered.scanOffset ? "tracked" : wanted;
  if (ordered) return startOffset < ordered.scanOffset || runs.length > 0 ? "by-key" : wanted;
  return locks?.length || runs.some(isArchiving) ? "by-offset" : wanted;
}

/**
 * After a reset, a failover or a recovery, jobs that have run can be unfinished again. None of the jobs in
 * the log at that time may be the reason to drop a new one.
 */
function trackingOf(
  { host, malformed }: Supplies,
  partition: SuppliedPartition,
  { tracked }: DeliveryState,
  pages: readonly StoredPage[],
): Tracking {
  const { image, partitions, random } = host;
  const end = partitions.highWatermarkOf(partition.slot);
  const recovery = recoveryDigestOf(image.slotTopic(partition.slot));
  const isLevel11 = (): boolean => host.image.featureLevel >= release11Level;
  const isContinued = tracked?.recovery === recovery && tracked.replayOffset >= 0;
  return {
    secret: tracked?.secret ?? Array.from({ length: 4 }, () => random.uint32() | 0),
    replayOffset: isContinued ? Math.min(tracked.replayOffset, end) : end,
    recovery,
    decidedOffset: tracked?.decidedOffset ?? (isLevel11() ? end : 0),
    droppedFrom: tracked?.droppedFrom ?? (isLevel11() ? 0 : -1),
    skippedFrom: tracked?.skippedFrom ?? -1,
    order: tracked?.recovery === recovery ? tracked.order : null,
    isLevel11,
    onMalformed: (offset, header) => malformed.add(partition, offset, header),
    pages: tracked ? pages : [],
    time: partitions.clock.time,
    wall: () => host.wall,
  };
}

/** `pages` are those that the load has returned. */
export function select(
  supplies: Supplies,
  partition: SuppliedPartition,
  stored: DeliveryState,
  backoffs: Backoffs,
  pages: readonly StoredPage[],
): readonly [Selector, Supplier] {
  const { rules } = partition;
  const { now } = supplies.host;
  const gaps = () => supplies.host.image.offsetGapsOf(partition.slot);
  switch (kindOf(stored, selectorKindOf(rules))) {
    case "by-offset": {
      const selector = new OffsetSelector(stored, rules, now, backoffs);
      selector.gaps = gaps;
      return [selector, new OffsetSupplier(supplies, partition, selector)];
    }
    case "by-key": {
      const selector = new KeySelector(stored, rules, now, backoffs);
      selector.gaps = gaps;
      return [selector, new KeySupplier(supplies, partition, selector)];
    }
    case "tracked": {
      const tracking = trackingOf(supplies, partition, stored, pages);
      const selector = new TrackedSelector(stored, rules, now, backoffs, tracking);
      selector.gaps = gaps;
      selector.isDirty ||= tracking.replayOffset !== stored.tracked?.replayOffset;
      return [selector, new TrackedSupplier(supplies, partition, selector)];
    }
  }
}
