// A restore can bring back a committed offset without the last records before it. New records then
// get those offsets, and the group must not skip them. Neither must a member that has outlived the old
// cluster, so it has to join again, which replaces its position with the committed offset.

import { none, offset, type Slot } from "../../../base/ids.ts";
import { runsOf, truncateState } from "../../../contracts/log/share.ts";
import type { ClusterImage } from "../../metadata/metadata.ts";
import type { GroupRecord } from "./records.ts";

/** `record` is stored at offset `at` of `slot`, a partition of `__consumer_offsets`. */
export function restoreGroupRecord(
  { image, wall }: { readonly image: ClusterImage; readonly wall: number },
  slot: Slot,
  at: number,
  record: GroupRecord,
): GroupRecord {
  const restore = image.remoteLogOf(slot).restoredEnds.findIndex((end) => at < end);
  if (restore < 0) return record;
  const endOf = (consumed: Slot | undefined): number =>
    consumed === undefined ? Infinity : (image.remoteLogOf(consumed).restoredEnds[restore] ?? 0);
  if (record.kind === "share-partition" && record.value !== null) {
    const end = endOf(image.topicById(record.topicId)?.slotOf(record.partition));
    const unpacked = { ...record.value, runs: runsOf(record.value), packedRuns: [] };
    // The lost cluster may have used leader epochs that the restored one has yet to reach.
    const value = { ...truncateState(unpacked, end), leaderEpoch: none, logEpoch: none };
    return { ...record, value };
  }
  if (record.kind === "consumer" && record.subject !== undefined) return { ...record, value: null };
  if (record.kind === "group-metadata" && record.value.members.length > 0) {
    // The offsets of an empty group expire by the time of its last state change.
    const empty = { protocol: null, leader: null, members: [], stateTimestamp: Math.floor(wall) };
    return { ...record, value: { ...record.value, ...empty } };
  }
  if (record.kind !== "offset-commit") return record;
  const end = endOf(image.topicByName(record.topic)?.slotOf(record.partition));
  if (record.value.offset < end) return record;
  return { ...record, value: { ...record.value, offset: offset(end), leaderEpoch: none } };
}
