// A connection that another node has made to this one: it brings frames and gets none.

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
  /** Another disk has this node id, and its node is connected. */
  isTaken(peer: Identity): boolean;
  /** It has proved whose it is. */
  met(guest: Guest, node: NodeId): void;
  left(guest: Guest): void;
}

export class Guest implements FrameSink {
  #peers: GuestOwner;
  readonly #socket: GuestSocket;
  #handshake: Accepting | null = null;
  readonly #outbox = new Outbox();
  #cutter: FrameCutter;
  #deadline: Timer | null;
  #closed = false;
  peer: Identity | null = null;

  constructor(peers: GuestOwner, socket: GuestSocket) {
    this.#peers = peers;
    this.#socket = socket;
    this.#cutter = new FrameCutter(this, peers.pool, peerHelloBytesMax);
    this.#deadline = setTimeout(() => this.close(), peerHandshakeMs);
    socket.setNoDelay(true);
  }

  received(chunk: Uint8Array): void {
    if (this.#closed) return;
    // Plain from here on: `slice` of a Buffer would not copy.
    this.#cutter.push(new Uint8Array(chunk.buffer, chunk.byteOffset, chunk.byteLength));
    if (this.peer === null) return;
    if (this.#cutter.partial) this.#cutter.pull(this.#read);
    this.#peers.sink.idle?.();
  }

  /** For the cutter: into a buffer, what the socket has. */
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
    if (this.peer !== null) return this.#peers.deliver(this.peer.node, frame);
    const step = this.#judge(frame);
    if (step.kind === "nonsense") return this.close();
    if (step.bytes !== null) this.send(step.bytes);
    if (step.kind === "refused") this.#refuse(step.why);
    if (step.kind === "known") this.#know(step.peer);
  }

  #judge(frame: Uint8Array): Step {
    if (!trusted(this.#peers.self, this.#socket.remoteAddress)) return refuse("secret");
    if (this.#handshake === null) {
      this.#peers = this.#peers.ownerOf(channelOf(frame));
      const { self, channel } = this.#peers;
      this.#handshake = new Accepting(self, self.secret ?? "", channel);
    }
    const step = this.#handshake.take(frame);
    const isTaken = step.kind === "known" && this.#peers.isTaken(step.peer);
    return isTaken ? refuse("node-id-in-use") : step;
  }

  #know(peer: Identity): void {
    this.peer = peer;
    if (this.#deadline !== null) clearTimeout(this.#deadline);
    this.#deadline = null;
    // The other side has to hear its welcome before it sends anything, so nothing is in the old one.
    this.#cutter = new FrameCutter(this, this.#peers.pool, peerFrameBytesMax);
    keepAlive(this.#socket);
    this.#peers.met(this, peer.node);
  }

  #refuse(why: Refused): void {
    // A node that finds itself among the addresses that it was given is no news.
    const level = why === "self" ? "debug" : "warn";
    const from = this.#socket.remoteAddress;
    this.#peers.log[level]("peer-refused", { from, because: why, remedy: remedies[why] });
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
    this.#cutter.release();
    this.#peers.left(this);
  }
}
