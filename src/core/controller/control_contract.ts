// The inputs and effects of `ControlNode`, implemented by the control Worker and by the simulator.

import type { Command, Outcome } from "../../contracts/host/commands.ts";
import type { MemberId, NodeId, LogPosition } from "../../base/ids.ts";
import type { LinkMeter } from "../../base/link_progress.ts";
import {
  metadataSliceBytes,
  snapshotAfterBytes,
  snapshotAfterEntries,
} from "../../limits/limits.ts";
import { type MemoryPlan, scaleToLimit } from "../../limits/memory_plan.ts";
import { type Index, type RaftLimits, raftLimits } from "../raft/raft.ts";

export interface ControlLimits {
  /** Bytes of entries after which a snapshot is written. */
  readonly snapshotAfterBytes: number;
  /** The same in entries. */
  readonly snapshotAfterEntries: number;
  /** Bytes of a snapshot that one tick encodes or loads. */
  readonly sliceBytes: number;
  /** The journal is trimmed in chunks of this size. */
  readonly journalChunkBytes: number;
  readonly raft: RaftLimits;
}

export const controlLimits: ControlLimits = {
  snapshotAfterBytes,
  snapshotAfterEntries,
  sliceBytes: metadataSliceBytes,
  journalChunkBytes: 256 * 1024,
  raft: raftLimits,
};

/** The entries in flight are in the leader's send buffers, or wait for a member's journal. */
export function controlLimitsOf(memory: MemoryPlan | undefined): ControlLimits {
  const inflightBytesMax = scaleToLimit(raftLimits.inflightBytesMax, memory);
  return { ...controlLimits, raft: { ...raftLimits, inflightBytesMax } };
}

export interface ControlOptions {
  /** The ID of the data directory, which is the node's identity in Raft. */
  readonly member: MemberId;
  /** If false, a node with an empty data directory bootstraps a single-node cluster. */
  readonly hasPeers: boolean;
  /** `cluster.replace_node`: an empty data directory may replace the disk of a known node. */
  readonly isReplacement: boolean;
  /** The address at which other control threads can reach this one. */
  address(): { readonly host: string; readonly port: number };
  /** Time since this node's data thread last made progress. */
  dataAgeMs(): number;
  /** The metadata index that the data thread has completely applied. */
  dataIndex(): number;
  /** The data thread's `DiskWatch.waitMs`. */
  diskWaitMs(): number;
  /** The data thread's `PeerProbes.silentPeerCount`. */
  silentPeerCount(): number;
  /**
   * Whether the node's kernel has acknowledged bytes of the control connection since the previous
   * call. It does so even while the node's process does not run.
   */
  pollHost(node: NodeId): boolean;
  /** Counts the bytes of the control connections. */
  linkMeter(): LinkMeter;
  /** `raft.pause_grace_ms`. */
  readonly pauseGraceMs: number;
  readonly electionTimeoutMs: number;
  readonly heartbeatMs: number;
  readonly rebuildDelayMs: number;
  readonly limits: ControlLimits;
}

export type ControlInput =
  /** `now` = monotonic ms, `wall` = Unix ms. */
  | { readonly kind: "tick"; readonly now: number; readonly wall: number }
  /** At startup: the latest snapshot, if any, followed by the journal batches in order. */
  | { readonly kind: "snapshot-read"; readonly bytes: Uint8Array }
  | { readonly kind: "replay"; readonly batches: Uint8Array }
  /** At startup: the journal record at this offset is corrupt. */
  | { readonly kind: "replay-corrupt"; readonly offset: number }
  | { readonly kind: "start" }
  /** The node has begun to shut down, so no leaderships should return to it. */
  | { readonly kind: "stopping" }
  /** The node is about to exit. If it is the controller, it transfers leadership. */
  | { readonly kind: "leave" }
  | { readonly kind: "propose"; readonly request: number; readonly command: Command }
  /** Progress of the metadata store: written and durable log positions, and free buffer bytes. */
  | {
      readonly kind: "appended";
      readonly written: LogPosition;
      readonly durable: LogPosition;
      readonly credit: number;
    }
  /** The snapshot at `index` is durable, or writing it failed and the log must be kept. */
  | { readonly kind: "snapshot-done"; readonly index: Index }
  | { readonly kind: "snapshot-failed"; readonly index: Index }
  /** The node IDs of all bootstrap servers, including this node. */
  | { readonly kind: "servers-discovered"; readonly nodes: readonly NodeId[] }
  | { readonly kind: "peer-up"; readonly node: NodeId; readonly member: MemberId }
  /** The connection closed. A refused reconnect means that the peer's process has exited. */
  | { readonly kind: "peer-down"; readonly node: NodeId; readonly isRejected: boolean }
  /** The connection from the peer closed, so its responses may be lost. */
  | { readonly kind: "inbound-closed"; readonly node: NodeId }
  /** Ownership of `bytes` passes to the control node. */
  | { readonly kind: "frame"; readonly from: NodeId; readonly bytes: Uint8Array };

export interface PeerEndpoint {
  readonly node: NodeId;
  readonly host: string;
  readonly port: number;
}

export interface ControlEffects {
  /** Appends a one-record batch at `offset` of the journal and schedules a sync. Copies `batch`. */
  append(offset: number, batch: Uint8Array): LogPosition;
  /**
   * Delivers committed batches to the data thread, in order and before their outcomes. They never
   * change afterward.
   */
  committed(batches: Uint8Array): void;
  outcome(request: number, outcome: Outcome): void;
  /** Replaces the snapshot file. Completes with `snapshot-done` or `snapshot-failed`. */
  snapshot(index: Index, bytes: Uint8Array): void;
  /** Returns the latest durable snapshot, or null. */
  readSnapshot(): Uint8Array | null;
  /** Discards the journal before `offset`. */
  trim(offset: number): void;
  /** Best effort: the message may be lost. */
  send(to: NodeId, message: Uint8Array): void;
  /** Sets the peers to connect to, in addition to the bootstrap servers. */
  setPeers(nodes: readonly PeerEndpoint[]): void;
  /** `event` is a literal; fields are flat. */
  log(
    level: "debug" | "info" | "warn" | "error",
    event: string,
    fields: Readonly<Record<string, string | number>>,
  ): void;
  /** The metadata is unreadable and the process must exit. No further input is allowed. */
  fatal(event: string, fields: Readonly<Record<string, string | number>>): void;
}
