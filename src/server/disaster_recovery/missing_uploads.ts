// Finds the uploads that the surviving metadata lists and the bucket no longer has. After a backup was
// taken, the old cluster may have compacted or deleted a topic, and then deleted its objects.

import type { Slot } from "../../base/ids.ts";
import type { Steps } from "../../base/steps.ts";
import type { ClusterImage } from "../../core/metadata/metadata.ts";
import { ChunkFailure } from "../background/chunks/chunk_format.ts";
import { attempt, type Bucket, listAll } from "../background/tiered_storage/bucket.ts";
import { manifestsIn, visitObjects } from "../background/tiered_storage/manifests.ts";

/**
 * Returns, for each partition that lacks an object, an offset below which it has all of them.
 * Throws `ChunkFailure` if the bucket cannot be read, or is not the cluster's.
 */
export function* findMissingUploads(bucket: Bucket, image: ClusterImage): Steps<Map<Slot, number>> {
  if (!(yield* listAll(bucket, "markers/")).some(({ key }) => key === image.bucketMarker))
    throw new ChunkFailure("failed", `storage.remote.url lacks ${image.bucketMarker}`);
  const sizes = new Map<string, number>();
  for (const cluster of [...image.restoreState.ancestors, image.clusterId])
    for (const { key, size } of yield* listAll(bucket, `chunks/${cluster}/`)) sizes.set(key, size);
  const missingFrom = new Map<Slot, number>();
  for (const topic of image.topics())
    for (const slot of topic.partitionSlots()) {
      let from: number = image.logStartOf(slot);
      for (const entry of image.remoteLogOf(slot).chunks) {
        let isComplete = true;
        const failure = yield* attempt(
          visitObjects(
            manifestsIn(bucket),
            image.remoteRangeOf(slot, from, [entry]),
            (key, size) => {
              isComplete &&= sizes.get(key) === size;
            },
          ),
        );
        if (failure instanceof ChunkFailure && failure.status === "failed") throw failure;
        if (failure instanceof ChunkFailure || !isComplete) {
          missingFrom.set(slot, from);
          break;
        }
        from = entry.end;
      }
    }
  return missingFrom;
}
