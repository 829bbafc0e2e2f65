// Metadata snapshots in the bucket: `snapshots/<cluster ID>/<metadata index>-<Unix ms>`.

import { elementAt } from "../../../base/arrays.ts";
import type { Slot } from "../../../base/ids.ts";
import { objectKey } from "../../../contracts/host/remote_tasks.ts";
import type { Settings } from "../../../contracts/host/settings.ts";
import type { Steps } from "../../../base/steps.ts";
import { ClusterImage, featureLevelMax } from "../../../core/metadata/metadata.ts";
import { snapshotBatches } from "../../../core/node/node.ts";
import type { ObjectEntry } from "../../../object_store/object_store.ts";
import { readMetadata } from "../../../wire/metadata_records.ts";
import { ChunkFailure } from "../chunks/chunk_format.ts";
import { type Bucket, listAll } from "./bucket.ts";

export interface SnapshotEntry extends ObjectEntry {
  readonly cluster: string;
  readonly index: number;
  /** Unix ms. */
  readonly takenAt: number;
}

/** Returns the snapshots of one cluster or of all, by metadata index. */
export function* listSnapshots(bucket: Bucket, cluster?: string): Steps<SnapshotEntry[]> {
  const objects = yield* listAll(
    bucket,
    cluster === undefined ? "snapshots/" : `snapshots/${cluster}/`,
  );
  return objects
    .flatMap((object) => {
      const match = /^snapshots\/([\w-]+)\/(\d+)-(\d+)$/.exec(object.key);
      return match
        ? {
            ...object,
            cluster: elementAt(match, 1),
            index: Number(match[2]),
            takenAt: Number(match[3]),
          }
        : [];
    })
    .sort((a, b) => a.index - b.index || a.takenAt - b.takenAt);
}

export function holdKey(ancestor: string, cluster: string): string {
  return `holds/${ancestor}/${cluster}`;
}

/** Keeps the ancestors from deleting their snapshots and objects; see cleanup.ts. */
export function* writeHolds(bucket: Bucket, ancestors: readonly string[], cluster: string): Steps {
  for (const ancestor of ancestors)
    yield* bucket.put(holdKey(ancestor, cluster), Buffer.from(`${cluster}\n`));
}

/** Does nothing if the bucket is up to date, or the cluster has never had a topic. */
export function* uploadSnapshot(bucket: Bucket, image: ClusterImage, wall: number): Steps {
  const newest = (yield* listSnapshots(bucket, image.clusterId)).at(-1);
  // `pyralog recover` inherits objects without access to the bucket.
  if (newest === undefined)
    yield* writeHolds(bucket, image.restoreState.ancestors, image.clusterId);
  if (image.isLoadingSnapshot || image.isRestoring) return;
  if (newest === undefined ? image.topicCount === 0 : newest.index >= image.index) return;
  yield* bucket.put(
    `snapshots/${image.clusterId}/${image.index}-${wall}`,
    snapshotBatches(image, wall),
  );
}

export function* loadSnapshot(
  bucket: Bucket,
  entry: SnapshotEntry,
  settings: Settings,
): Steps<ClusterImage> {
  const bytes = yield* bucket.get(entry.key, 0, entry.size);
  const image = new ClusterImage(settings);
  const rejection = readMetadata(bytes, (record, index) => image.apply(record, index));
  if (rejection?.reason === "version" || image.featureLevel > featureLevelMax)
    throw new ChunkFailure(
      "failed",
      `${entry.key} was written by a newer version of Pyralog; upgrade this cluster`,
    );
  if (rejection !== null || image.isLoadingSnapshot || image.index !== entry.index)
    throw new ChunkFailure("corrupt", `${entry.key} in storage.remote.url is corrupt`);
  return image;
}

/** The objects that the metadata lists, by key. */
export function committedObjects(image: ClusterImage): Map<string, { slot: Slot; size: number }> {
  const objects = new Map<string, { slot: Slot; size: number }>();
  for (const topic of image.topics())
    for (const slot of topic.partitionSlots())
      for (const chunk of image.remoteLogOf(slot).chunks)
        objects.set(objectKey(image.objectOf(slot, chunk)), { slot, size: chunk.bytes });
  return objects;
}
