// Converts options between .proto syntax and descriptor messages. The Protobuf text format is the
// intermediate form in both directions, so a value keeps every digit and byte.

import { type DescMessage, type Message, type Registry, toBinary } from "@bufbuild/protobuf";
import { mergeFromText, toText } from "@bufbuild/protobuf/txtpb";
import { attempt, checkDepth, checkRepeatedChars } from "../format.ts";
import { decodeByteString, escapeString, parseInteger } from "./literals.ts";
import type { Tokens } from "./tokens.ts";

/** The values of each field, extension in parentheses or brackets, or type URL in brackets. */
export type OptionValues = Map<string, OptionValue[]>;
/** A string is a scalar in the text format. */
type OptionValue = string | OptionValues | OptionValue[];

/**
 * Options without a definition, in .proto syntax. Confluent accepts them, and Kafka Connect writes
 * them. They distinguish schemas, but a descriptor cannot hold them.
 */
const undefinedOptions = new WeakMap<Message, string[]>();

/** The candidates for a name that is used in `scope`, from the innermost to the outermost. */
export function* candidatesOf(name: string, scope: string): Generator<string> {
  const parts = name.startsWith(".") || scope === "" ? [] : scope.split(".");
  for (let i = parts.length; i > 0; i -= 1) yield `${parts.slice(0, i).join(".")}.${name}`;
  yield name.replace(/^\./, "");
}

function add(values: OptionValues, key: string, value: OptionValue): void {
  if (values.get(key)?.push(value) === undefined) values.set(key, [value]);
}

/** Reads `name = value`. The name `(a).b` sets the field b of the last value of `(a)`. */
export function readOption(tokens: Tokens, values: OptionValues, depth = 0): void {
  checkDepth(depth);
  const isExtension = tokens.take("(");
  const key = isExtension ? `(${tokens.name()})` : tokens.word();
  if (isExtension) tokens.expect(")");
  if (tokens.take(".")) {
    const last = values.get(key)?.at(-1);
    const fields: OptionValues = last instanceof Map ? last : new Map();
    if (fields !== last) add(values, key, fields);
    readOption(tokens, fields, depth + 1);
  } else {
    tokens.expect("=");
    add(values, key, readValue(tokens, depth));
  }
}

function readValue(tokens: Tokens, depth: number): OptionValue {
  checkDepth(depth);
  if (tokens.take("{")) return readFields(tokens, "}", depth + 1);
  if (tokens.take("<")) return readFields(tokens, ">", depth + 1);
  if (tokens.take("[")) {
    const elements = tokens.peek() === "]" ? [] : tokens.list(() => readValue(tokens, depth + 1));
    tokens.expect("]");
    return elements;
  }
  if (!tokens.isString()) {
    const constant = tokens.constant();
    // `||` keeps the sign of -0.
    return `${parseInteger(constant) || constant.replace(/^-nan$/, "nan").replace(/^0[0x]+$/i, "0")}`;
  }
  const bytes = tokens.bytes();
  const text = decodeByteString(bytes);
  return `"${escapeString(text ?? bytes, text === null)}"`;
}

function readFields(tokens: Tokens, close: string, depth: number): OptionValues {
  const fields: OptionValues = new Map();
  while (!tokens.take(close)) {
    let key = tokens.take("[") ? `[${tokens.name()}` : tokens.word();
    if (key.startsWith("[")) {
      while (tokens.take("/")) key += `/${tokens.name()}`;
      tokens.expect("]");
      key += "]";
    }
    tokens.take(":");
    add(fields, key, readValue(tokens, depth));
    if (!tokens.take(",")) tokens.take(";");
  }
  return fields;
}

function formatValue(value: OptionValue, resolveKey: (key: string) => string): string {
  if (typeof value === "string") return value;
  if (Array.isArray(value))
    return `[${value.map((each) => formatValue(each, resolveKey)).join(", ")}]`;
  const fields = [...value].map(([key, values]) => {
    const [only = [], ...rest] = values;
    return `${resolveKey(key)}: ${formatValue(rest.length === 0 ? only : values.flat(), resolveKey)}`;
  });
  return `{ ${fields.join(" ")} }`;
}

export interface OptionTarget {
  readonly schema: DescMessage;
  readonly options: Message;
  /** The full name of the package, message or service that contains the element. */
  readonly scope: string;
}

/** Returns why the value does not have the option's type, or null. */
export function setOption(
  { schema, options, scope }: OptionTarget,
  key: string,
  value: OptionValue,
  registry: Registry,
): string | null {
  const findExtension = (name: string) =>
    candidatesOf(name.slice(1, -1), scope).find(
      (each) => registry.getExtension(each) !== undefined,
    );
  const resolveKey = (name: string) =>
    /^[([]/.test(name) ? `[${findExtension(name) ?? name.slice(1, -1)}]` : name;
  const text = formatValue(value, resolveKey);
  const isDefined = key.startsWith("(")
    ? findExtension(key) !== undefined
    : schema.fields.some(({ name }) => name === key);
  const outcome = isDefined
    ? attempt(() => mergeFromText(schema, options, `${resolveKey(key)}: ${text}`, { registry }))
    : null;
  if (outcome?.kind === "ok") return null;
  if (undefinedOptions.get(options)?.push(`${key} = ${text}`) === undefined)
    undefinedOptions.set(options, [`${key} = ${text}`]);
  return outcome && `the option ${key} is invalid: ${outcome.message}`;
}

const extensionNames = new WeakMap<Registry, readonly string[]>();

/** Adds a leading dot if the full name could also be read as a name relative to an inner scope. */
function formatExtensionName(name: string, registry: Registry): string {
  const names =
    extensionNames.get(registry) ??
    [...registry].filter(({ kind }) => kind === "extension").map(({ typeName }) => typeName);
  extensionNames.set(registry, names);
  const absolute = `.${name}`;
  return `(${names.some((each) => each.endsWith(absolute)) ? absolute : name})`;
}

const longestNames = new WeakMap<Registry, number>();

/** The length of the longest name that the text of an option can contain. */
function longestNameOf(registry: Registry): number {
  const known = longestNames.get(registry);
  if (known !== undefined) return known;
  let chars = 0;
  for (const type of registry) {
    const members = type.kind === "message" ? type.fields : type.kind === "enum" ? type.values : [];
    chars = Math.max(chars, type.typeName.length);
    for (const { name } of members) chars = Math.max(chars, name.length);
  }
  longestNames.set(registry, chars);
  return chars;
}

/** Returns each option as `name = value`, sorted by name. Throws instead of omitting a value. */
export function formatOptions(
  schema: DescMessage,
  options: Message | undefined,
  registry: Registry,
): string[] {
  if (options === undefined) return [];
  // One byte of a packed list becomes a line with the names of its field and its enum value.
  checkRepeatedChars(toBinary(schema, options).length * longestNameOf(registry));
  const text = toText(schema, options, { registry, printUnknownFields: true });
  const [, number] = /^ *(\d+):/m.exec(text) ?? [];
  if (number !== undefined)
    throw new Error(
      `a ${schema.name} value has field ${number}, which no import defines; register the .proto text instead`,
    );
  // Each top-level field starts an unindented line.
  const known = text
    .replace(/\n( +|(?=\}))/g, " ")
    .split("\n")
    .filter((line) => line !== "")
    .map((line) =>
      line
        .replace(/^\[([\w.]+)\]/, (_, name: string) => formatExtensionName(name, registry))
        .replace(/:? /, " = ")
        // Outside braces, protoc reads -0 as an integer and drops the sign.
        .replace(/ = -0$/, "$&.0"),
    );
  const all = [...known, ...(undefinedOptions.get(options) ?? [])];
  const byName = Map.groupBy(all, (option) => option.slice(0, option.indexOf(" ")));
  return [...byName.keys()].sort().flatMap((name) => byName.get(name) ?? []);
}
