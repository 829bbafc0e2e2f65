// Checked array reads: an index that is out of range fails an assertion.
//
// There is one function per array type because the JIT keeps type feedback per function. A shared
// one would make every hot read polymorphic.

import { assert } from "./assert.ts";

export function f64At(array: Float64Array, index: number): number {
  const value = array[index];
  assert(value !== undefined, "index is in range");
  return value;
}

export function i32At(array: Int32Array, index: number): number {
  const value = array[index];
  assert(value !== undefined, "index is in range");
  return value;
}

export function u16At(array: Uint16Array, index: number): number {
  const value = array[index];
  assert(value !== undefined, "index is in range");
  return value;
}

export function u8At(array: Uint8Array, index: number): number {
  const value = array[index];
  assert(value !== undefined, "index is in range");
  return value;
}

export function elementAt<T>(array: ArrayLike<T>, index: number): T {
  const value = array[index];
  assert(value !== undefined, "index is in range");
  return value;
}

/**
 * Binary search: `isLeading` must hold for a prefix of the indexes below `length`. Returns the length
 * of that prefix.
 */
export function countLeading(length: number, isLeading: (index: number) => boolean): number {
  let low = 0;
  for (let high = length; low < high;) {
    const middle = (low + high) >>> 1;
    if (isLeading(middle)) low = middle + 1;
    else high = middle;
  }
  return low;
}

/** Returns `array` if it has `length` elements, or else a zero-padded copy at least twice as long. */
export function ensureCapacity<T extends Float64Array | Int32Array | Uint8Array>(
  array: T,
  length: number,
): T {
  if (length <= array.length) return array;
  const Type = array.constructor as new (length: number) => T; // proof: its own constructor
  const larger = new Type(Math.max(length, 2 * array.length));
  larger.set(array);
  return larger;
}

export const noBytes = new Uint8Array(0);

export function concatBytes(parts: readonly Uint8Array[]): Uint8Array<ArrayBuffer> {
  const joined = new Uint8Array(parts.reduce((sum, { length }) => sum + length, 0));
  let at = 0;
  for (const part of parts) {
    joined.set(part, at);
    at += part.length;
  }
  return joined;
}

export function viewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}

/** For a smaller buffer, garbage collection is cheaper. */
const freedBytesMin = 16 * 1024;

/**
 * Frees the whole buffer behind `bytes` now if it is large, so no view of it may be used afterward.
 * The garbage collector would let hundreds of megabytes of large buffers pile up first.
 */
export function freeBuffer({ buffer, byteLength }: ArrayBufferView): void {
  if (byteLength > 0 && buffer.byteLength >= freedBytesMin && buffer instanceof ArrayBuffer)
    buffer.transfer(0);
}

/** Removes the first `count` elements. For a short array, `shift` and `splice` take several times as long. */
export function dropFirst(array: unknown[], count: number): void {
  const kept = array.length - count;
  // Only `shift` does not move the elements of a long array.
  if (kept > shortArrayMax) return void (count === 1 ? array.shift() : array.splice(0, count));
  for (let i = 0; i < kept; i += 1) array[i] = array[i + count];
  while (array.length > kept) array.pop();
}

const shortArrayMax = 32;

/** Whether the `size` bytes at `start` equal `expected`. */
export function hasBytesAt(bytes: Uint8Array, start: number, size: number, expected: Uint8Array) {
  if (size !== expected.length) return false;
  // Keys often share a prefix.
  for (let i = size - 1; i >= 0; i -= 1) if (bytes[start + i] !== expected[i]) return false;
  return true;
}
