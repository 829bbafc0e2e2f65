// Marks the records that need a tracked queue, for the field `trackedJobs` of Produce. The mark is on a
// record's callback, which follows the record when its batch is split or loses other records.

import type { OnDelivery } from "../records/records.ts";

type Marked = OnDelivery & { trackedGroup?: string };

export function forJobOf(group: string, onDelivery: Marked): OnDelivery {
  onDelivery.trackedGroup = group;
  return onDelivery;
}

/** `entry` is the batch's index in its request. */
export function trackedJobsOf(callbacks: readonly (Marked | null)[], entry: number) {
  const ranges: { entry: number; groupId: string; from: number; to: number }[] = [];
  for (let i = 0; i < callbacks.length; i += 1) {
    const groupId = callbacks[i]?.trackedGroup;
    const last = ranges.at(-1);
    if (last?.to === i && last.groupId === groupId) last.to += 1;
    else if (groupId !== undefined) ranges.push({ entry, groupId, from: i, to: i + 1 });
  }
  return ranges;
}
