// Deletes expired snapshots, and then every object that no retained snapshot and no later metadata can
// list. That covers retention, DeleteRecords, deleted topics and the orphans of failed uploads.
//
// The oldest retained snapshot decides. What was garbage then stays garbage, so no clock and no lock
// is needed. A restored cluster protects the objects that it inherits with a hold:
// `holds/<old cluster ID>/<new cluster ID>`.

import { elementAt } from "../../../base/arrays.ts";
import { compareIds } from "../../../contracts/log/prefix.ts";
import type { RemoteSettings } from "../../../contracts/host/remote_tasks.ts";
import type { Steps } from "../../../base/steps.ts";
import type { ClusterImage } from "../../../core/metadata/metadata.ts";
import type { ObjectPage } from "../../../object_store/object_store.ts";
import { ChunkFailure } from "../chunks/chunk_format.ts";
import { type Bucket, listAll } from "./bucket.ts";
import {
  CommittedObjects,
  holdKey,
  listSnapshots,
  loadSnapshot,
  parseChunkKey,
} from "./snapshots.ts";

/** Returns the keys of the holds that prevented a deletion. */
export function* cleanUp(
  bucket: Bucket,
  image: ClusterImage,
  settings: RemoteSettings,
  wall: number,
): Steps<readonly string[]> {
  const { clusterId } = image;
  const snapshots = yield* listSnapshots(bucket, clusterId);
  // A restore writes its hold before it picks a snapshot. If the hold is not listed here, the newest
  // snapshot that it can see is at least as new as all of those above.
  const holds = (yield* listAll(bucket, "holds/")).map(({ key }) => key);
  const holdsOn = (cluster: string) => holds.filter((key) => key.startsWith(holdKey(cluster, "")));
  if (snapshots.length === 0 || holdsOn(clusterId).length > 0) return holdsOn(clusterId);

  // A snapshot is current until the next one is taken. A wrong clock must not stop the cleanup.
  const expiredCount = Math.max(
    0,
    snapshots.findLastIndex(
      ({ takenAt }) => Math.abs(wall - takenAt) >= settings.snapshotRetentionMs,
    ),
  );
  const oldest = yield* loadSnapshot(bucket, elementAt(snapshots, expiredCount), image.settings);
  yield* bucket.delete(snapshots.slice(0, expiredCount).map(({ key }) => key));
  const failures = new Set<ChunkFailure>();
  const isRetained = listedBy(bucket, oldest, failures);
  // After all nodes were rolled back to a backup, the snapshots describe another history.
  const isInUse = listedBy(bucket, image, failures);
  yield* deleteUnless(bucket, `chunks/${clusterId}/`, function* (key) {
    if (canBeCommitted(oldest, key) || (yield* isRetained(key))) return true;
    return image.isLoadingSnapshot || canBeCommitted(image, key) || (yield* isInUse(key));
  });

  const { retiredClusters } = settings;
  const foreignHolds: string[] = [];
  for (const ancestor of oldest.restoreState.ancestors) {
    if (!retiredClusters.includes(ancestor)) continue;
    const ignored = [...retiredClusters, clusterId].map((cluster) => holdKey(ancestor, cluster));
    const foreign = holdsOn(ancestor).filter((key) => !ignored.includes(key));
    foreignHolds.push(...foreign);
    if (foreign.length > 0) continue;
    yield* bucket.delete((yield* listSnapshots(bucket, ancestor)).map(({ key }) => key));
    yield* deleteUnless(bucket, `chunks/${ancestor}/`, isRetained);
  }
  const [failure] = failures;
  if (failure !== undefined)
    throw new ChunkFailure("failed", `a partition keeps its expired objects: ${failure.message}`);
  return foreignHolds;
}

/** An unreadable manifest could list any object of its partition. */
function listedBy(bucket: Bucket, image: ClusterImage, failures: Set<ChunkFailure>) {
  const committed = new CommittedObjects(bucket, image);
  return function* (key: string): Steps<boolean> {
    const slot = parseChunkKey(image, key)?.slot;
    if (slot === undefined) return false;
    const objects = yield* committed.of(slot);
    if (!(objects instanceof ChunkFailure)) return objects.has(key);
    failures.add(objects);
    return true;
  };
}

/** Mirrors the guards of plan_remote.ts. True for a key that is not a chunk's. */
function canBeCommitted(snapshot: ClusterImage, key: string): boolean {
  const name = parseChunkKey(snapshot, key);
  if (name === null) return true;
  const { slot, id, metadataIndex } = name;
  const isNewerThanSnapshot = metadataIndex > snapshot.index;
  if (slot === undefined) return isNewerThanSnapshot;
  return (
    id.epoch >= snapshot.leaderSinceOf(slot) &&
    compareIds(id, snapshot.remoteLogOf(slot).version) > 0
  );
}

function* deleteUnless(
  bucket: Bucket,
  prefix: string,
  isNeeded: (key: string) => Steps<boolean>,
): Steps {
  let cursor: string | null = null;
  do {
    const page: ObjectPage = yield* bucket.list(prefix, cursor);
    const garbage: string[] = [];
    for (const { key } of page.objects) if (!(yield* isNeeded(key))) garbage.push(key);
    yield* bucket.delete(garbage);
    cursor = page.cursor;
  } while (cursor !== null);
}
