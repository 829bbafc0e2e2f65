// Prints a descriptor as .proto text that compiles to the same descriptor. Type names are fully
// qualified, so equal descriptors have equal text.

import { type DescMessage, isFieldSet, type Message } from "@bufbuild/protobuf";
import * as pb from "@bufbuild/protobuf/wkt";
import { checkRepeatedChars } from "../format.ts";
import type { ProtoSchema } from "./compile.ts";
import { escapeString } from "./literals.ts";
import { formatOptions } from "./options.ts";
import { jsonNameOf } from "./parser.ts";

const { FieldDescriptorProto_Type: FieldType, FieldDescriptorProto_Label: Label } = pb;
const fieldSchema = pb.FieldDescriptorProtoSchema.field;

type Field = pb.FieldDescriptorProto;
type Range = { readonly start: number; readonly end: number };
/** The messages of a scope by full name, in order of declaration. */
type Messages = Map<string, pb.DescriptorProto>;

/** With `normalize`, sorts the imports and the fields. */
export function printProto(schema: ProtoSchema, normalize: boolean): string {
  const lines = new Printer(schema, normalize).file();
  // Full type names and indentation also make the text longer than its source.
  checkRepeatedChars(lines.reduce((chars, line) => chars + line.length, 0));
  return `${lines.join("\n")}\n`;
}

function block(header: string, body: readonly string[]): string[] {
  return [`${header} {`, ...body.map((line) => `  ${line}`), "}"];
}

function typeOf({ type, typeName }: Field): string {
  return typeName || FieldType[type].toLowerCase();
}

function brackets(options: readonly string[]): string {
  return options.length === 0 ? "" : ` [${options.join(", ")}]`;
}

function formatRange({ start, end }: Range, endOffset: number): string {
  return end - endOffset === start ? `${start}` : `${start} to ${end - endOffset}`;
}

function declare(
  keyword: string,
  { name, visibility }: pb.DescriptorProto | pb.EnumDescriptorProto,
): string {
  return `${["", "local ", "export "][visibility] ?? ""}${keyword} ${name}`;
}

function oneofIndexOf(field: Field): number {
  return isFieldSet(field, fieldSchema.oneofIndex) && !field.proto3Optional ? field.oneofIndex : -1;
}

function messagesOf(scope: string, messages: readonly pb.DescriptorProto[]): Messages {
  return new Map(messages.map((message) => [`${scope}.${message.name}`, message]));
}

class Printer {
  readonly #schema: ProtoSchema;
  readonly #normalize: boolean;
  readonly #syntax: string;
  #optionChars = 0;

  constructor(schema: ProtoSchema, normalize: boolean) {
    this.#schema = schema;
    this.#normalize = normalize;
    this.#syntax = schema.file.proto.syntax || "proto2";
  }

  file(): string[] {
    const { proto } = this.#schema.file;
    const imports = proto.dependency.map((path, i) => {
      const weak = proto.weakDependency.includes(i) ? "weak " : "";
      return `import ${proto.publicDependency.includes(i) ? "public " : weak}"${escapeString(path)}";`;
    });
    const messages = messagesOf(proto.package && `.${proto.package}`, proto.messageType);
    const extensions = [...proto.extension];
    const sections = [
      [
        this.#syntax === "editions"
          ? `edition = "${pb.Edition[proto.edition].replace("EDITION_", "")}";`
          : `syntax = "${this.#syntax}";`,
        ...(proto.package === "" ? [] : [`package ${proto.package};`]),
      ],
      this.#normalize ? imports.sort() : imports,
      proto.optionDependency.map((path) => `import option "${escapeString(path)}";`),
      this.#statements(pb.FileOptionsSchema, proto.options),
      this.#takeMessages(messages, extensions),
      ...proto.enumType.map((each) => this.#enum(each)),
      this.#extensions(extensions, messages),
      ...proto.service.map((each) => this.#service(each)),
    ];
    return sections
      .filter((lines) => lines.length > 0)
      .flatMap((lines, i) => (i === 0 ? lines : ["", ...lines]));
  }

  /** The ranges of one `extensions` statement each repeat its options. */
  #options(schema: DescMessage, options: Message | undefined): string[] {
    const formatted = formatOptions(schema, options, this.#schema.registry);
    for (const option of formatted) this.#optionChars += option.length;
    checkRepeatedChars(this.#optionChars);
    return formatted;
  }

  #statements(schema: DescMessage, options: Message | undefined): string[] {
    return this.#options(schema, options).map((option) => `option ${option};`);
  }

  /**
   * Prints and removes the leading messages, up to the first one that a field declares. Records refer to
   * a message by its index, so an extension that declares a group is printed in that group's place.
   */
  #takeMessages(
    messages: Messages,
    extensions: Field[],
    declaredByFields: ReadonlySet<string> = new Set(),
  ): string[] {
    const lines: string[] = [];
    for (const [name, message] of messages) {
      if (declaredByFields.has(name)) break;
      const count =
        1 +
        extensions.findIndex(({ type, typeName }) => type === FieldType.GROUP && typeName === name);
      lines.push(
        ...(count > 0
          ? this.#extensions(extensions.splice(0, count), messages)
          : block(declare("message", message), this.#messageBody(name, message))),
      );
      messages.delete(name);
    }
    return lines;
  }

  #messageBody(fullName: string, message: pb.DescriptorProto): string[] {
    const nested = messagesOf(fullName, message.nestedType);
    const extensions = [...message.extension];
    const inline = new Set(
      message.field
        .filter(
          ({ type, typeName }) =>
            type === FieldType.GROUP || nested.get(typeName)?.options?.mapEntry,
        )
        .map(({ typeName }) => typeName),
    );
    // Moving a map field past a nested message would change that message's index.
    const canSort = this.#normalize && (inline.size < 2 || inline.size === nested.size);
    const fields = canSort ? message.field.toSorted((a, b) => a.number - b.number) : message.field;
    const groups = Map.groupBy(fields, (field) => message.oneofDecl[oneofIndexOf(field)] ?? field);
    const members = [...groups].flatMap(([owner, group]) => {
      const before = group.some(({ typeName }) => inline.has(typeName))
        ? this.#takeMessages(nested, extensions, inline)
        : [];
      const lines = group.flatMap((field) => this.#field(field, nested));
      if ("number" in owner) return [...before, ...lines];
      return [
        ...before,
        ...block(`oneof ${owner.name}`, [
          ...this.#statements(pb.OneofOptionsSchema, owner.options),
          ...lines,
        ]),
      ];
    });
    return [
      ...this.#statements(pb.MessageOptionsSchema, message.options),
      ...this.#reserved(message, 1),
      ...members,
      ...message.extensionRange.map(
        (range) =>
          `extensions ${formatRange(range, 1)}${brackets(this.#options(pb.ExtensionRangeOptionsSchema, range.options))};`,
      ),
      ...this.#takeMessages(nested, extensions),
      ...message.enumType.flatMap((each) => this.#enum(each)),
      ...this.#extensions(extensions, nested),
    ];
  }

  #reserved(
    { reservedRange, reservedName }: pb.DescriptorProto | pb.EnumDescriptorProto,
    endOffset: number,
  ): string[] {
    const quote = this.#syntax === "editions" ? "" : '"';
    return [
      ...reservedRange.map((range) => `reserved ${formatRange(range, endOffset)};`),
      ...reservedName.map((name) => `reserved ${quote}${escapeString(name)}${quote};`),
    ];
  }

  #extensions(fields: readonly Field[], messages: Messages): string[] {
    return fields.flatMap((field) =>
      block(`extend ${field.extendee}`, this.#field(field, messages)),
    );
  }

  /** Removes a map entry or a group from `messages`, because the field declares it. */
  #field(field: Field, messages: Messages): string[] {
    const tail = `= ${field.number}${brackets(this.#fieldOptions(field))}`;
    const message = messages.get(field.typeName);
    if (message === undefined || !(message.options?.mapEntry || field.type === FieldType.GROUP))
      return [`${this.#label(field)}${typeOf(field)} ${field.name} ${tail};`];
    messages.delete(field.typeName);
    if (field.type !== FieldType.GROUP)
      return [`map<${message.field.map(typeOf).join(", ")}> ${field.name} ${tail};`];
    return block(
      `${this.#label(field)}group ${message.name} ${tail}`,
      this.#messageBody(field.typeName, message),
    );
  }

  #label(field: Field): string {
    if (field.label === Label.REPEATED) return "repeated ";
    if (field.label === Label.REQUIRED) return "required ";
    return field.proto3Optional || (this.#syntax === "proto2" && oneofIndexOf(field) < 0)
      ? "optional "
      : "";
  }

  #fieldOptions(field: Field): string[] {
    const { type, defaultValue, jsonName, name } = field;
    const options = this.#options(pb.FieldOptionsSchema, field.options);
    if (jsonName !== "" && jsonName !== jsonNameOf(name))
      options.unshift(`json_name = "${escapeString(jsonName)}"`);
    if (!isFieldSet(field, fieldSchema.defaultValue)) return options;
    // A descriptor holds the default of a bytes field already escaped.
    const text = type === FieldType.STRING ? escapeString(defaultValue) : defaultValue;
    const isQuoted = type === FieldType.STRING || type === FieldType.BYTES;
    return [`default = ${isQuoted ? `"${text}"` : text}`, ...options];
  }

  #enum(type: pb.EnumDescriptorProto): string[] {
    const values = type.value.map(
      ({ name, number, options }) =>
        `${name} = ${number}${brackets(this.#options(pb.EnumValueOptionsSchema, options))};`,
    );
    return block(declare("enum", type), [
      ...this.#statements(pb.EnumOptionsSchema, type.options),
      ...this.#reserved(type, 0),
      ...values,
    ]);
  }

  #service(service: pb.ServiceDescriptorProto): string[] {
    const methods = service.method.flatMap((method) => {
      const input = `${method.clientStreaming ? "stream " : ""}${method.inputType}`;
      const output = `${method.serverStreaming ? "stream " : ""}${method.outputType}`;
      const header = `rpc ${method.name}(${input}) returns (${output})`;
      const options = this.#statements(pb.MethodOptionsSchema, method.options);
      return options.length === 0 ? [`${header};`] : block(header, options);
    });
    return block(`service ${service.name}`, [
      ...this.#statements(pb.ServiceOptionsSchema, service.options),
      ...methods,
    ]);
  }
}
