import { expect, test } from "bun:test";
import { readString } from "./text.ts";

test("text: invalid UTF-8 is replaced, unless the result could not be encoded again", () => {
  expect(readString(Uint8Array.of(0x63, 0xe9, 0, 0xff), 0, 4)).toBe("c\ufffd\0\ufffd");
  const invalid = new Uint8Array(10_923).fill(0xff);
  expect(readString(invalid, 0, 10_922)).toHaveLength(10_922);
  expect(() => readString(invalid, 0, 10_923)).toThrow();
});
