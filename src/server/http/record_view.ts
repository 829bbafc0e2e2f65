// A stored record as people and programs read it. Text that is JSON is shown as it was stored, other
// text as a string, and bytes that are no text as base64 in `valueBase64` and `keyBase64`. Sent back it
// is the same record, but for space around JSON and line breaks in it; the format `text` keeps those.

import { Type } from "@sinclair/typebox";
import { jsonDepthMax } from "../../base/limits.ts";
import type { StoredRecord } from "../../wire/records.ts";
import { JsonScan } from "../../base/json_text.ts";
import { headerSchema } from "./ingest/record_json.ts";
import { isoTime, offsetSchema, partitionSchema, timeSchema } from "./routes/schemas.ts";

export const formatSchema = Type.Union(
  [Type.Literal("auto"), Type.Literal("text"), Type.Literal("base64")],
  { description: "auto (default) shows JSON as JSON; text shows characters; base64 shows bytes." },
);
export type Format = "auto" | "text" | "base64";

export const viewSchema = Type.Object({
  partition: partitionSchema,
  offset: offsetSchema,
  timestamp: Type.Union([timeSchema, Type.Null()]),
  key: Type.Optional(Type.Unknown()),
  keyBase64: Type.Optional(Type.String()),
  value: Type.Optional(Type.Unknown()),
  valueBase64: Type.Optional(Type.String()),
  headers: Type.Optional(Type.Array(headerSchema)),
});

export interface Formats {
  readonly keyFormat?: Format;
  readonly valueFormat?: Format;
}

const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
const scan = new JsonScan();

/** One line of JSON. */
export function viewOf(partition: number, record: StoredRecord, formats: Formats): string {
  const time = isoTime(record.timestamp);
  const when = time === null ? "null" : `"${time}"`;
  const key = member("key", record.key, formats.keyFormat ?? "auto");
  const value = member("value", record.value, formats.valueFormat ?? "auto");
  const { headers, offset } = record;
  const shown = headers.length === 0 ? "" : `,"headers":[${headers.map(headerOf).join(",")}]`;
  return `{"partition":${partition},"offset":${offset},"timestamp":${when},${key},${value}${shown}}`;
}

function headerOf({ key, value }: StoredRecord["headers"][number]): string {
  return `{"key":${JSON.stringify(key)},${member("value", value, "text")}}`;
}

function member(name: string, bytes: Uint8Array | null, format: Format): string {
  if (bytes === null) return `"${name}":null`;
  const text = format === "base64" ? null : textOf(bytes);
  if (text === null) return `"${name}Base64":"${Buffer.from(bytes).toString("base64")}"`;
  if (format === "auto" && isPlainJson(text, bytes)) return `"${name}":${inOneLine(text)}`;
  return `"${name}":${JSON.stringify(text)}`;
}

function textOf(bytes: Uint8Array): string | null {
  try {
    return decoder.decode(bytes);
  } catch {
    return null;
  }
}

/**
 * Whether the text may stand among JSON as it is. A string and `null` may not: they would read as the
 * characters between the quotes, and as a tombstone.
 */
function isPlainJson(text: string, bytes: Uint8Array): boolean {
  // Most text that is no JSON is told apart by its first character.
  if (!/^\s*[-{[0-9tf]/.test(text)) return false;
  if (scan.reset(bytes).nesting() > jsonDepthMax) return false;
  try {
    const value: unknown = JSON.parse(text);
    return typeof value !== "number" || JSON.stringify(value) === text || isExact(text, value);
  } catch {
    return false;
  }
}

/** Most readers take a number for a double, which keeps so many decimal digits of any. */
const doubleDigits = 15;

/** Whether the double of a number in JSON has its value, as 1.1 has that of 1.10. */
function isExact(text: string, value: number): boolean {
  const [mantissa = ""] = text.trim().split(/e/i);
  const digits = mantissa.replace(/[-.]/g, "").replace(/^0+/, "").length;
  const isInRange = Number.isFinite(value) && (value !== 0 || digits === 0);
  return digits <= doubleDigits && isInRange;
}

/** Line breaks of a JSON text lie between its tokens: inside a string they are escaped. */
function inOneLine(text: string): string {
  return text.includes("\n") || text.includes("\r") ? text.replace(/[\r\n]/g, " ") : text;
}
