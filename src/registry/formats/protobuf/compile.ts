// Compiles .proto text to the FileDescriptorProto that protoc would produce. protobufjs parses the
// text. Its own `toDescriptor` drops imports and custom options and misnames map entries, so the
// Protobuf runtimes of clients reject the result.

import {
  create,
  createFileRegistry,
  type DescFile,
  type DescMessage,
  type FileRegistry,
  type MessageShape,
  type Registry,
} from "@bufbuild/protobuf";
import * as pb from "@bufbuild/protobuf/wkt";
import {
  Enum,
  Field,
  type FieldBase,
  MapField,
  type NamespaceBase,
  parse,
  type ReflectionObject,
  Service,
  Type,
  util,
} from "protobufjs";
import { checkFieldCount } from "../format.ts";
import type { JsonObject } from "../json.ts";
import { candidatesOf, escapeString, formatNumber, setOption } from "./options.ts";
import { type Outline, outlineOf } from "./outline.ts";

export interface ProtoSchema {
  readonly file: DescFile;
  /** Holds the file and everything that it imports. */
  readonly registry: FileRegistry;
}

export type ResolveImport = (path: string) => DescFile;

const { FieldDescriptorProto_Type: FieldType, FieldDescriptorProto_Label: Label } = pb;
const fieldNumberMax = 2 ** 29 - 1;
const scalarTypes = new Map(
  pb.FieldDescriptorProto_TypeSchema.values
    .map(({ localName, number }) => [localName.toLowerCase(), number] as const)
    .filter(([name]) => !["group", "message", "enum"].includes(name)),
);
const syntaxes = new Map<string, { syntax?: string; edition?: pb.Edition }>([
  ["proto2", {}],
  ["proto3", { syntax: "proto3" }],
  ["2023", { syntax: "editions", edition: pb.Edition.EDITION_2023 }],
  ["2024", { syntax: "editions", edition: pb.Edition.EDITION_2024 }],
]);

export function link(proto: pb.FileDescriptorProto, resolve: ResolveImport): ProtoSchema {
  const registry = createFileRegistry(proto, resolve);
  const file = registry.getFile(proto.name);
  if (file === undefined) throw new Error("the descriptor has no file");
  return { file, registry };
}

export function compileProto(name: string, text: string, resolve: ResolveImport): ProtoSchema {
  const { root, package: packageName } = parse(text, { keepCase: true });
  const outline = outlineOf(text);
  const { imports, syntax } = outline;
  if (!syntaxes.has(syntax)) throw new Error(`the syntax or edition "${syntax}" is not supported`);
  const indexesOf = (kind: string) =>
    imports.flatMap(({ modifier }, i) => (modifier === kind ? [i] : []));
  const header = {
    name,
    ...syntaxes.get(syntax),
    ...(packageName !== undefined && { package: packageName }),
    dependency: imports.map(({ path }) => path),
    publicDependency: indexesOf("public"),
    weakDependency: indexesOf("weak"),
  };
  const imported = link(create(pb.FileDescriptorProtoSchema, header), resolve).registry;
  const top = packageName === undefined ? root : root.define(packageName);
  const compiler = new Compiler(top, outline, imported);
  const proto = create(pb.FileDescriptorProtoSchema, { ...header, ...compiler.compileFile() });
  // A custom option can be defined in the file that uses it.
  compiler.setCustomOptions(link(proto, resolve).registry);
  return link(proto, resolve);
}

function fullNameOf(element: ReflectionObject | null): string {
  return element?.fullName.slice(1) ?? "";
}

export function jsonNameOf(name: string): string {
  return name
    .split("_")
    .map((word, i) => (i === 0 ? word : util.ucFirst(word)))
    .join("");
}

function entryNameOf({ name }: FieldBase): string {
  return `${util.ucFirst(jsonNameOf(name))}Entry`;
}

/** `endOffset` is 1 where a descriptor's range excludes its end. */
function rangesOf(ranges: readonly (string | number[])[] | undefined, endOffset: number) {
  return (ranges ?? [])
    .filter((each) => typeof each !== "string")
    .map(([start = 0, end = 0]) => ({ start, end: end + endOffset }));
}

function reservedOf(
  { reserved = [] }: { readonly reserved?: Type["reserved"] },
  endOffset: number,
) {
  return {
    reservedRange: rangesOf(reserved, endOffset),
    reservedName: reserved.filter((each) => typeof each === "string"),
  };
}

/** For enum values, protobufjs keeps only flattened options such as `(a.b).c`. */
function unflatten(flat: JsonObject = {}): JsonObject[] {
  const options = new Map<string, unknown>();
  for (const [key, value] of Object.entries(flat)) {
    const dot = key.indexOf(".", key.startsWith("(") ? key.indexOf(")") : 0);
    const name = dot < 0 ? key : key.slice(0, dot);
    options.set(
      name,
      dot < 0 ? value : util.setProperty(options.get(name) ?? {}, key.slice(dot + 1), value ?? ""),
    );
  }
  return [Object.fromEntries(options)];
}

class Compiler {
  readonly #top: NamespaceBase;
  readonly #outline: Outline;
  readonly #imported: Registry;
  readonly #localTypes = new Map<string, Type | Enum>();
  readonly #customOptions: ((registry: Registry) => void)[] = [];
  #fieldCount = 0;

  constructor(top: NamespaceBase, outline: Outline, imported: Registry) {
    this.#top = top;
    this.#outline = outline;
    this.#imported = imported;
    this.#indexTypes(top);
  }

  compileFile() {
    const top = this.#top;
    // Options that precede the package statement are attached to the root.
    const options = [...new Set([top.root, top])].flatMap((each) => each.parsedOptions ?? []);
    return {
      messageType: top.nestedArray
        .filter((each) => each instanceof Type)
        .map((each) => this.#message(each)),
      service: top.nestedArray
        .filter((each) => each instanceof Service)
        .map((each) => this.#service(each)),
      ...this.#enumsAndExtensions(top),
      ...this.#options(pb.FileOptionsSchema, top, options),
    };
  }

  setCustomOptions(registry: Registry): void {
    for (const set of this.#customOptions) set(registry);
  }

  #indexTypes(parent: NamespaceBase): void {
    for (const each of parent.nestedArray) {
      if (each instanceof Type || each instanceof Enum)
        this.#localTypes.set(fullNameOf(each), each);
      if (each instanceof Type) this.#indexTypes(each);
    }
  }

  #resolveType(name: string, user: ReflectionObject) {
    for (const candidate of candidatesOf(name, fullNameOf(user.parent))) {
      const local = this.#localTypes.get(candidate);
      const kind = this.#imported.get(candidate)?.kind;
      const typeName = `.${candidate}`;
      if (local instanceof Enum || kind === "enum") return { type: FieldType.ENUM, typeName };
      const isGroup =
        local !== undefined &&
        "group" in local &&
        local.group === true &&
        user.name === util.lcFirst(name);
      if (local !== undefined || kind === "message")
        return { type: isGroup ? FieldType.GROUP : FieldType.MESSAGE, typeName };
    }
    throw new Error(
      `${fullNameOf(user)} uses the type ${name}, which is neither defined nor imported`,
    );
  }

  #fieldType(
    name: string,
    user: ReflectionObject,
  ): { type: pb.FieldDescriptorProto_Type; typeName?: string } {
    const type = scalarTypes.get(name);
    return type === undefined ? this.#resolveType(name, user) : { type };
  }

  #options<D extends DescMessage>(
    schema: D,
    owner: ReflectionObject,
    parsed: readonly JsonObject[] = owner.parsedOptions ?? [],
  ): { options?: MessageShape<D> } {
    const entries = parsed
      .flatMap((each) => Object.entries(each))
      .filter(([key]) => key !== "default" && key !== "json_name");
    if (entries.length === 0) return {};
    const options = create(schema);
    for (const [key, value] of entries) {
      const set = (registry: Registry): void =>
        setOption(schema, options, key, value, {
          registry,
          name: fullNameOf(owner),
          longs: this.#outline.longs,
        });
      if (key.startsWith("(")) this.#customOptions.push(set);
      else set(this.#imported);
    }
    return { options };
  }

  #enumsAndExtensions({ nestedArray }: NamespaceBase) {
    return {
      enumType: nestedArray.filter((each) => each instanceof Enum).map((each) => this.#enum(each)),
      extension: nestedArray
        .filter((each) => each instanceof Field)
        .map((each) => this.#field(each, -1)),
    };
  }

  #message(message: Type): pb.DescriptorProto {
    // protobufjs copies extensions into the message that they extend.
    const fields: FieldBase[] = message.fieldsArray.filter(
      (field) => field.declaringField === null,
    );
    const oneofs = message.oneofsArray.toSorted(
      (a, b) => Number(a.isProto3Optional) - Number(b.isProto3Optional),
    );
    const positionOf = ({ fullName }: ReflectionObject): number =>
      this.#outline.positions.get(fullName.slice(this.#top.fullName.length + 1)) ?? 0;
    const nested = [
      ...message.nestedArray.filter((each) => each instanceof Type),
      ...fields.filter((each) => each instanceof MapField),
    ];
    return create(pb.DescriptorProtoSchema, {
      name: message.name,
      field: fields.map((field) =>
        this.#field(field, field.partOf === null ? -1 : oneofs.indexOf(field.partOf)),
      ),
      oneofDecl: oneofs.map((oneof) => ({
        name: oneof.name,
        ...this.#options(pb.OneofOptionsSchema, oneof),
      })),
      nestedType: nested
        .sort((a, b) => positionOf(a) - positionOf(b))
        .map((each) => (each instanceof Type ? this.#message(each) : this.#mapEntry(each))),
      extensionRange: rangesOf(message.extensions, 1),
      ...reservedOf(message, 1),
      ...this.#enumsAndExtensions(message),
      ...this.#options(pb.MessageOptionsSchema, message),
    });
  }

  #mapEntry(map: MapField): pb.DescriptorProto {
    const field = Object.entries({ key: map.keyType, value: map.type }).map(([name, type], i) => ({
      name,
      jsonName: name,
      number: i + 1,
      label: Label.OPTIONAL,
      ...this.#fieldType(type, map),
    }));
    return create(pb.DescriptorProtoSchema, {
      name: entryNameOf(map),
      field,
      options: { mapEntry: true },
    });
  }

  #field(field: FieldBase, oneofIndex: number): pb.FieldDescriptorProto {
    this.#fieldCount += 1;
    checkFieldCount(this.#fieldCount);
    checkField(field);
    const { default: fallback, json_name, proto3_optional }: JsonObject = field.options ?? {};
    if (fallback !== undefined && this.#outline.syntax === "proto3")
      throw new Error(`${fullNameOf(field)} has a default, which proto3 does not allow`);
    const type = field.map
      ? { type: FieldType.MESSAGE, typeName: `${field.parent?.fullName}.${entryNameOf(field)}` }
      : this.#fieldType(field.type, field);
    const name = type.type === FieldType.GROUP ? field.name.toLowerCase() : field.name;
    const singular = "rule" in field && field.rule === "required" ? Label.REQUIRED : Label.OPTIONAL;
    return create(pb.FieldDescriptorProtoSchema, {
      name,
      number: field.id,
      label: field.map || field.repeated ? Label.REPEATED : singular,
      jsonName: typeof json_name === "string" ? json_name : jsonNameOf(name),
      ...type,
      ...(oneofIndex >= 0 && { oneofIndex }),
      ...(proto3_optional === true && { proto3Optional: true }),
      ...(field.extend !== undefined && {
        extendee: this.#resolveType(field.extend, field).typeName,
      }),
      ...(fallback !== undefined && { defaultValue: this.#formatDefault(field, fallback) }),
      ...this.#options(pb.FieldOptionsSchema, field),
    });
  }

  #formatDefault({ type }: FieldBase, value: unknown): string {
    if (typeof value === "number") return formatNumber(value, this.#outline.longs);
    return type === "bytes" ? escapeString(String(value), true) : String(value);
  }

  #enum(type: Enum): pb.EnumDescriptorProto {
    const value = Object.entries(type.values).map(([name, number]) => ({
      name,
      number,
      ...this.#options(pb.EnumValueOptionsSchema, type, unflatten(type.valuesOptions?.[name])),
    }));
    if (value.length === 0 || (this.#outline.syntax === "proto3" && value[0]?.number !== 0))
      throw new Error(
        `the enum ${fullNameOf(type)} needs a first value, which must be 0 in proto3`,
      );
    return create(pb.EnumDescriptorProtoSchema, {
      name: type.name,
      value,
      ...reservedOf(type, 0),
      ...this.#options(pb.EnumOptionsSchema, type),
    });
  }

  #service(service: Service): pb.ServiceDescriptorProto {
    const method = service.methodsArray.map((each) => ({
      name: each.name,
      inputType: this.#resolveType(each.requestType, each).typeName,
      outputType: this.#resolveType(each.responseType, each).typeName,
      ...(each.requestStream === true && { clientStreaming: true }),
      ...(each.responseStream === true && { serverStreaming: true }),
      ...this.#options(pb.MethodOptionsSchema, each),
    }));
    return create(pb.ServiceDescriptorProtoSchema, {
      name: service.name,
      method,
      ...this.#options(pb.ServiceOptionsSchema, service),
    });
  }
}

/** The checks that protobufjs omits, or makes only if `reserved` precedes the field. */
function checkField(field: FieldBase): void {
  const { id, name, parent, extend } = field;
  if (id < 1 || id > fieldNumberMax || (id >= 19_000 && id < 20_000))
    throw new Error(
      `${fullNameOf(field)} has the number ${id}; use 1 to ${fieldNumberMax}, except 19000 to 19999`,
    );
  if (
    extend === undefined &&
    parent instanceof Type &&
    (parent.isReservedId(id) || parent.isReservedName(name))
  )
    throw new Error(`${fullNameOf(field)} has a reserved name or number`);
}
