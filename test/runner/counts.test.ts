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

test("runner: Zig counts come from the summary and exclude skipped tests", () => {
  expect(zigCounts(exited(0, "All 13 tests passed.\n"))).toEqual({ passed: 13, failed: 0 });
  const failed = "2 passed; 1 skipped; 1 failed.\n";
  expect(zigCounts(exited(1, failed))).toEqual({ passed: 2, failed: 1 });
});

test("runner: a Zig leak, compile error or missing summary is a failure", () => {
  expect(zigCounts(exited(1, "All 4 tests passed.\n1 tests leaked memory.\n")).failed).toBe(1);
  expect(zigCounts(exited(1, "error: expected expression\n")).failed).toBe(1);
  expect(zigCounts(exited(0)).failed).toBe(1);
});

test("runner: a command counts as one test", () => {
  expect(commandCounts(exited(0))).toEqual({ passed: 1, failed: 0 });
  expect(commandCounts(exited(2))).toEqual({ passed: 0, failed: 1, note: "exited with code 2" });
});
