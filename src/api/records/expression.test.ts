import { expect, test } from "bun:test";
import { storedJsonValuesMax } from "../../limits/limits.ts";
import { compileExpression, grownLengthMax } from "./expression.ts";

function matches(text: string, value = '{"id":9007199254740993,"total":10.5,"n":2.0,"l":[1,2]}') {
  const headers = [{ key: "h", value: Buffer.from("x") }];
  const record = { offset: 0, timestamp: 0, key: Buffer.from("k"), value: Buffer.from(value) };
  return compileExpression(text)(0, { ...record, headers }, () => null);
}

test("search: expressions compare 64-bit integers exactly, and mix them with decimals", () => {
  expect(matches("value.id == 9007199254740992")).toBe(false);
  for (const text of [
    "value.id == 9007199254740993",
    'value.total > 10 && value.n == 2 && headers.h == "x" && key.startsWith("k")',
    '!has(value.x) && offset == 0 && time < timestamp("2020-01-01T00:00:00Z")',
    'value.l.exists(a, value.l.all(b, b <= a && key.matches("^k")))',
  ])
    expect(matches(text), text).toBe(true);
  expect(matches("value.a[0] % 2 == 1 && value.b * 2.0 == 3.0", '{"a":[7],"b":1.5}')).toBe(true);
  expect(matches("value.a * 1.5 == 3.0", '{"a":2.0}')).toBe(true);
  for (const text of ["value.constructor == 1", "fetch('/')", "value.id ==", "value.id", "1"])
    expect(() => matches(text), text).toThrow();
});

test("search: an expression that can multiply a text fails on a large record", () => {
  const value = "x".repeat(grownLengthMax / 4);
  expect(matches('value.upperAscii().startsWith("X")', value)).toBe(true);
  expect(() => matches('(value + value).upperAscii() == ""', value)).toThrow("too large");
  expect(matches('(key + key).upperAscii() == "KK"', value)).toBe(true);
});

test("search: matches() uses RE2, in which no pattern backtracks", () => {
  expect(matches('value.matches("(a+)+b|c$")', `${"a".repeat(5000)}c`)).toBe(true);
  expect(() => matches('value.matches("(?=a)")')).toThrow("the pattern is invalid");
  expect(() => matches("key.matches(key)")).toThrow("string literal");
});

test.each([
  "cel.bind(a, key + key, cel.bind(b, a + a, cel.bind(c, b + b, c + c))) == ''",
  "{'a': [bytes(bytes(bytes(bytes(key).hex()).hex()).hex()).base64()]} == {}",
  "key.split('').join(key) == ''",
  "bytes(key).json() == {}",
  "duration(key) > duration('1s')",
  `duration('${"1".repeat(40)}s') > duration('1s')`,
  "value.l.all(a, value.l.all(b, value.l.all(c, true)))",
])("search: %s is rejected, because it can grow too fast", (text) => {
  expect(() => compileExpression(text)).toThrow(/more than|not supported|short literal/);
});

test("search: a record's headers are a map", () => {
  const headers = Array.from({ length: 1000 }, (_, i) => ({
    key: `h${i}`,
    value: Buffer.from(`${i}`),
  }));
  const record = { offset: 0, timestamp: 0, key: null, value: null, headers };
  for (const text of [
    'headers.h999 == "999" && headers["h0"] == "0" && size(headers) == 1000',
    '"h999" in headers && has(headers.h998) && !has(headers.constructor)',
    'headers.exists(name, name == "h999") && headers == headers',
  ])
    expect(
      compileExpression(text)(0, record, () => null),
      text,
    ).toBe(true);
});

test("search: the standard functions work", () => {
  for (const text of [
    '"abcb".contains("bc") && !key.contains("x") && "abcb".indexOf("b") == 1',
    '"abcb".indexOf("b", 2) == 3 && "abcb".lastIndexOf("b") == 3 && "abcb".lastIndexOf("b", 2) == 1',
    '"a,b,c".split(",") == ["a", "b", "c"] && "a,b,c".split(",", 2)[1] == "b,c"',
    'value.l.map(a, string(a)).filter(a, a.contains("1")).exists_one(a, int(a) == 1)',
    'cel.bind(a, " K ".trim().lowerAscii(), a.endsWith(key) && size(a) == 1)',
    'time.getFullYear() == 1970 && duration("5m").getMinutes() == 5 && bytes(key).hex() == "6b"',
  ])
    expect(matches(text), text).toBe(true);
});

test.each([
  "contains(value.b)",
  "indexOf(value.b)",
  "indexOf(value.b, 0)",
  "lastIndexOf(value.b)",
  "lastIndexOf(value.b, 0)",
  "split(value.b)",
  "split(value.b, 2)",
])("search: %s bounds the product of the lengths", (call) => {
  const run = (chars: number) =>
    matches(
      `dyn(value.a.${call}) != null`,
      JSON.stringify({ a: "a".repeat(100_000), b: "b".repeat(chars) }),
    );
  expect(run(10_000)).toBe(true);
  expect(() => run(10_001)).toThrow("too long");
});

test("search: split() bounds the number of parts", () => {
  const text = "a".repeat(storedJsonValuesMax + 1);
  expect(matches('value.split(",").size() == 1', text)).toBe(true);
  expect(() => matches('value.split("").size() > 0', text)).toThrow("parts");
});
