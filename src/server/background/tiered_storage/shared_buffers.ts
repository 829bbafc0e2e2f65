// Carries batches between the data thread and the remote worker, in memory that they share once.
//
// A buffer in a message counts toward the next garbage collection, even if it is transferred and
// freed at once. During a replay, the data thread would collect many times per second.

import { freeBuffer } from "../../../base/arrays.ts";

const bufferCount = 16;
/** Only the pages that have been used take memory. */
const bufferBytes = 4 * 1024 * 1024;

/** A field of a message: a shared buffer, or a copy if none was free or large enough. */
export type Payload = { readonly index: number; readonly length: number } | Uint8Array;

export class SharedBuffers {
  /** The other thread passes this to its constructor. */
  readonly memory: SharedArrayBuffer;
  /** 1 from the sender's `write` to the receiver's `release`. */
  readonly #inUse: Uint8Array;

  constructor(memory = new SharedArrayBuffer(bufferCount * (bufferBytes + 1))) {
    this.memory = memory;
    this.#inUse = new Uint8Array(memory, bufferCount * bufferBytes);
  }

  /** Copies `bytes`. */
  write(bytes: Uint8Array): Payload {
    for (let index = 0; index < bufferCount && bytes.length <= bufferBytes; index += 1) {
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
    if (payload instanceof Uint8Array) freeBuffer(payload);
    else Atomics.store(this.#inUse, payload.index, 0);
  }
}
