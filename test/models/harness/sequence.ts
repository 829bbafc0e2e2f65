// Runs the steps of one sequence on the product and on its model, and compares them after each step.
//
// Concurrent steps may take effect in any order, so the model has a set of possible states. A state stays
// in the set while the results and the views agree with it. If none is left, the product differs.

import { inspect } from "node:util";
import type { Difference, OpenDifference, Steps, Subject, View } from "./subject.ts";

/** A difference that is not in the list of open ones. Its message is the script that leads to it. */
export class DifferenceError extends Error {
  readonly view: string;

  constructor({ view, expected, actual, script }: Difference<unknown>) {
    const show = (value: unknown) => inspect(value, { depth: null, breakLength: 100 });
    const lines = script.map((line, index) => `${String(index + 1).padStart(3)}. ${line}`);
    super(
      `${lines.join("\n")}\n${view} differs\n  model:   ${show(expected)}\n  product: ${show(actual)}`,
    );
    this.view = view;
  }
}

export interface SequenceOptions<State> {
  readonly openDifferences: readonly OpenDifference<State>[];
  /** How long a view that lags may differ. */
  readonly lagMsMax: number;
}

/** A view that lags may look like an open difference for a moment. */
const openLagMsMax = 500;

interface Candidate<State> {
  readonly before: State;
  readonly state: State;
  readonly results: readonly unknown[];
}

function ordersOf(indexes: readonly number[]): number[][] {
  if (indexes.length <= 1) return [[...indexes]];
  return indexes.flatMap((first, at) =>
    ordersOf(indexes.toSpliced(at, 1)).map((rest) => [first, ...rest]),
  );
}

async function outcomeOf(action: () => Promise<unknown>): Promise<unknown> {
  try {
    return await action();
  } catch (error) {
    return { error: error instanceof Error ? error.message : String(error) };
  }
}

export class Sequence<State, System> {
  readonly script: string[] = [];
  /** The names of the open differences that the sequence has met. */
  readonly met = new Set<string>();
  readonly #views: readonly View<State, System>[];
  readonly #system: System;
  readonly #options: SequenceOptions<State>;
  #candidates: readonly Candidate<State>[];
  /** An open difference has left the product in a state that the model does not have. */
  #hasDiverged = false;

  constructor(subject: Subject<State, System>, system: System, options: SequenceOptions<State>) {
    const state = subject.initialState();
    this.#views = subject.views;
    this.#system = system;
    this.#options = options;
    this.#candidates = [{ before: state, state, results: [] }];
  }

  isEnabled(steps: Steps<State, System>): boolean {
    return !this.#hasDiverged && steps.every((step) => this.#allows(step));
  }

  /** Throws a `DifferenceError` if a result or a view differs in a way that is not listed. */
  async run(steps: Steps<State, System>): Promise<void> {
    this.script.push(steps.map(({ text }) => text).join("  ||  "));
    const actual = await Promise.all(
      steps.map((step) => outcomeOf(() => step.run(this.#system, this.#state))),
    );
    this.#candidates = this.#candidates.flatMap(({ state: before }) =>
      ordersOf([...steps.keys()]).map((order) => {
        const state = structuredClone(before);
        const results: unknown[] = steps.map(() => undefined);
        for (const index of order) results[index] = steps[index]?.apply(state, actual[index]);
        return { before, state, results };
      }),
    );
    this.#settle(this.#narrow("result", actual, ({ results }) => results));
    for (const view of this.#views)
      if (!this.#hasDiverged && this.#allows(view)) await this.#compare(view);
    this.#candidates = this.#candidates.filter(
      ({ state }, index, all) => all.findIndex((c) => Bun.deepEquals(c.state, state)) === index,
    );
  }

  get #state(): State {
    const [first] = this.#candidates;
    if (first === undefined) throw new Error("the model has no state");
    return first.state;
  }

  #allows(action: { isEnabled?(state: State): boolean }): boolean {
    return this.#candidates.every(({ state }) => action.isEnabled?.(state) ?? true);
  }

  async #compare(view: View<State, System>): Promise<void> {
    const startMs = performance.now();
    for (;;) {
      const waitedMs = performance.now() - startMs;
      const actual = await outcomeOf(() => view.read(this.#system, this.#state));
      const differences = this.#narrow(view.name, actual, (c) => view.expected(c.state, actual));
      const limitMs = this.#openEntryOf(differences) ? openLagMsMax : this.#options.lagMsMax;
      if (differences.length === 0 || !view.lags || waitedMs > limitMs)
        return this.#settle(differences);
      await Bun.sleep(Math.min(250, 10 + waitedMs / 4));
    }
  }

  /** Keeps the states that agree with `actual`. If none does, keeps all and returns their differences. */
  #narrow(view: string, actual: unknown, expectedOf: (candidate: Candidate<State>) => unknown) {
    const agreeing = this.#candidates.filter((each) => Bun.deepEquals(expectedOf(each), actual));
    if (agreeing.length > 0) this.#candidates = agreeing;
    return (agreeing.length > 0 ? [] : this.#candidates).map(
      (each): Difference<State> => ({
        view,
        expected: expectedOf(each),
        actual,
        before: each.before,
        state: each.state,
        script: this.script,
      }),
    );
  }

  #openEntryOf(differences: readonly Difference<State>[]): OpenDifference<State> | undefined {
    return this.#options.openDifferences.find((entry) =>
      differences.some((difference) => entry.matches(difference)),
    );
  }

  #settle(differences: readonly Difference<State>[]): void {
    const [first] = differences;
    if (first === undefined) return;
    const entry = this.#openEntryOf(differences);
    if (entry === undefined) throw new DifferenceError(first);
    this.met.add(entry.name);
    if (!entry.continues) this.#hasDiverged = true;
  }
}
