// Fuzzes the Zig parsers for a bounded number of runs. This wrapper is needed because `zig build
// --fuzz` exits with 0 and prints "1/1 tests passed" even after it finds a bug.
//
//   bun test/fuzz/zig.ts [--count 1M]
//
// It checks the exit code, the output and the fuzzer's crash file. Prints one line of JSON and
// exits with 1 on a failure.

import { existsSync, rmSync } from "node:fs";
import { join } from "node:path";
import { root } from "../harness/tools/tools.ts";
import { findZig } from "../../release/build/toolchain.ts";

const crashPath = join(root, ".zig-cache", "f", "crash");

export interface ZigRun {
  readonly exitCode: number;
  readonly output: string;
  readonly crashed: boolean;
}

/** Returns the signs that a run failed. Empty means that the fuzzer ran and found nothing. */
export function failuresOf({ exitCode, output, crashed }: ZigRun): readonly string[] {
  const failures: string[] = [];
  if (exitCode !== 0) failures.push(`exit code ${exitCode}`);
  if (crashed) failures.push(`an input in ${crashPath}`);
  if (!output.includes("FUZZING REPORT")) failures.push("no report: the fuzzer did not run");
  if (/\b(panic|error:|failed|crashed)\b/.test(output))
    failures.push("the output reports a failure");
  return failures;
}

async function search(count: string): Promise<ZigRun> {
  const zig = await findZig();
  rmSync(crashPath, { force: true, recursive: true });
  const child = Bun.spawn([zig, "build", "fuzz", `--fuzz=${count}`], {
    cwd: root,
    stdin: "ignore",
    stdout: "pipe",
    stderr: "pipe",
  });
  const texts = [new Response(child.stdout).text(), new Response(child.stderr).text()];
  const output = (await Promise.all(texts)).join("\n");
  return { exitCode: await child.exited, output, crashed: existsSync(crashPath) };
}

if (import.meta.main) {
  const at = process.argv.indexOf("--count");
  const count = at < 0 ? "1M" : (process.argv[at + 1] ?? "1M");
  const started = performance.now();
  const run = await search(count);
  const failures = failuresOf(run);
  if (failures.length > 0) console.log(run.output.slice(-8000));
  const seconds = Math.round((performance.now() - started) / 1000);
  console.log(JSON.stringify({ fuzz: "zig", count, failures, seconds }));
  process.exit(failures.length === 0 ? 0 : 1);
}
