// Simulates replication, one run per seed, and stops at the first violation: what went wrong is made
// as small as it can be and kept in a file, which the tests run again from then on.
//
//   bun run sim [--seeds 1000] [--seed 1] [--minutes M] [--strategy per_record_hybrid]
//               [--knob crash=30]... [--trace] [--replay FILE] [--bug NAME] [--engine zig]
//
// With `--engine zig` the nodes keep their copies in the storage engine, over files in memory.
// `--bug` plants one of planted.ts in a copy of the sources and runs that until it is found.
//
// Exit code 0 = no violation, 1 = one.

import { mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";
import type { CopysetStrategy } from "../../../src/base/copyset.ts";
import { buildEngine, type Engine, EngineDisks } from "./engine.ts";
import { type KeptRun, shrink } from "./shrink.ts";
import { type Options, type Outcome, Simulation, strategies } from "./simulation.ts";

/** Runs that have failed once. */
export const keptRuns = join(import.meta.dir, "../../data/simulator");
const shrinkTriesMax = 400;
const progressEverySeeds = 500;

/** `run` repeats it without its seed. */
class FailedRun extends Error {
  override readonly name = "FailedRun";
  readonly run: KeptRun;

  constructor(words: string, run: KeptRun) {
    super(words);
    this.run = run;
  }
}

function attempt(options: Options, trace: boolean, engine: Engine | null): Outcome {
  const { seed, strategy, knobs } = options;
  const disks = engine === null ? null : new EngineDisks(engine, seed);
  const simulation = new Simulation({
    ...options,
    ...(disks === null ? {} : { disk: disks.make }),
  });
  if (trace) simulation.listen((text) => console.error(text));
  try {
    return simulation.run();
  } catch (error) {
    const words = error instanceof Error ? (error.stack ?? error.message) : String(error);
    const [, broke = ""] = /^Violation: (I\d+)/.exec(words) ?? [];
    const { lengthMs, strikes } = simulation;
    throw new FailedRun(words, { broke, seed, strategy, knobs, lengthMs, strikes: [...strikes] });
  } finally {
    disks?.free();
  }
}

/** Runs one seed; a failure names it. */
export function simulate(
  seed: number,
  strategy: CopysetStrategy | null,
  knobs: Readonly<Record<string, number>> = {},
  trace = false,
  engine: Engine | null = null,
): Outcome {
  try {
    return attempt({ seed, strategy, knobs }, trace, engine);
  } catch (error) {
    if (!(error instanceof FailedRun)) throw error;
    const turned = Object.entries(knobs).map(([name, value]) => ` --knob ${name}=${value}`);
    const kept = engine === null ? "" : " --engine zig";
    const option = (strategy === null ? "" : ` --strategy ${strategy}`) + turned.join("") + kept;
    const command = `bun run sim --seed ${seed} --seeds 1${option}`;
    throw new FailedRun(`seed ${seed} (${command}): ${error.message}`, error.run);
  }
}

/** Runs again what a file tells. */
export function replay(file: string, trace = false): Outcome {
  const run = JSON.parse(readFileSync(file, "utf8")) as KeptRun;
  return attempt(run, trace, null);
}

/** The file that repeats the failure with as little as possible. */
function keep(run: KeptRun): string {
  const breaksSame = (smaller: KeptRun): boolean => {
    try {
      attempt(smaller, false, null);
      return false;
    } catch (error) {
      return error instanceof FailedRun && error.run.broke === run.broke;
    }
  };
  console.error(`making the run small, in ${shrinkTriesMax} tries at most ...`);
  const least = shrink(run, breaksSame, shrinkTriesMax);
  mkdirSync(keptRuns, { recursive: true });
  const file = join(keptRuns, `seed-${run.seed}.json`);
  writeFileSync(file, `${JSON.stringify(least, null, 2)}\n`);
  console.error(`${run.strikes.length} strikes, ${least.strikes.length} of them needed`);
  return file;
}

async function main(): Promise<void> {
  const { values } = parseArgs({
    options: {
      seeds: { type: "string" },
      seed: { type: "string" },
      minutes: { type: "string" },
      strategy: { type: "string" },
      knob: { type: "string", multiple: true, default: [] },
      bug: { type: "string" },
      engine: { type: "string", default: "plain" },
      replay: { type: "string" },
      keep: { type: "boolean", default: true },
      trace: { type: "boolean", default: false },
    },
    allowNegative: true,
  });
  if (values.replay !== undefined) {
    console.log(JSON.stringify(replay(values.replay, values.trace)));
    return;
  }
  if (values.bug !== undefined) {
    const { runBugs } = await import("./planted.ts");
    return runBugs(values.bug, values.seeds);
  }
  const strategy = strategies.find((one) => one === values.strategy) ?? null;
  if (values.strategy !== undefined && strategy === null)
    throw new Error(`strategy ${values.strategy}: one of ${strategies.join(", ")}`);
  const knobs = Object.fromEntries(
    values.knob.map((knob): [string, number] => {
      const [name = "", value = ""] = knob.split("=");
      return [name, Number(value)];
    }),
  );
  if (values.engine !== "plain" && values.engine !== "zig")
    throw new Error(`engine ${values.engine}: plain or zig`);
  const engine = values.engine === "zig" ? await buildEngine() : null;
  const from = Number(values.seed ?? 1);
  const untilMs = performance.now() + Number(values.minutes ?? Infinity) * 60_000;
  const seedsUsual = values.seed === undefined ? 1000 : 1;
  const seedsMax = Number(values.seeds ?? (values.minutes === undefined ? seedsUsual : Infinity));
  const began = process.cpuUsage();
  const sum = new Map<string, number>();
  // Of all runs together: equal where they went the same way.
  let fingerprint = 0;
  let seeds = 0;
  for (; seeds < seedsMax && performance.now() < untilMs; seeds += 1) {
    if (seeds > 0 && seeds % progressEverySeeds === 0) console.error(`${seeds} seeds`);
    const outcome = simulate(from + seeds, strategy, knobs, values.trace, engine);
    fingerprint = (Math.imul(fingerprint, 31) + Number(outcome.fingerprint)) >>> 0;
    for (const [name, value] of Object.entries(outcome))
      if (typeof value === "number" && name !== "fingerprint")
        sum.set(name, (sum.get(name) ?? 0) + value);
  }
  const used = process.cpuUsage(began);
  const seconds = (used.user + used.system) / 1e6;
  const timesReal = Math.round((sum.get("virtualMs") ?? 0) / 1000 / seconds);
  const named = { case: "replication-simulation", strategy: strategy ?? "all", from, seeds };
  const figures = { ...Object.fromEntries(sum), cpuSeconds: Math.round(seconds), timesReal };
  console.log(JSON.stringify({ ...named, ...figures, fingerprint, violations: 0 }));
}

if (import.meta.main)
  await main().catch((error: unknown) => {
    process.exitCode = 1;
    console.error(error instanceof Error ? error.message : String(error));
    if (!(error instanceof FailedRun) || process.argv.includes("--no-keep")) return;
    console.error(`again: bun run sim --replay ${keep(error.run)}`);
  });
