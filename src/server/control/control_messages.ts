// What the data thread and the control thread tell each other. Messages are small and bounded;
// committed metadata crosses as bytes in a transferred buffer.

import type { Command, Outcome } from "../../base/commands.ts";
import type { NodeId } from "../../base/ids.ts";
import type { Settings } from "../../base/settings.ts";

/** Where the control threads of a cluster meet. */
export interface PeersStart {
  /** What to listen on; port 0 takes a free one. */
  readonly host: string;
  readonly port: number;
  /** Shared by the nodes of the cluster; null: only this machine is trusted. */
  readonly secret: string | null;
  /** Addresses of the configuration; empty: this node founds a cluster alone. */
  readonly servers: readonly { readonly host: string; readonly port: number }[];
}

export interface ControlStart {
  readonly kind: "start";
  /** The library that main has loaded: the same path is the same instance. */
  readonly libraryPath: string;
  /** Handle of the metadata store. */
  readonly store: number;
  readonly diskId: string;
  readonly settings: Settings;
  /** Where the thread counts how its loop runs; null = nobody will read it. */
  readonly beats: Float64Array | null;
  /** The data thread counts its ticks here: one that hangs is found out. */
  readonly dataTicks: Float64Array;
  /** Null: there are no other nodes. */
  readonly peers: PeersStart | null;
  readonly electionTimeoutMs: number;
  readonly heartbeatMs: number;
  readonly rebuildDelayMs: number;
}

/** What the data thread knows of the command that registers this node. */
export type Registration = Omit<
  Extract<Command, { kind: "register" }>,
  "kind" | "clusterId" | "life" | "peerHost" | "peerPort"
>;

export type ToControl =
  | ControlStart
  /** The data thread is there: `ready` answers when this node is registered. */
  | { readonly kind: "register"; readonly registration: Registration }
  | { readonly kind: "propose"; readonly request: number; readonly command: Command }
  /** Silence between this node and these, and none with others. */
  | { readonly kind: "cut"; readonly nodes: ReadonlySet<NodeId> }
  /** No more proposals; answered by `stopped` when everything appended is durable. */
  | { readonly kind: "stop" };

export type FromControl =
  /** The metadata is replayed and this node is registered: requests may come. */
  | { readonly kind: "ready" }
  | { readonly kind: "metadata"; readonly batches: Uint8Array }
  | { readonly kind: "controller-state"; readonly hasController: boolean }
  | { readonly kind: "outcome"; readonly request: number; readonly outcome: Outcome }
  | {
      readonly kind: "log";
      readonly level: "debug" | "info" | "warn" | "error";
      readonly event: string;
      readonly fields: Readonly<Record<string, string | number>>;
    }
  /** The metadata store failed, or its bytes cannot be read. */
  | { readonly kind: "failed"; readonly message: string }
  /** The cluster does not take this node as it is configured. */
  | { readonly kind: "refused"; readonly message: string }
  | { readonly kind: "stopped" };
