// Serves the classic protocol to the members of a consumer group that have not migrated yet.
//
// JoinGroup acts as a heartbeat and returns the member epoch as the generation. No member is made
// leader. SyncGroup returns the member's partitions, and Heartbeat asks for a rejoin whenever the
// member can make progress toward its target.

import { elementAt } from "../../../base/arrays.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { embeddedElementsMax, memberIdPrefixMax } from "../../../limits/limits.ts";
import { consumerProtocolType, type JoinResult, noBytes, type SyncResult } from "../group/group.ts";
import { type JoinRequest, uuid } from "../group/join.ts";
import type {
  HeartbeatRequest,
  LeaveRequest,
  LeaveResult,
  SyncRequest,
} from "../group/classic_membership.ts";
import { joinError } from "../group/rebalance.ts";
import { type ConsumerGroup, type ConsumerMember, MemberState } from "./consumer_group.ts";
import { encodeClassicAssignment, parseClassicMember } from "./embedded_protocol.ts";
import type { GroupWriter } from "./group_writer.ts";
import { validateMetadata } from "./heartbeat.ts";
import {
  findMember,
  removeMembers,
  replaceStaticMember,
  updateMember,
} from "./consumer_membership.ts";
import { canDowngrade, downgrade, isMigrationEnabled } from "./migration.ts";
import { refreshTopics } from "./target.ts";

export function joinAsClassic(writer: GroupWriter, request: JoinRequest): JoinResult {
  const { state, operation, group, cluster } = writer;
  const { instanceId } = request;
  const reject = (code: number) => joinError(code, request.memberId);
  const isNew = request.memberId === "";
  // No coordinator issues such an ID. After a downgrade, every JoinGroup response would repeat it.
  if (request.memberId.length > memberIdPrefixMax + 64) return reject(ErrorCode.UNKNOWN_MEMBER_ID);
  const memberId = isNew ? uuid(state.random) : request.memberId;
  const existing =
    instanceId === null ? group.members.get(memberId) : group.staticMembers.get(instanceId);
  if (
    existing === undefined &&
    group.members.size >= cluster.configs.brokerNumber("group.consumer.max.size")
  )
    return reject(ErrorCode.GROUP_MAX_SIZE_REACHED);
  const isAllowed =
    existing?.metadata.classic ||
    isMigrationEnabled(cluster, "upgrade") ||
    isMigrationEnabled(cluster, "downgrade");
  const parsed = parseClassicMember(cluster, request.caller, request, {
    left: embeddedElementsMax,
  });
  if (!isAllowed || parsed === null || !sharesProtocol(group, request))
    return reject(ErrorCode.INCONSISTENT_GROUP_PROTOCOL);
  if (isNew && instanceId === null && request.requiresMemberId)
    return joinError(ErrorCode.MEMBER_ID_REQUIRED, memberId);
  if (!isNew && instanceId !== null) {
    const found = findMember(group, memberId, instanceId);
    if (typeof found === "number") return reject(found);
  }
  const metadata = { ...parsed.metadata, instanceId: existing?.metadata.instanceId ?? instanceId };
  const error = validateMetadata(state, operation, group.id, existing, memberId, metadata);
  if (error !== null) return reject(error.errorCode);

  if (isNew && existing !== undefined) replaceStaticMember(writer, existing, memberId);
  const member = updateMember(writer, memberId, metadata, parsed.owned.list());
  const generation = member.current.epoch;
  // The member gets a new rebalance timeout to send SyncGroup.
  writer.stopRebalanceTimer(member);
  writer.startRebalanceTimer(member);
  if (canDowngrade(writer)) downgrade(writer, group.state !== "Stable");
  const protocol = writer.entry.protocol ?? elementAt(request.protocols, 0).name;
  return {
    ...joinError(ErrorCode.NONE, memberId),
    generation,
    protocolType: consumerProtocolType,
    protocol,
  };
}

/** The classic members need an assignor in common, in case the group is downgraded. */
function sharesProtocol(group: ConsumerGroup, { protocolType, protocols }: JoinRequest): boolean {
  let shared: Set<string> = new Set(protocols.map(({ name }) => name));
  for (const { metadata } of group.members.values())
    if (metadata.classic !== null)
      shared = shared.intersection(new Set(metadata.classic.protocols.map(({ name }) => name)));
  return protocolType === consumerProtocolType && shared.size > 0;
}

/** Returns the member or an error code. */
function findClassicMember(
  group: ConsumerGroup,
  request: HeartbeatRequest,
): ConsumerMember | number {
  const member = findMember(group, request.memberId, request.instanceId);
  if (typeof member === "number") return member;
  if (member.metadata.classic === null) return ErrorCode.UNKNOWN_MEMBER_ID;
  return member.current.epoch === request.generation ? member : ErrorCode.ILLEGAL_GENERATION;
}

export function syncAsClassic(writer: GroupWriter, request: SyncRequest): SyncResult {
  const reject = (code: number) => ({
    code,
    protocolType: null,
    protocol: null,
    assignment: noBytes,
  });
  const member = findClassicMember(writer.group, request);
  if (typeof member === "number") return reject(member);
  const { protocolType, protocol } = request;
  // A member that joined before the upgrade may have been given any of its protocols.
  const isSupported =
    protocol === null || member.metadata.classic?.protocols.some(({ name }) => name === protocol);
  if (!isSupported || (protocolType !== null && protocolType !== consumerProtocolType))
    return reject(ErrorCode.INCONSISTENT_GROUP_PROTOCOL);
  const { epoch, state } = member.current;
  if (epoch < writer.group.targetEpoch && state !== MemberState.unrevoked)
    return reject(ErrorCode.REBALANCE_IN_PROGRESS);
  writer.stopRebalanceTimer(member);
  writer.resetSessionTimer(member);
  return {
    code: ErrorCode.NONE,
    protocolType,
    protocol,
    assignment: encodeClassicAssignment(writer.cluster, member),
  };
}

/** Returns an error code. */
export function heartbeatAsClassic(writer: GroupWriter, request: HeartbeatRequest): number {
  const member = findClassicMember(writer.group, request);
  if (typeof member === "number") return member;
  writer.resetSessionTimer(member);
  refreshTopics(writer);
  if (!needsRejoin(writer.group, member)) return ErrorCode.NONE;
  writer.startRebalanceTimer(member);
  return ErrorCode.REBALANCE_IN_PROGRESS;
}

function needsRejoin(group: ConsumerGroup, { current, target }: ConsumerMember): boolean {
  if (current.epoch < group.epoch || current.state === MemberState.unrevoked) return true;
  if (current.state === MemberState.stable) return false;
  // A rejoin interrupts an eager member, so wait until all of its new partitions are free.
  const awaited = target.difference(current.assigned);
  return (
    awaited.filter((topicId, partition) => group.holderCount(topicId, partition) > 0).size === 0
  );
}

/** Administrators also use LeaveGroup to remove members of either protocol. */
export function leaveAsClassic(writer: GroupWriter, request: LeaveRequest): LeaveResult {
  const { group } = writer;
  const leaving = new Set<ConsumerMember>();
  const codes = request.members.map(({ memberId, instanceId, reason }) => {
    const id = memberId || (group.staticMembers.get(instanceId ?? "")?.id ?? "");
    const member = findMember(group, id, instanceId);
    if (typeof member === "number") return member;
    if (!leaving.has(member)) writer.log("member-left", `${id}; ${reason}`);
    leaving.add(member);
    return ErrorCode.NONE;
  });
  if (leaving.size > 0) removeMembers(writer, leaving);
  return { code: ErrorCode.NONE, codes };
}
