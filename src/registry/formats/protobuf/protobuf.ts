// The Protobuf format. A schema arrives as .proto text or as a FileDescriptorProto in base64, and is
// always stored as text. A payload starts with the indexes that lead to its message in the file.

import {
  type DescFile,
  type DescMessage,
  fromBinary,
  fromJson,
  type JsonValue,
  ScalarType,
  toBinary,
  toJson,
} from "@bufbuild/protobuf";
import { BinaryReader } from "@bufbuild/protobuf/wire";
import { FileDescriptorProtoSchema } from "@bufbuild/protobuf/wkt";
import { type AddedText, checkDepth, type Format } from "../format.ts";
import { parseRecord, stringifyBounded } from "../json.ts";
import { builtinFile } from "./builtins.ts";
import { compareProtobuf } from "./compatibility.ts";
import { compileProto, link, type ProtoSchema, type ResolveImport } from "./compile.ts";
import { printProto } from "./print.ts";

/** The file name that Confluent gives to a registered schema. */
const rootName = "default";

function isBase64(text: string): boolean {
  return !/[^A-Za-z0-9+/=]/.test(text);
}

/** A descriptor goes through text, so both forms get the same validation. */
function load(name: string, source: string, resolve: ResolveImport): ProtoSchema {
  if (!isBase64(source)) return compileProto(name, source, resolve);
  const proto = fromBinary(FileDescriptorProtoSchema, Buffer.from(source, "base64"));
  if (proto.name === "" && proto.messageType.length + proto.enumType.length === 0)
    throw new Error("it is neither .proto text nor a FileDescriptorProto in base64");
  proto.name = name;
  return compileProto(name, printProto(link(proto, resolve), false), resolve);
}

export function serializeDescriptor({ file }: ProtoSchema): string {
  return Buffer.from(toBinary(FileDescriptorProtoSchema, file.proto)).toString("base64");
}

function readMessageType(file: DescFile, input: BinaryReader): DescMessage {
  const count = input.sint32();
  checkDepth(count);
  // An empty list abbreviates [0].
  let message = file.messages[count === 0 ? 0 : input.sint32()];
  for (let i = 1; i < count; i += 1) {
    const nested = message?.proto.nestedType[input.sint32()];
    message = message?.nestedMessages.find(({ proto }) => proto === nested);
  }
  if (count < 0 || message === undefined) throw new Error("the message index is not in the schema");
  return message;
}

function indexesOf({ parent, file, proto }: DescMessage): number[] {
  if (parent === undefined) return [file.proto.messageType.indexOf(proto)];
  return [...indexesOf(parent), parent.proto.nestedType.indexOf(proto)];
}

function findMessage({ file, registry }: ProtoSchema, name: string | null): DescMessage {
  const message =
    name === null
      ? file.messages[0]
      : (registry.getMessage(`${file.proto.package}.${name}`) ?? registry.getMessage(name));
  if (message?.file === file) return message;
  throw new Error(`the schema has no message${name === null ? "" : ` named ${name}`}`);
}

/** Protobuf's JSON takes a 64-bit integer as a string too, which is not rounded. */
function toNumber(source: string): number | string {
  const number = Number(source);
  if (!Number.isFinite(number)) throw new Error(`the number ${source} is out of range`);
  return !Number.isSafeInteger(number) && /^-?\d{16,20}$/.test(source) ? source : number + 0;
}

const base64Part = /^[a-z\d+/=]+$/i;
/** By well-known type: the parts of the text that it becomes. A mask's paths change their case. */
const convertedParts: ReadonlyMap<string, RegExp> = new Map([
  ["google.protobuf.Timestamp", /^[-\d:.TZ]+$/i],
  ["google.protobuf.Duration", /^[-\d.s]+$/i],
  ["google.protobuf.FieldMask", /./s],
]);

/** An `Any` or an extension can have every type of the registry. */
function addedTextOf({ registry }: ProtoSchema): AddedText {
  const names = ["@type"];
  const patterns = new Set<RegExp>();
  for (const type of registry) {
    const pattern = convertedParts.get(type.typeName);
    if (pattern !== undefined) patterns.add(pattern);
    if (type.typeName === "google.protobuf.Any") names.push("value");
    if (type.kind === "enum")
      for (const { name, jsonName } of type.values) names.push(name, jsonName);
    const fields = type.kind === "message" ? type.fields : type.kind === "extension" ? [type] : [];
    for (const field of fields) {
      names.push(field.kind === "extension" ? field.jsonName : field.name);
      if (field.scalar === ScalarType.BYTES) patterns.add(base64Part);
    }
  }
  return { names, patterns: [...patterns] };
}

export const protobuf: Format<ProtoSchema> = {
  parse({ text, dependencies }) {
    const files = new Map<string, DescFile>();
    const resolve = (path: string): DescFile => files.get(path) ?? builtinFile(path);
    for (const { name, text: source } of dependencies)
      files.set(name, load(name, source, resolve).file);
    return load(rootName, text, resolve);
  },
  describe(schema, text) {
    // Throws for a number that does not fit in its descriptor field.
    serializeDescriptor(schema);
    const canonical = printProto(schema, false);
    // Text is stored as it was written, which keeps its comments.
    return {
      text: isBase64(text) ? canonical : text,
      canonical,
      normalized: printProto(schema, true),
      defect: schema.defect,
    };
  },
  compare: compareProtobuf,
  decode({ file, registry }, payload) {
    const input = new BinaryReader(payload);
    const type = readMessageType(file, input);
    const message = fromBinary(type, payload.subarray(input.pos));
    return stringifyBounded(toJson(type, message, { registry, useProtoFieldName: true }));
  },
  addedText: addedTextOf,
  encoderOf(schema, name) {
    const type = findMessage(schema, name);
    const options = { registry: schema.registry };
    const indexes = indexesOf(type);
    const prefix = indexes.join() === "0" ? [0] : [indexes.length, ...indexes];
    return (json, out) => {
      const message = fromJson(type, parseRecord(json, toNumber) as JsonValue, options); // proof: `toNumber` returns JSON
      for (const each of prefix) out.writeVarint(each);
      out.writeBytes(toBinary(type, message));
    };
  },
};
