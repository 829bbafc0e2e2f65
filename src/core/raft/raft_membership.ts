// Membership changes, one at a time. Voters change through joint consensus (Raft thesis, 4.3).
//
// A configuration takes effect when it is appended and is reverted if its entry is truncated. A
// leader proposes no change until it has committed an entry of its own term (Ongaro, raft-dev,
// 2015).

import type { MemberId } from "../../base/ids.ts";
import type { Configuration, Index, Rejection } from "./contract.ts";
import { type LeaderState, type RaftState, pendingCount } from "./machine.ts";
import { isJoint, membersOf } from "./quorum.ts";
import { bestSuccessor, sendTimeoutNow } from "./transfer.ts";

interface Target {
  readonly voters: readonly MemberId[];
  readonly learners: readonly MemberId[];
}

export function change(raft: RaftState, request: number, target: Target): void {
  const { leaderState, log } = raft;
  if (leaderState === null) return raft.reject(request, "not-leader");
  const rejection = validateChange(raft, leaderState, target);
  if (rejection !== null) return raft.reject(request, rejection);
  const old = log.configuration;
  if (sameMembers(old.voters, target.voters)) {
    if (sameMembers(old.learners, target.learners)) {
      return raft.out.outcome(request, { kind: "committed", index: log.configurationIndex });
    }
    leaderState.requests.set(
      propose(raft, nextConfiguration(raft, old, { ...target, outgoing: [] })),
      request,
    );
    return;
  }
  propose(raft, nextConfiguration(raft, old, { ...target, outgoing: old.voters }));
  leaderState.change = request;
}

function sameMembers(one: readonly MemberId[], other: readonly MemberId[]): boolean {
  return one.length === other.length && one.every((member) => other.includes(member));
}

function validateChange(
  raft: RaftState,
  leaderState: LeaderState,
  target: Target,
): Rejection | null {
  const { log, settings, commit } = raft;
  if (leaderState.transfer !== null) return "transfer";
  const isCommitted = commit >= leaderState.firstIndex && log.configurationIndex <= commit;
  if (!isCommitted || isJoint(log.configuration)) return "change-in-flight";
  const { votersMax, membersMax, requestsMax } = settings.limits;
  if (pendingCount(leaderState) >= requestsMax) return "busy";
  const all = [...target.voters, ...target.learners];
  if (target.voters.length === 0 || target.voters.length > votersMax) return "members-invalid";
  if (all.length > membersMax || new Set(all).size < all.length) return "members-invalid";
  const { removed } = log.configuration;
  if (all.some((member) => removed.includes(member))) return "member-removed";
  return target.voters.every((member) => canBeVoter(raft, leaderState, member))
    ? null
    : "member-behind";
}

/** A learner can be promoted only when it has nearly caught up. */
function canBeVoter(raft: RaftState, leaderState: LeaderState, member: MemberId): boolean {
  const { log, settings } = raft;
  if (log.configuration.voters.includes(member)) return true;
  const progress = leaderState.progress.get(member);
  if (progress === undefined || progress.state !== "replicate") return false;
  return progress.match + settings.limits.promotionLagMax >= log.last;
}

/** Adds members that leave the group to `removed`. */
function nextConfiguration(
  raft: RaftState,
  old: Configuration,
  { voters, learners, outgoing }: Omit<Configuration, "removed">,
): Configuration {
  const remaining = new Set([...voters, ...learners, ...outgoing]);
  const leaving = membersOf(old).filter((member) => !remaining.has(member));
  const removed = [...old.removed, ...leaving].slice(-raft.settings.limits.removedMax);
  return { voters, outgoing, learners, removed };
}

function propose(raft: RaftState, configuration: Configuration): Index {
  const index = raft.log.last + 1;
  raft.appendAsLeader({ kind: "configuration", index, term: raft.term, configuration });
  raft.syncProgress();
  return index;
}

/** After a configuration commits, leaves joint consensus, or steps down if no longer a voter. */
export function advanceChange(raft: RaftState, leaderState: LeaderState): void {
  const { log } = raft;
  if (log.configurationIndex > raft.commit || raft.commit < leaderState.firstIndex) return;
  const old = log.configuration;
  if (isJoint(old)) {
    const index = propose(raft, nextConfiguration(raft, old, { ...old, outgoing: [] }));
    if (leaderState.change !== null) leaderState.requests.set(index, leaderState.change);
    leaderState.change = null;
    return;
  }
  if (old.voters.includes(raft.self) || raft.applied < log.configurationIndex) return;
  const successor = bestSuccessor(raft, leaderState);
  if (successor !== null) sendTimeoutNow(raft, successor);
  raft.becomeFollower(raft.term, null);
}
