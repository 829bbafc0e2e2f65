import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { jsonDepthMax } from "../limits/limits.ts";
import { countJsonValues, isJson, JsonScanner } from "./json_scanner.ts";

const names = ["key", "value"];
const scan = (text: string) => new JsonScanner(names).reset(Buffer.from(text));
const decode = (bytes: Uint8Array) => Buffer.from(bytes).toString();

function depthOf(value: unknown): number {
  if (typeof value !== "object" || value === null) return 0;
  return 1 + Math.max(0, ...Object.values(value).map(depthOf));
}

test("json scanner: finds the same fields as JSON.parse (any spacing, escaped and duplicate names)", async () => {
  const name = fc.oneof(
    fc.constantFrom(
      '"key"',
      '"value"',
      '"keys"',
      '"\\u006Bey"',
      '"v\\u0061lue"',
      '"v\\\\u0061lue"',
    ),
    fc.string().map((text) => JSON.stringify(text)),
  );
  await fc.assert(
    fc.property(
      fc.array(fc.tuple(name, fc.jsonValue())),
      fc.constantFrom("", " ", "\n\t"),
      (entries, space) => {
        const fields = entries.map(([key, value]) =>
          ["", key, ":", JSON.stringify(value, null, space), ""].join(space),
        );
        const text = "{" + fields.join(",") + "}";
        const found = scan(text).readFields();
        expect(found).not.toBeNull();
        for (const [i, key] of names.entries())
          expect(found?.[i] && JSON.parse(decode(found[i]))).toEqual(JSON.parse(text)[key]);
      },
    ),
    { numRuns: 1000 },
  );
});

test("json scanner: measures the nesting depth of any value", async () => {
  await fc.assert(
    fc.property(fc.json(), (text) => {
      expect(scan(text).measureDepth()).toBe(depthOf(JSON.parse(text)));
    }),
  );
});

test("json scanner: returns array elements in order", () => {
  const elements = scan(' [ 1 , "a,]" , {"b":[2]} ,[] ] ').readElements();
  expect(elements.map(decode)).toEqual(["1", '"a,]"', '{"b":[2]}', "[]"]);
});

test("json scanner: terminates without throwing on malformed input", async () => {
  await fc.assert(
    fc.property(
      fc.string({ unit: fc.constantFrom(...'{}[]",:\\ uk1é'.split("")), maxLength: 60 }),
      (text) => {
        scan("{" + text).readFields();
        scan("[" + text).readElements();
        scan(text).measureDepth();
      },
    ),
    { numRuns: 1000 },
  );
});

test("json scanner: values are counted without parsing", () => {
  const texts = ["1", "[ ]", "[[], {}]", '{"a": [1, 2], "b,[": "\\",{"}', "[1,2,3,4,5,6,7,8,9]"];
  expect(texts.map((text) => countJsonValues(Buffer.from(text), 6))).toEqual([1, 1, 3, 5, 7]);
});

test("json scanner: isJson accepts the same texts as JSON.parse", async () => {
  const tokens = [
    ...'{}[]",:\\/ \t\n\r\f\0\x1f\x7f\ufeff-+.019eEuaFgbé'.split(""),
    ...["true", "false", "null", "nul", '"a"', '"a":', "\\u00e9", "\\ud800", "\\u12", "1.5"],
  ];
  const noise = (maxLength: number) => fc.string({ unit: fc.constantFrom(...tokens), maxLength });
  const mutated = fc
    .tuple(fc.json({ maxDepth: 3 }), fc.nat(), fc.nat(2), noise(2))
    .map(([text, position, removed, inserted]) => {
      const at = position % (text.length + 1);
      return text.slice(0, at) + inserted + text.slice(at + removed);
    });
  const number = fc.string({ unit: fc.constantFrom(..."-+.01eE".split("")), maxLength: 6 });
  const string = noise(4).map((text) => `"${text}"`);
  await fc.assert(
    fc.property(fc.oneof(mutated, noise(6), number, string), (text) => {
      let isValid = true;
      try {
        JSON.parse(text);
      } catch {
        isValid = false;
      }
      return isJson(Buffer.from(text)) === isValid;
    }),
    { numRuns: 10_000 },
  );
});

test("json scanner: isJson rejects deep nesting", () => {
  const nested = (depth: number) => Buffer.from("[".repeat(depth) + "]".repeat(depth));
  expect(isJson(nested(jsonDepthMax))).toBe(true);
  expect(isJson(nested(jsonDepthMax + 1))).toBe(false);
});
