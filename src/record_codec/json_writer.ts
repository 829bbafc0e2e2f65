// Renders a stored record as JSON. A value that is itself JSON is embedded as stored, unless its header
// says that it is a string, and so is a key that is a JSON object or array. Other text becomes a string,
// and binary data goes in `keyBase64` or `valueBase64`. Producing the result again stores the same bytes,
// except for line breaks in embedded JSON and whitespace around it. The `text` format preserves those too.
// If a record consists largely of control characters, the fields that contain any are binary data.

import { isUtf8 } from "node:buffer";
import { noBytes } from "../base/arrays.ts";
import type { RecordPart } from "../contracts/log/schema_frame.ts";
import {
  fingerprintBytes,
  fingerprintOf,
  isFingerprintAt,
  type ValueType,
  valueTypeHeaders,
  valueTypeOf,
  withoutValueType,
} from "../text/value_type.ts";
import { afterWhitespace } from "../text/json_scanner.ts";
import type { RecordCursor } from "../wire/batch.ts";
import { copyHeaders, sentOptionsOf } from "../wire/job_options.ts";
import { encodeHeaders, packedHeaderKey } from "../wire/packed_headers.ts";
import { headersAt, type RecordHeader, type StoredRecord } from "../wire/records.ts";
import { ByteWriter, putAscii } from "./byte_writer.ts";
import { isoTime } from "./iso_time.ts";
import { encodedValueTypes, isExact, isNumberStart, valueTypeHeaderCount } from "./value_types.ts";
import { convertJson, JsonConversion } from "../storage/storage.ts";

type Format = "auto" | "text" | "base64" | "schema";

/** A key or value that was decoded with its schema, or why that failed. Null if it has no schema ID. */
export type Decoded =
  ({ readonly id?: number | undefined } & ({ json: string } | { error: string })) | null;

export interface Formats {
  readonly keyFormat?: Format | undefined;
  readonly valueFormat?: Format | undefined;
}

/** A record with more control characters is binary if they are also over an eighth of it. */
const controlsMax = 256;
const longFieldBytes = 1024;

const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

const space = 0x20;
const quote = 0x22;
const backslash = 0x5c;
/** By byte: what JSON.stringify writes in its place, if anything. */
const escapes = Array.from({ length: backslash + 1 }, (_, code) =>
  JSON.stringify(String.fromCharCode(code)).slice(1, -1),
);
const needsEscape = Uint8Array.from({ length: 256 }, (_, code) =>
  Number((escapes[code]?.length ?? 0) > 1),
);
const noHeaders: readonly RecordHeader[] = [];
/** Stands for the headers of a value that `isPlainString`, until they have to be shown. */
const stringHeaders: readonly RecordHeader[] = valueTypeHeaders("string", noBytes);
const labelOf = (part: RecordPart): string => (part === "key" ? ',"key":' : ',"value":');

/** Covers the longest partition, offset and time, with their labels. */
const metadataBytesMax = 96;
const integerBytesMax = 20;

/** Like `putAscii`. */
function putInteger(bytes: Uint8Array, at: number, value: number): number {
  if (value < 0 || value > 0x7fff_ffff) return putAscii(bytes, at, String(value));
  let end = at + 1;
  for (let rest = value | 0; rest >= 10; rest = (rest / 10) | 0) end += 1;
  for (let i = end - 1, rest = value | 0; i >= at; i -= 1, rest = (rest / 10) | 0)
    bytes[i] = 0x30 + (rest % 10);
  return end;
}

/** Like `putAscii`, for `source[start..end)` as the content of a JSON string. */
function putEscaped(bytes: Uint8Array, at: number, source: Uint8Array, start: number, end: number) {
  let next = at;
  for (let i = start; i < end; i += 1) {
    const byte = source[i] ?? 0;
    if (needsEscape[byte] === 0) bytes[next++] = byte;
    else if (byte < space) next = putAscii(bytes, next, escapes[byte] ?? "");
    else {
      bytes[next++] = backslash;
      bytes[next++] = byte;
    }
  }
  return next;
}

/** By a header's place: the JSON that last began one there. Records tend to repeat their header names. */
const headerStarts: ({ key: string; json: Uint8Array } | undefined)[] = [];
const headerStartsMax = { count: 32, chars: 64 } as const;

function headerStartOf(index: number, key: string): Uint8Array {
  const known = headerStarts[index];
  if (known?.key === key) return known.json;
  const json = Buffer.from(`${index === 0 ? ',"headers":[' : "},"}{"key":${JSON.stringify(key)}`);
  if (index < headerStartsMax.count && key.length <= headerStartsMax.chars)
    headerStarts[index] = { key, json };
  return json;
}

/** A key or value, which is `bytes[start..end)`. */
class Field {
  bytes: Uint8Array | null = null;
  start = 0;
  end = 0;

  set(bytes: Uint8Array | null, start = 0, end = bytes?.length ?? 0): this {
    this.bytes = bytes;
    this.start = start;
    this.end = end;
    return this;
  }

  get view(): Uint8Array {
    return this.bytes?.subarray(this.start, this.end) ?? noBytes;
  }

  get controlCount(): number {
    let count = 0;
    for (let at = this.start; at < this.end; at += 1)
      if (isControl(this.bytes?.[at] ?? space)) count += 1;
    return count;
  }
}

/** Writes JSON as UTF-8, so that stored JSON and text are copied and never decoded. */
export class JsonWriter extends ByteWriter {
  /** The record that `writeOpenRecord` writes. */
  readonly #key = new Field();
  readonly #value = new Field();
  #headers = noHeaders;
  #valueType: ValueType | null = null;
  #offset = 0;
  #timestamp = 0;
  #isErasure = false;
  /** Null until a field has a control character, which few records do. */
  #isBinary: boolean | null = false;
  /** Where the last time was written, because the records of a batch mostly have one timestamp. */
  readonly #time = { ms: Number.NaN, start: 0, size: 0 };

  writeInteger(value: number): void {
    this.position = putInteger(this.reserve(integerBytesMax), this.position, value);
  }

  /** Starts an object with the place and the time of a record. A negative `timestamp` becomes null. */
  writeOpenMetadata(partition: number, offset: number, timestamp: number): void {
    const bytes = this.reserve(metadataBytesMax);
    let at = putInteger(bytes, putAscii(bytes, this.position, '{"partition":'), partition);
    at = putInteger(bytes, putAscii(bytes, at, ',"offset":'), offset);
    const time = this.#time;
    if (timestamp === time.ms) bytes.copyWithin(at, time.start, time.start + time.size);
    else {
      const text = isoTime(timestamp);
      const field = text === null ? ',"timestamp":null' : `,"timestamp":"${text}"`;
      time.ms = timestamp;
      time.start = at;
      time.size = putAscii(bytes, at, field) - at;
    }
    this.position = at + time.size;
  }

  /** Selects the record at a cursor over `records`. */
  selectAt(cursor: RecordCursor, records: Uint8Array): this {
    this.#key.set(cursor.hasKey ? records : null, cursor.keyStart, cursor.keyEnd);
    this.#value.set(cursor.hasValue ? records : null, cursor.valueStart, cursor.valueEnd);
    if (cursor.headerCount === 0) this.#selectHeaders(noHeaders, null);
    else if (isPlainString(cursor, records)) this.#selectHeaders(stringHeaders, "string");
    else this.#selectHeaders(headersAt(cursor, records));
    this.#offset = cursor.offset;
    this.#timestamp = cursor.timestamp;
    this.#isErasure = cursor.erases;
    return this;
  }

  select({ key, value, headers, offset, timestamp, erased }: StoredRecord): this {
    this.#key.set(key);
    this.#value.set(value);
    this.#selectHeaders(headers);
    this.#offset = offset;
    this.#timestamp = timestamp;
    this.#isErasure = erased === true;
    return this;
  }

  #selectHeaders(
    headers: readonly RecordHeader[],
    valueType = valueTypeOf(headers, this.#value.bytes, this.#value.start, this.#value.end),
  ): void {
    this.#headers = headers;
    this.#valueType = valueType;
  }

  /** Takes a job's options out of the selected record's headers, and returns them as fields, each after a comma. */
  takeJobOptions(): string {
    const all = this.#headers;
    if (all.length === 0 || all === stringHeaders) return "";
    this.#headers = copyHeaders(all, "anotherJob");
    if (this.#headers.length === all.length) return "";
    return Object.entries(sentOptionsOf(all))
      .map(([name, value]) => (value === null ? "" : `,"${name}":${JSON.stringify(value)}`))
      .join("");
  }

  /** Writes the selected record as one line of the schema `ConsumerRecord`, without the closing brace. */
  writeOpenRecord(
    partition: number,
    formats: Formats,
    decodedKey: Decoded = null,
    decodedValue: Decoded = null,
  ): void {
    this.writeOpenMetadata(partition, this.#offset, this.#timestamp);
    if (this.#isErasure) this.writeAscii(',"erased":true');
    this.writeContents(formats, decodedKey, decodedValue);
  }

  /** Writes the key, value and headers of the selected record, each after a comma. */
  writeContents(formats: Formats, decodedKey: Decoded = null, decodedValue: Decoded = null): void {
    if (this.#headers.length > 0 && this.#headers !== stringHeaders)
      this.#headers = jsonHeadersOf(this.#headers);
    this.#isBinary = null;
    this.#writeKey(formats.keyFormat, decodedKey);
    const showsType = this.#writeValue(formats.valueFormat, decodedValue);
    if (this.#headers.length === 0 || (showsType && this.#headers === stringHeaders)) return;
    if (this.#headers === stringHeaders)
      this.#headers = valueTypeHeaders("string", this.#value.view);
    const headers = showsType ? withoutValueType(this.#headers) : this.#headers;
    this.writeHeaders(headers);
  }

  #hasManyControls(): boolean {
    const headers = this.#headers.map(({ value }) => new Field().set(value));
    let size = 0;
    let count = 0;
    for (const field of [this.#key, this.#value, ...headers]) {
      size += field.end - field.start;
      count += field.controlCount;
    }
    return count > Math.max(controlsMax, size / 8);
  }

  #writeKey(format: Format | undefined, decoded: Decoded): void {
    const field = this.#key;
    if (decoded !== null) this.#writeDecoded("key", field, decoded);
    else if (format === "base64") this.#writeBase64("key", field);
    else if (format === "text" || !this.#tryEmbed("key", field)) this.#writeField("key", field);
  }

  /** Returns whether the JSON stands for the header with the value's type, which a write would restore. */
  #writeValue(format: Format | undefined, decoded: Decoded): boolean {
    const field = this.#value;
    const type = this.#valueType;
    if (decoded !== null) this.#writeDecoded("value", field, decoded);
    else if (format === "base64") this.#writeBase64("value", field);
    else if (type === "string") return this.#writeField("value", field);
    else if (format === "text") {
      if (this.#writeField("value", field)) this.writeAscii(',"valueEncoding":"text"');
    } else if (this.#tryEmbed("value", field)) return type !== null;
    else this.#writeField("value", field);
    return false;
  }

  #writeDecoded(part: RecordPart, field: Field, decoded: NonNullable<Decoded>): void {
    if ("json" in decoded) {
      this.writeAscii(labelOf(part));
      this.writeText(decoded.json);
    } else this.#writeBase64(part, field);
    if (decoded.id !== undefined) {
      this.writeAscii(part === "key" ? ',"keySchemaId":' : ',"valueSchemaId":');
      this.writeInteger(decoded.id);
    }
    if ("error" in decoded)
      this.writeText(`,"${part}SchemaError":${JSON.stringify(decoded.error)}`);
  }

  /** Writes `,"headers":[...]`. */
  writeHeaders(headers: readonly RecordHeader[]): void {
    const field = new Field();
    let index = 0;
    for (const { key, value } of headers) {
      this.writeBytes(headerStartOf(index++, key));
      this.#writeField("value", field.set(value));
    }
    if (index > 0) this.writeAscii("}]");
  }

  /** Returns whether it has written a string. */
  #writeField(part: RecordPart, field: Field): boolean {
    const { bytes, start, end } = field;
    // Most binary data shows in its first bytes, which saves the loop below for a large field.
    if (bytes !== null && end - start > longFieldBytes && !isUtf8(bytes.subarray(start, end))) {
      this.#writeBase64(part, field);
      return false;
    }
    let bits = 0;
    let escapeCount = 0;
    let controlCount = 0;
    if (bytes !== null)
      for (let at = start; at < end; at += 1) {
        const byte = bytes[at] ?? 0;
        bits |= byte;
        if (needsEscape[byte] === 0) continue;
        escapeCount += 1;
        if (isControl(byte)) controlCount += 1;
      }
    const isText = bytes !== null && (bits < 0x80 || isUtf8(bytes.subarray(start, end)));
    if (!isText || (controlCount > 0 && (this.#isBinary ??= this.#hasManyControls()))) {
      this.#writeBase64(part, field);
      return false;
    }
    this.writeAscii(part === "key" ? ',"key":"' : ',"value":"');
    if (escapeCount === 0) this.writeBytes(bytes, start, end);
    else {
      const target = this.reserve(end - start + escapeCount + 4 * controlCount);
      this.position = putEscaped(target, this.position, bytes, start, end);
    }
    this.writeByte(quote);
    return true;
  }

  #writeBase64(part: RecordPart, { bytes, start, end }: Field): void {
    if (bytes === null) return this.writeAscii(`${labelOf(part)}null`);
    this.writeAscii(`,"${part}Base64":"`);
    const text = bytes.subarray(start, end).toBase64();
    this.writeText(text, text.length);
    this.writeByte(quote);
  }

  /**
   * Writes the field if it is JSON that can be embedded unambiguously. `null` cannot, because it would
   * look like a tombstone, and a long number may be an ID that a Kafka client has written as text. A key
   * is compared with an ID, so its type must not depend on whether it looks like a number.
   */
  #tryEmbed(part: RecordPart, { bytes, start, end }: Field): boolean {
    if (bytes === null || start === end) return false;
    const first = bytes[Math.min(afterWhitespace(bytes, start), end - 1)] ?? 0;
    const isContainer = first === 0x7b || first === 0x5b;
    const isBoolean = first === 0x74 || first === 0x66;
    const isNumber = isNumberStart(first);
    const isString = first === quote;
    if (!isContainer && (part === "key" || !(isBoolean || isNumber || isString))) return false;
    const label = labelOf(part);
    const at = this.position + label.length;
    const size = convertJson(
      JsonConversion.embed,
      bytes,
      start,
      end,
      this.reserve(label.length + end - start),
      at,
    );
    const mayBeId = isNumber && this.#valueType !== "json";
    if (size < 0 || (mayBeId && !isExact(decoder.decode(bytes.subarray(start, end))))) return false;
    this.writeAscii(label);
    this.position += size;
    if (isString) this.writeAscii(',"valueEncoding":"json"');
    return true;
  }
}

/** Whether the record's only headers mark its value as a string. Those are too common to decode their headers. */
function isPlainString(cursor: RecordCursor, records: Uint8Array): boolean {
  const { headerCount, hasValue, valueStart, valueEnd, end } = cursor;
  const expected = encodedValueTypes.string;
  const start = end - expected.length;
  // Only the number of headers is between the value and them.
  if (headerCount !== valueTypeHeaderCount || start !== valueEnd + 1 || !hasValue) return false;
  const fixedBytes = expected.length - fingerprintBytes;
  for (let i = 0; i < fixedBytes; i += 1) if (records[start + i] !== expected[i]) return false;
  return isFingerprintAt(records, start + fixedBytes, fingerprintOf(records, valueStart, valueEnd));
}

/** Returns one line of the schema `ConsumerRecord`. */
export function renderRecord(
  partition: number,
  record: StoredRecord,
  formats: Formats,
  decodedKey: Decoded = null,
  decodedValue: Decoded = null,
): string {
  const writer = new JsonWriter(256 + (record.value?.length ?? 0)).select(record);
  writer.writeOpenRecord(partition, formats, decodedKey, decodedValue);
  writer.writeAscii("}");
  return decoder.decode(writer.view());
}

/** JSON escapes these with six characters, in one allocation that no limit of a worker can stop. */
function isControl(code: number): boolean {
  return code < 0x20 && code !== 0x09 && code !== 0x0a && code !== 0x0d;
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

export function decodeUtf8(bytes: Uint8Array): string | null {
  try {
    return decoder.decode(bytes);
  } catch {
    return null;
  }
}
