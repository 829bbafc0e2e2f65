// A growing buffer, for the code that handles single records and so must not allocate for them.

import { freeBuffer } from "../base/arrays.ts";

type Copy = (this: Uint8Array, to: Uint8Array, at: number, start: number, end: number) => number;
type Write = (this: Uint8Array, text: string, at: number, size: number) => number;
/** Unlike `set` and `encodeInto`, these need no view. They work on any Uint8Array. */
const { copy, utf8Write } = Buffer.prototype as { copy: Copy; utf8Write: Write }; // proof: Node's types declare the prototype as any
/** Up to this size, a loop is faster than a call of native code. */
const loopBytesMax = 24;
/** A smaller array is in the collected heap, which is cheapest until its `buffer` is used. */
const heapBytesMax = 1000;

function allocate(size: number): Uint8Array<ArrayBuffer> {
  return size <= heapBytesMax
    ? new Uint8Array(size)
    : new Uint8Array(Buffer.allocUnsafeSlow(size).buffer);
}

/** The size of a safe integer as a zigzag varint. */
export function varintBytes(value: number): number {
  if (value >= 0 && value < 8192) return value < 64 ? 1 : 2;
  const magnitude = value < 0 ? -value - 1 : value;
  let size = 1;
  for (let limit = 64; magnitude >= limit; limit *= 128) size += 1;
  return size;
}

/** Writes at `at`, where there must be room, and returns the position after the text. */
export function putAscii(bytes: Uint8Array, at: number, text: string): number {
  for (let i = 0; i < text.length; i += 1) bytes[at + i] = text.charCodeAt(i);
  return at + text.length;
}

export class ByteWriter {
  /** Only the bytes before `position` are defined. Each write may replace this array. */
  bytes: Uint8Array<ArrayBuffer>;
  position = 0;

  constructor(capacity: number) {
    this.bytes = allocate(capacity);
  }

  /** Makes room for `size` more bytes, and returns the array. */
  reserve(size: number): Uint8Array<ArrayBuffer> {
    if (this.position + size > this.bytes.length) this.#grow(this.position + size);
    return this.bytes;
  }

  #grow(needed: number): void {
    // The fields after a large value must not cause another copy of it.
    const larger = allocate(Math.max(needed + 256, 2 * this.bytes.length));
    larger.set(this.bytes);
    this.free();
    this.bytes = larger;
  }

  writeByte(byte: number): void {
    this.reserve(1)[this.position] = byte;
    this.position += 1;
  }

  writeBytes(source: Uint8Array, start = 0, end = source.length): void {
    const bytes = this.reserve(end - start);
    const shift = this.position - start;
    if (end - start > loopBytesMax) copy.call(source, bytes, this.position, start, end);
    else for (let at = start; at < end; at += 1) bytes[shift + at] = source[at] ?? 0;
    this.position = shift + end;
  }

  /** `text` must be ASCII. */
  writeAscii(text: string): void {
    this.position = putAscii(this.reserve(text.length), this.position, text);
  }

  /** Writes the text as UTF-8, which has `size` bytes. */
  writeText(text: string, size = Buffer.byteLength(text)): void {
    if (size > 0) utf8Write.call(this.reserve(size), text, this.position, size);
    this.position += size;
  }

  /** Writes a safe integer as a zigzag varint, without 32-bit operators. */
  writeVarint(value: number): void {
    // Nearly all sizes and deltas are this small.
    if (value >= 0 && value < 8192) {
      const bytes = this.reserve(varintBytes(value));
      const at = this.position;
      bytes[at] = ((value << 1) & 0x7f) | (value < 64 ? 0 : 0x80);
      if (value >= 64) bytes[at + 1] = value >> 6;
      this.position = at + (value < 64 ? 1 : 2);
      return;
    }
    // Twice the magnitude may not be a safe integer, so the lowest group is split off first.
    const magnitude = value < 0 ? -value - 1 : value;
    const rest = Math.floor(magnitude / 64);
    this.writeByte((magnitude - rest * 64) * 2 + (value < 0 ? 1 : 0) + (rest > 0 ? 0x80 : 0));
    if (rest > 0) this.writeUnsigned(rest);
  }

  /** Writes a safe integer that is not negative as a plain varint. */
  writeUnsigned(value: number): void {
    let rest = value;
    for (let higher = Math.floor(rest / 128); higher > 0; higher = Math.floor(rest / 128)) {
      this.writeByte(rest - higher * 128 + 0x80);
      rest = higher;
    }
    this.writeByte(rest);
  }

  /** Frees a large buffer now. The collector would let many pile up, and each new one costs page faults. */
  free(): void {
    if (this.bytes.length > heapBytesMax) freeBuffer(this.bytes);
  }

  /** What has been written, as a view or a small copy. */
  view(): Uint8Array<ArrayBuffer> {
    if (this.bytes.length <= heapBytesMax) return this.bytes.slice(0, this.position);
    return this.bytes.subarray(0, this.position);
  }
}
