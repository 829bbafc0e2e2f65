// ListOffsets (2), v1-11: finds the offset for a timestamp. Special timestamps: -1 latest (the high
// watermark), -2 earliest, -3 max timestamp (v7), -4 earliest local (v8), -5 latest tiered (v9), -6
// earliest pending upload (v11). -5 and -6 return no offset unless the topic is tiered.
//
// With read_committed, latest is the last stable offset, and no record at or above it is returned.
// A record below the log start offset is never returned, even if its batch is still stored.
//
// Errors per partition: UNKNOWN_TOPIC_OR_PARTITION, UNSUPPORTED_VERSION (special timestamp too new
// for the version), INVALID_REQUEST (duplicate), KAFKA_STORAGE_ERROR, FENCED_LEADER_EPOCH,
// UNKNOWN_LEADER_EPOCH.

import type {
  ListOffsetsRequest,
  ListOffsetsResponse,
} from "../../../../proto/kafka/02_list_offsets.ts";
import { epochContaining } from "../../../contracts/log/epochs.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import {
  type LeaderEpoch,
  none,
  type None,
  type Offset,
  offset,
  type PartitionIndex,
  type Slot,
} from "../../../base/ids.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";
import type { Call, ReadOutcome } from "../../../contracts/host/node_contract.ts";
import {
  batchAttributes,
  batchBaseOffset,
  batchLastOffsetDelta,
  batchLeaderEpoch,
  batchMaxTimestamp,
  batchProducerId,
} from "../../../wire/batch.ts";
import { isRejected } from "../../../wire/rejection.ts";
import { findRecord, type OffsetAndTimestamp } from "../../../wire/records.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { PartitionSet } from "./partition_set.ts";
import { IsolationLevel } from "../../../wire/markers.ts";

const Time = {
  latest: -1,
  earliest: -2,
  maxTimestamp: -3,
  earliestLocal: -4,
  latestTiered: -5,
  earliestPending: -6,
} as const;
/** The first version that supports each special timestamp, indexed by its negation. */
const specialSince = [0, 1, 1, 7, 8, 9, 11] as const;

type PartitionResponse = ListOffsetsResponse["topics"][number]["partitions"][number];
type RequestPartition = ListOffsetsRequest["topics"][number]["partitions"][number];
type ListCall = Call<ListOffsetsRequest, ListOffsetsResponse>;

function partitionResponse(
  partitionIndex: PartitionIndex,
  errorCode: number,
  at: Offset | None,
  timestamp: number,
  epoch: LeaderEpoch | None,
): PartitionResponse {
  return { partitionIndex, errorCode, timestamp, offset: at, leaderEpoch: epoch };
}

function handle(broker: Broker, call: ListCall): void {
  const topics = call.request.topics.map((topic) => ({
    name: topic.name,
    partitions: new Array<PartitionResponse>(topic.partitions.length),
  }));
  let pending = 1;
  const finishOne = (): void => {
    pending -= 1;
    if (pending === 0) broker.reply(call, { throttleTimeMs: 0, topics });
  };
  const duplicates = duplicatePartitions(call);
  for (const [t, topic] of call.request.topics.entries()) {
    for (const [p, query] of topic.partitions.entries()) {
      const denial = broker.access.check(call, "Topic", topic.name);
      if (denial !== null || duplicates.has(topic.name, query.partitionIndex)) {
        const responses = topics[t]?.partitions;
        if (responses !== undefined)
          responses[p] = noOffset(query, denial?.code ?? ErrorCode.INVALID_REQUEST);
        continue;
      }
      pending += 1;
      listPartition(broker, call, topic.name, query, (found) => {
        const responses = topics[t]?.partitions;
        if (responses !== undefined) responses[p] = found;
        finishOne();
      });
    }
  }
  finishOne();
}

function duplicatePartitions(call: ListCall): PartitionSet {
  const seen = new PartitionSet();
  const duplicates = new PartitionSet();
  for (const { name, partitions } of call.request.topics) {
    for (const { partitionIndex } of partitions)
      if (!seen.add(name, partitionIndex)) duplicates.add(name, partitionIndex);
  }
  return duplicates;
}

/** A response without an offset. The code is NONE if no record matches. */
function noOffset(query: RequestPartition, code: number): PartitionResponse {
  return partitionResponse(query.partitionIndex, code, none, -1, none);
}

function listPartition(
  broker: Broker,
  call: ListCall,
  name: string,
  query: RequestPartition,
  done: (found: PartitionResponse) => void,
): void {
  const reject = (code: number): void => done(noOffset(query, code));
  if (query.timestamp < 0 && call.version < (specialSince[-query.timestamp] ?? Infinity))
    return reject(ErrorCode.UNSUPPORTED_VERSION);
  const slot = broker.image.topicByName(name)?.slots[query.partitionIndex];
  if (slot === undefined) return reject(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION);
  const knownSlot = slot as Slot; // proof: the image stores only valid slots
  const { partitions } = broker;
  const isCommitted = call.request.isolationLevel === IsolationLevel.read_committed;
  const list = (code: number): void => {
    if (code !== ErrorCode.NONE) return reject(code);
    const epoch = broker.partitions.epochOf(knownSlot);
    if (query.currentLeaderEpoch > epoch) return reject(ErrorCode.UNKNOWN_LEADER_EPOCH);
    if (
      query.currentLeaderEpoch >= 0 &&
      query.currentLeaderEpoch < broker.image.leaderSinceOf(knownSlot)
    )
      return reject(ErrorCode.FENCED_LEADER_EPOCH);
    const end = isCommitted
      ? offset(partitions.transactions.lastStableOf(knownSlot))
      : partitions.highWatermarkOf(knownSlot);
    const ifVisible = (found: PartitionResponse): void =>
      done(isCommitted && found.offset >= end ? noOffset(query, ErrorCode.NONE) : found);
    if (query.timestamp === Time.maxTimestamp)
      byMaxTimestamp(broker, call, knownSlot, query, ifVisible);
    else if (query.timestamp < 0) bySpecialTimestamp(broker, knownSlot, query, end, done);
    else byTime(broker, call, knownSlot, query, offset(0), ifVisible);
  };
  if (isCommitted) partitions.transactions.whenReadable(knownSlot, list);
  else partitions.whenOpen(knownSlot, list);
}

function bySpecialTimestamp(
  broker: Broker,
  slot: Slot,
  query: RequestPartition,
  end: Offset,
  done: (found: PartitionResponse) => void,
): void {
  const found = (at: Offset | None, leaderEpoch: LeaderEpoch | None): void =>
    done(partitionResponse(query.partitionIndex, ErrorCode.NONE, at, -1, leaderEpoch));
  const foundAt = (at: number): void => found(offset(at), epochAt(broker, slot, offset(at)));
  const { image } = broker;
  const isUploaded = image.remoteLogOf(slot).chunks.length > 0;
  switch (query.timestamp) {
    case Time.latest:
      return found(end, broker.partitions.epochOf(slot));
    case Time.earliest:
      return foundAt(image.logStartOf(slot));
    case Time.earliestLocal:
      return foundAt(image.localStartOf(slot));
    case Time.latestTiered:
      return isUploaded ? foundAt(image.remoteEndOf(slot) - 1) : found(none, none);
    default:
      return image.isTiered(slot) ? foundAt(image.remoteEndOf(slot)) : found(none, none);
  }
}

/** Finds the first record, starting at `from`, with the requested timestamp or a later one. */
function byTime(
  broker: Broker,
  call: Call,
  slot: Slot,
  query: RequestPartition,
  from: Offset,
  done: (found: PartitionResponse) => void,
): void {
  lookup(broker, call, slot, "timestamp", query, from, (found) => {
    if (typeof found === "number") return done(noOffset(query, found));
    if (found === null) return done(noOffset(query, ErrorCode.NONE));
    if (found.record !== null) return done(recordResponse(query, found.epoch, found.record));
    // The matching record of this batch is below the log start offset.
    byTime(broker, call, slot, query, found.end, done);
  });
}

function byMaxTimestamp(
  broker: Broker,
  call: Call,
  slot: Slot,
  query: RequestPartition,
  done: (found: PartitionResponse) => void,
): void {
  lookup(broker, call, slot, "max-timestamp", query, offset(0), (found) => {
    if (typeof found === "number") return done(noOffset(query, found));
    if (found === null) return done(noOffset(query, ErrorCode.NONE));
    const best = found.record;
    if (found.isComplete || best?.timestamp === found.maxTimestamp)
      return done(recordResponse(query, found.epoch, best));
    // The log starts inside this batch, after its max timestamp record, so a later batch may have a
    // higher timestamp than the remaining records.
    lookup(broker, call, slot, "max-timestamp", query, found.end, (later) => {
      if (typeof later === "number") return done(noOffset(query, later));
      const newer = later?.record ?? null;
      if (later === null || newer === null || (best !== null && best.timestamp >= newer.timestamp))
        return done(recordResponse(query, found.epoch, best));
      done(recordResponse(query, later.epoch, newer));
    });
  });
}

/** The result of a lookup. */
export interface FoundBatch {
  /** The matching record, ignoring those below the log start offset. */
  readonly record: OffsetAndTimestamp | null;
  /** None of its records is deleted. */
  readonly isComplete: boolean;
  readonly maxTimestamp: number;
  readonly attributes: number;
  readonly producerId: number;
  readonly epoch: number;
  /** Its last offset plus one. */
  readonly end: Offset;
}

/** Calls `done` with the matching batch, null if there is none, or an error code. */
export function lookup(
  broker: Broker,
  call: Call,
  slot: Slot,
  by: "timestamp" | "max-timestamp",
  query: { readonly timestamp: number },
  from: Offset,
  done: (found: FoundBatch | null | number) => void,
): void {
  const { image, partitions } = broker;
  const topicId = image.slotTopic(slot)?.id;
  const search = (finish: typeof done): void => {
    // The topic was deleted between two lookups, or while this one was queued.
    if (!partitions.isOpen(slot) || image.slotTopic(slot)?.id !== topicId)
      return finish(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION);
    const limit = partitions.highWatermarkOf(slot);
    const start = offset(Math.max(from, partitions.logStartOf(slot)));
    if (start >= limit) return finish(null);
    const value = by === "timestamp" ? query.timestamp : -1;
    const onFound = (outcome: ReadOutcome): void => finish(foundBatch(outcome, by, value, start));
    partitions.timeLookups.find(slot, by, value, start, limit, ownerOf(call), onFound);
  };
  broker.clientLookups.add(call, {
    start: (release) =>
      search((found) => {
        release();
        done(found);
      }),
    fail: () => done(ErrorCode.KAFKA_STORAGE_ERROR),
  });
}

function foundBatch(
  outcome: ReadOutcome,
  by: "timestamp" | "max-timestamp",
  value: number,
  logStart: Offset,
): FoundBatch | null | number {
  if (outcome.status !== "ok" && outcome.status !== "absent") return ErrorCode.KAFKA_STORAGE_ERROR;
  const bytes = outcome.records;
  if (bytes.byteLength === 0) return null;
  const record = findRecord(bytes, by, value, logStart);
  if (isRejected(record)) return ErrorCode.CORRUPT_MESSAGE;
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  const base = batchBaseOffset(view, 0);
  return {
    record,
    isComplete: base >= logStart,
    maxTimestamp: batchMaxTimestamp(view, 0),
    attributes: batchAttributes(view, 0),
    producerId: batchProducerId(view, 0),
    epoch: batchLeaderEpoch(view, 0),
    end: offset(base + batchLastOffsetDelta(view, 0) + 1),
  };
}

function recordResponse(
  query: RequestPartition,
  epoch: number,
  record: OffsetAndTimestamp | null,
): PartitionResponse {
  if (record === null) return noOffset(query, ErrorCode.NONE);
  return partitionResponse(
    query.partitionIndex,
    ErrorCode.NONE,
    offset(record.offset),
    record.timestamp,
    epoch < 0 ? none : (epoch as LeaderEpoch), // proof: stamped by a leader
  );
}

/** The epoch that owns an offset: the last one that starts at or below it. -1 for old remote offsets. */
function epochAt(broker: Broker, slot: Slot, at: Offset): LeaderEpoch | None {
  return epochContaining(broker.image.epochsOf(slot), at)?.epoch ?? none;
}

export const listOffsets = defineHandler<ListOffsetsRequest, ListOffsetsResponse>(
  "ListOffsets",
  handle,
);
