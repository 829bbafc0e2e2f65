// Applies retention.ms and retention.bytes to chunks, for "compact,delete" and for topics that are no
// longer compacted. The store applies them to the tail once no chunk is left.
//
// In both, the log start offset advances in steps (ADR 83). A consumer that has looked up the earliest
// offset would otherwise find it deleted by the time of its first fetch.

import { viewOf } from "../../../base/arrays.ts";
import { type Offset, offset, type Slot } from "../../../base/ids.ts";
import { totalBytes } from "../../../contracts/log/prefix.ts";
import { batchEndOffset, batchesOf, batchMaxTimestamp } from "../../../wire/batch.ts";
import type { Topic } from "../../metadata/metadata.ts";
import type { Environment } from "../environment.ts";
import type { DirtyTail } from "./dirty_tail.ts";
import type { PrefixReads } from "./prefix_reads.ts";
import type { Steps } from "../../../base/steps.ts";

const scanBytes = 512 * 1024;

/** A topic that is not compacted exceeds its limits by at most this share. */
const stepShare = 0.1;

/**
 * Whether the oldest expired record belongs to an earlier step than the records that expire now. Steps
 * are multiples of their length in Unix time, so the partitions of a shared segment expire together.
 */
export function isTimeStepDue(topic: Topic, wall: number, oldestTimestamp: number): boolean {
  const { retentionMs, compacts, configs } = topic;
  if (retentionMs < 0) return false;
  const stepMs = Math.max(
    1,
    Math.min(configs.segmentMs, compacts ? Infinity : stepShare * retentionMs),
  );
  return Math.floor(oldestTimestamp / stepMs) < Math.floor((wall - retentionMs) / stepMs);
}

export function isSizeStepDue(
  { retentionBytes, segmentBytes }: Topic,
  expiredBytes: number,
): boolean {
  return (
    expiredBytes >=
    Math.min(segmentBytes, retentionBytes < 0 ? Infinity : stepShare * retentionBytes)
  );
}

/** Returns the log start offset that retention calls for. Runs `pace` between two reads. */
export function* retainedFrom(
  { image, wall }: Environment,
  reads: PrefixReads,
  {
    slot,
    topic,
    tail,
  }: { readonly slot: Slot; readonly topic: Topic; readonly tail: Readonly<DirtyTail> },
  pace: (readBytes: number) => Steps,
): Steps<Offset> {
  const { chunks, end, cleanedAt } = image.prefixOf(slot);
  let start = image.logStartOf(slot);
  if (topic.retentionBytes >= 0) {
    // Like a segment in Kafka, a chunk is deleted only if the rest still reaches the limit.
    let rest = totalBytes(chunks);
    if (!tail.isExtrapolated) rest += tail.cleanableBytes + tail.activeBytes;
    for (const chunk of chunks) {
      rest -= chunk.bytes;
      if (rest >= topic.retentionBytes) start = offset(chunk.end);
    }
  }
  if (topic.retentionMs < 0) return start;

  // Data without a timestamp is as old as its file.
  const timeOf = (timestamp: number): number => (timestamp < 0 ? cleanedAt : timestamp);
  const isExpired = (timestamp: number): boolean => wall - timeOf(timestamp) > topic.retentionMs;
  for (const chunk of chunks) {
    if (!isExpired(chunk.maxTimestamp)) break;
    start = offset(Math.max(start, chunk.end));
  }
  // A chunk mixes old and new batches. The gap after the last expired one stays, because the records
  // that were in it may be recent, and a consumer may be positioned there.
  for (let bytesMax = 1; start < end; bytesMax = scanBytes) {
    const { bytes } = yield* reads.readBatches({
      slot,
      offset: start,
      limit: offset(end),
      bytesMax,
    });
    if (bytes.byteLength === 0) break;
    for (const batch of batchesOf(bytes)) {
      const timestamp = batchMaxTimestamp(viewOf(batch), 0);
      if (!isExpired(timestamp)) return start;
      if (bytesMax === 1 && !isTimeStepDue(topic, wall, timeOf(timestamp))) return start;
      start = offset(batchEndOffset(viewOf(batch), 0));
    }
    if (start < end) yield* pace(bytes.byteLength);
  }
  return start;
}
