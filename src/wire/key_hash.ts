// Chaskey-12 (ISO/IEC 29192-6), a keyed 128-bit hash. The cleaner treats record keys with the same
// digest as equal, so a producer must not be able to construct a collision. Chaskey needs only
// 32-bit arithmetic, which makes it much faster in JavaScript than SipHash or a native call per key.

import { i32At, u8At } from "../base/arrays.ts";

const blockBytes = 16;
const rounds = 12;

export class KeyHash {
  /** The words of the latest digest. */
  a = 0;
  b = 0;
  c = 0;
  d = 0;
  readonly #secret: Int32Array;
  readonly #fullSubkey: Int32Array;
  readonly #paddedSubkey: Int32Array;

  /** `secret` has four words. */
  constructor(secret: Int32Array) {
    this.#secret = secret;
    this.#fullSubkey = timesTwo(secret);
    this.#paddedSubkey = timesTwo(this.#fullSubkey);
  }

  /** Computes the digest of `bytes[start..end)`. */
  compute(bytes: Uint8Array, start: number, end: number): void {
    this.a = this.b = this.c = this.d = 0;
    this.#xor(this.#secret);
    let at = start;
    for (; end - at > blockBytes; at += blockBytes) this.#absorb(bytes, at, end);
    const subkey = end - at === blockBytes ? this.#fullSubkey : this.#paddedSubkey;
    this.#xor(subkey);
    this.#absorb(bytes, at, end);
    this.#xor(subkey);
  }

  #xor(words: Int32Array): void {
    this.a ^= i32At(words, 0);
    this.b ^= i32At(words, 1);
    this.c ^= i32At(words, 2);
    this.d ^= i32At(words, 3);
  }

  #absorb(bytes: Uint8Array, at: number, end: number): void {
    let a = this.a ^ paddedWord(bytes, at, end);
    let b = this.b ^ paddedWord(bytes, at + 4, end);
    let c = this.c ^ paddedWord(bytes, at + 8, end);
    let d = this.d ^ paddedWord(bytes, at + 12, end);
    for (let round = 0; round < rounds; round += 1) {
      a = (a + b) | 0;
      b = rotateLeft(b, 5) ^ a;
      c = (c + d) | 0;
      d = rotateLeft(d, 8) ^ c;
      a = (rotateLeft(a, 16) + d) | 0;
      d = rotateLeft(d, 13) ^ a;
      c = (c + b) | 0;
      b = rotateLeft(b, 7) ^ c;
      c = rotateLeft(c, 16);
    }
    this.a = a;
    this.b = b;
    this.c = c;
    this.d = d;
  }
}

/** The little-endian word at `at` of a message that is followed by 0x01 and then zeros. */
function paddedWord(bytes: Uint8Array, at: number, end: number): number {
  if (at > end) return 0;
  let word = 1; // Four message bytes shift the padding out.
  for (let i = Math.min(at + 4, end) - 1; i >= at; i -= 1) word = (word << 8) | u8At(bytes, i);
  return word;
}

function rotateLeft(word: number, bits: number): number {
  return (word << bits) | (word >>> (32 - bits));
}

/** Multiplication by x in GF(2^128). */
function timesTwo(words: Int32Array): Int32Array {
  const reduction = i32At(words, 3) < 0 ? 0x87 : 0;
  return words.map((word, i) => (word << 1) ^ (i === 0 ? reduction : i32At(words, i - 1) >>> 31));
}
