// The effects and metadata proposals of the replicator. The host performs or queues them, and never
// calls back during the same step.

import type { Gap, GapReason, VerifiedOffset } from "../../contracts/log/epochs.ts";
import type { ReplicaBatch, ReadPurpose } from "../../contracts/log/replica_batch.ts";
import type { LeaderEpoch, NodeId, Offset, Slot, LogPosition } from "../../base/ids.ts";
import type { PeerWait } from "../../base/link_progress.ts";
import type { PeerMessage } from "./messages.ts";

/** Receives the outcome of one produced batch, exactly once. */
export interface AppendWaiter {
  /** The client that sent the batch. Owners are served in round robin in a full send window. */
  readonly owner?: string;
  committed(slot: Slot, base: Offset, end: Offset): void;
  /** The leader has closed. The next one may still recover the batch from `sentIn`, if it was sent. */
  failed(slot: Slot, sentIn: LeaderEpoch | null): void;
  /** The write quorum is offline. This is not an outcome: the batch still commits or fails later. */
  stalled?(): void;
  /** Every member has stored the committed batch, so its buffer may be freed. */
  replicated?(): void;
}

/**
 * Each is validated when the metadata applies it. The proposer sees the result only in the
 * metadata.
 */
export type Proposal =
  | {
      readonly kind: "commit-seal";
      readonly slot: Slot;
      readonly target: LeaderEpoch;
      readonly by: LeaderEpoch;
      readonly end: Offset;
      readonly lossPossible: boolean;
      readonly spares: readonly NodeId[];
      readonly sparesFrom: number;
      /** The epoch's lower write quorum, or 0 if it keeps its own. */
      readonly writeQuorum: number;
    }
  | {
      readonly kind: "soft-bump";
      readonly slot: Slot;
      readonly epoch: LeaderEpoch;
      readonly incarnation: number;
      readonly end: Offset;
    }
  /**
   * A leader or recovery that cannot make progress requests a new epoch, preferably on another
   * node.
   */
  | { readonly kind: "resign"; readonly slot: Slot; readonly epoch: LeaderEpoch }
  /** This node has pulled its batches for the reassignment that began at metadata index `since`. */
  | {
      readonly kind: "caught-up";
      readonly node: NodeId;
      readonly incarnation: number;
      readonly slot: Slot;
      readonly since: number;
    }
  /** This node has pulled every batch that it may have lost, or has a gap for it. */
  | { readonly kind: "repaired"; readonly node: NodeId; readonly incarnation: number };

export interface ReplicationEffects {
  /** Equal for the nodes that share a machine. */
  machineOf(node: NodeId): NodeId;
  /** `to` may be this node. */
  send(to: NodeId, message: PeerMessage): void;
  /** False if the send buffer for another node would drop a batch of this size. */
  canSend(to: NodeId, bytes: number): boolean;
  /** Follows the message that was just sent to the node. Null if that has used no link. */
  watch(to: NodeId, previous?: PeerWait | null): PeerWait | null;
  /**
   * Stages a batch and returns the log position after it. A batch that is already stored returns
   * its existing position, so a retry is acknowledged only once the original is durable. Returns
   * null if there is no space; the sender then gets no response and retries.
   */
  append(
    slot: Slot,
    epoch: LeaderEpoch,
    highWatermark: Offset,
    copy: ReplicaBatch,
  ): LogPosition | null;
  /** Stages a fence after everything staged so far. Returns null if there is no space. */
  fence(slot: Slot, epoch: LeaderEpoch): LogPosition | null;
  /**
   * Lists the durable batches of `epoch`, or `anyEpoch`, that start in [from, to); see `onDigest`.
   * With a `shift` of 0 it verifies and lists each batch. Otherwise it joins those of a block of
   * 2^shift offsets, from the indexes. Batches known to be corrupt are omitted and make it uncertain.
   */
  readDigest(
    request: number,
    slot: Slot,
    epoch: LeaderEpoch,
    from: Offset,
    to: Offset,
    shift: number,
  ): void;
  /** Stores the offset eventually, but not before the batches staged so far. `epoch` is unsealed. */
  setVerified(slot: Slot, epoch: LeaderEpoch, verified: VerifiedOffset): void;
  /** Reads one batch; completed by `onBatchRead`. */
  readBatch(request: number, slot: Slot, epoch: LeaderEpoch, base: Offset): void;
  /**
   * Reads consecutive batches from the one containing `at` up to `limit`: about `bytesMax`, and at
   * least one. Completed by `onBatchRead`.
   */
  readBatches(
    request: number,
    slot: Slot,
    at: Offset,
    limit: Offset,
    bytesMax: number,
    purpose: ReadPurpose,
  ): void;
  /** Splits the result of `readBatches` into single batches. Ends before an orphan. */
  splitBatches(slot: Slot, run: ReplicaBatch): Iterable<ReplicaBatch>;
  /** Discards orphans: batches at or above `from` that belong to `epoch` or an older one. */
  truncate(slot: Slot, epoch: LeaderEpoch, from: Offset): void;
  trim(slot: Slot, logStart: Offset): void;
  propose(proposal: Proposal): void;
  /** Removes a replica from the ISR. Unlike a proposal, the host retries this until it commits. */
  reportGap(slot: Slot, gap: Gap, reason: GapReason): void;
  /** Whether the metadata has a gap of this replica. */
  isGapRecorded(slot: Slot, node: NodeId): boolean;
  /** A message referred to an epoch that is newer than this node's metadata. */
  pullMetadata(): void;
}
