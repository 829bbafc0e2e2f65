// Buffers for the batches that a leader retains until all replicas have them. They are reused, because
// the page faults of a new buffer cost several times as much as the copy into it. Frames are sent
// straight from them, so none is reused or freed while a frame may refer to it:
//
// 1. The leader resends a batch, which waits in a frame for the end of the turn.
// 2. In the same turn, the first acknowledgment arrives after all, and the leader releases the buffer.
// 3. A new batch must not get that buffer before the frame has left.

import { elementAt, freeBuffer } from "../../base/arrays.ts";

/** The garbage collector allocates smaller buffers cheaply. */
const pooledBytesMin = 1024;
/** Sizes are rounded up to this many steps per power of two, which wastes at most an eighth. */
const stepsLog2 = 3;
/** Buffers are given up once none has been needed for this long. */
const idleMs = 1000;

export class BatchBuffers {
  /** The simulator replaces it, to overwrite each batch that is no longer in use. */
  onUnused: (copy: Uint8Array) => void = () => {};
  /** Unused buffers by size. */
  readonly #free = new Map<number, ArrayBufferLike[]>();
  #freeBytes = 0;
  #wasUsed = false;
  #checkAt = 0;
  readonly #frames: { readonly isTurnOpen: boolean };
  /** Released during the open turn. */
  readonly #waiting: Uint8Array[] = [];

  constructor(frames: { readonly isTurnOpen: boolean }) {
    this.#frames = frames;
  }

  copy(batch: Uint8Array): Uint8Array {
    const { byteLength } = batch;
    if (byteLength < pooledBytesMin) return new Uint8Array(batch);
    const step = 1 << (31 - Math.clz32(byteLength) - stepsLog2);
    const size = Math.ceil(byteLength / step) * step;
    const buffer = this.#free.get(size)?.pop();
    if (buffer !== undefined) this.#freeBytes -= size;
    this.#wasUsed = true;
    const copy = new Uint8Array(buffer ?? new ArrayBuffer(size), 0, byteLength);
    copy.set(batch);
    return copy;
  }

  /** Takes back a result of `copy`, and keeps it while at most `freeBytesMax` are unused. */
  release(copy: Uint8Array, freeBytesMax: number): void {
    if (this.#frames.isTurnOpen) return void this.#waiting.push(copy);
    this.onUnused(copy);
    if (copy.byteLength < pooledBytesMin) return;
    const { buffer } = copy;
    const size = buffer.byteLength;
    if (size > freeBytesMax) return freeBuffer(copy);
    // Batches may have changed their size, and then the old buffers would never be used.
    if (this.#freeBytes + size > freeBytesMax) this.#evict(freeBytesMax - size);
    const buffers = this.#free.get(size);
    if (buffers === undefined) this.#free.set(size, [buffer]);
    else buffers.push(buffer);
    this.#freeBytes += size;
  }

  /** Call when the frames have left. */
  endTurn(freeBytesMax: number): void {
    for (let copy = this.#waiting.pop(); copy !== undefined; copy = this.#waiting.pop())
      this.release(copy, freeBytesMax);
  }

  tick(now: number): void {
    if (now < this.#checkAt) return;
    if (!this.#wasUsed) this.#evict(0);
    this.#wasUsed = false;
    this.#checkAt = now + idleMs;
  }

  /** Frees buffers, starting with the size that was first seen, until `bytesMax` are left. */
  #evict(bytesMax: number): void {
    for (const [size, buffers] of this.#free) {
      for (; this.#freeBytes > bytesMax && buffers.length > 0; this.#freeBytes -= size)
        freeBuffer(new Uint8Array(elementAt(buffers.splice(-1), 0)));
      if (buffers.length > 0) return;
      this.#free.delete(size);
    }
  }
}
