// The schemas of records in the OpenAPI document. src/record_codec parses and renders their JSON.

import { type TSchema, Type } from "@sinclair/typebox";
import { jsonHeadersMax, jsonRecordsMax } from "../../limits/limits.ts";
import { timeMsMax } from "../../record_codec/record_codec.ts";
import {
  documentedAs,
  model,
  nullable,
  offsetSchema,
  partitionSchema,
  strictModel,
  strictObject,
  timeSchema,
} from "./schemas.ts";

const anyJson = "A string is stored as UTF-8, any other JSON value exactly as written.";
const ignored = "Ignored. Accepted so that consumed records can be produced unchanged.";
const schemaId = Type.Integer({
  minimum: 0,
  maximum: Number.MAX_SAFE_INTEGER,
  description:
    "From a read. A key or value that was decoded is accepted only with a subject that encodes it again.",
});
const base64 = Type.String({ pattern: "^[A-Za-z0-9+/]*={0,2}$" });

const valueEncodingSchema = Type.Union([Type.Literal("text"), Type.Literal("json")], {
  description:
    "For a string value without a type header: whether the record has its text, or its JSON with the quotes. Reads set it, so that a copy has the same bytes and headers.",
});

const headerSchema = model("Header", {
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
  valueEncoding: Type.Optional(valueEncodingSchema),
  headers: Type.Optional(Type.Array(incomingHeaderSchema, { maxItems: jsonHeadersMax })),
  partition: Type.Optional(partitionSchema),
  partitionCount: Type.Optional(
    Type.Integer({
      minimum: 1,
      maximum: 2 ** 31 - 1,
      description: "In an export: the partition count of its topic.",
    }),
  ),
  timestamp: Type.Optional(
    documentedAs(
      Type.Union([timeSchema, Type.Integer({ minimum: -1, maximum: timeMsMax })], {
        description: "Use RFC 3339 or epoch milliseconds; -1 or absent means the current time.",
      }),
      { type: "string", format: "date-time" },
    ),
  ),
  erased: Type.Optional(
    Type.Boolean({
      description:
        "From a read or an export. In an NDJSON upload, true erases the key, which needs the Delete ACL. Any other write rejects true.",
    }),
  ),
  keySchemaId: Type.Optional(schemaId),
  keySchemaError: Type.Optional(Type.String({ description: ignored })),
  valueSchemaId: Type.Optional(schemaId),
  valueSchemaError: Type.Optional(Type.String({ description: ignored })),
  topic: Type.Optional(Type.String({ description: ignored })),
  offset: Type.Optional(
    Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER, description: ignored }),
  ),
});

export function recordListSchema<T extends TSchema>(record: T) {
  return strictObject({
    records: Type.Array(record, { minItems: 1, maxItems: jsonRecordsMax }),
    next: Type.Optional(Type.String({ description: ignored })),
    atEnd: Type.Optional(Type.Boolean({ description: ignored })),
  });
}

const formatSchema = Type.Union(
  [Type.Literal("auto"), Type.Literal("text"), Type.Literal("base64"), Type.Literal("schema")],
  {
    description:
      "Use auto (default) to embed a JSON value, or a key that is a JSON object or array. Use text for a string, base64 for raw bytes, or schema to decode with the schema registry where possible.",
  },
);
export const formatQuery = strictObject({
  keyFormat: Type.Optional(formatSchema),
  valueFormat: Type.Optional(formatSchema),
});

export const recordViewSchema = model("ConsumerRecord", {
  partition: partitionSchema,
  offset: offsetSchema,
  timestamp: nullable(timeSchema),
  erased: Type.Optional(
    Type.Boolean({
      description:
        "True for an erasure marker, whose value is null. Forget the earlier records that its partition had of its key.",
    }),
  ),
  key: Type.Optional(Type.Unknown()),
  keyBase64: Type.Optional(Type.String()),
  value: Type.Optional(Type.Unknown()),
  valueBase64: Type.Optional(Type.String()),
  valueEncoding: Type.Optional(valueEncodingSchema),
  keySchemaId: Type.Optional(Type.Integer()),
  keySchemaError: Type.Optional(Type.String()),
  valueSchemaId: Type.Optional(Type.Integer()),
  valueSchemaError: Type.Optional(Type.String({ description: "Why the value was not decoded." })),
  headers: Type.Optional(Type.Array(headerSchema)),
});
