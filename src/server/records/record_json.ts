// Renders a stored record as JSON. A key or value that is itself JSON is embedded as stored, other text
// becomes a string, and binary data goes in `keyBase64` or `valueBase64`. Producing the result again
// stores the same bytes, except for line breaks in embedded JSON and whitespace around it. The `text`
// format preserves those too. If a record consists largely of control characters, the fields that
// contain any are binary data.

import { u8At } from "../../base/arrays.ts";
import type { RecordPart } from "../../contracts/log/schema_frame.ts";
import { isJson } from "../../text/json_scanner.ts";
import { encodeHeaders, packedHeaderKey } from "../../wire/packed_headers.ts";
import type { RecordHeader, StoredRecord } from "../../wire/records.ts";
import type { Decoded } from "../registry/serde.ts";
import { isoTime } from "./iso_time.ts";

type Format = "auto" | "text" | "base64" | "schema";

export interface Formats {
  readonly keyFormat?: Format | undefined;
  readonly valueFormat?: Format | undefined;
}

/** A record with more control characters is binary if they are also over an eighth of it. */
const controlsMax = 256;

const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** Returns a single line of JSON that matches `recordViewSchema`. */
export function renderRecord(
  partition: number,
  record: StoredRecord,
  formats: Formats,
  decodedKey: Decoded = null,
  decodedValue: Decoded = null,
): string {
  const timestamp = JSON.stringify(isoTime(record.timestamp));
  const jsonHeaders = jsonHeadersOf(record.headers);
  const hasManyControls = isBinary(record, jsonHeaders);
  const formatOf = (bytes: Uint8Array | null, wanted: Format = "auto"): Format =>
    hasManyControls && controlCountOf(bytes) > 0 ? "base64" : wanted;
  const { keyFormat, valueFormat } = formats;
  const key = renderPart("key", record.key, formatOf(record.key, keyFormat), decodedKey);
  const value = renderPart(
    "value",
    record.value,
    formatOf(record.value, valueFormat),
    decodedValue,
  );
  const entries = jsonHeaders.map((header) => renderHeader(header, formatOf(header.value, "text")));
  const headers = entries.length === 0 ? "" : `,"headers":[${entries.join(",")}]`;
  return `{"partition":${partition},"offset":${record.offset},"timestamp":${timestamp},${key},${value}${headers}}`;
}

function renderPart(
  part: RecordPart,
  bytes: Uint8Array | null,
  format: Format,
  decoded: Decoded,
): string {
  if (decoded === null) return renderField(part, bytes, format === "schema" ? "auto" : format);
  const id = decoded.id === undefined ? "" : `,"${part}SchemaId":${decoded.id}`;
  if ("json" in decoded) return `"${part}":${decoded.json}${id}`;
  return `${renderField(part, bytes, "base64")}${id},"${part}SchemaError":${JSON.stringify(decoded.error)}`;
}

function renderHeader({ key, value }: RecordHeader, format: Format): string {
  return `{"key":${JSON.stringify(key)},${renderField("value", value, format)}}`;
}

/** JSON escapes these with six characters, in one allocation that no limit of a worker can stop. */
function isControl(code: number): boolean {
  return code < 0x20 && code !== 0x09 && code !== 0x0a && code !== 0x0d;
}

function isBinary({ key, value }: StoredRecord, headers: readonly RecordHeader[]): boolean {
  let size = (key?.length ?? 0) + (value?.length ?? 0);
  for (const header of headers) size += header.value?.length ?? 0;
  if (size <= controlsMax) return false;
  let count = controlCountOf(key) + controlCountOf(value);
  for (const header of headers) count += controlCountOf(header.value);
  return count > Math.max(controlsMax, size / 8);
}

function controlCountOf(bytes: Uint8Array | null): number {
  if (bytes === null) return 0;
  let count = 0;
  for (let at = 0; at < bytes.length; at += 1) if (isControl(u8At(bytes, at))) count += 1;
  return count;
}

/**
 * Header keys have no binary form. If they have too many control characters, the record's headers are
 * packed into one, like those of a record that has too many.
 */
export function jsonHeadersOf(headers: readonly RecordHeader[]): readonly RecordHeader[] {
  let count = 0;
  for (const { key } of headers)
    for (let at = 0; at < key.length; at += 1) if (isControl(key.charCodeAt(at))) count += 1;
  if (count <= controlsMax) return headers;
  return [{ key: packedHeaderKey, value: Buffer.concat(encodeHeaders(headers)) }];
}

function renderField(name: string, bytes: Uint8Array | null, format: Format): string {
  if (bytes === null) return `"${name}":null`;
  const text = format === "base64" ? null : decodeUtf8(bytes);
  if (text === null) return `"${name}Base64":"${Buffer.from(bytes).toString("base64")}"`;
  // Line breaks in valid JSON are only whitespace, because strings escape theirs.
  if (format === "auto" && canEmbed(text, bytes))
    return `"${name}":${text.replace(/[\r\n]/g, " ")}`;
  return `"${name}":${JSON.stringify(text)}`;
}

export function decodeUtf8(bytes: Uint8Array): string | null {
  try {
    return decoder.decode(bytes);
  } catch {
    return null;
  }
}

/**
 * Whether the text is JSON that can be embedded unambiguously. A JSON string cannot, because it would
 * lose its quotes, and neither can `null`, which would look like a tombstone.
 */
function canEmbed(text: string, bytes: Uint8Array): boolean {
  // The first character rules out most text that is not JSON.
  if (!/^\s*[-{[0-9tf]/.test(text)) return false;
  if (!isJson(bytes)) return false;
  if (!/^\s*[-0-9]/.test(text)) return true;
  const value = Number(text);
  return JSON.stringify(value) === text || isExact(text, value);
}

/** Most JSON parsers read a number into a double, which preserves this many decimal digits. */
const doubleDigits = 15;

/** Whether parsing the number lost no precision. True for `1.10`, false for `9007199254740993`. */
function isExact(text: string, value: number): boolean {
  const [mantissa = ""] = text.trim().split(/e/i);
  const digits = mantissa.replace(/[-.]/g, "").replace(/^0+/, "").length;
  const isInRange = Number.isFinite(value) && (value !== 0 || digits === 0);
  return digits <= doubleDigits && isInRange;
}
