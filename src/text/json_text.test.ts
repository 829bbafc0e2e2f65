import { expect, test } from "bun:test";
import fc from "fast-check";
import { JsonText, normalizeJson, stringifyJson } from "./json_text.ts";

const normalize = (json: string) => normalizeJson(Buffer.from(json)).text;

test("json text: a value is spelled as JSON.stringify spells it", () => {
  const odd = String.raw`{"b":1e2,"4294967295":-0,"4294967294":[ ],"01":"\ud800\/","2":{ },"b":"\ufeff"}`;
  expect(normalize(odd)).toBe(JSON.stringify(JSON.parse(odd)));
  fc.assert(
    fc.property(fc.jsonValue({ maxDepth: 5, stringUnit: "binary" }), (value) => {
      expect(normalize(JSON.stringify(value, null, 1))).toBe(JSON.stringify(value));
    }),
  );
});

test("json text: deep nesting does not multiply the bytes that are read", () => {
  const readsOf = (depth: number): number => {
    const json = Buffer.from(`${'{"a":['.repeat(depth)}"${"x".repeat(5000)}"${"]}".repeat(depth)}`);
    let count = 0;
    const counted = (bytes: Uint8Array): Uint8Array =>
      new Proxy(bytes, {
        get(_, key) {
          count += 1;
          if (key !== "subarray") return Reflect.get(bytes, key);
          return (start: number, end: number) =>
            end < 0 ? bytes.subarray(start, end) : counted(bytes.subarray(start, end));
        },
      });
    expect(normalizeJson(counted(json)).text).toBe(json.toString());
    return count;
  };
  expect(readsOf(15)).toBeLessThan(1.5 * readsOf(1));
});

test("json text: it is written in place", () => {
  const [a, b] = ['{"$&":1}', "[]"].map((text) => new JsonText(text));
  expect(stringifyJson({ a, list: [undefined, b] })).toBe('{"a":{"$&":1},"list":[null,[]]}');
  fc.assert(
    fc.property(fc.string({ unit: fc.constantFrom('"', "\\", "/") }), (text) => {
      expect(stringifyJson([text, b, text])).toBe(JSON.stringify([text, [], text]));
    }),
  );
});
