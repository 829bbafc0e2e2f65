// Messages between the data thread and the control thread. They are small and bounded; committed
// metadata is passed in a transferred buffer.

import type { Command, Outcome } from "../../../contracts/host/commands.ts";
import type { NodeId } from "../../../base/ids.ts";
import type { ControllerState, QuorumState } from "../../../contracts/host/node_contract.ts";
import type { Settings } from "../../../contracts/host/settings.ts";
import type { PeerCredentials } from "../../config/security.ts";

/** The configuration of the control thread's peer transport. */
export interface PeerConfig {
  /** The address to bind. Port 0 picks a free port. */
  readonly host: string;
  readonly port: number;
  /** server.advertised_peer_host. */
  readonly advertisedHost: string | null;
  readonly credentials: PeerCredentials;
  /** cluster.name. */
  readonly clusterName: string | null;
  /** cluster.bootstrap_servers. If empty, this node bootstraps a cluster of one. */
  readonly servers: readonly { readonly host: string; readonly port: number }[];
}

export interface ControlStart {
  readonly kind: "start";
  /** The native library that the main thread loaded. The same path yields the same instance. */
  readonly libraryPath: string;
  /** Handle of the metadata store. */
  readonly store: number;
  readonly diskId: string;
  readonly isReplacement: boolean;
  readonly settings: Settings;
  /** Shared memory for the thread's event loop statistics; null if metrics are not served. */
  readonly loopStats: Float64Array | null;
  /** The data thread's activity counters, which let the control thread detect a stall. */
  readonly dataActivity: Float64Array;
  /** Null if the node has no peer listener. */
  readonly peers: PeerConfig | null;
  readonly electionTimeoutMs: number;
  readonly heartbeatMs: number;
  readonly pauseGraceMs: number;
  readonly rebuildDelayMs: number;
}

/** The data thread's part of the command that registers this node. */
export type Registration = Omit<
  Extract<Command, { kind: "register" }>,
  "kind" | "clusterId" | "bootId" | "peerHost" | "peerPort"
>;

export type ToControl =
  | ControlStart
  /** The data thread has started. The response is `ready`. */
  | { readonly kind: "register"; readonly registration: Registration }
  | { readonly kind: "propose"; readonly request: number; readonly command: Command }
  | { readonly kind: "renew"; readonly credentials: PeerCredentials }
  /** Simulates a network partition from exactly these nodes. */
  | { readonly kind: "isolate"; readonly nodes: ReadonlySet<NodeId> }
  | { readonly kind: "stopping" }
  /** The response is `metadata-copy`. */
  | { readonly kind: "copy-metadata" }
  /** Starts the shutdown. The response is `stopped`, once all appends are durable. */
  | { readonly kind: "stop" };

export type FromControl =
  /** The metadata is replayed and the node is registered, so it can serve requests. */
  | { readonly kind: "ready" }
  /** The start of the batches of the next `metadata` or `metadata-copy` message. */
  | { readonly kind: "metadata-slice"; readonly batches: Uint8Array<ArrayBuffer> }
  | { readonly kind: "metadata"; readonly batches: Uint8Array<ArrayBuffer> }
  /** Builds the same image as all `metadata` messages before it. */
  | { readonly kind: "metadata-copy"; readonly batches: Uint8Array<ArrayBuffer> }
  | { readonly kind: "controller-state"; readonly state: ControllerState }
  | { readonly kind: "quorum-state"; readonly quorum: QuorumState }
  | { readonly kind: "outcome"; readonly request: number; readonly outcome: Outcome }
  | {
      readonly kind: "log";
      readonly level: "debug" | "info" | "warn" | "error";
      readonly event: string;
      readonly fields: Readonly<Record<string, string | number>>;
    }
  /** The metadata store failed, or its bytes cannot be read. */
  | { readonly kind: "failed"; readonly message: string }
  /** The controller rejected this node's registration. */
  | { readonly kind: "rejected" | "wrong-disk"; readonly message: string }
  | { readonly kind: "stopped" };
