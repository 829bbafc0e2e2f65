// `bun run bench release` measures every published figure on one clean commit, and generates the pages.
// It keeps each result in .cache, so that running it again on the same commit repeats only the steps
// that failed, were interrupted or were disturbed by other processes. With --quick, the results and the
// pages go to .cache too.

import { appendFileSync, existsSync, mkdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describeMachine } from "../test/harness/process/machine.ts";
import { needRoot } from "../test/harness/tier.ts";
import { cacheDir, root, run } from "../test/harness/tools/tools.ts";
import { cases, runCases } from "./cases.ts";
import { type Options, parseOptions } from "./harness/options.ts";
import { UsageError } from "./harness/usage_error.ts";
import { writePages } from "./report/pages.ts";
import { keyOf, readResults, type Result, resultsPath } from "./report/results.ts";

/**
 * The arguments of each step, and those that --quick omits. Steps with many requests come first on each
 * cluster, because they warm up the JIT compilers for the others.
 */
const steps: readonly (readonly [args: string, sizes?: string])[] = [
  ["typical --nodes 1 --workload 1-group", "--warm-up 70"],
  ["latency --nodes 1", "--pairs 5 --warm-up 8"],
  ["saturation --nodes 1 --workload large-batches"],
  ["consume"],
  ["distant"],
  ["saturation --nodes 3 --workload single-record", "--count 10000 --warm-up 60"],
  ["saturation --nodes 3 --workload 16k-batches", "--warm-up 45"],
  ["saturation --nodes 3 --workload large-batches", "--warm-up 12"],
  ["typical --nodes 3 --workload 1-group", "--warm-up 50"],
  ["latency --nodes 3", "--pairs 5 --warm-up 8"],
  ["scale --workload per_partition", "--warm-up 90"],
  ["scale --workload per_record_coordinator", "--warm-up 30"],
  ["failover --workload kill-leader"],
  ["failover --workload kill-controller"],
  ["failover --workload freeze-leader"],
  ["failover --workload freeze-controller"],
  ["startup"],
  ["test-start", "--pairs 5"],
  ["partitions"],
  ["etcd"],
  ["coordinator"],
];

function optionsOf(extra: readonly string[]): Options[] {
  return steps.flatMap(([args, sizes = ""]) => {
    const text = extra.includes("--quick") ? args : `${args} --pairs 3 --gate 2 ${sizes}`;
    return parseOptions([...text.trim().split(" "), ...extra], cases);
  });
}

const keyOfStep = ({ caseName, workloads: [workload = ""], nodes }: Options) =>
  keyOf({ case: caseName, workload, nodes });

const isQuiet = ({ quiet_rounds, rounds }: Result) => quiet_rounds > rounds / 2;

/** A failed step does not stop the others. */
async function measure(list: readonly Options[]): Promise<void> {
  const startMs = performance.now();
  let count = 0;
  await runCases(list, async (options, runStep) => {
    count += 1;
    const minutes = ((performance.now() - startMs) / 60_000).toFixed(1);
    console.error(
      `== step ${count} of ${list.length}, after ${minutes} min: ${keyOfStep(options)}`,
    );
    await runStep()?.catch((error) => console.error(`== ${keyOfStep(options)} failed:`, error));
  });
}

/** Returns the exit code. */
export async function release(args: readonly string[]): Promise<number> {
  needRoot("limit the bandwidth of disks");
  const isQuick = args.includes("--quick");
  const allowsBusy = isQuick || args.includes("--allow-busy");
  const extra = args.filter((arg) => arg !== "--allow-busy");
  const all = optionsOf(extra);
  const { commit } = describeMachine(tmpdir());
  if (!isQuick && commit.endsWith("+")) throw new UsageError("commit your changes first");
  if (!isQuick && !/^(--pairs [3-9])?$/.test(extra.join(" ")))
    throw new UsageError("release accepts only --pairs 3 to 9, --allow-busy and --quick");

  const folder = join(cacheDir, "release", isQuick ? "quick" : commit);
  const progress = join(folder, "progress.jsonl");
  mkdirSync(folder, { recursive: true });
  const save = (result: Result) => appendFileSync(progress, `${JSON.stringify(result)}\n`);
  const usable = () => {
    const saved = existsSync(progress) ? readResults(progress) : [];
    const kept = saved.filter((result) => allowsBusy || isQuiet(result));
    return new Map(kept.map((result) => [keyOf(result), result]));
  };
  const missing = () => all.filter((options) => !usable().has(keyOfStep(options)));

  if (!isQuick && missing().length > 0) run([process.execPath, "run", "build"], root);
  await measure(missing().map((options) => ({ ...options, save })));
  if (missing().length > 0) {
    console.error(`these steps failed or were disturbed: ${missing().map(keyOfStep).join("; ")}`);
    console.error("run this command again to repeat them; --allow-busy accepts disturbed results");
    return 1;
  }
  const target = isQuick ? folder : root;
  mkdirSync(join(target, "bench"), { recursive: true });
  const lines = [...usable().values()].map((result) => `${JSON.stringify(result)}\n`);
  writeFileSync(join(target, resultsPath), lines.join(""));
  writePages(target);
  if (isQuick) rmSync(progress);
  return 0;
}
