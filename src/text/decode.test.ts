import { expect, test } from "bun:test";
import { decodeSecret, decodeText, EncodingError, toUtf8, Utf8Stream } from "./decode.ts";

const text = "zwölf 😀\r\n\r\nend";
const saved = {
  "UTF-8": Buffer.from(text),
  "UTF-8 with a mark": Buffer.from(`\ufeff${text}`),
  "UTF-16LE": Buffer.from(`\ufeff${text}`, "utf16le"),
  "UTF-16BE": Buffer.from(`\ufeff${text}`, "utf16le").swap16(),
};

function convert(bytes: Uint8Array, chunkBytes: number): string {
  const stream = new Utf8Stream("input");
  const parts = [];
  for (let at = 0; at < bytes.length; at += chunkBytes)
    parts.push(stream.convert(bytes.subarray(at, at + chunkBytes)));
  return Buffer.concat([...parts, stream.convert(null)]).toString();
}

test.each(Object.entries(saved))("text: a file reads the same in %s", (_, bytes) => {
  expect(decodeText(bytes, "file")).toBe("zwölf 😀\n\nend");
  expect(Buffer.from(toUtf8(bytes, "file")).toString().replaceAll("\r", "")).toBe(
    "zwölf 😀\n\nend",
  );
  for (let size = 1; size <= bytes.length; size += 1) expect(convert(bytes, size)).toBe(text);
});

test.each([
  ["Windows-1252", Buffer.from("données", "latin1")],
  ["UTF-16 without a mark", Buffer.from("secret", "utf16le")],
  ["UTF-32", Buffer.from("fffe000061000000", "hex")],
  ["truncated UTF-16", Buffer.from("fffe610062", "hex")],
])("text: a file in %s is rejected", (_, bytes) => {
  expect(() => decodeText(bytes, "node.toml")).toThrow(/^node\.toml is neither UTF-8 nor UTF-16/);
});

test("text: a stream keeps short input, and rejects a truncated character", () => {
  for (const short of ["", "a", "ab", "\n"]) expect(convert(Buffer.from(short), 1)).toBe(short);
  expect(() => convert(Buffer.from("fffe610062", "hex"), 2)).toThrow(EncodingError);
});

test("text: a secret has no white space around it", () => {
  expect(decodeSecret(Buffer.from("\ufeff two words \r\n\r\n"), "file")).toBe("two words");
});
