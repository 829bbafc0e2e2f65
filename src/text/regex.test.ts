import { expect, spyOn, test } from "bun:test";
import type * as Re2 from "re2js";
import { elementAt } from "../base/arrays.ts";
import { Random } from "../base/random.ts";
import { filterByRegex } from "./regex.ts";

function run(pattern: string, texts: readonly string[] = []) {
  const costs: number[] = [];
  const job = filterByRegex(pattern, texts);
  for (let step = job.next(); ; step = job.next()) {
    if (step.done) return { result: step.value, costs };
    costs.push(step.value);
  }
}

const errorOf = (pattern: string) => run(pattern).result;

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
  expect(run(pattern, [text]).result).toEqual(new Set(isMatch ? [text] : []));
});

test("regex: invalid, non-RE2 and expensive patterns are rejected with a reason", () => {
  for (const pattern of ["(", "(a)\\1", "(?=a)"])
    expect(errorOf(pattern)).toContain("error parsing");
  for (const pattern of [
    "a{1000}".repeat(6),
    "a{1000}".repeat(500),
    `(?i)${"[B-\\x{1e900}]".repeat(300)}`,
  ])
    expect(errorOf(pattern)).toContain("too complex");
  expect(errorOf("a".repeat(32_768))).toContain("longer than");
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
    expect(errorOf(pattern)).toContain("too complex");
    expect(spy).not.toHaveBeenCalled();
    errorOf("a");
    expect(spy).toHaveBeenCalled();
  },
);

const tables = Array.from({ length: 600 }, (_, i) => `warehouse_table_${i}`);
const topics = [
  "cdc.eu.warehouse_table_599",
  "cdc.EU.warehouse_table_0",
  "cdc.eu.warehouse_table_600",
];

test.each([
  [tables.map((table) => `(^cdc[.][a-z]+[.]${table})`).join("|"), 1],
  [`cdc\\.[a-z]+\\.(?:${tables.join("|")})?`, 1],
  [`x|(?i)${tables.map((table) => `cdc.eu.${table}`).join("|")}`, 2],
])("regex: a list of 600 tables is matched in bounded steps (case %#)", (pattern, count) => {
  const { result, costs } = run(pattern, topics);
  expect(result).toEqual(new Set(topics.slice(0, count)));
  expect(Math.max(...costs)).toBeLessThan(500_000);
  expect(errorOf(`${pattern}|a**`)).toContain("error parsing");
});

test("regex: splitting preserves the meaning of generated patterns", () => {
  const random = new Random([1, 2, 3, 4], 0);
  const pick = <T>(choices: readonly T[]): T => elementAt(choices, random.below(choices.length));
  const atoms = [
    "a",
    "b",
    "A",
    "[|(]",
    "[]|]",
    "[[:upper:]|]",
    "\\|",
    "\\Q|)\\E",
    "(?i)a",
    "(?-i)b",
  ];
  // Never matches, and makes any two alternatives that have it too long for one piece.
  const padding = "z".repeat(2100);
  const generate = (depth: number): string =>
    Array.from({ length: pick([1, 2, 3]) }, () => {
      if (depth === 0 || pick([true, false])) return pick([...atoms, "#", "#"]);
      const group = `${pick(["(", "(?:", "(?i:"])}${generate(depth - 1)})`;
      return pick(["", "a"]) + group + pick(["", "", "?", "b", "*", "(?s){2}"]);
    }).join("|");
  const letters = ["", "a", "b", "A", "B", "|"];
  const texts = letters.flatMap((a) => letters.flatMap((b) => letters.map((c) => a + b + c)));
  let splitCount = 0;
  for (let i = 0; i < 200; i += 1) {
    const pattern = generate(2);
    const { result } = run(pattern.replaceAll("#", padding), texts);
    if (typeof result === "string") continue;
    expect(result, pattern).toEqual(run(pattern, texts).result as Set<string>);
    if (pattern.split("#").length > 2) splitCount += 1;
  }
  expect(splitCount).toBeGreaterThan(10);
});

test("regex: a text without the pattern's literal prefix costs almost nothing", () => {
  const ids = Array.from({ length: 1000 }, (_, i) => `${"orders-sink".repeat(1000)}-${i}`);
  const { result, costs } = run("payments-sink-.*", [...ids, "payments-sink-1"]);
  expect(result).toEqual(new Set(["payments-sink-1"]));
  expect(costs.reduce((a, b) => a + b)).toBeLessThan(10_000);
});

test("regex: splitting cannot multiply the size of a pattern", () => {
  expect(errorOf("(a|b)".repeat(1000))).toContain("too complex");
});

test("regex: a list of tables costs little more per topic than its name's length", () => {
  const pattern = tables
    .slice(0, 100)
    .map((table) => `(^cdc[.][a-z]+[.]${table})`)
    .join("|");
  const names = Array.from({ length: 10_000 }, (_, i) => `cdc.eu.warehouse_table_${i}`);
  const { result, costs } = run(pattern, names);
  expect(result).toEqual(new Set(names.slice(0, 100)));
  expect(costs.reduce((a, b) => a + b)).toBeLessThan(4_000_000);
});

test("regex: a class with thousands of ranges gets no DFA tables, and is charged for that", () => {
  const ranges = Array.from({ length: 4000 }, (_, i) => String.fromCharCode(0x4e00 + 2 * i));
  const { RE2Set } = require("re2js") as typeof Re2;
  const set = new RE2Set(RE2Set.ANCHOR_BOTH);
  set.add("a");
  set.compile();
  using tables = spyOn(Object.getPrototypeOf(set.dfa), "allocTable");
  const text = "ab".repeat(120);
  const { result, costs } = run(`[ab${ranges.join("")}]*a.{9}`, [text, `${text}b`]);
  expect([result, tables.mock.calls.length]).toEqual([new Set([text]), 0]);
  expect(costs.at(-1)).toBeGreaterThan(10 * text.length);
  run("[ab]*a.{9}", [text]);
  expect(tables).toHaveBeenCalled();
});

test("regex: the longest ID does not fail an ordinary pattern", () => {
  const pattern =
    ".*(orders-service|payments-service|inventory-service|shipping-service)-[0-9a-f]{8}";
  const id = "eu-orders-service-0123abcd";
  const long = "orders-service-0123payments-".repeat(1170);
  const { result, costs } = run(pattern, [long, id, long + id]);
  expect(Array.from(result)).toEqual([id, long + id]);
  expect(Math.max(...costs)).toBeLessThan(100_000);
});

test.each([".*a.{1000}", "\\pL*a\\pL{60}"])("regex: a costly match ends early (%s)", (pattern) => {
  const random = new Random([1, 2, 3, 4], 0);
  const text = Array.from({ length: 32_767 }, () => "ab".charAt(random.below(2))).join("");
  const matching = "a".repeat(pattern.startsWith(".") ? 1001 : 61);
  const { result, costs } = run(pattern, [text, "b", matching]);
  expect(Array.from(result)).toEqual([text, matching]);
  expect(Math.max(...costs)).toBeLessThan(2_001_000);
});
