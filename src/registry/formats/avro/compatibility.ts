// Whether one Avro schema can read data written with another.
// Source: "Schema Resolution" in the Avro 1.12 specification.

import type { Incompatibility } from "../../contract.ts";
import { PairCache } from "../format.ts";
import { type AvroRecord, type AvroSchema, type AvroType, type Named, nameOf } from "./schema.ts";

/** The writer types that each reader type accepts besides itself. */
const promotions: Readonly<Record<string, readonly string[]>> = {
  long: ["int"],
  float: ["int", "long"],
  double: ["int", "long", "float"],
  bytes: ["string"],
  string: ["bytes"],
};

type Result = readonly Incompatibility[];

function shortName(name: string): string {
  return name.slice(name.lastIndexOf(".") + 1);
}

function compareNames(reader: Named, writer: Named, path: string): Result {
  if (shortName(reader.name) === shortName(writer.name) || reader.aliases.includes(writer.name))
    return [];
  return [
    { rule: "NAME_MISMATCH", path, detail: `${reader.name} has no alias for ${writer.name}` },
  ];
}

export function compareAvro(readerSchema: AvroSchema, writerSchema: AvroSchema): Result {
  const pairs = new PairCache<AvroType>();

  function compare(reader: AvroType, writer: AvroType, path: string): Result {
    if (writer.typeName === "union")
      return writer.types.flatMap((branch) => compare(reader, branch, path));
    if (reader.typeName === "union") {
      if (reader.types.some((branch) => compare(branch, writer, path).length === 0)) return [];
      const sameName = reader.types.find((branch) => nameOf(branch) === nameOf(writer));
      if (sameName !== undefined) return compare(sameName, writer, path);
      return [
        {
          rule: "MISSING_UNION_BRANCH",
          path,
          detail: `${nameOf(reader)} has no branch for ${nameOf(writer)}`,
        },
      ];
    }
    if (reader.typeName === "record" && writer.typeName === "record")
      return pairs.compare(reader, writer, () => [
        ...compareNames(reader, writer, path),
        ...compareFields(reader, writer, path),
      ]);
    if (reader.typeName === "array" && writer.typeName === "array")
      return compare(reader.itemsType, writer.itemsType, `${path}[]`);
    if (reader.typeName === "map" && writer.typeName === "map")
      return compare(reader.valuesType, writer.valuesType, `${path}{}`);
    return compareScalars(reader, writer, path);
  }

  function compareFields(reader: AvroRecord, writer: AvroRecord, parent: string): Result {
    const written = new Map(writer.fields.map((field) => [field.name, field]));
    const names = new Set(reader.fields.map(({ name }) => name));
    return reader.fields.flatMap((field) => {
      const path = `${parent}.${field.name}`;
      // An alias that names another field would make a schema incompatible with itself.
      const aliases = field.aliases.filter(
        (alias) => !written.has(field.name) || !names.has(alias),
      );
      const matches = [field.name, ...aliases].flatMap((name) => written.get(name) ?? []);
      if (matches.length > 0 || field.default !== undefined)
        return matches.flatMap(({ type }) => compare(field.type, type, path));
      const detail = `the field "${field.name}" is missing from the data and has no default`;
      return [{ rule: "READER_FIELD_MISSING_DEFAULT_VALUE", path, detail }];
    });
  }

  return compare(readerSchema.root, writerSchema.root, nameOf(readerSchema.root));
}

function compareScalars(reader: AvroType, writer: AvroType, path: string): Result {
  if (reader.typeName === "enum" && writer.typeName === "enum") {
    const missing = [...new Set(writer.symbols).difference(new Set(reader.symbols))];
    if (missing.length === 0 || reader.default !== undefined)
      return compareNames(reader, writer, path);
    return [
      {
        rule: "MISSING_ENUM_SYMBOLS",
        path,
        detail: `${reader.name} lacks ${missing.join(", ")} and has no default`,
      },
    ];
  }
  if (reader.typeName === "fixed" && writer.typeName === "fixed") {
    if (reader.size === writer.size) return compareNames(reader, writer, path);
    return [
      {
        rule: "FIXED_SIZE_MISMATCH",
        path,
        detail: `${writer.size} bytes cannot be read as ${reader.size}`,
      },
    ];
  }
  if (reader.typeName === writer.typeName || promotions[reader.typeName]?.includes(writer.typeName))
    return [];
  return [
    {
      rule: "TYPE_MISMATCH",
      path,
      detail: `${nameOf(writer)} cannot be read as ${nameOf(reader)}`,
    },
  ];
}
