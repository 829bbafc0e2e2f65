import { expect, test } from "bun:test";
import type { RunResult } from "../../release/build/progress.ts";
import { commandCounts, junitCounts, zigCounts } from "./counts.ts";

function exited(exitCode: number, text = ""): RunResult {
  return { exitCode, signal: null, text, timedOut: false, cpuMs: 0 };
}

test("runner: an abnormal exit is a failure even if every test passed", () => {
  const report = '<testsuites tests="12" failures="0" skipped="0"/>';
  expect(junitCounts(report, exited(1))).toEqual({
    passed: 12,
    failed: 1,
    note: "exited with code 1",
  });
  const timedOut = { exitCode: null, signal: "SIGKILL", text: "", timedOut: true, cpuMs: 0 };
  expect(junitCounts(report, timedOut)).toEqual({ passed: 12, failed: 1, note: "timed out" });
});

test("runner: Zig counts come from the build summary and exclude skipped tests", () => {
  const passed = "Build Summary: 3/3 steps succeeded; 12/13 tests passed (1 skipped)\n";
  expect(zigCounts(exited(0, passed))).toEqual({ passed: 12, failed: 0 });
  const failed =
    "Build Summary: 1/3 steps succeeded (1 failed); 2/4 tests passed (1 skipped, 1 failed)";
  expect(zigCounts(exited(1, failed))).toEqual({ passed: 2, failed: 1 });
});

test("runner: a Zig leak, compile error or cached run is a failure", () => {
  const leak = "Build Summary: 1/3 steps succeeded (1 failed); 4/4 tests passed\n";
  expect(zigCounts(exited(1, leak)).failed).toBe(1);
  expect(zigCounts(exited(1, "Build Summary: 0/3 steps succeeded\n")).failed).toBe(1);
  expect(zigCounts(exited(0)).failed).toBe(1);
});

test("runner: a command counts as one test", () => {
  expect(commandCounts(exited(0))).toEqual({ passed: 1, failed: 0 });
  expect(commandCounts(exited(2))).toEqual({ passed: 0, failed: 1, note: "exited with code 2" });
});
