// Whether one Protobuf schema can read data written with another. A rule is named for the change from
// the writer schema to the reader schema. Sources: "Updating A Message Type" in the Protobuf language
// guide, and "Protobuf schema compatibility rules" in Confluent's documentation.

import { type DescField, type DescMessage, ScalarType } from "@bufbuild/protobuf";
import { FeatureSet_FieldPresence } from "@bufbuild/protobuf/wkt";
import type { Incompatibility } from "../../contract.ts";
import { PairCache } from "../format.ts";
import type { ProtoSchema } from "./compile.ts";

type Rules = Generator<Incompatibility>;

/** The types of a row are interchangeable. An enum counts as int32. */
const encodings: readonly (readonly ScalarType[])[] = [
  [ScalarType.INT32, ScalarType.INT64, ScalarType.UINT32, ScalarType.UINT64, ScalarType.BOOL],
  [ScalarType.SINT32, ScalarType.SINT64],
  [ScalarType.STRING, ScalarType.BYTES],
  [ScalarType.FIXED32, ScalarType.SFIXED32],
  [ScalarType.FIXED64, ScalarType.SFIXED64],
];

function encodingOf(type = ScalarType.INT32): ScalarType {
  return encodings.find((row) => row.includes(type))?.[0] ?? type;
}

function describeType(field: DescField): string {
  const scalarName = (type = ScalarType.INT32): string => ScalarType[type].toLowerCase();
  const name = (field.message ?? field.enum)?.typeName ?? scalarName(field.scalar);
  if (field.fieldKind === "map") return `map<${scalarName(field.mapKey)}, ${name}>`;
  return field.fieldKind === "list" ? `repeated ${name}` : name;
}

function localNameOf({ name, parent }: DescMessage): string {
  return parent === undefined ? name : `${localNameOf(parent)}.${name}`;
}

function isRequired(field: DescField | undefined): boolean {
  return field?.presence === FeatureSet_FieldPresence.LEGACY_REQUIRED;
}

function at(
  { parent, name }: Pick<DescField, "parent" | "name">,
  rule: string,
  detail: string,
): Incompatibility {
  return { rule, path: `${parent.typeName}.${name}`, detail };
}

/** Returns the rule that a change of a field's type violates, if any. */
function findTypeRule(reader: DescField, writer: DescField): string | null {
  const kindOf = (field: DescField): string =>
    [
      field.fieldKind === "map",
      field.message === undefined,
      "delimitedEncoding" in field && field.delimitedEncoding,
    ].join();
  if (kindOf(reader) !== kindOf(writer)) return "FIELD_KIND_CHANGED";
  if (
    reader.fieldKind === "map" &&
    writer.fieldKind === "map" &&
    encodingOf(reader.mapKey) !== encodingOf(writer.mapKey)
  )
    return "FIELD_SCALAR_KIND_CHANGED";
  if (reader.message !== undefined && writer.message !== undefined)
    return localNameOf(reader.message) === localNameOf(writer.message)
      ? null
      : "FIELD_NAMED_TYPE_CHANGED";
  if (encodingOf(reader.scalar) !== encodingOf(writer.scalar)) return "FIELD_SCALAR_KIND_CHANGED";
  // Repeated numbers may be packed, which a singular field cannot read.
  const isLabelChanged = (reader.fieldKind === "list") !== (writer.fieldKind === "list");
  return isLabelChanged && encodingOf(reader.scalar) !== ScalarType.STRING
    ? "FIELD_NUMERIC_LABEL_CHANGED"
    : null;
}

function* compareOneofs(reader: DescMessage, writer: DescMessage): Rules {
  const kept = new Set(reader.fields.map(({ number }) => number));
  for (const oneof of reader.oneofs) {
    const numbers = new Set(oneof.fields.map(({ number }) => number));
    const existing = writer.fields.filter(({ number }) => numbers.has(number));
    // A record can set one field of each origin, and the reader would keep only the last.
    const origins = new Set(existing.map((field) => field.oneof ?? field));
    const movedCount = existing.filter((field) => field.oneof === undefined).length;
    if (origins.size > 1)
      yield at(
        oneof,
        movedCount > 1 ? "MULTIPLE_FIELDS_MOVED_TO_ONEOF" : "FIELD_MOVED_TO_EXISTING_ONEOF",
        `the writer can set more than one of ${existing.map(({ name }) => name).join(", ")}`,
      );
    for (const field of writer.oneofs.find(({ name }) => name === oneof.name)?.fields ?? [])
      if (!kept.has(field.number))
        yield at(
          field,
          "ONEOF_FIELD_REMOVED",
          `the reader's oneof ${oneof.name} lacks field ${field.number}`,
        );
  }
}

export function compareProtobuf(
  { file: readerFile }: ProtoSchema,
  { file: writerFile }: ProtoSchema,
): Incompatibility[] {
  const pairs = new PairCache<DescMessage>();
  const compareMessage = (reader: DescMessage, writer: DescMessage): readonly Incompatibility[] =>
    pairs.compare(reader, writer, () => [
      ...compareFields(reader, writer),
      ...compareOneofs(reader, writer),
      ...compareMessages(reader.nestedMessages, writer.nestedMessages),
    ]);

  function* compareMessages(
    readers: readonly DescMessage[],
    writers: readonly DescMessage[],
  ): Rules {
    const byName = new Map(readers.map((message) => [message.name, message]));
    for (const writer of writers) {
      const reader = byName.get(writer.name);
      if (reader !== undefined) yield* compareMessage(reader, writer);
      else
        yield {
          rule: "MESSAGE_REMOVED",
          path: writer.typeName,
          detail: "the reader lacks this message",
        };
    }
  }

  function* compareFields(reader: DescMessage, writer: DescMessage): Rules {
    const unmatched = new Map(writer.fields.map((field) => [field.number, field]));
    for (const field of reader.fields) {
      const written = unmatched.get(field.number);
      unmatched.delete(field.number);
      if (isRequired(field) && !isRequired(written))
        yield at(field, "REQUIRED_FIELD_ADDED", `only the reader requires field ${field.number}`);
      if (written === undefined) continue;
      const rule = findTypeRule(field, written);
      if (rule !== null)
        yield at(field, rule, `${describeType(written)} cannot be read as ${describeType(field)}`);
      else if (field.message !== undefined && written.message !== undefined)
        yield* compareMessage(field.message, written.message);
    }
    for (const field of unmatched.values().filter(isRequired))
      yield at(
        field,
        "REQUIRED_FIELD_REMOVED",
        `the reader lacks the required field ${field.number}`,
      );
  }

  const readerPackage = readerFile.proto.package;
  const writerPackage = writerFile.proto.package;
  if (readerPackage === writerPackage)
    return [...new Set(compareMessages(readerFile.messages, writerFile.messages))];
  return [
    {
      rule: "PACKAGE_CHANGED",
      path: "package",
      detail: `it is "${writerPackage}" for the writer and "${readerPackage}" for the reader`,
    },
  ];
}
