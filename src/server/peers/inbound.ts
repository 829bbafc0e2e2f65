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
  type Identity,
  refuse,
  type Refused,
  remedies,
  type Step,
} from "./handshake.ts";
import { keepAlive } from "./keep_alive.ts";

export type GuestSocket = Socket<Guest | undefined>;

export interface GuestOwner extends Company {
  /** Another disk has this node id, and its node is connected. */
  isTaken(peer: Identity): boolean;
  /** It has proved whose it is. */
  met(guest: Guest, node: NodeId): void;
  left(guest: Guest): void;
}

export class Guest implements FrameSink {
  readonly #peers: GuestOwner;
  readonly #socket: GuestSocket;
  readonly #handshake: Accepting;
  #cutter: FrameCutter;
  #deadline: Timer | null;
  #closed = false;
  peer: Identity | null = null;
  /** Nobody hears it. */
  isMuted = false;

  constructor(peers: GuestOwner, socket: GuestSocket) {
    this.#peers = peers;
    this.#socket = socket;
    this.#handshake = new Accepting(peers.self, peers.self.secret ?? "", peers.channel);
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
    this.#peers.sink.idle();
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
    if (this.isMuted) return;
    if (this.peer !== null) return this.#peers.sink.frame(this.peer.node, frame);
    const step = this.#judge(frame);
    if (step.kind === "nonsense") return this.close();
    if (step.bytes !== null) this.#say(step.bytes);
    if (step.kind === "refused") this.#refuse(step.why);
    if (step.kind === "known") this.#know(step.peer);
  }

  #judge(frame: Uint8Array): Step {
    if (!trusted(this.#peers.self, this.#socket.remoteAddress)) return refuse("secret");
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

  #say(message: Uint8Array): void {
    const frame = new Uint8Array(4 + message.byteLength);
    new DataView(frame.buffer).setUint32(0, message.byteLength);
    frame.set(message, 4);
    if (this.#socket.write(frame) !== frame.byteLength) this.close();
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
