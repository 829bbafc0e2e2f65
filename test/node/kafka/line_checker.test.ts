// Checks that LineChecker detects each kind of violation.

import { afterAll, expect, test } from "bun:test";
import { removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { LineFile, LineChecker } from "./line_checker.ts";

const folder = scratchDir("lines");
const file = new LineFile(folder, 2000, 500);
afterAll(() => removeScratchDir(folder));

interface OutputLine {
  readonly partition: number;
  readonly offset: number;
  readonly text: string;
}

/** Correct consumer output for the file, spread over two partitions. */
function consumerOutput(): OutputLine[] {
  return Array.from({ length: file.count }, (_, index) => ({
    partition: index % 2,
    offset: 7 + Math.floor(index / 2),
    text: file.line(index).toString(),
  }));
}

function violations(lines: readonly OutputLine[], tail = ""): string[] {
  const checker = new LineChecker(file);
  const text = lines.map((line) => `${line.partition} ${line.offset} ${line.text}\n`).join("");
  const bytes = Buffer.from(text + tail);
  for (let start = 0; start < bytes.length; start += 7)
    checker.feed(0, bytes.subarray(start, start + 7));
  return checker.violations();
}

test("line checker: accepts a complete file in order", () => {
  expect(file.count).toBeGreaterThan(10);
  expect(violations(consumerOutput())).toEqual([]);
});

test("line checker: detects missing, duplicate and reordered lines", () => {
  const all = consumerOutput();
  expect(violations(all.slice(0, -1))).toEqual([`1 of ${file.count} lines are missing`]);
  const [first, second, third] = all;
  if (!first || !second || !third) throw new Error("the file is too short");
  const last = Math.max(...all.filter((line) => line.partition === 0).map((line) => line.offset));
  expect(violations([...all, { ...first, offset: last + 1 }])).toHaveLength(2);
  const swapped = [{ ...first, text: third.text }, second, { ...third, text: first.text }];
  expect(violations([...swapped, ...all.slice(3)]).length).toBeGreaterThan(0);
});

test("line checker: detects modified and truncated lines", () => {
  const all = consumerOutput();
  const changed = all.map((line, index) =>
    index === 4 ? { ...line, text: `${line.text}x` } : line,
  );
  expect(violations(changed)).toHaveLength(3); // An unknown line, an offset gap and a missing line.
  expect(violations(all, "1 99 5")).toEqual(["output ends within a line: 1 99 5"]);
});

test("line checker: detects an offset gap", () => {
  const all = consumerOutput();
  const gapped = all.map((line, index) =>
    index < 4 ? line : { ...line, offset: line.offset + 1 },
  );
  expect(violations(gapped)).toHaveLength(2); // once for each partition
});
