// Runs the replication simulation from a seed or from a saved fault schedule.

import { ioModes } from "../../../../src/storage/storage.ts";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Overrides, Trace } from "../../simulators.ts";
import { type Engine, EngineDisks } from "./engine.ts";
import { type SavedRun, shrink } from "./shrink.ts";
import { type Options, type Outcome, Simulation, strategies } from "./simulation.ts";

/** The tests replay every run in this directory. */
export const savedRuns = join(import.meta.dir, "./saved_runs");
const shrinkTriesMax = 400;

function optionsOf(seed: number, { strategy: name, ...rates }: Overrides): Options {
  const strategy = strategies.find((each) => each === name) ?? null;
  if (name !== undefined && strategy === null)
    throw new Error(`strategy must be one of ${strategies.join(", ")}`);
  const knobs = Object.entries(rates).map(([rate, value]) => [rate, Number(value)] as const);
  return { seed, strategy, knobs: Object.fromEntries(knobs) };
}

function run(options: Options, trace: Trace): Outcome {
  const simulation = new Simulation(options);
  if (trace !== null) simulation.listen(trace);
  return simulation.run();
}

/**
 * Runs one seed, and throws on a violation. `overrides` can set `strategy`, `os` and any of `Rates`.
 * With an engine, `io` is one of `ioModes`, and otherwise the seeds take turns.
 */
export function simulate(
  seed: number,
  overrides: Overrides = {},
  trace: Trace = null,
  engine: Engine | null = null,
): Outcome {
  if (engine === null) return run(optionsOf(seed, overrides), trace);
  const { io = ioModes[seed % ioModes.length], ...others } = overrides;
  const ioMode = ioModes.findIndex((mode) => mode === io);
  if (ioMode < 0) throw new Error(`io must be one of ${ioModes.join(", ")}`);
  const disks = new EngineDisks(engine, seed, ioMode);
  try {
    return run({ ...optionsOf(seed, others), disk: disks.make }, trace);
  } finally {
    disks.free();
  }
}

export function replay(file: string, trace: Trace = null): Outcome {
  return run(JSON.parse(readFileSync(file, "utf8")) as SavedRun, trace);
}

/** Returns the run with its fault schedule if it fails, and null if it passes. */
function captureFailure(options: Options): SavedRun | null {
  const simulation = new Simulation(options);
  try {
    simulation.run();
    return null;
  } catch (error) {
    const [, invariant = ""] = /^Violation: (I\d+)/.exec(String(error)) ?? [];
    return { ...options, invariant, lengthMs: simulation.lengthMs, faults: simulation.faults };
  }
}

/** Minimizes a failing seed and writes the result to `file`. */
export function saveShrunk(seed: number, overrides: Overrides, file: string): void {
  const failure = captureFailure(optionsOf(seed, overrides));
  if (failure === null) throw new Error(`seed ${seed} does not fail`);
  const stillFails = (candidate: SavedRun): boolean =>
    captureFailure(candidate)?.invariant === failure.invariant;
  writeFileSync(file, `${JSON.stringify(shrink(failure, stillFails, shrinkTriesMax), null, 2)}\n`);
}
