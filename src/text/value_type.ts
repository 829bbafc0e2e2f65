// The reserved headers that keep the JSON type of a value whose bytes do not show it (ADR 346). Kafka's
// clients get the same bytes with or without them.
//
// Services copy a record's headers to the records that they derive from it. So the type is followed by a
// header with a fingerprint of its value, and does not apply to another value. A type without a
// fingerprint applies to any value.

import { isJson } from "./json_scanner.ts";

interface Header {
  readonly key: string;
  readonly value: Uint8Array | null;
}

const typeKey = "pyralog.type";
const fingerprintKey = "pyralog.type.for";

/** `string`: the bytes are the UTF-8 of a string. `json`: they are JSON, such as a 64-bit integer. */
export type ValueType = "string" | "json";

const encoder = new TextEncoder();
const typeNames = { string: encoder.encode("string"), json: encoder.encode("json") } as const;

export const fingerprintBytes = 6;
const digits = encoder.encode("0123456789abcdefghijklmnopqrstuv");
/** At each end of a value. Hashing all of it would slow the reads and writes of long strings. */
const sampleBytes = 32;

/** FNV-1a of the size and both ends of `bytes[start..end)`. It is stored, so it must never change. */
export function fingerprintOf(bytes: Uint8Array, start = 0, end = bytes.length): number {
  const headEnd = Math.min(end, start + sampleBytes);
  let hash = Math.imul(0x811c_9dc5 ^ (end - start), 0x0100_0193);
  for (let at = start; at < headEnd; at += 1)
    hash = Math.imul(hash ^ (bytes[at] ?? 0), 0x0100_0193);
  for (let at = Math.max(headEnd, end - sampleBytes); at < end; at += 1)
    hash = Math.imul(hash ^ (bytes[at] ?? 0), 0x0100_0193);
  return hash >>> 2;
}

/** The fingerprint is ASCII, because applications decode all header values as text. */
function digitOf(fingerprint: number, index: number): number {
  return digits[(fingerprint >>> (5 * index)) & 31] ?? 0;
}

export function putFingerprint(target: Uint8Array, at: number, fingerprint: number): void {
  for (let i = 0; i < fingerprintBytes; i += 1) target[at + i] = digitOf(fingerprint, i);
}

export function isFingerprintAt(source: Uint8Array, at: number, fingerprint: number): boolean {
  for (let i = 0; i < fingerprintBytes; i += 1)
    if (source[at + i] !== digitOf(fingerprint, i)) return false;
  return true;
}

/** The headers to add after all others. */
export function valueTypeHeaders(type: ValueType, value: Uint8Array): readonly Header[] {
  const fingerprint = new Uint8Array(fingerprintBytes);
  putFingerprint(fingerprint, 0, fingerprintOf(value));
  return [
    { key: typeKey, value: typeNames[type] },
    { key: fingerprintKey, value: fingerprint },
  ];
}

function typeOf({ key, value }: Header): ValueType | null {
  if (key !== typeKey || value === null) return null;
  const type = value.length === typeNames.json.length ? "json" : "string";
  const expected = typeNames[type];
  if (value.length !== expected.length) return null;
  for (let i = 0; i < expected.length; i += 1) if (value[i] !== expected[i]) return null;
  return type;
}

export function isValueType(header: Header): boolean {
  return header.key === fingerprintKey || typeOf(header) !== null;
}

/**
 * The type of the value `bytes[start..end)`. Null if the record has no such header, one of another value,
 * or one of a later version.
 */
export function valueTypeOf(
  headers: readonly Header[],
  bytes: Uint8Array | null,
  start = 0,
  end = bytes?.length ?? 0,
): ValueType | null {
  let fingerprint: Uint8Array | null = null;
  for (let i = headers.length - 1; i >= 0; i -= 1) {
    const header = headers[i];
    if (header?.key === fingerprintKey) fingerprint = header.value;
    const type = header === undefined ? null : typeOf(header);
    if (type === null) continue;
    if (fingerprint === null) return type;
    const isOwn =
      bytes !== null && isFingerprintAt(fingerprint, 0, fingerprintOf(bytes, start, end));
    return isOwn ? type : null;
  }
  return null;
}

export function withoutValueType<T extends Header>(headers: readonly T[]): readonly T[] {
  return headers.filter((each) => !isValueType(each));
}

/** The headers for UTF-8 text of no stated type, such as a typed line: it is JSON, or else a string. */
export function headersOfText(text: Uint8Array): readonly Header[] {
  return isJson(text) ? [] : valueTypeHeaders("string", text);
}
