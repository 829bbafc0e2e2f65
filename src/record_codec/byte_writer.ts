// A growing buffer, for the code that handles single records and so must not allocate for them.

import { freeBuffer } from "../base/arrays.ts";

/** Unlike `set`, it needs no view of the source. It works on any Uint8Array. */
const copy: (this: Uint8Array, to: Uint8Array, at: number, start: number, end: number) => number =
  Reflect.get(Buffer.prototype, "copy");
/** Up to this size, a loop is faster than a call of native code. */
const loopBytesMax = 24;
/** A 64-bit varint. */
const varintBytesMax = 10;

/** The size of a safe integer as a zigzag varint. */
export function varintBytes(value: number): number {
  const magnitude = value < 0 ? -value - 1 : value;
  let size = 1;
  for (let limit = 64; magnitude >= limit; limit *= 128) size += 1;
  return size;
}

export class ByteWriter {
  /** Only the bytes before `position` are defined. Each write may replace this array. */
  bytes: Uint8Array<ArrayBuffer>;
  position = 0;

  constructor(capacity: number) {
    this.bytes = new Uint8Array(capacity);
  }

  /** Makes room for `size` more bytes, and returns the array. */
  reserve(size: number): Uint8Array<ArrayBuffer> {
    if (this.position + size > this.bytes.length) this.#grow(this.position + size);
    return this.bytes;
  }

  #grow(needed: number): void {
    const old = this.bytes;
    // The fields after a large value must not cause another copy of it.
    this.bytes = new Uint8Array(Math.max(needed + 256, 2 * old.length));
    this.bytes.set(old);
    freeBuffer(old);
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

  /** Writes a safe integer as a zigzag varint, without 32-bit operators. */
  writeVarint(value: number): void {
    const bytes = this.reserve(varintBytesMax);
    const magnitude = value < 0 ? -value - 1 : value;
    let rest = Math.floor(magnitude / 64);
    let group = (magnitude - rest * 64) * 2 + (value < 0 ? 1 : 0);
    let at = this.position;
    for (; rest > 0; at += 1) {
      bytes[at] = group | 0x80;
      const higher = Math.floor(rest / 128);
      group = rest - higher * 128;
      rest = higher;
    }
    bytes[at] = group;
    this.position = at + 1;
  }

  /** What has been written, as a view. */
  view(): Uint8Array<ArrayBuffer> {
    return this.bytes.subarray(0, this.position);
  }
}
