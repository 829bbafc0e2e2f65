// Decides what a fetch may read of each partition: its ACLs, its leader or follower, its epoch and its
// offset. The result is in the fields of the `FetchPartition`. These functions read no records.

import { ErrorCode } from "../../../base/error_code.ts";
import { none, noTopicId, type Offset, type Slot } from "../../../base/ids.ts";
import type { Environment, Partitions } from "../../partition/partition.ts";
import type { Access } from "../access/access.ts";
import type { FetchCall, FetchJob } from "./fetch_job.ts";
import type { FetchPartition } from "./fetch_partition.ts";
import { isErasable } from "./key_selection.ts";

export interface ValidationHost extends Environment {
  readonly partitions: Partitions;
  readonly access: Access;
}

/**
 * Whether this node leads the partition but is still recovering its log end. That can take any
 * time, so a fetch treats it like waiting for records and reads its other partitions meanwhile.
 */
export function isRecovering(broker: ValidationHost, slot: Slot): boolean {
  const { partitions } = broker;
  return !partitions.isOpen(slot) && partitions.isLeader(slot) && !partitions.isLocal(slot);
}

/** Nodes do not replicate with Fetch, so a replica id changes only the required permission. */
export function isDenied(
  broker: ValidationHost,
  part: FetchPartition,
  call: FetchCall,
  topic = topicOf(broker, part),
): boolean {
  const { access } = broker;
  const name = part.id === noTopicId ? part.name : topic?.name;
  if (name === undefined) return false;
  if (!isFromReplica(call)) return access.check(call, "Topic", name) !== null;
  if (access.check(call, "Cluster") !== null) return true;
  access.auditRead(call, name);
  return false;
}

function topicOf(broker: ValidationHost, { id, name }: FetchPartition) {
  const { image } = broker;
  return id === noTopicId ? image.topicByName(name) : image.topicById(id);
}

/** Runs before every read, so a long poll returns nothing that was written after a revocation. */
export function resolve(broker: ValidationHost, part: FetchPartition, call: FetchCall): void {
  const topic = topicOf(broker, part);
  if (isDenied(broker, part, call, topic)) {
    part.slot = -1;
    part.code = ErrorCode.TOPIC_AUTHORIZATION_FAILED;
    return;
  }
  const slot = topic?.slots[part.partition];
  part.slot = slot ?? -1;
  if (slot !== undefined) part.code = ErrorCode.NONE;
  else
    part.code =
      part.id !== noTopicId && topic === undefined
        ? ErrorCode.UNKNOWN_TOPIC_ID
        : ErrorCode.UNKNOWN_TOPIC_OR_PARTITION;
}

/** A local partition has no other node that could have taken it over. */
export function isBeyondEnd(
  broker: ValidationHost,
  { slot, code, fetchOffset, logStart }: FetchPartition,
): boolean {
  if (code !== ErrorCode.OFFSET_OUT_OF_RANGE || fetchOffset < logStart) return false;
  return !broker.partitions.isLocal(slot as Slot); // proof: a validated partition
}

export function validatePartition(
  broker: ValidationHost,
  part: FetchPartition,
  job: FetchJob,
): void {
  const { rackId } = job.call.request;
  const { partitions, image } = broker;
  resolve(broker, part, job.call);
  part.highWatermark = -1;
  part.logStart = -1;
  part.divergence = null;
  if (part.slot < 0) return;
  const slot = part.slot as Slot; // proof: set by resolve
  if (isRecovering(broker, slot)) {
    part.code = ErrorCode.OFFSET_NOT_AVAILABLE;
    return;
  }
  // Only a read by the leader's index stops at an erasure marker.
  const needsIndex = job.keys !== null && isErasable(broker, part);
  if (needsIndex && job.keyFetch === null) {
    part.code = ErrorCode.INVALID_REQUEST;
    return;
  }
  if (!partitions.isOpen(slot)) {
    const isLeader = broker.partitions.isLeader(slot);
    // A client that sends neither a rack nor a leader epoch did not mean to fetch from a
    // follower.
    const allowsFollower = (rackId !== "" || part.currentLeaderEpoch >= 0) && !needsIndex;
    if (isLeader || !allowsFollower || !partitions.isStored(slot)) {
      part.code = isLeader ? ErrorCode.KAFKA_STORAGE_ERROR : ErrorCode.NOT_LEADER_OR_FOLLOWER;
      return;
    }
  }
  if (part.currentLeaderEpoch > image.epochOf(slot)) {
    part.code = ErrorCode.UNKNOWN_LEADER_EPOCH;
    return;
  }
  if (rejectOldEpoch(broker, part)) return;
  part.logStart = partitions.logStartOf(slot);
  if (!partitions.isOpen(slot)) return validateFollowerRead(broker, part, slot);
  part.highWatermark = partitions.highWatermarkOf(slot);
  const end = partitions.endOf(slot);
  if (part.lastFetchedEpoch >= 0 && checkDivergence(broker, part, slot, end)) return;
  if (part.fetchOffset < part.logStart || part.fetchOffset > end) {
    part.code = ErrorCode.OFFSET_OUT_OF_RANGE;
    return;
  }
  if (rackId === "" || needsIndex) return;
  const near = partitions.followerFetch.preferredReplica(slot, rackId, job.call.connection);
  if (near !== none) (job.preferred ??= new Map()).set(part, near);
}

/**
 * Returns true if the fetch is fenced. An older epoch of the same leader is fenced too, although
 * nothing was truncated, because librdkafka validates its position (KIP-320) while a fetch is in
 * flight:
 *
 * 1. A consumer at offset 100 of epoch 4 learns of epoch 5, and requests the end of epoch 4.
 * 2. Its earlier fetch returns offsets 100 to 109, of epoch 5.
 * 3. The end, 100, is now below its position, so it infers a truncation and reads them again.
 */
export function rejectOldEpoch(broker: ValidationHost, part: FetchPartition): boolean {
  const epoch = broker.image.epochOf(part.slot as Slot); // proof: a resolved partition
  if (part.currentLeaderEpoch < 0 || part.currentLeaderEpoch >= epoch) return false;
  part.code = ErrorCode.FENCED_LEADER_EPOCH;
  return true;
}

/** A follower's high watermark lags, so it never reports a higher offset as out of range. */
function validateFollowerRead(broker: ValidationHost, part: FetchPartition, slot: Slot): void {
  const { partitions } = broker;
  const highWatermark = partitions.highWatermarkOf(slot);
  part.highWatermark = highWatermark;
  if (part.lastFetchedEpoch >= 0 && checkDivergence(broker, part, slot, highWatermark)) return;
  if (part.fetchOffset < part.logStart) part.code = ErrorCode.OFFSET_OUT_OF_RANGE;
  else if (part.fetchOffset >= highWatermark && !partitions.followerFetch.follow(slot))
    part.code = ErrorCode.OFFSET_NOT_AVAILABLE;
}

/** Whether the consumer has already read past this follower's high watermark. */
export function isAhead(
  broker: ValidationHost,
  { slot, code, fetchOffset, highWatermark }: FetchPartition,
): boolean {
  if (code !== ErrorCode.NONE || fetchOffset <= highWatermark) return false;
  return !broker.partitions.isOpen(slot as Slot); // proof: a validated partition
}

/**
 * Detects that the client has read past the end of its last epoch and must truncate (KIP-595).
 */
function checkDivergence(
  broker: ValidationHost,
  part: FetchPartition,
  slot: Slot,
  end: Offset,
): boolean {
  const last = broker.image.epochEnd(slot, part.lastFetchedEpoch, end);
  if (last.epoch === part.lastFetchedEpoch && part.fetchOffset <= last.end) return false;
  if (last.epoch < 0 || last.end < 0) {
    part.code = ErrorCode.OFFSET_OUT_OF_RANGE;
    return true;
  }
  part.divergence = last;
  return true;
}

export function isFromReplica({ request }: FetchCall): boolean {
  return request.replicaId >= 0 || request.replicaState.replicaId >= 0;
}
