// JavaScript's regular expressions cannot be interrupted, so no pattern of a schema may reach them.

import { expect, spyOn, test } from "bun:test";
import { checkPatternSyntax } from "../../../src/registry/formats/json_schema/patterns.ts";
import { run } from "./memory.ts";
import { source } from "./sources.ts";

const string = { type: "string" };
const compare = async (reader: object, writer: object) =>
  (await run("compare", source("JSON", reader), source("JSON", writer))).map(({ rule }) => rule);

test("registry: a pattern that RE2 lacks may or may not match, and never reaches RegExp", async () => {
  using engine = spyOn(globalThis, "RegExp");
  const patterned = { patternProperties: { "(?=chosen)b": string } };
  const withProperty = (a: object) => ({ ...patterned, properties: { a } });
  expect(await compare(withProperty(string), withProperty(string))).toEqual([]);
  expect(await compare(patterned, withProperty(string))).toEqual([]);
  for (const writer of [
    withProperty({ type: "number" }),
    { properties: { a: { type: "number" } } },
  ])
    expect(await compare(patterned, writer)).toContain("PATTERN_NOT_SUPPORTED");
  const closed = { ...patterned, additionalProperties: false };
  expect(await compare(closed, { ...closed, properties: { a: string } })).toContain(
    "PATTERN_NOT_SUPPORTED",
  );
  const matching = source("JSON", { pattern: "chosen", patternProperties: { chosen: string } });
  await run("encode", matching, ['{"a":1}', '"chosen"'], null);
  expect(engine.mock.calls.join()).not.toContain("chosen");
});

test("registry: the syntax check accepts valid patterns and rejects unbalanced ones", () => {
  for (const valid of ["", "(?i)a", "(?<=a)\\1", "[(|*]+", "[^]", "[]", "\\(?a|]", "(\\[)*"])
    checkPatternSyntax(valid);
  for (const invalid of ["(", ")(", "[a", "a\\", "*a", "a|?", "(+)"])
    expect(() => checkPatternSyntax(invalid)).toThrow("Invalid regular expression");
});
