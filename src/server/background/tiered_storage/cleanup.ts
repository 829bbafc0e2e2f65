// Deletes expired snapshots, and then every object that no retained snapshot and no later metadata can
// list. That covers retention, DeleteRecords, deleted topics and the orphans of failed uploads.
//
// The oldest retained snapshot decides. What was garbage then stays garbage, so no clock and no lock
// is needed. A restored cluster protects the objects that it inherits with a hold:
// `holds/<old cluster ID>/<new cluster ID>`. It deletes the objects of a retired ancestor only once
// its own oldest snapshot covers that ancestor's newest one (retirement.ts).
//
// On three or more nodes, a snapshot expires and an ancestor is retired only if the clock and the file
// of a second node agree. The cluster's claim carries them (ADR 116).

import { elementAt } from "../../../base/arrays.ts";
import { type CleanupTerms, needsSecondNode } from "../../../contracts/log/bucket_claim.ts";
import { compareIds } from "../../../contracts/log/prefix.ts";
import type {
  RemoteSettings,
  RemoteTask,
  UncoveredCluster,
} from "../../../contracts/host/remote_tasks.ts";
import type { Steps } from "../../../base/steps.ts";
import type { ClusterImage } from "../../../core/metadata/metadata.ts";
import type { ObjectPage } from "../../../object_store/object_store.ts";
import { ChunkFailure } from "../chunks/chunk_format.ts";
import { attempt, type Bucket, listAll } from "./bucket.ts";
import { manifestsIn, visitObjects } from "./manifests.ts";
import { findUncovered } from "./retirement.ts";
import {
  holdKey,
  listSnapshots,
  loadSnapshot,
  parseChunkKey,
  type SnapshotEntry,
} from "./snapshots.ts";

/** Takes keys of one partition, and returns those that can be deleted. */
type FindGarbage = (keys: readonly string[]) => Steps<readonly string[]>;

/** What has prevented a deletion. */
interface Obstacles {
  /** The keys of the holds. */
  readonly holds: readonly string[];
  readonly uncovered: UncoveredCluster | null;
}

export function* cleanUp(
  bucket: Bucket,
  image: ClusterImage,
  settings: RemoteSettings,
  wall: number,
): Steps<Obstacles> {
  const { clusterId } = image;
  const snapshots = yield* listSnapshots(bucket, clusterId);
  // A restore writes its hold before it picks a snapshot. If the hold is not listed here, the newest
  // snapshot that it can see is at least as new as all of those above.
  const holds = (yield* listAll(bucket, "holds/")).map(({ key }) => key);
  const ownHolds = holdsOn(holds, clusterId);
  if (snapshots.length === 0 || ownHolds.length > 0) return { holds: ownHolds, uncovered: null };

  const own = { ...settings, wall };
  const other = needsSecondNode(image) ? image.bucketClaim : null;
  if (other?.node === image.settings.nodeId) return { holds: [], uncovered: null };
  const [expiredCount, oldest] = yield* findOldestRetained(bucket, image, snapshots, own, other);
  yield* bucket.delete(snapshots.slice(0, expiredCount).map(({ key }) => key));
  const failures = new Set<ChunkFailure>();
  const unretained = unlistedBy(bucket, oldest, failures);
  // After a rollback to a backup that no claim revealed, the snapshots describe another history.
  const unused = unlistedBy(bucket, image, failures);
  // Each window walks its partitions' manifests again, so it has as many keys as two levels list.
  const windowKeys = settings.manifests.fanout ** 2;
  yield* deleteGarbage(bucket, `chunks/${clusterId}/`, windowKeys, function* (keys) {
    const expired = yield* unretained(keys.filter((key) => !canBeCommitted(oldest, key)));
    if (image.isLoadingSnapshot) return [];
    return yield* unused(expired.filter((key) => !canBeCommitted(image, key)));
  });

  const retiredClusters = own.retiredClusters.filter((cluster) =>
    (other ?? own).retiredClusters.includes(cluster),
  );
  const { ancestors, affected, foreignHolds } = planRetirement(oldest, retiredClusters, holds);
  let uncovered = yield* findUncovered(bucket, oldest, affected);
  if (uncovered === null)
    for (const ancestor of ancestors) {
      yield* bucket.delete((yield* listSnapshots(bucket, ancestor)).map(({ key }) => key));
      yield* deleteGarbage(bucket, `chunks/${ancestor}/`, windowKeys, (keys) =>
        unretained(keys.filter((key) => parseChunkKey(oldest, key) !== null)),
      );
    }
  else if (expiredCount < snapshots.length - 1) {
    // The operator has nothing to do if it only takes the older snapshots to expire.
    const newest = yield* loadSnapshot(
      bucket,
      elementAt(snapshots, snapshots.length - 1),
      image.settings,
    );
    uncovered = yield* findUncovered(bucket, newest, affected);
  }
  const [failure] = failures;
  if (failure !== undefined)
    throw new ChunkFailure("failed", `a partition keeps its expired objects: ${failure.message}`);
  return { holds: foreignHolds, uncovered };
}

/** Returns the cluster that uploaded an object which a cleanup has yet to delete, or null. */
export function* findReplaced(
  bucket: Bucket,
  { range, metadataIndex }: Extract<RemoteTask, { kind: "find-replaced" }>,
): Steps<string | null> {
  const listed = new Set<string>();
  yield* visitObjects(manifestsIn(bucket), range, (key) => listed.add(key));
  for (const [origin, cluster] of range.clusters.entries()) {
    const objects = yield* listAll(bucket, `chunks/${cluster}/${range.topic}/${range.partition}/`);
    const isOld = (key: string): boolean =>
      origin > 0 || Number(key.slice(key.lastIndexOf("-") + 1)) < metadataIndex;
    if (objects.some(({ key }) => isOld(key) && !listed.has(key))) return cluster;
  }
  return null;
}

function holdsOn(holds: readonly string[], cluster: string): string[] {
  return holds.filter((key) => key.startsWith(holdKey(cluster, "")));
}

/**
 * Returns the retired ancestors that no live cluster holds, oldest first, and the holds on the other
 * ones. `affected` are the clusters whose snapshots may list the objects of those ancestors.
 */
function planRetirement(
  { clusterId, restoreState }: ClusterImage,
  retired: readonly string[],
  holds: readonly string[],
) {
  const foreignHoldsOn = (ancestor: string): string[] =>
    holdsOn(holds, ancestor).filter((key) =>
      [...retired, clusterId].every((cluster) => key !== holdKey(ancestor, cluster)),
    );
  const candidates = restoreState.ancestors.filter((ancestor) => retired.includes(ancestor));
  const ancestors = candidates.filter((ancestor) => foreignHoldsOn(ancestor).length === 0);
  const affected = retired.filter(
    (cluster) =>
      cluster !== clusterId &&
      ancestors.some((each) => each === cluster || holds.includes(holdKey(each, cluster))),
  );
  return { ancestors, affected, foreignHolds: candidates.flatMap(foreignHoldsOn) };
}

/** A snapshot is current until the next one is taken, so the newest one that is old is retained. */
function* findOldestRetained(
  bucket: Bucket,
  { settings }: ClusterImage,
  snapshots: readonly SnapshotEntry[],
  own: CleanupTerms,
  other: CleanupTerms | null,
): Steps<[index: number, snapshot: ClusterImage]> {
  for (let index = snapshots.length - 1; ; index -= 1) {
    const entry = elementAt(snapshots, index);
    if (index > 0 && ![own, other].every((terms) => isOld(entry.takenAt, terms))) continue;
    const snapshot = yield* loadSnapshot(bucket, entry, settings);
    // `takenAt` is from one clock too. The claim in the snapshot has the time on another node.
    if (index === 0 || isOld(snapshot.bucketClaim.wall, other)) return [index, snapshot];
  }
}

/** A time far in the future must not stop the cleanup. */
function isOld(time: number, terms: CleanupTerms | null): boolean {
  return terms === null || Math.abs(terms.wall - time) >= terms.snapshotRetentionMs;
}

/** Uses the image as of each call. An unreadable manifest could list any object of its partition. */
function unlistedBy(bucket: Bucket, image: ClusterImage, failures: Set<ChunkFailure>): FindGarbage {
  return function* (keys) {
    const slot = keys
      .values()
      .map((key) => parseChunkKey(image, key)?.slot)
      .find((each) => each !== undefined);
    if (slot === undefined) return keys;
    const unlisted = new Set(keys);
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
    const partitions = Map.groupBy(keys.splice(0), (key) => key.slice(0, key.lastIndexOf("/")));
    const garbage: (readonly string[])[] = [];
    for (const group of partitions.values()) {
      garbage.push(yield* findGarbage(group));
      yield* bucket.pause();
    }
    yield* bucket.delete(garbage.flat());
  } while (cursor !== null);
}
