// The fault schedule of a replication run, including operator actions. Each fault has its own seed,
// so that the shrinker can remove one without changing the others.

import { SimRandom } from "../../random.ts";
import type { Rates } from "./rates.ts";

/** Node faults, each with its probability per mille and round. */
const onNodes = {
  crash: (rates: Rates) => rates.crash,
  "power-cut": (rates: Rates) => rates.powerCut,
  "disk-loss": (rates: Rates) => rates.diskLoss,
  pause: (rates: Rates) => rates.pause,
  corruption: (rates: Rates) => rates.corruption,
  partition: (rates: Rates) => rates.partition,
  "metadata-stall": (rates: Rates) => rates.metadataStall,
  "slow-disk": (rates: Rates) => rates.slowSync / 20,
  "clock-jump": (rates: Rates) => rates.clock,
  "wrong-fence": (rates: Rates) => rates.assign / 20,
} as const;

/** Operator actions on a partition. */
const onPartitions = {
  resign: (rates: Rates) => rates.assign,
  strategy: (rates: Rates) => rates.strategy,
  replace: (rates: Rates) => rates.replace,
  trim: (rates: Rates) => rates.trim,
  transfer: (rates: Rates) => rates.transfer,
} as const;

export type NodeFault = keyof typeof onNodes;
export type PartitionFault = keyof typeof onPartitions;

export interface Fault {
  /** Virtual milliseconds. */
  readonly at: number;
  readonly name: NodeFault | PartitionFault | "power-cut-of-all";
  /** The target node or partition. */
  readonly on: number;
  /** Seeds the fault's own random choices. */
  readonly seed: number;
}

export interface FaultSchedule {
  readonly all: readonly Fault[];
  /** Returns the faults of the current round. */
  due(now: number): readonly Fault[];
}

export class RandomFaults implements FaultSchedule {
  readonly #random: SimRandom;
  readonly #rates: Rates;
  readonly #nodes: number;
  readonly #partitions: number;
  readonly all: Fault[] = [];

  constructor(seed: number, rates: Rates, nodes: number, partitions: number) {
    this.#random = new SimRandom(seed ^ 0x5bd1e995);
    this.#rates = rates;
    this.#nodes = nodes;
    this.#partitions = partitions;
  }

  due(at: number): readonly Fault[] {
    const { length } = this.all;
    this.#draw(at, onNodes, this.#nodes);
    if (this.#random.chance(this.#rates.powerCutAll)) this.#add(at, "power-cut-of-all", 0);
    this.#draw(at, onPartitions, this.#partitions);
    return this.all.slice(length);
  }

  #draw<Name extends NodeFault | PartitionFault>(
    at: number,
    rateOf: Readonly<Record<Name, (rates: Rates) => number>>,
    count: number,
  ): void {
    for (let on = 0; on < count; on += 1)
      for (const name in rateOf)
        if (this.#random.chance(rateOf[name](this.#rates))) this.#add(at, name, on);
  }

  #add(at: number, name: Fault["name"], on: number): void {
    this.all.push({ at, name, on, seed: this.#random.uint32() });
  }
}

export class ScriptedFaults implements FaultSchedule {
  readonly all: readonly Fault[];

  constructor(all: readonly Fault[]) {
    this.all = all;
  }

  due(now: number): readonly Fault[] {
    return this.all.filter(({ at }) => at === now);
  }
}
