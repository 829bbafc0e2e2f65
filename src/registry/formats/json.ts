// JSON with a depth limit and without rounding of 64-bit integers.

import { hasMoreJsonValues, JsonScanner } from "../../text/json_scanner.ts";
import { registryLimits } from "../contract.ts";
import { checkDepth } from "./format.ts";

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
  if (hasMoreJsonValues(bytes, registryLimits.valuesMax))
    throw new Error(`it has more than ${registryLimits.valuesMax} values`);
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

/** Throws instead of building a huge text, because a worker cannot be interrupted meanwhile. */
export function stringifyBounded(value: unknown): string {
  let chars = 0;
  return JSON.stringify(value, (key, each: unknown) => {
    chars += key.length + (typeof each === "string" ? each.length : 0);
    if (chars > registryLimits.decodedBytesMax) throw new Error("its JSON is too large");
    return each;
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
