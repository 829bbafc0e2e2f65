// Whether one JSON Schema accepts the documents of another. Each subschema becomes a tree of products
// (allOf, and keywords side by side) and sums (anyOf, oneOf, a list of types). keywords.ts compares
// the leaves.

import { checkDepth, PairCache } from "../format.ts";
import { isArray, isObject, type JsonObject } from "../json.ts";
import type { Documents } from "./documents.ts";
import { comparedKeywords, compareKeywords, type Result } from "./keywords.ts";

type Combination<K> = { readonly kind: K; readonly parts: readonly Shape[] };
type Sum = Combination<"anyOf" | "oneOf">;
type Shape = { readonly kind: "leaf"; readonly schema: JsonObject } | Combination<"allOf"> | Sum;

const anything: Shape = { kind: "leaf", schema: {} };
const nothing: Shape = { kind: "anyOf", parts: [] };

function combine(kind: "allOf" | Sum["kind"], parts: readonly Shape[]): Shape {
  return parts.length > 1 ? { kind, parts } : (parts[0] ?? anything);
}

function isSum(shape: Shape): shape is Sum {
  return shape.kind === "anyOf" || shape.kind === "oneOf";
}

class Comparison {
  readonly #targets: Documents["targets"];
  readonly #shapes = new Map<JsonObject, Shape>();
  readonly #pairs = new PairCache<Shape>();

  constructor(targets: Documents["targets"]) {
    this.#targets = targets;
  }

  readonly compare = (reader: unknown, writer: unknown, path: string): Result =>
    this.#compareShapes(this.shapeOf(reader), this.shapeOf(writer), path);

  /** Throws for a `$ref` cycle that never reaches a property or an element. */
  shapeOf(schema: unknown, depth = 0): Shape {
    if (!isObject(schema)) return schema === false ? nothing : anything;
    const known = this.#shapes.get(schema);
    if (known !== undefined) return known;
    checkDepth(depth);
    const parts: Shape[] = [];
    if (Object.keys(schema).some((keyword) => comparedKeywords.has(keyword))) {
      const types = [schema["type"]].flat();
      parts.push(
        combine(
          "oneOf",
          types.map((type) => ({ kind: "leaf", schema: { ...schema, type } })),
        ),
      );
    }
    if (this.#targets.has(schema)) parts.push(this.shapeOf(this.#targets.get(schema), depth + 1));
    for (const kind of ["allOf", "anyOf", "oneOf"] as const) {
      const list = schema[kind];
      if (isArray(list))
        parts.push(
          combine(
            kind,
            list.map((each) => this.shapeOf(each, depth + 1)),
          ),
        );
    }
    const shape = combine("allOf", parts);
    this.#shapes.set(schema, shape);
    return shape;
  }

  #compareShapes(reader: Shape, writer: Shape, path: string): Result {
    if (reader === anything || writer === nothing) return [];
    return this.#pairs.compare(reader, writer, () => {
      if (reader.kind === "allOf") return this.#compareProduct(reader, writer, path);
      if (isSum(writer)) return this.#compareSum(reader, writer, path);
      if (reader.kind === "leaf" && writer.kind === "leaf")
        return [
          ...compareKeywords({
            reader: reader.schema,
            writer: writer.schema,
            path,
            compare: this.compare,
          }),
        ];
      // One branch of the reader, or one constraint of the writer, is sufficient.
      const results = [
        ...(isSum(reader) ? reader.parts : []).map((part) =>
          this.#compareShapes(part, writer, path),
        ),
        ...(writer.kind === "allOf" ? writer.parts : []).map((part) =>
          this.#compareShapes(reader, part, path),
        ),
      ];
      if (results.some((result) => result.length === 0)) return [];
      const closest = results.find(([first]) => first?.path !== `${path}/type`) ?? [];
      const detail = "no alternative of the reader accepts the writer's values";
      return [{ rule: "COMBINED_TYPE_SUBSCHEMAS_CHANGED", path, detail }, ...closest];
    });
  }

  #compareProduct(reader: Combination<"allOf">, writer: Shape, path: string): Result {
    const found = reader.parts.flatMap((part) => this.#compareShapes(part, writer, path));
    if (
      found.length === 0 ||
      (writer.kind === "allOf" && writer.parts.length >= reader.parts.length)
    )
      return found;
    return [
      {
        rule: "PRODUCT_TYPE_EXTENDED",
        path,
        detail: "the reader has more constraints than the writer",
      },
      ...found,
    ];
  }

  #compareSum(reader: Shape, writer: Sum, path: string): Result {
    if (reader.kind === "oneOf" && writer.kind === "anyOf")
      return [
        {
          rule: "COMBINED_TYPE_CHANGED",
          path,
          detail: "oneOf rejects a value that matches several alternatives of anyOf",
        },
      ];
    const found = writer.parts.flatMap((part) => this.#compareShapes(reader, part, path));
    if (found.length === 0 || (isSum(reader) && reader.parts.length >= writer.parts.length))
      return found;
    return [
      {
        rule: "SUM_TYPE_NARROWED",
        path,
        detail: "the reader has fewer alternatives than the writer",
      },
      ...found,
    ];
  }
}

/** Throws if a validator would follow the schema's references forever. */
export function checkReferenceCycles({ targets }: Documents): void {
  const comparison = new Comparison(targets);
  for (const schema of targets.keys()) comparison.shapeOf(schema);
}

export function compareJsonSchema(reader: Documents, writer: Documents): Result {
  return new Comparison(new Map([...reader.targets, ...writer.targets])).compare(
    reader.root,
    writer.root,
    "#",
  );
}
