// Lossless conversion between records and NDJSON. UTF-8 keys and values are strings (`key`,
// `value`), and others are base64 (`keyBase64`, `valueBase64`). The HTTP API's lines, which embed
// JSON values directly, are accepted too.

import { isRfc3339 } from "../text/units.ts";
import { setImmediate } from "node:timers/promises";
import type { Bytes, ConsumedRecord } from "../client/client.ts";
import { JsonScanner } from "../text/json_scanner.ts";
import { CommandError, CommandExit } from "./command_error.ts";

const strict = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
/** Strips the byte order mark that some programs write before JSON. */
const decoder = new TextDecoder("utf-8", { fatal: true });

/** Returns null for invalid UTF-8. */
function decodeUtf8(bytes: Uint8Array): string | null {
  try {
    return strict.decode(bytes);
  } catch {
    return null; // TextDecoder throws for nothing else
  }
}

/** Returns the text, or hexadecimal digits for binary data. */
export function toDisplayText(bytes: Uint8Array | null): string {
  if (bytes === null) return "";
  return decodeUtf8(bytes) ?? `0x${Buffer.from(bytes).toString("hex")}`;
}

function encodeField(
  name: string,
  bytes: Uint8Array | null,
): Readonly<Record<string, string | null>> {
  if (bytes === null) return { [name]: null };
  const text = decodeUtf8(bytes);
  return text === null
    ? { [`${name}Base64`]: Buffer.from(bytes).toString("base64") }
    : { [name]: text };
}

export function formatLine(topic: string, partition: number, record: ConsumedRecord): string {
  const { offset, timestamp, key, value, headers } = record;
  return JSON.stringify({
    topic,
    partition,
    offset,
    timestamp,
    ...encodeField("key", key),
    ...encodeField("value", value),
    ...(headers.length === 0
      ? {}
      : {
          headers: headers.map((each) => ({ name: each.key, ...encodeField("value", each.value) })),
        }),
  });
}

export interface LineRecord {
  readonly key: Bytes;
  readonly value: Bytes;
  readonly headers: readonly (readonly [name: string, value: Bytes])[];
  readonly partition: number | null;
  readonly timestamp: number | null;
}

const knownFields = new Set([
  ...["topic", "partition", "offset", "timestamp", "headers"],
  ...["key", "keyBase64", "value", "valueBase64"],
]);

export function isObject(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

/** Returns a field's JSON source text, so that numbers keep all their digits. */
function rawField(line: Uint8Array, name: string): Uint8Array {
  const object = line.subarray(line.indexOf(0x7b));
  return new JsonScanner([name]).reset(object).readFields()?.[0] ?? object;
}

/** Parses an RFC 3339 time to epoch milliseconds. Returns NaN if it is invalid. */
export function parseTime(text: string): number {
  return isRfc3339(text) ? Date.parse(text) : Number.NaN;
}

/** @throws CommandError that names the line. */
export function parseLine(line: Uint8Array, location: string): LineRecord {
  const fail = (message: string): never => {
    throw new CommandError(
      CommandExit.failed,
      `${location}: ${message}`,
      'a line looks like {"key":"k","value":"v"}; see: pyralog export --help',
    );
  };
  const readBytes = (object: Readonly<Record<string, unknown>>, name: string): Bytes => {
    const text = object[name];
    const base64 = object[`${name}Base64`];
    if (base64 === undefined) {
      if (text === undefined || text === null) return null;
      if (typeof text !== "string")
        return object === outermost
          ? rawField(line, name)
          : fail(`"${name}" of a header must be a string`);
      return text.isWellFormed()
        ? text
        : fail(`"${name}" contains a lone surrogate; use "${name}Base64"`);
    }
    const usable = typeof base64 === "string" && /^[A-Za-z0-9+/]*={0,2}$/.test(base64);
    return usable ? Buffer.from(base64, "base64") : fail(`"${name}Base64" is not valid base64`);
  };
  const readInteger = (object: Readonly<Record<string, unknown>>, name: string): number | null => {
    const value = object[name];
    if (value === undefined || value === null) return null;
    const usable = typeof value === "number" && Number.isSafeInteger(value) && value >= -1;
    return usable ? value : fail(`"${name}" must be an integer of at least -1`);
  };
  const readTimestamp = (object: Readonly<Record<string, unknown>>): number | null => {
    const { timestamp } = object;
    if (typeof timestamp !== "string") return readInteger(object, "timestamp");
    const ms = parseTime(timestamp);
    return ms >= 0
      ? ms
      : fail(`"timestamp" must be a time since 1970, such as 2026-01-02T03:04:05.678Z`);
  };
  let object: unknown = null;
  try {
    object = JSON.parse(decoder.decode(line));
  } catch (error) {
    fail(`invalid JSON: ${error instanceof Error ? error.message : String(error)}`);
  }
  if (!isObject(object)) return fail("expected a JSON object");
  const outermost = object;
  for (const name of Object.keys(object))
    if (!knownFields.has(name)) fail(`unknown field "${name}"`);
  const headers: unknown = object["headers"] ?? [];
  if (!Array.isArray(headers)) return fail('"headers" must be an array');
  return {
    key: readBytes(object, "key"),
    value: readBytes(object, "value"),
    headers: headers.map((each: unknown) => {
      if (!isObject(each)) return fail("a header must be an object");
      // The HTTP API calls it `key`.
      const name = each["name"] ?? each["key"];
      return typeof name === "string"
        ? [name, readBytes(each, "value")]
        : fail("a header has no name");
    }),
    partition: readInteger(object, "partition"),
    timestamp: readTimestamp(object),
  };
}

const newline = 0x0a;
/**
 * Reading a file never yields by itself, so yield after this many bytes to handle responses and
 * signals.
 */
const yieldBytes = 65_536;

/**
 * Splits a stream into lines without their newline. The lines may be views of the stream's chunks.
 */
export async function* splitLines(
  stream: AsyncIterable<Uint8Array>,
  onBytes: (count: number) => void = () => {},
): AsyncGenerator<Uint8Array> {
  let partial: Uint8Array[] = [];
  let bytesSinceYield = 0;
  for await (const chunk of stream) {
    onBytes(chunk.length);
    let start = 0;
    for (let end = chunk.indexOf(newline); end >= 0; end = chunk.indexOf(newline, start)) {
      const rest = chunk.subarray(start, end);
      yield partial.length === 0 ? rest : Buffer.concat([...partial, rest]);
      partial = [];
      bytesSinceYield += end + 1 - start;
      start = end + 1;
      if (bytesSinceYield < yieldBytes) continue;
      bytesSinceYield = 0;
      await setImmediate();
    }
    if (start < chunk.length) partial.push(chunk.subarray(start));
  }
  if (partial.length > 0) yield Buffer.concat(partial);
}
