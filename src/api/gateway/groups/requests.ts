// Requests to a group's coordinator.

import { ErrorCode } from "../../../base/error_code.ts";
import { type NodeId, none, offset } from "../../../base/ids.ts";
import { isCoordinatorUnavailable } from "../../../base/retriable.ts";
import type { Topic } from "../../../core/metadata/metadata.ts";
import type { RequestBody } from "../../../server/requests/request.ts";
import { partitionsIn } from "../routing.ts";
import type { Session } from "../session.ts";
import { partitionOf } from "../problems.ts";
import { checkResult } from "../../../admin/admin.ts";

interface Result {
  readonly errorCode: number;
}

/** The last version of OffsetCommit with a retention time. */
const retentionUntil = 4;
const coordinatorTimeoutMs = 5000;
const coordinatorBackoffMs = 20;

/**
 * Waits until the group's coordinator has loaded, and returns its DescribeGroups result. The first
 * FindCoordinator request in a cluster also creates `__consumer_offsets`.
 */
export async function awaitCoordinator(session: Session, group: string) {
  const deadline = performance.now() + coordinatorTimeoutMs;
  const canRetry = (result?: Result) =>
    result !== undefined &&
    isCoordinatorUnavailable(result.errorCode) &&
    performance.now() < deadline;
  for (;;) {
    const { coordinators } = await session.request("FindCoordinator", {
      key: "",
      keyType: 0,
      coordinatorKeys: [group],
    });
    if (!canRetry(coordinators[0])) {
      checkResult(session, coordinators[0], `group ${group}`);
      const { groups } = await session.request("DescribeGroups", {
        groups: [group],
        includeAuthorizedOperations: false,
      });
      if (!canRetry(groups[0])) return groups[0];
    }
    await Bun.sleep(coordinatorBackoffMs);
  }
}

/**
 * Commits from outside the group, and returns the first error code or NONE. A `retentionTimeMs` of -1
 * stands for the broker's. With `node`, the request goes only there.
 */
export async function commitOffsets(
  session: Session,
  group: string,
  byTopic: Iterable<
    readonly [Topic, readonly { partition: number; offset: number; metadata?: string }[]]
  >,
  retentionTimeMs = -1,
  node?: NodeId,
): Promise<number> {
  const body: RequestBody<"OffsetCommit"> = {
    groupId: group,
    generationIdOrMemberEpoch: none,
    memberId: "",
    groupInstanceId: null,
    isStart: false,
    retentionTimeMs,
    topics: [...byTopic].map(([topic, commits]) => ({
      name: topic.name,
      topicId: topic.id,
      partitions: commits.map((commit) => ({
        partitionIndex: partitionOf(topic, commit.partition),
        committedOffset: offset(commit.offset),
        committedLeaderEpoch: none,
        committedMetadata: commit.metadata ?? null,
      })),
    })),
  };
  const versioned = retentionTimeMs < 0 ? {} : { version: retentionUntil };
  const { topics } = await (node === undefined
    ? session.request("OffsetCommit", body, versioned)
    : session.requestAt(node, "OffsetCommit", body, undefined, versioned));
  return (
    partitionsIn(topics).find(({ errorCode }) => errorCode !== ErrorCode.NONE)?.errorCode ??
    ErrorCode.NONE
  );
}
