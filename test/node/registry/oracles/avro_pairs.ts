// Generates pairs of related Avro schemas, and other spellings of a schema.

import { decisions, pairs, random } from "./generated.ts";

const primitives = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];
const emptyValues: Record<string, unknown> = {
  null: null,
  boolean: true,
  int: 1,
  long: 1,
  float: 1.5,
  double: 1.5,
  bytes: "",
  string: "",
  array: [],
  map: {},
  enum: "A",
};

interface Generated {
  readonly kind: string;
  readonly schema: unknown;
}

function generate(seed: number, side: string): string {
  const roll = decisions(seed, side);

  function nameOf(at: string) {
    const names = [`a.N${at}`, `b.N${at}`, `a.Other${at}`];
    const [name = ""] = names.splice(roll(`${at}name`, 3), 1);
    return { name, aliases: names.slice(roll(`${at}aliases`, 3)) };
  }

  function recordAt(at: string): Generated {
    const named = nameOf(at);
    const fields = ["p", "q", "r"]
      .filter((key) => roll(`${at}${key}present`, 3) > 0)
      .map((key) => {
        const { kind, schema } = typeAt(at + key, named.name, true);
        const names = roll(`${at}${key}rename`, 2) === 0 ? [key, `${key}2`] : [`${key}2`, key];
        const fallback = roll(`${at}${key}default`, 3) > 0 ? emptyValues[kind] : undefined;
        return {
          name: names[0],
          aliases: names.slice(1 + roll(`${at}${key}alias`, 2)),
          type: schema,
          default: fallback,
        };
      });
    return { kind: named.name, schema: { type: "record", ...named, fields } };
  }

  function typeAt(at: string, parent: string, canBeUnion: boolean): Generated {
    if (canBeUnion && roll(`${at}union`, 3) === 0) {
      const all = [at, `${at}u`, `${at}v`]
        .slice(0, 1 + roll(`${at}branches`, 3))
        .map((each) => typeAt(each, parent, false));
      const branches = [...new Map(all.map((each) => [each.kind, each])).values()];
      // Java cannot parse a default of {} after a record branch, so only other defaults use the last branch.
      const last = branches.at(-1)?.kind ?? "";
      return { kind: last === "map" ? "" : last, schema: branches.map(({ schema }) => schema) };
    }
    const complex = at.length > 3 ? [] : ["record", "record", "array", "map"];
    const kinds = [
      "primitive",
      "primitive",
      "primitive",
      "enum",
      "fixed",
      "parent",
      "logical",
      ...complex,
    ];
    const kind = kinds[roll(`${at}kind`, kinds.length)];
    if (kind === "record") return recordAt(at);
    if (kind === "parent") return { kind: parent, schema: parent };
    if (kind === "array" || kind === "map")
      return {
        kind,
        schema: {
          type: kind,
          [kind === "map" ? "values" : "items"]: typeAt(`${at}e`, parent, true).schema,
        },
      };
    if (kind === "fixed")
      return { kind, schema: { type: kind, ...nameOf(at), size: 1 + roll(`${at}size`, 2) } };
    if (kind === "logical")
      return {
        kind: "bytes",
        schema: {
          type: "bytes",
          logicalType: "decimal",
          precision: 5 + roll(`${at}precision`, 2),
          scale: roll(`${at}scale`, 2),
        },
      };
    if (kind === "enum") {
      const symbols = ["A", ...["B", "C"].filter((symbol) => roll(at + symbol, 2) === 0)];
      return {
        kind,
        schema: {
          type: kind,
          ...nameOf(at),
          symbols,
          default: roll(`${at}symbol`, 2) === 0 ? "A" : undefined,
        },
      };
    }
    const primitive = primitives[roll(`${at}primitive`, primitives.length)] ?? "";
    return { kind: primitive, schema: primitive };
  }

  return JSON.stringify(recordAt("t").schema);
}

/** Returns `count` pairs whose schemas differ, after every pair of primitive types. */
export function avroPairs(count: number): (readonly [reader: string, writer: string])[] {
  return [
    ...primitives.flatMap((reader) =>
      primitives.map((writer) => [`"${reader}"`, `"${writer}"`] as const),
    ),
    ...pairs(count, generate),
  ];
}

/** Attributes that change a schema, that change nothing, or that make it invalid. */
const edits: readonly (readonly [string, unknown])[] = Object.entries({
  name: ["a-b", "1a", "é", "int", "a.int", "", "x..Y", "p", 5, undefined],
  namespace: ["", "z", "z-z", null],
  doc: ['text // /* "', "", 5],
  aliases: [[], ["x", "x"], ["a b"], "x", [1]],
  default: [
    null,
    1,
    JSON.rawJSON("1.0"),
    2 ** 31,
    JSON.rawJSON("1e2"),
    "Z",
    "NaN",
    "1.50",
    {},
    [],
    true,
  ],
  order: ["ascending", "IGNORE", "sideways"],
  symbols: [[], ["A", "A"], ["A", "b-c"], undefined],
  size: [0, -1, "1", JSON.rawJSON("1.0")],
  type: ["error", "a.Nt", "Unknown", [], ["int", "int"], [["int"]], { type: "int" }, undefined],
  custom: [null, { b: 1, a: [JSON.rawJSON("1.50")] }, JSON.rawJSON("9007199254740993")],
}).flatMap(([key, values]) => values.map((value) => [key, value] as const));

/**
 * Writes a schema in another way, as references followed by the schema. Every second spelling also gets
 * one of the `edits`.
 */
export function respell(text: string, seed: number): string[] {
  const { chance, pick } = random(seed);
  const references: unknown[] = [];
  const objects: Record<string, unknown>[] = [];
  const shuffled = (json: object) => {
    const entries = Object.entries(json);
    objects.push(Object.fromEntries(chance(2) ? entries.reverse() : entries));
    return objects.at(-1);
  };
  const spellFields = (fields: { type: unknown }[]) =>
    fields.map((field) => shuffled({ ...field, type: spell(field.type) }));
  function spell(json: unknown): unknown {
    if (typeof json === "string")
      return primitives.includes(json) && chance(4) ? { type: json } : json;
    if (Array.isArray(json)) return json.map(spell);
    const { name, fields, items, values } = json as {
      name?: string;
      fields?: [];
      items?: unknown;
      values?: unknown;
    };
    const [namespace, short] = name?.split(".") ?? [];
    const type = shuffled({
      ...(json as object),
      ...(name !== undefined && chance(2) && { name: short, namespace }),
      ...(fields !== undefined && { fields: spellFields(fields) }),
      ...(items !== undefined && { items: spell(items) }),
      ...(values !== undefined && { values: spell(values) }),
    });
    if (name === undefined || name.endsWith("t") || chance(3)) return type;
    references.push(type);
    // Two references may both define a type.
    return chance(3) ? type : name;
  }
  const root = spell(JSON.parse(text));
  const [key, value] = pick(edits);
  if (seed % 2 === 0) pick(objects)[key] = value;
  const comment = pick(["", "", "/* a\n license */", '// "\n']);
  return [...references, root].map((each) => comment + JSON.stringify(each));
}

/** Returns a schema that uses a type of `text` before defining it. */
export function withForwardReference(text: string): string {
  const { name } = JSON.parse(text);
  return `{"type":"record","name":"Outer","fields":[{"name":"a","type":["null","${name}"],"default":null},{"name":"b","type":${text}}]}`;
}
