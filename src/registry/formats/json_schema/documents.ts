// Resolves every `$ref` of a JSON Schema within the schema and its registered references.

import type { Source } from "../../contract.ts";
import { checkFieldCount, checkFieldName } from "../format.ts";
import { isArray, isObject, type JsonObject, parseJson } from "../json.ts";
import { checkPatternSyntax } from "./patterns.ts";

export interface Documents {
  readonly root: unknown;
  /** The target of each subschema that has a `$ref`. */
  readonly targets: ReadonlyMap<JsonObject, unknown>;
}

/** Keywords whose value is a schema or a list of schemas. */
const schemaKeywords = new Set(
  "additionalItems additionalProperties allOf anyOf contains else if items not oneOf prefixItems propertyNames then unevaluatedItems unevaluatedProperties".split(
    " ",
  ),
);
/** Keywords whose value maps names to schemas. */
const mapKeywords = new Set(
  "$defs definitions dependencies dependentSchemas patternProperties properties".split(" "),
);
/** The base URI of a schema without an `$id`. */
const defaultBase = "registry://schemas/";
/** A longer URI is compared as written. Normalizing a host takes quadratic time in one native call. */
const parsedUriCharsMax = 8000;

/** Returns a copy of `schema` with `convert` applied to each direct subschema and its name, if any. */
export function mapSubschemas(
  schema: JsonObject,
  convert: (subschema: unknown, name?: string) => unknown,
): JsonObject {
  const entries = Object.entries(schema).map(([keyword, value]): [string, unknown] => {
    if (schemaKeywords.has(keyword))
      return [keyword, isArray(value) ? value.map((each) => convert(each)) : convert(value)];
    if (!mapKeywords.has(keyword) || !isObject(value)) return [keyword, value];
    return [
      keyword,
      Object.fromEntries(Object.entries(value).map(([name, each]) => [name, convert(each, name)])),
    ];
  });
  return Object.fromEntries(entries);
}

export function objectAt(schema: JsonObject, keyword: string): JsonObject {
  const value = schema[keyword];
  return isObject(value) ? value : {};
}

/** Splits a URI reference into its absolute document URI and its fragment. */
function locate(reference: string, base: string): readonly [uri: string, fragment: string] {
  const [path = "", fragment = ""] = reference.split("#");
  if (path === "") return [base, fragment];
  const isParsed = Math.max(path.length, base.length) <= parsedUriCharsMax;
  return [(isParsed && URL.parse(path, base)?.href) || path, fragment];
}

function followPointer(document: unknown, pointer: string): unknown {
  let value = document;
  for (const token of decodeURIComponent(pointer).split("/").slice(1)) {
    const key = token.replaceAll("~1", "/").replaceAll("~0", "~");
    if (isArray(value)) value = value[Number(key)];
    else value = isObject(value) && Object.hasOwn(value, key) ? value[key] : undefined;
  }
  return value;
}

export function linkDocuments({ text, dependencies }: Source): Documents {
  /** By URI, and by `URI#anchor`. */
  const resources = new Map<string, unknown>();
  const bases = new Map<unknown, string>();
  let fieldCount = 0;

  function index(schema: unknown, parentBase: string): void {
    if (!isObject(schema) || bases.has(schema)) return;
    const { id, $id = id, $anchor, $dynamicAnchor, pattern } = schema;
    const [base, fragment] = typeof $id === "string" ? locate($id, parentBase) : [parentBase, ""];
    bases.set(schema, base);
    if (base !== parentBase) resources.set(base, schema);
    for (const anchor of [fragment, $anchor, $dynamicAnchor])
      if (typeof anchor === "string" && anchor !== "") resources.set(`${base}#${anchor}`, schema);
    const names = Object.keys(objectAt(schema, "properties"));
    names.forEach(checkFieldName);
    fieldCount += names.length;
    checkFieldCount(fieldCount);
    for (const each of [pattern, ...Object.keys(objectAt(schema, "patternProperties"))])
      if (typeof each === "string") checkPatternSyntax(each);
    mapSubschemas(schema, (subschema) => index(subschema, base));
  }

  function add(name: string, source: string): unknown {
    const document = parseJson(source);
    const [uri] = locate(name, defaultBase);
    resources.set(uri, document);
    index(document, uri);
    return document;
  }

  for (const dependency of dependencies) add(dependency.name, dependency.text);
  const root = add("", text);
  const targets = new Map<JsonObject, unknown>();
  // A target under an unknown keyword is indexed here, and then visited by this same loop.
  for (const [schema, base] of bases) {
    if (!isObject(schema) || typeof schema["$ref"] !== "string") continue;
    const reference = schema["$ref"];
    const [uri, fragment] = locate(reference, base);
    const document = resources.get(uri) ?? resources.get(locate(reference, defaultBase)[0]);
    const documentBase = bases.get(document) ?? uri;
    const isPointer = fragment === "" || fragment.startsWith("/");
    const target = isPointer
      ? followPointer(document, fragment)
      : resources.get(`${documentBase}#${fragment}`);
    if (!isObject(target) && typeof target !== "boolean")
      throw new Error(
        `$ref "${reference}" is not in the schema or its references, and URLs are never fetched`,
      );
    targets.set(schema, target);
    index(target, documentBase);
  }
  return { root, targets };
}
