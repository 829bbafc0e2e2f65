// OffsetCommit, for both group members and the admin client.

import { ErrorCode } from "../../base/error_code.ts";
import {
  leaderEpoch as epochId,
  noTopicId,
  none,
  offset as offsetId,
  partitionIndex,
  type TopicId,
} from "../../base/ids.ts";
import { apis } from "../../wire/apis.ts";
import type { Network } from "../network/network.ts";
import { keyOf, type PartitionOffset } from "../consumer/offsets.ts";
import { check } from "../network/responses.ts";

/**
 * With `topicIds` (by name), the offsets of a deleted topic are dropped, and never apply to a new
 * topic of the same name. That needs version 10 of the request, and `retentionMs` version 4. With
 * `isStart`, Pyralog ignores the topics that the group has already begun.
 */
export async function commitOffsets(
  network: Network,
  group: string,
  offsets: readonly (PartitionOffset & {
    readonly metadata?: string;
    readonly leaderEpoch?: number;
  })[],
  member: { readonly id: string; readonly epoch: number },
  topicIds?: ReadonlyMap<string, TopicId>,
  { retentionMs = -1, isStart = false } = {},
): Promise<void> {
  await network.atCoordinator(group, async (connection) => {
    const versionMax = topicIds === undefined ? 9 : 10;
    const version = connection.versionOf(apis.OffsetCommit, retentionMs < 0 ? versionMax : 4);
    const byTopic = Map.groupBy(offsets, ({ topic }) => topic);
    const response = await connection.request(apis.OffsetCommit, version, {
      groupId: group,
      generationIdOrMemberEpoch: member.epoch,
      memberId: member.id,
      groupInstanceId: null,
      retentionTimeMs: retentionMs,
      isStart,
      topics: [...byTopic].map(([name, each]) => ({
        name,
        topicId: topicIds?.get(name) ?? noTopicId,
        partitions: each.map(({ partition, offset, metadata = "", leaderEpoch = none }) => ({
          partitionIndex: partitionIndex(partition),
          committedOffset: offset === none ? none : offsetId(offset),
          committedLeaderEpoch: leaderEpoch < 0 ? none : epochId(leaderEpoch),
          committedMetadata: metadata,
        })),
      })),
    });
    for (const { name, topicId, partitions } of response.topics) {
      const topic = [...byTopic.keys()].find((each) => topicIds?.get(each) === topicId) ?? name;
      for (const { partitionIndex: partition, errorCode } of partitions) {
        if (errorCode !== ErrorCode.UNKNOWN_TOPIC_ID)
          check(errorCode, `group ${group}, ${keyOf({ topic, partition })}`);
      }
    }
  });
}
