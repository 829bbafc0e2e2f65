// One partition of a `Fetcher`: where its next fetch starts, and the batches that wait for its reader.

import { viewOf } from "../../base/arrays.ts";
import { none, type TopicId } from "../../base/ids.ts";
import {
  batchBaseOffset,
  batchBytes,
  batchHeaderBytes,
  batchLastOffsetDelta,
  batchLeaderEpoch,
  batchRecordsCount,
} from "../../wire/batch.ts";
import type { BatchFilter } from "../../wire/markers.ts";
import { CorruptBatchError } from "../records/compression.ts";
import type { StartAt } from "./consumer_options.ts";
import { checkBatch, type FetchedBatch } from "../records/fetched_batch.ts";
import { keyOf, type PartitionId } from "./offsets.ts";
import { countUsed, noGaps, shiftOffset } from "../../contracts/operations/offset_gaps.ts";

export interface Position {
  readonly topic: string;
  readonly partition: number;
  /** The next offset to fetch. */
  readonly offset: number;
  /** Records after `offset` as of the last response; -1 if unknown. */
  readonly lag: number;
  /** The high watermark as of the last response. */
  readonly end: number;
}

export class FetchedPartition implements PartitionId {
  readonly topic: string;
  readonly partition: number;
  readonly key: string;
  /** With an ID, the partition never gets the records of a later topic that has the same name. */
  readonly topicId: TopicId | null;
  readonly lane: number;
  /** In offset order. The first stays here until the reader has finished it. */
  readonly batches: FetchedBatch[] = [];
  bytes = 0;
  /** Where to continue, while that still has to be looked up at the leader. */
  from: StartAt | null;
  /** The next offset to fetch; -1 if unknown. */
  position: number;
  /**
   * A leader epoch in which the log had everything that was read below `position`; -1 if unknown. A
   * recovery, a restore or an unclean election can end it earlier, and reuse the offsets after that.
   */
  positionEpoch: number = none;
  /** Offset at which to stop; null to follow the log, and before the first lookup. */
  end: number | null = null;
  highWatermark = -1;
  /** As of the last lookup. */
  gaps = noGaps;
  /** The log start offset, as of the last lookup. */
  logStart = -1;
  /** A fetch at `position` was out of range, and the lookup is to tell whether records were deleted. */
  isOutOfRange = false;
  /** Why nothing can be fetched at `position`. The reader gets to it after `batches`. */
  error: Error | null = null;
  /** Leader epoch to send when fetching from a follower; -1 when fetching from the leader. */
  epoch: number = none;
  isFetching = false;
  isRemoved = false;
  /** Orders the partitions by when they last returned records. */
  servedOrder = 0;
  /** When the current run of errors began; 0 after a successful request. */
  failingSince = 0;
  failures = 0;
  notBefore = 0;

  constructor(id: PartitionId & { readonly topicId?: TopicId }, from: StartAt, lane: number) {
    this.topic = id.topic;
    this.partition = id.partition;
    this.key = keyOf(id);
    this.topicId = id.topicId ?? null;
    this.lane = lane;
    this.from = from;
    this.position = typeof from === "object" && "offset" in from ? from.offset : -1;
  }

  /** No further batch will be fetched. */
  get hasEnded(): boolean {
    return this.isRemoved || this.error !== null || this.position >= (this.end ?? Infinity);
  }

  /**
   * Sets the position from the log's start, its end in the leader epoch `endEpoch`, and the offset of the
   * timestamp in `from`.
   */
  resolveStart(start: number, end: number, endEpoch: number, atTime: number): void {
    const { from } = this;
    if (from === null) return;
    if (typeof from === "string") this.position = from === "earliest" ? start : end;
    else if ("offset" in from) this.position = from.offset;
    else if ("last" in from)
      this.position = Math.max(start, shiftOffset(this.gaps, end, -from.last));
    else this.position = atTime < 0 ? end : atTime;
    const savedEpoch = typeof from === "object" && "offset" in from ? from.leaderEpoch : undefined;
    this.positionEpoch = savedEpoch ?? (this.position <= end ? endEpoch : none);
    this.logStart = start;
    this.highWatermark = end;
    this.from = null;
    this.endFailures();
  }

  /** A follower would take its own lag for the end of the open epoch. */
  get lastFetchedEpoch(): number {
    return this.epoch < 0 || this.positionEpoch < this.epoch ? this.positionEpoch : none;
  }

  endFailures(): void {
    this.failures = 0;
    this.failingSince = 0;
  }

  /**
   * Buffers complete batches; a truncated last batch is fetched again. Returns the leader epoch of
   * the last complete batch, or -1 if there is none.
   * @throws CorruptBatchError
   */
  append(bytes: Uint8Array, filter: BatchFilter): number {
    let epoch: number = none;
    const view = viewOf(bytes);
    let at = 0;
    while (bytes.length - at >= batchHeaderBytes) {
      const size = batchBytes(view, at);
      if (size < batchHeaderBytes || at + size > bytes.length) break;
      const next = batchBaseOffset(view, at) + batchLastOffsetDelta(view, at) + 1;
      const to = Math.min(next, this.end ?? next);
      if (filter.accept(view, at) && next > this.position)
        this.#appendBatch(bytes.subarray(at, at + size), to);
      this.position = Math.max(this.position, to);
      epoch = batchLeaderEpoch(view, at);
      this.positionEpoch = Math.max(this.positionEpoch, epoch);
      at += size;
    }
    if (at === 0 && bytes.length > 0)
      throw new CorruptBatchError(`${this.key}: no valid batch at offset ${this.position}`);
    return epoch;
  }

  #appendBatch(batch: Uint8Array, to: number): void {
    const { topic, partition, highWatermark } = this;
    const view = viewOf(batch);
    const base = batchBaseOffset(view, 0);
    checkBatch(`${this.key} at offset ${base}`, batch);
    const from = Math.max(base, this.position);
    if (from >= to || batchRecordsCount(view, 0) === 0) return;
    this.batches.push({ topic, partition, batch, from, to, highWatermark });
    this.bytes += batch.length;
  }
}

/** The partitions that have a position. */
export function positionsOf(partitions: Iterable<FetchedPartition>): Position[] {
  return [...partitions]
    .filter(({ position }) => position >= 0)
    .map(({ topic, partition, position, highWatermark, gaps }) => ({
      topic,
      partition,
      offset: position,
      lag: highWatermark < 0 ? -1 : countUsed(gaps, position, highWatermark),
      end: highWatermark,
    }));
}
