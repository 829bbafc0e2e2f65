// What the control node is told and what it does; the server (a Worker) and the simulator carry it.

import type { Command, Outcome } from "../../base/commands.ts";
import type { MemberId, NodeId, Ticket } from "../../base/ids.ts";
import { snapshotAfterBytes } from "../../base/limits.ts";
import { type Index, type RaftLimits, raftLimits } from "../raft/raft.ts";

export interface ControlLimits {
  /** Bytes of entries after which a snapshot is written. */
  readonly snapshotAfterBytes: number;
  /** The journal is trimmed by stretches of so many bytes. */
  readonly journalStretchBytes: number;
  readonly raft: RaftLimits;
}

export const controlLimits: ControlLimits = {
  snapshotAfterBytes,
  journalStretchBytes: 256 * 1024,
  raft: raftLimits,
};

/** This node among the others. */
export interface Seat {
  /** The disk that the metadata lies on. */
  readonly member: MemberId;
  /** False: the configuration names nobody else, and a new disk founds a cluster alone. */
  readonly hasPeers: boolean;
  /** Where other control threads reach this one, as far as it knows now. */
  address(): { readonly host: string; readonly port: number };
  /** How long the data thread of this node has not moved. */
  dataAgeMs(): number;
  readonly electionTimeoutMs: number;
  readonly heartbeatMs: number;
  readonly rebuildDelayMs: number;
  readonly limits: ControlLimits;
}

export type ControlInput =
  /** `now` = monotonic ms, `wall` = Unix ms. */
  | { readonly kind: "tick"; readonly now: number; readonly wall: number }
  /** At start: the newest snapshot, if there is one; then the batches of the journal, in order. */
  | { readonly kind: "snapshot-read"; readonly bytes: Uint8Array }
  | { readonly kind: "replay"; readonly batches: Uint8Array }
  /** At start: the record of the journal at this offset is damaged. */
  | { readonly kind: "replay-damaged"; readonly offset: number }
  | { readonly kind: "start" }
  /** The node is about to stop: another one leads the metadata from now on, if one can. */
  | { readonly kind: "leave" }
  | { readonly kind: "propose"; readonly request: number; readonly command: Command }
  /** Progress of the metadata store: tickets written and durable, bytes that it takes. */
  | {
      readonly kind: "appended";
      readonly written: Ticket;
      readonly durable: Ticket;
      readonly credit: number;
    }
  /** The snapshot at `index` is durable; or it could not be written and the log stays. */
  | { readonly kind: "snapshot-done"; readonly index: Index }
  | { readonly kind: "snapshot-failed"; readonly index: Index }
  /** Who answers at the addresses of the configuration, this node among them. */
  | { readonly kind: "listed"; readonly nodes: readonly NodeId[] }
  | { readonly kind: "peer-up"; readonly node: NodeId; readonly member: MemberId }
  /** The connection to it is gone; refused: connection refused any more, its process has ended. */
  | { readonly kind: "peer-down"; readonly node: NodeId; readonly isRejected: boolean }
  /** The bytes are the node's own from now on. */
  | { readonly kind: "frame"; readonly from: NodeId; readonly bytes: Uint8Array };

export interface KnownNode {
  readonly node: NodeId;
  readonly host: string;
  readonly port: number;
}

export interface ControlEffects {
  /**
   * Appends a batch of one record at `offset` of the journal and syncs it as soon as possible. The
   * sink copies the bytes before it returns.
   */
  append(offset: number, batch: Uint8Array): Ticket;
  /**
   * Committed batches for the data thread, in order; they come before the outcomes that they lead
   * to. The sink copies them before it returns.
   */
  committed(batches: Uint8Array): void;
  outcome(request: number, outcome: Outcome): void;
  /** Writes a snapshot file, replacing the older one; answered by `snapshot-done` or `-failed`. */
  snapshot(index: Index, bytes: Uint8Array): void;
  /** The newest durable snapshot; null: there is none. */
  readSnapshot(): Uint8Array | null;
  /** Nothing below `offset` of the journal is needed any more. */
  trim(offset: number): void;
  /** May be lost. */
  send(to: NodeId, message: Uint8Array): void;
  /** Where the other nodes are, beside those whom the configuration names. */
  know(nodes: readonly KnownNode[]): void;
  /** `event` is a literal; fields are flat. */
  log(
    level: "debug" | "info" | "warn" | "error",
    event: string,
    fields: Readonly<Record<string, string | number>>,
  ): void;
  /** Going on would be unsafe: the metadata cannot be read. No input may follow. */
  fatal(event: string, fields: Readonly<Record<string, string | number>>): void;
}
