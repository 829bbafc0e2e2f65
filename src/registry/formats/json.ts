// JSON with a depth limit and without rounding of 64-bit integers.

import { hasMoreJsonValues, JsonScanner } from "../../text/json_scanner.ts";
import { checkDepth } from "./format.ts";
import { threadLimits } from "./thread_limits.ts";

declare global {
  /** Source text access (ECMAScript 2026). */
  interface JSON {
    rawJSON(text: string): object;
    isRawJSON(value: unknown): boolean;
  }
}

export type JsonObject = Readonly<Record<string, unknown>>;

const scanner = new JsonScanner();

export function isArray(value: unknown): value is readonly unknown[] {
  return Array.isArray(value);
}

export function isObject(value: unknown): value is JsonObject {
  return typeof value === "object" && value !== null && !isArray(value) && !JSON.isRawJSON(value);
}

/** `toNumber` converts the source text of each number. */
export function parseJson(text: string, toNumber: (source: string) => unknown = Number): unknown {
  const bytes = Buffer.from(text);
  checkDepth(scanner.reset(bytes).measureDepth());
  if (hasMoreJsonValues(bytes, threadLimits.jsonValuesMax))
    throw new Error(`it has more than ${threadLimits.jsonValuesMax} values`);
  return JSON.parse(text, (_key, value: unknown, parsed?: { readonly source: string }) =>
    typeof value === "number" && parsed !== undefined ? toNumber(parsed.source) : value,
  );
}

/** Replaces the Java-style comments outside strings with spaces. */
export function stripComments(text: string): string {
  const kept: string[] = [];
  let start = 0;
  for (let i = 0, isInString = false; i < text.length; i += 1) {
    if (text[i] === '"') isInString = !isInString;
    else if (isInString) i += text[i] === "\\" ? 1 : 0;
    else if (text.startsWith("//", i) || text.startsWith("/*", i)) {
      const terminator = text[i + 1] === "/" ? "\n" : "*/";
      const end = text.indexOf(terminator, i + 2);
      kept.push(text.slice(start, i));
      start = end < 0 ? text.length : end + terminator.length;
      i = start - 1;
    }
  }
  return [...kept, text.slice(start)].join(" ");
}

/** JSON.stringify writes the numbers of the result exactly as they were. */
export function parseVerbatim(text: string): unknown {
  return parseJson(text, (source) => JSON.rawJSON(source));
}

/** Passes the 64-bit integers that a double would round to `toLong`. */
export function parseWithLongs(text: string, toLong: (digits: string) => unknown): unknown {
  return parseJson(text, (source) =>
    !Number.isSafeInteger(Number(source)) && /^-?\d{16,20}$/.test(source)
      ? toLong(source)
      : Number(source),
  );
}

/** The characters that JSON.stringify adds for each code up to the backslash. */
const escapeChars = Uint8Array.from(
  { length: 0x5d },
  (_, code) => JSON.stringify(String.fromCharCode(code)).length - 3,
);

/** Bounds the strings in the JSON of one record. A worker cannot be interrupted while it escapes one. */
export class StringBudget {
  #chars = 0;

  /** Decoded text has no lone surrogates, so their escapes are not counted. */
  spend(text: string): string {
    let chars = this.#chars + text.length;
    for (let i = 0; i < text.length; i += 1) {
      const code = text.charCodeAt(i);
      if (code < escapeChars.length) chars += escapeChars[code] ?? 0;
    }
    if (chars > threadLimits.decodedCharsMax) throw new Error("its JSON is too large");
    this.#chars = chars;
    return text;
  }
}

/** Throws instead of building a huge text. */
export function stringifyBounded(value: unknown): string {
  const budget = new StringBudget();
  return JSON.stringify(value, (key, each: unknown) => {
    budget.spend(key);
    return typeof each === "string" ? budget.spend(each) : each;
  });
}

export function sortKeys(value: unknown): unknown {
  if (isArray(value)) return value.map(sortKeys);
  if (!isObject(value)) return value;
  return Object.fromEntries(
    Object.keys(value)
      .sort()
      .map((key) => [key, sortKeys(value[key])]),
  );
}
