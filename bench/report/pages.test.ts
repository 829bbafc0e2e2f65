import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { root } from "../../test/harness/tools/tools.ts";
import { median } from "../harness/stats.ts";
import { pagesOf } from "./pages.ts";
import {
  type Measurements,
  measurementsOf,
  mergeResults,
  readResults,
  type Result,
  resultsPath,
} from "./results.ts";
import { rowOf } from "./rows.ts";

/** Every figure has these samples. */
function measurements(ours: readonly number[], theirs: readonly number[]): Measurements {
  const samples = (_: string, __: string, side = "pyralog") => (side === "pyralog" ? ours : theirs);
  return {
    source: "",
    has: () => true,
    samples,
    median: (key, figure, side) => median(samples(key, figure, side)),
    isCold: (_, side) => side === "kafka",
    isStarved: (_, side) => side === "kafka",
    isDisturbed: () => false,
  };
}

test.each([
  ["records_per_s", [4, 6, 8], [2, 2, 3], ["6/s", "2/s † ‡", "3"]],
  ["mb_per_s", [1, 1, 9], [2, 2, 2], ["1 MB/s", "2 MB/s † ‡", "**≈0.5**"]],
  ["p99_us", [500, 600, 900], [250, 200, 100], ["0.6 ms", "0.2 ms † ‡", "**3**"]],
  // The median of the rounds' ratios is 1.5.
  ["rss_mb", [3, 1, 9], [2, 5, 4], ["3 MB", "4 MB † ‡", "≈0.75"]],
])("pages: a row of %s divides its columns and marks a loss", (figure, ours, theirs, cells) => {
  expect(rowOf(measurements(ours, theirs), "", "", figure).cells.slice(1)).toEqual(cells);
});

test("pages: the README gets its figures, and each target a verdict", () => {
  const pages = pagesOf(measurements([2e6], [4e6]));
  expect(pages["README.md"]).toContain("[2,000,000 JSON records per second]");
  expect<unknown>(pages["bench/targets.md"]?.match(/(?<=\| \*\*)\w+/g)).toEqual([
    ...["met", "missed", "missed", "missed", "met"],
    ...["missed", "met", "missed"],
    ...["met", "met", "missed"],
    ...["modeled", "missed"],
  ]);
});

test("pages: the README marks a figure as better only if every round was", () => {
  const readmeOf = (theirs: number[]) => pagesOf(measurements([2, 4, 6], theirs))["README.md"];
  expect(readmeOf([1, 1, 1])).toContain("| **4/s** | 1/s ‡ |");
  expect(readmeOf([1, 1, 3])).toContain("| 4/s | 1/s ‡ |");
});

test("pages: a target that only some loads reach names them", () => {
  const results = readResults(join(root, resultsPath));
  const median = (key: string, _: string, side?: string) => {
    if (key.includes("large-batches")) return 1e6;
    return key.includes("16k-shared") && side === "direct" ? 1e6 : 999_999;
  };
  expect(pagesOf({ ...measurementsOf(results), median })["bench/targets.md"]).toContain(
    "| **met** with eight 16 KiB batches per request under direct I/O and with 1 MB batches |",
  );
});

test("results: a repeated run adds its rounds, and only a run of other code replaces them", () => {
  const [first] = readResults(join(root, resultsPath));
  const runOf = (commit: string, at: string, ...rates: number[]) =>
    ({
      ...first,
      case: "c",
      workload: "w",
      nodes: 1,
      commit,
      at,
      sides: { pyralog: { rates } },
    }) as Result;
  const merge = (published: Result[], run: Result) =>
    mergeResults(published, [run], (a, b) => a[0] === b[0]);
  const ratesOf = (results: Result[]) => measurementsOf(results).samples("c/w/1", "rates");
  const twice = merge([runOf("a1", "1", 1, 2)], runOf("a2", "2", 9));
  expect(ratesOf(twice)).toEqual([1, 2, 9]);
  expect(ratesOf(merge(twice, runOf("a2", "2", 9)))).toEqual([1, 2, 9]);
  expect(ratesOf(merge(twice, runOf("b1", "3", 5)))).toEqual([5]);
});

test.each([
  [[2], "Start"],
  [[1], "Start §"],
  [[1, 3], "Start"],
])("pages: a row is marked unless one of its runs was quiet (%j of 3 rounds)", (quiet, label) => {
  const run = readResults(join(root, resultsPath)).find((each) => each.case === "startup");
  const runs = quiet.map((count) => ({ ...run, rounds: 3, quiet_rounds: count }) as Result);
  expect(rowOf(measurementsOf(runs), "Start", "startup/1", "startup_ms").cells[0]).toBe(label);
});

test("pages: the published figures are those of the saved results (bun run bench page)", () => {
  const pages = pagesOf(measurementsOf(readResults(join(root, resultsPath))));
  for (const [path, text] of Object.entries(pages))
    expect(readFileSync(join(root, path), "utf8"), path).toBe(text);
});
