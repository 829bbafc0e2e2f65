// Generates the source of a decoder for one version of a message. The code uses flat locals, one
// object literal per struct with fields in schema order, and one bounds check per run of fixed-size
// fields.
//
// The generated code can refer to `bytes`, `view`, `p` (position), `end`, `left` (remaining array
// element budget), `reader`, and the bindings from codec.ts: fail, readString, readUuid, noBytes,
// noTopicId.

import { namedElementWeight, requestElementBytes, taggedFieldsMax } from "../limits/limits.ts";
import type { FieldSpec } from "../../proto/schema.ts";
import {
  defaultOf,
  elementOf,
  fixedBytes,
  inlineMembers,
  isNullable,
  membersOf,
  minBytes,
  taggedMembers,
} from "./layout.ts";
import { Source } from "./source.ts";

/** Longest array that is allocated at its full length at once; longer ones grow. */
const preallocatedMax = 4096;

export function decoderSource(root: FieldSpec, version: number, flexible: boolean): string {
  const generator = new DecoderGenerator(version, flexible);
  const value = generator.struct(root);
  generator.source.line("reader.elementsLeft = left;");
  generator.source.line(`return ${value};`);
  return [
    "function decode(reader, start, end) {",
    "  const bytes = reader.bytes, view = reader.view;",
    "  let p = start, left = reader.elementsLeft;",
    generator.source.text(),
    "}",
  ].join("\n");
}

/** Partitions and nodes start with their number. Topics, groups, configs and ACLs have a name. */
function weightOf(element: FieldSpec, version: number): number {
  const first = element.kind === "struct" ? inlineMembers(element, version)[0]?.[1] : element;
  return first?.kind === "int32" ? 1 : namedElementWeight;
}

class DecoderGenerator {
  readonly source = new Source();
  readonly #version: number;
  readonly #flexible: boolean;

  constructor(version: number, flexible: boolean) {
    this.#version = version;
    this.#flexible = flexible;
  }

  /** Emits code that reads a struct, and returns its object literal. */
  struct(field: FieldSpec): string {
    const expressions = new Map<string, string>();
    const tagged = taggedMembers(field, this.#version);
    for (const { name, field: member } of tagged) {
      const local = this.source.local(name);
      this.source.line(`let ${local} = ${this.#default(member)};`);
      expressions.set(name, local);
    }
    const run: (readonly [string, FieldSpec])[] = [];
    for (const [name, member] of inlineMembers(field, this.#version)) {
      if (fixedBytes(member) > 0) {
        run.push([name, member]);
        continue;
      }
      this.#fixedRun(run.splice(0), expressions, false);
      const local = this.source.local(name);
      this.source.line(`let ${local};`);
      this.#read(member, local);
      expressions.set(name, local);
    }
    const endsInTags = this.#flexible;
    this.#fixedRun(run, expressions, endsInTags);
    if (endsInTags) this.#tags(tagged, expressions);
    const members = membersOf(field).map(([name, member]) => {
      const text = expressions.get(name);
      return `${name}: ${text ?? this.#default(member)}`;
    });
    return `{ ${members.join(", ")} }`;
  }

  /**
   * Reads adjacent fixed-size fields with one bounds check. `tagByte` also covers the tag count.
   */
  #fixedRun(
    run: readonly (readonly [string, FieldSpec])[],
    expressions: Map<string, string>,
    tagByte: boolean,
  ): void {
    let size = tagByte ? 1 : 0;
    for (const [, member] of run) size += fixedBytes(member);
    if (size === 0) return;
    this.source.line(`if (end - p < ${size}) fail("truncated");`);
    let at = 0;
    for (const [name, member] of run) {
      const local = this.source.local(name);
      this.#fixed(member, local, at === 0 ? "p" : `p + ${at}`, at);
      expressions.set(name, local);
      at += fixedBytes(member);
    }
    if (at > 0) this.source.line(`p += ${at};`);
  }

  #fixed(field: FieldSpec, local: string, position: string, at: number): void {
    const line = (text: string) => this.source.line(`const ${local} = ${text};`);
    switch (field.kind) {
      case "bool":
        return line(`bytes[${position}] !== 0`);
      case "int8":
        return line(`view.getInt8(${position})`);
      case "int16":
        return line(`view.getInt16(${position})`);
      case "uint16":
        return line(`view.getUint16(${position})`);
      case "int32":
        return line(`view.getInt32(${position})`);
      case "float64":
        return line(`view.getFloat64(${position})`);
      case "uuid":
        return line(`readUuid(view, ${position})`);
      default:
        return this.#int64(field, local, position, at);
    }
  }

  #int64(field: FieldSpec, local: string, position: string, at: number): void {
    const low = `view.getUint32(p + ${at + 4})`;
    this.source.line(`let ${local} = view.getInt32(${position}) * 4294967296 + ${low};`);
    this.source.open(`if (${local} > 9007199254740991 || ${local} < -9007199254740991) {`);
    if (field.unsafe === "saturate") {
      this.source.line(`${local} = ${local} > 0 ? 9007199254740991 : -9007199254740991;`);
    } else if (field.unsafe === "null-at-max") {
      const high = `view.getInt32(${position}) !== 2147483647`;
      this.source.line(`if (${high} || ${low} !== 4294967295) fail("unsafe-int64");`);
      this.source.line(`${local} = null;`);
    } else {
      this.source.line(`fail("unsafe-int64");`);
    }
    this.source.close();
  }

  /** Emits code that reads a field into an already declared local. */
  #read(field: FieldSpec, local: string): void {
    const { source } = this;
    if (fixedBytes(field) > 0) {
      const expressions = new Map<string, string>();
      this.#fixedRun([["fixed", field]], expressions, false);
      source.line(`${local} = ${expressions.get("fixed") ?? ""};`);
      return;
    }
    const nullable = isNullable(field, this.#version);
    if (field.kind === "struct") {
      if (!nullable) {
        source.line(`${local} = ${this.struct(field)};`);
        return;
      }
      source.line('if (p >= end) fail("truncated");');
      source.line("p += 1;");
      source.open("if (bytes[p - 1] > 127) {");
      source.line(`${local} = null;`);
      source.close("} else {");
      source.line(`${local} = ${this.struct(field)};`);
      source.close();
      return;
    }
    const length = this.#length(field.kind === "string" ? 2 : 4);
    source.open(`if (${length} < 0) {`);
    source.line(nullable ? `${local} = null;` : 'fail("null");');
    source.close("} else {");
    if (field.kind === "array") {
      this.#array(elementOf(field), local, length);
    } else {
      source.line(`if (${length} > end - p) fail("truncated");`);
      // Long strings are hashed, compared and echoed, so their bytes count as elements.
      if (field.kind === "string")
        source.line(
          `if ((left -= (${length} / ${requestElementBytes}) | 0) < 0) fail("elements");`,
        );
      const text =
        field.kind === "string"
          ? `readString(bytes, p, ${length})`
          : `bytes.subarray(p, p + ${length})`;
      source.line(`${local} = ${text};`);
      source.line(`p += ${length};`);
    }
    source.close();
  }

  /**
   * Emits code that reads a length or count (negative for null). `width` is its non-compact size.
   */
  #length(width: 2 | 4): string {
    const { source } = this;
    const local = source.local("n");
    if (this.#flexible) {
      source.line('if (p >= end) fail("truncated");');
      source.line(`let ${local} = bytes[p] - 1;`);
      source.open(`if (${local} < 127) {`);
      source.line("p += 1;");
      source.close("} else {");
      source.line(`${local} = reader.uvarint(p, end) - 1;`);
      source.line("p = reader.position;");
      source.close();
      return local;
    }
    source.line(`if (end - p < ${width}) fail("truncated");`);
    source.line(`const ${local} = view.getInt${width * 8}(p);`);
    source.line(`p += ${width};`);
    return local;
  }

  #array(element: FieldSpec, local: string, count: string): void {
    const { source } = this;
    const bytesMin = minBytes(element, this.#version, this.#flexible);
    source.line(`if (${count} * ${bytesMin} > end - p) fail("count");`);
    source.line(`left -= ${count} * ${weightOf(element, this.#version)};`);
    source.line('if (left < 0) fail("elements");');
    source.line(`${local} = ${count} > ${preallocatedMax} ? [] : new Array(${count});`);
    const index = source.local("i");
    source.open(`for (let ${index} = 0; ${index} < ${count}; ${index} += 1) {`);
    const width = fixedBytes(element);
    if (width > 0) {
      // The count check above already covers these bytes.
      const value = source.local("element");
      this.#fixed(element, value, "p", 0);
      source.line(`${local}[${index}] = ${value};`);
      source.line(`p += ${width};`);
    } else if (element.kind === "struct") {
      source.line(`${local}[${index}] = ${this.struct(element)};`);
    } else {
      const value = source.local("element");
      source.line(`let ${value};`);
      this.#read(element, value);
      source.line(`${local}[${index}] = ${value};`);
    }
    source.close();
  }

  /**
   * Emits code that reads known tagged fields and skips unknown ones. The first byte of the section
   * has already been bounds-checked.
   */
  #tags(
    tagged: readonly { name: string; field: FieldSpec; tag: number }[],
    expressions: ReadonlyMap<string, string>,
  ): void {
    const { source } = this;
    source.open("if (bytes[p] === 0) {");
    source.line("p += 1;");
    source.close("} else {");
    if (tagged.length === 0) {
      source.line("p = reader.skipTags(p, end);");
      source.close();
      return;
    }
    const count = source.local("count");
    const index = source.local("i");
    const previous = source.local("previous");
    const tag = source.local("tag");
    const size = source.local("size");
    const stop = source.local("stop");
    source.line(`const ${count} = reader.uvarint(p, end);`);
    source.line("p = reader.position;");
    source.line(`if (${count} > ${taggedFieldsMax}) fail("tags");`);
    source.line(`let ${previous} = -1;`);
    source.open(`for (let ${index} = 0; ${index} < ${count}; ${index} += 1) {`);
    source.line(`const ${tag} = reader.uvarint(p, end);`);
    source.line(`if (${tag} <= ${previous}) fail("tags");`);
    source.line(`${previous} = ${tag};`);
    source.line(`const ${size} = reader.uvarint(reader.position, end);`);
    source.line("p = reader.position;");
    source.line(`if (${size} > end - p) fail("truncated");`);
    source.line(`const ${stop} = p + ${size};`);
    source.open(`switch (${tag}) {`);
    for (const member of tagged) {
      source.open(`case ${member.tag}: {`);
      this.#read(member.field, expressions.get(member.name) ?? "");
      source.line("break;");
      source.close();
    }
    source.line(`default: p = ${stop};`);
    source.close();
    source.line(`if (p !== ${stop}) fail("tags");`);
    source.close();
    source.close();
  }

  /** The expression for a field that is absent from the input. */
  #default(field: FieldSpec): string {
    return literal(field, defaultOf(field));
  }
}

/** Returns a default value as JavaScript source. */
function literal(field: FieldSpec, value: unknown): string {
  if (value === null) return "null";
  switch (field.kind) {
    case "uuid":
      return "noTopicId";
    case "bytes":
    case "records":
      return "noBytes";
    case "array":
      return "[]";
    case "struct": {
      const members = membersOf(field).map(
        ([name, member]) => `${name}: ${literal(member, defaultOf(member))}`,
      );
      return `{ ${members.join(", ")} }`;
    }
    default:
      return JSON.stringify(value);
  }
}
