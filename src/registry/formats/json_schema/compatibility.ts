// Whether one JSON Schema accepts the documents of another. Each subschema becomes a tree of products
// (allOf, and keywords side by side) and sums (anyOf, oneOf, a list of types). keywords.ts compares
// the leaves.

import { boundPath, checkDepth, PairCache } from "../format.ts";
import { isArray, isObject, type JsonObject } from "../json.ts";
import type { Documents } from "./documents.ts";
import { comparedKeywords, compareKeywords, type Result } from "./keywords.ts";

type Combination<K> = {
  readonly kind: K;
  readonly parts: readonly Shape[];
  readonly types: readonly string[];
};
/** No value matches two parts of a "disjoint" sum, so it is both an anyOf and a oneOf. */
type Sum = Combination<"anyOf" | "oneOf" | "disjoint">;
type Shape = { readonly kind: "leaf"; readonly schema: JsonObject } | Combination<"allOf"> | Sum;

const anything: Shape = { kind: "leaf", schema: {} };
const nothing: Shape = { kind: "disjoint", parts: [], types: [] };

const jsonTypes = ["null", "boolean", "number", "string", "array", "object"];

/** The JSON types that a shape's values can have, going only by the `type` keywords. */
function typesOf(shape: Shape): readonly string[] {
  if (shape.kind !== "leaf") return shape.types;
  const type = shape.schema["type"];
  return jsonTypes.filter((each) => each === (type === "integer" ? "number" : (type ?? each)));
}

function combine(kind: "allOf" | Sum["kind"], parts: readonly Shape[]): Shape {
  if (parts.length < 2) return parts[0] ?? anything;
  const all = parts.flatMap(typesOf);
  const countOf = (type: string) => all.filter((each) => each === type).length;
  const types = jsonTypes.filter((type) => countOf(type) >= (kind === "allOf" ? parts.length : 1));
  return {
    kind: kind !== "allOf" && all.length === types.length ? "disjoint" : kind,
    parts,
    types,
  };
}

function isSum(shape: Shape): shape is Sum {
  return shape.kind !== "leaf" && shape.kind !== "allOf";
}

class Comparison {
  readonly #targets: Documents["targets"];
  readonly #shapes = new Map<JsonObject, Shape>();
  readonly #pairs = new PairCache<Shape>();

  constructor(targets: Documents["targets"]) {
    this.#targets = targets;
  }

  readonly compare = (reader: unknown, writer: unknown, path: string): Result =>
    this.#compareShapes(this.shapeOf(reader), this.shapeOf(writer), boundPath(path));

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
          "disjoint",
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
      const results: Result[] = [];
      for (const [alternative, constraint] of [
        ...(isSum(reader) ? reader.parts : []).map((part) => [part, writer] as const),
        ...(writer.kind === "allOf" ? writer.parts : []).map((part) => [reader, part] as const),
      ]) {
        const result = this.#compareShapes(alternative, constraint, path);
        if (result.length === 0) return result;
        results.push(result);
      }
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
    const alternatives = isSum(reader) ? reader.parts : [];
    const accepts = (alternative: Shape | undefined, part: Shape) =>
      alternative !== undefined && this.#compareShapes(alternative, part, path).length === 0;
    if (reader.kind === "oneOf" && writer.kind === "anyOf")
      return alternatives.some((each) => accepts(each, writer))
        ? []
        : [
            {
              rule: "COMBINED_TYPE_CHANGED",
              path,
              detail: "oneOf rejects a value that matches several alternatives of anyOf",
            },
          ];
    // Most alternatives keep their place, so trying that first avoids comparing all pairs.
    const found = writer.parts.flatMap((part, i) =>
      accepts(alternatives[i], part) ? [] : this.#compareShapes(reader, part, path),
    );
    if (found.length === 0 || alternatives.length >= writer.parts.length) return found;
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
