import { expect, test } from "bun:test";
import { compileRegex, type Regex } from "./regex.ts";

test.each([
  ["orders", "orders-eu", false],
  ["(?i)ORDERS-\\pL+", "orders-eu", true],
  ["t-[0-9a-f]{8}(-[0-9a-f]{4}){3}", "t-0123abcd-0000-1111-2222", true],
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
