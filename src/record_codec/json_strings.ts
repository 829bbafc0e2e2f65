// Decodes JSON strings and base64 into a buffer, without building a JavaScript string.

import type { ByteWriter } from "./byte_writer.ts";

const backslash = 0x5c;
const lowerU = 0x75;
const padding = 0x3d;

/** By the character after a backslash. */
const unescaped = Uint8Array.from({ length: 128 }, (_, code) => {
  const index = "bfnrt".indexOf(String.fromCharCode(code));
  return index < 0 ? code : "\b\f\n\r\t".charCodeAt(index);
});
const alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
/** -1 for a byte that is not in the alphabet. */
const sextets = Int8Array.from({ length: 256 }, (_, code) =>
  alphabet.indexOf(String.fromCharCode(code)),
);

/**
 * Writes the UTF-8 of the content of a valid JSON string, which is never longer than its source.
 * Returns false at a lone surrogate, which UTF-8 cannot encode.
 */
export function unescapeInto(
  out: ByteWriter,
  json: Uint8Array,
  start: number,
  end: number,
): boolean {
  const bytes = out.reserve(end - start);
  let to = out.position;
  for (let at = start; at < end; at += 1) {
    let byte = json[at] ?? 0;
    if (byte === backslash) {
      at += 1;
      byte = unescaped[json[at] ?? 0] ?? 0;
      if (byte === lowerU) {
        const code = codePointAt(json, at - 1);
        if (code < 0) return false;
        at += code > 0xffff ? 10 : 4;
        to = writeUtf8(bytes, to, code);
        continue;
      }
    }
    bytes[to] = byte;
    to += 1;
  }
  out.position = to;
  return true;
}

/** Decodes the `\uXXXX` at `at`, with the one after it if they are a pair. -1 for a lone surrogate. */
function codePointAt(json: Uint8Array, at: number): number {
  const unit = hexAt(json, at + 2);
  if (unit < 0xd800 || unit > 0xdfff) return unit;
  const isPair = unit < 0xdc00 && json[at + 6] === backslash && json[at + 7] === lowerU;
  const low = isPair ? hexAt(json, at + 8) - 0xdc00 : -1;
  return low >= 0 && low < 0x400 ? 0x10000 + ((unit - 0xd800) << 10) + low : -1;
}

function hexAt(json: Uint8Array, start: number): number {
  let value = 0;
  for (let at = start; at < start + 4; at += 1) {
    const digit = json[at] ?? 0;
    value = value * 16 + (digit & 0xf) + (digit > 0x39 ? 9 : 0);
  }
  return value;
}

/** Returns the position after the character. Source: RFC 3629, 3. */
function writeUtf8(bytes: Uint8Array, at: number, code: number): number {
  const tail = code < 0x80 ? 0 : code < 0x800 ? 1 : code < 0x10000 ? 2 : 3;
  bytes[at] = tail === 0 ? code : (0xff80 >> tail) | (code >> (6 * tail));
  for (let i = 1; i <= tail; i += 1) bytes[at + i] = 0x80 | ((code >> (6 * (tail - i))) & 0x3f);
  return at + tail + 1;
}

/**
 * Replaces the base64 between `start` and the writer's position with its bytes. Padding is optional.
 * Returns false if the text has any other character. Source: RFC 4648, 4.
 */
export function decodeBase64InPlace(out: ByteWriter, start: number): boolean {
  const { bytes } = out;
  let end = out.position;
  while (end > Math.max(start, out.position - 2) && bytes[end - 1] === padding) end -= 1;
  const size = Math.floor(((end - start) * 3) / 4);
  // The last group is completed with zeros, so that one loop decodes everything.
  out.reserve(3).fill(0x41, end, end + 3);
  const text = out.bytes;
  let all = 0;
  for (let at = start, to = start; at < end; at += 4, to += 3) {
    const group =
      (sextetAt(text, at) << 18) |
      (sextetAt(text, at + 1) << 12) |
      (sextetAt(text, at + 2) << 6) |
      sextetAt(text, at + 3);
    all |= group;
    text[to] = group >> 16;
    text[to + 1] = group >> 8;
    text[to + 2] = group;
  }
  out.position = start + size;
  return all >= 0;
}

function sextetAt(text: Uint8Array, at: number): number {
  return sextets[text[at] ?? 0] ?? -1;
}
