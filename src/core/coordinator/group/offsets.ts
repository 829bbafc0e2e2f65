// Committing, fetching, deleting (KIP-496) and expiring (KIP-211) a group's offsets.

import { ErrorCode } from "../../../base/error_code.ts";
import {
  type LeaderEpoch,
  type None,
  noTopicId,
  type Offset,
  type PartitionIndex,
  type TopicId,
} from "../../../base/ids.ts";
import { groupBytesMax } from "../../../limits/limits.ts";
import type { Producer } from "../runtime/state_machine.ts";
import type { Group } from "./group.ts";
import { memberOf, memberError } from "./join.ts";
import { type CommittedOffset, type GroupRecord, isAwaitedMarker, recordBytes } from "./records.ts";
import { resetSessionTimer } from "./rebalance.ts";
import { offsetBytes } from "./memory.ts";
import { canGrow, type ShardState } from "./state.ts";
import type { Operation } from "./operation.ts";
import { validateConsumerCommit } from "../consumer/offset_fencing.ts";

export interface CommitRequest {
  readonly groupId: string;
  /** -1 = not a member. */
  readonly generation: number;
  readonly memberId: string;
  readonly instanceId: string | null;
  /** -1 uses the broker's retention. */
  readonly retentionMs: number;
  /** The request version supports GROUP_ID_NOT_FOUND and member epochs. */
  readonly supportsGroupIdNotFound: boolean;
  readonly topics: readonly CommitTopic[];
  /** Set by TxnOffsetCommit: the offsets stay pending until this producer's transaction ends. */
  readonly producer?: Producer;
  /** The offsets are where a new group starts. They are ignored for a topic that it has begun. */
  readonly isStart?: boolean;
}

export interface CommitTopic {
  readonly name: string;
  readonly topicId: TopicId;
  readonly partitions: readonly CommitPartition[];
}

export interface CommitPartition {
  readonly partition: PartitionIndex;
  readonly offset: Offset | None;
  readonly leaderEpoch: LeaderEpoch | None;
  readonly metadata: string | null;
}

/** Cap on the expiration time, which the client controls. */
const timeMax = Number.MAX_SAFE_INTEGER;
/**
 * How many offsets retention periods an offset of our own consumers lasts at least. That period equals
 * the default retention of records, so after a single one the offset would expire with its first gap.
 */
const ownRetentionPeriods = 10;

type OffsetRecord = Extract<GroupRecord, { kind: "offset-commit" }>;

/** Returns error codes by topic and partition, in request order. */
export function planCommit(
  state: ShardState,
  operation: Operation,
  request: CommitRequest,
): readonly (readonly number[])[] {
  const code = validateCommit(state, operation, request);
  const expireTimestamp =
    request.retentionMs === -1 ? -1 : Math.min(operation.wall + request.retentionMs, timeMax);
  const records: OffsetRecord[] = [];
  const codes = request.topics.map((topic) => {
    const isIgnored = request.isStart && hasBegun(state, request.groupId, topic);
    return topic.partitions.map((each) => {
      if (code !== ErrorCode.NONE || isIgnored) return code;
      const metadata = each.metadata ?? "";
      if (metadata.length > state.settings.offsetMetadataMax)
        return ErrorCode.OFFSET_METADATA_TOO_LARGE;
      // The decoder saturates larger offsets, and storing that value would change the client's.
      if (Math.abs(each.offset) === Number.MAX_SAFE_INTEGER) return ErrorCode.OFFSET_OUT_OF_RANGE;
      records.push({
        kind: "offset-commit",
        group: request.groupId,
        topic: topic.name,
        partition: each.partition,
        value: {
          offset: each.offset,
          leaderEpoch: each.leaderEpoch,
          metadata,
          commitTimestamp: operation.wall,
          expireTimestamp,
          topicId: topic.topicId,
          isOwnClient: isOwnCommit(state, request, topic, each.partition),
        },
      });
      return ErrorCode.NONE;
    });
  });
  const stored = storeOffsets(state, operation, request.groupId, records, request.producer);
  return stored === ErrorCode.NONE ? codes : codes.map((partitions) => partitions.fill(stored));
}

/** Emits all records, or returns INVALID_COMMIT_OFFSET_SIZE or COORDINATOR_NOT_AVAILABLE. */
export function storeOffsets(
  state: ShardState,
  operation: Operation,
  groupId: string,
  records: readonly OffsetRecord[],
  producer?: Producer,
): number {
  // Each record repeats the group id, so the records can be far larger than the request.
  const bytes = records.reduce((sum, record) => sum + recordBytes(record), 0);
  if (bytes > state.settings.recordBytesMax) return ErrorCode.INVALID_COMMIT_OFFSET_SIZE;
  // A pending offset does not replace the committed one yet.
  const offsets = producer ? undefined : state.groups.get(groupId)?.offsets;
  let growth = 0;
  for (const { topic, partition, value } of records) {
    const previous = offsets?.get(topic)?.get(partition);
    growth += Math.max(
      0,
      offsetBytes(groupId, topic, value) - offsetBytes(groupId, topic, previous),
    );
  }
  if (growth > 0 && state.settings.memory.bytesOf(groupId) + growth > groupBytesMax)
    return ErrorCode.INVALID_COMMIT_OFFSET_SIZE;
  if (!canGrow(state, operation, groupId, growth)) return ErrorCode.COORDINATOR_NOT_AVAILABLE;
  for (const record of records) operation.records.push(record);
  operation.producer = producer ?? null;
  return ErrorCode.NONE;
}

/**
 * Whether `latest` no longer applies to the topic, because the group has an offset in it or wanted it
 * before it was created. A partition without an offset then starts at its first record.
 */
export function hasBegun(
  state: ShardState,
  groupId: string,
  { name, topicId }: Pick<CommitTopic, "name" | "topicId">,
): boolean {
  for (const [partition, stored] of state.groups.get(groupId)?.offsets.get(name) ?? []) {
    const committed = committedOf(state, groupId, name, topicId, partition);
    // Null for a marker, and for an offset in a deleted topic of the same name.
    if (committed === null ? stored.isOwnClient : committed.offset >= 0) return true;
  }
  return false;
}

/** A commit from outside the group, such as a reset, does not change whose offset it is. */
function isOwnCommit(
  state: ShardState,
  { groupId, memberId }: CommitRequest,
  { name, topicId }: CommitTopic,
  partition: PartitionIndex,
): boolean {
  if (memberId === "")
    return committedOf(state, groupId, name, topicId, partition)?.isOwnClient === true;
  return state.groups.get(groupId)?.consumer?.members.get(memberId)?.metadata.isOwnClient === true;
}

/** Members must be in the current generation. Any client may commit to an empty group. */
function validateCommit(state: ShardState, operation: Operation, request: CommitRequest): number {
  const { generation, memberId, instanceId } = request;
  const group = state.groups.get(request.groupId);
  if (group === undefined) {
    if (generation < 0) return ErrorCode.NONE;
    return request.supportsGroupIdNotFound
      ? ErrorCode.GROUP_ID_NOT_FOUND
      : ErrorCode.ILLEGAL_GENERATION;
  }
  if (generation < 0 && group.isEmpty()) return ErrorCode.NONE;
  // Producers older than KIP-447 do not know the consumer's membership.
  const isTransactional = request.producer !== undefined;
  if (generation < 0 && memberId === "" && instanceId === null)
    return isTransactional ? ErrorCode.NONE : ErrorCode.UNKNOWN_MEMBER_ID;
  if (group.consumer !== null)
    return validateConsumerCommit(group.consumer, request, request.supportsGroupIdNotFound);
  const code = memberError(group, memberId, instanceId);
  if (code !== ErrorCode.NONE) return code;
  if (generation !== group.generation) return ErrorCode.ILLEGAL_GENERATION;
  if (isTransactional) return ErrorCode.NONE;
  if (group.state === "CompletingRebalance") return ErrorCode.REBALANCE_IN_PROGRESS;
  resetSessionTimer(state, operation, memberOf(group, memberId));
  return ErrorCode.NONE;
}

/** The offset committed for a partition of the topic with this id, or null. */
export function committedOf(
  state: ShardState,
  groupId: string,
  topic: string,
  topicId: TopicId,
  partition: PartitionIndex,
): CommittedOffset | null {
  const committed = state.groups.get(groupId)?.offsets.get(topic)?.get(partition);
  if (committed === undefined || isAwaitedMarker(committed)) return null;
  // If the topic was deleted and recreated, the offset belongs to the old topic.
  const isStale =
    committed.topicId !== noTopicId && topicId !== noTopicId && committed.topicId !== topicId;
  return isStale ? null : committed;
}

export interface OffsetDeleteRequest {
  readonly groupId: string;
  readonly topics: readonly {
    readonly name: string;
    readonly partitions: readonly PartitionIndex[];
  }[];
}

/** The top-level error code and, if that is NONE, one code per topic. */
export interface OffsetDeleteResult {
  readonly code: number;
  readonly codes: readonly number[];
}

export function planOffsetDelete(
  state: ShardState,
  operation: Operation,
  request: OffsetDeleteRequest,
): OffsetDeleteResult {
  if (request.groupId === "") return { code: ErrorCode.INVALID_GROUP_ID, codes: [] };
  const group = state.groups.get(request.groupId);
  if (group === undefined) return { code: ErrorCode.GROUP_ID_NOT_FOUND, codes: [] };
  if (group.state !== "Empty" && !group.usesConsumerProtocol())
    return { code: ErrorCode.NON_EMPTY_GROUP, codes: [] };
  const codes = request.topics.map((topic) => {
    if (group.isSubscribedTo(topic.name)) return ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC;
    const committed = group.offsets.get(topic.name);
    for (const partition of topic.partitions) {
      const record = tombstone(group, topic.name, partition);
      if (committed?.has(partition) || state.pendingOffsets.has(record))
        operation.records.push(record);
    }
    return ErrorCode.NONE;
  });
  return { code: ErrorCode.NONE, codes };
}

/** Yields a tombstone for each of the group's offsets. */
export function* tombstonesOf(state: ShardState, group: Group): Generator<GroupRecord> {
  for (const { topic, partition } of state.pendingOffsets.ofGroup(group.id))
    yield tombstone(group, topic, partition);
  for (const [topic, partitions] of group.offsets)
    for (const partition of partitions.keys()) yield tombstone(group, topic, partition);
}

/**
 * Adds tombstones for at most `countMax` expired offsets. Returns true if no offsets will remain.
 *
 * A group keeps its offsets while it has members, and retention starts when it becomes empty.
 * Retention starts at the commit instead for standalone consumers, and for topics that a stable
 * consumer group no longer subscribes to. The offsets of Pyralog's own consumers also wait for the
 * retention of their topic.
 */
export function expireOffsets(
  state: ShardState,
  operation: Operation,
  group: Group,
  countMax: number,
): boolean {
  // A tombstone would also delete the pending offset of its partition.
  if (state.pendingOffsets.hasGroup(group.id)) return false;
  if (group.offsets.size === 0) return true;
  const since = retentionStart(group);
  if (since === "never") return false;
  let hasRemaining = false;
  const lengthMax = operation.records.length + countMax;
  for (const [topic, partitions] of group.offsets) {
    const isNeeded = group.isSubscribedTo(topic) || canResume(state, group, topic);
    for (const [partition, committed] of partitions) {
      if (operation.records.length === lengthMax) return false;
      const start = since === "commit" ? committed.commitTimestamp : group.stateTimestamp;
      const periods =
        committed.isOwnClient && !isAwaitedMarker(committed) ? ownRetentionPeriods : 1;
      const end =
        committed.expireTimestamp === -1
          ? start + periods * state.settings.offsetsRetentionMs
          : committed.expireTimestamp;
      if (!isNeeded && operation.time >= end)
        operation.records.push(tombstone(group, topic, partition));
      else hasRemaining = true;
    }
  }
  return !hasRemaining;
}

/**
 * Whether one of Pyralog's own consumers could still continue in a partition of the topic. Its other
 * offsets in that topic are then kept too, because they show which records it has missed.
 */
function canResume(state: ShardState, group: Group, name: string): boolean {
  const { cluster } = state.settings;
  const topic = cluster.topicByName(name);
  for (const [partition, { isOwnClient, topicId, offset }] of group.offsets.get(name) ?? []) {
    const slot = isOwnClient && topic?.id === topicId ? topic.slotOf(partition) : undefined;
    if (slot !== undefined && offset >= cluster.logStartOf(slot)) return true;
  }
  return false;
}

function retentionStart(group: Group): "commit" | "empty" | "never" {
  if (group.protocolType === null) return "commit";
  if (group.state === "Empty") return group.stateTimestamp === -1 ? "commit" : "empty";
  const hasKnownSubscriptions =
    group.state === "Stable" && group.usesConsumerProtocol() && group.subscribed !== null;
  return hasKnownSubscriptions ? "commit" : "never";
}

function tombstone(
  group: Group,
  topic: string,
  partition: PartitionIndex,
): Extract<GroupRecord, { kind: "offset-tombstone" }> {
  return { kind: "offset-tombstone", group: group.id, topic, partition };
}
