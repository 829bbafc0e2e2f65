// Generated clients send null for an optional field that is not set.

import { KindGuard, type TSchema } from "@sinclair/typebox";
import { Value } from "@sinclair/typebox/value";

/** Whether null is a value of the schema, such as a tombstone, and so must be kept. */
export function allowsNull(schema: TSchema): boolean {
  if (KindGuard.IsUnion(schema)) return schema.anyOf.some(allowsNull);
  return KindGuard.IsNull(schema) || KindGuard.IsUnknown(schema);
}

/**
 * Deletes, at any depth, the optional fields of `value` that are null although their schema has no
 * such value.
 */
export function dropNulls(schema: TSchema, value: unknown): void {
  if (typeof value !== "object" || value === null) return;
  if (
    KindGuard.IsArray(schema) &&
    Array.isArray(value) &&
    value.length <= (schema.maxItems ?? Infinity)
  )
    for (const element of value) {
      dropNulls(schema.items, element);
      // The request fails anyway.
      if (!Value.Check(schema.items, element)) return;
    }
  if (!KindGuard.IsObject(schema)) return;
  for (const [name, field] of Object.entries(schema.properties)) {
    const child: unknown = Reflect.get(value, name);
    if (child !== null) dropNulls(field, child);
    else if (KindGuard.IsOptional(field) && !allowsNull(field)) Reflect.deleteProperty(value, name);
  }
}
