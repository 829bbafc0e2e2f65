// Frames that wait for the socket of one peer, one behind the other in one buffer. It leaves by one
// write for everything since the last, and is bounded: what does not fit is not taken. A large part goes
// to the socket at once from where it lies; only what that does not take is copied.

import type { Socket } from "bun";
import { assert } from "../../base/assert.ts";
import { peerBacklogBytesMax, peerFrameBytesMax } from "../../base/limits.ts";
import { sendTo } from "../../storage/storage.ts";
import { descriptorOf } from "../kafka/descriptor.ts";

const bytesMin = 16 * 1024;
/** A larger buffer is given to the collector when it is empty. */
const keptBytesMax = 4 * 1024 * 1024;
/** Parts from here on do not wait for the flush. */
const sentAtOnceBytesMin = 64 * 1024;
const nothing = new Uint8Array(0);

export class Outbox {
  #bytes = new Uint8Array(bytesMin);
  #start = 0;
  #end = 0;

  get pending(): number {
    return this.#end - this.#start;
  }

  /** One frame: its length, then its parts. False: too much waits already. */
  put(parts: readonly Uint8Array[], socket: Socket<unknown> | null): boolean {
    let length = 0;
    for (const part of parts) length += part.byteLength;
    assert(length > 0, "frame must not be empty");
    // Forwarded requests and their responses have sizes that a client chooses.
    if (length > peerFrameBytesMax) return false;
    if (this.pending + 4 + length > peerBacklogBytesMax) return false;
    this.#reserve(4);
    const bytes = this.#bytes;
    bytes[this.#end] = length >>> 24;
    bytes[this.#end + 1] = length >>> 16;
    bytes[this.#end + 2] = length >>> 8;
    bytes[this.#end + 3] = length;
    this.#end += 4;
    for (const part of parts) {
      const isLarge = part.byteLength >= sentAtOnceBytesMin;
      const left = isLarge && socket !== null ? this.#sendNow(part, socket) : part;
      this.#reserve(left.byteLength);
      this.#bytes.set(left, this.#end);
      this.#end += left.byteLength;
    }
    return true;
  }

  /** Everything that waits and a part behind it; returns what the socket did not take of the part. */
  #sendNow(part: Uint8Array, socket: Socket<unknown>): Uint8Array {
    const before = this.#bytes.subarray(this.#start, this.#end);
    const taken = sendTo(descriptorOf(socket), before, part, nothing);
    this.#start += Math.min(taken, before.byteLength);
    return part.subarray(Math.max(0, taken - before.byteLength));
  }

  /** Hands to the socket what it takes. */
  flush(socket: Socket<unknown>): void {
    if (this.pending === 0) return;
    const taken = socket.write(this.#bytes, this.#start, this.pending);
    if (taken > 0) this.#start += taken;
    if (this.#start < this.#end) return;
    this.#start = 0;
    this.#end = 0;
    if (this.#bytes.byteLength > keptBytesMax) this.#bytes = new Uint8Array(bytesMin);
  }

  /** Moves what waits to the front while that is the smaller part, else to a larger buffer. */
  #reserve(wanted: number): void {
    if (this.#end + wanted <= this.#bytes.byteLength) return;
    const { pending } = this;
    const old = this.#bytes;
    if (pending + wanted > old.byteLength / 2) {
      let size = old.byteLength;
      while (size < 2 * (pending + wanted)) size *= 2;
      this.#bytes = new Uint8Array(size);
    }
    this.#bytes.set(old.subarray(this.#start, this.#end), 0);
    this.#start = 0;
    this.#end = pending;
  }
}
