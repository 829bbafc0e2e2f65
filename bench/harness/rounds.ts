// Runs interleaved rounds. Each side of the comparison runs once per round, in alternating order (A
// B, B A, ...), so that slow drift affects all sides equally. No run is discarded.

import { closeSync, openSync, writeSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { removeScratchDir, scratchDir } from "../../test/harness/process/child.ts";
import { sampleCpu, waitForQuiet, contentionBetween, foreignShareMax } from "./quiet_machine.ts";
import { median, pairRatios, rounded } from "./stats.ts";
import { describeMachine } from "../../test/harness/process/machine.ts";
import type { Options } from "./options.ts";
import { idleShareMin, type Result, samplesOf, warmJitShare } from "../report/results.ts";

/** The measurements of one run. Each name ends with its unit. */
export type Figures = Readonly<Record<string, number>>;

export interface Run {
  readonly figures: Figures;
  readonly quiet: boolean;
}

/** One system or configuration in a comparison. */
export interface Side {
  readonly name: string;
  /** The memory that a run touches, in the page cache and in client queues. */
  readonly fillsBytes?: number;
  /** Unmeasured setup, such as creating topics. Runs before waiting for a quiet machine. */
  prepare?(round: number): Promise<void>;
  /** `round` is negative during the warm-up. */
  measure(round: number): Promise<Figures>;
}

export interface RoundsOptions {
  readonly pairs: number;
  readonly gateTries: number;
}

/** Runs by side, each list in the order of the rounds. */
export async function runRounds(
  sides: readonly Side[],
  options: RoundsOptions,
): Promise<ReadonlyMap<string, readonly Run[]>> {
  const runs = new Map<string, Run[]>(sides.map((side) => [side.name, []]));
  for (let round = 0; round < options.pairs; round += 1) {
    const order = round % 2 === 0 ? sides : [...sides].reverse();
    for (const side of order) {
      await side.prepare?.(round);
      // Flush the previous run's dirty pages so that this run does not pay for them.
      await Bun.spawn(["sync"]).exited;
      await waitForQuiet(options.gateTries);
      warmMemory(side.fillsBytes ?? 0);
      const start = sampleCpu();
      const figures = await side.measure(round);
      const contention = contentionBetween(start, sampleCpu());
      const quiet = contention.foreign <= foreignShareMax;
      runs.get(side.name)?.push({ figures, quiet });
      const isStarved = (figures["idle_share"] ?? 1) < idleShareMin;
      const marks = `${quiet ? "" : " (contended)"}${isStarved ? " (no idle time)" : ""}`;
      logRun(`round ${round + 1}${marks}`, side, figures);
    }
  }
  return runs;
}

/**
 * Writes and deletes as many bytes as the run will. A VM returns free memory to its host within
 * seconds, and first touching a page then costs about 20 times the CPU. Without this step, a run
 * that follows a large run would have an advantage.
 */
function warmMemory(bytes: number): void {
  if (bytes === 0) return;
  const folder = scratchDir("warm");
  const path = join(folder, "warm");
  const chunk = crypto.getRandomValues(new Uint8Array(65_536));
  const file = openSync(path, "w");
  for (let written = 0; written < bytes; written += chunk.length) writeSync(file, chunk);
  closeSync(file);
  removeScratchDir(folder);
}

function logRun(label: string, { name }: Side, figures: Figures): void {
  const parts = Object.entries(figures).map(([figure, value]) => `${figure} ${rounded(value)}`);
  console.error(`${label} ${name.padEnd(8)} ${parts.join("  ")}`);
}

async function warmUpRun(side: Side, run: number): Promise<Figures> {
  await side.prepare?.(-run);
  const figures = await side.measure(-run);
  logRun(`warm-up ${run}`, side, figures);
  return figures;
}

/** Performs unmeasured runs. */
export async function warmUp(sides: readonly Side[], runs: number): Promise<void> {
  for (const side of sides) for (let run = 1; run <= runs; run += 1) await warmUpRun(side, run);
}

/** Runs each side for the whole time, however warm it looks. */
export async function warmUpFor(sides: readonly Side[], seconds: number): Promise<void> {
  for (const side of sides) {
    const endMs = performance.now() + 1000 * seconds;
    for (let run = 1; performance.now() < endMs; run += 1) await warmUpRun(side, run);
  }
}

/** Whether the last runs were at most 5% faster than as many runs before them. */
export function isLevel(rates: readonly number[]): boolean {
  const span = 3;
  if (rates.length < 2 * span) return false;
  return median(rates.slice(-span)) <= 1.05 * median(rates.slice(-2 * span, -span));
}

/**
 * Runs each side until its `jit_share` figure is low twice in a row, and its `records_per_s`, if it has
 * that figure, has stopped rising. The time limit ends the warm-up earlier.
 */
export async function warmUpJit(
  sides: readonly Side[],
  options: Pick<Options, "warmUpSeconds">,
  defaultSeconds: number,
): Promise<void> {
  for (const side of sides) {
    const endMs = performance.now() + 1000 * (options.warmUpSeconds ?? defaultSeconds);
    const rates: number[] = [];
    for (let run = 1, warmRuns = 0; ; run += 1) {
      const { jit_share = 0, records_per_s } = await warmUpRun(side, run);
      if (records_per_s !== undefined) rates.push(records_per_s);
      // The first run may be too short to trigger compilation.
      warmRuns = run > 1 && jit_share < warmJitShare ? warmRuns + 1 : 0;
      const isWarm = warmRuns >= 2 && (rates.length === 0 || isLevel(rates));
      if (isWarm || performance.now() >= endMs) break;
    }
  }
}

/** One list per figure: `{ records_per_s: [..], cpu_s_per_gb: [..] }`, in the order of the rounds. */
function columns(runs: readonly Run[]): Record<string, number[]> {
  const names = Object.keys(runs[0]?.figures ?? {});
  return Object.fromEntries(
    names.map((name) => [name, runs.map((run) => rounded(run.figures[name] ?? Number.NaN))]),
  );
}

/** Runs the rounds, and reports the result and the ratios of the first side to the others. */
export async function compare(
  sides: readonly Side[],
  options: Options,
  workload = "default",
): Promise<void> {
  const { caseName, nodes, pairs, save } = options;
  const runs = await runRounds(sides, options);
  const all = [...runs.values()];
  const rounds = all[0] ?? [];
  const result: Result = {
    case: caseName,
    workload,
    nodes,
    ...describeMachine(tmpdir()),
    rounds: pairs,
    quiet_rounds: rounds.filter((_, i) => all.every((side) => side[i]?.quiet)).length,
    sides: Object.fromEntries([...runs].map(([name, side]) => [name, columns(side)])),
  };
  const [first = "", ...others] = runs.keys();
  for (const other of others) {
    for (const figure of Object.keys(rounds[0]?.figures ?? {})) {
      const ours = samplesOf(result, first, figure);
      const theirs = samplesOf(result, other, figure);
      if (theirs.length === 0 || figure.endsWith("_share")) continue;
      const ratio = rounded(median(pairRatios(ours, theirs)));
      const medians = `${first} ${rounded(median(ours))}, ${other} ${rounded(median(theirs))}`;
      console.error(
        `${caseName} ${workload}, ${nodes}-node: ${figure} ratio ${ratio} (${medians})`,
      );
    }
  }
  if (save === undefined) console.log(JSON.stringify(result));
  else save(result);
}
