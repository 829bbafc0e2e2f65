// The test runner behind `bun run test`, `test:system`, `test:long` and `check`. The last line of a
// run is always `N passed, N failed`.

import { availableParallelism } from "node:os";
import { parseArgs } from "node:util";
import { logLine, SetupError, seconds } from "../../release/build/progress.ts";
import { runMain, findTools } from "../../release/build/toolchain.ts";
import { tiers } from "../harness/tier.ts";
import { Checkpoint } from "./checkpoint.ts";
import type { Counts } from "./counts.ts";
import { type Job, selectJobs } from "./jobs.ts";
import { runJobs } from "./runner.ts";
import { suites } from "./suites.ts";

const usage = `usage: bun run test [options] [SUITE | FILE | FOLDER]...
  --tier NAME  also run this tier: ${tiers.join(", ")}
  --jobs N     cores to use, with two jobs on each (default: all, but at most 4)
  --skip SUITE leave this suite out
  --list       list the suites
The long tier skips the jobs that have passed on the current source:
  --remaining  only list the others, and exit with 1 if there are any
  --again      skip none
  --shard I/N  take every Nth job, starting with job I`;

function parseOptions() {
  try {
    const { values, positionals } = parseArgs({
      allowPositionals: true,
      options: {
        tier: { type: "string", multiple: true, default: ["plain"] },
        jobs: { type: "string", default: `${Math.min(4, availableParallelism())}` },
        skip: { type: "string", multiple: true, default: [] },
        list: { type: "boolean" },
        remaining: { type: "boolean" },
        again: { type: "boolean" },
        shard: { type: "string", default: "1/1" },
        help: { type: "boolean" },
      },
    });
    const unknown = values.tier.find((name) => tiers.every((tier) => tier !== name));
    if (unknown !== undefined) throw new Error(`unknown tier "${unknown}"`);
    const missing = values.skip.find((name) => suites.every((suite) => suite.name !== name));
    if (missing !== undefined) throw new Error(`--skip names no suite: "${missing}"`);
    if (!/^[1-9]\d*$/.test(values.jobs)) throw new Error("--jobs must be a positive integer");
    const [, shard = 0, shardCount = 0] = /^(\d+)\/(\d+)$/.exec(values.shard)?.map(Number) ?? [];
    if (shard < 1 || shard > shardCount) throw new Error("--shard must be I/N, with I from 1 to N");
    if (!values.tier.includes("long") && (values.remaining || values.again || shardCount > 1))
      throw new Error("--remaining, --again and --shard need the long tier");
    return { ...values, shard, shardCount, filters: positionals };
  } catch (error) {
    throw new SetupError(
      `${error instanceof Error ? error.message : "invalid arguments"}\n${usage}`,
    );
  }
}

/** Prints the long jobs that have not passed, and returns their number. */
function printRemaining(jobs: readonly Job[], checkpoint: Checkpoint): number {
  const failures = checkpoint.read();
  const long = jobs.filter(({ tier }) => tier === "long");
  const remaining = long.filter(({ target }) => failures[target] !== 0);
  for (const { target } of remaining)
    console.log(`${target in failures ? "failed " : "not run"}  ${target}`);
  console.log(`${remaining.length} of ${long.length} long jobs remain for this source`);
  return remaining.length;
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
  const startMs = performance.now();
  let total: Counts = { passed: 0, failed: 1 };
  try {
    const { tier, filters, skip, shard, shardCount } = options;
    const checkpoint = tier.includes("long") ? new Checkpoint("long", ["."]) : null;
    const select = (failures: Readonly<Record<string, number>> = {}) => {
      let index = 0;
      const isDue = ({ target }: Job) =>
        index++ % shardCount === shard - 1 && failures[target] !== 0;
      return selectJobs(
        suites,
        tier,
        filters,
        (job) => !skip.includes(job.suite.name) && (job.tier !== "long" || isDue(job)),
      );
    };
    if (checkpoint !== null && options.remaining)
      return Math.min(1, printRemaining(select(), checkpoint));
    const jobs = select(options.again ? {} : checkpoint?.read());
    total = await runJobs(jobs, await findTools(), Number(options.jobs), checkpoint);
    if (checkpoint !== null) printRemaining(select(), checkpoint);
    logLine(`finished in ${seconds(startMs)}`);
  } catch (error) {
    console.error(error instanceof SetupError ? `error: ${error.message}` : error);
  }
  console.log(`${total.passed} passed, ${total.failed} failed`);
  return total.failed === 0 ? 0 : 1;
});
