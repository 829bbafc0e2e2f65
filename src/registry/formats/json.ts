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

/** `toNumber` converts the source text of each number, which makes parsing several times as slow. */
export function parseJson(text: string, toNumber?: (source: string) => unknown): unknown {
  const bytes = Buffer.from(text);
  checkDepth(scanner.reset(bytes).measureDepth());
  const { jsonValuesMax } = threadLimits;
  if (bytes.length >= jsonValuesMax && hasMoreJsonValues(bytes, jsonValuesMax))
    throw new Error(`it has more than ${jsonValuesMax} values`);
  if (toNumber === undefined) return JSON.parse(text);
  return JSON.parse(text, (_key, value: unknown, parsed?: { readonly source: string }) =>
    typeof value === "number" && parsed !== undefined ? toNumber(parsed.source) : value,
  );
}

/** A number with over 15 characters or an exponent, or a negative zero. It may also match in a string. */
const unusualNumber = /(?:^|[\s:,[])(?:[-\d.]{16}|(?:[-\d.]+[eE][-+]?\d+|-0[.0]*)(?:[\s,\]}]|$))/;
/** The other numbers that JSON.stringify would write differently. */
const paddedNumber = /\.\d*0(?:[\s,\]}]|$)|0\.0{6}/;

/** Like `parseJson`, but it may skip `toNumber` for the numbers that a double is sure to keep. */
export function parseRecord(text: string, toNumber: (source: string) => unknown): unknown {
  return parseJson(text, unusualNumber.test(text) ? toNumber : undefined);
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
  return (paddedNumber.test(text) ? parseJson : parseRecord)(text, (source) =>
    JSON.rawJSON(source),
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
    let chars = text.length;
    for (let i = 0; i < text.length; i += 1) {
      const code = text.charCodeAt(i);
      if (code < escapeChars.length) chars += escapeChars[code] ?? 0;
    }
    this.spendChars(chars);
    return text;
  }

  spendChars(count: number): void {
    this.#chars += count;
    if (this.#chars > threadLimits.decodedCharsMax) throw new Error("its JSON is too large");
  }
}

/** Throws instead of building a huge text. */
export function stringifyBounded(value: unknown): string {
  const budget = new StringBudget();
  const visit = (each: unknown): void => {
    if (typeof each === "string") budget.spend(each);
    else if (isArray(each)) each.forEach(visit);
    else if (isObject(each)) for (const key in each) visit(each[budget.spend(key)]);
  };
  visit(value);
  return JSON.stringify(value);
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
