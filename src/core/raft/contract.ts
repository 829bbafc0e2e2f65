// The inputs and outputs of the metadata Raft: entries, messages, disk writes and effects. All are
// plain values. An index and a term identify the same entry on every member.

import type { MemberId, LogPosition } from "../../base/ids.ts";

/** >= 0; 0 = before the first election. */
export type Term = number;
/** Position in the metadata log, >= 1; 0 = before the first entry. */
export type Index = number;

/** The term of a corrupt entry whose header is also lost. It matches no real term. */
export const unknownTerm: Term = -1;

/**
 * The group's membership. It takes effect when it is appended, before it commits. While `outgoing`
 * is non-empty the configuration is joint: a quorum needs a majority of both voter sets.
 */
export interface Configuration {
  readonly voters: readonly MemberId[];
  readonly outgoing: readonly MemberId[];
  /** Receive the log but do not vote, unless they are also in `outgoing`. */
  readonly learners: readonly MemberId[];
  /** Former members, which can never rejoin. */
  readonly removed: readonly MemberId[];
}

export type Entry =
  | {
      readonly kind: "command";
      readonly index: Index;
      readonly term: Term;
      readonly payload: Uint8Array;
    }
  /** A leader's first entry. Committing it commits all entries of earlier terms. */
  | { readonly kind: "no-op"; readonly index: Index; readonly term: Term }
  | {
      readonly kind: "configuration";
      readonly index: Index;
      readonly term: Term;
      readonly configuration: Configuration;
    }
  /** Stands in for an entry that failed its checksum at startup. Never sent or applied. */
  | { readonly kind: "corrupt"; readonly index: Index; readonly term: Term };

/** Describes a snapshot, which covers the log up to and including `index`. */
export interface SnapshotMetadata {
  readonly index: Index;
  readonly term: Term;
  /** As of `index`. */
  readonly configuration: Configuration;
  /** Size of the snapshot; 0 at index 0, which needs none. */
  readonly bytes: number;
}

/**
 * One journal record. Records are atomic and become durable in order.
 *
 * - `reset` empties the log, which then continues after the durable snapshot at that index.
 * - `entries` are contiguous and replace the log from their first index on.
 * - `repaired` replace individual corrupt entries in place.
 */
export interface Write {
  readonly term: Term;
  readonly vote: MemberId | null;
  readonly commit: Index;
  readonly reset: { readonly index: Index; readonly term: Term } | null;
  readonly entries: readonly Entry[];
  readonly repaired: readonly Entry[];
}

/** The state recovered from disk at startup. */
export interface Stored {
  /** The disk may be an earlier copy of itself (rollback.ts). Absent means false. */
  readonly isUnverified?: boolean;
  readonly term: Term;
  readonly vote: MemberId | null;
  /** A lower bound on the commit index. */
  readonly commit: Index;
  /**
   * The latest durable snapshot, which the caller has already loaded. At bootstrap it has index 0
   * and lists the initial members. For a member that joins later, it lists none.
   */
  readonly snapshot: SnapshotMetadata;
  /** Where the log began after its last reset. */
  readonly reset: { readonly index: Index; readonly term: Term } | null;
  /** Contiguous; they may begin below the snapshot. */
  readonly entries: readonly Entry[];
}

interface Header {
  readonly from: MemberId;
  readonly to: MemberId;
  /** Term of the sender. */
  readonly term: Term;
}

export interface VoteRequest extends Header {
  readonly kind: "vote-request";
  /** PreVote: tests whether the sender could win, without changing any state (thesis, 9.6). */
  readonly pre: boolean;
  /** Set for a leadership transfer, which overrides the receiver's leader lease. */
  readonly transfer: boolean;
  /** The term of the election: `term`, or `term + 1` for a PreVote. */
  readonly campaign: Term;
  readonly lastIndex: Index;
  readonly lastTerm: Term;
}
export interface VoteReply extends Header {
  readonly kind: "vote-reply";
  readonly pre: boolean;
  readonly campaign: Term;
  readonly granted: boolean;
  /** The sender may have lost votes and entries (rollback.ts). Absent means false. */
  readonly isUnverified?: boolean;
  /** The commit index of a sender that has committed more than a PreVote's log. Absent means 0. */
  readonly commit?: Index;
}
export interface Append extends Header {
  readonly kind: "append";
  readonly prevIndex: Index;
  readonly prevTerm: Term;
  readonly commit: Index;
  readonly entries: readonly Entry[];
}
export interface AppendReply extends Header {
  readonly kind: "append-reply";
  readonly accepted: boolean;
  /** If accepted, the log is durable and matches up to here. Otherwise, the rejected prevIndex. */
  readonly index: Index;
  /**
   * If rejected, the logs can match only at or below this index and `hintTerm`. An accepted reply
   * with index 0 is a receipt: the log matches up to `hintIndex`, but only in memory.
   */
  readonly hintIndex: Index;
  readonly hintTerm: Term;
}
export interface Heartbeat extends Header {
  readonly kind: "heartbeat";
  /** Capped at the receiver's match index. */
  readonly commit: Index;
  /** Increases with each heartbeat broadcast. */
  readonly round: number;
}
export interface HeartbeatReply extends Header {
  readonly kind: "heartbeat-reply";
  readonly round: number;
}
export interface SnapshotChunk extends Header {
  readonly kind: "snapshot-chunk";
  readonly snapshot: SnapshotMetadata;
  readonly position: number;
  readonly chunk: Uint8Array;
}
export interface SnapshotReply extends Header {
  readonly kind: "snapshot-reply";
  readonly index: Index;
  /** The next byte position that the receiver expects. */
  readonly position: number;
}
/** Tells the target of a leadership transfer to start an election immediately. */
export interface TimeoutNow extends Header {
  readonly kind: "timeout-now";
}
/** Requests an entry that is corrupt on the sender's disk. */
export interface RepairRequest extends Header {
  readonly kind: "repair-request";
  readonly index: Index;
  readonly entryTerm: Term;
}
export interface RepairReply extends Header {
  readonly kind: "repair-reply";
  readonly index: Index;
  readonly entryTerm: Term;
  /** Null if the sender has no entry at this index that could have the requested term. */
  readonly entry: Entry | null;
  /** Terms of the neighboring entries, or 0 if absent or unknown. */
  readonly prevTerm: Term;
  readonly nextTerm: Term;
  /** The entry is known to be committed. */
  readonly committed: boolean;
}

export type Message =
  | VoteRequest
  | VoteReply
  | Append
  | AppendReply
  | Heartbeat
  | HeartbeatReply
  | SnapshotChunk
  | SnapshotReply
  | TimeoutNow
  | RepairRequest
  | RepairReply;

export type RaftInput =
  /**
   * Drives the timeouts. `now` is monotonic milliseconds. With `rotatesHeartbeats`, caught-up
   * learners get heartbeats in turn, and wait correspondingly longer for them. With
   * `isLoading`, the state machine is not ready to lead, so the member votes but does not campaign.
   */
  | {
      readonly kind: "tick";
      readonly now: number;
      readonly rotatesHeartbeats?: boolean;
      readonly isLoading?: boolean;
    }
  | { readonly kind: "message"; readonly message: Message }
  /** Every write up to `position` is durable. */
  | { readonly kind: "persisted"; readonly position: LogPosition }
  | { readonly kind: "propose"; readonly request: number; readonly payload: Uint8Array }
  /** A linearizable read. It completes with the `readable` effect or is rejected. */
  | { readonly kind: "read"; readonly request: number }
  /** Changes the membership to these voters and learners. */
  | {
      readonly kind: "change";
      readonly request: number;
      readonly voters: readonly MemberId[];
      readonly learners: readonly MemberId[];
    }
  /** A hint that a member has exited or is unreachable, to speed up an election. It may be wrong. */
  | { readonly kind: "member-failed"; readonly member: MemberId }
  /** A hint that a member may have missed messages, and should not wait for its heartbeat. */
  | { readonly kind: "member-connected"; readonly member: MemberId }
  /** Bytes are moving that a heartbeat or its reply has to wait for, so the member is not silent. */
  | { readonly kind: "member-progress"; readonly member: MemberId }
  /** Transfers leadership. Ignored unless this member is the leader and `to` is a voter. */
  | { readonly kind: "transfer"; readonly to: MemberId }
  /** The state as of `index` was written as a snapshot and is durable. */
  | { readonly kind: "snapshot-saved"; readonly index: Index; readonly bytes: number }
  /** A received snapshot has been validated and synced, or has failed. */
  | { readonly kind: "snapshot-installed"; readonly index: Index }
  | { readonly kind: "snapshot-rejected"; readonly index: Index };

export type Rejection =
  /** Retry at the leader. */
  | "not-leader"
  /** A leadership transfer is in progress. Retry shortly. */
  | "transfer"
  /** Too many requests or uncommitted bytes are pending. */
  | "busy"
  /** Another change is pending, or the leader has not yet committed an entry of its term. */
  | "change-in-flight"
  | "members-invalid"
  /** A removed member cannot rejoin. */
  | "member-removed"
  /** A learner lags too far to become a voter. */
  | "member-behind"
  /** Leadership was lost. The entry may or may not still commit. */
  | "unknown";

export type RaftOutcome =
  | { readonly kind: "committed"; readonly index: Index }
  | { readonly kind: "rejected"; readonly rejection: Rejection; readonly leader: MemberId | null };

export interface RaftEffects {
  /** The message may be lost, duplicated or reordered. The state it depends on is durable. */
  send(message: Message): void;
  /**
   * Sends `chunk` with up to `bytesMax` bytes of the durable snapshot at `snapshot.index`, from
   * `position` on; sends nothing when that snapshot was replaced.
   */
  sendChunk(chunk: Omit<SnapshotChunk, "chunk">, bytesMax: number): void;
  /** Appends to the journal and syncs as soon as possible. Returns an increasing position. */
  persist(write: Write): LogPosition;
  /** Applies a committed entry, including no-ops. Called in order, once per entry and process. */
  apply(entry: Entry): void;
  /**
   * Delivers a received snapshot's chunks in order. Position 0 starts over. After the last chunk
   * the caller validates and syncs the snapshot, then steps `snapshot-installed` or
   * `snapshot-rejected`.
   */
  receiveChunk(snapshot: SnapshotMetadata, position: number, chunk: Uint8Array): void;
  /** Replaces the state machine's state with the installed snapshot. */
  restore(snapshot: SnapshotMetadata): void;
  /** Entries up to `index` are covered by a durable snapshot and can be deleted. */
  trim(index: Index): void;
  /** Completes a proposal or a membership change. */
  outcome(request: number, outcome: RaftOutcome): void;
  /** Completes a read: everything committed before the request has been applied. */
  readable(request: number, index: Index): void;
  readRejected(request: number, rejection: Rejection, leader: MemberId | null): void;
  log(
    level: "debug" | "info" | "warn" | "error",
    event: string,
    fields: Readonly<Record<string, string | number>>,
  ): void;
}
