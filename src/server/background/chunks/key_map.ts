// A bounded map from record key to offset, with linear probing. Like Kafka's SkimpyOffsetMap it
// stores a digest instead of the key, so its size does not depend on the length of the keys.

import { f64At, i32At } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import { KeyHash } from "../../../wire/key_hash.ts";

/** An entry is a 16-byte digest and an f64: the offset plus one, or 0 if the entry is free. */
const entryBytes = 24;
const loadFactorMax = 0.8;
/**
 * Cache misses dominate the cost, so the table starts small. With this factor, the tables that it has
 * outgrown add at most a seventh to its memory.
 */
const growthFactor = 8;
const initialCapacityMax = 64;

/** The capacity of the largest map that fits in `bytes`. */
export function keyMapCapacity(bytes: number): number {
  return Math.floor((Math.floor(bytes / entryBytes) - 1) * loadFactorMax);
}

export class KeyMap {
  readonly #capacityMax: number;
  readonly #hash = new KeyHash(crypto.getRandomValues(new Int32Array(4)));
  #table: Table;

  constructor(capacityMax: number) {
    this.#capacityMax = capacityMax;
    let capacity = capacityMax;
    while (capacity > initialCapacityMax) capacity /= growthFactor;
    this.#table = new Table(capacity);
  }

  /** Makes space for `count` new keys. Returns false if that would exceed the maximum capacity. */
  reserve(count: number): boolean {
    const needed = this.#table.count + count;
    if (needed > this.#capacityMax) return false;
    while (this.#table.capacity < needed) this.#table = this.#table.grow();
    return true;
  }

  /** Returns the offset of the key in `bytes[start..end)`, or -1. */
  get(bytes: Uint8Array, start: number, end: number): number {
    this.#hash.compute(bytes, start, end);
    const { a, b, c, d } = this.#hash;
    return this.#table.offsetAt(this.#table.find(a, b, c, d));
  }

  /** Returns the key's previous offset, or -1. Requires `reserve`. */
  set(bytes: Uint8Array, start: number, end: number, offset: number): number {
    this.#hash.compute(bytes, start, end);
    const { a, b, c, d } = this.#hash;
    return this.#table.set(a, b, c, d, offset);
  }
}

/** Keyed by the four words of a digest. */
class Table {
  /** May be fractional, so that repeated growth ends exactly at the maximum. */
  readonly capacity: number;
  count = 0;
  readonly #entryCount: number;
  readonly #words: Int32Array;
  readonly #offsets: Float64Array;

  constructor(capacity: number) {
    this.capacity = capacity;
    this.#entryCount = Math.floor(capacity / loadFactorMax) + 1;
    const entries = new ArrayBuffer(this.#entryCount * entryBytes);
    this.#words = new Int32Array(entries);
    this.#offsets = new Float64Array(entries);
  }

  /** -1 for a free entry. */
  offsetAt(entry: number): number {
    return f64At(this.#offsets, 3 * entry + 2) - 1;
  }

  /** Returns the digest's entry, or the free entry where it belongs. */
  find(a: number, b: number, c: number, d: number): number {
    const words = this.#words;
    let entry = (a >>> 1) % this.#entryCount;
    while (this.offsetAt(entry) >= 0) {
      const at = 6 * entry;
      if (words[at] === a && words[at + 1] === b && words[at + 2] === c && words[at + 3] === d)
        break;
      entry = entry + 1 === this.#entryCount ? 0 : entry + 1;
    }
    return entry;
  }

  set(a: number, b: number, c: number, d: number, offset: number): number {
    const entry = this.find(a, b, c, d);
    const previous = this.offsetAt(entry);
    if (previous < 0) {
      this.count += 1;
      assert(this.count <= this.capacity, "space for the key was reserved");
      this.#words[6 * entry] = a;
      this.#words[6 * entry + 1] = b;
      this.#words[6 * entry + 2] = c;
      this.#words[6 * entry + 3] = d;
    }
    this.#offsets[3 * entry + 2] = offset + 1;
    return previous;
  }

  grow(): Table {
    const larger = new Table(this.capacity * growthFactor);
    const word = (at: number): number => i32At(this.#words, at);
    for (let entry = 0, at = 0; entry < this.#entryCount; entry += 1, at += 6) {
      const offset = this.offsetAt(entry);
      if (offset >= 0) larger.set(word(at), word(at + 1), word(at + 2), word(at + 3), offset);
    }
    return larger;
  }
}
