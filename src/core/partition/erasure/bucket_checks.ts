// Whether the bucket still has records that a pass has removed (ADR 416). Each check returns what the
// erasure waits for, or null.

import type { Slot } from "../../../base/ids.ts";
import type { Steps } from "../../../base/steps.ts";
import type { Environment } from "../environment.ts";
import type { RemoteIo } from "../tiered_storage/remote_io.ts";
import { urlNotSet } from "../tiered_storage/uploader.ts";

/** The remote log must list only objects that were uploaded after the passes up to `end`. */
export function checkUpload({ image }: Environment, slot: Slot, end: number): string | null {
  const { chunks, compactedTo } = image.remoteLogOf(slot);
  if (chunks.length === 0 || compactedTo >= end || image.logStartOf(slot) >= end) return null;
  return image.isUploading(slot)
    ? "the upload of the remaining records to the bucket"
    : "an upload to the bucket, which remote.log.copy.disable prevents";
}

/** The bucket must have no object from before this metadata index that the remote log has stopped listing. */
export function* checkCleanup(
  { image, settings }: Environment,
  io: RemoteIo,
  slot: Slot,
  metadataIndex: number,
): Steps<string | null> {
  const { version, chunks } = image.remoteLogOf(slot);
  if (!image.isTiered(slot) && version.sequence === 0 && chunks.length === 0) return null;
  if (settings.remote === undefined) return `the bucket: ${urlNotSet}`;
  const range = image.remoteRangeOf(slot);
  // Another bucket would look clean.
  const error = io.isBucketVerified ? null : yield* io.probe();
  if (error !== null) return `the bucket: ${error}`;
  const result = yield* io.run({ kind: "find-replaced", range, metadataIndex });
  if (result.kind === "error") return `the bucket: ${result.message}`;
  if (result.cluster === null) return null;
  return result.cluster === image.clusterId
    ? "the bucket's cleanup to delete the replaced objects"
    : `the deletion of the objects of cluster ${result.cluster}, from which this one was restored; add it to storage.remote.retired_clusters`;
}
