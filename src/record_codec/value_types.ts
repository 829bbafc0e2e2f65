// What the parser and the writer of JSON share about the headers of text/value_type.ts.

import { noBytes } from "../base/arrays.ts";
import { type ValueType, valueTypeHeaders } from "../text/value_type.ts";
import { encodeHeaders } from "../wire/packed_headers.ts";

export const valueTypeHeaderCount = 2;

/** The headers of each type as they are in a record. They end with a fingerprint, which is to be replaced. */
export const encodedValueTypes: Readonly<Record<ValueType, Uint8Array>> = {
  string: Buffer.concat(encodeHeaders(valueTypeHeaders("string", noBytes))),
  json: Buffer.concat(encodeHeaders(valueTypeHeaders("json", noBytes))),
};

export function isNumberStart(byte: number | undefined): boolean {
  return byte !== undefined && (byte === 0x2d || (byte >= 0x30 && byte <= 0x39));
}

/** Most JSON parsers read a number into a double, which preserves this many decimal digits. */
const doubleDigits = 15;

/** Whether parsing the number lost no precision. True for `1.10`, false for `9007199254740993`. */
export function isExact(text: string): boolean {
  const value = Number(text);
  if (JSON.stringify(value) === text) return true;
  const [mantissa = ""] = text.trim().split(/e/i);
  const digits = mantissa.replace(/[-.]/g, "").replace(/^0+/, "").length;
  const isInRange = Number.isFinite(value) && (value !== 0 || digits === 0);
  return digits <= doubleDigits && isInRange;
}
