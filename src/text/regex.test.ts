import { expect, spyOn, test } from "bun:test";
import type * as Re2 from "re2js";
import { compileRegex, type Regex } from "./regex.ts";

test.each([
  ["orders", "orders-eu", false],
  ["(?i)ORDERS-\\pL+", "orders-eu", true],
  ["t-[0-9a-f]{8}(-[0-9a-f]{4}){3}", "t-0123abcd-0000-1111-2222", true],
  ["eu", "orders-eu", false],
  ["a|ab", "ab", true],
  ["^a.*?$", "abc", true],
  ["^a|^ab", "ab", true],
  ["^orders\\b", "orders-eu", false],
  ["\\pL{1,249}", "orders", true],
  [`${"x".repeat(300)}|\\d{1,100}-\\d{1,100}`, "1-2", true],
  // A backtracking engine does not finish this one.
  ["(a+)+b", "a".repeat(249), false],
])("regex: %s must match the whole text", (pattern, text, isMatch) => {
  expect((compileRegex(pattern) as Regex).matches(text)).toBe(isMatch);
});

test("regex: invalid, non-RE2 and expensive patterns are rejected with a reason", () => {
  for (const pattern of ["(", "(a)\\1", "(?=a)"])
    expect(compileRegex(pattern)).toContain("error parsing");
  for (const pattern of [
    "a{1000}".repeat(6),
    "a{1000}".repeat(500),
    `(?i)${"[B-\\x{1e900}]".repeat(300)}`,
  ])
    expect(compileRegex(pattern)).toContain("too complex");
  expect(compileRegex("a".repeat(4097))).toContain("longer than");
});

test.each([
  ["add", "a{0,1000}".repeat(22)],
  ["add", `(?i)${"[B-\\x{1e900}]".repeat(3)}`],
  ["add", `(?i)${"\\W".repeat(200)}`],
  ["add", `${".".repeat(900)}b|${".".repeat(900)}c`],
  ["compile", "\\pL{990}"],
  ["compile", `(${"a?".repeat(90)}){1000}`],
  ["compile", `((${"a".repeat(4000)}){10}){10}`],
] as const)(
  "regex: a hostile pattern is rejected before its expensive step (%s, case %#)",
  (step, pattern) => {
    using spy = spyOn((require("re2js") as typeof Re2).RE2Set.prototype, step);
    expect(compileRegex(pattern)).toContain("too complex");
    expect(spy).not.toHaveBeenCalled();
    compileRegex("a");
    expect(spy).toHaveBeenCalled();
  },
);
