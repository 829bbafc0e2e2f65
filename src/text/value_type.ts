// The reserved header that keeps the JSON type of a value whose bytes do not show it (ADR 158). Kafka's
// clients get the same bytes with or without it.

import { isJson } from "./json_scanner.ts";

interface Header {
  readonly key: string;
  readonly value: Uint8Array | null;
}

const valueTypeKey = "pyralog.type";

/** `string`: the bytes are the UTF-8 of a string. `json`: they are JSON, such as a 64-bit integer. */
export type ValueType = "string" | "json";

const encoder = new TextEncoder();
export const valueTypeHeaders = {
  string: { key: valueTypeKey, value: encoder.encode("string") },
  json: { key: valueTypeKey, value: encoder.encode("json") },
} as const;

function typeOf({ key, value }: Header): ValueType | null {
  if (key !== valueTypeKey || value === null) return null;
  const type = value.length === valueTypeHeaders.json.value.length ? "json" : "string";
  const expected = valueTypeHeaders[type].value;
  if (value.length !== expected.length) return null;
  for (let i = 0; i < expected.length; i += 1) if (value[i] !== expected[i]) return null;
  return type;
}

export function isValueType(header: Header): boolean {
  return typeOf(header) !== null;
}

/** Null if the record has no such header, or one with a value of a later version. */
export function valueTypeOf(headers: readonly Header[]): ValueType | null {
  const header = headers.findLast(isValueType);
  return header === undefined ? null : typeOf(header);
}

export function withoutValueType<T extends Header>(headers: readonly T[]): readonly T[] {
  return headers.filter((each) => !isValueType(each));
}

/** The headers for UTF-8 text of no stated type, such as a typed line: it is JSON, or else a string. */
export function headersOfText(text: Uint8Array): readonly Header[] {
  return isJson(text) ? [] : [valueTypeHeaders.string];
}
