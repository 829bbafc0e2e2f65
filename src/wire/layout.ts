// The layout of a message schema in a given version, shared by the codec compiler and the reference
// interpreter.

import { assert } from "../base/assert.ts";
import { noTopicId } from "../base/ids.ts";
import { nestingMax } from "../limits/limits.ts";
import { type FieldSpec, type Fields, type Message, versionMax } from "../../proto/schema.ts";

export type AnyMessage = Message<Fields>;

export function isFlexible(message: AnyMessage, version: number): boolean {
  return version >= message.flexible;
}

export function hasVersion(message: AnyMessage, version: number): boolean {
  return version >= message.versions[0] && version <= message.versions[1];
}

export function isPresent(field: FieldSpec, version: number): boolean {
  return field.since <= version && version <= field.until;
}

export function isNullable(field: FieldSpec, version: number): boolean {
  return version >= field.nullableSince;
}

const members = new WeakMap<
  NonNullable<FieldSpec["fields"]>,
  readonly (readonly [string, FieldSpec])[]
>();

/** The fields of a struct, in wire order. */
export function membersOf(field: FieldSpec): readonly (readonly [string, FieldSpec])[] {
  assert(field.fields !== null, "a struct has members");
  let found = members.get(field.fields);
  if (found === undefined) members.set(field.fields, (found = Object.entries(field.fields)));
  return found;
}

export function elementOf(field: FieldSpec): FieldSpec {
  assert(field.of !== null, "an array has an element");
  return field.of;
}

/** The untagged fields present in this version. */
export function inlineMembers(
  field: FieldSpec,
  version: number,
): readonly (readonly [string, FieldSpec])[] {
  return membersOf(field).filter(([, f]) => isPresent(f, version) && f.tag === null);
}

export interface TaggedMember {
  readonly name: string;
  readonly field: FieldSpec;
  readonly tag: number;
}

/** The tagged fields present in this version, ordered by tag. */
export function taggedMembers(field: FieldSpec, version: number): readonly TaggedMember[] {
  const tagged: TaggedMember[] = [];
  for (const [name, member] of membersOf(field)) {
    if (member.tag !== null && isPresent(member, version)) {
      tagged.push({ name, field: member, tag: member.tag });
    }
  }
  return tagged.sort((a, b) => a.tag - b.tag);
}

/** Encoded size of a fixed-size field, or 0 for a variable-size one. */
export function fixedBytes(field: FieldSpec): number {
  switch (field.kind) {
    case "bool":
    case "int8":
      return 1;
    case "int16":
    case "uint16":
      return 2;
    case "int32":
      return 4;
    case "int64":
    case "float64":
      return 8;
    case "uuid":
      return 16;
    default:
      return 0;
  }
}

/** Minimum encoded size of a value, used to validate array counts before allocating. */
export function minBytes(field: FieldSpec, version: number, flexible: boolean): number {
  switch (field.kind) {
    case "string":
      return flexible ? 1 : 2;
    case "bytes":
    case "records":
    case "array":
      return flexible ? 1 : 4;
    case "struct": {
      if (isNullable(field, version)) return 1;
      let sum = flexible ? 1 : 0;
      for (const [, member] of inlineMembers(field, version)) {
        sum += minBytes(member, version, flexible);
      }
      return sum;
    }
    default:
      return fixedBytes(field);
  }
}

/** The declared default. Otherwise null if any version allows it, or else the type's zero value. */
export function defaultOf(field: FieldSpec): unknown {
  if (field.default !== undefined) return field.default;
  if (field.nullableSince < versionMax) return null;
  switch (field.kind) {
    case "bool":
      return false;
    case "string":
      return "";
    case "uuid":
      return noTopicId;
    case "bytes":
      return new Uint8Array(0);
    case "records":
      return null;
    case "array":
      return [];
    case "struct": {
      const value: Record<string, unknown> = {};
      for (const [name, member] of membersOf(field)) value[name] = defaultOf(member);
      return value;
    }
    default:
      return 0;
  }
}

/** Asserts that the codec supports this schema. Runs when the schema is first used. */
export function checkSchema(message: AnyMessage): void {
  for (let version = message.versions[0]; version <= message.versions[1]; version += 1) {
    checkStruct(message.root.spec, version, isFlexible(message, version), 1);
  }
}

function checkStruct(field: FieldSpec, version: number, flexible: boolean, depth: number): void {
  assert(depth <= nestingMax, "a message nests within the limit");
  for (const [name, member] of membersOf(field)) {
    assert(/^[a-zA-Z][a-zA-Z0-9]*$/.test(name), "a field name is alphanumeric");
    if (!isPresent(member, version)) continue;
    assert(member.tag === null || flexible, "tagged fields exist in flexible versions only");
    assert(!isNullable(member, version) || fixedBytes(member) === 0, "a number is never null");
    checkField(member, version, flexible, depth + 1);
  }
}

function checkField(field: FieldSpec, version: number, flexible: boolean, depth: number): void {
  if (field.kind === "struct") checkStruct(field, version, flexible, depth);
  if (field.kind !== "array") return;
  const element = elementOf(field);
  assert(minBytes(element, version, flexible) > 0, "an array element takes at least a byte");
  assert(!isNullable(element, version), "array elements are not nullable");
  assert(depth <= nestingMax, "a message nests within the limit");
  checkField(element, version, flexible, depth + 1);
}
