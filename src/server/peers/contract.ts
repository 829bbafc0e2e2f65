// Types shared by the peer transport and its connections.

import type { Socket } from "bun";
import type { Budget } from "../../limits/budget.ts";
import { isLoopback } from "../../base/address.ts";
import type { NodeId } from "../../base/ids.ts";
import type { Log } from "../observability/log.ts";
import type { AssemblyPool } from "../sockets/frame_decoder.ts";
import type { Channel, ClusterName, HandshakeKeys, Identity } from "./handshake.ts";
import type { PeerCredentials } from "../config/security.ts";

export interface PeerAddress {
  /** The expected node. Null for a bootstrap address, where any node may be listening. */
  readonly node: NodeId | null;
  readonly host: string;
  readonly port: number;
}

/** Only the control channel has a `name`, because that is where a node forms or joins a cluster. */
export type PeerSelf = Identity & PeerCredentials & { readonly name?: ClusterName | undefined };

/** Why a peer is unreachable: its connection was reset, refused or closed cleanly. */
export type DisconnectReason = "reset" | "refused" | "closed";

export interface PeerSink {
  /** Another process at this address runs on a copy of this data directory, or on its original. */
  onSameDisk?(address: PeerAddress): void;
  /** `frame` is a view that is valid only during the call. */
  onFrame(from: NodeId, onFrame: Uint8Array): void;
  /** Called after all frames of one read event have been delivered. */
  onIdle?(): void;
  /** The outbound connection to the node is authenticated. */
  onConnect?(node: NodeId): void;
  /**
   * The outbound connection to the node has ended. Called again with "refused" once every known
   * address of the node refuses connections, which detects a dead process immediately.
   */
  onDisconnect?(node: NodeId, reason: DisconnectReason): void;
  /** The connection from the peer has closed. */
  onInboundClosed?(node: NodeId): void;
}

export interface PeerOptions {
  readonly self: PeerSelf;
  readonly channel: Channel;
  readonly host: string;
  /** 0 picks a free port. */
  readonly port: number;
  readonly sink: PeerSink;
  readonly log: Log;
  /** Shares the memory for queued frames among the connections. By default each has a fixed limit. */
  readonly budget?: Budget | undefined;
}

/** The parts of the transport that every connection uses. */
export interface TransportShared {
  readonly self: PeerSelf;
  readonly channel: Channel;
  readonly pool: AssemblyPool;
  readonly budget: Budget | undefined;
  readonly sink: PeerSink;
  readonly log: Log;
  /** Passes a frame from an authenticated peer to the sink. */
  deliver(from: NodeId, frame: Uint8Array): void;
}

/** Without a cluster secret, only loopback peers are trusted, unless the whole network is. */
export function isTrusted({ secrets, trustsAnyPeer }: PeerSelf, address: string): boolean {
  return secrets.length > 0 || trustsAnyPeer === true || isLoopback(address);
}

/** With TLS, call this after the TLS handshake. Source of the binding: RFC 9266. */
export function handshakeKeys(
  { secrets, tls, name }: PeerSelf,
  socket: Socket<unknown>,
): HandshakeKeys {
  const none = Buffer.alloc(0);
  return {
    name,
    secrets: secrets.length === 0 ? [""] : secrets,
    binding:
      tls === null ? none : socket.exportKeyingMaterial(32, "EXPORTER-Channel-Binding", none),
  };
}

export const tlsRemedy =
  "if the peer did not just restart or disconnect, set security.tls.peer_ca on all nodes, and give each a certificate from that CA for the host of its peer address";
