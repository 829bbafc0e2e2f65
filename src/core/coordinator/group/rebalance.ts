// The rebalance protocol of Kafka's classic groups: the join phase, leader and protocol selection,
// the sync phase and member expiration. See KIP-62 (rebalance timeout), KIP-134 (initial delay),
// KIP-345 (static members) and KIP-394 (member id required).

import { assert, assertNever } from "../../../base/assert.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { embeddedElementsMax } from "../../../limits/limits.ts";
import type { ElementBudget } from "../../../wire/codec.ts";
import {
  type GroupTimer,
  consumerProtocolType,
  type Group,
  type JoinResult,
  type Member,
  noBytes,
} from "./group.ts";
import { namesBytes } from "./memory.ts";
import { removeIfUnused, logEvent, type ShardState, store } from "./state.ts";
import type { Operation } from "./operation.ts";

/** A new member is removed if its first join has not completed within this time. */
export const newMemberJoinTimeoutMs = 5 * 60 * 1000;

/** A rebalance timeout can be 0, and the wait for static members can repeat for a whole session. */
const rejoinWaitMsMin = 1000;

const generationMax = 0x7fffffff;

export function joinError(code: number, memberId: string): JoinResult {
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
export function joinResult(group: Group, memberId: string): JoinResult {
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
export function resetSessionTimer(state: ShardState, operation: Operation, member: Member): void {
  state.timers.set(member.session, operation.now + member.sessionTimeoutMs);
}

/** Fails the member's waiting JoinGroup and SyncGroup with `code`. */
export function failPendingRequests(
  operation: Operation,
  group: Group,
  member: Member,
  code: number,
  memberId: string,
): void {
  const joining = member.joinWaiter;
  if (joining !== null) {
    group.setJoinWaiter(member, null);
    operation.reply(joining, joinError(code, memberId));
  }
  const syncing = member.syncWaiter;
  if (syncing !== null) {
    member.syncWaiter = null;
    operation.reply(syncing, { code, protocolType: null, protocol: null, assignment: noBytes });
  }
}

/**
 * Removes the member. Its waiting requests get UNKNOWN_MEMBER_ID, which makes the client rejoin.
 */
export function removeMember(
  state: ShardState,
  operation: Operation,
  group: Group,
  member: Member,
): void {
  failPendingRequests(operation, group, member, ErrorCode.UNKNOWN_MEMBER_ID, "");
  state.timers.cancel(member.session);
  group.remove(member);
}

/** After a membership or protocol change, starts a rebalance or continues the current one. */
export function maybeStartRebalance(
  state: ShardState,
  operation: Operation,
  group: Group,
  reason: string,
): void {
  if (group.state === "PreparingRebalance") maybeCompleteJoin(state, operation, group);
  else startRebalance(state, operation, group, reason);
}

export function startRebalance(
  state: ShardState,
  operation: Operation,
  group: Group,
  reason: string,
): void {
  assert(group.state !== "PreparingRebalance", "a rebalance starts once");
  if (group.state === "CompletingRebalance")
    dropAssignments(state, operation, group, ErrorCode.REBALANCE_IN_PROGRESS);
  group.unsynced.clear();
  state.timers.cancel(group.syncTimer);
  const isInitial = group.state === "Empty";
  logEvent(operation, "group-rebalance", group, reason);
  group.transitionTo("PreparingRebalance", operation.wall);
  if (isInitial) return startInitialDelay(state, operation, group);
  if (group.allJoined()) return completeJoin(state, operation, group);
  state.timers.set(group.joinTimer, operation.now + group.rebalanceTimeoutMs());
}

/** A new group waits for more members, to avoid one rebalance for each. */
function startInitialDelay(state: ShardState, operation: Operation, group: Group): void {
  const delay = state.settings.initialRebalanceDelayMs;
  group.memberAdded = false;
  group.delayMs = delay;
  group.delayLeftMs = Math.max(group.rebalanceTimeoutMs() - delay, 0);
  if (delay === 0) return completeJoin(state, operation, group);
  state.timers.set(group.joinTimer, operation.now + delay);
}

/** Each new member extends the delay, up to the first member's rebalance timeout. */
function onInitialDelayElapsed(state: ShardState, operation: Operation, group: Group): void {
  if (!group.memberAdded || group.delayLeftMs === 0) return completeJoin(state, operation, group);
  group.memberAdded = false;
  const delay = Math.min(state.settings.initialRebalanceDelayMs, group.delayLeftMs);
  group.delayLeftMs = Math.max(group.delayLeftMs - group.delayMs, 0);
  group.delayMs = delay;
  state.timers.set(group.joinTimer, operation.now + delay);
}

/**
 * Ends the join phase if all members have joined. A new group always waits for its initial delay.
 */
export function maybeCompleteJoin(state: ShardState, operation: Operation, group: Group): void {
  if (group.state !== "PreparingRebalance" || group.previous === "Empty") return;
  if (group.allJoined()) completeJoin(state, operation, group);
}

function onJoinTimeout(state: ShardState, operation: Operation, group: Group): void {
  assert(group.state === "PreparingRebalance", "the join timer runs only during the join phase");
  if (group.previous === "Empty" && group.delayMs > 0)
    return onInitialDelayElapsed(state, operation, group);
  completeJoin(state, operation, group);
}

/**
 * Starts the next generation. Dynamic members that have not rejoined are removed. Static members
 * stay until their session expires.
 */
function completeJoin(state: ShardState, operation: Operation, group: Group): void {
  assert(group.state === "PreparingRebalance", "a join phase completes once");
  state.timers.cancel(group.joinTimer);
  for (const member of [...group.members.values()]) {
    if (member.joinWaiter !== null || member.instanceId !== null) continue;
    logEvent(
      operation,
      "member-expired",
      group,
      `${member.id} did not rejoin within the rebalance timeout`,
    );
    removeMember(state, operation, group, member);
  }
  if (!group.chooseJoinedLeader() && group.members.size > 0) {
    // Only static members remain and none has rejoined, so wait for their sessions to expire.
    group.delayMs = 0;
    const waitMs = Math.max(group.rebalanceTimeoutMs(), rejoinWaitMsMin);
    state.timers.set(group.joinTimer, operation.now + waitMs);
    return;
  }
  group.generation = group.generation === generationMax ? 1 : group.generation + 1;
  group.unsynced.clear();
  if (group.members.size === 0) return becomeEmpty(state, operation, group);
  group.protocol = group.chooseProtocol();
  updateSubscribed(state, group);
  group.transitionTo("CompletingRebalance", operation.wall);
  logEvent(operation, "group-generation", group, "");
  for (const member of group.members.values()) {
    const joining = member.joinWaiter;
    if (joining !== null) {
      group.setJoinWaiter(member, null);
      operation.reply(joining, joinResult(group, member.id));
    }
    member.isNew = false;
    resetSessionTimer(state, operation, member);
    group.unsynced.add(member.id);
  }
  assert(group.awaitingJoinCount === 0, "the end of a join phase responds to every JoinGroup");
  state.timers.set(group.syncTimer, operation.now + group.rebalanceTimeoutMs());
}

function becomeEmpty(state: ShardState, operation: Operation, group: Group): void {
  group.protocol = null;
  updateSubscribed(state, group);
  group.transitionTo("Empty", operation.wall);
  logEvent(operation, "group-empty", group, "");
  store(operation, group, group.asMetadata(null));
}

/** Clears all assignments and fails the waiting SyncGroup requests with `code`. */
export function dropAssignments(
  state: ShardState,
  operation: Operation,
  group: Group,
  code: number,
): void {
  for (const member of group.members.values()) {
    member.assignment = noBytes;
    const syncing = member.syncWaiter;
    if (syncing === null) continue;
    member.syncWaiter = null;
    operation.reply(syncing, { code, protocolType: null, protocol: null, assignment: noBytes });
    resetSessionTimer(state, operation, member);
  }
}

/** Removes the members, static or dynamic, that did not send SyncGroup in time. */
function onSyncTimeout(state: ShardState, operation: Operation, group: Group): void {
  assert(group.unsynced.size > 0, "the last SyncGroup or a new rebalance cancels the sync timer");
  for (const memberId of [...group.unsynced]) {
    const member = group.members.get(memberId);
    assert(member !== undefined, "only members can have a pending sync");
    logEvent(
      operation,
      "member-expired",
      group,
      `${memberId} did not send SyncGroup within the rebalance timeout`,
    );
    removeMember(state, operation, group, member);
  }
  startRebalance(state, operation, group, "members did not sync in time");
}

function onSessionTimeout(
  state: ShardState,
  operation: Operation,
  group: Group,
  member: Member,
): void {
  assert(group.members.get(member.id) === member, "a removed member has no timer");
  // A waiting request counts as a heartbeat, except during a member's first join.
  if (!member.isNew && (member.joinWaiter !== null || member.syncWaiter !== null)) return;
  logEvent(operation, "member-expired", group, `session of ${member.id} timed out`);
  removeMember(state, operation, group, member);
  if (group.state === "Stable" || group.state === "CompletingRebalance") {
    startRebalance(state, operation, group, `session of member ${member.id} timed out`);
  } else if (group.state === "PreparingRebalance" && group.allJoined()) {
    completeJoin(state, operation, group);
  }
}

function onPendingMemberTimeout(
  state: ShardState,
  operation: Operation,
  group: Group,
  memberId: string,
): void {
  assert(group.removePending(memberId), "only a pending member id has this timer");
  if (group.state === "PreparingRebalance" && group.allJoined())
    completeJoin(state, operation, group);
}

/** Handles an expired timer. */
export function onTimer(state: ShardState, operation: Operation, timer: GroupTimer): void {
  const group = timer.group;
  assert(state.groups.get(group.id) === group, "a removed group has no timers");
  switch (timer.kind) {
    case "session":
      onSessionTimeout(state, operation, group, timer.member);
      break;
    case "pending":
      onPendingMemberTimeout(state, operation, group, timer.memberId);
      break;
    case "join":
      onJoinTimeout(state, operation, group);
      break;
    case "sync":
      onSyncTimeout(state, operation, group);
      break;
    default:
      assertNever(timer);
  }
  removeIfUnused(state, group);
}

/** Without the memory for them, the topics stay unknown, so all offsets count as in use. */
export function updateSubscribed(state: ShardState, group: Group): void {
  const { memory } = state.settings;
  const elements = { left: embeddedElementsMax };
  const topics = subscribedTopicsOf(state, group, elements);
  const growth = namesBytes(topics) - namesBytes(group.subscribed);
  const hasRoom = group.writer === null || memory.admit(group.writer, group.id, growth, false);
  group.setSubscribed(hasRoom ? topics : null);
}

/** Returns the union of the members' subscriptions, or null if they are malformed or too many. */
function subscribedTopicsOf(
  state: ShardState,
  group: Group,
  elements: ElementBudget,
): ReadonlySet<string> | null {
  if (group.protocolType !== consumerProtocolType) return null;
  const topics = new Set<string>();
  for (const member of group.members.values()) {
    const subscription = state.subscribedTopics(member.metadata(group.protocol), elements);
    if (subscription === null) return null;
    for (const topic of subscription) topics.add(topic);
  }
  return topics;
}
