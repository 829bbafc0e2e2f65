// Metadata snapshots in the bucket: `snapshots/<cluster ID>/<metadata index>-<Unix ms>`.

import { elementAt } from "../../../base/arrays.ts";
import { type Slot, topicId } from "../../../base/ids.ts";
import type { RemoteLog } from "../../../contracts/log/remote_log.ts";
import type { Settings } from "../../../contracts/host/settings.ts";
import type { Steps } from "../../../base/steps.ts";
import { ClusterImage, featureLevelMax } from "../../../core/metadata/metadata.ts";
import { metadataSliceBytes } from "../../../limits/limits.ts";
import { encodeImage } from "../../../core/node/node.ts";
import type { ObjectEntry } from "../../../object_store/object_store.ts";
import { readMetadata, slicesOf } from "../../../wire/metadata_records.ts";
import type { DecodeRejection } from "../../../wire/rejection.ts";
import { ChunkFailure } from "../chunks/chunk_format.ts";
import { attempt, type Bucket, listAll } from "./bucket.ts";
import { manifestsIn, visitObjects } from "./manifests.ts";

/** Sizes by key. */
type ListedObjects = ReadonlyMap<string, number> | ChunkFailure;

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

/**
 * Does nothing if the bucket is up to date, or the cluster has never had a topic. The image must not
 * change while it is encoded.
 */
export function* uploadSnapshot(bucket: Bucket, image: ClusterImage, wall: number): Steps {
  const newest = (yield* listSnapshots(bucket, image.clusterId)).at(-1);
  // `pyralog recover` inherits objects without access to the bucket.
  if (newest === undefined)
    yield* writeHolds(bucket, image.restoreState.ancestors, image.clusterId);
  if (image.isLoadingSnapshot || image.isRestoring) return;
  if (newest === undefined ? image.topicCount === 0 : newest.index >= image.index) return;
  const work = encodeImage(image, wall, metadataSliceBytes);
  let step = work.next();
  for (; step.done !== true; step = work.next()) yield* bucket.pause();
  yield* bucket.put(`snapshots/${image.clusterId}/${image.index}-${wall}`, step.value);
}

export function* loadSnapshot(
  bucket: Bucket,
  entry: SnapshotEntry,
  settings: Settings,
): Steps<ClusterImage> {
  const bytes = yield* bucket.get(entry.key, 0, entry.size);
  const image = new ClusterImage(settings);
  let rejection: DecodeRejection | null = null;
  for (const slice of slicesOf(bytes, metadataSliceBytes)) {
    rejection ??= readMetadata(slice, (record, index) => image.apply(record, index));
    yield* bucket.pause();
  }
  if (rejection?.reason === "version" || image.featureLevel > featureLevelMax)
    throw new ChunkFailure(
      "failed",
      `${entry.key} was written by a newer version of Pyralog; upgrade this cluster`,
    );
  if (rejection !== null || image.isLoadingSnapshot || image.index !== entry.index)
    throw new ChunkFailure("corrupt", `${entry.key} in storage.remote.url is corrupt`);
  return image;
}

export function parseChunkKey(image: ClusterImage, key: string) {
  const match = /\/([\w-]{22})\/(\d+)\/(\d+)-(\d+)-(\d+)$/.exec(key);
  if (match === null) return null;
  return {
    slot: image.topicById(topicId(elementAt(match, 1)))?.slotOf(Number(match[2])),
    id: { epoch: Number(match[3]), sequence: Number(match[4]) },
    metadataIndex: Number(match[5]),
  };
}

/** Finds the objects that an image lists. It holds one partition's, which suits a sorted listing. */
export class CommittedObjects {
  readonly #bucket: Bucket;
  readonly #image: ClusterImage;
  #last: { readonly log: RemoteLog; readonly objects: ListedObjects } | null = null;

  constructor(bucket: Bucket, image: ClusterImage) {
    this.#bucket = bucket;
    this.#image = image;
  }

  /** Returns the partition's objects as of the call, or why a manifest cannot be read. */
  *of(slot: Slot): Steps<ListedObjects> {
    const log = this.#image.remoteLogOf(slot);
    if (this.#last?.log !== log) {
      const range = this.#image.remoteRangeOf(slot);
      const sizes = new Map<string, number>();
      const outcome = yield* attempt(
        visitObjects(manifestsIn(this.#bucket), range, (key, size) => sizes.set(key, size)),
      );
      this.#last = { log, objects: outcome instanceof ChunkFailure ? outcome : sizes };
    }
    return this.#last.objects;
  }
}
