// Leader election: PreVote, voting, leader stickiness and CheckQuorum.
//
// A vote is sent only after it is durable. A member that has heard from a leader within the
// election timeout neither grants votes nor adopts a candidate's term (Raft thesis, 4.2.3 and 9.6),
// except during a leadership transfer.

import { assert } from "../../base/assert.ts";
import type { MemberId } from "../../base/ids.ts";
import type { Message, TimeoutNow, VoteReply, VoteRequest } from "./contract.ts";
import type { Election, RaftState, Succession } from "./machine.ts";
import { isVoter, membersOf, votersOf } from "./quorum.ts";
import { beginTerm } from "./replication.ts";
import { confirmPreVote } from "./rollback.ts";

export function electionTick(raft: RaftState): void {
  if (raft.election?.pre === true && raft.unanimityDeadline !== null) countVotes(raft);
  if (raft.leaderState !== null) return;
  if (raft.now < raft.electionAt) return;
  if (canCampaign(raft)) return campaign(raft, true, false);
  raft.becomeFollower(raft.term, null);
  raft.resetElection();
}

/**
 * Skips the election timeout when the leader is known to have failed. All voters notice at about the same
 * time, so they take turns: the first campaigns at once, and each other one a heartbeat interval later.
 */
export function onMemberFailure(raft: RaftState, member: MemberId): void {
  if (raft.leader !== member || member === raft.self) return;
  raft.becomeFollower(raft.term, null);
  const line = votersOf(raft.log.configuration).filter((voter) => voter !== member);
  raft.succession = { line, until: raft.now + raft.settings.electionTimeoutMs };
  raft.electionAt = raft.now + turnMsOf(raft, raft.succession);
  // The first in line may have noticed a moment earlier.
  const early = raft.earlyPreVote;
  raft.earlyPreVote = null;
  if (early !== null) onVoteRequest(raft, early);
  electionTick(raft);
}

/** Null unless this member has just seen its leader fail, and knows no successor. */
function successionOf({ succession, now }: RaftState): Succession | null {
  return succession !== null && now < succession.until ? succession : null;
}

function turnMsOf(raft: RaftState, { line }: Succession, member = raft.self): number {
  return Math.max(0, line.indexOf(member)) * raft.settings.heartbeatMs;
}

/**
 * Two PreVotes that cross would both succeed and split the vote, so the later voter in line gives way. A
 * voter does not wait for the turn of a candidate that lacks entries.
 */
function takeTurns(raft: RaftState, candidate: MemberId, isGranted: boolean): void {
  const succession = successionOf(raft);
  if (succession === null || raft.role !== "follower") return;
  const turnMs = turnMsOf(raft, succession);
  if (!isGranted) {
    if (raft.election === null && canCampaign(raft)) campaign(raft, true, false);
  } else if (raft.election === null || turnMsOf(raft, succession, candidate) < turnMs) {
    raft.election = null;
    raft.electionAt = raft.now + 2 * raft.settings.heartbeatMs + turnMs;
  }
}

/** A campaign that could win only with the failed leader's vote is repeated, again in turns. */
function retryIfLost(raft: RaftState, { votes }: Election): void {
  const succession = successionOf(raft);
  if (succession === null) return;
  if (raft.hasQuorum((each) => succession.line.includes(each) && votes.get(each) !== false)) return;
  const retryAt = raft.now + raft.settings.heartbeatMs / 2 + turnMsOf(raft, succession);
  raft.electionAt = Math.min(raft.electionAt, retryAt);
}

/** A stalled disk would delay the vote requests, and a leader needs an intact log. */
function canCampaign(raft: RaftState): boolean {
  if (raft.isLoading) return false;
  return isEligible(raft) && raft.log.corrupt.length === 0 && !raft.isDiskStalled;
}

/**
 * True for a voter, and for a member whose removal is uncommitted, because it may have the only
 * electable log. In that case its own vote does not count (Raft thesis, 4.2.2).
 */
function isEligible(raft: RaftState): boolean {
  const { log, self, commit } = raft;
  if (isVoter(log.configuration, self)) return true;
  return log.configurationIndex > commit && isVoter(log.configurationAt(commit), self);
}

/** Requests votes, or PreVotes, from all voters. */
function campaign(raft: RaftState, pre: boolean, transfer: boolean): void {
  if (!pre) raft.setTerm(raft.term + 1, raft.self);
  raft.role = pre ? "follower" : "candidate";
  raft.leader = null;
  raft.election = {
    pre,
    transfer,
    startedAt: raft.now,
    commit: 0,
    votes: new Map(),
    unverified: new Set(raft.isUnverified ? [raft.self] : []),
  };
  raft.resetElection();
  const { configuration } = raft.log;
  for (const to of pre && raft.isUnverified ? membersOf(configuration) : votersOf(configuration))
    requestVote(raft, to);
  countOwnVote(raft);
}

/** Does nothing unless a campaign lacks that member's vote. */
export function requestVote(raft: RaftState, to: MemberId): void {
  const { log, election } = raft;
  if (election === null || to === raft.self || election.votes.has(to)) return;
  const { pre, transfer } = election;
  raft.send(
    {
      kind: "vote-request",
      ...raft.header(to),
      pre,
      transfer,
      campaign: pre ? raft.term + 1 : raft.term,
      lastIndex: log.last,
      lastTerm: log.lastTerm,
    },
    log.last,
  );
}

/** A candidate's own vote counts when it is durable. */
export function countOwnVote(raft: RaftState): void {
  const { election, journal } = raft;
  if (election === null || election.votes.has(raft.self)) return;
  if (!election.pre && (!journal.isStateDurable || journal.stable < raft.log.last)) return;
  election.votes.set(raft.self, true);
  countVotes(raft);
}

function countVotes(raft: RaftState): void {
  const { election } = raft;
  assert(election !== null, "votes are counted only during a campaign");
  const { pre, transfer, votes } = election;
  if (raft.hasQuorum((member) => votes.get(member) === true)) {
    if (pre && !confirmPreVote(raft, election)) return;
    if (pre) return campaign(raft, false, transfer);
    raft.becomeLeader();
    return beginTerm(raft);
  }
  // The election is lost.
  if (raft.hasQuorum((member) => votes.get(member) === false)) raft.becomeFollower(raft.term, null);
}

/** The election restriction (Raft paper, 5.4.1). */
function isUpToDate(raft: RaftState, request: VoteRequest): boolean {
  const { lastTermBound, log } = raft;
  if (request.lastTerm !== lastTermBound) return request.lastTerm > lastTermBound;
  return request.lastIndex >= log.last;
}

export function onVoteRequest(raft: RaftState, request: VoteRequest): void {
  const { pre, campaign: electionTerm } = request;
  const canVote = pre
    ? electionTerm > raft.term && !raft.hasRecentLeader
    : electionTerm === raft.term && (raft.vote === null || raft.vote === request.from);
  const granted = canVote && isUpToDate(raft, request);
  if (granted && !pre) {
    if (raft.vote === null) raft.setTerm(raft.term, request.from);
    raft.resetElection();
    raft.election = null;
  }
  reply(raft, request, granted);
  if (pre && canVote) takeTurns(raft, request.from, granted);
  else if (pre && raft.role === "follower" && raft.hasRecentLeader) raft.earlyPreVote = request;
}

/** Rejects a candidate from an older term, which also informs it of the current term. */
function rejectVote(raft: RaftState, request: VoteRequest): void {
  reply(raft, request, false);
}

function reply(raft: RaftState, request: VoteRequest, granted: boolean): void {
  const { from, pre, campaign: electionTerm } = request;
  const vote = {
    pre,
    campaign: electionTerm,
    granted,
    ...(raft.isUnverified && { isUnverified: true }),
    ...(pre && raft.commit > request.lastIndex && { commit: raft.commit }),
  };
  raft.send({ kind: "vote-reply", ...raft.header(from), ...vote });
}

export function onVoteReply(raft: RaftState, reply: VoteReply): void {
  const { election } = raft;
  if (election === null || election.pre !== reply.pre) return;
  if (reply.campaign !== (reply.pre ? raft.term + 1 : raft.term)) return;
  if (reply.isUnverified === true) election.unverified.add(reply.from);
  election.commit = Math.max(election.commit, reply.commit ?? 0);
  // A voter can grant a PreVote that it has rejected; see `earlyPreVote`.
  if (!election.votes.has(reply.from) || (reply.pre && reply.granted))
    election.votes.set(reply.from, reply.granted);
  countVotes(raft);
  if (!reply.granted) retryIfLost(raft, election);
}

/** Starts the election of a leadership transfer. */
export function onTimeoutNow(raft: RaftState, message: TimeoutNow): void {
  if (raft.leader !== message.from || !canCampaign(raft)) return;
  campaign(raft, false, true);
}

/**
 * Compares a message's term with the current term, and steps down if it is higher. Returns false if
 * the message must be dropped.
 */
export function checkTerm(raft: RaftState, message: Message): boolean {
  if (message.term > raft.term) return onHigherTerm(raft, message);
  if (message.term === raft.term) return true;
  switch (message.kind) {
    case "vote-request":
      rejectVote(raft, message);
      return false;
    case "append":
    case "heartbeat":
      // Makes a stale leader step down, which also lets a member with a higher term rejoin.
      raft.send({ kind: "heartbeat-reply", ...raft.header(message.from), round: 0 });
      return false;
    case "vote-reply":
      // A PreVote does not advance the voter's term. `campaign` identifies the election.
      return message.pre;
    case "append-reply":
    case "heartbeat-reply":
    case "timeout-now":
      return false;
    // Snapshots and repaired entries are valid regardless of the sender's term.
    case "snapshot-chunk":
    case "snapshot-reply":
    case "repair-request":
    case "repair-reply":
      return true;
  }
}

function onHigherTerm(raft: RaftState, message: Message): boolean {
  if (message.kind === "vote-request") {
    if (message.pre) return true;
    if (!message.transfer && raft.hasRecentLeader) return false;
  }
  raft.becomeFollower(message.term, leaderOf(message));
  return true;
}

/** Returns the sender if only a leader sends this kind of message. */
export function leaderOf(message: Message): MemberId | null {
  return message.kind === "append" || message.kind === "heartbeat" ? message.from : null;
}

/** Steps down and returns false if the leader has lost its quorum. */
export function checkQuorum(raft: RaftState): boolean {
  const { leaderState } = raft;
  assert(leaderState !== null, "only a leader checks its quorum");
  if (raft.now < leaderState.quorumCheckAt) return true;
  leaderState.quorumCheckAt = raft.now + raft.settings.electionTimeoutMs;
  const hasQuorum = raft.hasQuorum(
    (member) => member === raft.self || leaderState.progress.get(member)?.isRecentlyActive === true,
  );
  // A learner keeps the flag, because it may be promoted long after its last heartbeat.
  for (const voter of votersOf(raft.log.configuration)) {
    const progress = leaderState.progress.get(voter);
    if (progress !== undefined) progress.isRecentlyActive = false;
  }
  if (!hasQuorum) raft.becomeFollower(raft.term, null);
  return hasQuorum;
}
