// Deletes expired snapshots, and then every object that no retained snapshot and no later metadata can
// list. That covers retention, DeleteRecords, deleted topics and the orphans of failed uploads.
//
// The oldest retained snapshot decides. What was garbage then stays garbage, so no clock and no lock
// is needed. A restored cluster protects the objects that it inherits with a hold:
// `holds/<old cluster ID>/<new cluster ID>`.

import { elementAt } from "../../../base/arrays.ts";
import { NameMap, NameSet } from "../../../base/name_map.ts";
import { compareIds } from "../../../contracts/log/prefix.ts";
import type { RemoteSettings } from "../../../contracts/host/remote_tasks.ts";
import type { Steps } from "../../../base/steps.ts";
import type { ClusterImage } from "../../../core/metadata/metadata.ts";
import type { ObjectPage } from "../../../object_store/object_store.ts";
import { ChunkFailure } from "../chunks/chunk_format.ts";
import { attempt, type Bucket, listAll } from "./bucket.ts";
import { manifestsIn, visitObjects } from "./manifests.ts";
import { holdKey, listSnapshots, loadSnapshot, parseChunkKey } from "./snapshots.ts";

/** Takes keys of one partition, and returns those that can be deleted. */
type FindGarbage = (keys: readonly string[]) => Steps<readonly string[]>;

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
  const unretained = unlistedBy(bucket, oldest, failures);
  // After all nodes were rolled back to a backup, the snapshots describe another history.
  const unused = unlistedBy(bucket, image, failures);
  // Each window walks its partitions' manifests again, so it has as many keys as two levels list.
  const windowKeys = settings.manifests.fanout ** 2;
  yield* deleteGarbage(bucket, `chunks/${clusterId}/`, windowKeys, function* (keys) {
    const expired = yield* unretained(keys.filter((key) => !canBeCommitted(oldest, key)));
    if (image.isLoadingSnapshot) return [];
    return yield* unused(expired.filter((key) => !canBeCommitted(image, key)));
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
    yield* deleteGarbage(bucket, `chunks/${ancestor}/`, windowKeys, unretained);
  }
  const [failure] = failures;
  if (failure !== undefined)
    throw new ChunkFailure("failed", `a partition keeps its expired objects: ${failure.message}`);
  return foreignHolds;
}

/** Uses the image as of each call. An unreadable manifest could list any object of its partition. */
function unlistedBy(bucket: Bucket, image: ClusterImage, failures: Set<ChunkFailure>): FindGarbage {
  return function* (keys) {
    const slot = keys
      .values()
      .map((key) => parseChunkKey(image, key)?.slot)
      .find((each) => each !== undefined);
    if (slot === undefined) return keys;
    const unlisted = new NameSet(keys);
    const outcome = yield* attempt(
      visitObjects(manifestsIn(bucket), image.remoteRangeOf(slot), (key) => unlisted.delete(key)),
    );
    if (!(outcome instanceof ChunkFailure)) return [...unlisted];
    failures.add(outcome);
    return [];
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

/** Holds at most `windowKeys` keys and one page, however many objects a partition has. */
function* deleteGarbage(
  bucket: Bucket,
  prefix: string,
  windowKeys: number,
  findGarbage: FindGarbage,
): Steps {
  const keys: string[] = [];
  let cursor: string | null = null;
  do {
    const page: ObjectPage = yield* bucket.list(prefix, cursor);
    for (const { key } of page.objects) keys.push(key);
    cursor = page.cursor;
    if (cursor !== null && keys.length < windowKeys) continue;
    const partitions = NameMap.groupBy(keys.splice(0), (key) => key.slice(0, key.lastIndexOf("/")));
    const garbage: (readonly string[])[] = [];
    for (const group of partitions.values()) {
      garbage.push(yield* findGarbage(group));
      yield* bucket.pause();
    }
    yield* bucket.delete(garbage.flat());
  } while (cursor !== null);
}
