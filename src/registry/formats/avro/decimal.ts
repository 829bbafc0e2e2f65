// Converts between JSON numbers and Avro's logical types `decimal` and `big-decimal`, without rounding
// (ADR 76). Both store an unscaled integer in big-endian two's complement.
// Source: "Logical Types" in the Avro 1.12 specification.

import { BinaryReader, BinaryWriter } from "@bufbuild/protobuf/wire";
import type { AvroType } from "./schema.ts";

/** Bounds the work for one value. PostgreSQL's largest precision is the same. */
const digitsMax = 1000;
const bitsPerDigit = Math.log2(10);
const bytesMax = Math.ceil((digitsMax * bitsPerDigit + 1) / 8);
const scaleMax = 2 ** 31 - 1;

export interface DecimalType {
  readonly precision: number;
  /** Null for `big-decimal`, whose values each have their own. */
  readonly scale: number | null;
  /** Null unless the underlying type is `fixed`. */
  readonly size: number | null;
}

/** Returns null for any other type. The specification says to ignore an invalid logical type. */
export function decimalOf(type: AvroType): DecimalType | null {
  if (type.typeName !== "bytes" && type.typeName !== "fixed") return null;
  const { logicalType, precision, scale = 0n } = type.properties;
  const size = type.typeName === "fixed" ? type.size : null;
  if (logicalType === "big-decimal" && size === null)
    return { precision: digitsMax, scale: null, size };
  if (logicalType !== "decimal" || typeof precision !== "bigint" || typeof scale !== "bigint")
    return null;
  const fits = size === null || Number(precision) * bitsPerDigit <= 8 * size - 1;
  if (!fits || precision < 1n || precision > scaleMax || scale < 0n || scale > precision)
    return null;
  return { precision: Number(precision), scale: Number(scale), size };
}

/** Returns a JSON number with all digits of its scale. Like Java, it does not check the precision. */
export function formatDecimal(type: DecimalType, bytes: Uint8Array): string {
  if (type.scale !== null) return format(bytes, type.scale);
  const input = new BinaryReader(bytes);
  const size = input.sint32();
  if (size < 0) throw new Error("a decimal has a negative length");
  const unscaled = bytes.subarray(input.pos, input.pos + size);
  input.pos += size;
  return format(unscaled, input.sint32());
}

function format(bytes: Uint8Array, scale: number): string {
  if (bytes.length === 0) throw new Error("a decimal has no bytes");
  if (bytes.length > bytesMax) throw new Error(`a decimal has more than ${digitsMax} digits`);
  const hex = Buffer.from(bytes).toString("hex");
  const unscaled = BigInt.asIntN(8 * bytes.length, BigInt(`0x${hex}`));
  if (scale === 0) return `${unscaled}`;
  if (scale < 0 || scale > digitsMax) return `${unscaled}e${-scale}`;
  const digits = `${unscaled < 0n ? -unscaled : unscaled}`.padStart(scale + 1, "0");
  return `${unscaled < 0n ? "-" : ""}${digits.slice(0, -scale)}.${digits.slice(-scale)}`;
}

/**
 * `text` is a JSON number. Returns the value of the underlying type, or else why the number does not
 * fit, as the end of a sentence.
 */
export function encodeDecimal(type: DecimalType, text: string): Uint8Array | string {
  const [mantissa = "", exponent = "0"] = text.split(/e/i);
  const [whole = "", fraction = ""] = mantissa.split(".");
  const digits = (whole + fraction).replace(/^-?0*/, "");
  const ownScale = fraction.length - Number(exponent);
  const scale = type.scale ?? ownScale;
  if (Math.abs(scale) > scaleMax) return "has an exponent that is out of range";
  // The unscaled integer has this many digits.
  const count = digits === "" ? 0 : digits.length + scale - ownScale;
  const precision = Math.min(type.precision, digitsMax);
  if (count > precision || (type.size ?? 0) > bytesMax)
    return `does not fit in ${precision} digits, of which ${scale} follow the decimal point`;
  if (/[1-9]/.test(digits.slice(Math.max(0, count))))
    return `has more than ${scale} digits after the decimal point; round it first`;
  const magnitude = BigInt(digits.slice(0, count).padEnd(count, "0"));
  const bytes = twosComplementOf(text.startsWith("-") ? -magnitude : magnitude, type.size);
  if (type.scale !== null) return bytes;
  return new BinaryWriter().sint32(bytes.length).raw(bytes).sint32(scale).finish();
}

/** Without a `size`, it uses as few bytes as possible, as Java does. */
function twosComplementOf(value: bigint, size: number | null): Uint8Array {
  const bits = (value < 0n ? -value - 1n : value).toString(2).length + 1;
  const length = size ?? Math.ceil(bits / 8);
  const hex = BigInt.asUintN(8 * length, value).toString(16);
  return Buffer.from(hex.padStart(2 * length, "0"), "hex");
}
