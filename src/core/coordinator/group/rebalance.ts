// The rebalance protocol of Kafka's classic groups: the join phase, leader and protocol selection,
// the sync phase and member expiration. See KIP-62 (rebalance timeout), KIP-134 (initial delay),
// KIP-345 (static members) and KIP-394 (member id required).

import { assert, assertNever } from "../../../base/assert.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import {
  type AlarmOwner,
  consumerProtocolType,
  type Group,
  type JoinAnswer,
  type Member,
  noBytes,
} from "./group.ts";
import { forgetVoid, note, type ShardState, store } from "./state.ts";
import type { Turn } from "./turn.ts";

/** A new member is removed if its first join has not completed within this time. */
export const newMemberJoinTimeoutMs = 5 * 60 * 1000;

const generationMax = 0x7fffffff;

export function joinRefusal(code: number, memberId: string): JoinAnswer {
  return {
    code,
    memberId,
    generation: -1,
    protocolType: null,
    protocol: null,
    leader: "",
    skipAssignment: false,
    members: [],
  };
}

/** The JoinGroup result for a member of the current generation. */
export function joinAnswer(group: Group, memberId: string): JoinAnswer {
  return {
    code: ErrorCode.NONE,
    memberId,
    generation: group.generation,
    protocolType: group.protocolType,
    protocol: group.protocol,
    leader: group.leader ?? "",
    skipAssignment: false,
    members: group.leader === memberId ? group.joinedMembers() : [],
  };
}

/** Restarts the member's session timeout. */
export function touch(state: ShardState, turn: Turn, member: Member): void {
  state.alarms.set(member.session, turn.now + member.sessionTimeoutMs);
}

/** Fails the member's waiting JoinGroup and SyncGroup with `code`. */
export function refuseWaiting(
  turn: Turn,
  group: Group,
  member: Member,
  code: number,
  memberId: string,
): void {
  const joining = member.joining;
  if (joining !== null) {
    group.setJoining(member, null);
    turn.reply(joining, joinRefusal(code, memberId));
  }
  const syncing = member.syncing;
  if (syncing !== null) {
    member.syncing = null;
    turn.reply(syncing, { code, protocolType: null, protocol: null, assignment: noBytes });
  }
}

/**
 * Removes the member. Its waiting requests get UNKNOWN_MEMBER_ID, which makes the client rejoin.
 */
export function removeMember(state: ShardState, turn: Turn, group: Group, member: Member): void {
  refuseWaiting(turn, group, member, ErrorCode.UNKNOWN_MEMBER_ID, "");
  state.alarms.cancel(member.session);
  group.remove(member);
}

/** After a membership or protocol change, starts a rebalance or continues the current one. */
export function rebalanceOrGoOn(state: ShardState, turn: Turn, group: Group, reason: string): void {
  if (group.state === "PreparingRebalance") joinedOrWait(state, turn, group);
  else startRebalance(state, turn, group, reason);
}

export function startRebalance(state: ShardState, turn: Turn, group: Group, reason: string): void {
  assert(group.state !== "PreparingRebalance", "a rebalance starts once");
  if (group.state === "CompletingRebalance")
    dropAssignments(state, turn, group, ErrorCode.REBALANCE_IN_PROGRESS);
  group.unsynced.clear();
  state.alarms.cancel(group.syncAlarm);
  const isInitial = group.state === "Empty";
  note(turn, "group-rebalance", group, reason);
  group.enter("PreparingRebalance", turn.wall);
  if (isInitial) return startInitialDelay(state, turn, group);
  if (group.allJoined()) return completeJoin(state, turn, group);
  state.alarms.set(group.joinAlarm, turn.now + group.rebalanceTimeoutMs());
}

/** A new group waits for more members, to avoid one rebalance for each. */
function startInitialDelay(state: ShardState, turn: Turn, group: Group): void {
  const delay = state.settings.initialRebalanceDelayMs;
  group.memberAdded = false;
  group.delayMs = delay;
  group.delayLeftMs = Math.max(group.rebalanceTimeoutMs() - delay, 0);
  if (delay === 0) return completeJoin(state, turn, group);
  state.alarms.set(group.joinAlarm, turn.now + delay);
}

/** Each new member extends the delay, up to the first member's rebalance timeout. */
function onInitialDelayElapsed(state: ShardState, turn: Turn, group: Group): void {
  if (!group.memberAdded || group.delayLeftMs === 0) return completeJoin(state, turn, group);
  group.memberAdded = false;
  const delay = Math.min(state.settings.initialRebalanceDelayMs, group.delayLeftMs);
  group.delayLeftMs = Math.max(group.delayLeftMs - group.delayMs, 0);
  group.delayMs = delay;
  state.alarms.set(group.joinAlarm, turn.now + delay);
}

/**
 * Ends the join phase if all members have joined. A new group always waits for its initial delay.
 */
export function joinedOrWait(state: ShardState, turn: Turn, group: Group): void {
  if (group.state !== "PreparingRebalance" || group.previous === "Empty") return;
  if (group.allJoined()) completeJoin(state, turn, group);
}

function onJoinTimeout(state: ShardState, turn: Turn, group: Group): void {
  if (group.state !== "PreparingRebalance") return;
  if (group.previous === "Empty" && group.delayMs > 0)
    return onInitialDelayElapsed(state, turn, group);
  completeJoin(state, turn, group);
}

/**
 * Starts the next generation. Dynamic members that have not rejoined are removed. Static members
 * stay until their session expires.
 */
export function completeJoin(state: ShardState, turn: Turn, group: Group): void {
  assert(group.state === "PreparingRebalance", "a join phase completes once");
  state.alarms.cancel(group.joinAlarm);
  for (const member of [...group.members.values()]) {
    if (member.joining !== null || member.instanceId !== null) continue;
    note(
      turn,
      "member-expelled",
      group,
      `${member.id} did not rejoin within the rebalance timeout`,
    );
    removeMember(state, turn, group, member);
  }
  if (!group.chooseJoinedLeader() && group.members.size > 0) {
    // Only static members remain and none has rejoined, so wait for their sessions to expire.
    group.delayMs = 0;
    state.alarms.set(group.joinAlarm, turn.now + group.rebalanceTimeoutMs());
    return;
  }
  group.generation = group.generation === generationMax ? 1 : group.generation + 1;
  group.unsynced.clear();
  if (group.members.size === 0) return becomeEmpty(state, turn, group);
  group.protocol = group.chooseProtocol();
  group.subscribed = subscribedTopicsOf(state, group);
  group.enter("CompletingRebalance", turn.wall);
  note(turn, "group-generation", group, "");
  for (const member of group.members.values()) {
    const joining = member.joining;
    if (joining !== null) {
      group.setJoining(member, null);
      turn.reply(joining, joinAnswer(group, member.id));
    }
    member.fresh = false;
    touch(state, turn, member);
    group.unsynced.add(member.id);
  }
  state.alarms.set(group.syncAlarm, turn.now + group.rebalanceTimeoutMs());
}

function becomeEmpty(state: ShardState, turn: Turn, group: Group): void {
  group.protocol = null;
  group.subscribed = subscribedTopicsOf(state, group);
  group.enter("Empty", turn.wall);
  note(turn, "group-empty", group, "");
  store(turn, group, group.asMetadata(null));
}

/** Clears all assignments and fails the waiting SyncGroup requests with `code`. */
export function dropAssignments(state: ShardState, turn: Turn, group: Group, code: number): void {
  for (const member of group.members.values()) {
    member.assignment = noBytes;
    const syncing = member.syncing;
    if (syncing === null) continue;
    member.syncing = null;
    turn.reply(syncing, { code, protocolType: null, protocol: null, assignment: noBytes });
    touch(state, turn, member);
  }
}

/** Removes the members, static or dynamic, that did not send SyncGroup in time. */
function onSyncTimeout(state: ShardState, turn: Turn, group: Group): void {
  if (group.state !== "CompletingRebalance" && group.state !== "Stable") return;
  if (group.unsynced.size === 0) return;
  for (const memberId of [...group.unsynced]) {
    const member = group.members.get(memberId);
    assert(member !== undefined, "only members can have a pending sync");
    note(
      turn,
      "member-expelled",
      group,
      `${memberId} did not send SyncGroup within the rebalance timeout`,
    );
    removeMember(state, turn, group, member);
  }
  startRebalance(state, turn, group, "members did not sync in time");
}

function onSessionTimeout(state: ShardState, turn: Turn, group: Group, member: Member): void {
  if (group.members.get(member.id) !== member) return;
  // A waiting request counts as a heartbeat, except during a member's first join.
  if (!member.fresh && (member.joining !== null || member.syncing !== null)) return;
  note(turn, "member-expelled", group, `session of ${member.id} timed out`);
  removeMember(state, turn, group, member);
  if (group.state === "Stable" || group.state === "CompletingRebalance") {
    startRebalance(state, turn, group, `session of member ${member.id} timed out`);
  } else if (group.state === "PreparingRebalance" && group.allJoined()) {
    completeJoin(state, turn, group);
  }
}

function onPendingMemberTimeout(
  state: ShardState,
  turn: Turn,
  group: Group,
  memberId: string,
): void {
  if (!group.pending.delete(memberId)) return;
  if (group.state === "PreparingRebalance" && group.allJoined()) completeJoin(state, turn, group);
}

/** Handles an expired timer. Does nothing if its group has been removed. */
export function alarmRang(state: ShardState, turn: Turn, timer: AlarmOwner): void {
  const group = timer.group;
  if (state.groups.get(group.id) !== group) return;
  switch (timer.kind) {
    case "session":
      onSessionTimeout(state, turn, group, timer.member);
      break;
    case "pending":
      onPendingMemberTimeout(state, turn, group, timer.memberId);
      break;
    case "join":
      onJoinTimeout(state, turn, group);
      break;
    case "sync":
      onSyncTimeout(state, turn, group);
      break;
    default:
      assertNever(timer);
  }
  forgetVoid(state, group);
}

/** Returns the union of the members' subscriptions, or null if one cannot be parsed. */
export function subscribedTopicsOf(state: ShardState, group: Group): ReadonlySet<string> | null {
  if (group.protocolType !== consumerProtocolType) return null;
  const topics = new Set<string>();
  if (group.members.size === 0) return topics;
  if (group.protocol === null) return null;
  for (const member of group.members.values()) {
    const subscription = state.subscribedTopics(member.metadata(group.protocol));
    if (subscription === null) return null;
    for (const topic of subscription) topics.add(topic);
  }
  return topics;
}
