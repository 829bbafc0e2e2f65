// A hash table from a key's digest to the offset of its last record, with linear probing.

import { f64At } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";

const empty = -1;
/** Enough offsets to estimate their median. */
const sampleCount = 63;

export class KeyTable {
  count = 0;
  /** Pairs of a digest and an offset. */
  #entries: Float64Array;
  /** Digests are public, so without a secret a writer could choose keys that form one long run. */
  readonly #multiplier: number;

  /** `capacity` is a power of two, and at least 4. */
  constructor(capacity: number, secret: number) {
    this.#entries = new Float64Array(2 * capacity).fill(empty);
    this.#multiplier = secret | 1;
  }

  get capacity(): number {
    return this.#entries.length / 2;
  }

  get bytes(): number {
    return this.#entries.byteLength;
  }

  get isFull(): boolean {
    return 4 * this.count >= 3 * this.capacity;
  }

  /** Returns -1 for an unknown key. */
  offsetOf(digest: number): number {
    return f64At(this.#entries, this.#find(digest) + 1);
  }

  /** Keeps the key's offset if that is higher. */
  raise(digest: number, offset: number): void {
    assert(!this.isFull, "the table has room");
    const at = this.#find(digest);
    if (this.#entries[at] === empty) this.count += 1;
    this.#entries[at] = digest;
    this.#entries[at + 1] = Math.max(offset, f64At(this.#entries, at + 1));
  }

  /** Keeps only the keys whose offset is at least `offsetMin`. */
  rebuild(capacity: number, offsetMin: number): void {
    const old = this.#entries;
    this.#entries = new Float64Array(2 * capacity).fill(empty);
    this.count = 0;
    for (let at = 0; at < old.length; at += 2) {
      const offset = f64At(old, at + 1);
      if (offset !== empty && offset >= offsetMin) this.raise(f64At(old, at), offset);
    }
  }

  /** An offset that about half of the keys do not exceed. The table must not be empty. */
  medianOffset(): number {
    const sample: number[] = [];
    for (let at = 1; at < this.#entries.length && sample.length < sampleCount; at += 2)
      if (this.#entries[at] !== empty) sample.push(f64At(this.#entries, at));
    return f64At(Float64Array.from(sample).sort(), sample.length >> 1);
  }

  #find(digest: number): number {
    const entries = this.#entries;
    const high = Math.floor(digest / 2 ** 32);
    const low = digest - high * 2 ** 32;
    const hash = Math.imul(Math.imul(high, this.#multiplier) ^ low, this.#multiplier);
    let at = 2 * (hash >>> (Math.clz32(this.capacity) + 1));
    while (entries[at] !== digest && entries[at] !== empty) at = (at + 2) & (entries.length - 1);
    return at;
  }
}
