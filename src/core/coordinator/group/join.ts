// JoinGroup: admits new and returning members, and decides whether the group must rebalance.

import { assert } from "../../../base/assert.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import {
  classicGroupBytesMax,
  embeddedElementsMax,
  joinProtocolsMax,
  memberIdPrefixMax,
  pendingMembersPerGroupMax,
  protocolNameMax,
} from "../../../limits/limits.ts";
import type { Random } from "../../../base/random.ts";
import type { Caller } from "../../../contracts/host/node_contract.ts";
import {
  consumerProtocolType,
  type GroupTimer,
  Group,
  type JoinResult,
  Member,
  noBytes,
  type Protocol,
} from "./group.ts";
import {
  joinResult,
  maybeCompleteJoin,
  joinError,
  newMemberJoinTimeoutMs,
  maybeStartRebalance,
  failPendingRequests,
  removeMember,
  startRebalance,
  resetSessionTimer,
} from "./rebalance.ts";
import { memberBytes, metadataBytes } from "./memory.ts";
import {
  canGrow,
  createGroup,
  fitsInRecord,
  removeIfUnused,
  logEvent,
  type ShardState,
  store,
} from "./state.ts";
import type { Operation, Waiter } from "./operation.ts";

export interface JoinRequest {
  readonly groupId: string;
  /** Empty on the first join. */
  readonly memberId: string;
  /** Null for a dynamic member. */
  readonly instanceId: string | null;
  readonly caller: Caller;
  readonly clientId: string;
  readonly clientHost: string;
  readonly sessionTimeoutMs: number;
  readonly rebalanceTimeoutMs: number;
  readonly protocolType: string;
  /** In order of preference, without duplicates. The shard takes ownership of the metadata. */
  readonly protocols: readonly Protocol[];
  /** The client's reason for joining, for the log. */
  readonly reason: string;
  /** The client supports MEMBER_ID_REQUIRED (KIP-394). */
  readonly requiresMemberId: boolean;
  /** The client supports skip_assignment (KIP-814). */
  readonly canSkipAssignment: boolean;
}

type JoinWaiter = Waiter<JoinResult>;

/** The checks that do not depend on the group. Returns an error code. */
export function validateJoin(
  { settings }: ShardState,
  { groupId, sessionTimeoutMs, protocolType, protocols }: JoinRequest,
): number {
  if (groupId === "") return ErrorCode.INVALID_GROUP_ID;
  if (protocols.length > joinProtocolsMax) return ErrorCode.INCONSISTENT_GROUP_PROTOCOL;
  if (
    protocolType.length > protocolNameMax ||
    protocols.some(({ name }) => name.length > protocolNameMax)
  )
    return ErrorCode.INCONSISTENT_GROUP_PROTOCOL;
  const isInRange =
    sessionTimeoutMs >= settings.sessionTimeoutMsMin &&
    sessionTimeoutMs <= settings.sessionTimeoutMsMax;
  return isInRange ? ErrorCode.NONE : ErrorCode.INVALID_SESSION_TIMEOUT;
}

export function planJoin(
  state: ShardState,
  operation: Operation,
  waiter: JoinWaiter,
  request: JoinRequest,
): void {
  const reject = (code: number): void => operation.reply(waiter, joinError(code, request.memberId));
  // Metadata that can never be stored must not take memory or disturb the current members.
  const bytes = request.protocols.reduce((sum, { metadata }) => sum + metadata.byteLength, 0);
  if (bytes > state.settings.recordBytesMax) {
    const reason = `member metadata of ${bytes} bytes exceeds the limit of ${state.settings.recordBytesMax}`;
    logEvent(
      operation,
      "group-metadata-too-large",
      state.groups.get(request.groupId) ?? new Group(request.groupId),
      reason,
    );
    return reject(ErrorCode.UNKNOWN_SERVER_ERROR);
  }
  let group = state.groups.get(request.groupId);
  const growth = growthOf(group, request);
  if (growth > 0 && (group?.membersBytes ?? 0) + growth > classicGroupBytesMax)
    return reject(ErrorCode.GROUP_MAX_SIZE_REACHED);
  if (!canGrow(state, operation, request.groupId, growth))
    return reject(ErrorCode.COORDINATOR_NOT_AVAILABLE);
  if (group === undefined) {
    if (request.memberId !== "") return reject(ErrorCode.UNKNOWN_MEMBER_ID);
    group = createGroup(state, request.groupId);
    group.writer = operation.owner;
  }
  if (!hasCapacity(state, group, request.memberId)) {
    evict(state, operation, group, request.memberId);
    operation.reply(waiter, joinError(ErrorCode.GROUP_MAX_SIZE_REACHED, ""));
  } else if (request.memberId === "") {
    joinNewMember(state, operation, waiter, group, request);
  } else {
    joinExistingMember(state, operation, waiter, group, request);
  }
  removeIfUnused(state, group);
}

/** The bytes that a join adds. A returning member replaces its previous state. */
function growthOf(group: Group | undefined, request: JoinRequest): number {
  const { instanceId, memberId } = request;
  const id = instanceId === null ? memberId : group?.staticMembers.get(instanceId);
  const previous = group?.members.get(id ?? "");
  // A new member's id is about as long as its prefix.
  const prefix = (instanceId ?? request.clientId).slice(0, memberIdPrefixMax);
  const member = { ...request, id: memberId || prefix };
  if (previous === undefined) return memberBytes(member);
  return memberBytes(member) - memberBytes({ ...member, protocols: previous.protocols });
}

/**
 * Checks group.max.size. During the join phase only members that have rejoined count, so an
 * oversized group shrinks by rejecting the last ones to rejoin.
 */
function hasCapacity(state: ShardState, group: Group, memberId: string): boolean {
  const sizeMax = state.settings.groupMembersMax;
  const member = group.members.get(memberId);
  switch (group.state) {
    case "Empty":
      return true;
    case "PreparingRebalance":
      return (
        (member !== undefined && member.joinWaiter !== null) || group.awaitingJoinCount < sizeMax
      );
    case "CompletingRebalance":
    case "Stable":
      return member !== undefined || group.members.size < sizeMax;
  }
}

/** Removes a member, or pending member, that no longer fits in the group. */
function evict(state: ShardState, operation: Operation, group: Group, memberId: string): void {
  removePendingMember(state, group, memberId);
  const member = group.members.get(memberId);
  if (member !== undefined) removeMember(state, operation, group, member);
  maybeCompleteJoin(state, operation, group);
}

/** Returns true if the id was pending. */
export function removePendingMember(state: ShardState, group: Group, memberId: string): boolean {
  const timer = group.pending.get(memberId);
  if (timer === undefined) return false;
  state.timers.cancel(timer);
  return group.removePending(memberId);
}

function joinNewMember(
  state: ShardState,
  operation: Operation,
  waiter: JoinWaiter,
  group: Group,
  request: JoinRequest,
): void {
  if (!group.supports(request.protocolType, request.protocols)) {
    return operation.reply(waiter, joinError(ErrorCode.INCONSISTENT_GROUP_PROTOCOL, ""));
  }
  const memberId = generateMemberId(state.random, group, request.instanceId ?? request.clientId);
  if (request.instanceId !== null) {
    const existing = group.staticMembers.get(request.instanceId);
    if (existing === undefined)
      return addMember(state, operation, waiter, group, memberId, request);
    return replaceStatic(
      state,
      operation,
      waiter,
      group,
      memberOf(group, existing),
      memberId,
      request,
    );
  }
  if (!request.requiresMemberId)
    return addMember(state, operation, waiter, group, memberId, request);
  if (group.pending.size >= pendingMembersPerGroupMax) {
    return operation.reply(waiter, joinError(ErrorCode.GROUP_MAX_SIZE_REACHED, ""));
  }
  const timer: GroupTimer = { kind: "pending", group, memberId };
  group.addPending(memberId, timer);
  state.timers.set(timer, operation.now + request.sessionTimeoutMs);
  operation.reply(waiter, joinError(ErrorCode.MEMBER_ID_REQUIRED, memberId));
}

function joinExistingMember(
  state: ShardState,
  operation: Operation,
  waiter: JoinWaiter,
  group: Group,
  request: JoinRequest,
): void {
  const reject = (code: number): void => operation.reply(waiter, joinError(code, request.memberId));
  if (!group.supports(request.protocolType, request.protocols)) {
    return reject(ErrorCode.INCONSISTENT_GROUP_PROTOCOL);
  }
  if (request.instanceId === null && removePendingMember(state, group, request.memberId)) {
    return addMember(state, operation, waiter, group, request.memberId, request);
  }
  const code = memberError(group, request.memberId, request.instanceId);
  if (code !== ErrorCode.NONE) return reject(code);
  const member = memberOf(group, request.memberId);
  assert(group.state !== "Empty", "a group with a member is not empty");
  switch (group.state) {
    case "PreparingRebalance":
      return updateMember(state, operation, waiter, group, member, request);
    case "CompletingRebalance":
      // An identical retry means that the first response was lost.
      if (member.matches(request.protocols))
        return operation.reply(waiter, joinResult(group, member.id));
      return updateMember(state, operation, waiter, group, member, request);
    case "Stable":
      // The leader rejoins to force a rebalance, for example after partitions were added.
      if (group.leader === member.id || !member.matches(request.protocols)) {
        return updateMember(state, operation, waiter, group, member, request);
      }
      return operation.reply(waiter, joinResult(group, member.id));
  }
}

/** Returns NONE, UNKNOWN_MEMBER_ID, or FENCED_INSTANCE_ID if another member has the instance id. */
export function memberError(group: Group, memberId: string, instanceId: string | null): number {
  if (instanceId !== null) {
    const owner = group.staticMembers.get(instanceId);
    if (owner === undefined) return ErrorCode.UNKNOWN_MEMBER_ID;
    if (owner !== memberId) return ErrorCode.FENCED_INSTANCE_ID;
  }
  return group.members.has(memberId) ? ErrorCode.NONE : ErrorCode.UNKNOWN_MEMBER_ID;
}

/** The caller must have validated the member id. */
export function memberOf(group: Group, memberId: string): Member {
  const member = group.members.get(memberId);
  assert(member !== undefined, "member must exist");
  return member;
}

function addMember(
  state: ShardState,
  operation: Operation,
  waiter: JoinWaiter,
  group: Group,
  id: string,
  request: JoinRequest,
): void {
  const member = new Member(group, { ...request, id, assignment: noBytes });
  member.isNew = true;
  if (group.state === "PreparingRebalance" && group.previous === "Empty") group.memberAdded = true;
  group.add(member, waiter);
  state.timers.set(member.session, operation.now + newMemberJoinTimeoutMs);
  maybeStartRebalance(state, operation, group, `new member ${id}; ${request.reason}`);
}

function updateMember(
  state: ShardState,
  operation: Operation,
  waiter: JoinWaiter,
  group: Group,
  member: Member,
  request: JoinRequest,
): void {
  replaceJoinRequest(operation, waiter, group, member, request);
  maybeStartRebalance(state, operation, group, `member ${member.id} rejoined; ${request.reason}`);
}

/** Makes this the member's waiting JoinGroup. The client has abandoned any earlier one. */
function replaceJoinRequest(
  operation: Operation,
  waiter: JoinWaiter,
  group: Group,
  member: Member,
  request: JoinRequest,
): void {
  group.update(member, request.protocols, request.rebalanceTimeoutMs, request.sessionTimeoutMs);
  const older = member.joinWaiter;
  if (older !== null) operation.reply(older, joinError(ErrorCode.REBALANCE_IN_PROGRESS, member.id));
  group.setJoinWaiter(member, waiter);
}

/**
 * Replaces a static member that has restarted and rejoined without a member id. A stable group
 * rebalances only if the selected protocol or the member's topics change, or its metadata becomes too
 * large. Kafka ignores the topics (KAFKA-12759).
 */
function replaceStatic(
  state: ShardState,
  operation: Operation,
  waiter: JoinWaiter,
  group: Group,
  old: Member,
  memberId: string,
  request: JoinRequest,
): void {
  const previousLeader = group.leader ?? "";
  const oldSubscription = group.state === "Stable" ? old.metadata(group.protocol) : noBytes;
  const member = old.successor(group, memberId);
  failPendingRequests(operation, group, old, ErrorCode.FENCED_INSTANCE_ID, old.id);
  state.timers.cancel(old.session);
  group.replace(old, member);
  replaceJoinRequest(operation, waiter, group, member, request);
  resetSessionTimer(state, operation, member);
  assert(group.state !== "Empty", "a group with a static member is not empty");
  const reason = `static member ${memberId} rejoined; ${request.reason}`;
  switch (group.state) {
    case "PreparingRebalance":
      return maybeCompleteJoin(state, operation, group);
    case "CompletingRebalance":
      // The leader may be computing an assignment for the old member id.
      return startRebalance(state, operation, group, reason);
    case "Stable": {
      if (
        group.chooseProtocol() !== group.protocol ||
        hasOtherTopics(state, group, oldSubscription, member.metadata(group.protocol))
      )
        return startRebalance(state, operation, group, reason);
      const value = group.asMetadata(null);
      // A new assignment may be smaller. If it is not, SyncGroup fails.
      const growth = metadataBytes(value) - metadataBytes(group.stored);
      if (
        !fitsInRecord(state, operation, group, value) ||
        !canGrow(state, operation, group.id, growth)
      )
        return startRebalance(state, operation, group, reason);
      group.setJoinWaiter(member, null);
      store(operation, group, value);
      const result = joinResult(group, memberId);
      const isLeader = group.leader === memberId;
      // An older client cannot skip assignment, so report the old member id as the leader.
      if (request.canSkipAssignment)
        operation.reply(waiter, { ...result, skipAssignment: isLeader });
      else operation.reply(waiter, { ...result, leader: previousLeader, members: [] });
      return;
    }
  }
}

/** Their other fields, such as the owned partitions, differ after every restart. */
function hasOtherTopics(
  state: ShardState,
  group: Group,
  before: Uint8Array,
  after: Uint8Array,
): boolean {
  if (group.protocolType !== consumerProtocolType) return false;
  const oldTopics = state.subscribedTopics(before, { left: embeddedElementsMax });
  const newTopics = state.subscribedTopics(after, { left: embeddedElementsMax });
  if (oldTopics === null || newTopics === null) return oldTopics !== newTopics;
  return new Set(oldTopics).symmetricDifference(new Set(newTopics)).size > 0;
}

/** Checks for collisions, because a node restarted with the same seed generates the same ids. */
function generateMemberId(random: Random, group: Group, name: string): string {
  // Truncate, so that the id fits in a protocol string.
  const prefix = name.slice(0, memberIdPrefixMax).toWellFormed();
  for (;;) {
    const id = `${prefix}-${uuid(random)}`;
    if (!group.members.has(id) && !group.pending.has(id)) return id;
  }
}

/** RFC 9562 version 4. */
export function uuid(random: Random): string {
  const hex = (value: number): string => value.toString(16).padStart(8, "0");
  const a = hex(random.uint32());
  const b = hex(((random.uint32() & 0xffff0fff) | 0x4000) >>> 0);
  const c = hex(((random.uint32() & 0x3fffffff) | 0x80000000) >>> 0);
  const d = hex(random.uint32());
  return `${a}-${b.slice(0, 4)}-${b.slice(4)}-${c.slice(0, 4)}-${c.slice(4)}${d}`;
}
