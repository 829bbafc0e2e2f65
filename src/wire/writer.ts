// The growable output buffer of an encoder, reused per connection. Compiled encoders keep `bytes`,
// `view` and the position in locals. A method that may grow the buffer takes the position and
// returns the next one, and the caller then reloads `bytes` and `view`.

import { messageBytesMax, stringBytesMax } from "../limits/limits.ts";

const encoder = new TextEncoder();
/** Strings up to this length try the ASCII fast path, where the compact length is one byte. */
const asciiLengthMax = 64;

/** The message, or a string in it, exceeds its limit. The partial output must be discarded. */
export class WriterFull extends Error {
  override readonly name = "WriterFull";
}

/** Returns the result of `encode`, or null if the message or a string in it is too long. */
export function tryEncode<T>(encode: () => T): T | null {
  try {
    return encode();
  } catch (error) {
    if (error instanceof WriterFull) return null;
    throw error;
  }
}

/** The bytes of a `records` field that belong at `position`, and take no space in the writer yet. */
export interface Hole {
  readonly position: number;
  readonly source: Uint8Array;
}

/** Below this size, copying is cheaper than sending the records separately. */
export const holeBytesMin = 8 * 1024;

/** Returns a whole buffer of `sizeMin` to `sizeMax` bytes, with any contents. */
type Allocate = (sizeMin: number, sizeMax: number) => Uint8Array;

const allocateNew: Allocate = (size) => new Uint8Array(size);

export class Writer {
  bytes: Uint8Array;
  view: DataView;
  /** Position after the last byte written. */
  position = 0;
  /** Maximum size in bytes. Growing beyond it throws `WriterFull` before allocating. */
  limit = messageBytesMax;
  /**
   * If not null, large `records` fields are listed here instead of being copied, and the caller
   * sends them from their source.
   */
  holes: Hole[] | null = null;
  /** The total size of the holes. */
  holeBytes = 0;
  readonly #allocate: Allocate;

  constructor(size = 1024, allocate = allocateNew) {
    this.#allocate = allocate;
    this.bytes = new Uint8Array(size);
    this.view = new DataView(this.bytes.buffer);
  }

  reset(): void {
    this.position = 0;
    this.dropHoles();
  }

  dropHoles(): void {
    this.holes = null;
    this.holeBytes = 0;
  }

  /** Inserts the holes' bytes, growing at most once. */
  fillHoles(): void {
    let end = this.position;
    let shift = this.holeBytes;
    this.reserve(end, shift);
    this.position += shift;
    for (const { position, source } of this.holes?.toReversed() ?? []) {
      this.bytes.copyWithin(position + shift, position, end);
      shift -= source.length;
      this.bytes.set(source, position + shift);
      end = position;
    }
    this.dropHoles();
  }

  /** A view of the output from `start`, valid until the next write or reset. */
  written(start = 0): Uint8Array {
    return this.bytes.subarray(start, this.position);
  }

  /** Ensures capacity for `count` bytes at `position`. */
  reserve(position: number, count: number): void {
    const needed = position + count;
    if (needed <= this.bytes.length) return;
    if (needed > this.limit) throw new WriterFull("the message is too large");
    const larger = this.#allocate(
      Math.min(this.limit, Math.max(needed, this.bytes.length * 2)),
      this.limit,
    );
    larger.set(this.bytes.subarray(0, position));
    this.bytes = larger;
    this.view = new DataView(larger.buffer);
  }

  /** Moves the output to a new buffer of exactly its size. */
  shrink(): void {
    this.bytes = this.bytes.slice(0, this.position);
    this.view = new DataView(this.bytes.buffer);
  }

  /** Unsigned varint of at most 32 bits. */
  uvarint(position: number, value: number): number {
    this.reserve(position, 5);
    let at = position;
    let rest = value;
    while (rest > 0x7f) {
      this.bytes[at] = (rest & 0x7f) | 0x80;
      rest = Math.floor(rest / 128);
      at += 1;
    }
    this.bytes[at] = rest;
    return at + 1;
  }

  /** Fills in a tagged field's size at `at`, moving its value if one byte is not enough. */
  patchSize(at: number, position: number): number {
    const size = position - at - 1;
    if (size < 0x80) {
      this.bytes[at] = size;
      return position;
    }
    this.reserve(position, 4);
    const shift = size < 0x4000 ? 1 : size < 0x200000 ? 2 : size < 0x10000000 ? 3 : 4;
    this.bytes.copyWithin(at + 1 + shift, at + 1, position);
    this.uvarint(at, size);
    return position + shift;
  }

  compactString(position: number, text: string): number {
    const length = text.length;
    this.reserve(position, length * 3 + 5);
    if (length <= asciiLengthMax) {
      const bytes = this.bytes;
      let at = position + 1;
      for (let i = 0; i < length; i += 1) {
        const code = text.charCodeAt(i);
        if (code > 0x7f) return this.#longString(position, text, 0);
        bytes[at] = code;
        at += 1;
      }
      bytes[position] = length + 1;
      return at;
    }
    return this.#longString(position, text, 0);
  }

  string(position: number, text: string): number {
    const length = text.length;
    this.reserve(position, length * 3 + 5);
    if (length <= asciiLengthMax) {
      const bytes = this.bytes;
      let at = position + 2;
      for (let i = 0; i < length; i += 1) {
        const code = text.charCodeAt(i);
        if (code > 0x7f) return this.#longString(position, text, 2);
        bytes[at] = code;
        at += 1;
      }
      bytes[position] = 0;
      bytes[position + 1] = length;
      return at;
    }
    return this.#longString(position, text, 2);
  }

  /** `prefix`: 2 = int16 length, 0 = compact length, whose size is known only afterward. */
  #longString(position: number, text: string, prefix: 0 | 2): number {
    const target = this.bytes.subarray(position + 5);
    const { written } = encoder.encodeInto(text, target);
    if (written > stringBytesMax) throw new WriterFull("a string is too long");
    let start = position + 2;
    if (prefix === 2) this.view.setInt16(position, written);
    else start = this.uvarint(position, written + 1);
    this.bytes.copyWithin(start, position + 5, position + 5 + written);
    return start + written;
  }

  compactBytes(position: number, source: Uint8Array): number {
    return this.#copy(this.uvarint(position, source.length + 1), source);
  }

  sizedBytes(position: number, source: Uint8Array): number {
    this.reserve(position, 4);
    this.view.setInt32(position, source.length);
    return this.#copy(position + 4, source);
  }

  compactRecords(position: number, source: Uint8Array): number {
    return this.#records(this.uvarint(position, source.length + 1), source);
  }

  sizedRecords(position: number, source: Uint8Array): number {
    this.reserve(position, 4);
    this.view.setInt32(position, source.length);
    return this.#records(position + 4, source);
  }

  #records(position: number, source: Uint8Array): number {
    if (this.holes === null || source.length < holeBytesMin) return this.#copy(position, source);
    this.holes.push({ position, source });
    this.holeBytes += source.length;
    return position;
  }

  #copy(position: number, source: Uint8Array): number {
    this.reserve(position, source.length);
    this.bytes.set(source, position);
    return position + source.length;
  }
}
