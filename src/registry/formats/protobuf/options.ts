// Converts options between protobufjs's plain objects, descriptor messages and .proto syntax. The
// Protobuf text format is the intermediate form in both directions.

import type { DescExtension, DescField, DescMessage, Message, Registry } from "@bufbuild/protobuf";
import { mergeFromText, toText } from "@bufbuild/protobuf/txtpb";
import { isArray, isObject } from "../json.ts";

/**
 * Options without a definition, in .proto syntax. Confluent accepts them, and Kafka Connect writes
 * them. They distinguish schemas, but a descriptor cannot hold them.
 */
const undefinedOptions = new WeakMap<Message, readonly string[]>();

/** The candidates for a name that is used in `scope`, from the innermost to the outermost. */
export function* candidatesOf(name: string, scope: string): Generator<string> {
  const parts = name.startsWith(".") || scope === "" ? [] : scope.split(".");
  for (let i = parts.length; i > 0; i -= 1) yield `${parts.slice(0, i).join(".")}.${name}`;
  yield name.replace(/^\./, "");
}

/** Escapes a string literal. With `isBytes`, each character stands for one byte. */
export function escapeString(text: string, isBytes = false): string {
  const named: Record<string, string> = {
    "\n": "n",
    "\r": "r",
    "\t": "t",
    '"': '"',
    "'": "'",
    "\\": "\\",
  };
  return text.replace(/[^ -~]|["'\\]/g, (char) => {
    const code = char.charCodeAt(0);
    return code > (isBytes ? 0xff : 0x7f)
      ? char
      : `\\${named[char] ?? code.toString(8).padStart(3, "0")}`;
  });
}

export function formatNumber(value: number, longs: ReadonlyMap<number, string>): string {
  return longs.get(value) ?? `${value}`.replace("Infinity", "inf").replace("NaN", "nan");
}

export interface OptionScope {
  readonly registry: Registry;
  /** The full name of the element that has the option. */
  readonly name: string;
  readonly longs: ReadonlyMap<number, string>;
}

/** protobufjs parses both strings and enum constants to strings, so the field decides on quotes. */
function formatValue(
  value: unknown,
  field: DescField | DescExtension | undefined,
  scope: OptionScope,
): string {
  if (typeof value === "number") return formatNumber(value, scope.longs);
  if (typeof value === "string")
    return field?.enum === undefined ? `"${escapeString(value)}"` : value;
  if (isArray(value)) return `[${value.map((each) => formatValue(each, field, scope)).join(", ")}]`;
  if (!isObject(value)) return String(value);
  const entries = Object.entries(value).map(([key, each]) => {
    const child = findField(field?.message, key, scope);
    const isMapValue = field?.fieldKind === "map" && key === "value" && child === undefined;
    return `${keyOf(child) ?? key}: ${formatValue(each, isMapValue ? field : child, scope)}`;
  });
  return `{ ${entries.join(" ")} }`;
}

function findField(message: DescMessage | undefined, key: string, { registry, name }: OptionScope) {
  if (!key.startsWith("(") && !key.startsWith("["))
    return message?.fields.find((field) => field.name === key);
  return candidatesOf(key.slice(1, -1), name)
    .map((each) => registry.getExtension(each))
    .find((each) => each !== undefined);
}

function keyOf(field: DescField | DescExtension | undefined): string | undefined {
  return field?.kind === "extension" ? `[${field.typeName}]` : field?.name;
}

/** `key` is a field name, or an extension name in parentheses. Throws if the value has the wrong type. */
export function setOption(
  schema: DescMessage,
  options: Message,
  key: string,
  value: unknown,
  scope: OptionScope,
): void {
  const field = findField(schema, key, scope);
  const text = formatValue(value, field, scope);
  if (field !== undefined)
    mergeFromText(schema, options, `${keyOf(field)}: ${text}`, { registry: scope.registry });
  else
    undefinedOptions.set(options, [...(undefinedOptions.get(options) ?? []), `${key} = ${text}`]);
}

/** Returns each option as `name = value`, sorted by name. */
export function formatOptions(
  schema: DescMessage,
  options: Message | undefined,
  registry: Registry,
): string[] {
  if (options === undefined) return [];
  // Each top-level field starts an unindented line.
  const fields = toText(schema, options, { registry })
    .replace(/\n( +|(?=\}))/g, " ")
    .split("\n")
    .filter((line) => line !== "");
  const known = fields.map((line) => line.replace(/^\[([\w.]+)\]/, "($1)").replace(/:? /, " = "));
  const all = [...known, ...(undefinedOptions.get(options) ?? [])];
  const byName = Map.groupBy(all, (option) => option.slice(0, option.indexOf(" ")));
  return [...byName.keys()].sort().flatMap((name) => byName.get(name) ?? []);
}
