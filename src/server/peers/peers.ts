// The transport between nodes, used by the control thread and the data thread. Every node connects
// to every other and sends on its own connection, so a pair has two connections and needs no
// tie-break. handshake.ts authenticates them.
//
// Within one connection, frames arrive complete and in order. Frames may be lost when it breaks,
// and callers must resend. Nothing is queued for a disconnected peer, and send buffers are bounded.

import type { TCPSocketListener } from "bun";
import { type Address, formatAddress, unmapAddress } from "../../base/address.ts";
import type { NodeId } from "../../base/ids.ts";
import type { Delivery, LinkMeter } from "../../base/link_progress.ts";
import { AddressBudget } from "../../limits/address_budget.ts";
import type { Holding } from "../../limits/budget.ts";
import { peerFrameBytesMax, peerUnauthenticatedMax } from "../../limits/limits.ts";
import { verification } from "../config/certificates.ts";
import type { Log } from "../observability/log.ts";
import { AssemblyPool } from "../sockets/frame_decoder.ts";
import { listen } from "../runtime/listen.ts";
import type { DisconnectReason, PeerAddress, PeerOptions, PeerSelf, PeerSink } from "./contract.ts";
import { appendChecksum, checksumBytes, stripChecksum } from "./checksum.ts";
import { InboundConnection, type InboundOwner, type InboundSocket } from "./inbound.ts";
import { incompatibility, type Channel, type Identity } from "./handshake.ts";
import type { ConnectionSample } from "./link_statistics.ts";
import { statisticsOf } from "../../storage/storage.ts";
import { descriptorOf } from "../runtime/descriptor.ts";
import { isLocal } from "../runtime/local_address.ts";
import { OutboundConnection, type OutboundOwner } from "./outbound.ts";
import type { PeerCredentials } from "../config/security.ts";

export type { DisconnectReason, PeerAddress, PeerOptions, PeerSelf, PeerSink } from "./contract.ts";

/** `send` and `reply` never accept more, so a caller must not wait for room for it. */
export const payloadBytesMax = peerFrameBytesMax - checksumBytes;

export type BootstrapServers =
  | { readonly kind: "found"; readonly nodes: readonly NodeId[] }
  | { readonly kind: "unreachable" }
  | { readonly kind: "ambiguous"; readonly reason: string };

export class PeerTransport implements OutboundOwner, InboundOwner, LinkMeter {
  readonly channel: Channel;
  readonly sink: PeerSink;
  readonly log: Log;
  readonly pool: AssemblyPool;
  readonly budget: PeerOptions["budget"];
  self: PeerSelf;
  /** By `host:port`. */
  readonly #outbound = new Map<string, OutboundConnection>();
  /** Authenticated outbound connections. */
  readonly #up = new Map<NodeId, OutboundConnection>();
  readonly #unauthenticated: Map<InboundConnection, Holding>;
  readonly #isPeerAddress = (address: string): boolean =>
    this.#outbound.values().some(({ remoteAddress }) => remoteAddress === address);
  /** By remote address. Peers are privileged, because a flood can use a new address each time. */
  readonly #handshakes = new AddressBudget(peerUnauthenticatedMax, this.#isPeerAddress);
  /** Further channels on the same listener. They follow this transport's peer list. */
  readonly #channels: PeerTransport[] = [];
  readonly #inbound = new Map<NodeId, InboundConnection>();
  /** Nodes whose frames are dropped in both directions. */
  #blocked: ReadonlySet<NodeId> = new Set();
  #dirty: OutboundConnection[] = [];
  #isClosed = false;
  /** When a rejection was last logged, by reason. */
  readonly #rejectionLoggedAt = new Map<string, number>();
  #listener: TCPSocketListener<unknown>;

  /** Throws the error from `Bun.listen` if the address cannot be bound. */
  static listen(options: PeerOptions): PeerTransport {
    return new PeerTransport(options, null);
  }

  private constructor(
    { self, channel, host, port, sink, log, budget }: PeerOptions,
    parent: PeerTransport | null,
  ) {
    this.self = self;
    this.channel = channel;
    this.sink = sink;
    this.log = log;
    this.budget = budget;
    this.pool = parent?.pool ?? new AssemblyPool(4 * (budget?.capacity ?? Infinity));
    this.#unauthenticated =
      parent === null ? new Map<InboundConnection, Holding>() : parent.#unauthenticated;
    this.#listener = parent === null ? this.#listen(host, port) : parent.#listener;
  }

  #listen(host: string, port: number): TCPSocketListener<unknown> {
    const { tls } = this.self;
    return listen<InboundConnection | undefined>({
      hostname: host,
      port,
      tls: tls && { ...tls, requestCert: true, ...verification },
      onHandshakeTooLarge: ({ remoteAddress: from }) =>
        this.logRejection({
          from,
          reason: "TLS handshake too large",
          remedy: "allow only nodes to reach this port, or use a smaller certificate chain",
        }),
      socket: {
        handshake: (socket, success, error) => socket.data?.onTlsHandshake(success, error),
        open: (socket) => this.#accept(socket),
        data: (socket, chunk) => socket.data?.receive(new Uint8Array(chunk)),
        drain: (socket) => socket.data?.flush(),
        close: (socket) => socket.data?.onClosed(),
        error: (socket) => socket.data?.close(),
      },
    });
  }

  /**
   * Uses these credentials for new connections and keeps the existing ones. Bun cannot update a
   * listener's certificates, so a new listener briefly shares the port with the old one.
   */
  renew(credentials: PeerCredentials): void {
    if (this.#isClosed) return;
    const hasNewCertificates = !Bun.deepEquals(this.self.tls, credentials.tls);
    for (const each of [this, ...this.#channels]) each.self = { ...each.self, ...credentials };
    if (!hasNewCertificates) return;
    const old = this.#listener;
    this.#listener = this.#listen(old.hostname, old.port);
    old.stop(false);
  }

  /** Returns a transport with its own connections to the same peers, on the same port. */
  addChannel(channel: Channel, sink: PeerSink): PeerTransport {
    const { self, port, log, budget } = this;
    const transport = new PeerTransport(
      { self, channel, host: this.#listener.hostname, port, sink, log, budget },
      this,
    );
    this.#channels.push(transport);
    return transport;
  }

  ownerOf(channel: Channel | undefined): PeerTransport {
    return this.#channels.find((each) => each.channel === channel) ?? this;
  }

  get port(): number {
    return this.#listener.port;
  }

  /** From now on, the node accepts a member that has another `cluster.name`. */
  becomeMember(): void {
    const { name } = this.self;
    this.self = { ...this.self, name: name && { ...name, isJoining: false } };
  }

  /** Sets the cluster ID for future handshakes, and raises the feature level that peers must support. */
  join(cluster: string, level: number): void {
    const featureLevel = Math.max(level, this.self.featureLevel);
    this.self = { ...this.self, cluster, featureLevel };
    this.becomeMember();
    for (const channel of this.#channels) channel.join(cluster, featureLevel);
    // Until now, this node's handshakes accepted a member of any cluster.
    for (const [node, { peer }] of [...this.#inbound, ...this.#up])
      if (peer !== null && incompatibility(this.self, peer) !== null) this.reconnect(node);
  }

  /** Connects to new addresses and disconnects from those that are no longer listed. */
  setPeers(addresses: readonly PeerAddress[]): void {
    if (this.#isClosed) return;
    for (const channel of this.#channels) channel.setPeers(addresses);
    const targets = new Map<string, PeerAddress>();
    for (const each of addresses) {
      // A node that last registered as a single node has no peer address.
      if (each.host === "") continue;
      const key = `${each.host}:${each.port}`;
      if (each.node !== this.self.node && (targets.get(key)?.node ?? null) === null)
        targets.set(key, each);
    }
    for (const [key, outbound] of this.#outbound) {
      if (targets.has(key)) continue;
      this.#outbound.delete(key);
      outbound.remove();
    }
    for (const [key, address] of targets) {
      const outbound = this.#outbound.get(key);
      if (outbound !== undefined) outbound.expect(address.node);
      else {
        const created = new OutboundConnection(this, address);
        this.#outbound.set(key, created);
        created.connect();
      }
    }
  }

  /** The listed addresses that lead to this node. Those at which it expects a peer come last. */
  get ownAddresses(): readonly PeerAddress[] {
    return [...this.#outbound.values()]
      .flatMap(({ isSelf, isShared, address }) => (isSelf && !isShared ? address : []))
      .sort((a, b) => Number(a.node !== null) - Number(b.node !== null));
  }

  /** Returns the nodes at the bootstrap addresses, once each has led to a node of its own. */
  nodesAt(addresses: readonly Address[]): BootstrapServers {
    const nodes = new Map<NodeId, string>();
    let isComplete = true;
    for (const address of addresses) {
      const name = formatAddress(address);
      const outbound = this.#outbound.get(`${address.host}:${address.port}`);
      if (outbound?.isShared)
        return { kind: "ambiguous", reason: `${name} stands for several machines` };
      // Behind a load balancer, every node could reach itself and form a cluster of one.
      if (outbound?.isSelf && addresses.length === 1 && !isLocal(outbound.remoteAddress ?? ""))
        return {
          kind: "ambiguous",
          reason: `${name} is not on this machine, and may lead to other nodes too`,
        };
      const node = outbound?.isSelf ? this.self.node : (outbound?.lastNode ?? null);
      if (node === null) isComplete = false;
      else if ((nodes.get(node) ?? name) === name) nodes.set(node, name);
      else
        return {
          kind: "ambiguous",
          reason: `${nodes.get(node)} and ${name} both lead to node ${node}`,
        };
    }
    return isComplete ? { kind: "found", nodes: [...nodes.keys()] } : { kind: "unreachable" };
  }

  nodeConnectedAt(ip: string, port: number): NodeId | null {
    for (const [node, { remoteAddress, address }] of this.#up)
      if (remoteAddress === ip && address.port === port) return node;
    return null;
  }

  /** Whether the connections in both directions are up. */
  isConnected(node: NodeId): boolean {
    return this.#up.has(node) && this.#inbound.has(node);
  }

  /** Whether the peer's kernel has acknowledged bytes since the previous call. */
  pollHost(node: NodeId): boolean {
    return this.#up.get(node)?.pollHost() ?? false;
  }

  /** Reads what TCP has measured on each outbound connection. Empty except on Linux. */
  sampleConnections(): readonly ConnectionSample[] {
    return [...this.#up].flatMap(([peer, { socket }]) => {
      const statistics = socket && statisticsOf(descriptorOf(socket));
      return socket && statistics ? { peer, connection: socket, statistics } : [];
    });
  }

  /** Returns the peer's identity if the outbound connection is up. */
  identityOf(node: NodeId): Identity | null {
    return this.#up.get(node)?.peer ?? null;
  }

  /**
   * Simulates a network partition from exactly these nodes, for `pyralog dev`. Connections stay
   * open and are reestablished on healing, because TCP never loses frames within a connection.
   */
  isolate(nodes: ReadonlySet<NodeId>): void {
    const healed = [...this.#blocked].filter((node) => !nodes.has(node));
    this.#blocked = nodes;
    for (const channel of this.#channels) channel.isolate(nodes);
    for (const node of healed) this.reconnect(node);
  }

  /** Closes both connections with the peer. Each side then connects again. */
  reconnect(node: NodeId): void {
    this.#inbound.get(node)?.close();
    this.#up.get(node)?.reconnect();
  }

  deliver(from: NodeId, frame: Uint8Array): void {
    if (this.#blocked.has(from)) return;
    const payload = this.#needsChecksum ? stripChecksum(frame) : frame;
    if (payload !== null) return this.sink.onFrame(from, payload);
    this.log.warn("peer-checksum-mismatch", { from, channel: this.channel });
    this.reconnect(from);
  }

  /** TLS detects corruption, and so does the checksum in each message of the data channel. */
  get #needsChecksum(): boolean {
    return this.self.tls === null && this.channel !== "data";
  }

  #frameOf(parts: readonly Uint8Array[]): readonly Uint8Array[] {
    return this.#needsChecksum ? appendChecksum(parts) : parts;
  }

  /** Logs each reason at most once a second, because anyone can connect. */
  logRejection(fields: Readonly<Record<"from" | "reason" | "remedy", string>>): void {
    const now = performance.now();
    if (now < (this.#rejectionLoggedAt.get(fields.reason) ?? -Infinity) + 1000) return;
    this.#rejectionLoggedAt.set(fields.reason, now);
    this.log.warn("peer-rejected", fields);
  }

  /** Like `send` followed by `flush`, but on the connection that the peer opened. */
  reply(to: NodeId, frame: Uint8Array): boolean {
    return this.#blocked.has(to) || (this.#inbound.get(to)?.send(this.#frameOf([frame])) ?? false);
  }

  /** Copies the parts into one frame. Returns false if disconnected or the send buffer is full. */
  send(to: NodeId, parts: readonly Uint8Array[]): boolean {
    if (this.#blocked.has(to)) return true;
    const outbound = this.#up.get(to);
    if (outbound === undefined || !outbound.send(this.#frameOf(parts))) return false;
    if (!outbound.isDirty) {
      outbound.isDirty = true;
      this.#dirty.push(outbound);
    }
    return true;
  }

  /** False if the peer is connected, and its send buffer has no room for a frame of this size. */
  hasRoom(to: NodeId, bytes: number): boolean {
    return this.#up.get(to)?.outbox.hasRoom(bytes) ?? true;
  }

  sentBytes(node: NodeId): number {
    return this.#up.get(node)?.outbox.acceptedBytes ?? 0;
  }

  /** Counts on the connection that carries the responses to this node's messages. */
  receivedBytes(node: NodeId): number {
    if (this.#blocked.has(node)) return 0;
    return (this.channel === "request" ? this.#up : this.#inbound).get(node)?.receivedBytes ?? 0;
  }

  deliveryTo(node: NodeId): Delivery | null {
    const inbound = this.channel === "request" ? undefined : this.#inbound.get(node);
    return this.#up.get(node)?.delivery(inbound?.socket ?? null) ?? null;
  }

  /** Writes the queued frames, with one write per peer. */
  flush(): void {
    if (this.#dirty.length === 0) return;
    const dirtyConnections = this.#dirty;
    this.#dirty = [];
    for (const outbound of dirtyConnections) outbound.flush();
  }

  close(): void {
    this.#isClosed = true;
    for (const channel of this.#channels) channel.close();
    this.#listener.stop(true);
    for (const outbound of this.#outbound.values()) outbound.remove();
    for (const inbound of [...this.#unauthenticated.keys(), ...this.#inbound.values()])
      inbound.close();
    this.#outbound.clear();
  }

  #accept(socket: InboundSocket): void {
    const inbound = new InboundConnection(this, socket);
    socket.data = inbound;
    // A connection that was reset in the backlog has no address.
    const address = unmapAddress(socket.remoteAddress ?? "");
    const slot = this.#handshakes.claim(address, () => inbound.close());
    this.#unauthenticated.set(inbound, slot);
    slot.resize(1);
  }

  #endHandshake(inbound: InboundConnection): void {
    this.#unauthenticated.get(inbound)?.resize(0);
    this.#unauthenticated.delete(inbound);
  }

  addOutbound(outbound: OutboundConnection, node: NodeId): boolean {
    const older = this.#up.get(node);
    if (older !== undefined && older.peer?.disk !== outbound.peer?.disk) return false;
    this.#up.set(node, outbound);
    if (older !== undefined) {
      // It leads to another address of the peer, which has closed it in favor of the new one.
      older.reconnect();
      this.sink.onDisconnect?.(node, "closed");
    }
    this.sink.onConnect?.(node);
    return true;
  }

  onNewAddress(node: NodeId): void {
    for (const each of this.#outbound.values()) if (each.lastNode === node) each.isVerified = false;
  }

  removeOutbound(outbound: OutboundConnection, node: NodeId, reason: DisconnectReason): void {
    if (this.#up.get(node) !== outbound) return;
    this.#up.delete(node);
    this.sink.onDisconnect?.(node, reason);
    // Another address that resolves to the same node may still work.
    for (const each of this.#outbound.values())
      if (each !== outbound && each.isFor(node)) each.connectNow();
  }

  /**
   * Reports the node only when all its addresses refuse: a node that moved refuses at its old
   * address while it is alive at the new one.
   */
  reportRefused(node: NodeId): void {
    for (const outbound of this.#outbound.values())
      if (outbound.isFor(node) && !outbound.isRejected) return;
    this.sink.onDisconnect?.(node, "refused");
  }

  /**
   * The connected node wins, or two nodes with one ID would keep evicting each other. A replacement
   * is accepted once the old connection has timed out.
   */
  isNodeIdInUse({ node, disk }: Identity): boolean {
    const identities = [this.#inbound.get(node)?.peer, this.#up.get(node)?.peer];
    return identities.some((peer) => (peer?.disk ?? disk) !== disk);
  }

  /** Replaces any older connection from the same node, which must be stale. */
  addInbound(inbound: InboundConnection, node: NodeId): void {
    this.#endHandshake(inbound);
    this.#inbound.get(node)?.close();
    this.#inbound.set(node, inbound);
    // The node is alive, so skip the reconnect backoff.
    for (const outbound of this.#outbound.values()) if (outbound.isFor(node)) outbound.connectNow();
  }

  removeInbound(inbound: InboundConnection): void {
    this.#endHandshake(inbound);
    const node = inbound.peer?.node;
    if (node === undefined || this.#inbound.get(node) !== inbound) return;
    this.#inbound.delete(node);
    this.sink.onInboundClosed?.(node);
  }
}
