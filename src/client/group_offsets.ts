// OffsetFetch and OffsetCommit, for both group members and the admin client.

import { ErrorCode } from "../base/error_code.ts";
import { noTopicId, none, offset as offsetId, partitionIndex, type TopicId } from "../base/ids.ts";
import { apis } from "../wire/apis.ts";
import type { Network } from "./network.ts";
import { keyOf, type PartitionId, type PartitionOffset } from "./offsets.ts";
import { check, firstEntry } from "./responses.ts";

export interface CommittedOffset extends PartitionOffset {
  readonly metadata: string;
}

/**
 * Returns the committed offsets of the assigned partitions, once no open transaction can change them
 * (KIP-447). With null, returns all of the group's offsets without waiting.
 */
export function fetchOffsets(
  network: Network,
  group: string,
  assigned: readonly PartitionId[] | null,
): Promise<readonly CommittedOffset[]> {
  const topics =
    assigned &&
    [...Map.groupBy(assigned, ({ topic }) => topic)].map(([name, each]) => ({
      name,
      topicId: noTopicId,
      partitionIndexes: each.map(({ partition }) => partitionIndex(partition)),
    }));
  return network.atCoordinator(group, async (connection) => {
    const version = connection.versionOf(apis.OffsetFetch, 9);
    const single = version < 8;
    const response = await connection.request(apis.OffsetFetch, version, {
      groupId: single ? group : "",
      topics: single ? topics : [],
      groups: single ? [] : [{ groupId: group, memberId: null, memberEpoch: -1, topics }],
      requireStable: assigned !== null,
    });
    const found = single ? response : firstEntry(response.groups, `group ${group}`);
    check(found.errorCode, `group ${group}`);
    return found.topics.flatMap(({ name: topic, partitions }) =>
      partitions.flatMap(
        ({ partitionIndex: partition, committedOffset: offset, metadata, errorCode }) => {
          check(errorCode, `group ${group}, ${keyOf({ topic, partition })}`);
          return offset < 0 ? [] : [{ topic, partition, offset, metadata: metadata ?? "" }];
        },
      ),
    );
  });
}

/**
 * With `topicIds` (by name), the offsets of a deleted topic are dropped, and never apply to a new
 * topic of the same name. That needs version 10 of the request.
 */
export async function commitOffsets(
  network: Network,
  group: string,
  offsets: readonly PartitionOffset[],
  member: { readonly id: string; readonly epoch: number },
  topicIds?: ReadonlyMap<string, TopicId>,
): Promise<void> {
  await network.atCoordinator(group, async (connection) => {
    const version = connection.versionOf(apis.OffsetCommit, topicIds === undefined ? 9 : 10);
    const byTopic = Map.groupBy(offsets, ({ topic }) => topic);
    const response = await connection.request(apis.OffsetCommit, version, {
      groupId: group,
      generationIdOrMemberEpoch: member.epoch,
      memberId: member.id,
      groupInstanceId: null,
      retentionTimeMs: -1,
      topics: [...byTopic].map(([name, each]) => ({
        name,
        topicId: topicIds?.get(name) ?? noTopicId,
        partitions: each.map(({ partition, offset }) => ({
          partitionIndex: partitionIndex(partition),
          committedOffset: offsetId(offset),
          committedLeaderEpoch: none,
          committedMetadata: "",
        })),
      })),
    });
    for (const { name, topicId, partitions } of response.topics) {
      const topic = byTopic.keys().find((each) => topicIds?.get(each) === topicId) ?? name;
      for (const { partitionIndex: partition, errorCode } of partitions) {
        if (errorCode !== ErrorCode.UNKNOWN_TOPIC_ID)
          check(errorCode, `group ${group}, ${keyOf({ topic, partition })}`);
      }
    }
  });
}
