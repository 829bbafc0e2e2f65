// The time by which records expire (ADR 115). Every pong carries its sender's wall clock, and the
// cluster's time is the latest that a majority of the reporting machines has reached. A reading is
// never extrapolated, so the result lags by the age of the pongs, and is never early.

import { elementAt } from "../../../base/arrays.ts";
import type { NodeId } from "../../../base/ids.ts";
import { type Environment, isOnline } from "../environment.ts";
import type { MessageHandlers, PartitionFeature } from "../features.ts";

export class ClusterClock implements PartitionFeature {
  readonly messages: MessageHandlers = { pong: (from, { wall }) => this.onReading(from, wall) };
  readonly #env: Environment;
  /** The last reading of each peer, and this node's clock when it arrived, in Unix ms. */
  readonly #readings = new Map<NodeId, { readonly wall: number; readonly ownWall: number }>();
  /** `time`, until the next tick. */
  #time: number | null = null;

  constructor(env: Environment) {
    this.#env = env;
  }

  onReading(node: NodeId, wall: number): void {
    this.#readings.set(node, { wall, ownWall: this.#env.wall });
  }

  tick(): void {
    this.#time = null;
  }

  /** Unix ms. On three or more machines, it is 0 until a second one has reported. */
  get time(): number {
    this.#time ??= this.#findTime();
    return this.#time;
  }

  /** The time to store with new data. A clock that is behind would make that expire early. */
  get stamp(): number {
    return Math.max(Math.floor(this.#env.wall), this.time);
  }

  /** How far this node's clock is at least ahead of (positive) or behind most other machines', in ms. */
  get skewMs(): number {
    const skews = this.#otherMachines().map(({ wall, ownWall }) => ownWall - wall);
    skews.sort((a, b) => Math.abs(a) - Math.abs(b));
    return skews.length === 0 ? 0 : lowerMedianOf(skews);
  }

  #findTime(): number {
    const { image } = this.#env;
    const clocks = [Math.floor(this.#env.wall), ...this.#otherMachines().map(({ wall }) => wall)];
    if (clocks.length === 1 && new Set([...image.nodes()].map(({ machine }) => machine)).size >= 3)
      return 0;
    return lowerMedianOf(clocks.sort((a, b) => a - b));
  }

  /** One reading for each, because the nodes of a machine share its clock. */
  #otherMachines() {
    const { image, settings } = this.#env;
    const online = [...this.#readings].filter(([node]) => isOnline(this.#env, node));
    const byMachine = new Map(online.map(([node, each]) => [image.nodeOf(node)?.machine, each]));
    byMachine.delete(image.nodeOf(settings.nodeId)?.machine);
    return [...byMachine.values()];
  }
}

function lowerMedianOf(sorted: readonly number[]): number {
  return elementAt(sorted, Math.floor((sorted.length - 1) / 2));
}
