// Decides whether a cluster may delete the snapshots and objects of the clusters that the operator has
// retired (ADR 44). A retirement never reduces what the bucket can restore, apart from records that
// retention, compaction or a user has deleted.
//
// Offsets alone do not prove that one snapshot has the records of another:
//
//   1. The old cluster uploads offsets 0 to 999, and takes a snapshot.
//   2. The new cluster starts at offset 500, from an earlier snapshot or from a survivor that lagged.
//   3. It writes other records at offsets 500 to 999, and uploads them.
//
// So the new cluster must also list the old cluster's last object, or have inherited its whole snapshot.

import type { Slot } from "../../../base/ids.ts";
import type { Steps } from "../../../base/steps.ts";
import {
  objectKey,
  objectOf,
  type UncoveredCluster,
} from "../../../contracts/host/remote_tasks.ts";
import type { ClusterImage } from "../../../core/metadata/metadata.ts";
import type { Bucket } from "./bucket.ts";
import { manifestsIn, visitObjects } from "./manifests.ts";
import { listSnapshots, loadSnapshot } from "./snapshots.ts";

/**
 * Returns the first of the `retired` clusters that `heir` does not cover, or null. A cluster without
 * snapshots is covered. Throws `ChunkFailure` if a snapshot or a manifest cannot be read.
 */
export function* findUncovered(
  bucket: Bucket,
  heir: ClusterImage,
  retired: readonly string[],
): Steps<UncoveredCluster | null> {
  const { ancestors } = heir.restoreState;
  /** By cluster ID, the metadata index up to which `heir` has inherited all of its uploads. */
  const inherited = new Map([[ancestors.at(-1), heir.restoreState.snapshot]]);
  // A snapshot has that index for its cluster's parent, so descendants come first.
  for (const cluster of retired.toSorted((a, b) => ancestors.indexOf(b) - ancestors.indexOf(a))) {
    const entry = (yield* listSnapshots(bucket, cluster)).at(-1);
    if (entry === undefined) continue;
    const old = yield* loadSnapshot(bucket, entry, heir.settings);
    const inheritedIndex = inherited.get(cluster) ?? 0;
    if (inheritedIndex > 0)
      inherited.set(old.restoreState.ancestors.at(-1), old.restoreState.snapshot);
    for (const topic of old.topics())
      for (const slot of topic.partitionSlots())
        if (!(yield* isCovered(bucket, heir, old, slot, old.index <= inheritedIndex)))
          return { cluster, partition: `${topic.name}/${old.slotPartition(slot)}` };
  }
  return null;
}

function* isCovered(
  bucket: Bucket,
  heir: ClusterImage,
  old: ClusterImage,
  oldSlot: Slot,
  isInherited: boolean,
): Steps<boolean> {
  const range = old.remoteRangeOf(oldSlot);
  const last = range.chunks.at(-1);
  if (last === undefined) return true;
  const slot = heir.topicById(range.topic)?.slotOf(range.partition);
  // A user has deleted the topic or its remote data, unless the heir never had them.
  if (slot === undefined || !heir.isTiered(slot)) return isInherited;
  if (heir.remoteEndOf(slot) < last.end) return false;
  if (isInherited || heir.logStartOf(slot) >= last.end) return true;
  const lastKey = objectKey(objectOf(range, last));
  let isListed = false;
  yield* visitObjects(manifestsIn(bucket), heir.remoteRangeOf(slot), (key) => {
    isListed ||= key === lastKey;
  });
  return isListed;
}
