// Records in MessagePack. The fields are the same as in JSON, but keys, values and header values are
// raw bytes, so binary data needs no base64.

import { Type } from "@sinclair/typebox";
import { addExtension, Packr } from "msgpackr/index-no-eval";
import { jsonHeadersMax } from "../../../base/limits.ts";
import { Problem } from "../../gateway/problems.ts";
import { validator } from "./errors.ts";
import {
  checkRecordList,
  type IncomingRecord,
  parseTimestamp,
  recordListSchema,
  recordSchema,
} from "./record_json.ts";
import { nullable, strictObject } from "./schemas.ts";

/** Strings are rejected: older libraries send binary data as `str`, and decoding would alter it. */
const bytesSchema = nullable(
  Type.Uint8Array(),
  "Use bin or nil; encode text and numbers as bytes first.",
);

const { partition, timestamp, topic, offset } = recordSchema.properties;
const headerSchema = strictObject({ key: Type.String(), value: Type.Optional(bytesSchema) });
const binaryRecordSchema = strictObject({
  key: Type.Optional(bytesSchema),
  value: bytesSchema,
  headers: Type.Optional(Type.Array(headerSchema, { maxItems: jsonHeadersMax })),
  ...{ partition, timestamp, topic, offset },
});
const validateRecord = validator(binaryRecordSchema);
const validateList = validator(recordListSchema(binaryRecordSchema));

// Disable msgpackr's extension types: they can expand a few bytes into a large value before validation.
for (let type = 0; type < 256; type += 1)
  addExtension({
    type,
    unpack() {
      throw new Error("extension types are not supported");
    },
  });
const packr = new Packr({ useRecords: false, int64AsType: "number" });

/** Decodes exactly one value. On trailing data, `unpack` would serialize the value into its error. */
function decodeOne(body: Uint8Array): unknown {
  let first: unknown;
  let end = -1;
  try {
    packr.unpackMultiple(body, (value, _from, to) => {
      first = value;
      end = to ?? -1;
      return false;
    });
  } catch {
    end = -1;
  }
  if (end === body.byteLength) return first;
  throw new Problem(
    "validation",
    "the MessagePack body is malformed, truncated, nested too deeply or followed by extra data. Send exactly one value.",
  );
}

/** msgpackr decodes invalid UTF-8 to U+FFFD. */
function checkHeaderKey(key: string): string {
  if (!key.includes("\ufffd")) return key;
  throw new Problem("validation", "a header key is not valid UTF-8. Encode it as UTF-8.");
}

/** Parses one record or `{ records }`. `nowMs` is the default timestamp. */
export function parseMsgpackRecords(body: Uint8Array, nowMs: number): readonly IncomingRecord[] {
  const parsed = decodeOne(body);
  checkRecordList(parsed);
  const isList = typeof parsed === "object" && parsed !== null && "records" in parsed;
  const records = isList
    ? validateList(parsed, "the body").records
    : [validateRecord(parsed, "the record")];
  return records.map(({ key = null, value, headers = [], ...rest }, i) => ({
    key,
    value,
    headers: headers.map((header) => ({
      key: checkHeaderKey(header.key),
      value: header.value ?? null,
    })),
    timestamp: parseTimestamp(rest.timestamp, `record ${i}`) ?? nowMs,
    partition: rest.partition ?? null,
  }));
}
