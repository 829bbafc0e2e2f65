// SyncGroup, Heartbeat and LeaveGroup.

import { ErrorCode } from "../../../base/error_code.ts";
import { type Group, noBytes, type SyncAnswer } from "./group.ts";
import { forgetPending, memberOf, memberRefusal } from "./join.ts";
import { dropAssignments, joinedOrWait, removeMember, startRebalance, touch } from "./rebalance.ts";
import { fitsInRecord, forgetVoid, note, type ShardState, store } from "./state.ts";
import type { Turn, Waiter } from "./turn.ts";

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
export interface LeaveAnswer {
  readonly code: number;
  readonly codes: readonly number[];
}

type SyncWaiter = Waiter<SyncAnswer>;

export function planSync(
  state: ShardState,
  turn: Turn,
  waiter: SyncWaiter,
  request: SyncRequest,
): void {
  const reject = (code: number): void => {
    turn.reply(waiter, { code, protocolType: null, protocol: null, assignment: noBytes });
  };
  if (request.groupId === "") return reject(ErrorCode.INVALID_GROUP_ID);
  const group = state.groups.get(request.groupId);
  if (group === undefined || group.state === "Empty") return reject(ErrorCode.UNKNOWN_MEMBER_ID);
  const code = validateSync(group, request);
  if (code !== ErrorCode.NONE) return reject(code);
  const member = memberOf(group, request.memberId);
  group.unsynced.delete(member.id);
  if (group.unsynced.size === 0) state.alarms.cancel(group.syncAlarm);
  if (group.state === "Stable") return turn.reply(waiter, syncResult(group, member.assignment));
  const older = member.syncing;
  if (older !== null) {
    turn.reply(older, {
      code: ErrorCode.REBALANCE_IN_PROGRESS,
      protocolType: null,
      protocol: null,
      assignment: noBytes,
    });
  }
  member.syncing = waiter;
  if (group.leader === member.id) assign(state, turn, group, request);
}

function validateSync(group: Group, request: SyncRequest): number {
  const code = memberRefusal(group, request.memberId, request.instanceId);
  if (code !== ErrorCode.NONE) return code;
  if (request.generation !== group.generation) return ErrorCode.ILLEGAL_GENERATION;
  const { protocolType, protocol } = request;
  if (protocolType !== null && protocolType !== group.protocolType)
    return ErrorCode.INCONSISTENT_GROUP_PROTOCOL;
  if (protocol !== null && protocol !== group.protocol)
    return ErrorCode.INCONSISTENT_GROUP_PROTOCOL;
  return group.state === "PreparingRebalance" ? ErrorCode.REBALANCE_IN_PROGRESS : ErrorCode.NONE;
}

function syncResult(group: Group, assignment: Uint8Array): SyncAnswer {
  return {
    code: ErrorCode.NONE,
    protocolType: group.protocolType,
    protocol: group.protocol,
    assignment,
  };
}

/** Stores the leader's assignment. Members that it omits get an empty one. */
function assign(state: ShardState, turn: Turn, group: Group, request: SyncRequest): void {
  const assignments = new Map<string, Uint8Array>();
  for (const each of request.assignments) assignments.set(each.memberId, each.assignment);
  const value = group.asMetadata(assignments);
  if (!fitsInRecord(state, turn, group, value)) {
    // Fail the waiting members, which may rejoin with less metadata.
    dropAssignments(state, turn, group, ErrorCode.UNKNOWN_SERVER_ERROR);
    return startRebalance(state, turn, group, "the group metadata is too large");
  }
  store(turn, group, value);
  group.enter("Stable", turn.wall);
  for (const member of group.members.values()) {
    member.assignment = assignments.get(member.id) ?? noBytes;
    const syncing = member.syncing;
    if (syncing === null) continue;
    member.syncing = null;
    turn.reply(syncing, syncResult(group, member.assignment));
    touch(state, turn, member);
  }
}

/** Returns an error code. */
export function planHeartbeat(state: ShardState, turn: Turn, request: HeartbeatRequest): number {
  if (request.groupId === "") return ErrorCode.INVALID_GROUP_ID;
  const group = state.groups.get(request.groupId);
  if (group === undefined) return ErrorCode.UNKNOWN_MEMBER_ID;
  const code = memberRefusal(group, request.memberId, request.instanceId);
  if (code !== ErrorCode.NONE) return code;
  if (request.generation !== group.generation) return ErrorCode.ILLEGAL_GENERATION;
  touch(state, turn, memberOf(group, request.memberId));
  return group.state === "PreparingRebalance" ? ErrorCode.REBALANCE_IN_PROGRESS : ErrorCode.NONE;
}

export function planLeave(state: ShardState, turn: Turn, request: LeaveRequest): LeaveAnswer {
  if (request.groupId === "") return { code: ErrorCode.INVALID_GROUP_ID, codes: [] };
  const group = state.groups.get(request.groupId);
  if (group === undefined) {
    return { code: ErrorCode.NONE, codes: request.members.map(() => ErrorCode.UNKNOWN_MEMBER_ID) };
  }
  const before = group.members.size;
  const codes = request.members.map((leaving) => leaveOne(state, turn, group, leaving));
  if (group.state === "PreparingRebalance") joinedOrWait(state, turn, group);
  else if (group.members.size < before) startRebalance(state, turn, group, "members left");
  forgetVoid(state, group);
  return { code: ErrorCode.NONE, codes };
}

function leaveOne(state: ShardState, turn: Turn, group: Group, leaving: LeavingMember): number {
  let memberId = leaving.memberId;
  if (memberId === "") {
    const staticMemberId =
      leaving.instanceId === null ? undefined : group.statics.get(leaving.instanceId);
    if (staticMemberId === undefined) return ErrorCode.UNKNOWN_MEMBER_ID;
    memberId = staticMemberId;
  } else {
    if (forgetPending(state, group, memberId)) return ErrorCode.NONE;
    const code = memberRefusal(group, memberId, leaving.instanceId);
    if (code !== ErrorCode.NONE) return code;
  }
  note(turn, "member-left", group, `${memberId}; ${leaving.reason}`);
  removeMember(state, turn, group, memberOf(group, memberId));
  return ErrorCode.NONE;
}
