// The seeded random source of the simulators.

import { Random } from "../../src/base/random.ts";

export class SimRandom extends Random {
  readonly seed: number;

  constructor(seed: number) {
    super([seed, seed ^ 0x2545f491, 0x1b873593, 0xcc9e2d51], 1);
    this.seed = seed;
  }

  chance(perMille: number): boolean {
    return perMille > 0 && this.below(1000) < perMille;
  }

  pick<T>(choices: readonly T[]): T {
    const choice = choices[this.below(choices.length)];
    if (choice === undefined) throw new Error("cannot pick from an empty list");
    return choice;
  }

  /** Up to `count` distinct elements in random order. */
  sample<T>(choices: readonly T[], count: number): T[] {
    const rest = [...choices];
    return Array.from({ length: count }, () => rest.splice(this.below(rest.length), 1)).flat();
  }
}
