// Generates pairs of related Avro schemas. Both schemas of a pair come from the same decisions, except
// that each flips a few of them, so they differ in one or two places at any depth.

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
  const hash = (text: string) => Number(Bun.hash(`${seed}/${text}`) % 1_000_003n);
  const roll = (key: string, count: number) =>
    hash(hash(`flip/${side}/${key}`) % 16 === 0 ? side + key : key) % count;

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
  const pairs = primitives.flatMap((reader) =>
    primitives.map((writer): [string, string] => [`"${reader}"`, `"${writer}"`]),
  );
  for (let seed = 0, end = pairs.length + count; pairs.length < end; seed += 1) {
    const [reader, writer] = [generate(seed, "reader"), generate(seed, "writer")];
    if (reader !== writer) pairs.push([reader, writer]);
  }
  return pairs;
}
