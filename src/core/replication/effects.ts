// What the replication of one node asks of its host, and what it proposes to the metadata log. The
// host performs or queues these calls and never calls back before the step has returned.

import type { BatchCopy } from "../../base/replica_batch.ts";
import type { LeaderEpoch, NodeId, Offset, Slot, Ticket } from "../../base/ids.ts";
import type { PeerMessage } from "./messages.ts";

/** What is told when a produced batch is committed, or never will be by this node. Exactly once. */
export interface Producing {
  committed(slot: Slot, base: Offset, end: Offset): void;
  /** The batch may still be kept by the next epoch: the caller does not know. */
  failed(slot: Slot): void;
}

/** Guarded where they are applied; the outcome is what the metadata then says of the partition. */
export type Proposal =
  | {
      readonly kind: "commit-seal";
      readonly slot: Slot;
      readonly target: LeaderEpoch;
      readonly by: LeaderEpoch;
      readonly end: Offset;
      readonly lossPossible: boolean;
    }
  | {
      readonly kind: "soft-bump";
      readonly slot: Slot;
      readonly epoch: LeaderEpoch;
      readonly incarnation: number;
      readonly end: Offset;
    }
  /** A leader or recoverer asks for another epoch of somebody who can work. */
  | { readonly kind: "resign"; readonly slot: Slot; readonly epoch: LeaderEpoch }
  /** This node holds its part of a partition that is gathered since that index. */
  | {
      readonly kind: "gathered";
      readonly node: NodeId;
      readonly incarnation: number;
      readonly slot: Slot;
      readonly since: number;
    }
  /** All that this node may have lost has been pulled again. */
  | { readonly kind: "repaired"; readonly node: NodeId; readonly incarnation: number };

export interface ReplicationEffects {
  /** To itself as well: a leader that is a member stores by the same message. */
  send(to: NodeId, message: PeerMessage): void;
  /**
   * Stages one copy and returns the ticket behind it. A copy that is already there stays as it is and
   * its own ticket is returned, so a resend is answered when the first copy is durable and not before.
   * Null: there is no room now. Whoever sent it hears nothing, and sends it again.
   */
  append(slot: Slot, epoch: LeaderEpoch, highWatermark: Offset, copy: BatchCopy): Ticket | null;
  /** Stages a fence behind everything that is staged; null as for a copy. */
  fence(slot: Slot, epoch: LeaderEpoch): Ticket | null;
  /**
   * Lists the copies of an epoch with from <= base < to that are durable at the topic's level; answered
   * by `surveyed`. Copies that are damaged are not listed and make the survey uncertain.
   */
  survey(request: number, slot: Slot, epoch: LeaderEpoch, from: Offset, to: Offset): void;
  /** Reads one copy by its base offset; answered by `copyRead`. */
  readCopy(request: number, slot: Slot, epoch: LeaderEpoch, base: Offset): void;
  /**
   * Reads the copies that follow each other from the one that holds `at` on, below `limit`, about
   * `bytesMax` of them and at least one; answered by `copyRead` as one copy of their bytes.
   */
  readRun(request: number, slot: Slot, at: Offset, limit: Offset, bytesMax: number): void;
  /** Copies of the epoch and of older ones from `from` on are orphans: nobody may see them again. */
  drop(slot: Slot, epoch: LeaderEpoch, from: Offset): void;
  trim(slot: Slot, logStart: Offset): void;
  propose(proposal: Proposal): void;
  /** This node has met an epoch that its metadata does not know. */
  pullMetadata(): void;
}
