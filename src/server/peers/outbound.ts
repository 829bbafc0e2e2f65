// A connection from this node to a peer. It reconnects immediately after a failure, then with
// exponential backoff. After the handshake it receives only responses on the request channel.
//
//   waiting -> [resolving] -> connecting -> handshaking -> up -> waiting ...        any -> removed
//
// Only the handshake identifies a node. A name can lead to any node for a while, including this one,
// so no result of an attempt is final (ADR 320).

import { connect as connectTcp, isIP } from "node:net";
import type { Socket } from "bun";
import { formatAddress, unmapAddress } from "../../base/address.ts";
import { exponentialBackoffMs } from "../../base/backoff.ts";
import type { NodeId } from "../../base/ids.ts";
import type { Delivery } from "../../base/link_progress.ts";
import {
  ownAddressCheckMsMax,
  peerFrameBytesMax,
  peerHandshakeMs,
  peerHelloBytesMax,
  peerReconnectMsMax,
  peerReconnectMsMin,
} from "../../limits/limits.ts";
import { deliveryOf, statisticsOf } from "../../storage/storage.ts";
import { verification } from "../config/certificates.ts";
import { descriptorOf, hasFreeDescriptors } from "../runtime/descriptor.ts";
import { FrameDecoder, type FrameSink } from "../sockets/frame_decoder.ts";
import { Congestion } from "./congestion.ts";
import {
  type TransportShared,
  type DisconnectReason,
  type PeerAddress,
  handshakeKeys,
  isTrusted,
  tlsRemedy,
} from "./contract.ts";
import { ClientHandshake, type Identity, type RejectionReason, remedies } from "./handshake.ts";
import { lookUp, otherMachinesOf } from "./host_names.ts";
import { keepAlive } from "./keep_alive.ts";
import { Outbox } from "./outbox.ts";

type OutboundSocket = Socket<Attempt>;

/**
 * The listener of a process that is exiting can still accept an attempt, and then resets it. Only a
 * refused attempt shows that the process is gone, and a failover waits for that.
 */
const redialsMax = 3;

/** The doublings after which the backoff has reached `peerReconnectMsMax`. */
const slowDoublings = Math.ceil(Math.log2(peerReconnectMsMax / peerReconnectMsMin));

/** One connection attempt. Socket events from an earlier attempt are ignored. */
interface Attempt {
  /** Null until TCP and TLS are established. */
  handshake: ClientHandshake | null;
  decoder: FrameDecoder;
}

export interface OutboundOwner extends TransportShared {
  /** Registers an authenticated connection. Returns false if another disk is connected with its ID. */
  addOutbound(connection: OutboundConnection, node: NodeId): boolean;
  identityOf(node: NodeId): Identity | null;
  /** The node has authenticated at an address at which it was not seen before. */
  onNewAddress(node: NodeId): void;
  removeOutbound(connection: OutboundConnection, node: NodeId, reason: DisconnectReason): void;
  /** An address of the node refused the connection. */
  reportRefused(node: NodeId): void;
  /** The node with which a connection to this IP address and port is up. */
  nodeConnectedAt(ip: string, port: number): NodeId | null;
}

export class OutboundConnection implements FrameSink {
  readonly #transport: OutboundOwner;
  #address: PeerAddress;
  #state: "waiting" | "resolving" | "connecting" | "handshaking" | "up" | "removed" = "waiting";
  #attempt: Attempt | null = null;
  #socket: OutboundSocket | null = null;
  /** Calls of `Bun.connect` that have not settled, including those of abandoned attempts. */
  #pendingConnectCount = 0;
  readonly #probes = new Set<{ destroy(): void }>();
  /** The reconnect timer, the handshake timeout, or the next check of the name. */
  #timer: Timer | null = null;
  #backoffDoublings = 0;
  /** The IP address that the last TCP connection reached. */
  remoteAddress: string | null = null;
  /** The node that last authenticated at this address. */
  lastNode: NodeId | null = null;
  /** The last handshake was with this node itself. `lastNode` is then null. */
  isSelf = false;
  /** A bootstrap address whose name stands for this machine and others. */
  isShared = false;
  /** Cleared when `lastNode` appears at another address, because it may have moved there. */
  isVerified = false;
  #upSince = 0;
  /** The attempts that may still follow without a backoff. */
  #redialsLeft = 0;
  #ackedBytes = 0;
  #congestion = new Congestion();
  /** The last attempt failed with ECONNREFUSED. */
  isRejected = false;
  /** Errors already logged since the connection was last up. */
  readonly #loggedErrors = new Set<string>();
  readonly outbox: Outbox;
  /** Over all of its attempts. */
  receivedBytes = 0;
  isDirty = false;
  /** The peer's identity while the connection is up. */
  peer: Identity | null = null;

  constructor(transport: OutboundOwner, address: PeerAddress) {
    this.#transport = transport;
    this.#address = address;
    this.outbox = new Outbox(transport, `${transport.channel} to ${address.host}:${address.port}`);
  }

  get address(): PeerAddress {
    return this.#address;
  }

  get socket(): Socket<unknown> | null {
    return this.#socket;
  }

  expect(node: NodeId | null): void {
    const isNew = node !== this.#address.node;
    this.#address = { ...this.#address, node };
    if (isNew && this.#state === "waiting") this.connect();
    else if (isNew && this.#state === "up") this.#watchName();
  }

  isFor(node: NodeId): boolean {
    return this.#node === node;
  }

  /** The node last seen at this address, or else the expected node. */
  get #node(): NodeId | null {
    return this.lastNode ?? this.#address.node;
  }

  /**
   * Skips the backoff or abandons a hanging connect, because the peer is known to be alive. That
   * connect may use a stale DNS result. So may the new one, and it therefore gets a short timeout.
   */
  connectNow(): void {
    if (this.#state === "waiting" || this.#state === "connecting") this.connect(peerReconnectMsMax);
  }

  /** Whether this address leads to a node that is connected through another one. */
  get #isRedundant(): boolean {
    const { lastNode } = this;
    if (lastNode === null || !this.isVerified || (this.#address.node ?? lastNode) !== lastNode)
      return false;
    return this.#transport.identityOf(lastNode) !== null;
  }

  connect(limitMs = peerHandshakeMs): void {
    // The peer keeps only the newest connection, so two addresses would evict each other forever.
    if (this.#isRedundant) return this.#idle();
    this.#end();
    const attempt: Attempt = {
      handshake: null,
      decoder: new FrameDecoder(this, this.#transport.pool, peerHelloBytesMax),
    };
    this.#attempt = attempt;
    const { host } = this.#address;
    if (isIP(host) !== 0) return this.#dial(attempt, [host], limitMs);
    // The timeout starts after the lookup, which takes 5 s for each name server that is down.
    this.#setTimer(0, null);
    this.#state = "resolving";
    lookUp(host).then(
      (ips) => this.#attempt === attempt && this.#dial(attempt, this.#select(ips), limitMs),
      (error: unknown) => {
        if (this.#attempt !== attempt) return;
        this.#logOnce("peer-unreachable", codeOf(error));
        this.#fail("closed");
      },
    );
  }

  /** Returns the IP addresses of the name that are worth an attempt. */
  #select(ips: readonly string[]): readonly string[] {
    const { node, port } = this.#address;
    const others = node === null ? otherMachinesOf(ips) : [];
    this.isShared = others.length > 0;
    if (node === null) return this.isShared ? others : ips;
    // A second connection to another node would evict the one that works.
    return ips.filter((ip) => (this.#transport.nodeConnectedAt(ip, port) ?? node) === node);
  }

  #dial(attempt: Attempt, ips: readonly string[], limitMs: number): void {
    const [first] = ips;
    if (first === undefined) {
      this.#logOnce("peer-unreachable", "the name resolves to the address of another node");
      return this.#fail("closed");
    }
    this.#setTimer(limitMs, () => this.#fail("closed"));
    this.#state = "connecting";
    if (ips.length === 1 && this.#pendingConnectCount === 0) return this.#open(attempt, first);
    // `Bun.connect` cannot be canceled, and keeps its descriptor for the two minutes that the kernel
    // retries. So while one hangs, or to choose among addresses, probes that can be canceled go first.
    for (const ip of ips) {
      const probe = connectTcp({ host: ip, port: this.#address.port });
      this.#probes.add(probe);
      probe.on("error", () => {
        if (this.#probes.delete(probe) && this.#probes.size === 0) this.#open(attempt, first);
      });
      probe.on("connect", () => {
        if (this.#probes.has(probe)) this.#open(attempt, ip);
      });
    }
  }

  #endProbes(): void {
    for (const probe of this.#probes) probe.destroy();
    this.#probes.clear();
  }

  #open(attempt: Attempt, ip: string): void {
    this.#endProbes();
    const { self } = this.#transport;
    this.#pendingConnectCount += 1;
    const isCurrent = (): boolean => this.#attempt === attempt;
    const { host, port } = this.#address;
    Bun.connect<Attempt>({
      hostname: ip,
      port,
      data: attempt,
      ...(self.tls !== null && {
        tls: { ...self.tls, serverName: host, ...verification },
      }),
      socket: {
        open: (socket) => (isCurrent() ? this.#onOpen(socket, attempt) : void socket.end()),
        handshake: (socket, success, error) => {
          if (!isCurrent()) return;
          if (success && error === null && socket.authorized)
            return this.#startHandshake(socket, attempt);
          this.#logOnce("peer-tls-failed", error?.message ?? "the TLS handshake failed", tlsRemedy);
          this.#fail("closed");
        },
        data: (_, chunk) => {
          if (isCurrent()) this.#receive(chunk, attempt);
        },
        drain: (socket) => {
          if (isCurrent()) this.outbox.flush(socket);
        },
        close: (_, error) => {
          if (isCurrent()) this.#fail(error === undefined ? "closed" : "reset");
        },
        error: () => {
          if (isCurrent()) this.#fail("reset");
        },
      },
    }).then(
      () => (this.#pendingConnectCount -= 1),
      (error: unknown) => {
        this.#pendingConnectCount -= 1;
        if (isCurrent()) this.#handleConnectError(error);
      },
    );
  }

  #onOpen(socket: OutboundSocket, attempt: Attempt): void {
    this.#socket = socket;
    if (socket.remoteAddress) this.remoteAddress = unmapAddress(socket.remoteAddress);
    if (!isTrusted(this.#transport.self, socket.remoteAddress))
      return this.#handleRejection("secret");
    this.#state = "handshaking";
    socket.setNoDelay(true);
    if (this.#transport.self.tls === null) this.#startHandshake(socket, attempt);
  }

  #startHandshake(socket: OutboundSocket, attempt: Attempt): void {
    const { self, channel } = this.#transport;
    attempt.handshake = new ClientHandshake(self, handshakeKeys(self, socket), channel);
    this.#sendHandshake(attempt.handshake.hello);
  }

  #receive(chunk: Uint8Array, { decoder }: Attempt): void {
    this.receivedBytes += chunk.byteLength;
    decoder.push(new Uint8Array(chunk.buffer, chunk.byteOffset, chunk.byteLength));
  }

  admit(): boolean {
    return this.#state === "handshaking" || this.#state === "up";
  }

  onInvalidLength(): void {
    this.#logOnce(
      "peer-protocol-mismatch",
      "the address is not a Pyralog peer listener, or it requires TLS",
    );
    this.#fail("closed");
  }

  onFrame(bytes: Uint8Array, start: number, end: number): void {
    if (!this.#attempt?.handshake) return;
    if (this.peer !== null)
      return this.#transport.deliver(this.peer.node, bytes.subarray(start, end));
    const step = this.#attempt.handshake.receive(bytes.subarray(start, end));
    switch (step.kind) {
      case "send":
        return this.#sendHandshake(step.bytes);
      case "authenticated":
        this.#attempt.decoder = new FrameDecoder(this, this.#transport.pool, peerFrameBytesMax);
        return this.#activate(step.peer);
      case "rejected":
        return this.#handleRejection(step.reason);
      case "malformed":
        return this.onInvalidLength();
    }
  }

  #activate(peer: Identity): void {
    const { node } = this.#address;
    // Keep the connection: nodes that swapped addresses still need to elect a controller.
    if (node !== null && node !== peer.node)
      this.#logOnce("peer-id-mismatch", `expected node ${node}, found node ${peer.node}`);
    this.peer = peer;
    this.#state = "up";
    if (this.lastNode !== peer.node) this.#transport.onNewAddress(peer.node);
    this.lastNode = peer.node;
    this.isVerified = true;
    this.isSelf = false;
    this.#upSince = performance.now();
    this.#congestion = new Congestion();
    this.#redialsLeft = 0;
    this.isRejected = false;
    this.#watchName();
    this.#backoffDoublings = 0;
    if (this.#socket !== null) keepAlive(this.#socket);
    this.#loggedErrors.clear();
    if (this.#transport.addOutbound(this, peer.node)) return;
    this.#idle();
  }

  /** Waits until the connection to the node's other address fails. */
  #idle(): void {
    this.#end();
    this.#state = "waiting";
    this.#watchName();
  }

  /** Whether the name has led to another node than expected, or a bootstrap still depends on it. */
  get #isNameInDoubt(): boolean {
    const { node, host } = this.#address;
    if (isIP(host) !== 0) return false;
    return node === null ? this.#transport.self.cluster === null : node !== this.lastNode;
  }

  /** While the name is in doubt, looks it up again, and reconnects once it leads elsewhere. */
  #watchName(): void {
    const check = async (): Promise<void> => {
      const timer = this.#timer;
      // A failed lookup is no reason to give up a connection.
      const ips = await lookUp(this.#address.host).catch(() => null);
      if (this.#timer !== timer || !this.#isNameInDoubt) return;
      if (ips === null || ips.includes(this.remoteAddress ?? "")) return this.#watchName();
      this.lastNode = null;
      this.reconnect();
    };
    this.#setTimer(peerReconnectMsMax, this.#isNameInDoubt ? () => void check() : null);
  }

  /** One of the bootstrap addresses normally leads here, so that is checked less and less often. */
  #handleSelf(): void {
    if (this.#attempt?.handshake?.isRemote === true)
      this.#transport.sink.onSameDisk?.(this.#address);
    const isExpected = this.#address.node === null;
    if (!isExpected) this.#logOnce("peer-unreachable", remedies.self);
    this.isSelf = true;
    this.lastNode = null;
    this.#backoffDoublings = Math.max(this.#backoffDoublings, slowDoublings);
    this.#fail("closed", isExpected ? ownAddressCheckMsMax : peerReconnectMsMax);
  }

  #handleRejection(reason: RejectionReason): void {
    if (reason === "self") return this.#handleSelf();
    this.#logOnce("rejected-by-peer", reason, remedies[reason]);
    this.#backoffDoublings = slowDoublings;
    this.#fail("closed");
  }

  #handleConnectError(error: unknown): void {
    const code = codeOf(error);
    this.#logOnce("peer-unreachable", code);
    const node = this.#node;
    // Bun reports the same code if it could not create the socket, which says nothing about the peer.
    if (code === "ECONNREFUSED" && node !== null && !this.isRejected && hasFreeDescriptors(1)) {
      this.isRejected = true;
      this.#transport.reportRefused(node);
    }
    if (this.#state === "connecting") this.#fail("refused");
  }

  /** Tears down the attempt or connection and schedules the next attempt. */
  #fail(reason: DisconnectReason, backoffMsMax = peerReconnectMsMax): void {
    const wasUp = this.#state === "up";
    const node = this.peer?.node;
    this.#end();
    this.#state = "waiting";
    if (wasUp && node !== undefined) this.#transport.removeOutbound(this, node, reason);
    // The sink may have removed or reconnected this peer.
    if (this.#state !== "waiting") return;
    // Back off after a short-lived connection, or two nodes with one ID would evict each other
    // forever.
    if (wasUp && performance.now() - this.#upSince > peerReconnectMsMax)
      this.#redialsLeft = redialsMax;
    if (this.#redialsLeft > 0 && !this.isRejected) {
      this.#redialsLeft -= 1;
      return this.connect();
    }
    const backoffMs = exponentialBackoffMs(
      peerReconnectMsMin,
      this.#backoffDoublings,
      backoffMsMax,
    );
    this.#setTimer(backoffMs * (0.5 + Math.random()), () => this.connect());
    // Only attempts that lead to this node itself go beyond `peerReconnectMsMax`.
    this.#backoffDoublings =
      backoffMs === peerReconnectMsMax ? slowDoublings : this.#backoffDoublings + 1;
  }

  /** Closes the connection and connects again. */
  reconnect(): void {
    this.#fail("closed");
  }

  remove(): void {
    const node = this.peer?.node;
    this.#end();
    this.#state = "removed";
    this.#setTimer(0, null);
    if (node !== undefined) this.#transport.removeOutbound(this, node, "closed");
  }

  #end(): void {
    const socket = this.#socket;
    this.#attempt?.decoder.release();
    this.#attempt = null;
    this.#endProbes();
    this.#socket = null;
    this.peer = null;
    this.outbox.clear();
    socket?.end();
  }

  /** See `ControlOptions.pollHost`. */
  pollHost(): boolean {
    if (this.#socket === null) return false;
    const { ackedBytes, isWindowFull } = deliveryOf(descriptorOf(this.#socket));
    const hasAdvanced = ackedBytes !== this.#ackedBytes;
    this.#ackedBytes = ackedBytes;
    // A large metadata change fills the window of a busy node, whose kernel then has nothing to acknowledge.
    return hasAdvanced || isWindowFull;
  }

  /**
   * With TLS, the kernel's bytes are slightly more than those of the frames, so a frame counts as delivered
   * a moment late. Without `TCP_INFO`, it counts as delivered once the kernel has taken it. `inbound` is
   * the socket that carries the responses, if that is another one.
   */
  delivery(inbound: Socket<unknown> | null): Delivery {
    const statistics = this.#socket && statisticsOf(descriptorOf(this.#socket));
    const incoming = inbound && statisticsOf(descriptorOf(inbound));
    const { acceptedBytes, pending } = this.outbox;
    return {
      deliveredBytes: acceptedBytes - pending - (statistics?.unackedBytes ?? 0),
      roundTripMs: statistics?.roundTripMs ?? 0,
      overtakeCount: (statistics?.overtakingSegments ?? 0) + (incoming?.overtakingSegments ?? 0),
      isFull: statistics !== null && this.#congestion.observe(statistics, performance.now()),
    };
  }

  /** Returns false if the send buffer is full. */
  send(parts: readonly Uint8Array[]): boolean {
    return this.outbox.put(parts, this.#socket);
  }

  flush(): void {
    this.isDirty = false;
    if (this.#socket !== null) this.outbox.flush(this.#socket);
  }

  #sendHandshake(message: Uint8Array): void {
    this.send([message]);
    this.flush();
  }

  /** Logs each distinct error once per outage, not on every attempt. */
  #logOnce(event: string, reason: string, remedy = ""): void {
    if (this.#loggedErrors.has(event + reason)) return;
    this.#loggedErrors.add(event + reason);
    const { host, port } = this.#address;
    const fields = {
      peer: formatAddress({ host, port }),
      reason,
      ...(remedy === "" ? {} : { remedy }),
    };
    this.#transport.log[event === "peer-unreachable" ? "info" : "warn"](event, fields);
  }

  #setTimer(afterMs: number, then: (() => void) | null): void {
    if (this.#timer !== null) clearTimeout(this.#timer);
    this.#timer = then === null ? null : setTimeout(then, afterMs);
  }
}

function codeOf(error: unknown): string {
  return error instanceof Error && "code" in error ? String(error.code) : String(error);
}
