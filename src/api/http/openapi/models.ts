// Converts the routes' schemas to the equivalent forms that client generators understand, and collects
// those with a title as named models. The routes keep their schemas inline, because our own request
// checks read them (schema_checks.ts).

import { Kind, KindGuard, type TObject, type TSchema, type TUnion, Type } from "@sinclair/typebox";
import { assert } from "../../../base/assert.ts";
import { allowsNull } from "../null_fields.ts";

export class Models {
  readonly byName = new Map<string, TSchema>();

  /** Returns a reference if the schema has a title. */
  convert(source: TSchema): TSchema {
    const { title, ...keywords } = this.#rewrite(source);
    // TypeBox must not interpret the result as the kind of its source.
    const schema = { ...keywords, [Kind]: "Unsafe" };
    if (title === undefined) return Type.Unsafe(schema);
    const known = this.byName.get(title) ?? schema;
    assert(JSON.stringify(known) === JSON.stringify(schema), "a title names one schema");
    this.byName.set(title, Type.Unsafe(schema));
    return Type.Unsafe({ $ref: `#/components/schemas/${title}` });
  }

  #rewrite(schema: TSchema): TSchema {
    const keywords: unknown = schema["documentedAs"];
    const { description } = schema;
    if (typeof keywords === "object")
      return Type.Unsafe({ ...(description !== undefined && { description }), ...keywords });
    if (KindGuard.IsInteger(schema))
      return { ...schema, format: (schema.maximum ?? Infinity) < 2 ** 31 ? "int32" : "int64" };
    if (KindGuard.IsNumber(schema)) return { ...schema, format: "double" };
    if (KindGuard.IsArray(schema)) return { ...schema, items: this.convert(schema.items) };
    if (KindGuard.IsObject(schema)) return this.#rewriteObject(schema);
    if (KindGuard.IsUnion(schema)) return this.#rewriteUnion(schema);
    if (!KindGuard.IsRecord(schema)) return schema;
    const [value = Type.Unknown()] = Object.values(schema.patternProperties);
    return { ...schema, patternProperties: undefined, additionalProperties: this.convert(value) };
  }

  #rewriteObject(schema: TObject): TSchema {
    const isRequest = schema.title !== undefined && schema.additionalProperties === false;
    const properties = Object.entries(schema.properties).map(([name, field]) => {
      const dropsNull = isRequest && KindGuard.IsOptional(field) && !allowsNull(field);
      return [name, dropsNull ? orNull(this.convert(field)) : this.convert(field)] as const;
    });
    return { ...schema, properties: Object.fromEntries(properties) };
  }

  #rewriteUnion({ anyOf, ...rest }: TUnion): TSchema {
    const choices = anyOf.filter((each) => !KindGuard.IsNull(each));
    const [first, ...others] = choices.map((each) => this.convert(each));
    const merged = Type.Unsafe(
      choices.every(KindGuard.IsLiteralString)
        ? { type: "string", enum: choices.map((each) => each.const) }
        : others.length === 0
          ? first
          : { anyOf: [first, ...others] },
    );
    return { ...(choices.length < anyOf.length ? orNull(merged) : merged), ...rest };
  }
}

function orNull(schema: TSchema): TSchema {
  const {
    type,
    enum: values,
    anyOf = [schema],
  } = schema as { type?: string; enum?: unknown[]; anyOf?: TSchema[] }; // proof: keywords of JSON Schema
  if (type === undefined) return Type.Unsafe({ anyOf: [...anyOf, Type.Null()] });
  return { ...schema, type: [type, "null"], enum: values && [...values, null] };
}
