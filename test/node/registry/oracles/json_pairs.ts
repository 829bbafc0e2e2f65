// Generates pairs of related JSON Schemas, and documents that a schema is likely to accept.

import { decisions, pairs, random } from "./generated.ts";

type Schema = Record<string, unknown>;

const scalars = [null, true, -1, 0, 1, 1.5, 2, 3, 4, 6, "", "a", "b", "ab", "abc", "bbbb"];
const names = ["a", "b", "xa"];

function generate(seed: number, side: string): string {
  const roll = decisions(seed, side, 24);
  const pick = <T>(key: string, choices: readonly T[]) => choices[roll(key, choices.length)] as T;
  /** Each keyword is present in a third of the schemas. */
  const some = (
    at: string,
    keywords: Record<string, readonly unknown[] | (() => unknown)>,
  ): Schema =>
    Object.fromEntries(
      Object.entries(keywords)
        .filter(([keyword]) => roll(`${at}?${keyword}`, 3) === 0)
        .map(([keyword, choices]) => [
          keyword,
          typeof choices === "function" ? choices() : pick(`${at}=${keyword}`, choices),
        ]),
    );

  function leafAt(at: string): Schema {
    const type = pick(`${at}type`, [
      "string",
      "integer",
      "number",
      "null",
      "boolean",
      ["string", "null"],
      "enum",
    ]);
    if (type === "enum")
      return { enum: [0, ...["a", 1, null].filter((each) => roll(at + each, 2) === 0)] };
    const bounds = [0, 1, 3];
    const keywords = type.includes("string")
      ? some(at, { minLength: bounds, maxLength: bounds, pattern: ["^a", "b$"] })
      : some(at, { minimum: bounds, exclusiveMaximum: [2, 4], multipleOf: [1, 2, 4] });
    return { type, ...keywords };
  }

  function objectAt(at: string): Schema {
    const declared = names.filter((name) => roll(`${at}${name}?`, 3) > 0);
    return {
      type: "object",
      properties: Object.fromEntries(
        declared.map((name) => [name, schemaAt(`${at}.${name[0]}`, true)]),
      ),
      additionalProperties: pick(`${at}open`, [false, false, true, leafAt(`${at}*`)]),
      ...some(at, {
        required: [["a"], ["b"]],
        patternProperties: () => ({ "^x": leafAt(`${at}^`) }),
        dependencies: [{ a: ["b"] }, { b: { required: ["xa"] } }],
      }),
    };
  }

  function schemaAt(at: string, canRecurse: boolean): Schema {
    const complex =
      at.length > 5 ? [] : ["object", "object", "array", "tuple", "anyOf", "oneOf", "allOf"];
    const kind = pick(`${at}kind`, ["leaf", "leaf", "leaf", "not", "ref", ...complex]);
    if (kind === "object") return objectAt(at);
    if (kind === "not") return { not: leafAt(`${at}!`) };
    if (kind === "ref" && canRecurse) return { $ref: pick(`${at}ref`, ["#", "#/definitions/d"]) };
    if (kind === "array")
      return {
        type: kind,
        items: schemaAt(`${at}[]`, true),
        ...some(at, { maxItems: [1, 2], uniqueItems: [true] }),
      };
    if (kind === "tuple")
      return {
        type: "array",
        items: [schemaAt(`${at}[0`, true)],
        ...some(at, { additionalItems: [false, { type: "string" }] }),
      };
    if (!kind.endsWith("Of")) return leafAt(at);
    const parts = ["|0", "|1", "|2"].slice(0, 2 + roll(`${at}parts`, 2));
    return { [kind]: parts.map((part) => schemaAt(at + part, canRecurse)) };
  }

  const root = roll("root", 2) === 0 ? objectAt("r") : schemaAt("r", false);
  return JSON.stringify({ ...root, definitions: { d: objectAt("def") } });
}

export function jsonPairs(count: number) {
  return pairs(count, generate);
}

/** Follows the structure of a generated schema and guesses the rest. */
export function documentsFor(root: Schema, seed: number, count: number): unknown[] {
  const { below, chance, pick } = random(seed);
  function documentOf(subschema: unknown, depth: number): unknown {
    const schema = (typeof subschema === "object" ? subschema : {}) as Schema;
    const { $ref, type, items, properties = {} } = schema;
    const parts = schema["anyOf"] ?? schema["oneOf"] ?? schema["allOf"];
    if (depth > 6) return pick(scalars);
    if ($ref !== undefined)
      return documentOf($ref === "#" ? root : (root["definitions"] as Schema)["d"], depth + 1);
    if (Array.isArray(parts)) return documentOf(pick(parts), depth + 1);
    if (type === "array")
      return Array.from({ length: below(4) }, (_, i) =>
        documentOf(Array.isArray(items) ? items[i] : items, depth + 1),
      );
    if (type === "object") {
      const present = [...names, "xb", "z"].filter((name) =>
        chance(name in (properties as Schema) ? 2 : 8),
      );
      return Object.fromEntries(
        present.map((name) => [name, documentOf((properties as Schema)[name], depth + 1)]),
      );
    }
    const types = [type].flat().map((each) => (each === "integer" ? "number" : each));
    const matching = scalars.filter((each) => types.includes(each === null ? "null" : typeof each));
    return pick(matching.length > 0 ? matching : [...scalars, {}, []]);
  }
  const texts = Array.from({ length: count }, () => JSON.stringify(documentOf(root, 0)));
  return [...new Set(texts)].map((text) => JSON.parse(text));
}
