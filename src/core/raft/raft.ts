// Raft for the metadata log, as a pure state machine: time, messages and disk completions are
// inputs, and all I/O is an effect.
//
//   election.ts     PreVote, voting, CheckQuorum
//   replication.ts  appends, heartbeats, commit
//   raft_membership.ts  learners and joint consensus
//   reads.ts        ReadIndex
//   snapshots.ts    compaction and snapshot transfer
//   repair.ts       repair of corrupt entries
//   rollback.ts     disks that went back in time
//
// Invariants, in addition to the five safety properties of the Raft paper:
//
// - A message is sent only after the term, vote and entries that it vouches for are durable.
// - An applied entry is committed and intact. It is locally durable, unless the journal is slow.
// - A leader counts replicas only for entries of its own term.
// - A corrupt entry is never treated as absent.
// - A member id identifies a disk. It is random, and it never rejoins after removal.
//
// The caller persists writes in order, reports when they are durable, restores `Stored` at startup,
// and maps member ids to addresses.

import { assert } from "../../base/assert.ts";
import type { MemberId } from "../../base/ids.ts";
import {
  proposalsMax,
  raftAppendBytes,
  raftChunkBytes,
  raftHeldMessagesMax,
  raftInflightBytesMax,
  raftInflightMax,
  raftRetainedBytes,
  raftMembersMax,
  raftPromotionLagMax,
  raftReadsMax,
  raftRemovedMax,
  raftUncommittedBytesMax,
  raftVotersMax,
} from "../../limits/limits.ts";
import type {
  Configuration,
  Entry,
  Index,
  Message,
  RaftEffects,
  RaftInput,
  SnapshotMetadata,
  Stored,
  Term,
} from "./contract.ts";
import {
  checkQuorum,
  checkTerm,
  countOwnVote,
  electionTick,
  leaderOf,
  onMemberFailure,
  onTimeoutNow,
  onVoteReply,
  onVoteRequest,
  requestVote,
} from "./election.ts";
import { RaftState, type RaftLimits, type RaftSettings, type Role } from "./machine.ts";
import { change, advanceChange } from "./raft_membership.ts";
import { advanceReads, read } from "./reads.ts";
import { onRepairReply, onRepairRequest, repairTick } from "./repair.ts";
import {
  advanceCommit,
  heartbeatAll,
  markActive,
  onAppend,
  onAppendReply,
  onHeartbeat,
  onHeartbeatReply,
  onMemberConnected,
  proposalRejection,
  propose,
  resend,
  sendAll,
} from "./replication.ts";
import {
  onSnapshotChunk,
  onSnapshotReply,
  onSnapshotInstalled,
  onSnapshotRejected,
  onSnapshotSaved,
} from "./snapshots.ts";
import { advanceTransfer, transfer } from "./transfer.ts";

export type * from "./contract.ts";
export { unknownTerm } from "./contract.ts";
export { emptyConfiguration, isQuorum } from "./quorum.ts";
export type { RaftLimits, RaftSettings, Role } from "./machine.ts";

export const raftLimits: RaftLimits = {
  votersMax: raftVotersMax,
  membersMax: raftMembersMax,
  removedMax: raftRemovedMax,
  appendBytes: raftAppendBytes,
  inflightMax: raftInflightMax,
  inflightBytesMax: raftInflightBytesMax,
  uncommittedBytesMax: raftUncommittedBytesMax,
  requestsMax: proposalsMax,
  heldMax: raftHeldMessagesMax,
  readsMax: raftReadsMax,
  chunkBytes: raftChunkBytes,
  retainedBytes: raftRetainedBytes,
  promotionLagMax: raftPromotionLagMax,
};

export class Raft {
  /** Exposed for tests only. */
  readonly machine: RaftState;

  constructor(settings: RaftSettings, stored: Stored) {
    this.machine = new RaftState(settings, stored);
  }

  get role(): Role {
    return this.machine.role;
  }
  get term(): Term {
    return this.machine.term;
  }
  /** The current term's leader, if known. */
  get leader(): MemberId | null {
    return this.machine.leader;
  }
  get commit(): Index {
    return this.machine.commit;
  }
  get applied(): Index {
    return this.machine.applied;
  }
  get configuration(): Configuration {
    return this.machine.log.configuration;
  }
  /** True if the log is corrupt and there is no other voter to repair it from. */
  get isUnrecoverable(): boolean {
    return this.machine.isSoleVoter && this.machine.log.corrupt.length > 0;
  }
  /** True if a leader has shown that this member's disk went back in time. */
  get hasLostEntries(): boolean {
    return this.machine.hasLostEntries;
  }

  /** True if a leader lacks an entry that this member has committed. The caller must stop. */
  get hasDiverged(): boolean {
    return this.machine.hasDiverged;
  }

  /** On a follower: the time since the last append or heartbeat from its leader. */
  get leaderSilenceMs(): number {
    return this.machine.now - this.machine.lastContactAt;
  }

  /** How long the oldest unsynced write has been waiting. */
  get journalWaitMs(): number {
    return this.machine.journal.stalledMs(this.machine.now);
  }
  get isAppliedDurable(): boolean {
    return this.machine.applied <= this.machine.journal.stable;
  }
  /** True if this member lacks committed entries that it cannot get until its disk responds. */
  get isStarved(): boolean {
    const { isDiskStalled, leaderCommit, incoming, log } = this.machine;
    return isDiskStalled && (leaderCommit > log.last || incoming !== null);
  }
  /** Index of the last entry of the log. */
  get last(): Index {
    return this.machine.log.last;
  }
  /** The last index known to be durable on a member. Always 0 unless this is the leader. */
  matchOf(member: MemberId): Index {
    const { leaderState, self, journal } = this.machine;
    if (leaderState === null) return 0;
    return member === self ? journal.stable : (leaderState.progress.get(member)?.match ?? 0);
  }
  /** Undefined if the entry is compacted or does not exist yet. */
  entryAt(index: Index): Entry | undefined {
    return this.machine.log.at(index);
  }
  /** The metadata for a snapshot of the applied state. */
  get appliedMetadata(): Omit<SnapshotMetadata, "bytes"> {
    const { log, applied: index } = this.machine;
    const term = log.termAt(index);
    assert(term !== undefined, "the last applied entry is in memory");
    return { index, term, configuration: log.configurationAt(index) };
  }
  /** The size of the durable snapshot, or 0. */
  get snapshotBytes(): number {
    return this.machine.log.snapshot.bytes;
  }
  /** True during a snapshot transfer, which taking a new snapshot would restart. */
  get isSendingSnapshot(): boolean {
    const progress = this.machine.leaderState?.behind.values() ?? [];
    return [...progress].some((each) => each.state === "snapshot");
  }

  /** Whether a `propose` with a payload of this size would be appended. */
  canPropose(payloadBytes: number): boolean {
    return proposalRejection(this.machine, payloadBytes) === null;
  }

  step(input: RaftInput, effects: RaftEffects): void {
    const { machine } = this;
    assert(machine.effects === null, "a step ends before the next one begins");
    machine.effects = effects;
    dispatch(machine, input);
    advanceLeader(machine);
    machine.flush();
    machine.checkInvariants();
    machine.effects = null;
  }
}

function dispatch(raft: RaftState, input: RaftInput): void {
  switch (input.kind) {
    case "tick":
      raft.rotatesHeartbeats = input.rotatesHeartbeats ?? false;
      raft.isLoading = input.isLoading ?? false;
      return tick(raft, input.now);
    case "message":
      return receive(raft, input.message);
    case "persisted":
      raft.journal.onPersisted(input.position, raft.out);
      raft.applyCommitted();
      countOwnVote(raft);
      return advanceCommit(raft);
    case "propose":
      return propose(raft, input.request, input.payload);
    case "read":
      return read(raft, input.request);
    case "change":
      return change(raft, input.request, input);
    case "member-failed":
      return onMemberFailure(raft, input.member);
    case "member-connected":
      if (raft.unanimityDeadline !== null) requestVote(raft, input.member);
      return onMemberConnected(raft, input.member);
    case "member-progress":
      if (raft.leaderState !== null) markActive(raft, input.member);
      else if (raft.leader === input.member) onLeaderContact(raft, input.member);
      return;
    case "transfer":
      return transfer(raft, input.to);
    case "snapshot-saved":
      return onSnapshotSaved(raft, input.index, input.bytes);
    case "snapshot-installed":
      return onSnapshotInstalled(raft, input.index);
    case "snapshot-rejected":
      return onSnapshotRejected(raft, input.index);
  }
}

function tick(raft: RaftState, now: number): void {
  assert(now >= raft.now, "monotonic time never decreases");
  raft.now = now;
  raft.applyCommitted();
  repairTick(raft);
  electionTick(raft);
  if (raft.leaderState === null || !checkQuorum(raft)) return;
  if (now >= raft.leaderState.heartbeatAt) heartbeatAll(raft);
}

function receive(raft: RaftState, message: Message): void {
  // A message may be addressed to a previous disk at this address.
  if (message.to !== raft.self || !checkTerm(raft, message)) return;
  const leader = leaderOf(message);
  if (leader !== null && !onLeaderContact(raft, leader)) return;
  switch (message.kind) {
    case "vote-request":
      return onVoteRequest(raft, message);
    case "vote-reply":
      return onVoteReply(raft, message);
    case "append":
      return onAppend(raft, message);
    case "append-reply":
      return onAppendReply(raft, message);
    case "heartbeat":
      return onHeartbeat(raft, message);
    case "heartbeat-reply":
      return onHeartbeatReply(raft, message);
    case "snapshot-chunk":
      return onSnapshotChunk(raft, message);
    case "snapshot-reply":
      return onSnapshotReply(raft, message);
    case "timeout-now":
      return onTimeoutNow(raft, message);
    case "repair-request":
      if (raft.leaderState !== null) return resend(raft, message.from, message.index);
      return onRepairRequest(raft, message);
    case "repair-reply":
      return onRepairReply(raft, message);
  }
}

/** Resets the election timer. Returns false if the term already has a different leader. */
function onLeaderContact(raft: RaftState, leader: MemberId): boolean {
  if (raft.role === "leader" || (raft.leader !== null && raft.leader !== leader)) {
    raft.out.log("error", "raft-two-leaders", { term: raft.term, one: raft.leader ?? "", leader });
    return false;
  }
  if (raft.leader === null) raft.becomeFollower(raft.term, leader);
  raft.lastContactAt = raft.now;
  raft.unanimityDeadline = null;
  raft.succession = null;
  raft.earlyPreVote = null;
  raft.resetElection();
  return true;
}

/** The leader's work at the end of every step. */
function advanceLeader(raft: RaftState): void {
  if (raft.leaderState !== null) advanceChange(raft, raft.leaderState);
  if (raft.leaderState === null) return;
  advanceTransfer(raft, raft.leaderState);
  if (advanceReads(raft, raft.leaderState)) {
    heartbeatAll(raft);
    // A sole voter confirms the round immediately.
    advanceReads(raft, raft.leaderState);
  }
  sendAll(raft, raft.leaderState);
}
