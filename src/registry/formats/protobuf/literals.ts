// The string and number literals of .proto files. A byte string has one character for each byte.

import { isUtf8 } from "node:buffer";

const namedEscapes = new Map(
  Object.entries({ a: "\x07", b: "\b", f: "\f", n: "\n", r: "\r", t: "\t", v: "\v" }),
);
const escapePattern =
  /\\([0-7]{1,3})|\\[xX]([\da-fA-F]{1,2})|((?:\\u[\da-fA-F]{4})+)|\\U([\da-fA-F]{8})|\\(.)/gs;

function toByteString(text: string): string {
  return Buffer.from(text).toString("latin1");
}

/** Returns null unless the bytes are UTF-8. */
export function decodeByteString(bytes: string): string | null {
  const buffer = Buffer.from(bytes, "latin1");
  return isUtf8(buffer) ? buffer.toString() : null;
}

/** Returns the byte string that the text between a literal's quotes stands for. */
export function unescapeString(text: string, reportInvalid: (escape: string) => void): string {
  return toByteString(text).replace(
    escapePattern,
    (escape, octal?: string, hex?: string, units?: string, point?: string, char?: string) => {
      if (octal !== undefined) return String.fromCharCode(Number.parseInt(octal, 8) % 256);
      if (hex !== undefined) return String.fromCharCode(Number.parseInt(hex, 16));
      if (units !== undefined) return toByteString(String(JSON.parse(`"${units}"`)));
      if (char === undefined) return toByteString(String.fromCodePoint(Number(`0x${point}`)));
      if (!namedEscapes.has(char) && !`\\'"?`.includes(char)) reportInvalid(escape);
      return namedEscapes.get(char) ?? char;
    },
  );
}

/** Escapes text, or a byte string, as protoc does. */
export function escapeString(text: string, isBytes = false): string {
  const named: Record<string, string> = { "\n": "n", "\r": "r", "\t": "t" };
  return text.replace(/[^ -~]|["'\\]/g, (char) => {
    const code = char.charCodeAt(0);
    if (code > (isBytes ? 0xff : 0x7f)) return char;
    return `\\${`"'\\`.includes(char) ? char : (named[char] ?? code.toString(8).padStart(3, "0"))}`;
  });
}

/** Returns null unless the text is a decimal, octal or hexadecimal integer. */
export function parseInteger(text: string): bigint | null {
  const [, sign, digits] = /^(-?)(0[0-7]{0,30}|[1-9]\d{0,30}|0x[\da-f]{1,30})$/i.exec(text) ?? [];
  if (digits === undefined) return null;
  return BigInt(digits.replace(/^0(?=\d)/, "0o")) * (sign === "-" ? -1n : 1n);
}

/** C's `%g`. */
function formatDigits(value: number, precision: number): string {
  const [mantissa = "", power = ""] = value.toExponential(precision - 1).split("e");
  const trim = (digits: string) => (digits.includes(".") ? digits.replace(/\.?0*$/, "") : digits);
  if (Number(power) >= -4 && Number(power) < precision) return trim(value.toPrecision(precision));
  return `${trim(mantissa)}e${power[0]}${power.slice(1).padStart(2, "0")}`;
}

/** Spells a float or double default as protoc does. Returns null unless the text is a number. */
export function formatFloat(text: string, isDouble: boolean): string | null {
  if (/^-?(inf|nan)$/i.test(text)) return text.toLowerCase().replace("-nan", "nan");
  const round = isDouble ? Number : Math.fround;
  const value = round(Number(parseInteger(text) || text));
  if (Number.isNaN(value)) return null;
  if (!Number.isFinite(value)) return value > 0 ? "inf" : "-inf";
  if (value === 0) return text.startsWith("-") ? "-0" : "0";
  const short = formatDigits(value, isDouble ? 15 : 6);
  return round(Number(short)) === value ? short : formatDigits(value, isDouble ? 17 : 9);
}
