// Bounds the strings that a worker builds from untrusted schemas, records and expressions. Terminating
// a worker does not interrupt a native call, and one `join` can repeat a large string a million times.

import { registryLimits } from "../contract.ts";

/** Of this thread. */
export const stringLimits: { decodedCharsMax: number } = {
  decodedCharsMax: registryLimits.decodedBytesMax,
};

/**
 * Call only in a worker, with server.memory_limit in bytes. It replaces the built-in `join`, because
 * libraries also call that, often implicitly, by using a list as a key or in a message.
 */
export function limitStrings(memoryLimit: number): void {
  stringLimits.decodedCharsMax = Math.min(
    registryLimits.decodedBytesMax,
    Math.floor(memoryLimit / 32),
  );
  const charsMax = 2 * stringLimits.decodedCharsMax;
  const nativeJoin: (this: string[], separator: string) => string = Reflect.get(
    Array.prototype,
    "join",
  );
  function join(this: ArrayLike<{ toString(): string } | null>, separator = ","): string {
    const texts: string[] = [];
    for (let chars = 0; texts.length < this.length; ) {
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
}
