// Runs real test files through the runner.

import { afterAll, expect, spyOn, test } from "bun:test";
import { writeFileSync } from "node:fs";
import { join, relative } from "node:path";
import { removeScratchDir, scratchDir } from "../harness/process/child.ts";
import type { Tier } from "../harness/tier.ts";
import { root } from "../harness/tools/tools.ts";
import { runAndReport, runJob } from "./runner.ts";

const folder = scratchDir("runner");
afterAll(() => removeScratchDir(folder));

function runFile(source: string, tier: Tier = "plain", isLinux = true) {
  const path = join(folder, "sample.test.ts");
  const header = `import { test } from "bun:test";
    import { needRoot } from "${root}/test/harness/tier.ts";
    import { needTool } from "${root}/test/harness/tools/tools.ts";`;
  writeFileSync(path, header + source);
  const suite = { kind: "files", tier: "plain", name: "a", description: "", patterns: [] } as const;
  const job = { suite, tier, target: "a", files: [relative(root, path)] };
  return runJob(
    job,
    { bun: process.execPath, zig: "" },
    { lane: 0, lanes: 1, plainPath: folder, isLinux },
  );
}

test("runner: counts come from the report, not from what a test prints", async () => {
  const source = 'test("a", () => console.log(" 99 pass")); test("b", () => { throw 1; });';
  expect(await runFile(source)).toMatchObject({ passed: 1, failed: 1 });
});

test.each([
  ["crashes", 'test("a", () => { process.kill(process.pid, "SIGKILL"); });'],
  ["exits with code 0 inside a test", 'test("a", () => process.exit(0));'],
  ["throws while loading", 'throw new Error("a");'],
  ["has no tests", ""],
])("runner: a file that %s fails", async (_, source) => {
  expect(await runFile(source)).toMatchObject({ passed: 0, failed: 1 });
});

test("runner: a run in which no test starts fails", async () => {
  using error = spyOn(console, "error").mockReturnValue();
  using log = spyOn(console, "log").mockReturnValue();
  expect(await runAndReport(() => [], 1)).toBe(1);
  expect(error.mock.calls.join()).toContain("no test ran");
  expect(log).toHaveBeenLastCalledWith("0 passed, 1 failed");
});

test("runner: a tagged test runs only in its own tier", async () => {
  const tagged = (tier: Tier, count: number) => `test("[${tier}] a", () => {});`.repeat(count);
  const source = `test("a", () => {}); ${tagged("system", 2)} ${tagged("long", 3)}`;
  expect(await runFile(source, "plain")).toMatchObject({ passed: 1, failed: 0 });
  expect(await runFile(source, "system")).toMatchObject({ passed: 2, failed: 0 });
  expect(await runFile(source, "long")).toMatchObject({ passed: 3, failed: 0 });
});

test("runner: a test that needs Linux runs there, and is listed elsewhere", async () => {
  const needy = `test("b [Linux: /proc]", () => {}); test("[${"system"}] c [Linux: /proc]", () => {});`;
  const source = `test("a", () => {}); ${needy}`;
  const leftOut = [expect.stringMatching(/sample.test.ts: b \[Linux: \/proc\]$/)];
  expect(await runFile(source)).toMatchObject({ passed: 2, failed: 0, leftOut: [] });
  expect(await runFile(source, "plain", false)).toMatchObject({ passed: 1, failed: 0, leftOut });
  expect(await runFile(needy, "plain", false)).toMatchObject({ passed: 0, failed: 0, leftOut });
});

test("runner: a job without a test in its tier fails, because its file needs the tag", async () => {
  const source = `test("[${"system"}] a", () => {});`;
  expect(await runFile(source, "plain")).toMatchObject({ passed: 0, failed: 1 });
});

test.each([
  ['needTool("/bin/ls", "coreutils")', "must not depend on /bin/ls"],
  ['needRoot("mount")', "must not depend on root"],
  ['Bun.spawnSync(["ls"])', "not found"],
])("runner: %s fails in the plain tier", async (call, message) => {
  const { failed, output } = await runFile(`test("a", () => { ${call}; });`);
  expect(output).toContain(message);
  expect(failed).toBe(1);
});
