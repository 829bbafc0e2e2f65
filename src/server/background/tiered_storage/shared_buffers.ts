// Carries batches between the data thread and the remote worker, in memory that they share once.
//
// A buffer in a message counts toward the next garbage collection, even if it is transferred and
// freed at once. During a replay, the data thread would collect many times per second.

import { freeBuffer } from "../../../base/arrays.ts";
import type { Steps } from "../../../base/steps.ts";

const bufferCountMax = 16;
/** Only the pages that have been used take memory, but each thread's collector counts all of them. */
const bufferBytes = 4 * 1024 * 1024;
/** server.memory_limit allows one buffer for this many bytes. */
const limitBytesPerBuffer = 32 * bufferBytes;

/** A field of a message: a shared buffer, or a copy if none was free or large enough. */
export type Payload = { readonly index: number; readonly length: number } | Uint8Array;

export class SharedBuffers {
  /** The other thread passes this to its constructor. */
  readonly memory: SharedArrayBuffer;
  /** 1 from the sender's `write` to the receiver's `release`. */
  readonly #inUse: Uint8Array;
  /** One element: the size of all such payloads, including the copies. */
  readonly #unreleasedBytes: Int32Array<SharedArrayBuffer>;

  constructor(memory: SharedArrayBuffer) {
    const bufferCount = Math.floor(memory.byteLength / bufferBytes);
    this.memory = memory;
    this.#unreleasedBytes = new Int32Array(memory, bufferCount * bufferBytes, 1);
    this.#inUse = new Uint8Array(memory, bufferCount * bufferBytes + 4);
  }

  /** `memoryLimit` is server.memory_limit, in bytes. */
  static create(memoryLimit = Infinity): SharedBuffers {
    const bufferCount = Math.min(bufferCountMax, Math.ceil(memoryLimit / limitBytesPerBuffer));
    return new SharedBuffers(new SharedArrayBuffer(bufferCount * (bufferBytes + 1) + 4));
  }

  /** Copies `bytes`. */
  write(bytes: Uint8Array): Payload {
    Atomics.add(this.#unreleasedBytes, 0, bytes.length);
    for (let index = 0; index < this.#inUse.length && bytes.length <= bufferBytes; index += 1) {
      if (Atomics.exchange(this.#inUse, index, 1) === 1) continue;
      const payload = { index, length: bytes.length };
      this.read(payload).set(bytes);
      return payload;
    }
    return new Uint8Array(bytes);
  }

  /** The bytes are valid until `release`. */
  read(payload: Payload): Uint8Array {
    if (payload instanceof Uint8Array) return payload;
    return new Uint8Array(this.memory, payload.index * bufferBytes, payload.length);
  }

  release(payload: Payload): void {
    Atomics.sub(this.#unreleasedBytes, 0, payload.length);
    Atomics.notify(this.#unreleasedBytes, 0);
    if (payload instanceof Uint8Array) freeBuffer(payload);
    else Atomics.store(this.#inUse, payload.index, 0);
  }

  /** Waits until the payloads that have been written and not released take at most `bytesMax`. */
  *drainTo(bytesMax: number): Steps {
    for (;;) {
      const bytes = Atomics.load(this.#unreleasedBytes, 0);
      if (bytes <= bytesMax) return;
      const wait = Atomics.waitAsync(this.#unreleasedBytes, 0, bytes);
      if (wait.async) yield (resume) => void wait.value.then(resume);
    }
  }
}
