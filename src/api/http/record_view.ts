// The OpenAPI schemas of a consumed record and its formats. api/records renders it.

import { Type } from "@sinclair/typebox";
import { headerSchema } from "./record_json.ts";
import {
  model,
  nullable,
  offsetSchema,
  partitionSchema,
  strictObject,
  timeSchema,
} from "./schemas.ts";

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
  key: Type.Optional(Type.Unknown()),
  keyBase64: Type.Optional(Type.String()),
  value: Type.Optional(Type.Unknown()),
  valueBase64: Type.Optional(Type.String()),
  keySchemaId: Type.Optional(Type.Integer()),
  keySchemaError: Type.Optional(Type.String()),
  valueSchemaId: Type.Optional(Type.Integer()),
  valueSchemaError: Type.Optional(Type.String({ description: "Why the value was not decoded." })),
  headers: Type.Optional(Type.Array(headerSchema)),
});
