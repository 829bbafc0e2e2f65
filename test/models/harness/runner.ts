// Generates one sequence from each seed, runs it on a new node, and shrinks it if it fails.

import * as fc from "fast-check";
import { Deployment } from "./deployment.ts";
import { DifferenceError, Sequence } from "./sequence.ts";
import type { Steps, Subject } from "./subject.ts";

export interface SeedOptions {
  /** How long a failure may shrink. */
  readonly shrinkMs: number;
  /** The name of an open difference to treat as a failure. */
  readonly unlisted?: string | undefined;
}

export interface SeedReport {
  readonly script: readonly string[];
  /** The names of the open differences that the sequence met. */
  readonly met: ReadonlySet<string>;
  /** The shortest script that fails, with its difference. */
  readonly failure: string | null;
}

/** The first only ends a hang. The second keeps shrinking quick, once a failure is certain. */
const lagMsMax = 30_000;
const shrinkingLagMsMax = 2000;

function commandOf<State, System>(
  steps: Steps<State, System>,
): fc.AsyncCommand<Sequence<State, System>, null> {
  return {
    check: (sequence) => sequence.isEnabled(steps),
    run: (sequence) => sequence.run(steps),
    toString: () => steps.map(({ text }) => text).join(" || "),
  };
}

export async function runSeed<State, System>(
  subject: Subject<State, System>,
  seed: number,
  { shrinkMs, unlisted }: SeedOptions,
): Promise<SeedReport> {
  const openDifferences = subject.openDifferences.filter(({ name }) => name !== unlisted);
  const command = subject.steps.map((steps) => commandOf("text" in steps ? [steps] : steps));
  const commands = fc.commands([command], { maxCommands: subject.stepsMax, size: "max" });
  let original: Sequence<State, System> | undefined;
  let failure: { readonly view: string | null; readonly shrinkEndMs: number } | undefined;
  const property = fc.property(commands, async (generated) => {
    if (failure && performance.now() >= failure.shrinkEndMs) return;
    try {
      await using deployment = await Deployment.start();
      const sequence = new Sequence(subject, await subject.setUp(deployment), {
        openDifferences,
        lagMsMax: failure || unlisted ? shrinkingLagMsMax : lagMsMax,
      });
      original ??= sequence;
      await fc.asyncModelRun(() => ({ model: sequence, real: null }), generated);
    } catch (error) {
      const view = error instanceof DifferenceError ? error.view : null;
      failure ??= { view, shrinkEndMs: performance.now() + shrinkMs };
      // A shorter sequence that fails in another view shows another fault.
      if (view === failure.view) throw error;
    }
  });
  let text: string | null = null;
  try {
    await fc.assert(property, { seed, numRuns: 1, plugins: [fc.unbiased()] });
  } catch (error) {
    const cause = error instanceof Error ? (error.cause ?? error) : error;
    text = cause instanceof DifferenceError ? cause.message : Bun.inspect(cause);
  }
  return { script: original?.script ?? [], met: original?.met ?? new Set(), failure: text };
}
