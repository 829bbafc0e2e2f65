// OffsetFetch and OffsetCommit, for both group members and the admin client.

import { noTopicId, none, offset as offsetId, partitionIndex } from "../base/ids.ts";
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

export async function commitOffsets(
  network: Network,
  group: string,
  offsets: readonly PartitionOffset[],
  member: { readonly id: string; readonly epoch: number },
): Promise<void> {
  await network.atCoordinator(group, async (connection) => {
    const version = connection.versionOf(apis.OffsetCommit, 9);
    const byTopic = Map.groupBy(offsets, ({ topic }) => topic);
    const response = await connection.request(apis.OffsetCommit, version, {
      groupId: group,
      generationIdOrMemberEpoch: member.epoch,
      memberId: member.id,
      groupInstanceId: null,
      retentionTimeMs: -1,
      topics: [...byTopic].map(([name, each]) => ({
        name,
        topicId: noTopicId,
        partitions: each.map(({ partition, offset }) => ({
          partitionIndex: partitionIndex(partition),
          committedOffset: offsetId(offset),
          committedLeaderEpoch: none,
          committedMetadata: "",
        })),
      })),
    });
    for (const { name, partitions } of response.topics) {
      for (const { partitionIndex: partition, errorCode } of partitions) {
        check(errorCode, `group ${group}, ${keyOf({ topic: name, partition })}`);
      }
    }
  });
}
