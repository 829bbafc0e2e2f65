// Log replication and commitment: appends, heartbeats and their replies.
//
// The leader counts only durable replicas, including its own, and only for entries of its own term
// (Raft paper, figure 8).

import { assert } from "../../base/assert.ts";
import type { MemberId } from "../../base/ids.ts";
import { dueInRound } from "../../base/rotation.ts";
import {
  type Append,
  type AppendReply,
  type Entry,
  type Heartbeat,
  type HeartbeatReply,
  type Index,
  type Rejection,
  unknownTerm,
} from "./contract.ts";
import { entryBytes, entryOverheadBytes, nextWithTerm } from "./log.ts";
import { type LeaderState, type RaftState, pendingCount } from "./machine.ts";
import type { Progress } from "./progress.ts";
import { reachedByQuorum, votersOf } from "./quorum.ts";
import { repairFromLeader } from "./repair.ts";
import { continueSnapshot, startSnapshot } from "./snapshots.ts";
import { contradictsCommitted, verifyIfCaughtUp } from "./rollback.ts";

/** Appends the no-op that commits the entries of earlier terms. */
export function beginTerm(raft: RaftState): void {
  raft.appendAsLeader({ kind: "no-op", index: raft.log.last + 1, term: raft.term });
  heartbeatAll(raft);
}

/** Why a command of this size cannot be proposed now, or null if it can. */
export function proposalRejection(raft: RaftState, payloadBytes: number): Rejection | null {
  const { leaderState, settings } = raft;
  if (leaderState === null) return "not-leader";
  if (leaderState.transfer !== null) return "transfer";
  const { requestsMax, uncommittedBytesMax } = settings.limits;
  const { uncommittedBytes } = leaderState;
  const isFull = uncommittedBytes + entryOverheadBytes + payloadBytes > uncommittedBytesMax;
  return pendingCount(leaderState) >= requestsMax || (isFull && uncommittedBytes > 0)
    ? "busy"
    : null;
}

export function propose(raft: RaftState, request: number, payload: Uint8Array): void {
  const rejection = proposalRejection(raft, payload.byteLength);
  if (rejection !== null) return raft.reject(request, rejection);
  const entry: Entry = { kind: "command", index: raft.log.last + 1, term: raft.term, payload };
  raft.leaderState?.requests.set(entry.index, request);
  raft.appendAsLeader(entry);
}

/** Fills each follower's window, and sends a new commit index to caught-up followers. */
export function sendAll(raft: RaftState, leaderState: LeaderState): void {
  for (const [member, progress] of leaderState.behind) {
    sendTo(raft, member, progress);
    const idle = progress.state === "replicate" && progress.match === raft.log.last;
    const hasLog = idle || (progress.state === "replicate" && progress.received === raft.log.last);
    if (hasLog && progress.sentCommit < raft.commit) sendAppend(raft, member, progress, false);
    if (idle && progress.sentCommit === raft.log.last) leaderState.behind.delete(member);
  }
}

function sendTo(raft: RaftState, member: MemberId, progress: Progress): void {
  switch (progress.state) {
    case "snapshot":
      return;
    case "probe":
      if (progress.isProbeInFlight) return;
      progress.sentRound = raft.round;
      progress.isProbeInFlight = sendAppend(raft, member, progress, true);
      return;
    case "replicate":
      while (hasWindowSpace(raft, progress) && progress.next <= raft.log.last)
        if (!sendAppend(raft, member, progress, true)) return;
      return;
  }
}

function hasWindowSpace(raft: RaftState, progress: Progress): boolean {
  const { inflightMax, inflightBytesMax } = raft.settings.limits;
  return progress.inFlight.length < inflightMax && progress.inFlightBytes < inflightBytesMax;
}

/** Returns false and starts a snapshot transfer if the entries are compacted. */
function sendAppend(raft: RaftState, to: MemberId, progress: Progress, full: boolean): boolean {
  const entries = full ? raft.log.slice(progress.next, raft.settings.limits.appendBytes) : [];
  if (!sendEntries(raft, to, progress.next, entries)) {
    startSnapshot(raft, to, progress);
    return false;
  }
  progress.sentCommit = raft.commit;
  const last = entries[entries.length - 1];
  if (progress.state === "replicate" && last !== undefined) {
    let bytes = 0;
    for (const entry of entries) bytes += entryBytes(entry);
    progress.trackSent(last.index, bytes);
  }
  return true;
}

/** Returns false if the previous entry is compacted. */
function sendEntries(
  raft: RaftState,
  to: MemberId,
  next: Index,
  entries: readonly Entry[],
): boolean {
  const prevTerm = raft.log.termAt(next - 1);
  if (prevTerm === undefined) return false;
  const indexes = { prevIndex: next - 1, prevTerm, commit: raft.commit };
  raft.send({ kind: "append", ...raft.header(to), ...indexes, entries });
  return true;
}

/** Serves a repair request on the leader, including the next entries for verification. */
export function resend(raft: RaftState, to: MemberId, index: Index): void {
  const progress = raft.leaderState?.progress.get(to);
  if (progress === undefined || index > raft.log.last) return;
  if (!progress.isPast(progress.repairRound)) return;
  progress.repairRound = raft.round;
  const entries = raft.log.slice(index, raft.settings.limits.appendBytes);
  if (!sendEntries(raft, to, index, entries) && progress.state !== "snapshot")
    startSnapshot(raft, to, progress);
}

export function onAppend(raft: RaftState, message: Append): void {
  const { log } = raft;
  const { from, prevIndex, entries } = message;
  raft.leaderCommit = message.commit;
  raft.hasDiverged ||= [{ index: prevIndex, term: message.prevTerm }, ...entries].some((entry) =>
    contradictsCommitted(raft, entry),
  );
  if (raft.hasDiverged) return;
  // Committed entries always match the leader's.
  if (prevIndex < log.base) return accept(raft, from, Math.min(raft.commit, log.lastIntact));
  if (log.termAt(prevIndex) !== message.prevTerm || prevIndex > log.lastIntact)
    return reject(raft, message);
  const matches = appendEntries(raft, prevIndex, entries);
  verifyIfCaughtUp(raft, message, matches);
  accept(raft, from, matches);
  raft.commitTo(Math.max(raft.commit, Math.min(message.commit, matches)));
}

/**
 * Appends new entries and returns the last index that is intact and matches the leader. Only a
 * conflict truncates, because a delayed append can be shorter than the log.
 */
function appendEntries(raft: RaftState, prevIndex: Index, entries: readonly Entry[]): Index {
  const { log, journal } = raft;
  let matches = prevIndex;
  for (const entry of entries) {
    const { index } = entry;
    assert(index === matches + 1, "the decoder accepts only contiguous entries");
    const local = log.at(index);
    if (local === undefined || isConflict(raft, local, entry)) {
      if (local !== undefined) log.truncateFrom(index);
      log.append(entry);
      journal.markChanged(index);
    } else if (
      local.kind === "corrupt" ? !repairFromLeader(raft, entry, entries) : local.term !== entry.term
    ) {
      return matches;
    }
    matches = index;
  }
  return matches;
}

/** An entry with a lost term conflicts if it is the last one, or cannot have had the leader's term. */
function isConflict(raft: RaftState, local: Entry, entry: Entry): boolean {
  if (local.term === entry.term || local.index <= raft.commit) return false;
  if (local.term !== unknownTerm || local.index === raft.log.last) return true;
  return entry.term > (nextWithTerm(raft.log.entries, local.index)?.term ?? raft.termAtStart);
}

function accept(raft: RaftState, to: MemberId, index: Index): void {
  const reply = { accepted: true, index, hintIndex: 0, hintTerm: 0 };
  raft.send({ kind: "append-reply", ...raft.header(to), ...reply }, index);
  if (!raft.isBypassingDisk || index === 0) return;
  // The reply waits for the disk. A receipt makes the leader keep sending meanwhile.
  const receipt = { ...reply, index: 0, hintIndex: index };
  raft.sendUnsynced({ kind: "append-reply", ...raft.header(to), ...receipt });
}

function reject(
  raft: RaftState,
  { from, prevIndex, prevTerm }: Pick<Append, "from" | "prevIndex" | "prevTerm">,
): void {
  const { log } = raft;
  const hint = log.findMatchByTerm(Math.min(prevIndex, log.lastIntact), prevTerm);
  const reply = { accepted: false, index: prevIndex, hintIndex: hint.index, hintTerm: hint.term };
  raft.sendUnsynced({ kind: "append-reply", ...raft.header(from), ...reply });
}

export function onAppendReply(raft: RaftState, reply: AppendReply): void {
  const progress = markActive(raft, reply.from);
  if (progress === null || reply.index > raft.log.last) return;
  if (!reply.accepted) return onAppendRejected(raft, reply, progress);
  if (reply.index === 0 && reply.hintIndex > 0)
    return progress.onReceipt(Math.min(reply.hintIndex, raft.log.last));
  progress.acknowledge(reply.index);
  if (progress.state === "probe") progress.becomeReplicate();
  if (progress.state === "snapshot" && progress.match >= raft.log.base) progress.becomeProbe();
  advanceCommit(raft);
}

function onAppendRejected(raft: RaftState, reply: AppendReply, progress: Progress): void {
  if (reply.index <= progress.match) {
    // The follower's disk may have gone back in time. If the reply is only stale, this costs one probe.
    if (progress.state !== "snapshot") progress.restartAt(Math.min(reply.hintIndex, reply.index));
    raft.leaderState?.behind.set(reply.from, progress);
    return;
  }
  switch (progress.state) {
    case "snapshot":
      return;
    case "replicate":
      return progress.becomeProbe();
    case "probe": {
      if (reply.index !== progress.next - 1) return;
      const { hintIndex, hintTerm } = reply;
      const { index } = raft.log.findMatchByTerm(hintIndex, hintTerm);
      progress.next = Math.max(progress.match, Math.min(index, hintIndex, reply.index - 1)) + 1;
      progress.isProbeInFlight = false;
      progress.received = 0;
    }
  }
}

/**
 * Returns the sender's progress, or null if this is not the leader or the sender is not a member.
 */
export function markActive(raft: RaftState, from: MemberId): Progress | null {
  const progress = raft.leaderState?.progress.get(from) ?? null;
  if (progress !== null) progress.isRecentlyActive = true;
  return progress;
}

/** Commits the entries that are durable on a quorum. */
export function advanceCommit(raft: RaftState): void {
  const { leaderState, log, journal } = raft;
  if (leaderState === null) return;
  const reached = reachedByQuorum(log.configuration, (member) =>
    member === raft.self ? journal.stable : (leaderState.progress.get(member)?.match ?? 0),
  );
  if (reached > raft.commit && log.termAt(reached) === raft.term) raft.commitTo(reached);
}

export function heartbeatAll(raft: RaftState): void {
  const { leaderState } = raft;
  assert(leaderState !== null, "a leader sends heartbeats");
  leaderState.round += 1;
  leaderState.heartbeatAt = raft.now + raft.settings.heartbeatMs;
  const { round, progress, behind } = leaderState;
  const { configuration } = raft.log;
  const members = raft.rotatesHeartbeats
    ? new Set([
        ...votersOf(configuration),
        ...behind.keys(),
        ...dueInRound(configuration.learners, round),
      ])
    : progress.keys();
  for (const to of members) sendHeartbeat(raft, to);
}

/** Does nothing unless this is the leader and `to` is one of its followers. */
function sendHeartbeat(raft: RaftState, to: MemberId): void {
  const { leaderState } = raft;
  const progress = leaderState?.progress.get(to);
  if (leaderState === null || progress === undefined) return;
  const commit = Math.min(raft.commit, progress.match);
  raft.send({ kind: "heartbeat", ...raft.header(to), commit, round: leaderState.round });
  if (progress.state === "snapshot") continueSnapshot(raft, to, progress);
}

/** The earlier connection has delivered or lost everything, so the next heartbeat's reply shows which. */
export function onMemberConnected(raft: RaftState, member: MemberId): void {
  const progress = raft.leaderState?.progress.get(member);
  if (progress !== undefined) progress.sentRound = -1;
  sendHeartbeat(raft, member);
}

export function onHeartbeat(raft: RaftState, message: Heartbeat): void {
  const { from, commit, round } = message;
  if (!raft.isUnverified)
    raft.commitTo(Math.max(raft.commit, Math.min(commit, raft.log.lastIntact)));
  else if (commit > raft.commit) {
    // The leader relies on what an earlier process acknowledged, so it has to compare the logs again.
    raft.hasLostEntries ||= commit > raft.log.last;
    reject(raft, { from, prevIndex: commit, prevTerm: raft.term });
  }
  raft.sendUnsynced({ kind: "heartbeat-reply", ...raft.header(from), round });
}

export function onHeartbeatReply(raft: RaftState, reply: HeartbeatReply): void {
  const progress = markActive(raft, reply.from);
  if (progress === null) return;
  progress.round = Math.max(progress.round, reply.round);
  if (progress.isPast(progress.sentRound)) progress.isProbeInFlight = false;
  // An empty append detects lost in-flight appends.
  if (progress.state === "replicate" && progress.match < raft.log.last)
    sendAppend(raft, reply.from, progress, false);
}
