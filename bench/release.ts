// `bun run bench release [STEP...]` measures the published figures on one clean commit, and generates the
// pages. A step is named by the start of its key, such as `http` or `saturation/16k`, and the other steps
// keep their results. Running it again on the same commit repeats only the steps that failed, were
// interrupted or were disturbed by other processes. No run of the same code is dropped. With --quick, the
// results and the pages go to .cache.

import { existsSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describeMachine } from "../test/harness/process/machine.ts";
import { needRoot } from "../test/harness/tier.ts";
import { cacheDir, root, run } from "../test/harness/tools/tools.ts";
import { cases, runCases } from "./cases.ts";
import { type Options, parseOptions } from "./harness/options.ts";
import { UsageError } from "./harness/usage_error.ts";
import { writePages } from "./report/pages.ts";
import {
  isQuiet,
  keyOf,
  mergeResults,
  readResults,
  type Result,
  resultsPath,
  writeResults,
} from "./report/results.ts";

/**
 * The arguments of each step, and those that --quick omits. Steps with many requests come first on each
 * cluster, because they warm up the JIT compilers for the others.
 */
const steps: readonly (readonly [args: string, sizes?: string])[] = [
  ["typical --nodes 1 --workload 1-group", "--warm-up 70 --count 300000"],
  ["typical --nodes 1 --workload lz4", "--warm-up 30"],
  ["typical --nodes 1 --workload transactions", "--warm-up 70 --count 300000"],
  ["latency --nodes 1 --workload default", "--pairs 5 --warm-up 8"],
  ["saturation --nodes 1 --workload large-batches", "--warm-up 60"],
  ["consume --vs kafka,direct"],
  ["distant"],
  ["saturation --nodes 3 --workload 16k-shared --vs kafka,direct", "--warm-up 120"],
  ["saturation --nodes 3 --workload 16k-batches --vs kafka,direct", "--warm-up 120"],
  ["saturation --nodes 3 --workload large-batches --vs kafka,direct", "--warm-up 90"],
  ["latency --nodes 3 --workload default --vs kafka,direct", "--pairs 5 --warm-up 8"],
  ["saturation --nodes 3 --workload single-record", "--count 10000 --warm-up 60"],
  ["typical --nodes 3 --workload 1-group", "--warm-up 160 --count 300000"],
  ["latency --workload os --vs none --set storage.cache.flush_interval_ms=100", "--warm-up 15"],
  ["tls", "--warm-up 240"],
  ["scale --workload coordinator-16k", "--warm-up 30"],
  ["scale --workload coordinator-large", "--warm-up 15"],
  ["first-load --vs none"],
  ["same-load"],
  ["cold --workload crash,rejoin,rebuild"],
  ["replay --workload 8k"],
  ["sustained --vs kafka,direct"],
  ["failover --workload kill-leader --vs none"],
  ["failover --workload kill-controller"],
  ["failover --workload drop-leader"],
  ["failover --workload drop-controller"],
  ["failover --workload freeze-leader"],
  ["failover --workload freeze-controller"],
  ["network"],
  ["crash"],
  ["startup"],
  ["test-start", "--pairs 5"],
  ["partitions"],
  ["etcd", "--warm-up 30"],
  ["single-writes --vs etcd,nats,nats-fsync", "--warm-up 15"],
  ["same-durability", "--warm-up 25"],
  ["coordinator"],
  ["leader-disk", "--pairs 1"],
  ["engine"],
  ["http --nodes 1"],
  ["http --nodes 3 --workload write-100,write-1000", "--warm-up 30"],
];

function optionsOf(extra: readonly string[]): Options[] {
  return steps.flatMap(([args, sizes = ""]) => {
    const text = extra.includes("--quick") ? args : `${args} --pairs 3 --gate 2 ${sizes}`;
    return parseOptions([...text.trim().split(" "), ...extra], cases);
  });
}

const keyOfStep = ({ caseName, workloads: [workload = ""], nodes }: Options) =>
  keyOf({ case: caseName, workload, nodes });

/** Whether two commits build the same executable. */
function isSameCode(a: string, b: string): boolean {
  const paths = ["src", "zig", "proto", "build.zig", "bun.lock", ":(exclude)*.test.ts"];
  return Bun.spawnSync(["git", "diff", "--quiet", a, b, "--", ...paths], { cwd: root }).success;
}

/** Saves the results of each step that completes. A failed step does not stop the others. */
async function measure(list: readonly Options[], pathOf: (step: Options) => string): Promise<void> {
  let results: Result[] = [];
  const save = (result: Result) => void results.push(result);
  const startMs = performance.now();
  let count = 0;
  await runCases(
    list.map((options) => ({ ...options, save })),
    async (options, runStep) => {
      count += 1;
      const minutes = ((performance.now() - startMs) / 60_000).toFixed(1);
      console.error(
        `== step ${count} of ${list.length}, after ${minutes} min: ${keyOfStep(options)}`,
      );
      const path = pathOf(options);
      results = existsSync(path) ? readResults(path) : [];
      await runStep()
        ?.then(() => writeResults(path, results))
        .catch((error) => console.error(`== ${keyOfStep(options)} failed:`, error));
    },
  );
}

/** Returns the exit code. */
export async function release(args: readonly string[]): Promise<number> {
  needRoot("limit the bandwidth of disks");
  const isQuick = args.includes("--quick");
  const allowsBusy = isQuick || args.includes("--allow-busy");
  const names = args.filter((arg) => /^[a-z]/.test(arg));
  const extra = args.filter((arg) => arg !== "--allow-busy" && !names.includes(arg));
  const isNamed = (step: Options, name: string) => keyOfStep(step).startsWith(name);
  const all = optionsOf(extra).filter(
    (step) => names.length === 0 || names.some((name) => isNamed(step, name)),
  );
  const unknown = names.find((name) => !all.some((step) => isNamed(step, name)));
  if (unknown !== undefined) throw new UsageError(`no step's key starts with ${unknown}`);
  const { commit } = describeMachine(tmpdir());
  if (!isQuick && commit.endsWith("+")) throw new UsageError("commit your changes first");
  if (!isQuick && !/^(--pairs [3-9])?$/.test(extra.join(" ")))
    throw new UsageError("release accepts only --pairs 3 to 9, --allow-busy and --quick");

  const folder = join(cacheDir, "release", isQuick ? "quick" : commit);
  const progress = join(folder, "progress");
  const pathOf = (step: Options) => join(progress, `${keyOfStep(step)}.jsonl`);
  const isUsable = (path: string) =>
    existsSync(path) &&
    (allowsBusy ||
      Map.groupBy(readResults(path), keyOf)
        .values()
        .every((runs) => runs.some(isQuiet)));
  const missing = () => all.filter((step) => !isUsable(pathOf(step)));

  if (!isQuick && missing().length > 0) run([process.execPath, "run", "build"], root);
  await measure(missing(), pathOf);
  if (missing().length > 0) {
    console.error(`these steps failed or were disturbed: ${missing().map(keyOfStep).join("; ")}`);
    console.error("run this command again to repeat them; --allow-busy accepts disturbed results");
    return 1;
  }
  const target = isQuick ? folder : root;
  const added = all.flatMap((step) => readResults(pathOf(step)));
  const published = isQuick && names.length === 0 ? [] : readResults(join(root, resultsPath));
  writeResults(join(target, resultsPath), mergeResults(published, added, isSameCode));
  writePages(target);
  if (isQuick) rmSync(progress, { recursive: true });
  return 0;
}
