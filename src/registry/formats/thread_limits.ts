// Bounds the native calls of a worker that handles untrusted schemas, records and expressions, because
// terminating the worker does not interrupt such a call.

import { BinaryReader } from "@bufbuild/protobuf/wire";
import { registryLimits } from "../contract.ts";

/** Below this server.memory_limit, the limits fall in proportion. */
const fullScaleBytes = 2 * 1024 ** 3;
const scaleMin = 1 / 4;

function limitsAt(scale: number) {
  return {
    decodedCharsMax: Math.floor(scale * registryLimits.decodedBytesMax),
    /** `JSON.parse` with a reviver takes about 200 bytes for each. */
    jsonValuesMax: Math.floor(scale * registryLimits.valuesMax),
    /** Compiling a validator takes up to 25 bytes for each. */
    codeCharsMax: Math.floor((scale * registryLimits.repeatedCharsMax) / 2),
    /** The growth of the heap at which the cache of parsed schemas is cleared. */
    cacheBytesMax: scale * 32 * 1024 * 1024,
  };
}

export const threadLimits = limitsAt(1);

/**
 * Call only in a worker, with server.memory_limit in bytes. It also replaces the built-in `join`, which
 * libraries call implicitly when they use a list as a key or in a message (ADR 49).
 */
export function limitThread(memoryLimit: number): void {
  Object.assign(
    threadLimits,
    limitsAt(Math.min(1, Math.max(scaleMin, memoryLimit / fullScaleBytes))),
  );
  const charsMax = 2 * threadLimits.decodedCharsMax;
  const nativeJoin: (this: string[], separator: string) => string = Reflect.get(
    Array.prototype,
    "join",
  );
  function join(this: ArrayLike<{ toString(): string } | null>, separator = ","): string {
    const texts: string[] = [];
    for (let chars = 0; texts.length < this.length;) {
      const text = String(this[texts.length] ?? "");
      chars += text.length + separator.length;
      // A single string is not copied.
      if (chars > charsMax && this.length > 1)
        throw new RangeError(`it needs a text of more than ${charsMax} characters`);
      texts.push(text);
    }
    return nativeJoin.call(texts, separator);
  }
  for (const { prototype } of [Array, Uint8Array])
    Object.defineProperty(prototype, "join", { value: join });
  makeReaderInterruptible();
}

const tagsPerCheck = 256;

/**
 * Termination reaches optimized code only if a signal happens to find the thread in that code, or when a
 * built-in function checks for it. A Protobuf map with the key 999 takes 8 KB, so a loop over such maps
 * spends nearly all its time in the allocator, and could take 200 MB more after it was terminated.
 */
function makeReaderInterruptible(): void {
  const readTag = Reflect.get(BinaryReader.prototype, "tag");
  let count = 0;
  BinaryReader.prototype.tag = function (this: BinaryReader) {
    count = (count + 1) % tagsPerCheck;
    // This call checks for termination.
    if (count === 0) JSON.parse("0", () => 0);
    return readTag.call(this);
  };
}
