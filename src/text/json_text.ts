// JSON that is kept as text. JSON.parse interns keys and short strings in one table per thread, where
// colliding ones slow down every later parse for as long as they are kept. Nothing here interns.

import { jsonValuesMax } from "../limits/limits.ts";
import { afterScalar, afterWhitespace, hasMoreJsonValues, JsonScanner } from "./json_scanner.ts";

/** A value that `stringifyJson` writes as `text`. */
export class JsonText {
  readonly text: string;

  constructor(text: string) {
    this.text = text;
  }
}

/** Marks where a `JsonText` goes. JSON.stringify never escapes a slash, so no value can spell it. */
const marker = String.raw`"\/"`;

/** JSON.stringify for an object or array that may contain `JsonText`. `visit` sees each value. */
export function stringifyJson(
  value: unknown,
  visit?: (key: string, value: unknown) => void,
): string {
  const texts: string[] = [];
  const json = JSON.stringify(value, (key, each: unknown) => {
    visit?.(key, each);
    if (!(each instanceof JsonText)) return each;
    texts.push(each.text);
    return JSON.rawJSON(marker);
  });
  if (texts.length === 0) return json;
  return json
    .split(marker)
    .flatMap((part, i) => [part, texts[i] ?? ""])
    .join("");
}

const quote = 0x22;
const openBracket = 0x5b;
const closeBracket = 0x5d;
const openBrace = 0x7b;
const closeBrace = 0x7d;
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });
const scanner = new JsonScanner();
/** Makes a string too long for JSON.parse to intern. */
const padding = " ".repeat(64);
const arrayIndexMax = 2 ** 32 - 2;

// The functions below take one value of a text that `isJson` accepts.

/** Returns a string, number, boolean or null as its value, and anything else as its text. */
export function readScalar(json: Uint8Array): unknown {
  if (json[0] === quote) return readString(json);
  const text = decoder.decode(json);
  return json[0] === openBrace || json[0] === openBracket ? new JsonText(text) : JSON.parse(text);
}

function readString(json: Uint8Array): string {
  const text = decoder.decode(json.subarray(1, -1));
  if (!text.includes("\\")) return text;
  return String(JSON.parse(`"${padding}${text}"`)).slice(padding.length);
}

/** The fields of an object, or none for another value. The last of duplicate fields wins. */
export function readMembers(json: Uint8Array): Map<string, Uint8Array> {
  const entries = scanner.reset(json).readEntries();
  return new Map(entries.map(([name, value]) => [readString(name), value]));
}

/**
 * Spells a value as JSON.stringify would after JSON.parse, so that it compares equal to the same value
 * in a request. One with more values than a request can have stays as it is.
 */
export function normalizeJson(json: Uint8Array): JsonText {
  return new JsonText(hasMoreJsonValues(json, jsonValuesMax) ? decoder.decode(json) : spell(json));
}

/** Scans each byte once, however deep it is nested. */
function spell(json: Uint8Array): string {
  let at = 0;
  const peek = (): number | undefined => json[(at = afterWhitespace(json, at))];
  const takeScalar = (): Uint8Array => json.subarray(at, (at = afterScalar(json, at)));

  /** Steps over the bracket or comma before an element, or over the closing bracket. */
  function hasElement(closer: number): boolean {
    const isEnd = peek() === closer;
    at += 1;
    if (isEnd || peek() !== closer) return !isEnd;
    at += 1;
    return false;
  }

  function spellValue(): string {
    if (peek() === openBracket) {
      const elements: string[] = [];
      while (hasElement(closeBracket)) elements.push(spellValue());
      return `[${elements.join()}]`;
    }
    if (peek() !== openBrace) return JSON.stringify(readScalar(takeScalar()));
    const values = new Map<string, string>();
    while (hasElement(closeBrace)) {
      const name = readString(takeScalar());
      at = afterWhitespace(json, at) + 1;
      values.set(name, spellValue());
    }
    const members = Array.from(values, ([name, value]) => ({
      rank: rankOf(name),
      text: `${JSON.stringify(name)}:${value}`,
    }));
    const texts = members.sort((a, b) => a.rank - b.rank).map(({ text }) => text);
    return `{${texts.join()}}`;
  }

  return spellValue();
}

/** An object lists its integer keys first, in ascending order. */
function rankOf(name: string): number {
  return Math.min(/^(0|[1-9]\d{0,9})$/.test(name) ? Number(name) : Infinity, arrayIndexMax + 1);
}
