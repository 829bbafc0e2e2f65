// Records in MessagePack. The fields are the same as in JSON, but keys, values and header values are
// raw bytes, so binary data needs no base64.

import { Type } from "@sinclair/typebox";
import { Packr } from "msgpackr/index-no-eval";
import { jsonDepthMax, jsonHeadersMax, jsonRecordsMax } from "../../limits/limits.ts";
import { findSecondsProblem } from "../../text/time.ts";
import { Problem } from "../gateway/problems.ts";
import { validator } from "./errors.ts";
import { nullable, strictObject } from "./schemas.ts";
import { type RecordList, tooManyRecords } from "../../record_codec/record_codec.ts";
import { timeOf } from "../gateway/positions.ts";
import { recordListSchema, recordSchema } from "./record_schemas.ts";

/** Strings are rejected: older libraries send binary data as `str`, and decoding would alter it. */
const bytesSchema = nullable(
  Type.Uint8Array(),
  "Use bin or nil; encode text and numbers as bytes first.",
);

const headerSchema = strictObject({ key: Type.String(), value: Type.Optional(bytesSchema) });
const binaryRecordSchema = strictObject({
  key: Type.Optional(bytesSchema),
  value: bytesSchema,
  headers: Type.Optional(Type.Array(headerSchema, { maxItems: jsonHeadersMax })),
  ...Type.Pick(recordSchema, ["partition", "timestamp", "topic", "offset"]).properties,
});
const validateRecord = validator(binaryRecordSchema);
const listSchema = recordListSchema(binaryRecordSchema);
const validateList = validator(listSchema);

const packr = new Packr({ useRecords: false, int64AsType: "number" });

/** Valid records are never denser: the shortest header, `{ key: "" }`, has two values in six bytes. */
const bytesPerValueMin = 3;
/** Up to this many values beyond that density are left to validation, which explains them better. */
const extraValuesMax = 1000;

type Kind = "scalar" | "bin" | "str" | "array" | "map";

/**
 * The formats from 0xc0 on, with the bytes of the scalar or of the length. Extensions are absent,
 * because msgpackr expands a few bytes of them into large values. Source: the MessagePack specification.
 */
const formats: Readonly<Record<number, readonly [Kind, number]>> = {
  0xc0: ["scalar", 0],
  0xc2: ["scalar", 0],
  0xc3: ["scalar", 0],
  0xc4: ["bin", 1],
  0xc5: ["bin", 2],
  0xc6: ["bin", 4],
  0xca: ["scalar", 4],
  0xcb: ["scalar", 8],
  0xcc: ["scalar", 1],
  0xcd: ["scalar", 2],
  0xce: ["scalar", 4],
  0xcf: ["scalar", 8],
  0xd0: ["scalar", 1],
  0xd1: ["scalar", 2],
  0xd2: ["scalar", 4],
  0xd3: ["scalar", 8],
  0xd9: ["str", 1],
  0xda: ["str", 2],
  0xdb: ["str", 4],
  0xdc: ["array", 2],
  0xdd: ["array", 4],
  0xde: ["map", 2],
  0xdf: ["map", 4],
};

const formatsByByte = Array.from(
  { length: 256 },
  (_, byte): readonly [Kind, number] | undefined => {
    if (byte < 0x80 || byte >= 0xe0) return ["scalar", 0];
    if (byte < 0xc0) return [byte < 0x90 ? "map" : byte < 0xa0 ? "array" : "str", 0];
    return formats[byte];
  },
);

function malformed(): Problem {
  return new Problem(
    "validation",
    "the MessagePack body is malformed, truncated, nested too deeply or followed by extra data. Send exactly one value, without extension types.",
  );
}

/**
 * Throws unless the body is exactly one value that is cheap to decode. A long run of empty arrays or maps
 * is not, because each takes about 70 times its one byte.
 */
function checkTokens(body: Buffer): void {
  let valuesLeft = body.length / bytesPerValueMin + extraValuesMax;
  let at = 0;
  const skip = (depth: number, isKey: boolean): void => {
    const byte = body[at];
    const format = byte === undefined ? undefined : formatsByByte[byte];
    if (byte === undefined || format === undefined || depth > jsonDepthMax) throw malformed();
    const [kind, width] = format;
    const start = at + 1 + width;
    if (start > body.length) throw malformed();
    let length = 0;
    if (kind !== "scalar")
      length = width > 0 ? body.readUIntBE(at + 1, width) : byte & (kind === "str" ? 0x1f : 0x0f);
    at = kind === "str" || kind === "bin" ? start + length : start;
    if (isKey && kind !== "str")
      throw new Problem("validation", "a map key is not a string. Use field names as keys.");
    if (!isKey && (valuesLeft -= 1) < 0)
      throw new Problem("validation", "the body has values that are not records. See /docs.");
    if (kind === "array") for (let i = 0; i < length; i += 1) skip(depth + 1, false);
    if (kind === "map") for (let i = 0; i < 2 * length; i += 1) skip(depth + 1, i % 2 === 0);
  };
  skip(0, false);
  if (at !== body.length) throw malformed();
}

function decodeOne(body: Uint8Array): unknown {
  checkTokens(Buffer.from(body.buffer, body.byteOffset, body.byteLength));
  try {
    return packr.unpack(body);
  } catch {
    throw malformed();
  }
}

/** msgpackr decodes invalid UTF-8 to U+FFFD. */
function checkHeaderKey(key: string): string {
  if (!key.includes("\ufffd")) return key;
  throw new Problem("validation", "a header key is not valid UTF-8. Encode it as UTF-8.");
}

/** Adds one record or `{ records }`. */
export function parseMsgpackBody(body: Uint8Array, into: RecordList): void {
  const parsed = decodeOne(body);
  if (Array.isArray(parsed))
    throw new Problem("validation", 'the body is an array. Wrap it as {"records": [...]}.');
  const isList = typeof parsed === "object" && parsed !== null && "records" in parsed;
  if (isList && Array.isArray(parsed.records) && parsed.records.length > jsonRecordsMax)
    throw tooManyRecords();
  const records = isList
    ? validateList(parsed, "the body").records
    : [validateRecord(parsed, "the record")];
  into.side.reserve(body.length);
  for (const { key = null, value, headers = [], timestamp: time, partition } of records) {
    const timestamp = timestampOf(time ?? -1, into.count);
    const pairs = headers.map((each) => ({
      key: checkHeaderKey(each.key),
      value: each.value ?? null,
    }));
    into.add({ key, value, headers: pairs, timestamp }, partition);
  }
}

function timestampOf(time: string | number, index: number): number {
  if (typeof time === "string") return timeOf(time, `record ${index}`);
  const inSeconds = findSecondsProblem(time);
  if (inSeconds === null) return time;
  const detail = `record ${index}: the timestamp ${inSeconds}.`;
  throw new Problem("validation", detail, { pointer: "/timestamp" });
}
