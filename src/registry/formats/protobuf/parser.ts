// Parses .proto text to a FileDescriptorProto whose type names and options are still as written.
// Source: the language specifications of proto2, proto3 and editions 2023 and 2024.

import { create } from "@bufbuild/protobuf";
import * as pb from "@bufbuild/protobuf/wkt";
import { checkFieldCount, checkFieldName } from "../format.ts";
import { escapeString, formatFloat, parseInteger } from "./literals.ts";
import { type OptionValues, readOption } from "./options.ts";
import { Tokens } from "./tokens.ts";

const { FieldDescriptorProto_Type: FieldType, FieldDescriptorProto_Label: Label } = pb;
type Field = pb.FieldDescriptorProto;
type Message = pb.DescriptorProto;

export interface ParsedFile {
  readonly proto: pb.FileDescriptorProto;
  /** By the descriptor of the element that has them. */
  readonly options: ReadonlyMap<object, OptionValues>;
  readonly defect: string | null;
}

export const fieldNumberMax = 2 ** 29 - 1;
/** As in protoc. */
const messageDepthMax = 32;
const scalarTypes = new Map<string, pb.FieldDescriptorProto_Type>(
  pb.FieldDescriptorProto_TypeSchema.values
    .map(({ localName, number }) => [localName.toLowerCase(), number] as const)
    .filter(([name]) => !["group", "message", "enum"].includes(name)),
);
const labels = new Map([
  ["optional", Label.OPTIONAL],
  ["required", Label.REQUIRED],
  ["repeated", Label.REPEATED],
]);
const visibilities = new Map([
  ["local", pb.SymbolVisibility.VISIBILITY_LOCAL],
  ["export", pb.SymbolVisibility.VISIBILITY_EXPORT],
]);
const syntaxes = new Map<string, { syntax?: string; edition?: pb.Edition }>([
  ["proto2", {}],
  ["proto3", { syntax: "proto3" }],
  ["2023", { syntax: "editions", edition: pb.Edition.EDITION_2023 }],
  ["2024", { syntax: "editions", edition: pb.Edition.EDITION_2024 }],
]);

export function parseProto(name: string, text: string): ParsedFile {
  return new Parser(name, text).parse();
}

export function jsonNameOf(name: string): string {
  return name.replace(/_+(.?)/g, (_, char: string) => char.toUpperCase());
}

function typeOf(name: string) {
  const type = scalarTypes.get(name);
  return type === undefined ? { typeName: name } : { type };
}

/** The lists of a file or a message that its declarations add to. */
interface Scope extends Pick<Message, "nestedType" | "enumType" | "extension"> {
  readonly depth: number;
}

/** Gives each proto3 `optional` field a oneof of its own, after the declared ones. */
function addSyntheticOneofs({ field: fields, oneofDecl }: Message): void {
  const names = new Set([...fields, ...oneofDecl].map(({ name }) => name));
  for (const field of fields.filter(({ proto3Optional }) => proto3Optional)) {
    let name = field.name.replace(/^_?/, "_");
    while (names.has(name)) name = `X${name}`;
    names.add(name);
    field.oneofIndex = oneofDecl.push(create(pb.OneofDescriptorProtoSchema, { name })) - 1;
  }
}

class Parser {
  readonly #tokens: Tokens;
  readonly #file: pb.FileDescriptorProto;
  readonly #options = new Map<object, OptionValues>();
  #fieldCount = 0;

  constructor(name: string, text: string) {
    this.#tokens = new Tokens(text);
    this.#file = create(pb.FileDescriptorProtoSchema, { name });
  }

  parse(): ParsedFile {
    const tokens = this.#tokens;
    const file = this.#file;
    const { messageType: nestedType, enumType, extension } = file;
    this.#statements(file, "", () => {
      if (tokens.take("syntax") || tokens.take("edition")) this.#syntax();
      else if (tokens.take("import")) this.#import();
      else if (file.package === "" && tokens.take("package")) {
        file.package = tokens.name();
        tokens.expect(";");
      } else if (tokens.take("service")) this.#service();
      else if (!this.#takeDefinition({ nestedType, enumType, extension, depth: 0 }))
        throw tokens.unexpected("a declaration");
    });
    return { proto: file, options: this.#options, defect: tokens.defect };
  }

  /** Reads up to `end`. `read` handles the statements that are neither empty nor options. */
  #statements(owner: object, end: string, read: () => void): void {
    const tokens = this.#tokens;
    if (end === "}") tokens.expect("{");
    while (!tokens.take(end)) {
      if (tokens.take("option")) {
        this.#option(owner);
        tokens.expect(";");
      } else if (!tokens.take(";")) read();
    }
  }

  #option(owner: object): void {
    const values: OptionValues = this.#options.get(owner) ?? new Map();
    this.#options.set(owner, values);
    readOption(this.#tokens, values);
  }

  #bracketedOptions(read: () => void): void {
    if (!this.#tokens.take("[")) return;
    this.#tokens.list(read);
    this.#tokens.expect("]");
  }

  #syntax(): void {
    const tokens = this.#tokens;
    tokens.expect("=");
    const syntax = tokens.text();
    if (!syntaxes.has(syntax))
      throw new Error(`the syntax or edition "${syntax}" is not supported`);
    Object.assign(this.#file, syntaxes.get(syntax));
    tokens.expect(";");
  }

  #import(): void {
    const tokens = this.#tokens;
    const file = this.#file;
    if (tokens.take("public")) file.publicDependency.push(file.dependency.length);
    else if (tokens.take("weak")) file.weakDependency.push(file.dependency.length);
    (tokens.take("option") ? file.optionDependency : file.dependency).push(tokens.text());
    tokens.expect(";");
  }

  /** Returns false unless the next statement is a message, an enum or an extend block. */
  #takeDefinition(scope: Scope): boolean {
    const tokens = this.#tokens;
    const visibility = visibilities.get(tokens.peek());
    const isModified =
      visibility !== undefined &&
      this.#file.edition >= pb.Edition.EDITION_2024 &&
      ["message", "enum"].includes(tokens.peek(true));
    const header = isModified && tokens.next() !== "" ? { visibility } : {};
    if (tokens.take("message")) Object.assign(this.#message(tokens.word(), scope), header);
    else if (tokens.take("enum")) scope.enumType.push(Object.assign(this.#enum(), header));
    else if (tokens.take("extend")) {
      const extendee = tokens.name();
      this.#statements({}, "}", () => scope.extension.push(this.#field(scope, { extendee })));
    } else return false;
    return true;
  }

  #message(name: string, parent: Scope): Message {
    const tokens = this.#tokens;
    if (parent.depth >= messageDepthMax)
      throw tokens.error(`messages exceed the maximum depth of ${messageDepthMax}`);
    const message = create(pb.DescriptorProtoSchema, { name });
    const scope = { ...message, depth: parent.depth + 1 };
    parent.nestedType.push(message);
    this.#statements(message, "}", () => {
      if (this.#takeDefinition(scope)) return;
      if (tokens.take("reserved")) this.#reserved(message);
      else if (tokens.take("extensions")) this.#extensionRanges(message);
      else if (tokens.take("oneof")) {
        const oneof = create(pb.OneofDescriptorProtoSchema, { name: tokens.word() });
        const oneofIndex = message.oneofDecl.push(oneof) - 1;
        this.#statements(oneof, "}", () => message.field.push(this.#field(scope, { oneofIndex })));
      } else message.field.push(this.#field(scope, {}));
    });
    addSyntheticOneofs(message);
    return message;
  }

  /** The range of an enum includes its end, and that of a message does not. */
  #range(isEnum: boolean) {
    const tokens = this.#tokens;
    const start = tokens.int32();
    const max = isEnum ? 2 ** 31 - 1 : fieldNumberMax;
    const last = tokens.take("to") ? (tokens.take("max") ? max : tokens.int32()) : start;
    return { start, end: isEnum ? last : last + 1 };
  }

  #reserved(owner: Message | pb.EnumDescriptorProto): void {
    const tokens = this.#tokens;
    tokens.list(() => {
      if (tokens.isString() || tokens.isWord())
        owner.reservedName.push(tokens.isWord() ? tokens.word() : tokens.text());
      else if ("value" in owner)
        owner.reservedRange.push(
          create(pb.EnumDescriptorProto_EnumReservedRangeSchema, this.#range(true)),
        );
      else
        owner.reservedRange.push(
          create(pb.DescriptorProto_ReservedRangeSchema, this.#range(false)),
        );
    });
    tokens.expect(";");
  }

  #extensionRanges(message: Message): void {
    const ranges = this.#tokens.list(() => this.#range(false));
    const options: OptionValues = new Map();
    this.#bracketedOptions(() => readOption(this.#tokens, options));
    this.#tokens.expect(";");
    for (const each of ranges) {
      const range = create(pb.DescriptorProto_ExtensionRangeSchema, each);
      message.extensionRange.push(range);
      if (options.size > 0) this.#options.set(range, options);
    }
  }

  #field(scope: Scope, place: { extendee?: string; oneofIndex?: number }): Field {
    const tokens = this.#tokens;
    const { syntax } = this.#file;
    this.#fieldCount += 1;
    checkFieldCount(this.#fieldCount);
    const label = labels.get(tokens.peek());
    if (label !== undefined) tokens.next();
    const written = tokens.name();
    const entry = written === "map" && tokens.take("<") ? this.#mapTypes() : null;
    const declared = tokens.word();
    checkFieldName(declared);
    const name = written === "group" ? declared.toLowerCase() : declared;
    this.#checkLabel(name, label, entry !== null || place.oneofIndex !== undefined);
    if (entry !== null && Object.keys(place).length > 0)
      throw tokens.error(`the map ${name} must not be an extension or part of a oneof`);
    const entryName = `${jsonNameOf(`_${name}`)}Entry`;
    tokens.expect("=");
    const field = create(pb.FieldDescriptorProtoSchema, {
      ...place,
      ...(written === "group"
        ? { type: FieldType.GROUP, typeName: declared }
        : typeOf(entry === null ? written : entryName)),
      ...(label === Label.OPTIONAL && syntax === "proto3" && { proto3Optional: true }),
      name,
      jsonName: jsonNameOf(name),
      number: tokens.int32(),
      label: entry === null ? (label ?? Label.OPTIONAL) : Label.REPEATED,
    });
    this.#bracketedOptions(() => this.#fieldOption(field));
    if (written === "group") this.#message(declared, scope);
    else tokens.expect(";");
    if (entry !== null)
      scope.nestedType.push(
        create(pb.DescriptorProtoSchema, {
          name: entryName,
          field: entry,
          options: { mapEntry: true },
        }),
      );
    return field;
  }

  #checkLabel(name: string, label: Field["label"] | undefined, isMapOrOneof: boolean): void {
    const tokens = this.#tokens;
    const { syntax } = this.#file;
    if (label === undefined) {
      if (syntax === "" && !isMapOrOneof)
        tokens.report(`in proto2, the field ${name} must be optional, required or repeated`);
    } else if (isMapOrOneof || (label === Label.REQUIRED && syntax !== ""))
      throw tokens.error(`the field ${name} must not be ${Label[label].toLowerCase()}`);
    else if (label === Label.OPTIONAL && syntax === "editions")
      tokens.report(`in editions, the field ${name} must not be optional`);
  }

  #mapTypes(): Field[] {
    const tokens = this.#tokens;
    const key = tokens.name();
    if (!scalarTypes.has(key) || ["float", "double", "bytes"].includes(key))
      throw tokens.error(`${key} cannot be the key of a map`);
    tokens.expect(",");
    const value = tokens.name();
    tokens.expect(">");
    return Object.entries({ key, value }).map(([name, type], i) =>
      create(pb.FieldDescriptorProtoSchema, {
        name,
        jsonName: name,
        number: i + 1,
        label: Label.OPTIONAL,
        ...typeOf(type),
      }),
    );
  }

  /** `default` and `json_name` look like options, but are part of the field's descriptor. */
  #fieldOption(field: Field): void {
    const tokens = this.#tokens;
    const name = tokens.peek();
    if (name !== "default" && name !== "json_name") return this.#option(field);
    tokens.next();
    tokens.expect("=");
    if (name === "json_name") field.jsonName = tokens.text();
    else if (this.#file.syntax !== "proto3") field.defaultValue = this.#default(field);
    else throw tokens.error(`${field.name} has a default, which proto3 does not allow`);
  }

  #default({ name, type, typeName }: Field): string {
    const tokens = this.#tokens;
    if (tokens.isString() && type === FieldType.BYTES) return escapeString(tokens.bytes(), true);
    if (tokens.isString() && type === FieldType.STRING) return tokens.text();
    const isQuoted = tokens.isString();
    const text = isQuoted ? tokens.text() : tokens.constant();
    const value = typeName === "" ? formatDefault(text, FieldType[type]) : text;
    if (value === null || isQuoted) tokens.report(`the default of ${name} does not have its type`);
    return value ?? text;
  }

  #enum(): pb.EnumDescriptorProto {
    const tokens = this.#tokens;
    const type = create(pb.EnumDescriptorProtoSchema, { name: tokens.word() });
    this.#statements(type, "}", () => {
      if (tokens.take("reserved")) return this.#reserved(type);
      const name = tokens.word();
      tokens.expect("=");
      const value = create(pb.EnumValueDescriptorProtoSchema, { name, number: tokens.int32() });
      this.#bracketedOptions(() => this.#option(value));
      tokens.expect(";");
      type.value.push(value);
    });
    return type;
  }

  #service(): void {
    const tokens = this.#tokens;
    const service = create(pb.ServiceDescriptorProtoSchema, { name: tokens.word() });
    const readType = () => {
      tokens.expect("(");
      const type = { isStream: tokens.take("stream"), name: tokens.name() };
      tokens.expect(")");
      return type;
    };
    this.#statements(service, "}", () => {
      tokens.expect("rpc");
      const name = tokens.word();
      const input = readType();
      tokens.expect("returns");
      const output = readType();
      const method = create(pb.MethodDescriptorProtoSchema, {
        name,
        inputType: input.name,
        outputType: output.name,
        ...(input.isStream && { clientStreaming: true }),
        ...(output.isStream && { serverStreaming: true }),
      });
      if (!tokens.take(";")) this.#statements(method, "}", () => tokens.expect("option"));
      service.method.push(method);
    });
    this.#file.service.push(service);
  }
}

/** Returns null unless `text` is a value of the numeric or boolean type, such as "UINT32". */
function formatDefault(text: string, type: string): string | null {
  if (type === "FLOAT" || type === "DOUBLE") return formatFloat(text, type === "DOUBLE");
  if (type === "BOOL") return text === "true" || text === "false" ? text : null;
  const value = parseInteger(text);
  const bits = Number(type.slice(-2));
  if (value === null || Number.isNaN(bits)) return null;
  const wrapped = /^(UINT|FIXED)/.test(type)
    ? BigInt.asUintN(bits, value)
    : BigInt.asIntN(bits, value);
  return wrapped === value ? `${value}` : null;
}
