// An object is a chunk file (chunks/chunk_format.ts) whose last block also lists the aborted batches:
//
//   count n | n offsets: the start and end of each run of aborted batches | producer snapshot

import { f64At, freeBuffer, viewOf } from "../../../base/arrays.ts";
import type { RemoteTask } from "../../../contracts/host/remote_tasks.ts";
import { nativeCrc32c } from "../../../storage/storage.ts";
import { batchBaseOffset, batchesOf, hasValidCrc } from "../../../wire/batch.ts";
import { ChunkFailure, ChunkWriter, decodeNumbers, encodeNumbers } from "../chunks/chunk_format.ts";

const numberBytes = Float64Array.BYTES_PER_ELEMENT;
/** A buffer doubles up to this size, and then gets the size of a whole chunk. */
const smallObjectBytesMax = 256 * 1024;

/** Builds an object in memory, so that a node with a full disk can still upload. */
export class ObjectWriter {
  /** Grows if necessary. */
  buffer: Uint8Array;
  readonly #expectedBytes: number;
  readonly #writer: ChunkWriter;

  /**
   * `expectedBytes` is the size of a full chunk. Many small uploads run at once, and must not each have
   * such a buffer, because the allocator can build it from pages that are still resident.
   */
  constructor(buffer: Uint8Array, expectedBytes = 0) {
    this.buffer = buffer;
    this.#expectedBytes = expectedBytes;
    this.#writer = new ChunkWriter(
      { write: (_, position, bytes) => this.#write(position, bytes), commit: () => {} },
      "",
    );
  }

  append(batches: Uint8Array): void {
    for (const batch of batchesOf(batches)) {
      // The object will replace the intact replicas.
      if (!hasValidCrc(batch, viewOf(batch), nativeCrc32c))
        throw new ChunkFailure(
          "corrupt",
          `the batch at offset ${batchBaseOffset(viewOf(batch), 0)} fails its CRC`,
        );
      this.#writer.append(batch);
    }
  }

  /** The object is then the first `bytes` of the buffer. */
  finish({ name, aborted, producers }: Extract<RemoteTask, { kind: "put" }>): {
    bytes: number;
    maxTimestamp: number;
  } {
    return this.#writer.finish(
      name,
      Buffer.concat([encodeNumbers([aborted.length].concat(aborted)), producers]),
    );
  }

  #write(position: number, bytes: Uint8Array): void {
    const end = position + bytes.length;
    if (end > this.buffer.length) {
      const largeBytes = end <= this.#expectedBytes ? this.#expectedBytes : Math.ceil(1.1 * end);
      const size = end <= smallObjectBytesMax ? 2 * end : largeBytes;
      const larger = new Uint8Array(Buffer.allocUnsafeSlow(size).buffer);
      larger.set(this.buffer.subarray(0, position));
      freeBuffer(this.buffer);
      this.buffer = larger;
    }
    this.buffer.set(bytes, position);
  }
}

/** Splits the verified last block of an object. */
export function decodeState(block: Uint8Array): { aborted: Float64Array; producers: Uint8Array } {
  const end = numberBytes * (1 + viewOf(block).getFloat64(0, true));
  return {
    aborted: decodeNumbers(block.subarray(numberBytes, end)),
    producers: block.subarray(end),
  };
}

/** Returns the first offset at or above `from` that is not aborted. */
export function skipAborted(aborted: Float64Array, from: number): number {
  const index = aborted.findIndex((offset) => offset > from);
  return index % 2 === 1 ? f64At(aborted, index) : from;
}

/** Removes the aborted batches in place, and returns the rest. */
export function removeAborted(aborted: Float64Array, batches: Uint8Array): Uint8Array {
  if (aborted.length === 0) return batches;
  let size = 0;
  let passed = 0;
  for (const batch of [...batchesOf(batches)]) {
    const base = batchBaseOffset(viewOf(batch), 0);
    while (passed < aborted.length && f64At(aborted, passed) <= base) passed += 1;
    if (passed % 2 === 1) continue;
    batches.set(batch, size);
    size += batch.length;
  }
  return batches.subarray(0, size);
}
