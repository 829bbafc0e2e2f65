// Combines the DescribeStorage responses of all nodes, for the admin client and the HTTP API.

import type { DescribeStorageResponse } from "../../proto/kafka/1001_describe_storage.ts";
import type { PartitionProblem } from "../contracts/operations/partition_problems.ts";

interface NodeStorage {
  readonly node: number;
  /** The topic's retained data on the node. */
  readonly topicBytes: number;
  /** Retained data and reclaimable space in the node's segments, which all topics share. */
  readonly liveBytes: number;
  readonly reclaimableBytes: number;
}

export interface CompactionStatus {
  readonly partition: number;
  /** Offsets below this one have been compacted. */
  readonly firstDirtyOffset: number;
  readonly cleanBytes: number;
  /** An estimate, which includes records that are too recent to compact. */
  readonly dirtyBytes: number;
  /** When the last pass finished, in Unix ms; null before the first. */
  readonly cleanedAt: number | null;
  /** Null unless a pass is running. */
  readonly progressPercent: number | null;
  /** Why the last pass failed, or null. */
  readonly error: string | null;
}

interface RemoteStatus {
  readonly partition: number;
  readonly logStartOffset: number;
  /** Offsets below this one are only in the bucket. */
  readonly localStartOffset: number;
  /** Offsets below this one are uploaded. */
  readonly remoteEndOffset: number;
  readonly remoteBytes: number;
  readonly objects: number;
  /** Committed offsets that are not uploaded, and their estimated size. */
  readonly backlogRecords: number;
  readonly backlogBytes: number;
  /** Why the last upload failed, or null. */
  readonly error: string | null;
}

interface KeyIndexStatus {
  readonly partition: number;
  /** The offsets that a read of a key must scan, because they are not indexed yet. */
  readonly unindexedOffsets: number;
  /** The size of one replica of the index. */
  readonly bytes: number;
  /** Why the last attempt to extend the index failed, or null. */
  readonly error: string | null;
}

export interface TopicStorage {
  /** The nodes that responded, ordered by id. */
  readonly nodes: NodeStorage[];
  /** The partitions that those nodes lead, in order. Empty unless the topic is compacted. */
  readonly compaction: CompactionStatus[];
  /** Likewise. Empty unless the topic is tiered. */
  readonly remote: RemoteStatus[];
  /** Likewise. Empty unless the topic has an index of its keys. */
  readonly keyIndex: KeyIndexStatus[];
  /** The unavailable partitions by cause. */
  readonly problems: (PartitionProblem & { readonly partitions: number[] })[];
}

export function combineStorage(
  responses: readonly (DescribeStorageResponse & { readonly node: number })[],
): TopicStorage {
  // During a failover, two nodes can report the same partition.
  const partitions = new Map(
    responses.flatMap((response) => response.partitions).map((each) => [each.partition, each]),
  );
  const remote = new Map(
    responses.flatMap((response) => response.remote).map((each) => [each.partition, each]),
  );
  const keyIndex = new Map(
    responses.flatMap((response) => response.keyIndex).map((each) => [each.partition, each]),
  );
  return {
    nodes: responses
      .map(({ node, topicBytes, liveBytes, reclaimableBytes }) => ({
        node,
        topicBytes,
        liveBytes,
        reclaimableBytes,
      }))
      .sort((a, b) => a.node - b.node),
    compaction: Array.from(partitions.values(), (each) => ({
      ...each,
      cleanedAt: each.cleanedAt < 0 ? null : each.cleanedAt,
      progressPercent: each.progressPercent < 0 ? null : each.progressPercent,
    })).sort((a, b) => a.partition - b.partition),
    remote: [...remote.values()].sort((a, b) => a.partition - b.partition),
    keyIndex: [...keyIndex.values()].sort((a, b) => a.partition - b.partition),
    problems: combineProblems(responses),
  };
}

/** A node without a controller may be cut off, so it counts only if no node has one. */
function combineProblems(responses: readonly DescribeStorageResponse[]): TopicStorage["problems"] {
  const current = responses.filter(({ isWithoutController }) => !isWithoutController);
  const byCode = new Map<string, TopicStorage["problems"][number]>();
  const seen = new Set<number>();
  for (const { problems } of current.length > 0 ? current : responses)
    for (const problem of problems)
      for (const partition of problem.partitions) {
        if (seen.has(partition)) continue;
        seen.add(partition);
        if (!byCode.has(problem.code)) byCode.set(problem.code, { ...problem, partitions: [] });
        byCode.get(problem.code)?.partitions.push(partition);
      }
  return [...byCode.values()];
}
