import { expect, test } from "bun:test";
import fc from "fast-check";
import { countJsonValues, JsonScanner } from "./json_scanner.ts";

const names = ["key", "value"];
const scan = (text: string) => new JsonScanner(names).reset(Buffer.from(text));
const decode = (bytes: Uint8Array) => Buffer.from(bytes).toString();

function depthOf(value: unknown): number {
  if (typeof value !== "object" || value === null) return 0;
  return 1 + Math.max(0, ...Object.values(value).map(depthOf));
}

test("json scanner: finds the same fields as JSON.parse (any spacing, escaped and duplicate names)", () => {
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
  fc.assert(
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

test("json scanner: measures the nesting depth of any value", () => {
  fc.assert(
    fc.property(fc.json(), (text) => {
      expect(scan(text).measureDepth()).toBe(depthOf(JSON.parse(text)));
    }),
  );
});

test("json scanner: returns array elements in order", () => {
  const elements = scan(' [ 1 , "a,]" , {"b":[2]} ,[] ] ').readElements();
  expect(elements.map(decode)).toEqual(["1", '"a,]"', '{"b":[2]}', "[]"]);
});

test("json scanner: terminates without throwing on malformed input", () => {
  fc.assert(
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
