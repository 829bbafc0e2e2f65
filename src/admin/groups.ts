// Consumer groups: members, committed offsets and lag.

import type { ResponseOf } from "../../proto/schema.ts";
import { ErrorCode } from "../base/error_code.ts";
import { noTopicId, partitionIndex } from "../base/ids.ts";
import type { apis } from "../wire/apis.ts";
import { assignmentOf, createAssignmentBudget, describedPartitions } from "../wire/assignment.ts";
import { checkResult, type Endpoint, keyOf, type PartitionId } from "./endpoint.ts";
import { PartitionMap } from "./partition_map.ts";
import {
  checkNoJobRuns,
  deleteShareOffsets,
  describeShareProgress,
  type ShareProgress,
} from "./share_groups.ts";
import { countUsed, type OffsetGaps } from "../contracts/operations/offset_gaps.ts";

export interface GroupSummary {
  readonly group: string;
  /** "Stable", "Empty", ... */
  readonly state: string;
  /** "classic", "consumer", ...; empty if the broker does not report it. */
  readonly type: string;
  /** "consumer" for groups that read topics. */
  readonly protocol: string;
}

export interface GroupMember {
  readonly memberId: string;
  /** The `group.instance.id` of a static member. */
  readonly instanceId: string | null;
  readonly clientId: string;
  readonly host: string;
  readonly assigned: PartitionId[];
  /** Only in a KIP-848 group: the partitions that the member is moving to, its epoch and protocol. */
  readonly target?: PartitionId[];
  readonly epoch?: number;
  readonly type?: "classic" | "consumer";
}

export interface GroupDescription extends GroupSummary {
  /** The assignor in use; empty for a classic group that is not stable. */
  readonly assignor: string;
  /** The epoch of a KIP-848 group. */
  readonly epoch?: number;
  readonly members: GroupMember[];
}

export interface CommittedOffset extends PartitionId {
  /** The next offset to read. */
  readonly offset: number;
  readonly metadata: string;
}

export interface GroupLag extends PartitionId {
  /** The next offset that the group will read, or null if it has no committed offset. */
  readonly offset: number | null;
  readonly metadata: string;
  /** The log end offset; null if the partition has no leader. */
  readonly end: number | null;
  /** Null if the partition has no leader, or has records but no committed offset. */
  readonly lag: number | null;
}

/** Returns the groups that the endpoint coordinates. With an error code, some are missing. */
export async function listGroups(
  node: Endpoint,
): Promise<{ errorCode: number; groups: GroupSummary[] }> {
  const { errorCode, groups } = await node.call("ListGroups", {
    statesFilter: [],
    typesFilter: [],
  });
  return {
    errorCode,
    groups: groups.map(({ groupId, groupState, groupType, protocolType }) => ({
      group: groupId,
      state: groupState,
      type: groupType,
      protocol: protocolType,
    })),
  };
}

/** Describes a classic, a KIP-848 or a share group. Fails with GROUP_ID_NOT_FOUND. */
export async function describeGroup(node: Endpoint, group: string): Promise<GroupDescription> {
  // Each API reports a group of another type as missing. Sending all three at once saves two round trips.
  const includeAuthorizedOperations = false;
  const request = { groupIds: [group], includeAuthorizedOperations };
  const [classic, consumer, share] = await Promise.all([
    node.call("DescribeGroups", { groups: [group], includeAuthorizedOperations }),
    node.newestVersion("ConsumerGroupDescribe") < 0
      ? null
      : node.call("ConsumerGroupDescribe", request),
    node.newestVersion("ShareGroupDescribe") < 0 ? null : node.call("ShareGroupDescribe", request),
  ]);
  if (classic.groups[0]?.groupState !== "Dead") return classicGroupOf(node, group, classic);
  if (consumer === null) throw node.errorOf(ErrorCode.GROUP_ID_NOT_FOUND, `group ${group}`, null);
  return consumer.groups[0]?.errorCode === ErrorCode.GROUP_ID_NOT_FOUND && share !== null
    ? shareGroupOf(node, group, share)
    : consumerGroupOf(node, group, consumer);
}

function classicGroupOf(
  node: Endpoint,
  group: string,
  { groups: [result] }: ResponseOf<typeof apis.DescribeGroups>,
): GroupDescription {
  const found = checkResult(node, result, `group ${group}`);
  // The group's leader chooses the assignments, so one limit covers all members.
  const budget = createAssignmentBudget();
  const partitionsOf = (bytes: Uint8Array): PartitionId[] => [...assignmentOf(bytes, budget)];
  return {
    group,
    state: found.groupState,
    type: "classic",
    protocol: found.protocolType,
    assignor: found.protocolData,
    members: found.members.map((member) => ({
      memberId: member.memberId,
      instanceId: member.groupInstanceId,
      clientId: member.clientId,
      host: member.clientHost.replace(/^\//, ""),
      assigned: found.protocolType === "consumer" ? partitionsOf(member.memberAssignment) : [],
    })),
  };
}

function consumerGroupOf(
  node: Endpoint,
  group: string,
  { groups }: ResponseOf<typeof apis.ConsumerGroupDescribe>,
): GroupDescription {
  const found = checkResult(node, groups[0], `group ${group}`);
  return {
    group,
    state: found.groupState,
    type: "consumer",
    protocol: "consumer",
    assignor: found.assignorName,
    epoch: found.groupEpoch,
    members: found.members.map((member) => ({
      memberId: member.memberId,
      instanceId: member.instanceId,
      clientId: member.clientId,
      host: member.clientHost.replace(/^\//, ""),
      assigned: describedPartitions(member.assignment),
      target: describedPartitions(member.targetAssignment),
      epoch: member.memberEpoch,
      type: member.memberType === 0 ? "classic" : "consumer",
    })),
  };
}

function shareGroupOf(
  node: Endpoint,
  group: string,
  { groups }: ResponseOf<typeof apis.ShareGroupDescribe>,
): GroupDescription {
  const found = checkResult(node, groups[0], `group ${group}`);
  return {
    group,
    state: found.groupState,
    type: "share",
    protocol: "share",
    assignor: found.assignorName,
    members: found.members.map((member) => ({
      memberId: member.memberId,
      instanceId: null,
      clientId: member.clientId,
      host: member.clientHost.replace(/^\//, ""),
      assigned: describedPartitions(member.assignment),
    })),
  };
}

/** A share group's start offsets take the place of committed offsets. */
export function startOffsetsOf(progress: ShareProgress): CommittedOffset[] {
  return progress.flatMap(({ topic, partition, startOffset: offset }) =>
    offset < 0 ? [] : { topic, partition, offset, metadata: "" },
  );
}

/** Returns all committed offsets of a consumer group, or the start offsets of a share group. */
export async function groupOffsets(node: Endpoint, group: string): Promise<CommittedOffset[]> {
  const committed = await fetchOffsets(node, group);
  return committed.length > 0
    ? committed
    : startOffsetsOf((await describeShareProgress(node, group)) ?? []);
}

/** The lag of a share group counts only its unfinished records. */
export async function computeShareLag(
  progress: ShareProgress,
  endsOf: EndsOf,
): Promise<GroupLag[]> {
  const progressOf = PartitionMap.of(progress);
  const lags = await computeLag(startOffsetsOf(progress), [], endsOf);
  return lags
    .filter(({ offset }) => offset !== null)
    .map((each) => {
      const lag = progressOf.get(each)?.lag ?? -1;
      return { ...each, lag: lag < 0 ? null : lag };
    });
}

/** Deletes an empty group and its offsets. Fails with NON_EMPTY_GROUP also while a queue's job runs. */
export async function deleteGroup(node: Endpoint, group: string): Promise<void> {
  checkNoJobRuns(node, group, (await describeShareProgress(node, group)) ?? []);
  const { results } = await node.call("DeleteGroups", { groupsNames: [group] });
  checkResult(node, results[0], `group ${group}`);
}

/**
 * Returns the committed offsets of these partitions (null: all). With `requireStable`, fails with
 * UNSTABLE_OFFSET_COMMIT while an open transaction can change one (KIP-447).
 */
export async function fetchOffsets(
  ...args: Parameters<typeof fetchCommits>
): Promise<CommittedOffset[]> {
  return (await fetchCommits(...args)).filter(({ offset }) => offset >= 0);
}

/** Like `fetchOffsets`, including the entries whose offset is -1. */
export async function fetchCommits(
  ...args: Parameters<typeof fetchCommitsWithEpochs>
): Promise<CommittedOffset[]> {
  return (await fetchCommitsWithEpochs(...args)).map(({ topic, partition, offset, metadata }) => ({
    topic,
    partition,
    offset,
    metadata,
  }));
}

/** Like `fetchCommits`. A leader epoch is -1 if none was committed, and means nothing in another cluster. */
export async function fetchCommitsWithEpochs(
  node: Endpoint,
  group: string,
  selected: readonly PartitionId[] | null = null,
  requireStable = false,
): Promise<(CommittedOffset & { readonly leaderEpoch: number })[]> {
  const topics =
    selected &&
    [...Map.groupBy(selected, ({ topic }) => topic)].map(([name, each]) => ({
      name,
      topicId: noTopicId,
      partitionIndexes: each.map(({ partition }) => partitionIndex(partition)),
    }));
  const isSingle = node.newestVersion("OffsetFetch") < 8;
  const request = {
    groupId: isSingle ? group : "",
    topics: isSingle ? topics : [],
    groups: isSingle ? [] : [{ groupId: group, memberId: null, memberEpoch: -1, topics }],
    requireStable,
  };
  const response = await node.call("OffsetFetch", request, 9);
  const found = checkResult(node, isSingle ? response : response.groups[0], `group ${group}`);
  return found.topics.flatMap(({ name: topic, partitions }) =>
    partitions.map((result) => {
      const { partitionIndex: partition, committedOffset: offset, metadata } = result;
      if (result.errorCode !== ErrorCode.NONE)
        checkResult(node, result, `group ${group}, ${keyOf({ topic, partition })}`);
      const leaderEpoch = result.committedLeaderEpoch;
      return { topic, partition, offset, leaderEpoch, metadata: metadata ?? "" };
    }),
  );
}

/**
 * Deletes the group's offsets for a topic or one of its partitions, and returns them. Fails with
 * GROUP_SUBSCRIBED_TO_TOPIC while a member subscribes to the topic (KIP-496).
 */
export async function deleteOffsets(
  node: Endpoint,
  group: string,
  { topic, partition }: { readonly topic: string; readonly partition?: number | undefined },
): Promise<CommittedOffset[]> {
  const progress = await describeShareProgress(node, group);
  const offsets = (progress ? startOffsetsOf(progress) : await fetchOffsets(node, group)).filter(
    (each) => each.topic === topic && each.partition === (partition ?? each.partition),
  );
  if (progress !== null) {
    const message = "a share group's offsets can be deleted only for a whole topic";
    if (partition !== undefined)
      throw node.errorOf(ErrorCode.INVALID_REQUEST, `group ${group}`, message);
    const own = progress.filter((each) => each.topic === topic);
    checkNoJobRuns(node, group, own);
    await deleteShareOffsets(node, group, topic);
    return offsets;
  }
  const partitions = offsets.map((each) => ({ partitionIndex: partitionIndex(each.partition) }));
  const request = { groupId: group, topics: [{ name: topic, partitions }] };
  const response = checkResult(node, await node.call("OffsetDelete", request), `group ${group}`);
  for (const { errorCode } of response.topics.flatMap((each) => each.partitions)) {
    const isSubscribed = errorCode === ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC;
    const errorMessage = isSubscribed ? `members of group ${group} subscribe to the topic` : null;
    checkResult(node, { errorCode, errorMessage }, `topic ${topic}`);
  }
  return offsets;
}

export interface LogEnd {
  /** The high watermark, or null without a leader. */
  readonly end: number | null;
  readonly gaps: OffsetGaps;
}

/** Returns the ends of all partitions of these topics, and none for a deleted topic. */
export type EndsOf = (partitions: readonly PartitionId[]) => Promise<PartitionMap<LogEnd>>;

type GroupPosition = Omit<GroupLag, "end" | "lag">;

/** Returns every partition that has a committed offset or is assigned, once and in order. */
export function positionsOf(
  committed: readonly CommittedOffset[],
  assigned: readonly PartitionId[],
): GroupPosition[] {
  const all = PartitionMap.of<GroupPosition>(committed);
  for (const id of assigned)
    if (all.get(id) === undefined)
      all.set(id, { topic: id.topic, partition: id.partition, offset: null, metadata: "" });
  return all.values().sort(byPartition);
}

export function byPartition(a: PartitionId, b: PartitionId): number {
  return a.topic === b.topic ? a.partition - b.partition : a.topic < b.topic ? -1 : 1;
}

/**
 * Returns the other partitions of the group's topics that have had records. The group has no offset
 * there, so their lag is unknown, and a total without them would be too low.
 */
export function uncommittedLags(
  positions: readonly PartitionId[],
  ends: PartitionMap<LogEnd>,
): GroupLag[] {
  const known = PartitionMap.of(positions);
  const lags: GroupLag[] = [];
  for (const topic of new Set(positions.map((each) => each.topic)))
    for (let partition = 0; ; partition += 1) {
      const log = ends.get({ topic, partition });
      if (log === undefined) break;
      if (!isUnwritten(log) && known.get({ topic, partition }) === undefined)
        lags.push(lagAt({ topic, partition, offset: null, metadata: "" }, log));
    }
  return lags;
}

/** Whether the partition has never had a record. */
function isUnwritten({ end, gaps }: LogEnd): boolean {
  return end !== null && countUsed(gaps, 0, end) === 0;
}

export function lagAt(
  { topic, partition, offset, metadata }: GroupPosition,
  log: LogEnd,
): GroupLag {
  const { end, gaps } = log;
  // A partition that has never had a record has no lag, whatever the reset policy.
  const from = offset ?? (isUnwritten(log) ? 0 : null);
  const lag = end === null || from === null ? null : countUsed(gaps, from, end);
  return { topic, partition, offset, metadata, end, lag };
}

/** Returns the lag of every partition that has a committed offset, is assigned or is unread, in order. */
export async function computeLag(
  committed: readonly CommittedOffset[],
  assigned: readonly PartitionId[],
  endsOf: EndsOf,
): Promise<GroupLag[]> {
  const all = positionsOf(committed, assigned);
  const ends = await endsOf(all);
  const lags = all.flatMap((each) => {
    const log = ends.get(each);
    return log === undefined ? [] : lagAt(each, log);
  });
  return [...lags, ...uncommittedLags(all, ends)].sort(byPartition);
}
