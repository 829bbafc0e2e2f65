// Parses an Avro schema with avsc. The types here are the public properties of avsc's type objects.

import { type ForSchemaOptions, type Schema, Type } from "avsc";
import type { Source } from "../../contract.ts";
import { checkFieldCount, checkFieldName } from "../format.ts";
import { isArray, isObject, type JsonObject, parseWithLongs } from "../json.ts";

export const primitives = [
  "null",
  "boolean",
  "int",
  "long",
  "float",
  "double",
  "bytes",
  "string",
] as const;

export interface Named {
  /** Includes the namespace, except for a field. So do the aliases. */
  readonly name: string;
  readonly aliases: readonly string[];
}

export interface AvroField extends Named {
  readonly type: AvroType;
}

export type AvroRecord = Named & {
  readonly typeName: "record";
  readonly fields: readonly AvroField[];
};
export type AvroUnion = { readonly typeName: "union:wrapped"; readonly types: readonly AvroType[] };
export type AvroType =
  | AvroRecord
  | AvroUnion
  | (Named & {
      readonly typeName: "enum";
      readonly symbols: readonly string[];
      readonly default?: string;
    })
  | (Named & { readonly typeName: "fixed"; readonly size: number })
  | { readonly typeName: "array"; readonly itemsType: AvroType }
  | { readonly typeName: "map"; readonly valuesType: AvroType }
  | { readonly typeName: (typeof primitives)[number] };

export interface AvroSchema {
  readonly root: AvroType;
  /**
   * Field defaults as JSON. avsc never sees them, because it rejects large longs and defaults for any
   * branch of a union but the first.
   */
  readonly defaults: ReadonlyMap<AvroField, unknown>;
}

const complexTypes = ["record", "error", "enum", "fixed", "array", "map"];

/** The name of a type in messages, and as a union branch in JSON. */
export function nameOf(type: AvroType): string {
  if (type.typeName === "union:wrapped") return `[${type.types.map(nameOf).join(", ")}]`;
  const isNamed =
    type.typeName === "record" || type.typeName === "enum" || type.typeName === "fixed";
  return isNamed ? type.name : type.typeName;
}

export function parseAvro({ text, dependencies }: Source): AvroSchema {
  const defaults = new Map<AvroField, unknown>();
  const withoutDefaults = new Set<unknown>();
  const registry = Object.create(null) as Record<string, Type>; // proof: it is empty
  let fieldCount = 0;
  const options: Partial<ForSchemaOptions> = {
    registry,
    wrapUnions: true,
    noAnonymousTypes: true,
    omitRecordMethods: true,
    typeHook,
  };

  function build(schema: unknown): Type & AvroType {
    return Type.forSchema(schema as Schema, options) as Type & AvroType; // proof: avsc validates the schema
  }

  function typeHook(schema: unknown): Type | undefined {
    if (schema === undefined) throw new Error('a "type", "items" or "values" attribute is missing');
    // Like Java, fall back to the null namespace, and accept {"type": "SomeName"}.
    if (typeof schema === "string")
      return (
        (schema.includes(".") ? undefined : registry[`${options.namespace}.${schema}`]) ??
        registry[schema]
      );
    if (!isObject(schema) || withoutDefaults.has(schema)) return undefined;
    const { type } = schema;
    if (typeof type !== "string")
      throw new Error('the "type" of a type definition must be a string');
    if (type === "record" || type === "error") return buildRecord(schema);
    return [...primitives, ...complexTypes].includes(type) ? undefined : build(type);
  }

  function buildRecord(schema: JsonObject): Type {
    const { fields, name } = schema;
    if (typeof name !== "string" || !isArray(fields) || !fields.every(isObject))
      throw new Error('a record needs a "name" and an array of "fields"');
    fieldCount += fields.length;
    checkFieldCount(fieldCount);
    for (const { name: fieldName, aliases = [] } of fields) {
      checkFieldName(fieldName);
      if (!isArray(aliases))
        throw new Error(`a field of ${name} has aliases that are not an array`);
    }
    const stripped = {
      ...schema,
      type: "record",
      // A full name overrides the namespace attribute.
      ...(name.includes(".") && { namespace: name.slice(0, name.lastIndexOf(".")) }),
      fields: fields.map((field) => ({ ...field, default: undefined })),
    };
    withoutDefaults.add(stripped);
    const record = build(stripped);
    for (const [i, field] of (record.typeName === "record" ? record.fields : []).entries()) {
      const value = fields[i]?.["default"];
      if (value !== undefined) defaults.set(field, value);
    }
    return record;
  }

  for (const each of new Set(dependencies.map((dependency) => dependency.text)))
    build(parseWithLongs(each, BigInt));
  return { root: build(parseWithLongs(text, BigInt)), defaults };
}
