// A restore can bring back a committed offset without the last records before it. New records then
// get those offsets, and the group must not skip them.

import { none, offset, type Slot } from "../../../base/ids.ts";
import type { ClusterImage } from "../../metadata/metadata.ts";
import type { GroupRecord } from "./records.ts";

/** `record` is stored at offset `at` of `slot`, a partition of `__consumer_offsets`. */
export function clampRestoredOffset(
  image: ClusterImage,
  slot: Slot,
  at: number,
  record: GroupRecord,
): GroupRecord {
  const restore = image.remoteLogOf(slot).restoredEnds.findIndex((end) => at < end);
  if (restore < 0 || record.kind !== "offset-commit") return record;
  const consumed = image.topicByName(record.topic)?.slotOf(record.partition);
  if (consumed === undefined) return record;
  const end = image.remoteLogOf(consumed).restoredEnds[restore] ?? 0;
  if (record.value.offset < end) return record;
  return { ...record, value: { ...record.value, offset: offset(end), leaderEpoch: none } };
}
