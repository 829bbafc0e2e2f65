// The Avro format.

import type { Format } from "../format.ts";
import {
  isArray,
  isObject,
  type JsonObject,
  parseVerbatim,
  parseWithLongs,
  sortKeys,
} from "../json.ts";
import { AvroEncoder, decodeAvro } from "./codec.ts";
import { compareAvro } from "./compatibility.ts";
import { type AvroSchema, nameOf, parseAvro, primitives } from "./parser.ts";

/**
 * Writes a valid schema the way Java's `Schema.toString` does: standard attributes first, and names
 * relative to the enclosing namespace. Unlike Parsing Canonical Form, it keeps all attributes.
 */
function canonicalize(schema: unknown, enclosing: string): unknown {
  if (typeof schema === "string") {
    const name = schema.slice(schema.lastIndexOf(".") + 1);
    return schema === `${enclosing}.${name}` && !primitives.some((each) => each === name)
      ? name
      : schema;
  }
  if (isArray(schema)) return schema.map((branch) => canonicalize(branch, enclosing));
  if (!isObject(schema)) return schema;
  const { type, ...attributes } = schema;
  if (Object.keys(attributes).length === 0) return canonicalize(type, enclosing);
  if (type === "array" || type === "map") {
    const key = type === "array" ? "items" : "values";
    const { [key]: element, ...rest } = attributes;
    return { type, [key]: canonicalize(element, enclosing), ...rest };
  }
  const isNamed = type === "record" || type === "error" || type === "enum" || type === "fixed";
  return isNamed ? canonicalizeNamed(schema, enclosing) : { type, ...attributes };
}

function canonicalizeNamed(schema: JsonObject, enclosing: string): JsonObject {
  const { type, name, namespace: declared, doc, fields, symbols, size, ...attributes } = schema;
  const parts = String(name).split(".");
  const inherited = typeof declared === "string" ? declared : enclosing;
  const namespace = parts.length > 1 ? parts.slice(0, -1).join(".") : inherited;
  const canonicalizeField = ({ name, type, doc, default: fallback, ...rest }: JsonObject) => ({
    name,
    type: canonicalize(type, namespace),
    doc,
    default: fallback,
    ...rest,
  });
  return {
    type,
    name: parts.at(-1),
    namespace: namespace === enclosing ? undefined : namespace,
    doc,
    fields: isArray(fields) ? fields.filter(isObject).map(canonicalizeField) : fields,
    symbols,
    size,
    ...attributes,
  };
}

function findInvalidDefault(schema: AvroSchema): string | null {
  const encoder = new AvroEncoder(schema);
  try {
    for (const [{ name, type }, value] of schema.defaults) encoder.encode(type, value, [name]);
    return null;
  } catch (error) {
    return `invalid default: ${error instanceof Error ? error.message : String(error)}`;
  }
}

export const avro: Format<AvroSchema> = {
  parse: parseAvro,
  describe(schema, text) {
    const json = parseVerbatim(text);
    const canonical = JSON.stringify(canonicalize(json, ""));
    const normalized = JSON.stringify(canonicalize(sortKeys(json), ""));
    return { text: canonical, canonical, normalized, defect: findInvalidDefault(schema) };
  },
  compare: compareAvro,
  // Confluent's serializers write a top-level "bytes" value without its length.
  decode(schema, payload) {
    if (schema.root.typeName !== "bytes") return decodeAvro(schema, payload);
    return JSON.stringify(Buffer.from(payload).toString("latin1"));
  },
  encode(schema, json) {
    const value = parseWithLongs(json, BigInt);
    const bytes = new AvroEncoder(schema).encode(schema.root, value, [nameOf(schema.root)]);
    return schema.root.typeName === "bytes" ? Buffer.from(String(value), "latin1") : bytes;
  },
};
