import { expect, test } from "bun:test";
import { loadAllowList, loadEntries, readReport, removedFromAllowList } from "./suite.ts";

const allowed = loadAllowList();
const entries = loadEntries();

test("librdkafka: the allow-list names entries of the table and only grows", () => {
  const names = new Set(entries.map((entry) => entry.name));
  expect([...allowed].filter((name) => !names.has(name))).toEqual([]);
  expect(removedFromAllowList()).toEqual([]);
});

test("librdkafka: only the state in the report counts", () => {
  const [first, second, third, fourth] = entries;
  if (!first || !second || !third || !fourth) throw new Error("the table has fewer than 4 entries");
  const line = (name: string, state: string): string =>
    `"${name}": {"name": "${name}", "state": "${state}", "duration": 1.500, "report": [ ] }`;
  const report = [
    line(first.name, "PASSED"),
    line(second.name, "FAILED"),
    line(third.name, "SKIPPED"),
  ].join(", ");
  const states = readReport(report, [first, second, third, fourth]).map(({ state }) => state);
  expect(states).toEqual(["PASSED", "FAILED", "SKIPPED", "MISSING"]);
});

test("librdkafka: comments in the allow-list are ignored", () => {
  expect([...loadAllowList("# all\n0001_a # first\n\n0002_b\n")]).toEqual(["0001_a", "0002_b"]);
});
