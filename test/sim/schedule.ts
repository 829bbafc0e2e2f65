// In which order a node steps what has come in: as it came, or as a seed says.

import type { Input } from "../../src/base/node_contract.ts";
import type { Random } from "../../src/base/random.ts";

/**
 * Where an input comes from; each peer has a connection of its own. Within one origin the order is
 * kept, except that reads may overtake.
 */
export type Origin = "client" | "control" | "disk" | "read" | `peer ${number}`;

/** What waits to be stepped. An input is made only when it is taken: a read sees the disk of then. */
export interface Schedule {
  push(origin: Origin, make: () => Input): void;
  /** Null: nothing is left. */
  next(): Input | null;
}

export class InOrder implements Schedule {
  readonly #waiting: (() => Input)[] = [];

  push(_origin: Origin, make: () => Input): void {
    this.#waiting.push(make);
  }

  next(): Input | null {
    return this.#waiting.shift()?.() ?? null;
  }
}

/** Any order that threads, sockets and disks could bring about. */
export class Shuffled implements Schedule {
  readonly #random: Random;
  readonly #waiting = new Map<Origin, (() => Input)[]>();
  readonly #held = new Set<Origin>();

  constructor(random: Random) {
    this.#random = random;
  }

  push(origin: Origin, make: () => Input): void {
    const waiting = this.#waiting.get(origin);
    if (waiting === undefined) this.#waiting.set(origin, [make]);
    else waiting.push(make);
  }

  next(): Input | null {
    const origins = [...this.#waiting].filter(
      ([origin, waiting]) => waiting.length > 0 && !this.#held.has(origin),
    );
    const [origin, waiting] = origins[this.#random.below(origins.length)] ?? [];
    if (waiting === undefined) return null;
    const at = origin === "read" ? this.#random.below(waiting.length) : 0;
    return waiting.splice(at, 1)[0]?.() ?? null;
  }

  /** Nothing from there is heard until `release`. */
  hold(origin: Origin): void {
    this.#held.add(origin);
  }

  release(): void {
    this.#held.clear();
  }

  /** The connection has broken: what was on its way is gone. */
  lose(origin: Origin): void {
    this.#waiting.delete(origin);
  }
}
