// Branded numbers and strings, which keep offsets, epochs and node ids from being mixed up.
// Arithmetic drops the brand, so results go through the checked constructors here.

import { assert } from "./assert.ts";

declare const brand: unique symbol;
export type Branded<T, B extends string> = T & { readonly [brand]: B };

/** Position of a record in a partition: dense, >= 0, below 2^53. */
export type Offset = Branded<number, "Offset">;
/** Kafka's `partitionLeaderEpoch`: int32 on the wire, >= 0. */
export type LeaderEpoch = Branded<number, "LeaderEpoch">;
/** Kafka's broker id: int32, >= 0. */
export type NodeId = Branded<number, "NodeId">;
export type PartitionIndex = Branded<number, "PartitionIndex">;
export type ProducerId = Branded<number, "ProducerId">;
/**
 * A node-local partition handle that indexes per-partition arrays. Slots are dense, are not reused
 * until the process restarts, and are never sent to another node.
 */
export type Slot = Branded<number, "Slot">;
/**
 * The position just after a frame in the node's log. The disk reports progress in these. Large
 * positions are rounded but keep their order, so a difference between two is only an estimate.
 */
export type LogPosition = Branded<number, "LogPosition">;
/** Position in the metadata log, starting at 1. Zero means that nothing has been applied. */
export type MetadataIndex = Branded<number, "MetadataIndex">;
/**
 * Identifies a Raft member by its disk (the directory id of KIP-853): 16 random bytes as 22
 * base64url characters, generated when the disk is first used. A wiped or replaced disk is a new
 * member.
 */
export type MemberId = Branded<string, "MemberId">;
/** 16 bytes as 22 characters of base64url, the form that Kafka's tools print. */
export type TopicId = Branded<string, "TopicId">;

/**
 * Producer ids from here up to 2^53 are derived from an Idempotency-Key. InitProducerId allocates
 * the lower ones.
 */
export const keyedProducerIdMin = 2 ** 52;
/** The outbox of a delay topic takes its producer ids from here up to `keyedProducerIdMin` (ADR 239). */
export const outboxProducerIdMin = 2 ** 51;
/** The sequence of such a batch if added partitions cannot move it, so that no leader fences it (ADR 324). */
export const fixedPartitionSequence = 0;
/** A client that chose such an id could block the key of another principal. */
export const reservedProducerIdMessage =
  "producer ids from 2^52 on are reserved; get one from InitProducerId";

/** Kafka's "none" in offset, epoch, node and producer fields. */
export type None = -1;
export const none: None = -1;

/** The all-zero id: "no topic id" on the wire. */
export const noTopicId = "AAAAAAAAAAAAAAAAAAAAAA" as TopicId; // proof: 16 zero bytes in base64url

export function offset(value: number): Offset {
  assert(Number.isSafeInteger(value) && value >= 0, "offset is a safe integer, and not negative");
  return value as Offset; // proof: the line above
}

export function leaderEpoch(value: number): LeaderEpoch {
  assert(Number.isInteger(value) && value >= 0 && value <= 0x7fffffff, "leader epoch fits int32");
  return value as LeaderEpoch; // proof: the line above
}

export function nodeId(value: number): NodeId {
  assert(Number.isInteger(value) && value >= 0 && value <= 0x7fffffff, "node id fits int32");
  return value as NodeId; // proof: the line above
}

export function partitionIndex(value: number): PartitionIndex {
  assert(Number.isInteger(value), "partition index is an integer");
  assert(value >= 0 && value <= 0x7fffffff, "partition index fits int32");
  return value as PartitionIndex; // proof: the two lines above
}

export function producerId(value: number): ProducerId {
  assert(Number.isSafeInteger(value), "producer id is a safe integer");
  assert(value >= 0, "producer id is not negative");
  return value as ProducerId; // proof: the two lines above
}

export function slot(value: number): Slot {
  assert(Number.isInteger(value), "slot is an integer");
  assert(value >= 0 && value <= 0x7fffffff, "slot fits int32");
  return value as Slot; // proof: the two lines above
}

export function toLogPosition(value: number): LogPosition {
  assert(Number.isInteger(value), "log position is an integer");
  assert(value >= 0, "log position is not negative");
  return value as LogPosition; // proof: the two lines above
}

/**
 * Maps a position below 2^58 to a safe integer for a node's registration, without reversing the
 * order of two positions. Those near 2^53 and above advance by one for every 4 KiB.
 */
export function toRegisteredPosition(position: number): number {
  const exactMax = 2 ** 53 - 2 ** 46;
  return position <= exactMax ? position : exactMax + Math.floor((position - exactMax) / 4096);
}

export function metadataIndex(value: number): MetadataIndex {
  assert(Number.isSafeInteger(value), "metadata index is a safe integer");
  assert(value >= 0, "metadata index is not negative");
  return value as MetadataIndex; // proof: the two lines above
}

/** The caller has checked that `value` is 22 characters of base64url. */
export function topicId(value: string): TopicId {
  assert(value.length === 22, "topic id has 22 characters");
  return value as TopicId; // proof: the line above and the caller
}

/** `value` must be newly generated or read from disk. */
export function memberId(value: string): MemberId {
  assert(value.length > 0, "member id must not be empty");
  return value as MemberId; // proof: the line above and the caller
}
