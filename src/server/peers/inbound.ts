// A connection that a peer opened to this node. After the handshake, this node writes to it only to
// respond on the request channel.

import type { Socket } from "bun";
import type { NodeId } from "../../base/ids.ts";
import { peerFrameBytesMax, peerHandshakeMs, peerHelloBytesMax } from "../../base/limits.ts";
import { receiveFrom } from "../../storage/storage.ts";
import { descriptorOf } from "../kafka/descriptor.ts";
import { FrameCutter, type FrameSink } from "../kafka/frame_decoder.ts";
import { type Company, trusted } from "./contract.ts";
import {
  Accepting,
  type Channel,
  channelOf,
  type Identity,
  refuse,
  type Refused,
  remedies,
  type Step,
} from "./handshake.ts";
import { keepAlive } from "./keep_alive.ts";
import { Outbox } from "./outbox.ts";

export type GuestSocket = Socket<Guest | undefined>;

export interface GuestOwner extends Company {
  /** The transport that serves a channel on this listener; itself if there is none. */
  ownerOf(channel: Channel | undefined): GuestOwner;
  /** True if a connected peer with a different disk ID has this node ID. */
  isTaken(peer: Identity): boolean;
  /** Registers an authenticated connection. */
  met(connection: Guest, node: NodeId): void;
  left(connection: Guest): void;
}

export class Guest implements FrameSink {
  #transport: GuestOwner;
  readonly #socket: GuestSocket;
  #handshake: Accepting | null = null;
  readonly #outbox = new Outbox();
  #decoder: FrameCutter;
  #deadline: Timer | null;
  #closed = false;
  peer: Identity | null = null;

  constructor(transport: GuestOwner, socket: GuestSocket) {
    this.#transport = transport;
    this.#socket = socket;
    this.#decoder = new FrameCutter(this, transport.pool, peerHelloBytesMax);
    this.#deadline = setTimeout(() => this.close(), peerHandshakeMs);
    socket.setNoDelay(true);
  }

  received(chunk: Uint8Array): void {
    if (this.#closed) return;
    // Convert the Buffer, whose `slice` does not copy.
    this.#decoder.push(new Uint8Array(chunk.buffer, chunk.byteOffset, chunk.byteLength));
    if (this.peer === null) return;
    if (this.#decoder.partial) this.#decoder.pull(this.#read);
    this.#transport.sink.idle?.();
  }

  /** Reads from the socket directly into the decoder's buffer. */
  readonly #read = (target: Uint8Array, start: number, end: number): number =>
    this.#closed ? 0 : receiveFrom(descriptorOf(this.#socket), target.subarray(start, end));

  accepts(): boolean {
    return !this.#closed;
  }

  badLength(): void {
    this.close();
  }

  frame(bytes: Uint8Array, start: number, end: number): void {
    const frame = bytes.subarray(start, end);
    if (this.peer !== null) return this.#transport.deliver(this.peer.node, frame);
    const step = this.#authenticate(frame);
    if (step.kind === "malformed") return this.close();
    if (step.bytes !== null) this.send(step.bytes);
    if (step.kind === "rejected") this.#reject(step.reason);
    if (step.kind === "authenticated") this.#activate(step.peer);
  }

  #authenticate(frame: Uint8Array): Step {
    if (!trusted(this.#transport.self, this.#socket.remoteAddress)) return refuse("secret");
    if (this.#handshake === null) {
      this.#transport = this.#transport.ownerOf(channelOf(frame));
      const { self, channel } = this.#transport;
      this.#handshake = new Accepting(self, self.secret ?? "", channel);
    }
    const step = this.#handshake.take(frame);
    const isTaken = step.kind === "authenticated" && this.#transport.isTaken(step.peer);
    return isTaken ? refuse("node-id-in-use") : step;
  }

  #activate(peer: Identity): void {
    this.peer = peer;
    if (this.#deadline !== null) clearTimeout(this.#deadline);
    this.#deadline = null;
    // The peer sends nothing until it has the welcome, so the old decoder holds no bytes.
    this.#decoder = new FrameCutter(this, this.#transport.pool, peerFrameBytesMax);
    keepAlive(this.#socket);
    this.#transport.met(this, peer.node);
  }

  #reject(reason: Refused): void {
    // A node normally finds its own address among the bootstrap servers.
    const level = reason === "self" ? "debug" : "warn";
    const from = this.#socket.remoteAddress;
    this.#transport.log[level]("peer-rejected", { from, reason, remedy: remedies[reason] });
    this.close();
  }

  /** Returns false if the send buffer is full. */
  send(frame: Uint8Array): boolean {
    const isQueued = this.#outbox.put([frame], this.#socket);
    this.flush();
    return isQueued;
  }

  flush(): void {
    this.#outbox.flush(this.#socket);
  }

  close(): void {
    if (this.#closed) return;
    this.#socket.end();
    this.ended();
  }

  ended(): void {
    if (this.#closed) return;
    this.#closed = true;
    if (this.#deadline !== null) clearTimeout(this.#deadline);
    this.#decoder.release();
    this.#transport.left(this);
  }
}
