// Runs interleaved rounds. Each side of the comparison runs once per round, in alternating order (A
// B, B A, ...), so that slow drift affects all sides equally. No run is discarded.

import { closeSync, openSync, writeSync } from "node:fs";
import { join } from "node:path";
import { removeScratchDir, scratchDir } from "../../test/harness/process/child.ts";
import {
  sampleCpu,
  waitForQuiet,
  contentionBetween,
  type Contention,
  foreignShareMax,
} from "./quiet_machine.ts";
import { type Interval, medianInterval, median, pairRatios, rounded } from "./stats.ts";

/** The measurements of one run. Each name ends with its unit. */
export type Figures = Readonly<Record<string, number>>;

export interface Run extends Contention {
  readonly figures: Figures;
  readonly pressure: number;
  readonly quiet: boolean;
}

/** One system or configuration in a comparison. */
export interface Side {
  readonly name: string;
  /** The memory that a run touches, in the page cache and in client queues. */
  readonly fillsBytes?: number;
  /** Unmeasured setup, such as creating topics. Runs before waiting for a quiet machine. */
  prepare(round: number): Promise<void>;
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
      await side.prepare(round);
      // Flush the previous run's dirty pages so that this run does not pay for them.
      await Bun.spawn(["sync"]).exited;
      const gate = await waitForQuiet(options.gateTries);
      warmMemory(side.fillsBytes ?? 0);
      const start = sampleCpu();
      const figures = await side.measure(round);
      const contention = contentionBetween(start, sampleCpu());
      const quiet = gate.quiet && contention.foreign <= foreignShareMax;
      runs.get(side.name)?.push({ ...contention, figures, quiet, pressure: gate.pressure });
      console.error(
        `round ${round + 1} ${side.name.padEnd(8)} ${progress(figures, contention, quiet)}`,
      );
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

function progress(figures: Figures, { foreign }: Contention, quiet: boolean): string {
  const parts = Object.entries(figures).map(([name, value]) => `${name} ${rounded(value)}`);
  return `${parts.join("  ")}  foreign ${rounded(foreign)}${quiet ? "" : "  contended"}`;
}

export interface Ratio extends Interval {
  /** The numerator and denominator, such as "ours/kafka". */
  readonly of: string;
  /** Median over the pairs in which both runs were quiet; null without such a pair. */
  readonly quiet: number | null;
}

/** Higher is better for a rate, and lower is better for a cost. */
export type Direction = "rate" | "cost";

/**
 * Returns the median of the paired ratios. Against a control it is always ours / control. Against a
 * competitor, costs are inverted so that a value above 1 always favors Pyralog.
 */
export function ratio(
  name: string,
  direction: Direction,
  isControl: boolean,
  figure: string,
  ours: readonly Run[],
  theirs: readonly Run[],
): Ratio {
  const value = (run: Run) => run.figures[figure] ?? Number.NaN;
  const isInverted = !isControl && direction === "cost";
  const [upper, lower] = isInverted ? [theirs, ours] : [ours, theirs];
  const ratios = pairRatios(upper.map(value), lower.map(value));
  const quiet = ratios.filter((_, index) => ours[index]?.quiet && theirs[index]?.quiet);
  const interval = medianInterval(ratios);
  return {
    of: isInverted ? `${name}/ours` : `ours/${name}`,
    median: rounded(interval.median),
    low: rounded(interval.low),
    high: rounded(interval.high),
    quiet: quiet.length === 0 ? null : rounded(median(quiet)),
  };
}

/** One list per figure: `{ records_per_s: [..], cpu_s_per_gb: [..] }`, in the order of the rounds. */
export function columns(runs: readonly Run[]): Record<string, number[]> {
  const names = Object.keys(runs[0]?.figures ?? {});
  return Object.fromEntries(
    names.map((name) => [name, runs.map((run) => rounded(run.figures[name] ?? Number.NaN))]),
  );
}
