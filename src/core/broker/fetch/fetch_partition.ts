// What a client requests from one partition, and the result of its latest evaluation.

import { ErrorCode } from "../../../base/error_code.ts";
import type { PartitionIndex, TopicId } from "../../../base/ids.ts";

/**
 * One partition of a fetch or a session. Keep it to 16 fields: with more, construction takes over
 * twice as long, and there can be hundreds of thousands.
 */
export class FetchPartition {
  readonly name: string;
  readonly id: TopicId;
  readonly partition: PartitionIndex;
  fetchOffset = 0;
  bytesMax = 0;
  currentLeaderEpoch = -1;
  lastFetchedEpoch = -1;
  /** -1 = unknown topic or partition. */
  slot = -1;
  code = 0;
  highWatermark = -1;
  logStart = -1;
  /** Where the client must truncate, if it has read past the end of its last epoch. */
  divergence: { readonly epoch: number; readonly end: number } | null = null;
  /** Valid only during the step that delivers the read. */
  records: Uint8Array | null = null;
  /** The values last sent in this session, or -2 before the first response. */
  lastSentHighWatermark = -2;
  lastSentLogStart = -2;
  /** A session reads its partitions in ascending rank. */
  rank = 0;

  constructor(name: string, id: TopicId, partition: PartitionIndex) {
    this.name = name;
    this.id = id;
    this.partition = partition;
  }
}

/** Whether an incremental response must list the partition (KIP-227). */
export function hasChanged(part: FetchPartition): boolean {
  return (
    part.code !== ErrorCode.NONE ||
    part.divergence !== null ||
    (part.records !== null && part.records.byteLength > 0) ||
    part.highWatermark !== part.lastSentHighWatermark ||
    part.logStart !== part.lastSentLogStart
  );
}
