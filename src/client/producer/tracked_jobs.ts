// Marks the records that need a tracked queue, for the field `trackedJobs` of Produce. The mark is on a
// record's callback, which follows the record when its batch is split or loses other records.

import type { OnDelivery } from "../records/records.ts";

type Marked = OnDelivery & { trackedGroup?: string };

export function forJobOf(group: string, onDelivery: Marked): OnDelivery {
  onDelivery.trackedGroup = group;
  return onDelivery;
}

/** A leader that reads a request in pieces takes a much longer field as malformed. */
const fieldBytesMax = 24 * 1024;

/** Takes the batches of a request in their order. If the field is full, the leader does not check the rest. */
export function trackedJobsOf(batches: readonly (readonly (Marked | null)[])[]) {
  const ranges: { entry: number; groupId: string; from: number; to: number }[] = [];
  let room = fieldBytesMax;
  for (const [entry, callbacks] of batches.entries())
    for (let i = 0; i < callbacks.length; i += 1) {
      const groupId = callbacks[i]?.trackedGroup;
      if (groupId === undefined) continue;
      const last = ranges.at(-1);
      if (last?.entry === entry && last.to === i && last.groupId === groupId) last.to += 1;
      else if ((room -= 16 + Buffer.byteLength(groupId)) < 0) return ranges;
      else ranges.push({ entry, groupId, from: i, to: i + 1 });
    }
  return ranges;
}
