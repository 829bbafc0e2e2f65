// Checks the member epoch in a consumer group's offset commits and fetches.

import { ErrorCode } from "../../../base/error_code.ts";
import type { TopicId } from "../../../base/ids.ts";
import type { ConsumerGroup, ConsumerMember } from "./consumer_group.ts";

interface Commit {
  readonly memberId: string;
  /** The member epoch. */
  readonly generation: number;
  readonly topics: readonly {
    readonly topicId: TopicId;
    readonly partitions: readonly { readonly partition: number }[];
  }[];
}

function staleEpochCode({ metadata }: ConsumerMember): number {
  return metadata.classic === null ? ErrorCode.STALE_MEMBER_EPOCH : ErrorCode.ILLEGAL_GENERATION;
}

/**
 * Returns an error code. A commit can race with the heartbeat that advances the member's epoch, so
 * an older epoch is valid for partitions that the member has owned ever since (KIP-1251).
 */
export function validateConsumerCommit(
  group: ConsumerGroup,
  { memberId, generation, topics }: Commit,
  supportsMemberEpoch: boolean,
): number {
  const member = group.members.get(memberId);
  if (member === undefined) return ErrorCode.UNKNOWN_MEMBER_ID;
  if (member.metadata.classic === null && !supportsMemberEpoch)
    return ErrorCode.UNSUPPORTED_VERSION;
  const { epoch, assigned, revoking } = member.current;
  if (generation === epoch) return ErrorCode.NONE;
  if (generation > epoch) return staleEpochCode(member);
  for (const { topicId, partitions } of topics) {
    for (const { partition } of partitions) {
      const since = assigned.epochOf(topicId, partition) ?? revoking.epochOf(topicId, partition);
      if (since === undefined || generation < since) return staleEpochCode(member);
    }
  }
  return ErrorCode.NONE;
}

/** Returns an error code. A request that names no member, as from an admin client, is valid. */
export function validateConsumerFetch(
  group: ConsumerGroup,
  memberId: string | null,
  epoch: number,
): number {
  if (memberId === null && epoch < 0) return ErrorCode.NONE;
  const member = group.members.get(memberId ?? "");
  if (member === undefined) return ErrorCode.UNKNOWN_MEMBER_ID;
  return epoch === member.current.epoch ? ErrorCode.NONE : staleEpochCode(member);
}
