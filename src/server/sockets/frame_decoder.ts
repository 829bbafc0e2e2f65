// Splits the chunks of one socket into length-prefixed frames. A frame within one chunk is a view
// of it, and a frame that spans chunks is assembled in a pooled buffer. Chunks are freed as soon as
// they are consumed, so a stream of large frames reuses the same memory. Leaving them to the
// garbage collector costs a page fault for every 4 KiB received.
//
// A frame that is too large to hold can be delivered in pieces instead, whose bounds the sink chooses.

import { freeBuffer } from "../../base/arrays.ts";
import { requestBytesMax } from "../../limits/limits.ts";

/** Buffers for frames that span chunks, shared by all connections of a listener. */
export class AssemblyPool {
  readonly #free: Uint8Array[] = [];
  readonly #bytesMax: number;
  #bytes = 0;

  /** Keeps unused buffers of up to an eighth of `budgetBytes`. */
  constructor(budgetBytes = Infinity) {
    this.#bytesMax = Math.min(pooledBytesMax, budgetBytes / 8);
  }

  /** Returns a buffer of at least `atLeast` bytes. Small buffers are allocated to size. */
  acquire(atLeast: number): Uint8Array {
    if (atLeast < pooledBytesMin) return new Uint8Array(atLeast);
    for (let i = this.#free.length - 1; i >= 0; i -= 1) {
      const buffer = this.#free[i];
      if (buffer === undefined || buffer.byteLength < atLeast) continue;
      if (buffer.byteLength > Math.max(4 * atLeast, roundedBytesMax)) continue;
      this.#free.splice(i, 1);
      this.#bytes -= buffer.byteLength;
      return buffer;
    }
    // Convert to a plain Uint8Array, because `slice` on a Buffer does not copy.
    return new Uint8Array(Buffer.allocUnsafeSlow(roundUp(atLeast)).buffer);
  }

  release(buffer: Uint8Array): void {
    if (buffer.byteLength < pooledBytesMin) return;
    if (this.#bytes + buffer.byteLength > this.#bytesMax || this.#free.length >= pooledBuffersMax)
      return freeBuffer(buffer);
    this.#free.push(buffer);
    this.#bytes += buffer.byteLength;
  }
}

const pooledBytesMax = 32 * 1024 * 1024;
const pooledBuffersMax = 64;
/** Smaller buffers are not pooled, because thousands of clients may each send one byte and wait. */
const pooledBytesMin = 64 * 1024;
/** The smallest frame that is read directly from the socket, and the most read in one event. */
const pulledFrameBytesMin = 128 * 1024;
const pulledBytesMax = 4 * 1024 * 1024;
/** A buffer is at most this large unless its frame needs it. Smaller ones are powers of two. */
const roundedBytesMax = 2 * 1024 * 1024;
/** What a piece has beyond the bytes that its sink needs. It is also the size of the first piece. */
export const pieceExtraBytes = pulledFrameBytesMin;
/** Initial size of an assembly buffer. */
const assemblyBytesMin = 64;

function roundUp(bytes: number): number {
  if (bytes > roundedBytesMax) return Math.ceil(bytes / roundedBytesMax) * roundedBytesMax;
  let size = pooledBytesMin;
  while (size < bytes) size *= 2;
  return size;
}

export interface FrameSink {
  /** Returning false keeps the frame buffered and pauses the decoder until `resume`. */
  admit(bytes: Uint8Array, start: number, end: number): boolean;
  /** One frame without its length prefix. The bytes are valid during the call only. */
  onFrame(bytes: Uint8Array, start: number, end: number): void;
  /**
   * Replaces `onFrame` for each piece of a frame above `wholeBytesMax`, after `admit`. `restBytes` of
   * the frame follow the piece. Returns null only if the sink has closed the connection.
   */
  onPiece?(bytes: Uint8Array, start: number, end: number, restBytes: number): NextPiece | null;
  /** The length prefix is invalid. The sink must close the connection. */
  onInvalidLength(length: number): void;
}

export interface NextPiece {
  /** The first position of this piece that the sink has not used. The next piece starts with it. */
  readonly end: number;
  /** More than the sink has left unused. */
  readonly neededBytes: number;
}

export class FrameDecoder {
  readonly #sink: FrameSink;
  readonly #pool: AssemblyPool;
  /** A change applies from the next frame on. */
  bytesMax: number;
  /** A larger frame goes to the sink's `onPiece`. */
  wholeBytesMax = Infinity;
  /** Bytes of a frame that spans chunks, its prefix included; null between frames. */
  #assembly: Uint8Array | null = null;
  #filled = 0;
  /** Size of that frame including its prefix, or 0 while the prefix is incomplete. */
  #frameBytes = 0;
  /** Null unless that frame is a piece. Otherwise the bytes after it, and its prefix is unused. */
  #restBytes: number | null = null;
  /** Chunks left unconsumed while paused. */
  #backlog: Uint8Array[] = [];
  #isPaused = false;
  /** A frame can close the connection, whose socket may then linger with this decoder. */
  #isReleased = false;

  constructor(sink: FrameSink, pool: AssemblyPool, bytesMax = requestBytesMax) {
    this.#sink = sink;
    this.#pool = pool;
    this.bytesMax = bytesMax;
  }

  get isPaused(): boolean {
    return this.#isPaused;
  }

  /** Whether the frame that is being assembled is a piece of a larger one. */
  get isSplitting(): boolean {
    return this.#restBytes !== null;
  }

  /** The announced size of the frame that is being assembled, or 0. */
  get partialFrameBytes(): number {
    return this.#frameBytes;
  }

  /** The byte at `index` after that frame's length, or undefined if it has not arrived. */
  peek(index: number): number | undefined {
    return 4 + index < this.#filled ? this.#assembly?.[4 + index] : undefined;
  }

  /** Memory of that frame. It grows with the received bytes, not with the announced size. */
  get assemblyBytes(): number {
    return this.#assembly?.byteLength ?? 0;
  }

  /** Memory of the chunks that wait while the decoder is paused. */
  get backlogBytes(): number {
    let bytes = 0;
    for (const { buffer } of this.#backlog) bytes += buffer.byteLength;
    return bytes;
  }

  /** Takes ownership of the chunk and its entire underlying buffer. */
  push(chunk: Uint8Array): void {
    if (this.#isPaused) {
      this.#backlog.push(chunk);
      return;
    }
    this.#consume(chunk);
  }

  resume(): void {
    this.#isPaused = false;
    if (this.#frameBytes > 0 && this.#filled === this.#frameBytes) this.#deliver();
    while (!this.#isPaused) {
      const next = this.#backlog.shift();
      if (next === undefined) return;
      this.#consume(next);
    }
  }

  /**
   * Once a large frame has started, reads directly from the socket into the assembly buffer. `read`
   * returns the bytes read, or 0 if there are none or the event loop must handle the socket. It stops
   * at a frame whose size `canReceive` rejects.
   */
  pull(
    read: (target: Uint8Array, start: number, end: number) => number,
    canReceive = (_frameBytes: number) => true,
  ): void {
    if (this.#frameBytes < pulledFrameBytesMin || !canReceive(this.#frameBytes)) return;
    let left = pulledBytesMax;
    while (!this.#isPaused && !this.#isReleased && left > 0) {
      const buffer = this.#assembly ?? this.#pool.acquire(pooledBytesMin);
      this.#assembly = buffer;
      const frameBytes = this.#frameBytes === 0 ? 4 : this.#frameBytes;
      if (this.#filled === buffer.byteLength) this.#grow(this.#filled + 1);
      const readBytes = read(
        this.#assembly,
        this.#filled,
        Math.min(frameBytes, this.#assembly.byteLength),
      );
      if (readBytes === 0) break;
      left -= readBytes;
      this.#filled += readBytes;
      if (this.#filled < frameBytes) continue;
      if (this.#frameBytes > 0) {
        this.#deliver();
        continue;
      }
      const length = lengthAt(this.#assembly, 0);
      if (length <= 0 || length > this.bytesMax) return this.#reject(length);
      this.#frameBytes = this.#plan(length);
      if (!canReceive(this.#frameBytes)) break;
    }
    this.#shrink();
  }

  /** Swaps a large buffer for a small one if little of the next frame has arrived. */
  #shrink(): void {
    const buffer = this.#assembly;
    if (buffer === null || this.#filled >= pulledFrameBytesMin || this.#isPaused) return;
    this.#assembly = null;
    if (this.#filled > 0) this.#begin(buffer.subarray(0, this.#filled), 0, this.#frameBytes);
    this.#pool.release(buffer);
  }

  release(): void {
    this.#isReleased = true;
    if (this.#assembly !== null) this.#pool.release(this.#assembly);
    this.#assembly = null;
    this.#backlog = [];
  }

  #consume(chunk: Uint8Array): void {
    let at = 0;
    while (!this.#isPaused && !this.#isReleased && at < chunk.byteLength)
      at = this.#assembly === null ? this.#consumeFrame(chunk, at) : this.#fill(chunk, at);
    if (at < chunk.byteLength && !this.#isReleased) this.#backlog.unshift(chunk.subarray(at));
    else freeBuffer(chunk);
  }

  /** Consumes the complete or partial frame at `at` and returns the position after it. */
  #consumeFrame(chunk: Uint8Array, at: number): number {
    const left = chunk.byteLength - at;
    const length = left < 4 ? 0 : lengthAt(chunk, at);
    if (left >= 4 && (length <= 0 || length > this.bytesMax)) {
      this.#reject(length);
      return chunk.byteLength;
    }
    if (length > this.wholeBytesMax) {
      this.#begin(chunk.subarray(at, at + 4), 0, this.#plan(length));
      return at + 4;
    }
    const end = at + 4 + length;
    if (left < 4 || end > chunk.byteLength) {
      this.#begin(chunk, at, left < 4 ? 0 : 4 + length);
      return chunk.byteLength;
    }
    if (!this.#sink.admit(chunk, at + 4, end)) {
      this.#isPaused = true;
      return at;
    }
    this.#sink.onFrame(chunk, at + 4, end);
    return end;
  }

  /** Returns the size to assemble for a frame of this length: all of it, or its first piece. */
  #plan(length: number): number {
    return length > this.wholeBytesMax ? this.#planPiece(0, length) : 4 + length;
  }

  #planPiece(neededBytes: number, leftBytes: number): number {
    const size = Math.min(neededBytes + pieceExtraBytes, leftBytes);
    this.#restBytes = leftBytes - size;
    return 4 + size;
  }

  #reject(length: number): void {
    this.#isPaused = true;
    this.#sink.onInvalidLength(length);
  }

  /** Buffers the start of a frame that continues in the next chunk. */
  #begin(chunk: Uint8Array, at: number, frameBytes: number): void {
    const available = chunk.byteLength - at;
    // A client may declare a large frame and send nothing, so the buffer grows as data arrives.
    const buffer = this.#pool.acquire(
      Math.min(Math.max(frameBytes, 4), Math.max(available * 2, assemblyBytesMin)),
    );
    buffer.set(chunk.subarray(at), 0);
    this.#assembly = buffer;
    this.#filled = available;
    this.#frameBytes = frameBytes;
  }

  /** Continues the frame being assembled. Returns the position after the consumed bytes. */
  #fill(chunk: Uint8Array, start: number): number {
    let at = start;
    if (this.#frameBytes === 0) {
      const missing = Math.min(4 - this.#filled, chunk.byteLength - at);
      this.#append(chunk, at, missing);
      at += missing;
      if (this.#filled < 4) return at;
      const length = this.#assembly === null ? 0 : lengthAt(this.#assembly, 0);
      if (length <= 0 || length > this.bytesMax) {
        this.#reject(length);
        return chunk.byteLength;
      }
      this.#frameBytes = this.#plan(length);
    }
    const take = Math.min(this.#frameBytes - this.#filled, chunk.byteLength - at);
    this.#append(chunk, at, take);
    at += take;
    if (this.#filled === this.#frameBytes) this.#deliver();
    return at;
  }

  /** Passes the fully assembled frame to the sink. */
  #deliver(): void {
    const frame = this.#assembly;
    const end = this.#frameBytes;
    if (frame === null) return;
    if (!this.#sink.admit(frame, 4, end)) {
      this.#isPaused = true;
      return;
    }
    this.#assembly = null;
    this.#filled = 0;
    this.#frameBytes = 0;
    if (this.#restBytes === null) this.#sink.onFrame(frame, 4, end);
    else this.#deliverPiece(frame.subarray(0, end), this.#restBytes);
    this.#pool.release(frame);
  }

  #deliverPiece(piece: Uint8Array, restBytes: number): void {
    this.#restBytes = null;
    const next = this.#sink.onPiece?.(piece, 4, piece.length, restBytes) ?? null;
    if (next === null || restBytes === 0 || this.#isReleased) return;
    const frameBytes = this.#planPiece(next.neededBytes, piece.length - next.end + restBytes);
    this.#begin(piece, next.end - 4, frameBytes);
  }

  /** Grows the assembly buffer to twice `atLeast`, up to the frame's size. */
  #grow(atLeast: number): void {
    const buffer = this.#assembly;
    if (buffer === null) return;
    const frameBytes = Math.max(this.#frameBytes, 4);
    const larger = this.#pool.acquire(
      Math.min(frameBytes, Math.max(atLeast * 2, assemblyBytesMin)),
    );
    larger.set(buffer.subarray(0, this.#filled), 0);
    this.#pool.release(buffer);
    this.#assembly = larger;
  }

  #append(chunk: Uint8Array, at: number, count: number): void {
    if (this.#assembly === null) return;
    if (this.#filled + count > this.#assembly.byteLength) this.#grow(this.#filled + count);
    this.#assembly.set(
      count === chunk.byteLength ? chunk : chunk.subarray(at, at + count),
      this.#filled,
    );
    this.#filled += count;
  }
}

function lengthAt(bytes: Uint8Array, at: number): number {
  return (
    ((bytes[at] ?? 0) << 24) |
    ((bytes[at + 1] ?? 0) << 16) |
    ((bytes[at + 2] ?? 0) << 8) |
    (bytes[at + 3] ?? 0)
  );
}
