// The Avro format.

import { attempt, type Format } from "../format.ts";
import {
  isArray,
  isObject,
  type JsonObject,
  parseVerbatim,
  sortKeys,
  stripComments,
} from "../json.ts";
import { compareAvro } from "./compatibility.ts";
import { addedTextOfAvro, decodeAvro } from "./decoder.ts";
import { encodeAvro, isInteger } from "./encoder.ts";
import { resolvedFormOf } from "./equality.ts";
import { parseAvro } from "./parser.ts";
import { type AvroSchema, type AvroType, nameOf, primitives } from "./schema.ts";
import { ValueBudget } from "./value_budget.ts";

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

/** Like Java, accepts any string for an enum or a fixed type, and any branch of a union. */
function isValidDefault(type: AvroType, value: unknown, budget: ValueBudget, depth = 0): boolean {
  budget.spend(depth);
  const isValid = (child: AvroType, each: unknown) =>
    isValidDefault(child, each, budget, depth + 1);
  switch (type.typeName) {
    case "null":
      return value === null;
    case "boolean":
      return typeof value === "boolean";
    case "int":
    case "long":
      return typeof value === "bigint" && isInteger(value, type.typeName === "int" ? 32 : 64);
    case "float":
    case "double":
      return typeof value === "bigint" || typeof value === "number";
    case "string":
    case "bytes":
    case "enum":
    case "fixed":
      return typeof value === "string";
    case "array":
      return isArray(value) && value.every((each) => isValid(type.itemsType, each));
    case "map":
      return (
        isObject(value) && Object.values(value).every((each) => isValid(type.valuesType, each))
      );
    case "union":
      return type.types.some((branch) => isValid(branch, value));
    case "record":
      return (
        isObject(value) &&
        type.fields.every((field) =>
          isValid(field.type, Object.hasOwn(value, field.name) ? value[field.name] : field.default),
        )
      );
  }
}

function findInvalidDefault({ fields }: AvroSchema): string | null {
  const budget = new ValueBudget();
  for (const { name, type, default: value } of fields) {
    // A default that contains itself exhausts the budget.
    const outcome = attempt(() => value === undefined || isValidDefault(type, value, budget));
    if (outcome.kind === "error") return `invalid default for ${name}: ${outcome.message}`;
    if (!outcome.value) return `invalid default: ${name} is not a valid ${nameOf(type)}`;
  }
  return null;
}

export const avro: Format<AvroSchema> = {
  parse: parseAvro,
  describe(schema, text) {
    const json = parseVerbatim(stripComments(text));
    const canonical = JSON.stringify(canonicalize(json, ""));
    const normalized = JSON.stringify(canonicalize(sortKeys(json), ""));
    const defect = schema.defect ?? findInvalidDefault(schema);
    return {
      text: canonical,
      canonical,
      normalized,
      resolved: resolvedFormOf(schema.root),
      defect,
    };
  },
  compare: compareAvro,
  decode: decodeAvro,
  addedText: addedTextOfAvro,
  encoderOf: (schema) => (json, out) => encodeAvro(schema, json, out),
};
