// The bounded send buffer of one peer connection. Small frames are coalesced into one write per
// flush. A large frame is written directly from its parts, and only the unsent rest is copied.
//
// One frame at a time, the *overdraft*, may exceed the connection's share of the budget. It takes no
// room from the frames after it, or one large batch would get those of all other clients dropped.

import type { Socket } from "bun";
import { assert } from "../../base/assert.ts";
import {
  peerBacklogBytesMax,
  peerFrameBytesMax,
  peerSmallFrameBytesMax,
} from "../../limits/limits.ts";
import { sendTo } from "../../storage/storage.ts";
import type { Budget } from "../../limits/budget.ts";
import type { TransportShared } from "./contract.ts";
import { descriptorOf } from "../runtime/descriptor.ts";

const bytesMin = 16 * 1024;
/** An empty buffer is not charged. It is kept up to 1/16 of the budget, within this range. */
const retainedBytes = { min: 256 * 1024, max: 4 * 1024 * 1024 };
/** Frames of at least this size are written without waiting for the flush. */
const directWriteBytesMin = 32 * 1024;
/** A connection may always queue this much. */
const unchargedBytesMax = 256 * 1024;
/** For small frames, once batches have filled the allowance. */
const reserveBytes = 256 * 1024;
const empty = new Uint8Array(0);

export class Outbox {
  /** Allocated at the first frame, because anyone can open a connection. */
  #bytes = empty;
  /** The last large buffer, which serves the next burst unless it has been collected. */
  #spare: WeakRef<Uint8Array<ArrayBuffer>> | null = null;
  #start = 0;
  #end = 0;
  /** The bytes of all frames that it has accepted, including those that `clear` has discarded. */
  acceptedBytes = 0;
  readonly #isPlaintext: boolean;
  readonly #budget: Budget | undefined;
  readonly #owner: string;
  readonly #retainedBytesMax: number;
  #chargedBytes = 0;
  /** The size of the last overdraft, what was queued after it, and how much of that used the reserve. */
  #overdraft = { bytes: 0, laterBytes: 0, reserveUsedBytes: 0 };

  /** `owner` names the connection in the budget. */
  constructor({ self, budget }: Pick<TransportShared, "self" | "budget">, owner: string) {
    // A TLS socket must not be written through its file descriptor.
    this.#isPlaintext = self.tls === null;
    this.#budget = budget;
    this.#owner = owner;
    const { min, max } = retainedBytes;
    this.#retainedBytesMax = Math.min(max, Math.max(min, (budget?.capacity ?? 0) / 16));
  }

  get pending(): number {
    return this.#end - this.#start;
  }

  /** Ignores the reserve, so that a sender that can wait leaves it to those that cannot. */
  hasRoom(length: number): boolean {
    if (this.pending + 4 + length > peerBacklogBytesMax) return false;
    return this.#canOverdraw || this.#fitsShare(length);
  }

  get #unsentOverdraftBytes(): number {
    const { bytes, laterBytes } = this.#overdraft;
    return Math.max(0, Math.min(bytes, this.pending - laterBytes));
  }

  get #canOverdraw(): boolean {
    return this.#chargedBytes === 0 || this.#unsentOverdraftBytes === 0;
  }

  #fitsShare(length: number): boolean {
    const excluded = this.#unsentOverdraftBytes;
    if (this.pending - excluded + length <= unchargedBytesMax) return true;
    return length <= (this.#budget?.roomFor(this.#owner, excluded) ?? Infinity);
  }

  /** Accounts for a frame that the caller is about to queue. Returns false if there is no room. */
  #admit(length: number): boolean {
    const bytes = 4 + length;
    if (this.pending + bytes > peerBacklogBytesMax) return false;
    const overdraft = this.#overdraft;
    if (!this.#fitsShare(length)) {
      if (this.#canOverdraw) {
        this.#overdraft = { bytes, laterBytes: 0, reserveUsedBytes: 0 };
        return true;
      }
      if (length > peerSmallFrameBytesMax || overdraft.reserveUsedBytes >= reserveBytes)
        return false;
      overdraft.reserveUsedBytes += bytes;
    }
    overdraft.laterBytes += bytes;
    return true;
  }

  /** Queues the parts as one length-prefixed frame. Returns false if the buffer is full. */
  put(parts: readonly Uint8Array[], socket: Socket<unknown> | null): boolean {
    let length = 0;
    for (const part of parts) length += part.byteLength;
    assert(length > 0, "frame must not be empty");
    // Forwarded requests and their responses have sizes that a client chooses.
    if (length > peerFrameBytesMax || !this.#admit(length)) return false;
    this.acceptedBytes += 4 + length;
    this.#reserve(4);
    const bytes = this.#bytes;
    bytes[this.#end] = length >>> 24;
    bytes[this.#end + 1] = length >>> 16;
    bytes[this.#end + 2] = length >>> 8;
    bytes[this.#end + 3] = length;
    this.#end += 4;
    const isLarge = socket !== null && length >= directWriteBytesMin;
    let sent = isLarge ? this.#sendNow(parts, socket) : 0;
    for (const part of parts) {
      const skipped = Math.min(sent, part.byteLength);
      sent -= skipped;
      if (skipped === part.byteLength) continue;
      const rest = skipped === 0 ? part : part.subarray(skipped);
      this.#reserve(rest.byteLength);
      this.#bytes.set(rest, this.#end);
      this.#end += rest.byteLength;
    }
    this.#updateCharge();
    return true;
  }

  /** Discards the queued frames after the connection has closed. */
  clear(): void {
    this.#start = 0;
    this.#end = 0;
    this.#bytes = empty;
    this.#updateCharge();
  }

  #updateCharge(): void {
    const bytes = this.pending > unchargedBytesMax ? this.pending : 0;
    this.#budget?.charge(this.#owner, bytes - this.#chargedBytes);
    this.#chargedBytes = bytes;
  }

  /** Writes the buffered bytes and then the parts. Returns how many bytes of the parts were sent. */
  #sendNow(parts: readonly Uint8Array[], socket: Socket<unknown>): number {
    if (this.#isPlaintext) {
      const { pending } = this;
      const buffered = this.#bytes.subarray(this.#start, this.#end);
      const written = sendTo(descriptorOf(socket), [buffered, ...parts]);
      if (written < pending) this.#start += written;
      else this.#start = this.#end = 0;
      return Math.max(0, written - pending);
    }
    // Each TLS write is a system call, so copying many parts is cheaper.
    if (parts.length > 2) return 0;
    this.flush(socket);
    let sent = 0;
    for (const part of this.pending > 0 ? [] : parts) {
      const written = Math.max(0, socket.write(part));
      sent += written;
      if (written < part.byteLength) break;
    }
    return sent;
  }

  /** Writes as much as the socket accepts. */
  flush(socket: Socket<unknown>): void {
    if (this.pending === 0) return;
    const written = socket.write(this.#bytes, this.#start, this.pending);
    if (written > 0) this.#start += written;
    this.#updateCharge();
    if (this.#start < this.#end) return;
    this.#start = 0;
    this.#end = 0;
    if (this.#bytes.byteLength <= this.#retainedBytesMax) return;
    this.#spare = new WeakRef(this.#bytes);
    this.#bytes = new Uint8Array(bytesMin);
  }

  /** Compacts the buffer if it would be at most half full, and grows it otherwise. */
  #reserve(count: number): void {
    if (this.#end + count <= this.#bytes.byteLength) return;
    const { pending } = this;
    const old = this.#bytes;
    if (pending + count > old.byteLength / 2) {
      let size = Math.max(bytesMin, old.byteLength);
      while (size < 2 * (pending + count)) size *= 2;
      const spare = this.#spare?.deref();
      this.#bytes = spare !== undefined && spare.byteLength >= size ? spare : new Uint8Array(size);
    }
    this.#bytes.set(old.subarray(this.#start, this.#end), 0);
    this.#start = 0;
    this.#end = pending;
  }
}
