// Classification of `zig build --fuzz` results, using samples of its real output.

import { expect, test } from "bun:test";
import { failuresOf } from "./zig.ts";

const report = "======= FUZZING REPORT =======\nStep: run test\nRuns: 0 -> 500576\n";
const bug =
  "failed with error.Planted\n" +
  "error: test 'lz4_fuzz.test.lz4: fuzz of the reader' exited with code 1; input saved to '.zig-cache/f/crash'\n";

test("fuzz: a Zig fuzz run without findings passes", () => {
  expect(failuresOf({ exitCode: 0, output: report, crashed: false })).toEqual([]);
});

test("fuzz: a Zig fuzz failure is detected although the build exits with 0", () => {
  expect(failuresOf({ exitCode: 0, output: bug + report, crashed: true })).toHaveLength(2);
  expect(failuresOf({ exitCode: 0, output: report, crashed: true })).toHaveLength(1);
  expect(failuresOf({ exitCode: 0, output: bug + report, crashed: false })).toHaveLength(1);
});

test("fuzz: a Zig fuzz run that did not start fails", () => {
  expect(failuresOf({ exitCode: 0, output: "", crashed: false })).toHaveLength(1);
  expect(failuresOf({ exitCode: 1, output: report, crashed: false })).toHaveLength(1);
});
