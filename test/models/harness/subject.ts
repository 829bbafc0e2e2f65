// What a model gives the runner: its state, the steps that change it, and the views that show it.

import type { Arbitrary } from "fast-check";
import type { Deployment } from "./deployment.ts";

/**
 * One thing that a user does. `System` is the product, with whatever the steps keep about it, such as
 * receipts. A step is run again while a failure shrinks, so it keeps nothing itself.
 */
export interface Step<State, System> {
  /** One line of the script that a failure prints. */
  readonly text: string;
  /** A step that makes no sense in this state is left out. */
  isEnabled?(state: State): boolean;
  /** Runs the step on the product. A thrown error becomes the result `{ error: message }`. */
  run(system: System, state: State): Promise<unknown>;
  /**
   * Changes the model's state, and returns the result that the product must have given. Where the
   * product has a choice, such as which job it delivers, the model takes the choice from `actual`.
   */
  apply(state: State, actual: unknown): unknown;
}

/** Steps that run at the same time, and may take effect in any order. */
export type Steps<State, System> = readonly Step<State, System>[];

/** One way to look at the product. It changes nothing, and is compared after every step. */
export interface View<State, System> {
  readonly name: string;
  /** The view may lag behind, as a metric does. The runner reads it again until it agrees. */
  readonly lags?: boolean;
  isEnabled?(state: State): boolean;
  /** A thrown error becomes the value `{ error: message }`. */
  read(system: System, state: State): Promise<unknown>;
  /** Where several values are right, returns `actual` if it is one of them. */
  expected(state: State, actual: unknown): unknown;
}

export interface Difference<State> {
  /** The name of the view, or "result" for the results of the last steps, which are in an array. */
  readonly view: string;
  readonly expected: unknown;
  readonly actual: unknown;
  /** The model's state before and after the last line of the script. */
  readonly before: State;
  readonly state: State;
  /** The text of each step so far. Concurrent steps share a line. */
  readonly script: readonly string[];
}

/** A fault of the product that is known and not yet fixed. */
export interface OpenDifference<State> {
  /** A short name, for the report and for `--shrink`. */
  readonly name: string;
  /** What the product does wrong. */
  readonly fault: string;
  /** The fault only shows a wrong view, so the sequence can go on. Otherwise, it ends there. */
  readonly continues?: boolean;
  matches(difference: Difference<State>): boolean;
}

export interface Subject<State, System> {
  /** The runner copies states with `structuredClone`, so a state is plain data. */
  initialState(): State;
  /** Prepares a sequence on a new node. `deployment.stack` releases things when the sequence ends. */
  setUp(deployment: Deployment): Promise<System>;
  /** Generates one line of a script. Use `fc.oneof` for weights, and `fc.tuple` for concurrent steps. */
  readonly steps: Arbitrary<Step<State, System> | Steps<State, System>>;
  readonly stepsMax: number;
  readonly views: readonly View<State, System>[];
  readonly openDifferences: readonly OpenDifference<State>[];
}
