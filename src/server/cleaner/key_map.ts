// A fixed-size map from record key to offset, with linear probing. Like Kafka's SkimpyOffsetMap it
// stores a digest instead of the key, so its size does not depend on the length of the keys.

import { f64At } from "../../base/arrays.ts";
import { assert } from "../../base/assert.ts";
import { KeyHash } from "./key_hash.ts";

/** An entry is a 16-byte digest and an f64: the offset plus one, or 0 if the entry is free. */
const entryBytes = 24;
const loadFactorMax = 0.8;

/** The capacity of the largest map that fits in `bytes`. */
export function keyMapCapacity(bytes: number): number {
  return Math.floor((Math.floor(bytes / entryBytes) - 1) * loadFactorMax);
}

export class KeyMap {
  /** How many more distinct keys fit. */
  remaining: number;
  readonly #entryCount: number;
  readonly #digests: Int32Array;
  readonly #offsets: Float64Array;
  readonly #hash = new KeyHash();

  constructor(capacity: number) {
    this.remaining = capacity;
    this.#entryCount = Math.floor(capacity / loadFactorMax) + 1;
    const entries = new ArrayBuffer(this.#entryCount * entryBytes);
    this.#digests = new Int32Array(entries);
    this.#offsets = new Float64Array(entries);
  }

  /** Returns the offset of the key in `bytes[start..end)`, or -1. */
  get(bytes: Uint8Array, start: number, end: number): number {
    return f64At(this.#offsets, 3 * this.#find(bytes, start, end) + 2) - 1;
  }

  set(bytes: Uint8Array, start: number, end: number, offset: number): void {
    const entry = this.#find(bytes, start, end);
    if (this.#offsets[3 * entry + 2] === 0) {
      assert(this.remaining > 0, "the key map has a free entry");
      this.remaining -= 1;
      this.#digests[6 * entry] = this.#hash.a;
      this.#digests[6 * entry + 1] = this.#hash.b;
      this.#digests[6 * entry + 2] = this.#hash.c;
      this.#digests[6 * entry + 3] = this.#hash.d;
    }
    this.#offsets[3 * entry + 2] = offset + 1;
  }

  /** Returns the key's entry, or the free entry where it belongs. */
  #find(bytes: Uint8Array, start: number, end: number): number {
    this.#hash.compute(bytes, start, end);
    const { a, b, c, d } = this.#hash;
    const words = this.#digests;
    let entry = (a >>> 1) % this.#entryCount;
    while (this.#offsets[3 * entry + 2] !== 0) {
      const at = 6 * entry;
      if (words[at] === a && words[at + 1] === b && words[at + 2] === c && words[at + 3] === d)
        break;
      entry = entry + 1 === this.#entryCount ? 0 : entry + 1;
    }
    return entry;
  }
}
