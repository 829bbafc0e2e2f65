// Parses records from JSON: `{ key, value, headers, partition, timestamp }`. A string is stored as UTF-8
// without its quotes, and a header keeps the type of such a value. Any other JSON value is stored exactly
// as the client wrote it, so numbers keep all their digits. Binary data goes in `keyBase64` and
// `valueBase64`. What json_writer.ts writes is valid input.
//
// The parser first locates the fields of an object and checks its syntax, and then interprets them. The
// last of duplicate fields therefore wins, as in JSON.parse. An optional field may be null.

import { isUtf8 } from "node:buffer";
import { fingerprintBytes, putFingerprint, type ValueType } from "../text/value_type.ts";
import { jsonDepthMax, jsonHeadersMax, jsonRecordsMax } from "../limits/limits.ts";
import { abbreviate } from "../text/abbreviate.ts";
import { afterWhitespace, JsonScanner, spells } from "../text/json_scanner.ts";
import { nearest } from "../text/suggestion.ts";
import { findSecondsProblem } from "../text/time.ts";
import { varintBytes } from "./byte_writer.ts";
import { digitsAt, parseTimeAt, timeMsMax } from "./iso_time.ts";
import {
  fieldAt,
  fieldOf,
  Fields,
  headerFields,
  importFields,
  listFields,
  names,
  proxyListFields,
  proxyRecordFields,
  recordFields,
  unknown,
} from "./json_fields.ts";
import {
  type Column,
  headersColumn,
  keyColumn,
  type RecordList,
  unset,
  valueColumn,
} from "./record_list.ts";
import { encodedValueTypes, isExact, isNumberStart, valueTypeHeaderCount } from "./value_types.ts";
import { convertJson, JsonConversion, scanJson } from "../storage/storage.ts";

/** The input is invalid. The message ends with what to do next. */
export class RecordError extends Error {
  readonly kind: "malformed-json" | "validation" | "body-too-large";
  /** `pointer` is the path of the invalid field within its record (RFC 6901). */
  readonly extra: Readonly<Record<string, unknown>>;

  constructor(kind: RecordError["kind"], message: string, extra = {}) {
    super(message);
    this.kind = kind;
    this.extra = extra;
  }
}

/**
 * How a key or value is stored: a string without its quotes (`text`), every value as written (`json`),
 * or a string decoded from base64 with padding (`base64`).
 */
export type FieldEncoding = "text" | "json" | "base64";

export interface JsonOptions {
  /** Default: `text`. */
  readonly key?: FieldEncoding;
  readonly value?: FieldEncoding;
  /** The REST Proxy's records have only a key, a value and a partition, all of which are optional. */
  readonly isRestProxy?: boolean;
  /** An export has whatever Kafka clients have stored: any number of headers, and any timestamp. */
  readonly isExport?: boolean;
  /** Whether a record may have the schema GUIDs of an export, `delayed` and `erased`, which the caller finds in the `RecordList`. */
  readonly allowsDelayed?: boolean;
}

const value = fieldOf("value");
const key = fieldOf("key");
const headers = fieldOf("headers");
const valueBase64 = fieldOf("valueBase64");
const keyBase64 = fieldOf("keyBase64");
const partition = fieldOf("partition");
const timestamp = fieldOf("timestamp");
const topic = fieldOf("topic");
const offset = fieldOf("offset");
const valueEncoding = fieldOf("valueEncoding");
const partitionCount = fieldOf("partitionCount");
const keySchemaId = fieldOf("keySchemaId");
const valueSchemaId = fieldOf("valueSchemaId");
const keySchemaError = fieldOf("keySchemaError");
const valueSchemaError = fieldOf("valueSchemaError");
const keySchemaGuid = fieldOf("keySchemaGuid");
const valueSchemaGuid = fieldOf("valueSchemaGuid");
const records = fieldOf("records");
const next = fieldOf("next");
const atEnd = fieldOf("atEnd");
const name = fieldOf("name");
const delayed = fieldOf("delayed");
const erased = fieldOf("erased");

const quote = 0x22;
const comma = 0x2c;
const colon = 0x3a;
const lowerN = 0x6e;
const openBracket = 0x5b;
const closeBracket = 0x5d;
const openBrace = 0x7b;
const closeBrace = 0x7d;
const guidChars = 36;
const partitionMax = 2 ** 31 - 1;
/** JSON.parse explains a syntax error best, but its values can take many times the size of the text. */
const explainedBytesMax = 64 * 1024;
const pointerCharsMax = 256;
/** Unlike a TextDecoder, it needs no view. */
const { utf8Slice } = Buffer.prototype as { utf8Slice: (start: number, end: number) => string }; // proof: Bun has this method of Node
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

// Parsing is synchronous, so all parsers share these.
const ofRecord = new Fields();
const ofHeader = new Fields();

/** Adds the records of a body: one record, or `{ "records": [...] }`. Throws a `RecordError`. */
export function parseJsonBody(json: Uint8Array, into: RecordList, options: JsonOptions = {}): void {
  new Parser(json, into, options).parse(true);
}

/** Adds one record, such as a line of NDJSON. Throws a `RecordError`, and then adds nothing. */
export function parseJsonRecord(
  json: Uint8Array,
  into: RecordList,
  options: JsonOptions = {},
): void {
  new Parser(json, into, options).parse(false);
}

/** Throws a `RecordError` if a JSON text is nested too deeply to be parsed. */
function checkJsonDepth(json: Uint8Array): void {
  if (new JsonScanner().reset(json).measureDepth() <= jsonDepthMax) return;
  const detail = `the JSON is nested deeper than ${jsonDepthMax} levels. To store it without parsing, send it as application/octet-stream.`;
  throw new RecordError("validation", detail, { depthMax: jsonDepthMax });
}

/** Like JSON.parse, for bytes. Throws a `RecordError` for invalid UTF-8, invalid JSON or deep nesting. */
export function parseJson(json: Uint8Array, reviver?: Parameters<typeof JSON.parse>[1]): unknown {
  checkJsonDepth(json);
  if (!isUtf8(json)) throw malformed("invalid UTF-8");
  try {
    return JSON.parse(decoder.decode(json), reviver);
  } catch (error) {
    throw malformed(String(error).replace(/^.*?JSON Parse error: /, ""));
  }
}

function malformed(reason: string): RecordError {
  return new RecordError("malformed-json", `malformed JSON: ${reason}. Send valid JSON in UTF-8.`);
}

export function tooManyRecords(): RecordError {
  const detail = `the body has more than ${jsonRecordsMax} records. Split it, or send application/x-ndjson.`;
  return new RecordError("body-too-large", detail);
}

/** The position after the value that follows `start`, or -1 if it is malformed or too deep. */
function skipJson(json: Uint8Array, start: number, depthMax: number): number {
  return scanJson(json, start, depthMax) >> 1;
}

class Parser {
  readonly #json: Uint8Array;
  readonly #out: RecordList;
  readonly #options: JsonOptions;
  readonly #firstIndex: number;
  readonly #sideBytes: number;
  /** The object that is being read, for error messages. A record's or header's index is -1 outside one. */
  #isEnvelope = false;
  #recordIndex = -1;
  #headerIndex = -1;
  /** The start of the last value that was scanned. */
  #scannedAt = 0;

  constructor(json: Uint8Array, out: RecordList, options: JsonOptions) {
    this.#json = json;
    this.#out = out;
    this.#options = options;
    this.#firstIndex = out.count;
    this.#sideBytes = out.side.position;
  }

  parse(mayBeList: boolean): void {
    try {
      if (!isUtf8(this.#json)) this.#failSyntax();
      if (!mayBeList || !this.#tryPlainList()) this.#parseAny(mayBeList);
    } catch (error) {
      this.#out.truncate(this.#firstIndex, this.#sideBytes);
      throw error;
    }
  }

  /** Reads `{"records":[...]}` in one pass. For anything else, the checks of the whole body come first. */
  #tryPlainList(): boolean {
    let at = 0;
    for (const token of ["{", '"records"', ":"]) {
      at = afterWhitespace(this.#json, at);
      if (!spells(this.#json, at, token)) return false;
      at += token.length;
    }
    try {
      at = this.#readList(afterWhitespace(this.#json, at));
      if (at >= 0 && this.#isEnd(this.#after(at, closeBrace))) return true;
    } catch (error) {
      if (!(error instanceof RecordError)) throw error;
    }
    this.#out.truncate(this.#firstIndex, this.#sideBytes);
    this.#recordIndex = this.#headerIndex = -1;
    return false;
  }

  #parseAny(mayBeList: boolean): void {
    const start = afterWhitespace(this.#json, 0);
    if (!this.#isEnd(this.#scanObject(ofRecord, start, 1))) this.#failSyntax();
    const { isRestProxy = false } = this.#options;
    if (mayBeList && this.#json[start] === openBracket)
      throw new RecordError("validation", 'the body is an array. Wrap it as {"records": [...]}.');
    if (!mayBeList || !(ofRecord.has(records) || isRestProxy)) return this.#addRecord(start);
    this.#isEnvelope = true;
    if (isRestProxy) this.#checkObject(ofRecord, start, proxyListFields, 0);
    else this.#checkObject(ofRecord, start, listFields, recordFields);
    if (!ofRecord.has(records)) this.#fail(records, "is required. See /docs");
    this.#checkString(ofRecord, next);
    if (ofRecord.has(atEnd) && !["true", "false"].includes(this.#textOf(ofRecord, atEnd)))
      this.#fail(atEnd, "is invalid. Expected boolean");
    if (this.#readList(ofRecord.start(records)) < 0)
      this.#fail(records, "is invalid. Expected an array of at least one record");
  }

  // The methods that scan return the position after what they have read, or -1 if it is malformed.

  #readList(start: number): number {
    let at = this.#after(start, openBracket);
    for (let index = 0; at >= 0; index += 1) {
      const recordStart = afterWhitespace(this.#json, at);
      const end = this.#scanObject(ofRecord, recordStart, 3);
      if (end < 0) break;
      if (index === jsonRecordsMax) throw tooManyRecords();
      this.#recordIndex = index;
      this.#addRecord(recordStart);
      at = this.#after(end, comma);
      if (at < 0) return this.#after(end, closeBracket);
    }
    return -1;
  }

  /** Locates the fields of an object whose own level is `depth`. It skips any other value. */
  #scanObject(fields: Fields, start: number, depth: number): number {
    const json = this.#json;
    fields.present = fields.set = fields.escaped = 0;
    this.#scannedAt = start;
    if (json[start] !== openBrace) return skipJson(json, start, jsonDepthMax - depth + 1);
    let at = afterWhitespace(json, start + 1);
    if (json[at] === closeBrace) return at + 1;
    while (json[at] === quote) {
      let field = fieldAt(json, at + 1);
      const nameEnd =
        field === unknown ? skipJson(json, at, 0) : at + (names[field]?.length ?? 0) + 2;
      const valueStart = this.#after(nameEnd, colon);
      if (valueStart < 0) break;
      this.#scannedAt = afterWhitespace(json, valueStart);
      const scan = scanJson(json, this.#scannedAt, jsonDepthMax - depth);
      const end = scan >> 1;
      if (end < 0) break;
      // The name may have escapes.
      if (field === unknown) field = fieldOf(this.#stringAt(at, nameEnd));
      const bit = 1 << field;
      if (field !== unknown || (fields.present & bit) === 0) {
        fields.starts[field] = field === unknown ? at : this.#scannedAt;
        fields.ends[field] = field === unknown ? nameEnd : end;
      }
      fields.present |= bit;
      fields.escaped |= (scan & 1) << field;
      fields.set = json[this.#scannedAt] === lowerN ? fields.set & ~bit : fields.set | bit;
      at = afterWhitespace(json, end);
      if (json[at] !== comma) return json[at] === closeBrace ? at + 1 : -1;
      at = afterWhitespace(json, at + 1);
    }
    return -1;
  }

  #after(start: number, byte: number): number {
    if (start < 0) return -1;
    const at = afterWhitespace(this.#json, start);
    return this.#json[at] === byte ? at + 1 : -1;
  }

  #isEnd(at: number): boolean {
    return at >= 0 && afterWhitespace(this.#json, at) === this.#json.length;
  }

  // The rest interprets fields whose syntax has been checked.

  #addRecord(start: number): void {
    const fields = ofRecord;
    const { isRestProxy = false, allowsDelayed = false } = this.#options;
    // A generated client has one type for both forms, and may send the fields of the other as null.
    if (isRestProxy) this.#checkObject(fields, start, proxyRecordFields, 0);
    else this.#checkObject(fields, start, allowsDelayed ? importFields : recordFields, listFields);
    const hasValue = (fields.present & (1 << value)) !== 0 || isRestProxy;
    if (fields.has(valueBase64) ? fields.has(value) : !hasValue) {
      const detail = `${this.#subject} needs exactly one of value and valueBase64. Send "value": null for a tombstone.`;
      throw new RecordError("validation", detail, { pointer: "/value" });
    }
    if (fields.has(key) && fields.has(keyBase64)) {
      const detail = `${this.#subject} has both key and keyBase64. Remove one of them.`;
      throw new RecordError("validation", detail, { pointer: "/key" });
    }
    if (fields.has(keySchemaId)) this.#checkDecoded("key", key, keySchemaId);
    if (fields.has(valueSchemaId)) this.#checkDecoded("value", value, valueSchemaId);
    this.#setPart(keyColumn, key, keyBase64, this.#options.key);
    const encoding = this.#statedEncoding();
    this.#setPart(valueColumn, value, valueBase64, encoding);
    const type = encoding === undefined ? this.#valueType() : null;
    if (fields.has(headers)) this.#writeHeaders(fields.start(headers), type);
    else if (type !== null) this.#setTypeHeaders(type);
    this.#checkString(fields, topic);
    this.#checkString(fields, keySchemaError);
    this.#checkString(fields, valueSchemaError);
    this.#integerOf(offset, 0, Number.MAX_SAFE_INTEGER);
    const sourceCount = this.#integerOf(partitionCount, 1, partitionMax);
    this.#out.endRecord(this.#integerOf(partition, 0, partitionMax), this.#timestampOf());
    if (sourceCount !== unset) this.#out.setSourceCount(sourceCount);
    if (fields.has(keySchemaGuid)) this.#addSchemaGuid("key", keySchemaGuid);
    if (fields.has(valueSchemaGuid)) this.#addSchemaGuid("value", valueSchemaGuid);
    if (fields.has(erased)) this.#addErasure();
    if (!fields.has(delayed)) return;
    if (this.#json[fields.start(delayed)] !== openBrace)
      this.#fail(delayed, "is invalid. Expected object");
    if (fields.has(timestamp))
      this.#fail(timestamp, "does not apply to a waiting record. Remove it");
    this.#out.delays[this.#out.count - 1] = JSON.parse(this.#textOf(fields, delayed)) as object; // proof: it starts with a brace
  }

  /** A marker that was stored as an ordinary record would leave the copy with the key's history. */
  #addErasure(): void {
    const text = this.#textOf(ofRecord, erased);
    if (text === "false") return;
    if (text !== "true") this.#fail(erased, "is invalid. Expected boolean");
    if (this.#options.allowsDelayed !== true)
      this.#fail(erased, "marks an erasure. Send its key to the topic's /erasures instead");
    const hasKey = ofRecord.has(key) || ofRecord.has(keyBase64);
    if (!hasKey || [value, valueBase64, delayed].some((field) => ofRecord.has(field)))
      this.#fail(erased, 'marks an erasure, which needs a key and "value": null, and cannot wait');
    this.#out.erasures[this.#out.count - 1] = true;
  }

  #addSchemaGuid(part: "key" | "value", field: number): void {
    this.#checkString(ofRecord, field);
    const guid = this.#stringAt(ofRecord.start(field), ofRecord.end(field));
    if (guid.length !== guidChars) this.#fail(field, "is invalid. Expected a GUID");
    (this.#out.schemaGuids[this.#out.count - 1] ??= {})[part] = guid;
  }

  /** Storing the JSON of a decoded key or value would stop the consumers that expect its schema. */
  #checkDecoded(part: "key" | "value", field: number, schemaId: number): void {
    this.#integerOf(schemaId, 0, Number.MAX_SAFE_INTEGER);
    if (!ofRecord.has(field) || this.#options[part] !== undefined) return;
    const remedy = `Encode it with ${part}Subject, or read it again with ${part}Format=base64`;
    this.#fail(field, `was decoded with a schema, so it is not the stored bytes. ${remedy}`);
  }

  /** Undefined unless the route or the record says which bytes the value stands for. */
  #statedEncoding(): FieldEncoding | undefined {
    const fields = ofRecord;
    // A line of an export has a record's bytes as a string, and all of its headers.
    const isExported = fields.has(topic) && (fields.has(offset) || fields.has(delayed));
    if (isExported && !fields.has(valueEncoding)) return "text";
    if (this.#options.value !== undefined) return this.#options.value;
    if (!fields.has(valueEncoding)) return undefined;
    this.#checkString(fields, valueEncoding);
    const stated = this.#stringAt(fields.start(valueEncoding), fields.end(valueEncoding));
    if (stated === "text" || stated === "json") return stated;
    return this.#fail(valueEncoding, 'is invalid. Expected "text" or "json"');
  }

  /** Null if a reader gets the value's type from its bytes. */
  #valueType(): ValueType | null {
    if (!ofRecord.has(value)) return null;
    const start = ofRecord.start(value);
    if (this.#json[start] === quote) return "string";
    if (!isNumberStart(this.#json[start])) return null;
    if (digitsAt(this.#json, start, ofRecord.end(value) - start) < 1e15) return null;
    return isExact(this.#textOf(ofRecord, value)) ? null : "json";
  }

  #setPart(column: Column, field: number, base64: number, encoding: FieldEncoding = "text"): void {
    const fields = ofRecord;
    const start = fields.start(field);
    const end = fields.end(field);
    if (!fields.has(field)) {
      if (fields.has(base64)) this.#setConverted(column, base64, JsonConversion.base64);
    } else if (encoding === "base64")
      this.#setConverted(column, field, JsonConversion.paddedBase64);
    else if (encoding === "json" || this.#json[start] !== quote)
      this.#out.setField(column, this.#json, start, end);
    else if ((fields.escaped & (1 << field)) === 0)
      this.#out.setField(column, this.#json, start + 1, end - 1);
    else this.#setConverted(column, field, JsonConversion.text);
  }

  #setConverted(column: Column, field: number, conversion: number): void {
    const start = this.#reserveSide(ofRecord.start(field));
    this.#convert(ofRecord, field, conversion);
    this.#out.setSideField(column, start);
  }

  /**
   * Returns the position in the side buffer. The records of a body tend to be alike, so the first use makes
   * room for all that follows `start` in the body.
   */
  #reserveSide(start: number): number {
    const { side } = this.#out;
    if (side.position === 0) side.reserve(this.#json.length - start);
    return side.position;
  }

  /** Appends the content of a string to the side buffer, and returns its size. */
  #convert(fields: Fields, field: number, conversion: number): number {
    this.#checkString(fields, field);
    const { side } = this.#out;
    const start = fields.start(field) + 1;
    const end = fields.end(field) - 1;
    const target = side.reserve(end - start);
    const size = convertJson(conversion, this.#json, start, end, target, side.position);
    if (size < 0 && conversion !== JsonConversion.text)
      this.#fail(field, "is invalid. Expected base64");
    if (size < 0)
      this.#fail(
        field,
        "has a lone surrogate, which UTF-8 cannot encode. Send the bytes as base64",
      );
    side.position += size;
    return size;
  }

  #setTypeHeaders(type: ValueType): void {
    const start = this.#out.side.position;
    this.#out.side.writeVarint(valueTypeHeaderCount);
    this.#writeTypeHeaders(type);
    this.#out.setSideField(headersColumn, start);
  }

  #writeTypeHeaders(type: ValueType): void {
    const { side } = this.#out;
    side.writeBytes(encodedValueTypes[type]);
    putFingerprint(side.bytes, side.position - fingerprintBytes, this.#out.fingerprintOfValue());
  }

  /** Writes a size and the bytes. The size is not known yet, but it is at most that of the source. */
  #writeHeaderField(field: number, conversion: number = JsonConversion.text): void {
    const { side } = this.#out;
    const sizeAt = side.position;
    side.writeVarint(ofHeader.end(field) - ofHeader.start(field) - 2);
    const contentAt = side.position;
    const size = this.#convert(ofHeader, field, conversion);
    if (sizeAt + varintBytes(size) < contentAt)
      side.bytes.copyWithin(sizeAt + varintBytes(size), contentAt, side.position);
    side.position = sizeAt;
    side.writeVarint(size);
    side.position += size;
  }

  #writeHeaders(start: number, type: ValueType | null): void {
    const json = this.#json;
    const fields = ofHeader;
    const addedCount = type === null ? 0 : valueTypeHeaderCount;
    const headersMax = this.#options.isExport === true ? Infinity : jsonHeadersMax - addedCount;
    if (json[start] !== openBracket) this.#fail(headers, "is invalid. Expected array");
    const out = this.#out.side;
    const countAt = this.#reserveSide(start);
    out.writeByte(0);
    let count = 0;
    for (let at = this.#after(start + 1, closeBracket) < 0 ? start + 1 : -1; at >= 0; count += 1) {
      if (count === headersMax) this.#fail(headers, `is invalid. Send at most ${headersMax}`);
      this.#headerIndex = count;
      const headerStart = afterWhitespace(json, at);
      at = this.#after(this.#scanObject(fields, headerStart, 1), comma);
      this.#checkObject(fields, headerStart, headerFields, 0);
      if (fields.has(key) === fields.has(name))
        this.#fail(key, 'needs exactly one key. Send either "key" or "name"');
      this.#writeHeaderField(fields.has(key) ? key : name);
      this.#checkString(fields, value);
      const { position } = out;
      if (fields.has(valueBase64)) this.#writeHeaderField(valueBase64, JsonConversion.base64);
      if (fields.has(value)) {
        // The text wins, but the other field must be valid too.
        out.position = position;
        this.#writeHeaderField(value);
      } else if (!fields.has(valueBase64)) out.writeVarint(-1);
      this.#headerIndex = -1;
    }
    if (type !== null) this.#writeTypeHeaders(type);
    count += addedCount;
    const end = out.position;
    const extraBytes = varintBytes(count) - 1;
    if (extraBytes > 0)
      out.reserve(extraBytes).copyWithin(countAt + 1 + extraBytes, countAt + 1, end);
    out.position = countAt;
    out.writeVarint(count);
    out.position = end + extraBytes;
    this.#out.setSideField(headersColumn, countAt);
  }

  #timestampOf(): number {
    if (!ofRecord.has(timestamp) || this.#json[ofRecord.start(timestamp)] !== quote)
      return this.#integerOf(
        timestamp,
        -1,
        this.#options.isExport === true ? Number.MAX_SAFE_INTEGER : timeMsMax,
      );
    const start = ofRecord.start(timestamp);
    const end = ofRecord.end(timestamp);
    const ms = parseTimeAt(this.#json, start + 1, end - 1, () => this.#stringAt(start, end));
    return typeof ms === "number" ? ms : this.#fail(timestamp, ms);
  }

  #integerOf(field: number, min: number, max: number): number {
    if (!ofRecord.has(field)) return unset;
    const start = ofRecord.start(field);
    let number = digitsAt(this.#json, start, ofRecord.end(field) - start);
    // Such as -1, 1.0 or 1e3. Any other kind of value is NaN.
    if (Number.isNaN(number)) number = Number(this.#textOf(ofRecord, field)) + 0;
    const inSeconds = field === timestamp ? findSecondsProblem(number) : null;
    if (inSeconds !== null) return this.#fail(field, `${inSeconds}, or use RFC 3339`);
    if (Number.isInteger(number) && number >= min && number <= max) return number;
    const remedy =
      field === timestamp
        ? "Use RFC 3339 or epoch milliseconds; null, -1 or absent means the current time"
        : `Expected an integer from ${min} to ${max}`;
    return this.#fail(field, `is invalid. ${remedy}`);
  }

  #checkString(fields: Fields, field: number): void {
    if (fields.has(field) && this.#json[fields.start(field)] !== quote)
      this.#fail(field, "is invalid. Expected string");
  }

  /** The object may have the `allowed` fields, and the `foreign` ones if they are null. */
  #checkObject(fields: Fields, start: number, allowed: number, foreign: number): void {
    if (this.#json[start] !== openBrace) this.#fail(null, "is invalid. Expected object");
    const extra = (fields.present & ~(allowed | foreign)) | (fields.set & foreign);
    if (extra === 0) return;
    const found =
      names[31 - Math.clz32(extra)] ?? this.#stringAt(fields.start(unknown), fields.end(unknown));
    const known = names.filter((_, field) => (allowed & (1 << field)) !== 0);
    const suggestion = nearest(abbreviate(found, pointerCharsMax), known);
    const hint = suggestion
      ? `Did you mean "${suggestion}"?`
      : `Allowed fields: ${known.join(", ")}.`;
    const { text, pointer } = this.#describe(found);
    throw new RecordError("validation", `unknown field ${text}. ${hint}`, { pointer });
  }

  #textOf(fields: Fields, field: number): string {
    return decoder.decode(this.#json.subarray(fields.start(field), fields.end(field)));
  }

  #stringAt(start: number, end: number): string {
    const text: string = Reflect.apply(utf8Slice, this.#json, [start + 1, end - 1]);
    return text.includes("\\") ? String(JSON.parse(`"${text}"`)) : text;
  }

  get #subject(): string {
    if (this.#recordIndex >= 0) return `record ${this.#recordIndex}`;
    return this.#isEnvelope ? "the body" : "the record";
  }

  #describe(field: string | null): { text: string; pointer: string } {
    const path = this.#headerIndex < 0 ? [] : ["headers", String(this.#headerIndex)];
    if (field !== null) path.push(abbreviate(field, pointerCharsMax));
    const text = path.length === 0 ? this.#subject : `"${path.join(".")}" in ${this.#subject}`;
    const escaped = path.map((each) => `/${each.replaceAll("~", "~0").replaceAll("/", "~1")}`);
    return { text, pointer: abbreviate(escaped.join(""), pointerCharsMax) };
  }

  #fail(field: number | null, reason: string): never {
    const { text, pointer } = this.#describe(field === null ? null : (names[field] ?? ""));
    throw new RecordError("validation", `${text} ${reason}.`, { pointer });
  }

  #failSyntax(): never {
    if (this.#json.length <= explainedBytesMax) parseJson(this.#json);
    checkJsonDepth(this.#json);
    if (!isUtf8(this.#json)) throw malformed("invalid UTF-8");
    throw malformed(
      `the value that starts at byte ${this.#scannedAt}, or what follows it, is invalid`,
    );
  }
}
