// Maps the ID of each waiting record to its offset and approximate size, in about 17 bytes per record.
//
// An ID is represented by 64 bits of a hash with a secret key. Eight bits select a shard, so that
// growing the table neither pauses the thread nor doubles its memory. A shard uses linear probing.

import { elementAt, freeBuffer, u16At } from "../../base/arrays.ts";
import { assert } from "../../base/assert.ts";
import { KeyHash } from "../../wire/key_hash.ts";

/**
 * An entry is seven 16-bit words: 56 bits of the digest, 8 bits for the size, and 48 for the offset.
 * The size is never 0, so word 3 is 0 only in a free entry.
 */
const stride = 7;
const shardCount = 256;
const shardOverheadBytes = 128;
const loadMax = 0.875;
/** Smaller shards double. Larger ones grow by a fifth, which wastes less memory and takes more time. */
const doublingCapacityMax = 4096;
/** Sizes are stored on a logarithmic scale from 32 bytes to 64 MiB, with an error of 3%. */
const sizeMin = 32;
const stepsPerDoubling = 12;
const sizes = Array.from({ length: 256 }, (_, code) =>
  Math.round(sizeMin * 2 ** ((code - 1) / stepsPerDoubling)),
);
const noWords = new Uint16Array(0);

export const offsetLimit = 2 ** 48;

function sizeCodeOf(size: number): number {
  const code = 1 + Math.round(stepsPerDoubling * Math.log2(size / sizeMin));
  return Math.min(255, Math.max(1, code));
}

/** What a record of this size adds to `recordBytes`. */
export function countedSizeOf(size: number): number {
  return elementAt(sizes, sizeCodeOf(size));
}

/** The position at which probing starts. It rises with the digest, so a resize writes in order. */
function homeOf(word0: number, word1: number, length: number): number {
  return stride * Math.floor(((word0 * 65_536 + word1) / 2 ** 32) * (length / stride));
}

function offsetAt(words: Uint16Array, at: number): number {
  return (u16At(words, at + 4) * 65_536 + u16At(words, at + 5)) * 65_536 + u16At(words, at + 6);
}

function copyEntry(from: Uint16Array, source: number, to: Uint16Array, target: number): void {
  for (let i = 0; i < stride; i += 1) to[target + i] = u16At(from, source + i);
}

/** `select` names the ID that `set` and `remove` apply to. */
export class IdTable {
  count = 0;
  /** The sum of the records' sizes. */
  recordBytes = 0;
  memoryBytes = 0;
  readonly #hash: KeyHash;
  readonly #shards = Array.from({ length: shardCount }, () => noWords);
  readonly #counts = Array.from({ length: shardCount }, () => 0);
  #shard = 0;
  /** The selected ID's entry, or the free entry where it belongs. */
  #at = 0;

  constructor(secret: Int32Array) {
    this.#hash = new KeyHash(secret);
  }

  /** Selects the ID in `bytes[start..end)`, and returns its record's offset, or -1. */
  select(bytes: Uint8Array, start = 0, end = bytes.length): number {
    this.#hash.compute(bytes, start, end);
    this.#shard = this.#hash.b & 0xff;
    return this.#find();
  }

  #find(): number {
    const words = elementAt(this.#shards, this.#shard);
    const { length } = words;
    if (length === 0) return -1;
    const { a, b } = this.#hash;
    const word0 = a >>> 16;
    const word1 = a & 0xffff;
    let at = homeOf(word0, word1, length);
    for (; words[at + 3] !== 0; at = at + stride === length ? 0 : at + stride) {
      if (words[at + 1] !== word1 || words[at] !== word0 || words[at + 2] !== b >>> 16) continue;
      if (((u16At(words, at + 3) ^ b) & 0xff00) === 0) break;
    }
    this.#at = at;
    return words[at + 3] === 0 ? -1 : offsetAt(words, at);
  }

  /** What the selected ID's record, which must be present, adds to `recordBytes`. */
  get selectedSize(): number {
    return elementAt(sizes, u16At(elementAt(this.#shards, this.#shard), this.#at + 3) & 0xff);
  }

  /** Adds the selected ID, or replaces its record. */
  set(offset: number, size: number): void {
    assert(offset < offsetLimit, "a waiting record's offset has 48 bits");
    const count = elementAt(this.#counts, this.#shard);
    const capacity = elementAt(this.#shards, this.#shard).length / stride;
    if (count + 1 > capacity * loadMax) {
      // Shards start at different sizes, so that they do not all have their lowest load at once.
      const first = 8 + (this.#shard % 8);
      this.#resize(Math.max(first, capacity * (capacity < doublingCapacityMax ? 2 : 1.2)));
      this.#find();
    }
    const words = elementAt(this.#shards, this.#shard);
    const at = this.#at;
    const { a, b } = this.#hash;
    const code = sizeCodeOf(size);
    if (words[at + 3] === 0) this.#addCount(1);
    else this.recordBytes -= this.selectedSize;
    this.recordBytes += elementAt(sizes, code);
    words[at] = a >>> 16;
    words[at + 1] = a;
    words[at + 2] = b >>> 16;
    words[at + 3] = (b & 0xff00) | code;
    // Each store keeps the low 16 bits of the integer part.
    words[at + 4] = offset / 2 ** 32;
    words[at + 5] = offset / 65_536;
    words[at + 6] = offset;
  }

  /** Removes the selected ID, which must be present. */
  remove(): void {
    const words = elementAt(this.#shards, this.#shard);
    const { length } = words;
    let free = this.#at;
    assert(u16At(words, free + 3) !== 0, "only a waiting record is removed");
    this.recordBytes -= this.selectedSize;
    // A later entry moves back if its probing passes the free entry (Knuth, algorithm 6.4R).
    for (let at = (free + stride) % length; words[at + 3] !== 0; at = (at + stride) % length) {
      const home = homeOf(u16At(words, at), u16At(words, at + 1), length);
      if (free < at ? free < home && home <= at : free < home || home <= at) continue;
      copyEntry(words, at, words, free);
      free = at;
    }
    words[free + 3] = 0;
    const count = this.#addCount(-1);
    if (length > 16 * stride && count < length / stride / 4) this.#resize(2 * count + 8);
  }

  #addCount(change: number): number {
    const count = elementAt(this.#counts, this.#shard) + change;
    this.#counts[this.#shard] = count;
    this.count += change;
    return count;
  }

  #resize(capacity: number): void {
    const old = elementAt(this.#shards, this.#shard);
    const words = new Uint16Array(stride * Math.ceil(capacity));
    const { length } = words;
    for (let source = 0; source < old.length; source += stride) {
      if (old[source + 3] === 0) continue;
      let at = homeOf(u16At(old, source), u16At(old, source + 1), length);
      while (words[at + 3] !== 0) at = at + stride === length ? 0 : at + stride;
      copyEntry(old, source, words, at);
    }
    this.memoryBytes += words.byteLength - old.byteLength;
    this.#shards[this.#shard] = words;
    if (old === noWords) this.memoryBytes += shardOverheadBytes;
    else freeBuffer(old);
  }
}
