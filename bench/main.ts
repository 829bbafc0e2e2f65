// `bun run bench CASE... [options]` prints one JSON line per workload on stdout and progress on
// stderr. Results are appended to bench/results/<case>.jsonl, which `page` renders.

import { exitOnSignals } from "../test/harness/process/child.ts";
import { cases } from "./cases.ts";
import { benchCounts } from "./counts.ts";
import { type Options, optionsUsage, parseOptions } from "./harness/options.ts";
import { withServers } from "./harness/servers.ts";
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
    row("page", "generate the performance documentation from bench/results"),
    "",
    optionsUsage,
  ].join("\n");
}

/** Runs cases that need the same systems. They share clusters, because JVMs warm up slowly. */
async function runGroup(group: readonly Options[]): Promise<void> {
  const first = group.find(({ caseName }) => cases[caseName]?.runOn);
  if (first !== undefined) {
    await withServers(first, async (ours, others) => {
      for (const options of group)
        await cases[options.caseName]?.runOn?.([ours, ...others], options);
    });
  }
  for (const options of group) await cases[options.caseName]?.run?.(options);
}

async function main(args: readonly string[]): Promise<number> {
  try {
    if (args.includes("--help")) console.log(usage());
    else if (args[0] === "counts") return await benchCounts(args.includes("--update"));
    else if (args[0] === "page") (await import("./report/page.ts")).writePages();
    else {
      const groups = Map.groupBy(parseOptions(args, cases), ({ nodes, systems }) =>
        [nodes, ...systems].join(),
      );
      for (const group of groups.values()) await runGroup(group);
    }
    return 0;
  } catch (error) {
    if (!(error instanceof UsageError)) throw error;
    console.error(`${error.message}\n\n${usage()}`);
    return 2;
  }
}

exitOnSignals();
process.exit(await main(process.argv.slice(2)));
