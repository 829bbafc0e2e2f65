// The members of share groups. Partitions are not exclusive, so nothing is revoked: a member adopts its
// target assignment in the heartbeat that finds it, which in a small group is the one with which it joins.

import type {
  ShareGroupHeartbeatRequest,
  ShareGroupHeartbeatResponse,
} from "../../../../proto/kafka/76_share_group_heartbeat.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { groupJoinEpochMax } from "../../../limits/limits.ts";
import { Epoch } from "../consumer/consumer_group.ts";
import { heartbeatError, outOfEpochs } from "../consumer/heartbeat.ts";
import { isSame, sizeOf } from "../consumer/records.ts";
import type { Operation } from "../group/operation.ts";
import type { ShareMember } from "./records.ts";
import { type SessionTimer, type ShareGroup, shareMemberBytes } from "./share_group.ts";
import type { ShareGroups } from "./share_groups.ts";
import { updateTarget } from "./target.ts";

/** The heartbeat interval of a member that waits for the assignor. */
const waitingIntervalMs = 500;

type Response = Omit<ShareGroupHeartbeatResponse, "nodesDigest">;

export interface ShareHeartbeat extends Omit<ShareGroupHeartbeatRequest, "includeNodesDigest"> {
  readonly clientId: string;
  readonly clientHost: string;
}

export function planShareHeartbeat(
  groups: ShareGroups,
  operation: Operation,
  request: ShareHeartbeat,
): Response {
  const { groupId, memberId, memberEpoch, subscribedTopicNames: names } = request;
  const known = groups.byId.get(groupId);
  const before = known?.members.get(memberId);
  const error = validate(groups, known, before, request);
  if (error !== null) return error;
  if (known !== undefined && memberEpoch === Epoch.leave) {
    groups.log(operation, "member-left", known, memberId);
    removeMember(groups, operation, { group: known, memberId });
    return { ...heartbeatError(ErrorCode.NONE, null), memberId, memberEpoch };
  }
  const member: ShareMember = {
    epoch: before?.epoch ?? 0,
    previousEpoch: before?.previousEpoch ?? 0,
    rackId: request.rackId ?? before?.rackId ?? null,
    clientId: request.clientId,
    clientHost: request.clientHost,
    subscribedTopicNames: names ? [...new Set(names)].sort() : (before?.subscribedTopicNames ?? []),
    assignment: before?.assignment ?? [],
  };
  if (sizeOf(member.subscribedTopicNames) > groups.state.settings.recordBytesMax / 2) {
    const message = "The subscription is too large; subscribe to fewer topics.";
    return heartbeatError(ErrorCode.UNKNOWN_SERVER_ERROR, message);
  }
  const isExhausted = (known?.epoch ?? 0) >= groupJoinEpochMax;
  if (isExhausted && !isSame(member.subscribedTopicNames, before?.subscribedTopicNames))
    return outOfEpochs(groupId);
  const group = groups.open(
    operation,
    groupId,
    shareMemberBytes(memberId, member) - shareMemberBytes(memberId, before),
  );
  if (group === ErrorCode.GROUP_ID_NOT_FOUND)
    return heartbeatError(group, `Group ${groupId} is not a share group; use another group ID.`);
  if (typeof group === "number")
    return heartbeatError(group, "The client has used up its memory for groups.");
  const { epoch, assignment } = updateMember(groups, operation, group, memberId, member);
  // A client sends its subscription when it joins and after any error, which may have hidden a response.
  const isNews =
    names !== null || memberEpoch !== member.epoch || !isSame(assignment, member.assignment);
  const { configs } = groups.state.settings.cluster;
  const intervalMs = configs.groupNumber(groupId, "share.heartbeat.interval.ms");
  const isWaiting = !group.target.assignments.has(memberId);
  return {
    ...heartbeatError(ErrorCode.NONE, null),
    memberId,
    memberEpoch: epoch,
    heartbeatIntervalMs: isWaiting ? Math.min(intervalMs, waitingIntervalMs) : intervalMs,
    assignment: isNews ? { topicPartitions: assignment } : null,
  };
}

function validate(
  { state }: ShareGroups,
  group: ShareGroup | undefined,
  member: ShareMember | undefined,
  { groupId, memberId, memberEpoch }: ShareHeartbeat,
): Response | null {
  if (memberEpoch === Epoch.join) {
    const sizeMax = state.settings.cluster.configs.brokerNumber("group.share.max.size");
    if (member !== undefined || (group?.members.size ?? 0) < sizeMax) return null;
    const message = `Group ${groupId} has reached group.share.max.size (${sizeMax}).`;
    return heartbeatError(ErrorCode.GROUP_MAX_SIZE_REACHED, message);
  }
  if (group === undefined)
    return heartbeatError(ErrorCode.GROUP_ID_NOT_FOUND, `Share group ${groupId} not found.`);
  if (member === undefined) {
    const message = `Member ${memberId} is not in group ${groupId}; rejoin.`;
    return heartbeatError(ErrorCode.UNKNOWN_MEMBER_ID, message);
  }
  if ([Epoch.leave, member.epoch, member.previousEpoch].includes(memberEpoch)) return null;
  const message = `The member's epoch is ${member.epoch}, not ${memberEpoch}; rejoin.`;
  return heartbeatError(ErrorCode.FENCED_MEMBER_EPOCH, message);
}

function updateMember(
  groups: ShareGroups,
  operation: Operation,
  group: ShareGroup,
  memberId: string,
  member: ShareMember,
): ShareMember {
  const write = (value: ShareMember): void => {
    if (!isSame(value, group.members.get(memberId)))
      groups.write(operation, { kind: "share-member", group: group.id, memberId, value });
  };
  if (!isSame(member.subscribedTopicNames, group.members.get(memberId)?.subscribedTopicNames))
    groups.bumpEpoch(operation, group, `member ${memberId} joined or changed its subscription`);
  write(member);
  updateTarget(groups, operation, group);
  const target = group.target.assignments.get(memberId) ?? member.assignment;
  const growth = target === member.assignment ? 0 : sizeOf(target) - sizeOf(member.assignment);
  const updated = {
    ...member,
    epoch: group.epoch,
    previousEpoch: member.epoch === group.epoch ? member.previousEpoch : member.epoch,
    assignment: groups.canGrow(operation, group, growth) ? target : member.assignment,
  };
  write(updated);
  resetSessionTimer(groups, operation, group, memberId);
  return updated;
}

function resetSessionTimer(
  groups: ShareGroups,
  { now }: Operation,
  group: ShareGroup,
  memberId: string,
): void {
  const timer = group.timers.get(memberId) ?? { group, memberId };
  group.timers.set(memberId, timer);
  const { configs } = groups.state.settings.cluster;
  groups.timers.set(timer, now + configs.groupNumber(group.id, "share.session.timeout.ms"));
}

function removeMember(groups: ShareGroups, operation: Operation, member: SessionTimer): void {
  const { group, memberId } = member;
  groups.timers.cancel(group.timers.get(memberId) ?? member);
  group.timers.delete(memberId);
  groups.write(operation, { kind: "share-member", group: group.id, memberId, value: null });
  groups.bumpEpoch(operation, group, `member ${memberId} left`);
}

/** Gives the members of a loaded shard a new session timeout. */
export function resumeShareMembers(groups: ShareGroups, operation: Operation): void {
  for (const group of groups.byId.values())
    for (const memberId of group.members.keys())
      resetSessionTimer(groups, operation, group, memberId);
}

export function expireShareMembers(groups: ShareGroups, operation: Operation): void {
  groups.timers.advance(operation.now, (timer) => {
    const reason = `${timer.memberId} exceeded its session timeout`;
    groups.log(operation, "member-expired", timer.group, reason);
    removeMember(groups, operation, timer);
  });
}
