// `bun run bench CASE... [options]` prints one JSON line per workload on stdout, and progress and ratios
// on stderr. Only `release` saves results.

import { exitOnSignals } from "../test/harness/process/child.ts";
import { cases, runCases } from "./cases.ts";
import { benchCounts } from "./counts.ts";
import { optionsUsage, parseOptions } from "./harness/options.ts";
import { UsageError } from "./harness/usage_error.ts";

function usage(): string {
  const row = (name: string, text: string) => `  ${name.padEnd(18)} ${text}`;
  return [
    "bun run bench CASE... [options]",
    ...Object.entries(cases).flatMap(([name, { description, workloads }]) => [
      row(name, description),
      ...(workloads ? [row("", `workloads: ${workloads.join(", ")}`)] : []),
    ]),
    row("counts", "instructions and system calls per batch against counts.json [--update]"),
    row(
      "release [STEP...]",
      "measure and publish the figures of the docs; needs root [--allow-busy]",
    ),
    row("page", "generate those pages again from bench/results.jsonl"),
    "",
    optionsUsage,
  ].join("\n");
}

async function main(args: readonly string[]): Promise<number> {
  try {
    if (args.includes("--help")) console.log(usage());
    else if (args[0] === "counts") return await benchCounts(args.includes("--update"));
    else if (args[0] === "page") (await import("./report/pages.ts")).writePages();
    else if (args[0] === "release")
      return await (await import("./release.ts")).release(args.slice(1));
    else await runCases(parseOptions(args, cases));
    return 0;
  } catch (error) {
    if (!(error instanceof UsageError)) throw error;
    console.error(`${error.message}\n\n${usage()}`);
    return 2;
  }
}

exitOnSignals();
process.exit(await main(process.argv.slice(2)));
