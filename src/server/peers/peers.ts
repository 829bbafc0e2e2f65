// Connections between nodes, the same for the control thread and the data thread. Every node dials
// every other and sends on the connection that it made, so there are two for a pair, each for one
// direction, and nobody has to decide whose is kept. handshake.ts makes sure who speaks.
//
// A frame arrives whole or not at all, in the order in which it was sent, while a connection lasts;
// whoever needs more sends again. Nothing is queued for a peer that is not there, and what waits for
// one that is has a limit.

import type { TCPSocketListener } from "bun";
import type { NodeId } from "../../base/ids.ts";
import { peerStrangersMax } from "../../base/limits.ts";
import type { Log } from "../observability/log.ts";
import { AssemblyPool } from "../kafka/frame_decoder.ts";
import type { Loss, PeerAddress, PeerOptions, PeerSelf, PeerSink } from "./contract.ts";
import { Guest, type GuestOwner, type GuestSocket } from "./inbound.ts";
import type { Channel, Identity } from "./handshake.ts";
import { Link, type LinkOwner } from "./outbound.ts";

export type { Loss, PeerAddress, PeerOptions, PeerSelf, PeerSink } from "./contract.ts";

export class Peers implements LinkOwner, GuestOwner {
  readonly channel: Channel;
  readonly sink: PeerSink;
  readonly log: Log;
  readonly pool = new AssemblyPool();
  self: PeerSelf;
  /** Which of the addresses that it was given leads to this node itself. */
  ownAddress: PeerAddress | null = null;
  /** By address. */
  readonly #links = new Map<string, Link>();
  /** Those that are up. */
  readonly #up = new Map<NodeId, Link>();
  readonly #strangers: Set<Guest>;
  /** Further channels on the same listener. They follow this transport's peer list. */
  readonly #channels: Peers[] = [];
  readonly #guests = new Map<NodeId, Guest>();
  /** Nodes whose frames vanish in both directions. */
  #cut: ReadonlySet<NodeId> = new Set();
  #dirty: Link[] = [];
  #isClosed = false;
  readonly #listener: TCPSocketListener<Guest | undefined>;

  /** Throws what `Bun.listen` throws when the address cannot be had. */
  static listen(options: PeerOptions): Peers {
    return new Peers(options, null);
  }

  private constructor({ self, channel, host, port, sink, log }: PeerOptions, parent: Peers | null) {
    this.self = self;
    this.channel = channel;
    this.sink = sink;
    this.log = log;
    this.#strangers = parent === null ? new Set() : parent.#strangers;
    this.#listener = parent === null ? this.#listen(host, port) : parent.#listener;
  }

  #listen(host: string, port: number): TCPSocketListener<Guest | undefined> {
    return Bun.listen<Guest | undefined>({
      hostname: host,
      port,
      socket: {
        open: (socket) => this.#welcome(socket),
        data: (socket, chunk) => socket.data?.received(chunk),
        drain: (socket) => socket.data?.flush(),
        close: (socket) => socket.data?.ended(),
        error: (socket) => socket.data?.close(),
      },
    });
  }

  /** Returns a transport with its own connections to the same peers, on the same port. */
  addChannel(channel: Channel, sink: PeerSink): Peers {
    const { self, port, log } = this;
    const transport = new Peers(
      { self, channel, host: this.#listener.hostname, port, sink, log },
      this,
    );
    this.#channels.push(transport);
    return transport;
  }

  ownerOf(channel: Channel | undefined): Peers {
    return this.#channels.find((each) => each.channel === channel) ?? this;
  }

  get port(): number {
    return this.#listener.port;
  }

  /** From now on the node belongs to this cluster. */
  join(cluster: string, levelUsed: number): void {
    this.self = { ...this.self, cluster, levelUsed };
    for (const channel of this.#channels) channel.join(cluster, levelUsed);
  }

  /** Dials those that are new and forgets those that are not named any more. */
  know(addresses: readonly PeerAddress[]): void {
    if (this.#isClosed) return;
    for (const channel of this.#channels) channel.know(addresses);
    const wanted = new Map<string, PeerAddress>();
    for (const each of addresses) {
      const key = `${each.host}:${each.port}`;
      if (each.node !== this.self.node && !(wanted.get(key)?.node ?? null)) wanted.set(key, each);
    }
    for (const [key, link] of this.#links) {
      if (wanted.has(key)) continue;
      this.#links.delete(key);
      link.forget();
    }
    for (const [key, address] of wanted) {
      const link = this.#links.get(key);
      if (link !== undefined) link.expect(address.node);
      else {
        const made = new Link(this, address);
        this.#links.set(key, made);
        made.dial();
      }
    }
  }

  /** Who answers at these addresses, which it was told to dial; null while one has not. */
  answering(addresses: readonly Pick<PeerAddress, "host" | "port">[]): readonly NodeId[] | null {
    const nodes = new Set<NodeId>();
    for (const { host, port } of addresses) {
      const node = this.#links.get(`${host}:${port}`)?.lastNode ?? null;
      if (node === null) return null;
      nodes.add(node);
    }
    return [...nodes];
  }

  /** Who the peer is, while our connection to it is up. */
  identityOf(node: NodeId): Identity | null {
    return this.#up.get(node)?.peer ?? null;
  }

  /**
   * For trying: from now on there is silence between this node and these, as on a broken network, and
   * with all others there is none. Connections last, and are made anew with whoever is heard again: a
   * gap within one would be something that no network does.
   */
  cut(nodes: ReadonlySet<NodeId>): void {
    const healed = [...this.#cut].filter((node) => !nodes.has(node));
    this.#cut = nodes;
    for (const channel of this.#channels) channel.cut(nodes);
    for (const node of healed) this.reconnect(node);
  }

  /** Closes both connections with the peer. Each side then connects again. */
  reconnect(node: NodeId): void {
    this.#guests.get(node)?.close();
    this.#up.get(node)?.renew();
  }

  deliver(from: NodeId, frame: Uint8Array): void {
    if (!this.#cut.has(from)) this.sink.frame(from, frame);
  }

  /** Like `send` followed by `flush`, but on the connection that the peer opened. */
  reply(to: NodeId, frame: Uint8Array): boolean {
    return this.#cut.has(to) || (this.#guests.get(to)?.send(frame) ?? false);
  }

  /** One frame made of several parts, copied. False: not connected, or too much waits for it. */
  send(to: NodeId, parts: readonly Uint8Array[]): boolean {
    if (this.#cut.has(to)) return true;
    const link = this.#up.get(to);
    if (link === undefined || !link.send(parts)) return false;
    if (!link.dirty) {
      link.dirty = true;
      this.#dirty.push(link);
    }
    return true;
  }

  /** One write per peer for everything since the last. */
  flush(): void {
    if (this.#dirty.length === 0) return;
    const links = this.#dirty;
    this.#dirty = [];
    for (const link of links) link.flush();
  }

  close(): void {
    this.#isClosed = true;
    for (const channel of this.#channels) channel.close();
    this.#listener.stop(true);
    for (const link of this.#links.values()) link.forget();
    for (const guest of [...this.#strangers, ...this.#guests.values()]) guest.close();
    this.#links.clear();
  }

  #welcome(socket: GuestSocket): void {
    const oldest = this.#strangers.values().next();
    if (this.#strangers.size >= peerStrangersMax && !oldest.done) oldest.value.close();
    const guest = new Guest(this, socket);
    socket.data = guest;
    this.#strangers.add(guest);
  }

  /** A link has found out who answers; false: another one leads there already. */
  linked(link: Link, node: NodeId): boolean {
    if (this.#up.has(node)) return false;
    this.#up.set(node, link);
    this.sink.up?.(node);
    return true;
  }

  unlinked(link: Link, node: NodeId, why: Loss): void {
    if (this.#up.get(node) !== link) return;
    this.#up.delete(node);
    this.sink.down?.(node, why);
    // Another address that leads to the same node may still be good.
    for (const each of this.#links.values()) if (each !== link && each.leadsTo(node)) each.hurry();
  }

  /**
   * A process that has ended, as far as this can be told: but one that has moved is refused at its old
   * address while it lives at the new one.
   */
  refused(node: NodeId): void {
    for (const link of this.#links.values()) if (link.leadsTo(node) && !link.isRefused) return;
    this.sink.down?.(node, "refused");
  }

  answersItself(address: PeerAddress): void {
    this.ownAddress = address;
  }

  /**
   * Whoever is connected stays: a second node with its id would otherwise take its place again and
   * again. A disk that replaces a lost one gets in when the system has found the old connection dead.
   */
  isTaken({ node, disk }: Identity): boolean {
    const known = [this.#guests.get(node)?.peer, this.#up.get(node)?.peer];
    return known.some((peer) => (peer?.disk ?? disk) !== disk);
  }

  /** A connection that came in has proved whose it is. An older one of the same node is a ghost. */
  met(guest: Guest, node: NodeId): void {
    this.#strangers.delete(guest);
    this.#guests.get(node)?.close();
    this.#guests.set(node, guest);
    // It is alive, so there is no reason to wait before it is dialled again.
    for (const link of this.#links.values()) if (link.leadsTo(node)) link.hurry();
  }

  left(guest: Guest): void {
    this.#strangers.delete(guest);
    const node = guest.peer?.node;
    if (node === undefined || this.#guests.get(node) !== guest) return;
    this.#guests.delete(node);
    this.sink.inboundClosed?.(node);
  }
}
