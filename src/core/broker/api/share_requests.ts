// What the share group APIs have in common.

import { ErrorCode } from "../../../base/error_code.ts";
import type { LeaderEpoch, NodeId, TopicId } from "../../../base/ids.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { ShareSessionEpoch } from "../../../contracts/log/share.ts";
import { truncateGroupId } from "../../coordinator/groups.ts";
import type { ApiError } from "../access/access.ts";
import type { Broker } from "../broker.ts";
import type { ShareSession } from "../../queue/queue.ts";
import { hintOf, type LeaderHint, noHint } from "./leader_hints.ts";

interface Member {
  readonly groupId: string | null;
  readonly memberId: string | null;
}

const memberIdMax = 36;
/** Every stored partition and every save repeats the group ID. */
const groupIdMax = 255;

/** Returns the reason why the IDs are invalid, or null. */
export function validateMember({ groupId, memberId }: Member): string | null {
  if (!groupId?.trim() || groupId.length > groupIdMax)
    return `groupId must have 1 to ${groupIdMax} characters.`;
  return validateMemberId(memberId);
}

function validateMemberId(memberId: string | null): string | null {
  if (!memberId?.trim() || memberId.length > memberIdMax)
    return `memberId must have 1 to ${memberIdMax} characters.`;
  return null;
}

/** Opens or advances the request's session. `reason` is why the request is invalid otherwise, or null. */
export function enterSession(
  { shares }: Broker,
  call: Call<Member & { readonly shareSessionEpoch: number }>,
  reason: string | null,
): ShareSession | ApiError {
  const { groupId, memberId, shareSessionEpoch } = call.request;
  // An invalid group has no session, and Kafka reports that first.
  const isResumed =
    groupId !== null &&
    shareSessionEpoch >= ShareSessionEpoch.close &&
    shareSessionEpoch !== ShareSessionEpoch.open;
  const errorMessage =
    (isResumed ? validateMemberId(memberId) : validateMember(call.request)) ?? reason;
  if (errorMessage !== null) return { errorCode: ErrorCode.INVALID_REQUEST, errorMessage };
  const session = shares.sessions.enter(call, groupId ?? "", memberId ?? "", shareSessionEpoch);
  if (typeof session !== "number") return session;
  return {
    errorCode: session,
    errorMessage:
      shareSessionEpoch === ShareSessionEpoch.open
        ? "The node has reached group.share.max.share.sessions; close other share consumers."
        : `The member has no share session with epoch ${shareSessionEpoch} on this node; open a new one.`,
  };
}

/** Kafka sends zeros where it has no hint to give. */
const unusedHint = { leaderId: 0 as NodeId, leaderEpoch: 0 as LeaderEpoch }; // proof: ignored without the error

/** The partition's leader, if one of the codes says that it is not this node. */
export function leaderOf(
  broker: Broker,
  { topicId, partition }: { readonly topicId: TopicId; readonly partition: number },
  ...codes: number[]
): LeaderHint {
  if (!codes.includes(ErrorCode.NOT_LEADER_OR_FOLLOWER)) return unusedHint;
  const slot = broker.image.topicById(topicId)?.slotOf(partition);
  return slot === undefined || broker.partitions.isLeader(slot) ? noHint : hintOf(broker, slot);
}

/** The hints that `leaderOf` has given. */
export function hintsIn(
  topics: readonly { partitions: readonly { currentLeader: LeaderHint }[] }[],
) {
  return topics
    .flatMap(({ partitions }) => partitions.map(({ currentLeader }) => currentLeader))
    .filter((hint) => hint !== unusedHint);
}

/** Explains the errors of operations on a whole group. */
export function groupErrorOf(groupId: string, errorCode: number) {
  const group = truncateGroupId(groupId);
  const messages: Readonly<Record<number, string>> = {
    [ErrorCode.GROUP_ID_NOT_FOUND]: `Group ${group} does not exist or is not a share group.`,
    [ErrorCode.NON_EMPTY_GROUP]: `Group ${group} has members; stop them first.`,
    [ErrorCode.INVALID_GROUP_ID]: `The ID of a share group must have 1 to ${groupIdMax} characters.`,
  };
  return { errorCode, errorMessage: messages[errorCode] ?? null };
}

/** Returns NONE, or why no operation on the group can run. */
export function checkGroupId(groupId: string): number {
  return groupId === "" || groupId.length > groupIdMax
    ? ErrorCode.INVALID_GROUP_ID
    : ErrorCode.NONE;
}
