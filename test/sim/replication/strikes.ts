// What goes wrong in one run, and what operators ask for meanwhile: each with its time and its own
// dice. The rates of a seed draw them, or a file names them, so that a run can be repeated with fewer.

import { Random } from "../../../src/base/random.ts";
import type { Rates } from "./rates.ts";

export class Dice extends Random {
  constructor(seed: number) {
    super([seed, seed ^ 0x2545f491, 0x1b873593, 0xcc9e2d51], 1);
  }

  chance(perMille: number): boolean {
    return perMille > 0 && this.below(1000) < perMille;
  }

  pick<T>(of: readonly T[]): T {
    const one = of[this.below(of.length)];
    if (one === undefined) throw new Error("a choice has choices");
    return one;
  }
}

/** On one node, each with its rate per mille for a round. */
const onNodes = {
  crash: (rates: Rates) => rates.crash,
  "power-cut": (rates: Rates) => rates.powerCut,
  "disk-loss": (rates: Rates) => rates.diskLoss,
  pause: (rates: Rates) => rates.pause,
  damage: (rates: Rates) => rates.damage,
  cut: (rates: Rates) => rates.cut,
  "metadata-stall": (rates: Rates) => rates.metadataStall,
  "slow-disk": (rates: Rates) => rates.slowSync / 20,
  "clock-jump": (rates: Rates) => rates.clock,
  "wrong-fence": (rates: Rates) => rates.assign / 20,
} as const;

/** On one partition. */
const onPartitions = {
  resign: (rates: Rates) => rates.assign,
  strategy: (rates: Rates) => rates.strategy,
  replace: (rates: Rates) => rates.replace,
  trim: (rates: Rates) => rates.trim,
  transfer: (rates: Rates) => rates.transfer,
} as const;

export type NodeStrike = keyof typeof onNodes;
export type PartitionStrike = keyof typeof onPartitions;

export interface Strike {
  /** Virtual milliseconds. */
  readonly at: number;
  readonly name: NodeStrike | PartitionStrike | "power-cut-of-all";
  /** Number of the node or of the partition. */
  readonly on: number;
  /** Of its dice. */
  readonly seed: number;
}

export interface Strikes {
  readonly all: readonly Strike[];
  /** Those of the round that is now. */
  due(now: number): readonly Strike[];
}

export class DrawnStrikes implements Strikes {
  readonly #dice: Dice;
  readonly #rates: Rates;
  readonly #nodes: number;
  readonly #partitions: number;
  readonly all: Strike[] = [];

  constructor(seed: number, rates: Rates, nodes: number, partitions: number) {
    this.#dice = new Dice(seed ^ 0x5bd1e995);
    this.#rates = rates;
    this.#nodes = nodes;
    this.#partitions = partitions;
  }

  due(at: number): readonly Strike[] {
    const { length } = this.all;
    this.#draw(at, onNodes, this.#nodes);
    if (this.#dice.chance(this.#rates.powerCutAll)) this.#add(at, "power-cut-of-all", 0);
    this.#draw(at, onPartitions, this.#partitions);
    return this.all.slice(length);
  }

  #draw<Name extends NodeStrike | PartitionStrike>(
    at: number,
    rateOf: Readonly<Record<Name, (rates: Rates) => number>>,
    count: number,
  ): void {
    for (let on = 0; on < count; on += 1)
      for (const name in rateOf)
        if (this.#dice.chance(rateOf[name](this.#rates))) this.#add(at, name, on);
  }

  #add(at: number, name: Strike["name"], on: number): void {
    this.all.push({ at, name, on, seed: this.#dice.uint32() });
  }
}

export class NamedStrikes implements Strikes {
  readonly all: readonly Strike[];

  constructor(all: readonly Strike[]) {
    this.all = all;
  }

  due(now: number): readonly Strike[] {
    return this.all.filter(({ at }) => at === now);
  }
}
