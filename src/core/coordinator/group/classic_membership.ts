// SyncGroup, Heartbeat and LeaveGroup.

import { ErrorCode } from "../../../base/error_code.ts";
import { type Group, noBytes, type SyncResult } from "./group.ts";
import { removePendingMember, memberOf, memberError } from "./join.ts";
import {
  dropAssignments,
  maybeCompleteJoin,
  removeMember,
  startRebalance,
  resetSessionTimer,
} from "./rebalance.ts";
import { metadataBytes } from "./memory.ts";
import {
  canGrow,
  fitsInRecord,
  removeIfUnused,
  logEvent,
  type ShardState,
  store,
} from "./state.ts";
import type { Operation, Waiter } from "./operation.ts";

export interface SyncRequest {
  readonly groupId: string;
  readonly generation: number;
  readonly memberId: string;
  readonly instanceId: string | null;
  /** Checked against the group's values unless null. */
  readonly protocolType: string | null;
  readonly protocol: string | null;
  /** Sent by the leader only. The shard takes ownership of the bytes. */
  readonly assignments: readonly { readonly memberId: string; readonly assignment: Uint8Array }[];
}

export interface HeartbeatRequest {
  readonly groupId: string;
  readonly generation: number;
  readonly memberId: string;
  readonly instanceId: string | null;
}

export interface LeaveRequest {
  readonly groupId: string;
  readonly members: readonly LeavingMember[];
}

export interface LeavingMember {
  /** Empty when an administrator identifies the member by instance id. */
  readonly memberId: string;
  readonly instanceId: string | null;
  readonly reason: string;
}

/** The top-level error code and, if that is NONE, one code per member. */
export interface LeaveResult {
  readonly code: number;
  readonly codes: readonly number[];
}

type SyncWaiter = Waiter<SyncResult>;

export function planSync(
  state: ShardState,
  operation: Operation,
  waiter: SyncWaiter,
  request: SyncRequest,
): void {
  const reject = (code: number): void => {
    operation.reply(waiter, { code, protocolType: null, protocol: null, assignment: noBytes });
  };
  if (request.groupId === "") return reject(ErrorCode.INVALID_GROUP_ID);
  const group = state.groups.get(request.groupId);
  if (group === undefined || group.state === "Empty") return reject(ErrorCode.UNKNOWN_MEMBER_ID);
  const code = validateSync(group, request);
  if (code !== ErrorCode.NONE) return reject(code);
  const member = memberOf(group, request.memberId);
  group.unsynced.delete(member.id);
  if (group.unsynced.size === 0) state.timers.cancel(group.syncTimer);
  if (group.state === "Stable")
    return operation.reply(waiter, syncResult(group, member.assignment));
  const older = member.syncWaiter;
  if (older !== null) {
    operation.reply(older, {
      code: ErrorCode.REBALANCE_IN_PROGRESS,
      protocolType: null,
      protocol: null,
      assignment: noBytes,
    });
  }
  member.syncWaiter = waiter;
  if (group.leader === member.id) assign(state, operation, group, request);
}

function validateSync(group: Group, request: SyncRequest): number {
  const code = memberError(group, request.memberId, request.instanceId);
  if (code !== ErrorCode.NONE) return code;
  if (request.generation !== group.generation) return ErrorCode.ILLEGAL_GENERATION;
  const { protocolType, protocol } = request;
  if (protocolType !== null && protocolType !== group.protocolType)
    return ErrorCode.INCONSISTENT_GROUP_PROTOCOL;
  if (protocol !== null && protocol !== group.protocol)
    return ErrorCode.INCONSISTENT_GROUP_PROTOCOL;
  return group.state === "PreparingRebalance" ? ErrorCode.REBALANCE_IN_PROGRESS : ErrorCode.NONE;
}

function syncResult(group: Group, assignment: Uint8Array): SyncResult {
  return {
    code: ErrorCode.NONE,
    protocolType: group.protocolType,
    protocol: group.protocol,
    assignment,
  };
}

/** Stores the leader's assignment. Members that it omits get an empty one. */
function assign(state: ShardState, operation: Operation, group: Group, request: SyncRequest): void {
  const assignments = new Map<string, Uint8Array>();
  for (const each of request.assignments) assignments.set(each.memberId, each.assignment);
  const value = group.asMetadata(assignments);
  if (!fitsInRecord(state, operation, group, value)) {
    // Fail the waiting members, which may rejoin with less metadata.
    dropAssignments(state, operation, group, ErrorCode.UNKNOWN_SERVER_ERROR);
    return startRebalance(state, operation, group, "the group metadata is too large");
  }
  if (!canGrow(state, operation, group.id, metadataBytes(value) - metadataBytes(group.stored))) {
    dropAssignments(state, operation, group, ErrorCode.COORDINATOR_NOT_AVAILABLE);
    return startRebalance(state, operation, group, "there is no memory for the assignment");
  }
  store(operation, group, value);
  group.transitionTo("Stable", operation.wall);
  for (const member of group.members.values()) {
    member.assignment = assignments.get(member.id) ?? noBytes;
    const syncing = member.syncWaiter;
    if (syncing === null) continue;
    member.syncWaiter = null;
    operation.reply(syncing, syncResult(group, member.assignment));
    resetSessionTimer(state, operation, member);
  }
}

/** Returns an error code. */
export function planHeartbeat(
  state: ShardState,
  operation: Operation,
  request: HeartbeatRequest,
): number {
  if (request.groupId === "") return ErrorCode.INVALID_GROUP_ID;
  const group = state.groups.get(request.groupId);
  if (group === undefined) return ErrorCode.UNKNOWN_MEMBER_ID;
  const code = memberError(group, request.memberId, request.instanceId);
  if (code !== ErrorCode.NONE) return code;
  if (request.generation !== group.generation) return ErrorCode.ILLEGAL_GENERATION;
  resetSessionTimer(state, operation, memberOf(group, request.memberId));
  return group.state === "PreparingRebalance" ? ErrorCode.REBALANCE_IN_PROGRESS : ErrorCode.NONE;
}

export function planLeave(
  state: ShardState,
  operation: Operation,
  request: LeaveRequest,
): LeaveResult {
  if (request.groupId === "") return { code: ErrorCode.INVALID_GROUP_ID, codes: [] };
  const group = state.groups.get(request.groupId);
  if (group === undefined) {
    return { code: ErrorCode.NONE, codes: request.members.map(() => ErrorCode.UNKNOWN_MEMBER_ID) };
  }
  const before = group.members.size;
  const codes = request.members.map((leaving) => leaveOne(state, operation, group, leaving));
  if (group.state === "PreparingRebalance") maybeCompleteJoin(state, operation, group);
  else if (group.members.size < before) startRebalance(state, operation, group, "members left");
  removeIfUnused(state, group);
  return { code: ErrorCode.NONE, codes };
}

function leaveOne(
  state: ShardState,
  operation: Operation,
  group: Group,
  leaving: LeavingMember,
): number {
  let memberId = leaving.memberId;
  if (memberId === "") {
    const staticMemberId =
      leaving.instanceId === null ? undefined : group.staticMembers.get(leaving.instanceId);
    if (staticMemberId === undefined) return ErrorCode.UNKNOWN_MEMBER_ID;
    memberId = staticMemberId;
  } else {
    if (removePendingMember(state, group, memberId)) return ErrorCode.NONE;
    const code = memberError(group, memberId, leaving.instanceId);
    if (code !== ErrorCode.NONE) return code;
  }
  logEvent(operation, "member-left", group, `${memberId}; ${leaving.reason}`);
  removeMember(state, operation, group, memberOf(group, memberId));
  return ErrorCode.NONE;
}
