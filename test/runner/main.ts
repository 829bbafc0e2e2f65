// The test runner behind `bun run test`, `test:system` and `check`. The last line of a run is always
// `N passed, N failed`.

import { availableParallelism } from "node:os";
import { parseArgs } from "node:util";
import { SetupError } from "../../release/build/progress.ts";
import { runMain } from "../../release/build/toolchain.ts";
import { tiers } from "../harness/tier.ts";
import { selectJobs } from "./jobs.ts";
import { runAndReport } from "./runner.ts";
import { suites } from "./suites.ts";

const usage = `usage: bun run test [options] [SUITE | FILE | FOLDER]...
  --tier NAME  also run this tier: ${tiers.join(", ")}
  --jobs N     cores to use, with two jobs on each (default: all, but at most 4)
  --list       list the suites`;

function parseOptions() {
  try {
    const { values, positionals } = parseArgs({
      allowPositionals: true,
      options: {
        tier: { type: "string", multiple: true, default: ["plain"] },
        jobs: { type: "string", default: `${Math.min(4, availableParallelism())}` },
        list: { type: "boolean" },
        help: { type: "boolean" },
      },
    });
    const unknown = values.tier.find((name) => tiers.every((tier) => tier !== name));
    if (unknown !== undefined) throw new Error(`unknown tier "${unknown}"`);
    if (!/^[1-9]\d*$/.test(values.jobs)) throw new Error("--jobs must be a positive integer");
    return { ...values, filters: positionals };
  } catch (error) {
    throw new SetupError(
      `${error instanceof Error ? error.message : "invalid arguments"}\n${usage}`,
    );
  }
}

await runMain(async () => {
  const options = parseOptions();
  if (options.help || options.list) {
    const lines = suites.map(
      ({ name, tier, description }) => name.padEnd(20) + tier.padEnd(8) + description,
    );
    console.log(options.help ? usage : lines.join("\n"));
    return 0;
  }
  const select = () => selectJobs(suites, options.tier, options.filters);
  return await runAndReport(select, Number(options.jobs));
});
