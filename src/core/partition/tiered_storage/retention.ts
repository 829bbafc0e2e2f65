// Applies retention to remote chunks. Like a segment in Kafka, a chunk expires as a whole, and by size
// only if the rest still reaches the limit. Records that are not uploaded never expire.

import type { RetentionLimits } from "../../../contracts/host/commands.ts";
import { totalBatchBytes } from "../../../contracts/log/prefix.ts";
import { isManifest, type RemoteChunk } from "../../../contracts/log/remote_log.ts";

/**
 * Returns the end of the last expired chunk, or 0. `laterBytes` is the size of the log after `chunks`,
 * and `timeOf` is the Unix ms from which a chunk ages.
 */
export function expiredTo(
  chunks: readonly RemoteChunk[],
  laterBytes: number,
  { ms, bytes }: RetentionLimits,
  time: number,
  timeOf: (chunk: RemoteChunk) => number,
): number {
  let rest = bytes < 0 ? 0 : totalBatchBytes(chunks) + laterBytes;
  let end = 0;
  for (const chunk of chunks) {
    rest -= chunk.bytes - chunk.overheadBytes;
    // A manifest's timestamp does not account for chunks that have none.
    const isOld = ms >= 0 && !isManifest(chunk) && time - timeOf(chunk) > ms;
    if (!isOld && !(bytes >= 0 && rest >= bytes)) break;
    end = chunk.end;
  }
  return end;
}

/** Data without a timestamp is as old as its object. */
export function recordTime({ maxTimestamp, uploadedAt }: RemoteChunk): number {
  return maxTimestamp < 0 ? uploadedAt : maxTimestamp;
}

/** A timestamp in the future must not keep a chunk on the local disks. */
export function localTime(chunk: RemoteChunk): number {
  return Math.min(recordTime(chunk), chunk.uploadedAt);
}
