// `bun run bench CASE [options]` prints one JSON line per shape on stdout and progress on stderr.
// Full runs of Pyralog are appended to bench/results/<case>.jsonl, which `page` renders.

import { type Case, cases } from "./cases.ts";
import { exitOnSignals } from "../test/harness/process/child.ts";
import { benchCounts } from "./counts.ts";
import { type Options, optionsUsage, parseOptions } from "./harness/options.ts";
import { writePage } from "./report/page.ts";
import { UsageError } from "./harness/usage_error.ts";

function usage(): string {
  const rows = Object.entries(cases).map(
    ([name, { description }]) => `  ${name.padEnd(12)} ${description}`,
  );
  const tools = [
    "  counts       instructions and system calls per batch against counts.json [--update]",
    "  page         writes docs/performance.md from bench/results/*.jsonl",
  ];
  return ["bun run bench CASE [options]", ...rows, ...tools, "", optionsUsage, ""].join("\n");
}

/** Rejects options that the case does not support. */
function check(options: Options, benchmark: Case): void {
  const { caseName } = options;
  const sides = [...options.systems, ...options.limits];
  const unsupported = sides.find((name) => !benchmark.sides.includes(name));
  if (unsupported !== undefined)
    throw new UsageError(`${caseName} does not support --vs ${unsupported}`);
  if (options.nodes > 1 && benchmark.nodes === undefined)
    throw new UsageError(`${caseName} supports only one node`);
  const shape = options.shapes.find((name) => !benchmark.shapes.includes(name));
  if (shape === undefined) return;
  throw new UsageError(
    `${caseName} does not support shape ${shape}; use ${benchmark.shapes.join(", ")}`,
  );
}

async function main(args: readonly string[]): Promise<number> {
  const [caseName = "", ...rest] = args;
  if (args.includes("--help")) {
    process.stdout.write(usage());
    return 0;
  }
  try {
    if (caseName === "" || caseName.startsWith("-")) throw new UsageError("missing case name");
    if (caseName === "counts") return await benchCounts(rest.includes("--update"));
    if (caseName === "page") {
      console.error(writePage());
      return 0;
    }
    const benchmark = cases[caseName];
    if (benchmark === undefined) throw new UsageError(`unknown case ${caseName}`);
    const options = parseOptions(caseName, rest, benchmark);
    check(options, benchmark);
    const command = ["bun run bench", ...args].join(" ");
    for (const shape of options.shapes) await benchmark.run({ ...options, shape }, command);
    return 0;
  } catch (error) {
    if (!(error instanceof UsageError)) throw error;
    console.error(`${error.message}\n\n${usage()}`);
    return 2;
  }
}

exitOnSignals();
process.exit(await main(process.argv.slice(2)));
