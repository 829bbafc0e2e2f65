// One thread's connections to other nodes, modeled on src/server/peers: one connection per
// direction, redialed with backoff. Messages to an unconnected peer are dropped.

import type { NodeId } from "../../../src/base/ids.ts";
import type { Delivery, LinkMeter } from "../../../src/base/link_progress.ts";
import type { Link, Pipe } from "../network.ts";
import type { EventLoop } from "./event_loop.ts";
import type { SimNode } from "./node.ts";

export type Channel = "control" | "data";

/** Each channel has its own network address, so that it can be partitioned separately. */
export function addressOf(node: number, channel: Channel): number {
  return channel === "control" ? node : -node;
}

interface PeerHandler {
  readonly loop: EventLoop;
  onMessage(from: NodeId, bytes: Uint8Array): void;
  onConnect?(peer: SimNode): void;
  /** `isRejected`: the machine is reachable, but no process is listening. */
  onDisconnect?(peer: NodeId, isRejected: boolean): void;
  onInboundClosed?(peer: NodeId): void;
}

interface Connection {
  readonly pipe: Pipe;
  readonly other: Transport;
  sentBytes: number;
  arrivedBytes: number;
  /** The arrived bytes whose TCP acknowledgment has returned. */
  deliveredBytes: number;
}

export class Transport implements LinkMeter {
  readonly #node: SimNode;
  readonly #channel: Channel;
  readonly #handler: PeerHandler;
  /** Outbound connections. Null while dialing. */
  readonly #peers = new Map<NodeId, Connection | null>();
  readonly #receivedBytes = new Map<NodeId, number>();
  readonly #overtakeCounts = new Map<NodeId, number>();
  /** The peers whose machines have acknowledged bytes since `pollHost`. */
  readonly #acknowledged = new Set<NodeId>();

  constructor(node: SimNode, channel: Channel, handler: PeerHandler) {
    this.#node = node;
    this.#channel = channel;
    this.#handler = handler;
  }

  isConnected(peer: NodeId): boolean {
    return Boolean(this.#peers.get(peer));
  }

  /** The connection leads to an earlier process of the peer, and this side has yet to notice. */
  isStale(peer: NodeId): boolean {
    const current = this.#node.cluster.node(peer).process?.[this.#channel].transport;
    return current !== undefined && (this.#peers.get(peer)?.other ?? current) !== current;
  }

  /** Keeps a connection to the peer from now on. */
  addPeer(peer: NodeId): void {
    if (peer !== this.#node.id && !this.#peers.has(peer)) this.#dial(peer, 0, false);
  }

  #canReach(peer: NodeId): boolean {
    const { cluster, id } = this.#node;
    const local = addressOf(id, this.#channel);
    const other = addressOf(peer, this.#channel);
    const isBlocked =
      cluster.network.isBlocked(local, other) || cluster.network.isBlocked(other, local);
    return !isBlocked && cluster.nodes[peer - 1]?.hasPower === true;
  }

  #dial(peer: NodeId, backoffMs: number, wasRefused: boolean): void {
    const { cluster, id } = this.#node;
    const retryMs = Math.min(100, 2 * backoffMs + 20);
    this.#peers.set(peer, null);
    this.#handler.loop.schedule(
      backoffMs + this.#roundTripMs(peer) + cluster.options.latency.network(),
      () => {
        if (!this.#canReach(peer)) return this.#dial(peer, retryMs, wasRefused);
        const other = cluster.node(peer).process?.[this.#channel].transport;
        if (other === undefined) {
          if (!wasRefused) this.#handler.onDisconnect?.(peer, true);
          return this.#dial(peer, retryMs, true);
        }
        const pipe = cluster.network.openPipe(
          addressOf(id, this.#channel),
          addressOf(peer, this.#channel),
          {
            onBytes: (count) => this.#onArrival(peer, connection, count),
            onOvertake: () => this.#onOvertake(peer, connection),
          },
        );
        const connection = { pipe, other, sentBytes: 0, arrivedBytes: 0, deliveredBytes: 0 };
        this.#peers.set(peer, connection);
        this.#handler.onConnect?.(cluster.node(peer));
      },
    );
  }

  #linkOf(from: NodeId, to: NodeId): Link {
    const { network } = this.#node.cluster;
    return network.linkOf(addressOf(from, this.#channel), addressOf(to, this.#channel));
  }

  #roundTripMs(peer: NodeId): number {
    return this.#linkOf(this.#node.id, peer).delayMs + this.#linkOf(peer, this.#node.id).delayMs;
  }

  /** The peer's kernel acknowledges the bytes, even if its process is paused. */
  #onArrival(peer: NodeId, connection: Connection, count: number): void {
    const { id, cluster } = this.#node;
    const { other } = connection;
    other.#receivedBytes.set(id, other.receivedBytes(id) + count);
    connection.arrivedBytes += count;
    if (other.#handler.loop.isStopped || !this.#canReach(peer)) return;
    const { arrivedBytes } = connection;
    const acknowledge = (): void => {
      connection.deliveredBytes = Math.max(connection.deliveredBytes, arrivedBytes);
      this.#acknowledged.add(peer);
    };
    const { delayMs } = this.#linkOf(peer, id);
    if (delayMs === 0) acknowledge();
    else cluster.clock.schedule(delayMs, acknowledge);
  }

  /** The receiver's kernel knows at once, and the sender's from a selective acknowledgment. */
  #onOvertake(peer: NodeId, { other }: Connection): void {
    const { id, cluster } = this.#node;
    other.#countOvertake(id);
    if (this.#canReach(peer))
      cluster.clock.schedule(this.#linkOf(peer, id).delayMs, () => this.#countOvertake(peer));
  }

  #countOvertake(peer: NodeId): void {
    this.#overtakeCounts.set(peer, (this.#overtakeCounts.get(peer) ?? 0) + 1);
  }

  sentBytes(peer: NodeId): number {
    return this.#peers.get(peer)?.sentBytes ?? 0;
  }

  receivedBytes(peer: NodeId): number {
    return this.#receivedBytes.get(peer) ?? 0;
  }

  deliveryTo(peer: NodeId): Delivery | null {
    const connection = this.#peers.get(peer);
    if (!connection) return null;
    return {
      deliveredBytes: connection.deliveredBytes,
      roundTripMs: this.#roundTripMs(peer),
      overtakeCount: this.#overtakeCounts.get(peer) ?? 0,
      isFull: this.#linkOf(this.#node.id, peer).isFull === true,
    };
  }

  /** Takes ownership of `bytes`. */
  send(to: NodeId, bytes: Uint8Array): void {
    const connection = this.#peers.get(to);
    if (!connection) return;
    const { other, pipe } = connection;
    this.#node.countSent(this.#channel, bytes);
    connection.sentBytes += bytes.byteLength;
    const receive = (): void => {
      other.#node.countReceived(this.#channel, bytes);
      other.#handler.onMessage(this.#node.id, bytes);
    };
    pipe.send(() => other.#handler.loop.run(receive), bytes.byteLength);
  }

  pollHost(peer: NodeId): boolean {
    return this.#acknowledged.delete(peer);
  }

  /** Breaks the connection, which loses its in-flight messages, and redials. */
  reset(peer: NodeId): void {
    this.#handler.loop.run(() => {
      const connection = this.#peers.get(peer);
      if (!connection) return;
      connection.pipe.close();
      const receiver = connection.other.#handler;
      receiver.loop.schedule(0, () => receiver.onInboundClosed?.(this.#node.id));
      this.#dial(peer, 0, false);
      this.#handler.onDisconnect?.(peer, false);
    });
  }

  /** The peer's process has exited. This side notices once the peer's machine can send a reset. */
  onPeerExit(peer: NodeId): void {
    const connection = this.#peers.get(peer);
    const probe = (): void => {
      if (this.#peers.get(peer) !== connection) return;
      if (this.#canReach(peer)) this.reset(peer);
      else this.#handler.loop.schedule(50, probe);
    };
    if (connection)
      this.#handler.loop.schedule(this.#node.cluster.options.latency.network(), probe);
  }

  close(): void {
    for (const connection of this.#peers.values()) connection?.pipe.close();
  }
}
