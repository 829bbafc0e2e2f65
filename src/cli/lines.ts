// Records as lines of text: NDJSON, in and out, without loss. Keys and values that are UTF-8 stand as
// text (`key`, `value`), others as base64 (`keyBase64`, `valueBase64`). Lines that the HTTP API gives
// are read too: there a value that is JSON stands as it was stored.

import { setImmediate } from "node:timers/promises";
import type { Bytes, ConsumedRecord } from "../client/client.ts";
import { JsonScanner } from "../base/json_scanner.ts";
import { CommandError, CommandExit } from "./failure.ts";

const strict = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
/** Of JSON, in front of which some programs write a byte order mark. */
const decoder = new TextDecoder("utf-8", { fatal: true });

/** Null: the bytes are no UTF-8. */
export function textOf(bytes: Uint8Array): string | null {
  try {
    return strict.decode(bytes);
  } catch {
    return null; // TextDecoder throws for nothing else
  }
}

/** Text, or what can be shown of other bytes: their hexadecimal digits. */
export function shown(bytes: Uint8Array | null): string {
  if (bytes === null) return "";
  return textOf(bytes) ?? `0x${Buffer.from(bytes).toString("hex")}`;
}

function member(name: string, bytes: Uint8Array | null): Readonly<Record<string, string | null>> {
  if (bytes === null) return { [name]: null };
  const text = textOf(bytes);
  return text === null
    ? { [`${name}Base64`]: Buffer.from(bytes).toString("base64") }
    : { [name]: text };
}

export function lineOf(topic: string, partition: number, record: ConsumedRecord): string {
  const { offset, timestamp, key, value, headers } = record;
  return JSON.stringify({
    topic,
    partition,
    offset,
    timestamp,
    ...member("key", key),
    ...member("value", value),
    ...(headers.length === 0
      ? {}
      : { headers: headers.map((each) => ({ name: each.key, ...member("value", each.value) })) }),
  });
}

export interface LineRecord {
  readonly key: Bytes;
  readonly value: Bytes;
  readonly headers: readonly (readonly [name: string, value: Bytes])[];
  readonly partition: number | null;
  readonly timestamp: number | null;
}

const members = new Set([
  ...["topic", "partition", "offset", "timestamp", "headers"],
  ...["key", "keyBase64", "value", "valueBase64"],
]);

function isTable(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

/** The bytes of a member, as they were written: no number loses a digit. */
function written(line: Uint8Array, name: string): Uint8Array {
  const object = line.subarray(line.indexOf(0x7b));
  return new JsonScanner([name]).reset(object).readFields()?.[0] ?? object;
}

/** Years behind 9999 as well, as the HTTP API writes them. */
const rfc3339 = /^(\+\d{2})?\d{4}-\d{2}-\d{2}T\d{2}:\d{2}:\d{2}(\.\d+)?(Z|[+-]\d{2}:\d{2})$/i;

/** Milliseconds since 1970 of an RFC 3339 time; NaN: it is none. */
export function timeOf(text: string): number {
  return rfc3339.test(text) ? Date.parse(text) : Number.NaN;
}

/** @throws CommandError that names the line. */
export function recordOf(line: Uint8Array, place: string): LineRecord {
  const fail = (words: string): never => {
    throw new CommandError(
      CommandExit.failed,
      `${place}: ${words}`,
      'a line looks like {"key":"k","value":"v"}; see: pyralog export --help',
    );
  };
  const bytesOf = (table: Readonly<Record<string, unknown>>, name: string): Bytes => {
    const text = table[name];
    const base64 = table[`${name}Base64`];
    if (base64 === undefined) {
      if (text === undefined || text === null) return null;
      if (typeof text !== "string")
        return table === outermost ? written(line, name) : fail(`"${name}" of a header is no text`);
      return text.isWellFormed()
        ? text
        : fail(`"${name}" has half a character; say it as "${name}Base64"`);
    }
    const usable = typeof base64 === "string" && /^[A-Za-z0-9+/]*={0,2}$/.test(base64);
    return usable ? Buffer.from(base64, "base64") : fail(`"${name}Base64" is no base64`);
  };
  const wholeOf = (table: Readonly<Record<string, unknown>>, name: string): number | null => {
    const value = table[name];
    if (value === undefined || value === null) return null;
    const usable = typeof value === "number" && Number.isSafeInteger(value) && value >= -1;
    return usable ? value : fail(`"${name}" is no whole number`);
  };
  const timeIn = (table: Readonly<Record<string, unknown>>): number | null => {
    const { timestamp } = table;
    if (typeof timestamp !== "string") return wholeOf(table, "timestamp");
    const ms = timeOf(timestamp);
    return ms >= 0
      ? ms
      : fail(`"timestamp" is no time since 1970, such as 2026-01-02T03:04:05.678Z`);
  };
  let table: unknown = null;
  try {
    table = JSON.parse(decoder.decode(line));
  } catch (error) {
    fail(`no JSON: ${error instanceof Error ? error.message : String(error)}`);
  }
  if (!isTable(table)) return fail("no JSON object");
  const outermost = table;
  for (const name of Object.keys(table)) if (!members.has(name)) fail(`unknown member "${name}"`);
  const headers: unknown = table["headers"] ?? [];
  if (!Array.isArray(headers)) return fail('"headers" is no list');
  return {
    key: bytesOf(table, "key"),
    value: bytesOf(table, "value"),
    headers: headers.map((each: unknown) => {
      if (!isTable(each)) return fail("a header is no object");
      // `key` as HTTP says it.
      const name = each["name"] ?? each["key"];
      return typeof name === "string"
        ? [name, bytesOf(each, "value")]
        : fail("a header has no name");
    }),
    partition: wholeOf(table, "partition"),
    timestamp: timeIn(table),
  };
}

const newline = 0x0a;
/** A file is read without a turn of the event loop: answers and signals get one after so much. */
const turnBytes = 65_536;

/**
 * Lines of a stream as the bytes that they are, without the newline at their end; the last one may
 * lack it. They are views of what the stream gave.
 */
export async function* linesOf(
  stream: AsyncIterable<Uint8Array>,
  onBytes: (count: number) => void = () => {},
): AsyncGenerator<Uint8Array> {
  let begun: Uint8Array[] = [];
  let turned = 0;
  for await (const chunk of stream) {
    onBytes(chunk.length);
    let start = 0;
    for (let end = chunk.indexOf(newline); end >= 0; end = chunk.indexOf(newline, start)) {
      const rest = chunk.subarray(start, end);
      yield begun.length === 0 ? rest : Buffer.concat([...begun, rest]);
      begun = [];
      turned += end + 1 - start;
      start = end + 1;
      if (turned < turnBytes) continue;
      turned = 0;
      await setImmediate();
    }
    if (start < chunk.length) begun.push(chunk.subarray(start));
  }
  if (begun.length > 0) yield Buffer.concat(begun);
}
