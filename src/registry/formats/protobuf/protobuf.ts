// The Protobuf format. A schema arrives as .proto text or as a FileDescriptorProto in base64, and is
// always stored as text. A payload starts with the indexes that lead to its message in the file.

import {
  type DescFile,
  type DescMessage,
  fromBinary,
  fromJsonString,
  toBinary,
  toJson,
} from "@bufbuild/protobuf";
import { BinaryReader, BinaryWriter } from "@bufbuild/protobuf/wire";
import { FileDescriptorProtoSchema } from "@bufbuild/protobuf/wkt";
import { checkDepth, type Format } from "../format.ts";
import { parseWithLongs, stringifyBounded } from "../json.ts";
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
  encode(schema, json, name) {
    const type = findMessage(schema, name);
    const quoted = JSON.stringify(parseWithLongs(json, String));
    const message = fromJsonString(type, quoted, { registry: schema.registry });
    const indexes = indexesOf(type);
    const out = new BinaryWriter();
    for (const each of indexes.join() === "0" ? [0] : [indexes.length, ...indexes])
      out.sint32(each);
    return out.raw(toBinary(type, message)).finish();
  },
};
