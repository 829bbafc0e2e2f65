// Classification of `zig build --fuzz` results, using samples of its real output.

import { expect, test } from "bun:test";
import { complaints } from "./zig.ts";

const report = "======= FUZZING REPORT =======\nStep: run test\nRuns: 0 -> 500576\n";
const bug =
  "failed with error.Planted\n" +
  "error: test 'lz4_fuzz.test.lz4: fuzz of the reader' exited with code 1; input saved to '.zig-cache/f/crash'\n";

test("fuzz: a Zig fuzz run without findings passes", () => {
  expect(complaints({ exitCode: 0, said: report, crashed: false })).toEqual([]);
});

test("fuzz: a Zig fuzz failure is detected although the build exits with 0", () => {
  expect(complaints({ exitCode: 0, said: bug + report, crashed: true })).toHaveLength(2);
  expect(complaints({ exitCode: 0, said: report, crashed: true })).toHaveLength(1);
  expect(complaints({ exitCode: 0, said: bug + report, crashed: false })).toHaveLength(1);
});

test("fuzz: a Zig fuzz run that did not start fails", () => {
  expect(complaints({ exitCode: 0, said: "", crashed: false })).toHaveLength(1);
  expect(complaints({ exitCode: 1, said: report, crashed: false })).toHaveLength(1);
});
