// Renders a stored record as JSON. A value that is itself JSON is embedded as stored, and so is a
// key that is a JSON object or array. Other text becomes a string, and binary data goes in
// `keyBase64` or `valueBase64`. Producing the result again stores the same bytes, except for line
// breaks in embedded JSON and whitespace around it. The `text` format preserves those too. If a
// record consists largely of control characters, the fields that contain any are binary data.

import { isUtf8 } from "node:buffer";
import { u8At } from "../../base/arrays.ts";
import type { RecordPart } from "../../contracts/log/schema_frame.ts";
import { afterWhitespace, isJson } from "../../text/json_scanner.ts";
import { encodeHeaders, packedHeaderKey } from "../../wire/packed_headers.ts";
import type { RecordHeader, StoredRecord } from "../../wire/records.ts";
import type { Decoded } from "../schemas/serde.ts";
import { isoTime } from "./iso_time.ts";

type Format = "auto" | "text" | "base64" | "schema";
/** For a field that is not embedded. */
type Encoding = "text" | "base64";

export interface Formats {
  readonly keyFormat?: Format | undefined;
  readonly valueFormat?: Format | undefined;
}

/** A record with more control characters is binary if they are also over an eighth of it. */
const controlsMax = 256;

const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

const [lineFeed, carriageReturn, space] = [0x0a, 0x0d, 0x20];

/** Collects a JSON text as UTF-8, so that embedded JSON is copied and never decoded. */
export class JsonWriter {
  readonly #sink = new Bun.ArrayBufferSink();
  /** Text that follows what the sink has. One write costs more than several concatenations. */
  #text = "";

  write(text: string): void {
    this.#text += text;
  }

  /** Writes a single line that matches `recordViewSchema`, without the closing brace. */
  writeOpenRecord(
    partition: number,
    record: StoredRecord,
    formats: Formats,
    decodedKey: Decoded = null,
    decodedValue: Decoded = null,
  ): void {
    const { key, value, offset } = record;
    const embedsKey = decodedKey === null && canEmbed("key", key, formats.keyFormat);
    const embedsValue = decodedValue === null && canEmbed("value", value, formats.valueFormat);
    const headers = jsonHeadersOf(record.headers);
    const hasManyControls = isBinary(record, headers, embedsValue);
    const formatOf = (bytes: Uint8Array | null, wanted?: Format): Encoding =>
      wanted === "base64" || (hasManyControls && controlCountOf(bytes) > 0) ? "base64" : "text";
    const time = isoTime(record.timestamp);
    this.write(`{"partition":${partition},"offset":${offset},"timestamp":${time && `"${time}"`},`);
    if (key !== null && embedsKey) this.#embed('"key":', key);
    else this.write(renderPart("key", key, formatOf(key, formats.keyFormat), decodedKey));
    if (value !== null && embedsValue) this.#embed(',"value":', value);
    else
      this.write(
        `,${renderPart("value", value, formatOf(value, formats.valueFormat), decodedValue)}`,
      );
    if (headers.length === 0) return;
    this.write(
      `,"headers":[${headers.map((each) => renderHeader(each, formatOf(each.value))).join()}]`,
    );
  }

  /** Line breaks in valid JSON are only whitespace, because strings escape theirs. */
  #embed(prefix: string, json: Uint8Array): void {
    this.#sink.write(this.#text + prefix);
    this.#text = "";
    const isOneLine = !json.includes(lineFeed) && !json.includes(carriageReturn);
    this.#sink.write(
      isOneLine
        ? json
        : json.map((byte) => (byte === lineFeed || byte === carriageReturn ? space : byte)),
    );
  }

  end(suffix = ""): Uint8Array<ArrayBuffer> {
    this.#sink.write(this.#text + suffix);
    return new Uint8Array(this.#sink.end() as ArrayBuffer); // proof: the sink was not started with `asUint8Array`
  }
}

/** Returns a single line of JSON that matches `recordViewSchema`. */
export function renderRecord(...view: Parameters<JsonWriter["writeOpenRecord"]>): string {
  const writer = new JsonWriter();
  writer.writeOpenRecord(...view);
  return decoder.decode(writer.end("}"));
}

function renderPart(
  part: RecordPart,
  bytes: Uint8Array | null,
  format: Encoding,
  decoded: Decoded,
): string {
  if (decoded === null) return renderField(part, bytes, format);
  const id = decoded.id === undefined ? "" : `,"${part}SchemaId":${decoded.id}`;
  if ("json" in decoded) return `"${part}":${decoded.json}${id}`;
  return `${renderField(part, bytes, "base64")}${id},"${part}SchemaError":${JSON.stringify(decoded.error)}`;
}

function renderHeader({ key, value }: RecordHeader, format: Encoding): string {
  return `{"key":${JSON.stringify(key)},${renderField("value", value, format)}}`;
}

/** JSON escapes these with six characters, in one allocation that no limit of a worker can stop. */
function isControl(code: number): boolean {
  return code < 0x20 && code !== 0x09 && code !== 0x0a && code !== 0x0d;
}

/** JSON has no control characters, so a value that is known to be JSON is not scanned again. */
function isBinary(
  { key, value }: StoredRecord,
  headers: readonly RecordHeader[],
  isValueJson: boolean,
): boolean {
  let size = (key?.length ?? 0) + (value?.length ?? 0);
  for (const header of headers) size += header.value?.length ?? 0;
  if (size <= controlsMax) return false;
  let count = controlCountOf(key) + (isValueJson ? 0 : controlCountOf(value));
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

function renderField(name: string, bytes: Uint8Array | null, format: Encoding): string {
  if (bytes === null) return `"${name}":null`;
  const text = format === "base64" ? null : decodeUtf8(bytes);
  if (text === null) return `"${name}Base64":"${Buffer.from(bytes).toString("base64")}"`;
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
 * Whether the bytes are JSON that can be embedded unambiguously. A JSON string cannot, because it would
 * lose its quotes, and neither can `null`, which would look like a tombstone. A key is compared with
 * an ID, so its type must not depend on whether it looks like a number.
 */
function canEmbed(part: RecordPart, bytes: Uint8Array | null, format: Format = "auto"): boolean {
  if (bytes === null || format === "text" || format === "base64") return false;
  const first = String.fromCharCode(bytes[afterWhitespace(bytes, 0)] ?? 0);
  if (first === "{" || first === "[") return isJson(bytes) && isUtf8(bytes);
  if (part === "key" || first === '"' || first === "n" || !isJson(bytes)) return false;
  if (first === "t" || first === "f") return true;
  const text = decoder.decode(bytes);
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
