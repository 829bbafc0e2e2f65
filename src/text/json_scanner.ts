// Examines a JSON text in linear time without building its values, which can take many times
// their size in the text. `JsonScanner` finds the source bytes of values, so that they can be stored
// exactly as written. It only matches brackets and quotes; `afterValue` checks the syntax.

import { jsonDepthMax } from "../limits/limits.ts";

const space = 0x20;
const quote = 0x22;
const comma = 0x2c;
const minus = 0x2d;
const period = 0x2e;
const zero = 0x30;
const colon = 0x3a;
const upperE = 0x45;
const openBracket = 0x5b;
const backslash = 0x5c;
const closeBracket = 0x5d;
const lowerE = 0x65;
const openBrace = 0x7b;
const closeBrace = 0x7d;
const literals = ["true", "false", "null"];
const hexDigits = "0123456789abcdefABCDEF";

const decoder = new TextDecoder();

function isJsonWhitespace(byte: number | undefined): boolean {
  return byte === 0x20 || byte === 0x0a || byte === 0x0d || byte === 0x09;
}

/** The number of values that parsing the text would create, at any depth, up to `countMax` + 1. */
export function countJsonValues(bytes: Uint8Array, countMax: number): number {
  let count = 1;
  let isFirst = false;
  for (let at = 0; at < bytes.length && count <= countMax; at += 1) {
    const byte = bytes[at];
    if (isJsonWhitespace(byte)) continue;
    if (byte === comma || (isFirst && byte !== closeBrace && byte !== closeBracket)) count += 1;
    isFirst = byte === openBrace || byte === openBracket;
    if (byte !== quote) continue;
    for (at += 1; at < bytes.length && bytes[at] !== quote; at += 1)
      if (bytes[at] === backslash) at += 1;
  }
  return count;
}

/** JSON.parse cannot be interrupted, so this is checked before it. */
export function hasMoreJsonValues(bytes: Uint8Array, countMax: number): boolean {
  return countJsonValues(bytes, countMax) > countMax;
}

/** For `afterValue`: the byte that closes each open array or object. */
const closers = new Uint8Array(jsonDepthMax);

/** Whether the bytes are one JSON value (RFC 8259) within `jsonDepthMax`. UTF-8 is not checked. */
export function isJson(bytes: Uint8Array): boolean {
  const end = afterValue(bytes, 0, jsonDepthMax);
  return end >= 0 && afterWhitespace(bytes, end) === bytes.length;
}

// Each `after` function returns the position after the token at `start`, or -1 if it is malformed.

/** Skips leading whitespace, and a value that is nested at most `depthMax` (<= `jsonDepthMax`) deep. */
function afterValue(bytes: Uint8Array, start: number, depthMax: number): number {
  let depth = 0;
  for (let at = start; at >= 0;) {
    at = afterWhitespace(bytes, at);
    const byte = bytes[at];
    if (byte === openBrace || byte === openBracket) {
      if (depth === depthMax) return -1;
      const closer = byte === openBrace ? closeBrace : closeBracket;
      closers[depth] = closer;
      depth += 1;
      at = afterWhitespace(bytes, at + 1);
      if (bytes[at] !== closer) {
        if (byte === openBrace) at = afterKey(bytes, at);
        continue;
      }
    } else {
      at = afterScalar(bytes, at);
      if (at < 0) return -1;
    }
    for (; depth > 0; depth -= 1, at += 1) {
      at = afterWhitespace(bytes, at);
      if (bytes[at] !== closers[depth - 1]) break;
    }
    if (depth === 0) return at;
    if (bytes[at] !== comma) return -1;
    at = closers[depth - 1] === closeBrace ? afterKey(bytes, at + 1) : at + 1;
  }
  return -1;
}

export function afterWhitespace(bytes: Uint8Array, start: number): number {
  // Most JSON has no whitespace, and this much is small enough to be inlined.
  return start < bytes.length && (bytes[start] ?? 0) <= space
    ? skipWhitespace(bytes, start)
    : start;
}

function skipWhitespace(bytes: Uint8Array, start: number): number {
  let at = start;
  while (at < bytes.length && isJsonWhitespace(bytes[at])) at += 1;
  return at;
}

function afterKey(bytes: Uint8Array, start: number): number {
  const end = afterString(bytes, afterWhitespace(bytes, start));
  if (end < 0) return -1;
  const at = afterWhitespace(bytes, end);
  return bytes[at] === colon ? at + 1 : -1;
}

function afterScalar(bytes: Uint8Array, start: number): number {
  const byte = bytes[start];
  if (byte === quote) return afterString(bytes, start);
  if (byte === minus || isDigit(byte)) return afterNumber(bytes, start);
  for (const word of literals) if (spells(bytes, start, word)) return start + word.length;
  return -1;
}

function afterString(bytes: Uint8Array, start: number): number {
  if (bytes[start] !== quote) return -1;
  for (let at = start + 1; at < bytes.length; at += 1) {
    const byte = bytes[at] ?? 0;
    if (byte > quote && byte !== backslash) continue;
    if (byte === quote) return at + 1;
    if (byte < 0x20) return -1;
    if (byte !== backslash) continue;
    at += 1;
    if (isOneOf(bytes[at], '"\\/bfnrt')) continue;
    if (!isOneOf(bytes[at], "u")) return -1;
    for (let i = 1; i <= 4; i += 1) if (!isOneOf(bytes[at + i], hexDigits)) return -1;
  }
  return -1;
}

function afterNumber(bytes: Uint8Array, start: number): number {
  let at = bytes[start] === minus ? start + 1 : start;
  at = bytes[at] === zero ? at + 1 : afterDigits(bytes, at);
  if (bytes[at] === period) at = afterDigits(bytes, at + 1);
  if (bytes[at] !== lowerE && bytes[at] !== upperE) return at;
  return afterDigits(bytes, isOneOf(bytes[at + 1], "+-") ? at + 2 : at + 1);
}

function afterDigits(bytes: Uint8Array, start: number): number {
  let at = start;
  while (isDigit(bytes[at])) at += 1;
  return at > start ? at : -1;
}

function isDigit(byte = 0): boolean {
  return byte >= zero && byte <= zero + 9;
}

function isOneOf(byte: number | undefined, characters: string): boolean {
  for (let i = 0; i < characters.length; i += 1) if (characters.charCodeAt(i) === byte) return true;
  return false;
}

/** Whether the bytes at `start` are those of the ASCII `word`. */
export function spells(bytes: Uint8Array, start: number, word: string): boolean {
  for (let i = 0; i < word.length; i += 1)
    if (bytes[start + i] !== word.charCodeAt(i)) return false;
  return true;
}

export class JsonScanner {
  readonly #names: readonly string[];
  #bytes: Uint8Array = new Uint8Array(0);
  #position = 0;
  /** The deepest nesting seen since `reset`. A top-level object or array counts as 1. */
  depth = 0;

  /** `names`: the ASCII field names that `readFields` looks for. */
  constructor(names: readonly string[] = []) {
    this.#names = names;
  }

  reset(bytes: Uint8Array): this {
    this.#bytes = bytes;
    this.#position = 0;
    this.depth = 0;
    return this;
  }

  /**
   * Returns a view of each named field's value, in the order of `names`, or null if the text is not an
   * object. The last of duplicate fields wins, as in JSON.parse.
   */
  readFields(): readonly (Uint8Array | undefined)[] | null {
    if (!this.#consume(openBrace)) return null;
    this.depth = 1;
    const fields: Uint8Array[] = [];
    if (this.#consume(closeBrace)) return fields;
    do {
      const index = this.#indexOfName(this.#skipValue(1), this.#position);
      if (!this.#consume(colon)) return null;
      const start = this.#skipValue(1);
      if (index >= 0) fields[index] = this.#bytes.subarray(start, this.#position);
    } while (this.#consume(comma));
    return this.#consume(closeBrace) ? fields : null;
  }

  /** Returns a view of each element of an array, up to `countMax` + 1. */
  readElements(countMax = Infinity): readonly Uint8Array[] {
    const elements: Uint8Array[] = [];
    if (!this.#consume(openBracket) || this.#consume(closeBracket)) return elements;
    do elements.push(this.#bytes.subarray(this.#skipValue(1), this.#position));
    while (elements.length <= countMax && this.#consume(comma));
    return elements;
  }

  /** Skips one value of any type and returns its nesting depth. */
  measureDepth(): number {
    this.#skipValue(0);
    return this.depth;
  }

  #skipWhitespace(): void {
    this.#position = afterWhitespace(this.#bytes, this.#position);
  }

  #consume(byte: number): boolean {
    this.#skipWhitespace();
    if (this.#bytes[this.#position] !== byte) return false;
    this.#position += 1;
    return true;
  }

  /** Skips a value that is nested `outerDepth` levels deep, and returns where it started. */
  #skipValue(outerDepth: number): number {
    this.#skipWhitespace();
    const bytes = this.#bytes;
    const start = this.#position;
    let level = 0;
    let at = start;
    for (; at < bytes.length; at += 1) {
      const byte = bytes[at];
      if (byte === quote) {
        for (at += 1; at < bytes.length && bytes[at] !== quote; at += 1)
          if (bytes[at] === backslash) at += 1;
      } else if (byte === openBrace || byte === openBracket) {
        level += 1;
        this.depth = Math.max(this.depth, outerDepth + level);
      } else if (byte === closeBrace || byte === closeBracket) {
        if (level === 0) break;
        level -= 1;
      } else if (level === 0 && (byte === comma || byte === colon || isJsonWhitespace(byte))) {
        break;
      }
    }
    this.#position = Math.min(at, bytes.length);
    return start;
  }

  /** Looks up the quoted name in `[start, end)`. It is decoded only if it contains an escape. */
  #indexOfName(start: number, end: number): number {
    const bytes = this.#bytes;
    let index = 0;
    for (const name of this.#names) {
      let matched = 0;
      while (matched < name.length && bytes[start + 1 + matched] === name.charCodeAt(matched))
        matched += 1;
      if (matched === name.length && end - start === matched + 2) return index;
      if (bytes[start + 1 + matched] === backslash)
        return this.#names.indexOf(unescapeName(bytes.subarray(start + 1, end - 1)));
      index += 1;
    }
    return -1;
  }
}

/** `\uXXXX` is the only escape that can spell a letter. */
function unescapeName(bytes: Uint8Array): string {
  return decoder
    .decode(bytes)
    .replace(/\\u([0-9a-fA-F]{4})/g, (_, hex: string) =>
      String.fromCharCode(Number.parseInt(hex, 16)),
    );
}
