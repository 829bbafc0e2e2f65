// Finds text in UTF-8 bytes, ignoring case, without converting them to a string. A comparison usually
// skips as many bytes as the text has. Source: Horspool, "Practical fast searching in strings".

import { hasBytesAt } from "../../base/arrays.ts";

const encoder = new TextEncoder();
const caselessRun = /[ -@[-`{-~]{3,}/g;
const jsonEscape = /\\(?:u[0-9a-fA-F]{4}|["\\/bfnrt])/g;
/** The characters that have an escape besides \uXXXX. */
const shortEscaped = /["\\/\b\f\n\r\t]/;
/** JSON is often embedded in a string of other JSON. */
const escapeLevelsMax = 3;

export class TextFinder {
  readonly text: string;
  /** The cases of each character. They are equally long, so "ß" does not match "SS". */
  readonly #characters: readonly (readonly Uint8Array[])[];
  readonly #size: number;
  /** A part without letters, such as the digits of an ID, which the runtime finds much faster. */
  readonly #anchor: Uint8Array;
  readonly #anchorStart: number;
  /** How far the text may move, by the byte under its end. 0 means that it may match there. */
  readonly #shifts = new Int32Array(256);
  /** How an escape starts that may stand for a character of the text. */
  readonly #escape: Uint8Array;

  constructor(text: string) {
    this.text = text;
    this.#escape = Buffer.from(shortEscaped.test(text) ? "\\" : "\\u");
    this.#characters = Array.from(text, (char) => {
      const cases = new Set([char, char.toLowerCase(), char.toUpperCase()]);
      const size = Buffer.byteLength(char);
      return Array.from(cases, (each) => encoder.encode(each)).filter(
        (each) => each.length === size,
      );
    });
    this.#size = Buffer.byteLength(text);
    const runs = Array.from(text.matchAll(caselessRun), ([run]) => run);
    const [longest = ""] = runs.sort((a, b) => b.length - a.length);
    this.#anchor = Buffer.from(longest);
    this.#anchorStart = Buffer.byteLength(text.slice(0, text.indexOf(longest)));
    this.#shifts.fill(this.#size);
    let remaining = this.#size;
    for (const cases of this.#characters) {
      for (const i of cases[0]?.keys() ?? []) {
        remaining -= 1;
        for (const bytes of cases) this.#shifts[bytes[i] ?? 0] = remaining;
      }
    }
  }

  /** Returns the position of the first occurrence at or after `from`, or Infinity. */
  find(bytes: Uint8Array, from = 0): number {
    if (this.#anchor.length > 0) return this.#findByAnchor(bytes, from);
    const shifts = this.#shifts;
    for (let last = from + this.#size - 1; last < bytes.length;) {
      const shift = shifts[bytes[last] ?? 0] ?? 0;
      if (shift === 0 && this.#isAt(bytes, last + 1 - this.#size)) return last + 1 - this.#size;
      last += shift || 1;
    }
    return Number.POSITIVE_INFINITY;
  }

  /** Like `find`, for a JSON escape that may hide the text. */
  findEscape(bytes: Uint8Array, from = 0): number {
    const at = bufferOf(bytes).indexOf(this.#escape, from);
    return at < 0 ? Number.POSITIVE_INFINITY : at;
  }

  /** Whether the text occurs in the bytes as they are, or once their JSON escapes are undone. */
  isIn(field: Uint8Array): boolean {
    for (let bytes = field, level = 0; this.find(bytes) === Infinity; level += 1) {
      if (level === escapeLevelsMax || this.findEscape(bytes) === Infinity) return false;
      const text = bufferOf(bytes).toString();
      bytes = Buffer.from(text.replace(jsonEscape, (each) => String(JSON.parse(`"${each}"`))));
    }
    return true;
  }

  #findByAnchor(bytes: Uint8Array, from: number): number {
    const buffer = bufferOf(bytes);
    for (let start = from; ; start += 1) {
      start = buffer.indexOf(this.#anchor, start + this.#anchorStart) - this.#anchorStart;
      if (start < from) return Number.POSITIVE_INFINITY;
      if (this.#isAt(bytes, start)) return start;
    }
  }

  #isAt(bytes: Uint8Array, start: number): boolean {
    let at = start;
    for (const cases of this.#characters) {
      let size = 0;
      for (const each of cases) if (hasBytesAt(bytes, at, each.length, each)) size = each.length;
      if (size === 0) return false;
      at += size;
    }
    return true;
  }
}

function bufferOf(bytes: Uint8Array): Buffer {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
}
