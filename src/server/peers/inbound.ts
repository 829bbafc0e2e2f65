// A connection that a peer opened to this node. After the handshake, this node writes to it only to
// respond on the request channel.

import type { Socket } from "bun";
import type { NodeId } from "../../base/ids.ts";
import { peerFrameBytesMax, peerHandshakeMs, peerHelloBytesMax } from "../../limits/limits.ts";
import { receiveFrom } from "../../storage/storage.ts";
import { closeSocket } from "../runtime/close_socket.ts";
import { descriptorOf } from "../runtime/descriptor.ts";
import { FrameDecoder, type FrameSink } from "../sockets/frame_decoder.ts";
import { handshakeKeys, type TransportShared, isTrusted, tlsRemedy } from "./contract.ts";
import {
  ServerHandshake,
  type Channel,
  channelOf,
  type Identity,
  reject,
  type RejectionReason,
  remedies,
  type HandshakeStep,
} from "./handshake.ts";
import { keepAlive } from "./keep_alive.ts";
import { Outbox } from "./outbox.ts";

export type InboundSocket = Socket<InboundConnection | undefined>;

export interface InboundOwner extends TransportShared {
  /** The transport that serves a channel on this listener; itself if there is none. */
  ownerOf(channel: Channel | undefined): InboundOwner;
  /** True if a connected peer with a different disk ID has this node ID. */
  isNodeIdInUse(peer: Identity): boolean;
  /** Registers an authenticated connection. */
  addInbound(connection: InboundConnection, node: NodeId): void;
  logRejection(fields: Readonly<Record<"from" | "reason" | "remedy", string>>): void;
  removeInbound(connection: InboundConnection): void;
}

export class InboundConnection implements FrameSink {
  #transport: InboundOwner;
  readonly #socket: InboundSocket;
  #handshake: ServerHandshake | null = null;
  readonly #outbox: Outbox;
  #decoder: FrameDecoder;
  #deadline: Timer | null;
  #closed = false;
  peer: Identity | null = null;
  receivedBytes = 0;

  constructor(transport: InboundOwner, socket: InboundSocket) {
    this.#transport = transport;
    this.#socket = socket;
    this.#outbox = new Outbox(
      transport,
      `responses to ${socket.remoteAddress}:${socket.remotePort}`,
    );
    this.#decoder = new FrameDecoder(this, transport.pool, peerHelloBytesMax);
    this.#deadline = setTimeout(() => this.close(), peerHandshakeMs);
    socket.setNoDelay(true);
  }

  /** Bun reports success even for an untrusted certificate, together with an error. */
  onTlsHandshake(success: boolean, error: Error | null): void {
    if (success && error === null && this.#socket.authorized) return;
    // A node that stops or abandons an attempt disconnects. One that distrusts this node logs that itself.
    if (error !== null && "code" in error && error.code === "ECONNRESET") return this.close();
    const reason = error?.message ?? "the TLS handshake failed";
    const from = this.#socket.remoteAddress;
    this.#transport.logRejection({ from, reason, remedy: tlsRemedy });
    this.close();
  }

  receive(chunk: Uint8Array): void {
    if (this.#closed) return;
    this.receivedBytes += chunk.byteLength;
    this.#decoder.push(chunk);
    if (this.peer === null) return;
    if (this.#transport.self.tls === null) this.#decoder.pull(this.#read);
    this.#transport.sink.onIdle?.();
  }

  get socket(): Socket<unknown> {
    return this.#socket;
  }

  /** Reads from the socket directly into the decoder's buffer. */
  readonly #read = (target: Uint8Array, start: number, end: number): number => {
    if (this.#closed) return 0;
    const count = receiveFrom(descriptorOf(this.#socket), target.subarray(start, end));
    this.receivedBytes += count;
    return count;
  };

  admit(): boolean {
    return !this.#closed;
  }

  onInvalidLength(): void {
    this.close();
  }

  onFrame(bytes: Uint8Array, start: number, end: number): void {
    const frame = bytes.subarray(start, end);
    if (this.peer !== null) return this.#transport.deliver(this.peer.node, frame);
    const step = this.#authenticate(frame);
    if (step.kind === "malformed") return this.close();
    if (step.bytes !== null) this.send([step.bytes]);
    if (step.kind === "rejected") this.#reject(step.reason);
    if (step.kind === "authenticated") this.#activate(step.peer);
  }

  #authenticate(frame: Uint8Array): HandshakeStep {
    if (!isTrusted(this.#transport.self, this.#socket.remoteAddress)) return reject("secret");
    if (this.#handshake === null) {
      this.#transport = this.#transport.ownerOf(channelOf(frame));
      const { self, channel } = this.#transport;
      this.#handshake = new ServerHandshake(self, handshakeKeys(self, this.#socket), channel);
    }
    const step = this.#handshake.receive(frame);
    const isTaken = step.kind === "authenticated" && this.#transport.isNodeIdInUse(step.peer);
    return isTaken ? reject("node-id-in-use") : step;
  }

  #activate(peer: Identity): void {
    this.peer = peer;
    if (this.#deadline !== null) clearTimeout(this.#deadline);
    this.#deadline = null;
    // The peer sends nothing until it has the welcome, so the old decoder holds no bytes.
    this.#decoder = new FrameDecoder(this, this.#transport.pool, peerFrameBytesMax);
    keepAlive(this.#socket);
    this.#transport.addInbound(this, peer.node);
  }

  #reject(reason: RejectionReason): void {
    // A node normally finds its own address among the bootstrap servers.
    if (reason !== "self")
      this.#transport.logRejection({
        from: this.#socket.remoteAddress,
        reason,
        remedy: remedies[reason],
      });
    this.close();
  }

  /** Returns false if the send buffer is full. */
  send(parts: readonly Uint8Array[]): boolean {
    const isQueued = this.#outbox.put(parts, this.#socket);
    this.flush();
    return isQueued;
  }

  flush(): void {
    this.#outbox.flush(this.#socket);
  }

  close(): void {
    if (this.#closed) return;
    closeSocket(this.#socket, this.#transport.self.tls === null);
    this.onClosed();
  }

  onClosed(): void {
    if (this.#closed) return;
    this.#closed = true;
    if (this.#deadline !== null) clearTimeout(this.#deadline);
    this.#decoder.release();
    this.#outbox.clear();
    this.#transport.removeInbound(this);
  }
}
