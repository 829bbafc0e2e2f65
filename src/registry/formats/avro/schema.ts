// A parsed Avro schema. Recursive types form cycles. In defaults and properties, an integer is a bigint.

import type { JsonObject } from "../json.ts";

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

interface Annotated {
  /** The attributes that the specification does not define, and `logicalType`. */
  readonly properties: JsonObject;
}

export interface Named extends Annotated {
  /** Includes the namespace, except for a field. So do the aliases. */
  readonly name: string;
  readonly aliases: readonly string[];
  readonly doc: string | undefined;
}

export interface AvroField extends Named {
  readonly type: AvroType;
  /** As JSON. Undefined if the field has no default. */
  readonly default: unknown;
  readonly order: string;
}

export type AvroRecord = Named & {
  readonly typeName: "record";
  readonly fields: readonly AvroField[];
};
export type AvroUnion = { readonly typeName: "union"; readonly types: readonly AvroType[] };
export type NamedType =
  | AvroRecord
  | (Named & {
      readonly typeName: "enum";
      readonly symbols: readonly string[];
      readonly default: string | undefined;
    })
  | (Named & { readonly typeName: "fixed"; readonly size: number });
export type AvroType =
  | NamedType
  | AvroUnion
  | (Annotated & { readonly typeName: "array"; readonly itemsType: AvroType })
  | (Annotated & { readonly typeName: "map"; readonly valuesType: AvroType })
  | (Annotated & { readonly typeName: (typeof primitives)[number] });

export interface AvroSchema {
  readonly root: AvroType;
  /** The fields that the schema's own text declares. */
  readonly fields: readonly AvroField[];
  /** The first rule of Java's parser that the text violates, apart from field defaults. */
  readonly defect: string | null;
}

/** The name of a type in messages, and as a union branch in JSON. */
export function nameOf(type: AvroType): string {
  if (type.typeName === "union") return `[${type.types.map(nameOf).join(", ")}]`;
  return "name" in type ? type.name : type.typeName;
}
