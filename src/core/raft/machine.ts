// The state of one member, and the transitions that all roles share. Fields are public so that the
// state explorer can serialize them. `checkInvariants` runs after every step.

import { assert } from "../../base/assert.ts";
import type { MemberId } from "../../base/ids.ts";
import { raftJournalSlowMs } from "../../limits/limits.ts";
import { Random } from "../../base/random.ts";
import { rotationRounds } from "../../base/rotation.ts";
import {
  type Entry,
  type Index,
  type Message,
  type RaftEffects,
  type Rejection,
  type SnapshotMetadata,
  type Stored,
  type Term,
  unknownTerm,
  type VoteRequest,
} from "./contract.ts";
import { Journal } from "./journal.ts";
import { entryBytes, Log, logFrom } from "./log.ts";
import { Progress } from "./progress.ts";
import { isQuorum, isVoter, membersOf, votersOf } from "./quorum.ts";

export interface RaftLimits {
  readonly votersMax: number;
  readonly membersMax: number;
  readonly removedMax: number;
  readonly appendBytes: number;
  readonly inflightMax: number;
  readonly inflightBytesMax: number;
  readonly uncommittedBytesMax: number;
  readonly requestsMax: number;
  readonly heldMax: number;
  readonly readsMax: number;
  readonly chunkBytes: number;
  readonly retainedBytes: number;
  readonly promotionLagMax: number;
}

export interface RaftSettings {
  readonly member: MemberId;
  /** A follower campaigns after a random 1 to 2 times this long without leader contact. */
  readonly electionTimeoutMs: number;
  readonly heartbeatMs: number;
  readonly seed: readonly [number, number, number, number];
  readonly limits: RaftLimits;
}

export interface WaitingRead {
  readonly request: number;
  readonly index: Index;
  /** The read is confirmed when a quorum has acknowledged this heartbeat round. */
  readonly round: number;
}

/** State that exists only while this member is the leader. */
export interface LeaderState {
  readonly progress: Map<MemberId, Progress>;
  /**
   * The followers that may need an append or a snapshot. A new entry adds all of them, and `sendAll`
   * removes those that have caught up, so that an idle step does not visit every learner.
   */
  behind: Map<MemberId, Progress>;
  /** The term's first entry. The leader's commit index may be stale until this commits. */
  readonly firstIndex: Index;
  /** Pending request ids by entry index. */
  readonly requests: Map<Index, number>;
  /** The request id of the joint membership change in progress. */
  change: number | null;
  uncommittedBytes: number;
  round: number;
  reads: WaitingRead[];
  /** Reads that have no read index yet. They wait for `firstIndex` to commit. */
  earlyReads: number[];
  heartbeatAt: number;
  quorumCheckAt: number;
  transfer: {
    readonly to: MemberId;
    readonly deadline: number;
    readonly isTimeoutNowSent: boolean;
  } | null;
}

/** State that exists only during an election or a PreVote. */
export interface Election {
  readonly pre: boolean;
  readonly transfer: boolean;
  readonly startedAt: number;
  readonly votes: Map<MemberId, boolean>;
  /** The members among `votes` that may have lost votes and entries. */
  readonly unverified: Set<MemberId>;
  /** The highest commit index in a vote-reply. */
  commit: Index;
}

/** The time after a leader's known failure, in which voters campaign in turns instead of at random. */
export interface Succession {
  /** The other voters of the failed leader, in the order of their turns. */
  readonly line: readonly MemberId[];
  readonly until: number;
}

export interface IncomingSnapshot {
  readonly snapshot: SnapshotMetadata;
  /** Chunks must come from one sender, since members may encode the same state differently. */
  readonly from: MemberId;
  position: number;
  lastContactAt: number;
}

export type Role = "follower" | "candidate" | "leader";

/** Separates Raft's random stream from the node's other streams. */
const randomStream = 0x20000;

export class RaftState {
  readonly settings: RaftSettings;
  readonly random: Random;
  readonly log: Log;
  readonly journal: Journal;
  role: Role = "follower";
  term: Term;
  vote: MemberId | null;
  leader: MemberId | null = null;
  commit: Index;
  applied: Index;
  now = 0;
  /** From the last tick. */
  rotatesHeartbeats = false;
  isLoading = false;
  /** The commit index in the last append. It may be beyond this member's log. */
  leaderCommit: Index = 0;
  electionAt = 0;
  /** The time of the last append or heartbeat from the current leader. */
  lastContactAt = 0;
  leaderState: LeaderState | null = null;
  election: Election | null = null;
  /** Set by `member-failed`, and cleared once there is a leader. */
  succession: Succession | null = null;
  /** A PreVote that was rejected for the leader's sake since its last message. Its failure revives it. */
  earlyPreVote: VoteRequest | null = null;
  /** The snapshot being received. */
  incoming: IncomingSnapshot | null = null;
  /** An upper bound on the term of every entry recovered at startup. */
  readonly termAtStart: Term;
  /** Members that reported not having the first corrupt entry, with their term at the time. */
  readonly lacking = new Map<MemberId, Term>();
  /** The entry that `lacking` refers to. */
  lackingIndex: Index = 0;
  /** When to send the next repair request. */
  repairAt = 0;
  /** True from a restart until an append or an election shows that the log is current (rollback.ts). */
  isUnverified: boolean;
  /** When a PreVote stops waiting for all members. Cleared once there is a leader. */
  unanimityDeadline: number | null = null;

  /** A heartbeat has shown that this member acknowledged entries that it no longer has. */
  hasLostEntries = false;
  /** An append or a snapshot has contradicted a committed entry. The member must not continue. */
  hasDiverged = false;
  effects: RaftEffects | null = null;

  constructor(settings: RaftSettings, stored: Stored) {
    this.settings = settings;
    this.random = new Random(settings.seed, randomStream);
    const log = logFrom(stored);
    this.log = log ?? new Log(stored.snapshot);
    this.journal = new Journal(this.log.last);
    // Without the reset, the next startup would find new entries after the discarded ones.
    if (log === null) this.journal.markReset(stored.snapshot.index, stored.snapshot.term);
    this.term = stored.term;
    this.termAtStart = stored.term;
    this.vote = stored.vote;
    this.isUnverified = stored.isUnverified ?? false;
    this.applied = this.log.snapshot.index;
    this.commit = Math.max(this.applied, Math.min(stored.commit, this.log.last));
    this.electionAt = settings.electionTimeoutMs + this.random.below(settings.electionTimeoutMs);
    // A sole voter campaigns immediately.
    if (this.isSoleVoter) this.electionAt = 0;
  }

  get self(): MemberId {
    return this.settings.member;
  }

  /** The round of the leader's last heartbeats. */
  get round(): number {
    assert(this.leaderState !== null, "only a leader has rounds");
    return this.leaderState.round;
  }

  get isSoleVoter(): boolean {
    const voters = votersOf(this.log.configuration);
    return voters.length === 1 && voters[0] === this.self;
  }

  get out(): RaftEffects {
    assert(this.effects !== null, "effects belong to a step");
    return this.effects;
  }

  /** Sends a message once the term, the vote and the log up to `lastIndex` are durable. */
  send(message: Message, lastIndex: Index = 0): void {
    this.journal.enqueue(message, lastIndex);
  }
  /** Sends a message that vouches for no durable state, and so need not wait for a slow journal. */
  sendUnsynced(message: Message): void {
    if (this.isBypassingDisk) this.out.send(message);
    else this.send(message);
  }
  /** The header fields for a message to `to`. */
  header(to: MemberId): { readonly from: MemberId; readonly to: MemberId; readonly term: Term } {
    return { from: this.self, to, term: this.term };
  }

  resetElection(): void {
    const { electionTimeoutMs, heartbeatMs } = this.settings;
    const { configuration } = this.log;
    this.electionAt = this.now + electionTimeoutMs + this.random.below(electionTimeoutMs);
    // Two rotations, because late ticks stretch every round.
    if (this.rotatesHeartbeats && !isVoter(configuration, this.self))
      this.electionAt += 2 * rotationRounds(configuration.learners.length) * heartbeatMs;
  }

  /** True on the leader, and on a follower with leader contact within the election timeout. */
  get hasRecentLeader(): boolean {
    if (this.role === "leader") return true;
    return this.leader !== null && this.now - this.lastContactAt < this.settings.electionTimeoutMs;
  }

  get isDiskStalled(): boolean {
    return this.journal.stalledMs(this.now) >= this.settings.electionTimeoutMs;
  }

  get isBypassingDisk(): boolean {
    return this.journal.stalledMs(this.now) >= raftJournalSlowMs;
  }

  setTerm(term: Term, vote: MemberId | null): void {
    assert(term >= this.term, "the term never decreases");
    assert(
      term > this.term || this.vote === null || this.vote === vote,
      "a member votes once per term",
    );
    if (term > this.term) this.journal.dropMessages();
    this.term = term;
    this.vote = vote;
    this.journal.stateChanged = true;
  }

  becomeFollower(term: Term, leader: MemberId | null): void {
    if (term > this.term) this.setTerm(term, null);
    if (this.leaderState !== null) this.#failPendingRequests(this.leaderState);
    if (this.role !== "follower" || this.leader !== leader) this.resetElection();
    this.role = "follower";
    this.leader = leader;
    this.leaderState = null;
    this.election = null;
  }

  /** The outcome of pending proposals is unknown, because the next leader may commit them. */
  #failPendingRequests(leaderState: LeaderState): void {
    const unknown = { kind: "rejected", rejection: "unknown", leader: null } as const;
    for (const request of leaderState.requests.values()) this.out.outcome(request, unknown);
    if (leaderState.change !== null) this.out.outcome(leaderState.change, unknown);
    for (const read of leaderState.reads) this.rejectRead(read.request, "not-leader");
    for (const request of leaderState.earlyReads) this.rejectRead(request, "not-leader");
    this.out.log("info", "raft-leader-steps-down", { term: this.term });
  }

  becomeLeader(): void {
    assert(this.role === "candidate", "only a candidate becomes leader");
    assert(this.log.corrupt.length === 0, "a leader's log is not corrupt");
    this.role = "leader";
    this.isUnverified = false;
    this.unanimityDeadline = null;
    this.succession = null;
    this.leader = this.self;
    this.election = null;
    const { heartbeatMs, electionTimeoutMs } = this.settings;
    this.leaderState = {
      progress: new Map(),
      behind: new Map(),
      firstIndex: this.log.last + 1,
      requests: new Map(),
      change: null,
      uncommittedBytes: 0,
      round: 0,
      reads: [],
      earlyReads: [],
      heartbeatAt: this.now + heartbeatMs,
      quorumCheckAt: this.now + electionTimeoutMs,
      transfer: null,
    };
    for (let index = this.applied + 1; index <= this.log.last; index += 1)
      this.leaderState.uncommittedBytes += this.bytesAt(index);
    this.syncProgress();
    this.out.log("info", "raft-leader", { term: this.term });
  }

  bytesAt(index: Index): number {
    const entry = this.log.at(index);
    return entry === undefined ? 0 : entryBytes(entry);
  }

  /** Adds and removes progress trackers to match the latest configuration. */
  syncProgress(): void {
    if (this.leaderState === null) return;
    const members = membersOf(this.log.configuration).filter((member) => member !== this.self);
    const { progress } = this.leaderState;
    for (const member of progress.keys()) if (!members.includes(member)) progress.delete(member);
    for (const member of members)
      if (!progress.has(member)) progress.set(member, new Progress(this.log.last + 1));
    this.leaderState.behind = new Map(progress);
  }

  /** Appends a new entry on the leader. */
  appendAsLeader(entry: Entry): void {
    assert(this.leaderState !== null, "only a leader creates entries");
    assert(entry.term === this.term, "a leader appends in its term");
    this.log.append(entry);
    this.journal.markChanged(entry.index);
    this.leaderState.uncommittedBytes += entryBytes(entry);
    this.leaderState.behind = new Map(this.leaderState.progress);
  }

  /** Advances the commit index and applies the newly committed entries. */
  commitTo(index: Index): void {
    assert(index <= this.log.last, "committed entries are in the log");
    if (index > this.commit) this.commit = index;
    this.applyCommitted();
  }

  /** Stops at the first corrupt entry, and at the first unsynced one unless the journal is slow. */
  applyCommitted(): void {
    const available = this.isBypassingDisk ? this.log.last : this.journal.stable;
    const limit = Math.min(this.commit, available, this.log.lastIntact);
    while (this.applied < limit) {
      const entry = this.log.at(this.applied + 1);
      assert(entry !== undefined && entry.kind !== "corrupt", "an applied entry is intact");
      this.applied += 1;
      this.out.apply(entry);
      if (this.leaderState !== null) this.#completeRequest(this.leaderState, entry);
    }
  }

  #completeRequest(leaderState: LeaderState, entry: Entry): void {
    leaderState.uncommittedBytes -= entryBytes(entry);
    const request = leaderState.requests.get(entry.index);
    if (request === undefined) return;
    leaderState.requests.delete(entry.index);
    this.out.outcome(request, { kind: "committed", index: entry.index });
  }

  /** The last entry's term, or an upper bound if that term is lost. */
  get lastTermBound(): Term {
    const { lastTerm } = this.log;
    return lastTerm === unknownTerm ? this.termAtStart : lastTerm;
  }

  hasQuorum(agrees: (member: MemberId) => boolean): boolean {
    return isQuorum(this.log.configuration, agrees);
  }

  reject(request: number, rejection: Rejection): void {
    this.out.outcome(request, { kind: "rejected", rejection, leader: this.leader });
  }
  rejectRead(request: number, rejection: Rejection): void {
    this.out.readRejected(request, rejection, this.leader);
  }

  /** Emits the step's write and messages. */
  flush(): void {
    const { log, journal, term, vote, commit } = this;
    const entries =
      journal.unwritten === 0 ? [] : log.entries.slice(journal.unwritten - log.base - 1);
    const { heldMax } = this.settings.limits;
    journal.flush({ term, vote, commit }, entries, this.now, heldMax, this.out);
  }

  checkInvariants(): void {
    const { log, journal, settings } = this;
    assert(log.base <= log.snapshot.index, "the log reaches back to the snapshot");
    assert(log.snapshot.index <= log.last, "the snapshot does not extend past the log");
    assert(this.applied <= this.commit, "applied entries are committed");
    assert(this.commit <= log.last, "committed entries are in the log");
    assert(journal.stable <= log.last, "stable entries are in the log");
    assert(journal.held.length <= settings.limits.heldMax, "held messages are bounded");
    assert((this.role === "leader") === (this.leaderState !== null), "a leader has its state");
    assert(
      (this.role === "candidate") === (this.election?.pre === false),
      "a candidate has its votes",
    );
    if (this.leaderState === null) return;
    assert(log.corrupt.length === 0, "a leader's log is not corrupt");
    assert(this.leaderState.uncommittedBytes >= 0, "uncommitted bytes are not negative");
    assert(pendingCount(this.leaderState) <= settings.limits.requestsMax, "requests are bounded");
    for (const each of this.leaderState.behind.values()) {
      assert(each.match < each.next, "the next index is above the match index");
      assert(each.match <= log.last, "the match index is within the leader's log");
      assert(each.inFlight.length <= settings.limits.inflightMax, "the window is bounded");
    }
  }
}

/** The number of uncommitted proposals and membership changes. */
export function pendingCount(leaderState: LeaderState): number {
  return leaderState.requests.size + (leaderState.change === null ? 0 : 1);
}
