// Compiles .proto text to the FileDescriptorProto that protoc would produce: resolves type names, sets
// options, and checks the rules that keep the encoding of records unambiguous.

import {
  create,
  createFileRegistry,
  type DescFile,
  type DescMessage,
  type FileRegistry,
  type Message,
  type Registry,
} from "@bufbuild/protobuf";
import * as pb from "@bufbuild/protobuf/wkt";
import { checkFullName } from "../format.ts";
import { separateLocalNames } from "./local_names.ts";
import { candidatesOf, type OptionTarget, type OptionValues, setOption } from "./options.ts";
import { fieldNumberMax, type ParsedFile, parseProto } from "./parser.ts";

export interface ProtoSchema {
  readonly file: DescFile;
  /** Holds the file and everything that it imports. */
  readonly registry: FileRegistry;
  readonly defect: string | null;
}

export type ResolveImport = (path: string) => DescFile;

const FieldType = pb.FieldDescriptorProto_Type;

function linkImports(dependency: string[], resolve: ResolveImport): FileRegistry {
  return createFileRegistry(create(pb.FileDescriptorProtoSchema, { dependency }), resolve);
}

export function link(proto: pb.FileDescriptorProto, resolve: ResolveImport): ProtoSchema {
  const linked = createFileRegistry(proto, resolve);
  const registry =
    proto.optionDependency.length === 0
      ? linked
      : createFileRegistry(linkImports(proto.optionDependency, resolve), linked);
  const file = registry.getFile(proto.name);
  if (file === undefined) throw new Error("the descriptor has no file");
  separateLocalNames(file);
  return { file, registry, defect: null };
}

export function compileProto(name: string, text: string, resolve: ResolveImport): ProtoSchema {
  const parsed = parseProto(name, text);
  const { proto } = parsed;
  const imported = linkImports([...proto.dependency, ...proto.optionDependency], resolve);
  const compiler = new Compiler(parsed, imported);
  compiler.compileFile();
  // Standard options such as map_entry affect linking. A custom one can be defined in this file.
  compiler.setOptions(false, imported);
  compiler.setOptions(true, link(proto, resolve).registry);
  return { ...link(proto, resolve), defect: compiler.defect };
}

function join(scope: string, name: string): string {
  return checkFullName(scope === "" ? name : `${scope}.${name}`);
}

/** `endOffset` is 1 where a range excludes its end. */
function checkMembers(
  fullName: string,
  { reservedRange, reservedName }: pb.DescriptorProto | pb.EnumDescriptorProto,
  members: readonly { readonly name: string; readonly number: number }[],
  { endOffset, allowsAlias }: { readonly endOffset: number; readonly allowsAlias: boolean },
): void {
  const names = new Set<string>();
  const numbers = new Set<number>();
  const reserved = new Set(reservedName);
  for (const { name, number } of members) {
    if (
      reserved.has(name) ||
      reservedRange.some(({ start, end }) => number >= start && number <= end - endOffset)
    )
      throw new Error(`${fullName}.${name} has a reserved name or number`);
    if (names.has(name) || (numbers.has(number) && !allowsAlias))
      throw new Error(`${fullName}.${name} has a duplicate name or number`);
    names.add(name);
    numbers.add(number);
  }
}

class Compiler {
  defect: string | null;
  readonly #parsed: ParsedFile;
  readonly #imported: FileRegistry;
  /** The direct imports, and what they import publicly. */
  readonly #visible: Set<string>;
  readonly #localTypes = new Map<string, "message" | "enum">();
  readonly #options: (readonly [OptionTarget, OptionValues])[] = [];

  constructor(parsed: ParsedFile, imported: FileRegistry) {
    this.defect = parsed.defect;
    this.#parsed = parsed;
    this.#imported = imported;
    this.#visible = new Set(parsed.proto.dependency);
    for (const path of this.#visible) {
      const { dependency = [], publicDependency = [] } = imported.getFile(path)?.proto ?? {};
      for (const index of publicDependency) this.#visible.add(dependency[index] ?? "");
    }
  }

  compileFile(): void {
    const { proto } = this.#parsed;
    const scope = checkFullName(proto.package);
    this.#indexTypes(scope, proto.messageType, proto.enumType);
    this.#addOptions(proto, pb.FileOptionsSchema, scope);
    for (const each of proto.messageType) this.#message(each, scope);
    for (const each of proto.enumType) this.#enum(each, scope);
    for (const each of proto.extension) this.#field(each, scope);
    for (const service of proto.service) {
      this.#addOptions(service, pb.ServiceOptionsSchema, scope);
      for (const method of service.method) {
        method.inputType = this.#resolveType(method.inputType, scope, method.name).typeName;
        method.outputType = this.#resolveType(method.outputType, scope, method.name).typeName;
        this.#addOptions(method, pb.MethodOptionsSchema, scope);
      }
    }
  }

  setOptions(isCustom: boolean, registry: Registry): void {
    for (const [target, options] of this.#options)
      for (const [key, values] of options)
        for (const value of key.startsWith("(") === isCustom ? values : []) {
          const defect = setOption(target, key, value, registry);
          this.defect ??= defect;
        }
  }

  #addOptions(owner: { options?: Message | undefined }, schema: DescMessage, scope: string): void {
    const values = this.#parsed.options.get(owner);
    if (values === undefined) return;
    owner.options = create(schema);
    this.#options.push([{ schema, options: owner.options, scope }, values]);
  }

  #indexTypes(
    scope: string,
    messages: readonly pb.DescriptorProto[],
    enums: readonly pb.EnumDescriptorProto[],
  ): void {
    for (const type of [...messages, ...enums]) {
      const name = join(scope, type.name);
      if (this.#localTypes.has(name)) throw new Error(`the type ${name} is defined twice`);
      this.#localTypes.set(name, "field" in type ? "message" : "enum");
      if ("field" in type) this.#indexTypes(name, type.nestedType, type.enumType);
    }
  }

  /** Like Confluent, falls back to the types that are imported only indirectly. */
  #resolveType(name: string, scope: string, user: string) {
    for (const mustBeVisible of [true, false])
      for (const candidate of candidatesOf(name, scope)) {
        const found = this.#imported.getMessage(candidate) ?? this.#imported.getEnum(candidate);
        const isUsable = !mustBeVisible || this.#visible.has(found?.file.proto.name ?? "");
        const kind = this.#localTypes.get(candidate) ?? (isUsable ? found?.kind : undefined);
        if (kind !== undefined) return { kind, typeName: `.${candidate}` };
      }
    throw new Error(
      `${join(scope, user)} uses the type ${name}, which is neither defined nor imported`,
    );
  }

  #message(message: pb.DescriptorProto, scope: string): void {
    const name = join(scope, message.name);
    checkMembers(name, message, message.field, { endOffset: 1, allowsAlias: false });
    this.#addOptions(message, pb.MessageOptionsSchema, scope);
    for (const each of [...message.field, ...message.extension]) this.#field(each, name);
    for (const each of message.oneofDecl) this.#addOptions(each, pb.OneofOptionsSchema, name);
    for (const each of message.extensionRange)
      this.#addOptions(each, pb.ExtensionRangeOptionsSchema, scope);
    for (const each of message.nestedType) this.#message(each, name);
    for (const each of message.enumType) this.#enum(each, name);
  }

  #field(field: pb.FieldDescriptorProto, scope: string): void {
    const { name, number } = field;
    if (number < 1 || number > fieldNumberMax || (number >= 19_000 && number < 20_000))
      throw new Error(
        `${join(scope, name)} has the number ${number}; use 1 to ${fieldNumberMax}, except 19000 to 19999`,
      );
    if (field.typeName !== "") {
      const { kind, typeName } = this.#resolveType(field.typeName, scope, name);
      field.typeName = typeName;
      if (field.type !== FieldType.GROUP)
        field.type = kind === "enum" ? FieldType.ENUM : FieldType.MESSAGE;
    }
    if (field.extendee !== "")
      field.extendee = this.#resolveType(field.extendee, scope, name).typeName;
    this.#addOptions(field, pb.FieldOptionsSchema, scope);
  }

  #enum(type: pb.EnumDescriptorProto, scope: string): void {
    const name = join(scope, type.name);
    const { proto, options } = this.#parsed;
    if (type.value.length === 0 || (proto.syntax === "proto3" && type.value[0]?.number !== 0))
      throw new Error(`the enum ${name} needs a first value, which must be 0 in proto3`);
    const allowsAlias = options.get(type)?.get("allow_alias")?.at(-1) === "true";
    checkMembers(name, type, type.value, { endOffset: 0, allowsAlias });
    this.#addOptions(type, pb.EnumOptionsSchema, scope);
    for (const each of type.value) this.#addOptions(each, pb.EnumValueOptionsSchema, scope);
  }
}
