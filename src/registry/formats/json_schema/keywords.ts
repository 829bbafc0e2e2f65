// The compatibility rules of individual JSON Schema keywords. A rule is named for the change from the
// writer schema to the reader schema. Source: "JSON Schema compatibility rules" in Confluent's
// documentation.

import type { Incompatibility } from "../../contract.ts";
import { isArray, isObject, type JsonObject, sortKeys } from "../json.ts";
import { objectAt } from "./documents.ts";
import { matchesName } from "./patterns.ts";

export type Result = readonly Incompatibility[];

/** Two subschemas with at most one `type` each. Their combinators are compared elsewhere. */
export interface Pair {
  readonly reader: JsonObject;
  readonly writer: JsonObject;
  readonly path: string;
  readonly compare: (reader: unknown, writer: unknown, path: string) => Result;
}

type Rules = Generator<Incompatibility>;

const boundsByType = {
  string: ["maxLength", "minLength"],
  number: ["maximum", "minimum", "exclusiveMaximum", "exclusiveMinimum"],
  array: ["maxItems", "minItems"],
  object: ["maxProperties", "minProperties"],
} as const;

const rulesByType = {
  string: compareStrings,
  number: compareNumbers,
  array: compareArrays,
  object: compareObjects,
};

export const comparedKeywords: ReadonlySet<string> = new Set([
  ...Object.values(boundsByType).flat(),
  ...["type", "enum", "const", "not", "pattern", "multipleOf"],
  ...["items", "prefixItems", "additionalItems", "uniqueItems"],
  ...["properties", "patternProperties", "additionalProperties", "required"],
  ...["dependencies", "dependentRequired", "dependentSchemas"],
]);

function listOf(value: unknown): readonly unknown[] {
  return isArray(value) ? value : [];
}

function changed({ reader, writer, path }: Pair, keyword: string, rule: string): Incompatibility {
  const show = (schema: JsonObject): string =>
    JSON.stringify(schema[keyword])?.slice(0, 100) ?? "unset";
  const detail = `${keyword} is ${show(writer)} for the writer and ${show(reader)} for the reader`;
  return { rule, path: `${path}/${keyword}`, detail };
}

export function* compareKeywords(pair: Pair): Rules {
  const readerType = pair.reader["type"];
  const writerType = pair.writer["type"];
  const family = writerType === "integer" ? "number" : writerType;
  if (readerType !== undefined && readerType !== writerType && readerType !== family) {
    const isNarrowed = readerType === "integer" && writerType === "number";
    yield changed(pair, "type", isNarrowed ? "TYPE_NARROWED" : "TYPE_CHANGED");
    return;
  }
  yield* compareEnums(pair);
  if (pair.compare(pair.writer["not"] ?? false, pair.reader["not"] ?? false, pair.path).length > 0)
    yield changed(pair, "not", "NOT_TYPE_EXTENDED");
  for (const type of ["string", "number", "array", "object"] as const) {
    if (family !== undefined && family !== type) continue;
    for (const keyword of boundsByType[type]) yield* compareBound(pair, keyword);
    yield* rulesByType[type](pair);
  }
}

function* compareEnums(pair: Pair): Rules {
  const [accepted, written] = [pair.reader, pair.writer].map((schema) => {
    const values = "const" in schema ? [schema["const"]] : schema["enum"];
    return isArray(values)
      ? new Set(values.map((value) => JSON.stringify(sortKeys(value))))
      : undefined;
  });
  if (accepted === undefined || written?.isSubsetOf(accepted)) return;
  const isNarrowed = written?.isSupersetOf(accepted) ?? true;
  yield changed(
    pair,
    "const" in pair.reader ? "const" : "enum",
    isNarrowed ? "ENUM_ARRAY_NARROWED" : "ENUM_ARRAY_CHANGED",
  );
}

function* compareBound(pair: Pair, keyword: string): Rules {
  // In draft 4, the exclusive bounds are booleans.
  const limit = pair.reader[keyword] ?? false;
  const written = pair.writer[keyword] ?? false;
  if (limit === false) return;
  const name = keyword.replace(/[A-Z]/, "_$&").toUpperCase();
  const isUpper = name.includes("MAX");
  if (written === false) yield changed(pair, keyword, `${name}_ADDED`);
  else if (isUpper ? Number(limit) < Number(written) : Number(limit) > Number(written))
    yield changed(pair, keyword, `${name}_${isUpper ? "DECREASED" : "INCREASED"}`);
}

function* compareStrings(pair: Pair): Rules {
  const pattern = pair.reader["pattern"];
  const written = pair.writer["pattern"];
  if (pattern !== undefined && pattern !== written)
    yield changed(pair, "pattern", written === undefined ? "PATTERN_ADDED" : "PATTERN_CHANGED");
}

function isMultiple(value: number, factor: number): boolean {
  // 0.3 / 0.1 is not exactly 3.
  return Number.isInteger(Number((value / factor).toPrecision(15)));
}

function* compareNumbers(pair: Pair): Rules {
  const factor = pair.reader["multipleOf"];
  const written = pair.writer["multipleOf"];
  if (typeof factor !== "number") return;
  if (typeof written !== "number") yield changed(pair, "multipleOf", "MULTIPLE_OF_ADDED");
  else if (!isMultiple(written, factor))
    yield changed(
      pair,
      "multipleOf",
      isMultiple(factor, written) ? "MULTIPLE_OF_EXPANDED" : "MULTIPLE_OF_CHANGED",
    );
}

/** A property or tuple element: its own schema if it is declared, and the one that applies otherwise. */
interface Member {
  readonly declared: unknown;
  readonly fallback: unknown;
}

function compareMember(
  { compare }: Pair,
  kind: "PROPERTY" | "ITEM",
  reader: Member,
  writer: Member,
  path: string,
): Result {
  const found = compare(
    reader.declared ?? reader.fallback,
    writer.declared ?? writer.fallback,
    path,
  );
  if (found.length === 0) return found;
  const partial = "NOT_COVERED_BY_PARTIALLY_OPEN";
  if (writer.declared === undefined) {
    const rule = `${kind}_ADDED_${writer.fallback === true ? "TO_OPEN" : partial}_CONTENT_MODEL`;
    return [
      {
        rule,
        path,
        detail: "only the reader declares it, and the writer allows other values there",
      },
    ];
  }
  if (reader.declared !== undefined) return found;
  const rule = `${kind}_REMOVED_${reader.fallback === false ? "FROM_CLOSED" : partial}_CONTENT_MODEL`;
  return [{ rule, path, detail: "only the writer declares it, and the reader does not allow it" }];
}

/** Compares the schemas for undeclared properties or elements. */
function compareAdditional(
  pair: Pair,
  name: string,
  keyword: string,
  reader: unknown,
  writer: unknown,
): Result {
  const found = pair.compare(reader, writer, `${pair.path}/${keyword}`);
  if (found.length === 0 || (isObject(reader) && isObject(writer))) return found;
  return [
    changed(pair, keyword, `ADDITIONAL_${name}_${reader === false ? "REMOVED" : "NARROWED"}`),
  ];
}

function tupleOf(schema: JsonObject) {
  const [keyword, restKeyword] = isArray(schema["items"])
    ? ["items", "additionalItems"]
    : ["prefixItems", "items"];
  return {
    keyword,
    restKeyword,
    elements: listOf(schema[keyword]),
    rest: schema[restKeyword] ?? true,
  };
}

function* compareArrays(pair: Pair): Rules {
  if (pair.reader["uniqueItems"] === true && pair.writer["uniqueItems"] !== true)
    yield changed(pair, "uniqueItems", "UNIQUE_ITEMS_ADDED");
  const reader = tupleOf(pair.reader);
  const writer = tupleOf(pair.writer);
  for (let i = 0; i < Math.max(reader.elements.length, writer.elements.length); i += 1) {
    const member = ({ elements, rest }: typeof reader) => ({
      declared: elements[i],
      fallback: rest,
    });
    yield* compareMember(
      pair,
      "ITEM",
      member(reader),
      member(writer),
      `${pair.path}/${reader.keyword}/${i}`,
    );
  }
  yield* compareAdditional(pair, "ITEMS", reader.restKeyword, reader.rest, writer.rest);
}

function additionalOf(schema: JsonObject): unknown {
  return schema["additionalProperties"] ?? true;
}

/** `unsupported` is a pattern that may or may not match the name. */
type Property = Member & { readonly unsupported?: string };

/** What may apply to a name. There are several if RE2 cannot compile a pattern. */
function propertiesOf(schema: JsonObject, name: string): Property[] {
  const properties = objectAt(schema, "properties");
  if (Object.hasOwn(properties, name)) return [{ declared: properties[name], fallback: true }];
  const possible: Property[] = [];
  for (const [pattern, fallback] of Object.entries(objectAt(schema, "patternProperties"))) {
    const isMatch = matchesName(pattern, name);
    if (isMatch === true) return [...possible, { declared: undefined, fallback }];
    if (isMatch === null) possible.push({ declared: undefined, fallback, unsupported: pattern });
  }
  return [...possible, { declared: undefined, fallback: additionalOf(schema) }];
}

/** Explains the incompatibilities that depend on whether the `unsupported` pattern matches. */
function* withUnsupported(found: Result, unsupported: string | undefined, path: string): Rules {
  if (found.length > 0 && unsupported !== undefined)
    yield {
      rule: "PATTERN_NOT_SUPPORTED",
      path,
      detail: `RE2 cannot compile the pattern "${unsupported.slice(0, 100)}", so the change must be compatible whether or not it matches; avoid lookaround and backreferences`,
    };
  yield* found;
}

function* compareObjects(pair: Pair): Rules {
  const { reader, writer } = pair;
  for (const name of Object.keys({
    ...objectAt(writer, "properties"),
    ...objectAt(reader, "properties"),
  })) {
    const path = `${pair.path}/properties/${name}`;
    // One side declares the name, so only the other can have several.
    const accepted = propertiesOf(reader, name);
    const written = propertiesOf(writer, name);
    const found = accepted.flatMap((a) =>
      written.flatMap((b) => [...compareMember(pair, "PROPERTY", a, b, path)]),
    );
    yield* withUnsupported(found, accepted[0]?.unsupported ?? written[0]?.unsupported, path);
  }
  yield* comparePatternProperties(pair);
  yield* compareAdditional(
    pair,
    "PROPERTIES",
    "additionalProperties",
    additionalOf(reader),
    additionalOf(writer),
  );
  yield* compareRequired(pair);
  yield* compareDependencies(pair);
}

/** Assumes that two different patterns match different names. */
function* comparePatternProperties(pair: Pair): Rules {
  const { reader, writer, compare } = pair;
  const patternsOf = (schema: JsonObject) =>
    new Map(Object.entries(objectAt(schema, "patternProperties")));
  const accepted = patternsOf(reader);
  const written = patternsOf(writer);
  for (const pattern of new Set([...accepted.keys(), ...written.keys()])) {
    const path = `${pair.path}/patternProperties/${pattern}`;
    yield* compareMember(
      pair,
      "PROPERTY",
      { declared: accepted.get(pattern), fallback: additionalOf(reader) },
      { declared: written.get(pattern), fallback: additionalOf(writer) },
      path,
    );
    if (written.has(pattern)) continue;
    // A pattern also applies to the declared properties that it matches.
    for (const [name, schema] of Object.entries(objectAt(writer, "properties"))) {
      const isMatch = matchesName(pattern, name);
      if (isMatch === false) continue;
      const found = compare(accepted.get(pattern), schema, path);
      yield* withUnsupported(found, isMatch === null ? pattern : undefined, path);
    }
  }
}

function* compareRequired({ reader, writer, path }: Pair): Rules {
  const required = (schema: JsonObject) => new Set(listOf(schema["required"]).map(String));
  for (const name of required(reader).difference(required(writer))) {
    const declared = propertiesOf(reader, name)[0]?.declared;
    if (isObject(declared) && "default" in declared) continue;
    const isUnopen = propertiesOf(writer, name).some(({ fallback }) => fallback !== true);
    const rule = isUnopen
      ? "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL"
      : "REQUIRED_ATTRIBUTE_ADDED";
    yield {
      rule,
      path: `${path}/properties/${name}`,
      detail: "only the reader requires it, and it has no default",
    };
  }
}

function* compareDependencies({ reader, writer, path: parent, compare }: Pair): Rules {
  const entriesOf = (schema: JsonObject) =>
    ["dependencies", "dependentRequired", "dependentSchemas"].flatMap((keyword) =>
      Object.entries(objectAt(schema, keyword)),
    );
  const writerEntries = entriesOf(writer);
  const detail = "the reader requires more than the writer when this property is present";
  for (const [name, needed] of entriesOf(reader)) {
    const path = `${parent}/dependencies/${name}`;
    const written = writerEntries.find(
      ([key, value]) => key === name && isArray(value) === isArray(needed),
    )?.[1];
    if (written === undefined)
      yield { rule: `DEPENDENCY_${isArray(needed) ? "ARRAY" : "SCHEMA"}_ADDED`, path, detail };
    else if (!isArray(needed) || !isArray(written)) yield* compare(needed, written, path);
    else if (!needed.every((each) => written.includes(each))) {
      const isExtended = written.every((each) => needed.includes(each));
      yield { rule: `DEPENDENCY_ARRAY_${isExtended ? "EXTENDED" : "CHANGED"}`, path, detail };
    }
  }
}
