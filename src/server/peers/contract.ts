// What the connections between nodes need, tell and share.

import { isLoopback } from "../../base/address.ts";
import type { NodeId } from "../../base/ids.ts";
import type { Log } from "../observability/log.ts";
import type { AssemblyPool } from "../kafka/frame_decoder.ts";
import type { Channel, Identity } from "./handshake.ts";

export interface PeerAddress {
  /** Null: whoever answers there, as with the addresses that a configuration names. */
  readonly node: NodeId | null;
  readonly host: string;
  readonly port: number;
}

export interface PeerSelf extends Identity {
  /** Shared by all nodes of the cluster; null: only loopback is trusted. */
  readonly secret: string | null;
}

/** Why a peer cannot be reached: its connection ended, in order or not; nobody listens there. */
export type Loss = "reset" | "refused" | "closed";

export interface PeerSink {
  /** A view, valid during the call. */
  frame(from: NodeId, frame: Uint8Array): void;
  /** All frames of one read event were delivered. */
  idle?(): void;
  /** Our connection to it is authenticated. */
  up?(node: NodeId): void;
  /**
   * Our connection to it is over; then, if nobody listens any more at any address that led to it, once
   * again with "refused", which comes at once when a process has died.
   */
  down?(node: NodeId, why: Loss): void;
  /** The connection from the peer has closed. */
  inboundClosed?(node: NodeId): void;
}

export interface PeerOptions {
  readonly self: PeerSelf;
  readonly channel: Channel;
  readonly host: string;
  /** 0 takes a free one. */
  readonly port: number;
  readonly sink: PeerSink;
  readonly log: Log;
}

/** What every connection of a node works with. */
export interface Company {
  readonly self: PeerSelf;
  readonly channel: Channel;
  readonly pool: AssemblyPool;
  readonly sink: PeerSink;
  readonly log: Log;
  /** Passes a frame from an authenticated peer to the sink. */
  deliver(from: NodeId, frame: Uint8Array): void;
}

/** Without a secret, whoever is not on this machine is a stranger. */
export function trusted({ secret }: PeerSelf, address: string): boolean {
  return secret !== null || isLoopback(address);
}
