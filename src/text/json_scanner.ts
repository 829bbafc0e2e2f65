// Finds the source bytes of values in a JSON text, so that they can be stored exactly as written. The
// scanner only matches brackets and quotes, in linear time. JSON.parse validates the text.

const quote = 0x22;
const comma = 0x2c;
const colon = 0x3a;
const openBracket = 0x5b;
const backslash = 0x5c;
const closeBracket = 0x5d;
const openBrace = 0x7b;
const closeBrace = 0x7d;

const decoder = new TextDecoder();

export function isJsonWhitespace(byte: number | undefined): boolean {
  return byte === 0x20 || byte === 0x0a || byte === 0x0d || byte === 0x09;
}

/** The number of values that parsing a valid text would create, at any depth, up to `countMax` + 1. */
export function countJsonValues(bytes: Uint8Array, countMax: number): number {
  let count = 1;
  let isFirst = false;
  for (let at = 0; at < bytes.length && count <= countMax; at += 1) {
    const byte = bytes[at];
    if (isJsonWhitespace(byte)) continue;
    if (byte === comma || (isFirst && byte !== closeBrace && byte !== closeBracket)) count += 1;
    isFirst = byte === openBrace || byte === openBracket;
    if (byte === quote)
      for (at += 1; at < bytes.length && bytes[at] !== quote; at += 1)
        if (bytes[at] === backslash) at += 1;
  }
  return count;
}

/** JSON.parse cannot be interrupted, and a value takes many times its size in the text. */
export function hasMoreJsonValues(bytes: Uint8Array, countMax: number): boolean {
  return bytes.length > 2 * countMax && countJsonValues(bytes, countMax) > countMax;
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

  /** Returns a view of each element of an array. */
  readElements(): readonly Uint8Array[] {
    const elements: Uint8Array[] = [];
    if (!this.#consume(openBracket) || this.#consume(closeBracket)) return elements;
    do elements.push(this.#bytes.subarray(this.#skipValue(1), this.#position));
    while (this.#consume(comma));
    return elements;
  }

  /** Skips one value of any type and returns its nesting depth. */
  measureDepth(): number {
    this.#skipValue(0);
    return this.depth;
  }

  #skipWhitespace(): void {
    while (isJsonWhitespace(this.#bytes[this.#position])) this.#position += 1;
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
