// The search of both explorers. It ends only when it is complete, or with a violation and
// its trace. States are compared in full, not by a hash.
//
// A sent message stays in the network forever, which models any reordering, loss and duplication. So a
// state can do all that the same state with fewer messages can, and only the former is expanded.

import { elementAt } from "../../../src/base/arrays.ts";
import { fail } from "../violation.ts";

export interface SearchState {
  /** One bit for each interned message. */
  readonly sent: bigint;
}

interface Space<State> {
  /** Identifies everything but `sent`. */
  keyOf(state: State): string;
  /** Checks the invariants, which must not depend on `sent`, and returns the successors. */
  expand(state: State): readonly State[];
  traceOf(state: State): string;
}

export function search<State extends SearchState>(first: State, space: Space<State>) {
  /** By key: the sets of messages that no other one contains. */
  const visited = new Map<string, bigint[]>();
  /** By number of messages. The largest sets go first, because they make the others needless. */
  const waiting: { readonly key: string; readonly state: State }[][] = [];
  const visit = (key: string, state: State): void => {
    const { sent } = state;
    const known = visited.get(key) ?? [];
    if (known.some((other) => other === sent || (other & sent) === sent)) return;
    visited.set(key, [...known.filter((other) => (other & sent) !== other), sent]);
    (waiting[sent.toString(2).replaceAll("0", "").length] ??= []).push({ key, state });
  };
  const counts = { states: 0 };
  for (visit(space.keyOf(first), first); waiting.length > 0;) {
    const entry = waiting.at(-1)?.pop();
    if (entry === undefined) {
      waiting.pop();
      continue;
    }
    const { key, state } = entry;
    if (visited.get(key)?.includes(state.sent) !== true) continue;
    counts.states += 1;
    try {
      for (const next of space.expand(state)) visit(space.keyOf(next), next);
    } catch (error) {
      fail(`${error instanceof Error ? error.message : String(error)}${space.traceOf(state)}`);
    }
  }
  return counts;
}

/** Gives equal ids to values with equal texts. */
export class Interner<T> {
  readonly values: T[] = [];
  readonly #ids = new Map<string, number>();
  readonly #lists = new Map<bigint, readonly T[]>();

  idOf(text: string, create: () => T): number {
    const id = this.#ids.get(text) ?? this.values.push(create()) - 1;
    this.#ids.set(text, id);
    return id;
  }

  at(id: number): T {
    return elementAt(this.values, id);
  }

  /** Interns the values by their JSON, and returns one bit for each. */
  bitsOf(values: readonly T[]): bigint {
    const ids = values.map((value) => this.idOf(JSON.stringify(value), () => value));
    return ids.reduce((bits, id) => bits | (1n << BigInt(id)), 0n);
  }

  listOf(bits: bigint): readonly T[] {
    let list = this.#lists.get(bits);
    if (list === undefined) {
      const digits = bits.toString(2);
      list = this.values.filter((_, id) => digits.at(-1 - id) === "1");
      this.#lists.set(bits, list);
    }
    return list;
  }
}
