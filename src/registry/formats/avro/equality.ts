// Reduces Avro types to strings that are equal if Java's `Schema.equals` is true. The order of attributes,
// the spelling of names, and the place where a named type is defined make no difference.

import { sortKeys } from "../json.ts";
import type { AvroType, Named, NamedType } from "./schema.ts";

/** Replaces named types with their names, and adds them to `used`. */
function outline(type: AvroType, used: Set<NamedType>): unknown {
  if ("name" in type) {
    used.add(type);
    return type.name;
  }
  if (type.typeName === "union") return type.types.map((branch) => outline(branch, used));
  if (type.typeName === "array") return { ...type, itemsType: outline(type.itemsType, used) };
  return type.typeName === "map" ? { ...type, valuesType: outline(type.valuesType, used) } : type;
}

function stringify(value: unknown): string {
  return JSON.stringify(sortKeys(value), (_key, each: unknown) => {
    if (typeof each === "bigint") return JSON.rawJSON(`${each}`);
    if (typeof each !== "number") return each;
    // Java writes NaN and the infinities as strings.
    return Number.isFinite(each) ? JSON.rawJSON(each.toExponential()) : `${each}`;
  });
}

/** Compares one definition. Like Java, it ignores docs, aliases and an enum's default. */
export function signatureOf(type: NamedType, used = new Set<NamedType>()): string {
  const { typeName, name, properties } = type;
  const content =
    typeName === "record"
      ? type.fields.map((field) => ({
          ...field,
          type: outline(field.type, used),
          doc: undefined,
          aliases: undefined,
        }))
      : typeName === "enum"
        ? type.symbols
        : type.size;
  return stringify([typeName, name, properties, content]);
}

function annotationsOf({ doc, aliases }: Named): unknown {
  return [doc, [...new Set(aliases)].sort()];
}

/** Compares a whole schema. Like Confluent, it adds what `signatureOf` ignores. */
export function resolvedFormOf(root: AvroType): string {
  const used = new Set<NamedType>();
  const lines = [stringify(outline(root, used))];
  // The loop also visits the types that it adds.
  for (const type of used) {
    const fields = type.typeName === "record" ? type.fields : [];
    const fallback = type.typeName === "enum" ? type.default : undefined;
    lines.push(
      signatureOf(type, used),
      stringify([fallback, [type, ...fields].map(annotationsOf)]),
    );
  }
  return lines.join("\n");
}
