// `bun run coverage` runs tests on instrumented sources and reports line coverage.
//
// `bun test --coverage` sees only the test's own thread, but much of Pyralog runs in the
// executable, in Workers or in a browser. Istanbul keeps its counters on the heap, so it would lose
// those of every node that a test ends with SIGKILL. The probes go into a copy of the checkout, so
// the shipped code has no hooks for coverage.

import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { root, SetupError } from "../../../release/build/progress.ts";
import { runMain, setUp } from "../../../release/build/toolchain.ts";
import {
  findViolations,
  formatLcov,
  formatTable,
  isStrict,
  linesOf,
  uncoveredLines,
} from "./report.ts";
import { defaultRuns, strictRun } from "./selection.ts";

const usage = `usage: bun run coverage [options] [SUITE | FILE | FOLDER]...
  --keep       add to the results of earlier runs; an edited source file starts again
  --report     report the results of earlier runs without running tests
  --show PATH  report only this folder or file of src/, and print its uncovered lines
  --strict     run and report only what the modules with the rule of full coverage need
  --tier NAME  passed to the test runner
  --jobs N     passed to the test runner`;

function parseOptions() {
  try {
    return parseArgs({
      allowPositionals: true,
      options: {
        keep: { type: "boolean" },
        report: { type: "boolean" },
        strict: { type: "boolean" },
        show: { type: "string", multiple: true },
        tier: { type: "string", multiple: true, default: [] },
        jobs: { type: "string" },
        help: { type: "boolean" },
      },
    });
  } catch (error) {
    throw new SetupError(
      `${error instanceof Error ? error.message : "invalid arguments"}\n${usage}`,
    );
  }
}

/** Runs the test runner of `checkout`, and returns whether all tests passed. */
async function runTests(checkout: string, zig: string, args: readonly string[]): Promise<boolean> {
  const child = Bun.spawn([process.execPath, "test/runner/main.ts", "--tier=plain", ...args], {
    cwd: checkout,
    // With another path to Zig, the copy would rebuild the native library.
    env: { ...process.env, TEST_EXECUTABLE: undefined, PYRALOG_ZIG: zig },
    stdio: ["ignore", "inherit", "inherit"],
  });
  process.on("exit", () => child.kill());
  return (await child.exited) === 0;
}

await runMain(async () => {
  const { values: options, positionals: filters } = parseOptions();
  if (options.help) {
    console.log(usage);
    return 0;
  }
  const { zig } = await setUp();
  // The parser is a package, which `setUp` may have installed only now.
  const { copyCheckout, instrumentSources } = await import("./checkout.ts");
  const output = join(root, "coverage");
  if (!options.keep && !options.report) rmSync(output, { recursive: true, force: true });
  const sources = instrumentSources(join(output, "hits"));
  const unknown = options.show?.find(
    (prefix) => !sources.some(({ path }) => path.startsWith(prefix)),
  );
  if (unknown !== undefined) throw new SetupError(`--show ${unknown} matches no file in src/`);

  const failures: string[] = [];
  if (!options.report) {
    const checkout = mkdtempSync(join(tmpdir(), "pyralog-coverage-"));
    process.on("exit", () => rmSync(checkout, { recursive: true }));
    for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));
    await copyCheckout(checkout, sources);
    const flags = options.tier.map((tier) => `--tier=${tier}`);
    if (options.jobs !== undefined) flags.push(`--jobs=${options.jobs}`);
    const runs = options.strict ? [strictRun] : defaultRuns;
    for (const args of filters.length > 0 ? [filters] : runs) {
      if (!(await runTests(checkout, zig, [...flags, ...args])))
        failures.push("tests failed; see above");
    }
  }

  const files = sources.map((file) => ({
    ...file,
    lines: linesOf(file.probes, readFileSync(file.hitFile)),
  }));
  await Bun.write(join(output, "lcov.info"), formatLcov(files));
  const shown = files.filter(
    ({ path }) =>
      (!options.strict || isStrict(path)) &&
      (options.show?.some((prefix) => path.startsWith(prefix)) ?? true),
  );
  for (const file of options.show === undefined ? [] : shown) {
    const text = file.source.split("\n");
    for (const line of uncoveredLines(file))
      console.log(`${file.path}:${line}: ${text[line - 1]?.trim()}`);
  }
  console.log(`\n${formatTable(shown)}\n\nWrote coverage/lcov.info`);
  failures.push(...findViolations(shown));
  for (const failure of failures) console.log(`FAIL ${failure}`);
  return failures.length === 0 ? 0 : 1;
});
