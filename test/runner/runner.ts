// Executes jobs and prints one line for each. Full output goes to .cache/test/.

import { randomInt } from "node:crypto";
import { existsSync, mkdtempSync, readFileSync, rmSync, symlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import {
  heartbeat,
  root,
  run,
  logLine,
  seconds,
  SetupError,
} from "../../release/build/progress.ts";
import { findTools, type Toolchain } from "../../release/build/toolchain.ts";
import { plainPrograms } from "../harness/tier.ts";
import { commandCounts, type Counts, junitCounts, junitNames, zigCounts } from "./counts.ts";
import { isTagged, type Job, linuxTag, namePatternOf } from "./jobs.ts";
import { schedule } from "./scheduler.ts";
import { timedJobMinutes } from "./suites.ts";

const failureLinesMax = 150;
const causeLinesMax = 6;
const causePattern = /^(\w*error\b|\(fail\))/i;
const minuteMs = 60_000;
/** The binary itself, because the package's wrapper script needs Node. */
const tsgolint = `node_modules/@oxlint-tsgolint/${process.platform}-${process.arch}/tsgolint`;

/** Fills `folder`, the PATH of plain tests, with links to the programs they may use. */
function linkPlainPrograms(folder: string): void {
  for (const program of plainPrograms) {
    let path = Bun.which(program);
    if (path === null) continue;
    // Version managers install a shim that needs the full PATH.
    if (program === "node")
      path = Bun.spawnSync([path, "-p", "process.execPath"]).stdout.toString();
    symlinkSync(path.trim(), join(folder, program));
  }
}

/**
 * A job has its own session, and Linux may divide the CPU between sessions before it looks at a
 * process's nice value. The session therefore needs a nice value too.
 */
const lowPriority = [
  "sh",
  "-c",
  '{ echo 5 > /proc/self/autogroup; } 2> /dev/null; exec nice -n 5 "$@"',
  "sh",
];

function wrapperOf({ tier, background, lock }: Job["suite"]): readonly string[] {
  // Other jobs wait for a setup step.
  if (background && tier !== "setup") return lowPriority;
  // Another job's sandbox would copy the loop mounts of this one and keep them from unmounting.
  return lock === "machine" && process.getuid?.() === 0 ? ["unshare", "--mount"] : [];
}

function labelOf(job: Job): string {
  return isTagged(job) ? `${job.target} [${job.tier}]` : job.target;
}

function commandOf(
  job: Job,
  tools: Toolchain,
  reportPath: string,
  seed: number,
  isLinux: boolean,
): readonly string[] {
  if (job.suite.kind === "command") {
    const [program, ...args] = job.suite.command
      .replace("$SEED", `${seed}`)
      .replace("$MINUTES", `${timedJobMinutes}`)
      .split(" ");
    return [program === "zig" ? tools.zig : tools.bun, ...args];
  }
  const ofTier = namePatternOf(job);
  const pattern = isLinux ? ofTier : `${ofTier ?? "^"}(?!.*${linuxTag})`;
  return [
    // The timeout only ends a hang. No test may depend on it.
    ...[tools.bun, "test", `--timeout=${(job.suite.background ? 10 : 3) * minuteMs}`],
    ...["--reporter=junit", `--reporter-outfile=${reportPath}`],
    ...(pattern === null ? [] : [`--test-name-pattern=${pattern}`]),
    ...(isLinux ? [] : ["--pass-with-no-tests"]),
    ...job.files.map((file) => `./${file}`),
  ];
}

/**
 * The optimizing JIT tiers cost more CPU than they save in a process that lives for seconds, such as
 * a test's node. Commands and the long tier run with the options of production.
 */
function jitOptionsOf({ suite, tier }: Job): Record<string, string> {
  if (suite.kind === "command" || tier === "long") return {};
  const threshold = "15000";
  return {
    BUN_JSC_useFTLJIT: "0",
    ...(!(suite.sharesProcess && suite.background) && {
      BUN_JSC_thresholdForOptimizeAfterWarmUp: threshold,
      BUN_JSC_thresholdForOptimizeAfterLongWarmUp: threshold,
      BUN_JSC_thresholdForOptimizeSoon: threshold,
    }),
  };
}

interface JobResult extends Counts {
  readonly output: string;
  readonly cpuMs: number;
  /** The tests that did not run because they need Linux, as `FILE: NAME`. */
  readonly leftOut?: readonly string[];
}

interface JobOptions {
  /** `lane` of `lanes` selects a port range that no concurrent job uses. */
  readonly lane: number;
  readonly lanes: number;
  readonly plainPath: string;
  readonly seed?: number;
  readonly isLinux?: boolean;
}

export async function runJob(
  job: Job,
  tools: Toolchain,
  { lane, lanes, plainPath, seed = 1, isLinux = process.platform === "linux" }: JobOptions,
): Promise<JobResult> {
  const { suite, tier } = job;
  const reportPath = join(tmpdir(), `pyralog-junit-${crypto.randomUUID()}.xml`);
  const command = commandOf(job, tools, reportPath, seed, isLinux);
  const result = await run([...wrapperOf(suite), ...command], {
    env: {
      OXLINT_TSGOLINT_PATH: join(root, tsgolint),
      PYRALOG_ZIG: tools.zig,
      // Container images often set this, and each run of a Python tool then compiles its packages.
      PYTHONDONTWRITEBYTECODE: "",
      // Without this, the first `zig build` spends minutes optimizing its own build runner.
      ZIG_DEBUG_CMD: "1",
      ...(suite.needs?.includes("build") && {
        TEST_EXECUTABLE: process.env["TEST_EXECUTABLE"] ?? join(root, "dist", "pyralog"),
      }),
      ...jitOptionsOf(job),
      ...suite.env,
      TEST_TIER: tier,
      TEST_LANE: `${lane}`,
      TEST_LANES: `${lanes}`,
      ...(tier === "plain" && suite.kind === "files" && { PATH: plainPath }),
    },
    limitMs: (tier === "long" ? 240 : 30) * minuteMs,
  });
  const output = `$ ${command.join(" ")}\n${result.text}`;
  if (suite.kind === "command") {
    const count = suite.command.startsWith("zig test") ? zigCounts : commandCounts;
    const skipped = isLinux ? [] : [...result.text.matchAll(/^\d+\/\d+ (.*)\.\.\.SKIP$/gm)];
    const leftOut = skipped.map(([, name]) => `${job.target}: ${name}`);
    return { ...count(result), output, cpuMs: result.cpuMs, leftOut };
  }
  const report = existsSync(reportPath) ? readFileSync(reportPath, "utf8") : null;
  rmSync(reportPath, { force: true });
  const needsLinux = new RegExp(`${namePatternOf(job) ?? "^"}.*${linuxTag}`);
  const leftOut = isLinux || report === null ? [] : junitNames(report, needsLinux);
  return { ...junitCounts(report, result), output, cpuMs: result.cpuMs, leftOut };
}

function notRun(blocker: Job): JobResult {
  const note = `not run because ${blocker.target} failed`;
  return { passed: 0, failed: 1, note, output: "", cpuMs: 0 };
}

export interface RunHooks {
  /** Called when it is the job's turn. If it returns false, the job is left out. */
  mayStart?(job: Job): boolean;
  onPassed?(job: Job, seconds: number): void;
  /** Not called for a job that did not run because its setup failed. */
  onFailed?(job: Job): void;
  /** Returns lines to print before the totals. */
  summarize?(): readonly string[];
}

/** Runs all jobs, continuing after failures, and returns the totals. */
async function runJobs(
  jobs: readonly Job[],
  tools: Toolchain,
  width: number,
  hooks: RunHooks,
): Promise<Counts> {
  const plainPath = mkdtempSync(join(tmpdir(), "pyralog-path-"));
  process.on("exit", () => rmSync(plainPath, { recursive: true }));
  linkPlainPrograms(plainPath);
  const total = { passed: 0, failed: 0 };
  let totalCpuMs = 0;
  const started: Job[] = [];
  const failures = new Map<Job, string>();
  const allLeftOut: string[] = [];
  const running = new Set<Job>();
  const stopHeartbeat = heartbeat(() => `running ${[...running].map(labelOf).join(", ")}`);
  await schedule(jobs, width, async (job, lane) => {
    if (hooks.mayStart?.(job) === false) return;
    started.push(job);
    const startMs = performance.now();
    const blocker = [...failures.keys()].find(({ suite }) => job.suite.needs?.includes(suite.name));
    running.add(job);
    const seed = job.tier === "long" ? randomInt(1, 2 ** 30) : 1;
    const {
      passed,
      failed,
      note,
      output,
      cpuMs,
      leftOut = [],
    } = blocker === undefined
      ? await runJob(job, tools, { lane, lanes: 2 * width, plainPath, seed })
      : notRun(blocker);
    if (failed === 0) hooks.onPassed?.(job, (performance.now() - startMs) / 1000);
    else if (blocker === undefined) hooks.onFailed?.(job);
    totalCpuMs += cpuMs;
    allLeftOut.push(...leftOut);
    running.delete(job);
    total.passed += passed;
    total.failed += failed;
    const log = `.cache/test/${job.tier}/${job.target}.log`;
    await Bun.write(join(root, log), output);
    const times = `${seconds(startMs).padStart(8)} ${(cpuMs / 1000).toFixed(1).padStart(6)} s CPU`;
    const line = `${times} ${`${passed}`.padStart(4)} passed  ${labelOf(job)}`;
    if (failed === 0) return logLine(`ok   ${line}`);
    const failure = `FAIL ${line}: ${note ?? `${failed} failed`} (${log})`;
    const details = output.split("\n").filter((text) => text !== "" && !text.startsWith("(pass)"));
    // A CI system may keep only the end of the output, so the summary repeats the causes.
    const causes = details.filter((text) => causePattern.test(text)).slice(0, causeLinesMax);
    failures.set(job, [failure, ...causes.map((text) => `  ${text.slice(0, 300)}`)].join("\n"));
    logLine([...details.slice(-failureLinesMax), failure].join("\n"));
  });
  stopHeartbeat();
  if (allLeftOut.length > 0) {
    const heading = `Left out, because they need Linux (${allLeftOut.length}):`;
    logLine(["", heading, ...allLeftOut.sort().map((name) => `  ${name}`)].join("\n"));
  }
  if (failures.size > 0) logLine(["", "Failures:", ...failures.values()].join("\n"));
  logLine(`${started.length} jobs used ${(totalCpuMs / 1000).toFixed(0)} s of CPU`);
  if (started.every(({ tier }) => tier === "setup"))
    throw new SetupError("no test ran, because all were skipped or none fits in the given time");
  return total;
}

/**
 * Runs the jobs that `select` returns on `width` cores, and returns the exit code. The last line of the
 * output is `N passed, N failed`, even if the jobs cannot be selected or the tools cannot be installed.
 */
export async function runAndReport(
  select: () => readonly Job[],
  width: number,
  hooks: RunHooks = {},
): Promise<number> {
  const startMs = performance.now();
  let total: Counts = { passed: 0, failed: 1 };
  try {
    total = await runJobs(select(), await findTools(), width, hooks);
    for (const line of hooks.summarize?.() ?? []) logLine(line);
    logLine(`finished in ${seconds(startMs)}`);
  } catch (error) {
    console.error(error instanceof SetupError ? `error: ${error.message}` : error);
  }
  console.log(`${total.passed} passed, ${total.failed} failed`);
  return total.failed === 0 ? 0 : 1;
}
