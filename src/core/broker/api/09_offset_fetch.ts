// OffsetFetch (9), v1-10: returns committed offsets. Null topics means all topics (v2+). v8 batches
// groups, v9 adds a member id and epoch that classic groups ignore, and v10 uses topic ids.
// Repeated groups and partitions are returned once, because their metadata may be large. The
// response waits until the commits that it shows are durable.
//
// Errors per group: coordinator errors, UNKNOWN_MEMBER_ID and STALE_MEMBER_EPOCH (KIP-848 groups).
// Per partition: UNKNOWN_TOPIC_ID, and with require_stable
// (v7+) UNSTABLE_OFFSET_COMMIT while a transaction has a pending offset. A partition without a
// committed offset returns -1 and no error.

import type {
  OffsetFetchRequest,
  OffsetFetchResponse,
} from "../../../../proto/kafka/09_offset_fetch.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { none, noTopicId, type PartitionIndex, type TopicId } from "../../../base/ids.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import type { CommittedOffset, Shard } from "../../coordinator/coordinator.ts";
import { type Broker, defineHandler } from "../broker.ts";
import { countdown } from "../../coordinator/groups.ts";
import { PartitionSet } from "./partition_set.ts";

/** Many groups in one request (KIP-709). */
const groupsSince = 8;
const topicIdsSince = 10;
/** The first version with a group-level error code. */
const groupCodeSince = 2;

type FetchCall = Call<OffsetFetchRequest, OffsetFetchResponse>;
type GroupResponse = OffsetFetchResponse["groups"][number];
type TopicResponse = GroupResponse["topics"][number];
type PartitionResponse = TopicResponse["partitions"][number];

interface TopicQuery {
  readonly name: string;
  /** `noTopicId` if the topic was requested by name and does not exist. */
  readonly topicId: TopicId;
  /** The topic was requested by id and does not exist. */
  readonly isUnknown: boolean;
  readonly partitions: readonly PartitionIndex[];
}

interface GroupQuery {
  readonly groupId: string;
  readonly memberId: string | null;
  readonly memberEpoch: number;
  /** Null: all topics. */
  readonly topics: readonly TopicQuery[] | null;
  readonly requireStable: boolean;
}

function handle(broker: Broker, call: FetchCall): void {
  const { request, version } = call;
  const { requireStable } = request;
  if (version < groupsSince) {
    const seen = new PartitionSet();
    const topics =
      request.topics?.map((topic) =>
        queryByName(broker, topic.name, distinct(seen, topic.name, topic.partitionIndexes)),
      ) ?? null;
    return fetchGroup(
      broker,
      call,
      { groupId: request.groupId, memberId: null, memberEpoch: none, topics, requireStable },
      false,
      (response) => broker.reply(call, singleGroupResponse(response, version)),
    );
  }
  const byId = version >= topicIdsSince;
  const byGroup = new Map(request.groups.map((group) => [group.groupId, group]));
  const groups = new Array<GroupResponse>(byGroup.size);
  const finishOne = countdown(groups.length, () => broker.reply(call, batchedResponse(groups)));
  for (const [at, { groupId, memberId, memberEpoch, topics }] of [...byGroup.values()].entries()) {
    const seen = new PartitionSet();
    const query = topics?.map((topic) =>
      byId
        ? queryById(broker, topic.topicId, distinct(seen, topic.topicId, topic.partitionIndexes))
        : queryByName(broker, topic.name, distinct(seen, topic.name, topic.partitionIndexes)),
    );
    fetchGroup(
      broker,
      call,
      { groupId, memberId, memberEpoch, topics: query ?? null, requireStable },
      byId,
      (response) => {
        groups[at] = response;
        finishOne();
      },
    );
  }
}

function distinct(
  seen: PartitionSet,
  topic: string,
  partitions: readonly PartitionIndex[],
): readonly PartitionIndex[] {
  return partitions.filter((partition) => seen.add(topic, partition));
}

function queryByName(
  broker: Broker,
  name: string,
  partitions: readonly PartitionIndex[],
): TopicQuery {
  return {
    name,
    topicId: broker.image.topicByName(name)?.id ?? noTopicId,
    isUnknown: false,
    partitions,
  };
}

function queryById(
  broker: Broker,
  topicId: TopicId,
  partitions: readonly PartitionIndex[],
): TopicQuery {
  const topic = broker.image.topicById(topicId);
  return { name: topic?.name ?? "", topicId, isUnknown: topic === undefined, partitions };
}

function fetchGroup(
  broker: Broker,
  call: FetchCall,
  query: GroupQuery,
  byId: boolean,
  done: (response: GroupResponse) => void,
): void {
  const { groupId, topics } = query;
  const denial = broker.access.check(call, "Group", groupId);
  if (denial !== null)
    return done({
      groupId,
      topics: errorTopics(topics, byId, denial.code),
      errorCode: denial.code,
    });
  const ifAllowed = (shard: Shard, topic: TopicQuery): TopicResponse[] =>
    topic.isUnknown || broker.access.check(call, "Topic", topic.name) === null
      ? [offsetsOf(shard, query, topic, byId)]
      : errorTopics([topic], byId, ErrorCode.TOPIC_AUTHORIZATION_FAILED);
  broker.groups.execute(
    groupId,
    (shard) => {
      const errorCode = shard.validateFetch(groupId, query.memberId, query.memberEpoch);
      if (errorCode !== ErrorCode.NONE) return { groupId, topics: [], errorCode };
      const offsets =
        topics === null
          ? allOffsets(broker, call, shard, query, byId)
          : topics.flatMap((topic) => ifAllowed(shard, topic));
      return { groupId, topics: offsets, errorCode };
    },
    (code, response) =>
      done(response ?? { groupId, topics: errorTopics(topics, byId, code), errorCode: code }),
    call,
  );
}

function offsetOf(
  shard: Shard,
  { groupId, requireStable }: GroupQuery,
  topic: string,
  partition: PartitionIndex,
  found: CommittedOffset | null,
): PartitionResponse {
  return requireStable && shard.hasPendingOffset(groupId, topic, partition)
    ? partitionResponse(partition, null, ErrorCode.UNSTABLE_OFFSET_COMMIT)
    : partitionResponse(partition, found, ErrorCode.NONE);
}

function offsetsOf(
  shard: Shard,
  group: GroupQuery,
  query: TopicQuery,
  byId: boolean,
): TopicResponse {
  const partitions = query.partitions.map((partition) =>
    query.isUnknown
      ? partitionResponse(partition, null, ErrorCode.UNKNOWN_TOPIC_ID)
      : offsetOf(
          shard,
          group,
          query.name,
          partition,
          shard.committed(group.groupId, query.name, query.topicId, partition),
        ),
  );
  return topicResponse(query.name, query.topicId, byId, partitions);
}

/** Deleted topics have no id, so versions that use topic ids omit them. */
function allOffsets(
  broker: Broker,
  call: FetchCall,
  shard: Shard,
  group: GroupQuery,
  byId: boolean,
): TopicResponse[] {
  const { groupId } = group;
  const responses: TopicResponse[] = [];
  const all = shard.allCommitted(groupId);
  for (const [name, committed] of all) {
    if (!broker.access.isVisible(call, "Topic", name)) continue;
    const topicId = broker.image.topicByName(name)?.id ?? noTopicId;
    if (byId && topicId === noTopicId) continue;
    const partitions: PartitionResponse[] = [];
    for (const partition of committed.keys()) {
      // Skip offsets of a deleted topic that had the same name.
      const found = shard.committed(groupId, name, topicId, partition);
      if (found !== null) partitions.push(offsetOf(shard, group, name, partition, found));
    }
    if (partitions.length > 0) responses.push(topicResponse(name, topicId, byId, partitions));
  }
  return responses;
}

/** v1 has no group-level error code, so each partition carries the error. */
function errorTopics(
  topics: readonly TopicQuery[] | null,
  byId: boolean,
  code: number,
): TopicResponse[] {
  return (topics ?? []).map((topic) =>
    topicResponse(
      topic.name,
      topic.topicId,
      byId,
      topic.partitions.map((partition) => partitionResponse(partition, null, code)),
    ),
  );
}

function topicResponse(
  name: string,
  topicId: TopicId,
  byId: boolean,
  partitions: PartitionResponse[],
): TopicResponse {
  return { name: byId ? "" : name, topicId: byId ? topicId : noTopicId, partitions };
}

function partitionResponse(
  partitionIndex: PartitionIndex,
  found: CommittedOffset | null,
  errorCode: number,
): PartitionResponse {
  return {
    partitionIndex,
    committedOffset: found?.offset ?? none,
    committedLeaderEpoch: found?.leaderEpoch ?? none,
    metadata: found?.metadata ?? "",
    errorCode,
  };
}

function singleGroupResponse(response: GroupResponse, version: number): OffsetFetchResponse {
  // With a group-level error code, a failed group lists no topics.
  const topics =
    response.errorCode !== ErrorCode.NONE && version >= groupCodeSince ? [] : response.topics;
  return { throttleTimeMs: 0, topics, errorCode: response.errorCode, groups: [] };
}

function batchedResponse(groups: readonly GroupResponse[]): OffsetFetchResponse {
  return {
    throttleTimeMs: 0,
    topics: [],
    errorCode: ErrorCode.NONE,
    groups: groups.map((group) =>
      group.errorCode === ErrorCode.NONE ? group : { ...group, topics: [] },
    ),
  };
}

export const offsetFetch = defineHandler<OffsetFetchRequest, OffsetFetchResponse>(
  "OffsetFetch",
  handle,
);
