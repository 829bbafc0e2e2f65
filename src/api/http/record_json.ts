// Parses records from JSON: `{ key, value, headers, partition, timestamp }`. A string is stored as UTF-8
// without its quotes. Any other JSON value is stored exactly as the client wrote it, so numbers keep all
// their digits. Binary data goes in `keyBase64` and `valueBase64`. The output of the consume route and
// of `pyralog export` is valid input.

import { type Static, type TSchema, Type } from "@sinclair/typebox";
import { JsonScanner } from "../../text/json_scanner.ts";
import { jsonHeadersMax, jsonRecordsMax } from "../../limits/limits.ts";
import type { NewRecord, RecordHeader } from "../../wire/records.ts";
import type { RecordPart } from "../../contracts/log/schema_frame.ts";
import { timeOf } from "../gateway/positions.ts";
import { Problem } from "../gateway/problems.ts";
import { validator } from "./errors.ts";
import { parseEnvelope } from "./json.ts";
import { RecordReader, type RecordSource } from "./record_reader.ts";
import {
  model,
  nullable,
  partitionSchema,
  strictModel,
  strictObject,
  timeMsMax,
  timeSchema,
} from "./schemas.ts";

const anyJson = "A string is stored as UTF-8, any other JSON value exactly as written.";
const ignored = "Ignored. Accepted so that consumed records can be produced unchanged.";
const base64 = Type.String({ pattern: "^[A-Za-z0-9+/]*={0,2}$" });

export const headerSchema = model("Header", {
  key: Type.String(),
  value: Type.Optional(nullable(Type.String())),
  valueBase64: Type.Optional(base64),
});

const incomingHeaderSchema = strictModel("ProducerHeader", {
  ...headerSchema.properties,
  key: Type.Optional(Type.String()),
  name: Type.Optional(Type.String({ description: "Alias for key." })),
});

export const recordSchema = strictModel("ProducerRecord", {
  key: Type.Optional(Type.Unknown({ description: `${anyJson} null or absent means no key.` })),
  keyBase64: Type.Optional(base64),
  value: Type.Optional(Type.Unknown({ description: `${anyJson} null is a tombstone.` })),
  valueBase64: Type.Optional(base64),
  headers: Type.Optional(Type.Array(incomingHeaderSchema, { maxItems: jsonHeadersMax })),
  partition: Type.Optional(partitionSchema),
  timestamp: Type.Optional(
    Type.Union([timeSchema, Type.Integer({ minimum: -1, maximum: timeMsMax }), Type.Null()], {
      title: "RecordTimestamp",
      description: "Use RFC 3339 or epoch milliseconds; null, -1 or absent means the current time.",
    }),
  ),
  topic: Type.Optional(Type.String({ description: ignored })),
  offset: Type.Optional(
    Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER, description: ignored }),
  ),
});

export function recordListSchema<T extends TSchema>(record: T) {
  return strictObject({
    records: Type.Array(record, { minItems: 1, maxItems: jsonRecordsMax }),
    next: Type.Optional(Type.String({ description: ignored })),
  });
}

/** Reports two common mistakes more helpfully than schema validation would. */
export function checkRecordList(body: unknown): void {
  if (Array.isArray(body))
    throw new Problem("validation", 'the body is an array. Wrap it as {"records": [...]}.');
  const records = typeof body === "object" && body !== null && "records" in body && body.records;
  if (!Array.isArray(records) || records.length <= jsonRecordsMax) return;
  throw new Problem(
    "body-too-large",
    `the body has more than ${jsonRecordsMax} records. Split it, or send application/x-ndjson.`,
  );
}

export interface IncomingRecord extends NewRecord {
  /** Null lets the partitioner choose. */
  readonly partition: number | null;
}

type JsonRecord = Static<typeof recordSchema>;

// A generated client has one type for both forms, and may send the fields of the other as null.
const validateRecord = validator(recordSchema, ["records", "next"]);
const fieldNames = Object.keys(recordSchema.properties);
const validateList = validator(recordListSchema(Type.Unknown()), fieldNames);
const recordScanner = new JsonScanner(["key", "value"]);
const listScanner = new JsonScanner(["records"]);
const encoder = new TextEncoder();
const decoder = new TextDecoder();
const noFields: JsonRecord = {};
const noHeaders: readonly RecordHeader[] = [];
const noParts: readonly RecordPart[] = [];
const nullStart = 0x6e;
const quote = 0x22;
const backslash = 0x5c;

/** Parses one record or `{ records }`, and throws a problem if any record is invalid. */
export function parseJsonRecords(
  body: Uint8Array,
  nowMs: number,
  quoted = noParts,
): readonly IncomingRecord[] {
  const sources = new RecordReader(fieldNames, body).readList();
  if (sources !== null)
    return sources.map((each, i) => recordOf(each, nowMs, `record ${i}`, quoted));
  const source = new RecordReader(fieldNames, body).readOne();
  if (source !== null) return [recordOf(source, nowMs, "the record", quoted)];
  const fields = listScanner.reset(body).readFields();
  const list = fields?.[0];
  if (fields !== null && (list === undefined || list[0] === nullStart))
    return [parseJsonRecord(body, nowMs, undefined, quoted)];
  const elements = listScanner.reset(list ?? body).readElements(jsonRecordsMax);
  const parsed = parseEnvelope(body, elements);
  checkRecordList(parsed);
  validateList(parsed, "the body");
  return elements.map((bytes, i) => parseJsonRecord(bytes, nowMs, `record ${i}`, quoted));
}

/**
 * The returned key and value may be views of `bytes`. `nowMs` is the default timestamp, and `subject`
 * names the record in error messages. A string keeps its quotes in the `quoted` parts.
 */
export function parseJsonRecord(
  bytes: Uint8Array,
  nowMs: number,
  subject = "the record",
  quoted = noParts,
): IncomingRecord {
  const source = new RecordReader(fieldNames, bytes).readOne() ?? readAnyRecord(bytes, subject);
  return recordOf(source, nowMs, subject, quoted);
}

/** The slow way, for what `RecordReader` does not read. Throws a problem that says what is invalid. */
function readAnyRecord(bytes: Uint8Array, subject: string): RecordSource {
  const raw = recordScanner.reset(bytes).readFields();
  const parsed = parseEnvelope(bytes, raw ?? [], raw === null ? undefined : recordScanner.depth);
  return { key: raw?.[0], value: raw?.[1], fields: validateRecord(parsed, subject) };
}

function recordOf(
  { key, value, fields }: RecordSource,
  nowMs: number,
  subject: string,
  quoted: readonly RecordPart[],
): IncomingRecord {
  const record = fields === null ? noFields : validateRecord(fields, subject);
  const { keyBase64, valueBase64, headers } = record;
  if (valueBase64 === undefined ? value === undefined : isPresent(value)) {
    const detail = `${subject} needs exactly one of value and valueBase64. Send "value": null for a tombstone.`;
    throw new Problem("validation", detail, { pointer: "/value" });
  }
  if (isPresent(key) && keyBase64 !== undefined) {
    const detail = `${subject} has both key and keyBase64. Remove one of them.`;
    throw new Problem("validation", detail, { pointer: "/key" });
  }
  return {
    key: isPresent(key) ? bytesOf(key, quoted.includes("key")) : fromBase64(keyBase64),
    value: isPresent(value) ? bytesOf(value, quoted.includes("value")) : fromBase64(valueBase64),
    headers: headers === undefined ? noHeaders : parseHeaders(headers, subject),
    timestamp: parseTimestamp(record.timestamp, subject) ?? nowMs,
    partition: record.partition ?? null,
  };
}

function isPresent(json: Uint8Array | undefined): json is Uint8Array {
  return json !== undefined && json[0] !== nullStart;
}

/** Returns what is stored for a valid JSON text. */
function bytesOf(json: Uint8Array, isQuoted: boolean): Uint8Array {
  if (json[0] !== quote || isQuoted) return json;
  if (!json.includes(backslash)) return json.subarray(1, -1);
  return encoder.encode(checkWellFormed(String(JSON.parse(decoder.decode(json)))));
}

function fromBase64(text: string | undefined): Uint8Array | null {
  return text === undefined ? null : Buffer.from(text, "base64");
}

function checkWellFormed(text: string): string {
  if (text.isWellFormed()) return text;
  throw new Problem(
    "validation",
    "a string contains a lone surrogate, which UTF-8 cannot encode. Send the bytes as base64.",
  );
}

function parseHeaders(
  headers: NonNullable<JsonRecord["headers"]>,
  subject: string,
): readonly RecordHeader[] {
  return headers.map(({ key, name, value, valueBase64 }, i) => {
    if ((key === undefined) === (name === undefined)) {
      const detail = `header ${i} of ${subject} needs exactly one key. Send either "key" or "name".`;
      throw new Problem("validation", detail, { pointer: `/headers/${i}/key` });
    }
    return {
      key: checkWellFormed(key ?? name ?? ""),
      value:
        typeof value === "string"
          ? encoder.encode(checkWellFormed(value))
          : fromBase64(valueBase64),
    };
  });
}

/** Returns epoch milliseconds, or null if the record sets no timestamp. */
export function parseTimestamp(time: JsonRecord["timestamp"], subject: string): number | null {
  if (typeof time === "string") return timeOf(time, subject);
  return time === undefined || time === -1 ? null : time;
}
