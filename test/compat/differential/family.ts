// What a command family consists of. To cover another API, add commands to a family in families/,
// or write a new family and list it in families.ts.

import * as fc from "fast-check";
import { type ApiName, apis } from "../../../src/wire/apis.ts";
import type { Session } from "./session.ts";

/**
 * One step of a sequence. It runs once against each server, and every response that it receives
 * through `Session.send` is compared. A command asserts nothing and must be runnable in any state,
 * because shrinking removes the commands before it.
 */
export interface Command {
  run(session: Session): Promise<unknown>;
  toString(): string;
}

export interface Family {
  readonly name: string;
  /** What the family covers, for the README of this folder. */
  readonly description: string;
  /** Its relative share of the sequences of a run. */
  readonly weight: number;
  /** The family changes broker-wide state, so its sequences run one at a time, after all others. */
  readonly isExclusive?: boolean;
  /** The first command of every sequence. */
  readonly setup: fc.Arbitrary<Command>;
  readonly commands: fc.Arbitrary<Command>;
  /** Removes what a sequence created. Its responses are not compared. */
  cleanUp(session: Session): Promise<unknown>;
}

/** Defines a command from generators for its arguments, which should be small, printable data. */
export function command<T>(
  name: string,
  args: { [K in keyof T]: fc.Arbitrary<T[K]> },
  run: (session: Session, args: T) => Promise<unknown>,
): fc.Arbitrary<Command> {
  return fc.record<T>(args).map((values) => {
    const text = `${name} ${JSON.stringify(values)}`;
    return { run: (session) => run(session, values), toString: () => text };
  });
}

export function weighted<T>(...choices: readonly [number, fc.Arbitrary<T>][]): fc.Arbitrary<T> {
  const entries = choices.map(([weight, arbitrary]) => ({ weight, arbitrary }));
  return fc.oneof({ withCrossShrink: true }, ...entries);
}

/** Generates the first value seven times out of eight, and shrinks toward it. */
export function mostly<const T extends readonly unknown[]>(...values: T): fc.Arbitrary<T[number]> {
  return weighted([7, fc.constant(values[0])], [1, fc.constantFrom(...values.slice(1))]);
}

/** Generates every supported version of an API from `min` on, favoring the latest. */
export function versionOf(api: ApiName, min = apis[api].versions[0]): fc.Arbitrary<number> {
  const max = apis[api].versions[1];
  return weighted([1, fc.constant(max)], [2, fc.integer({ min, max })]);
}
