// The time by which records are due: the latest that a majority of the reporting machines has reached.
//
// `ClusterClock` has the same rule, but lags by the age of the pongs, up to seconds. This clock advances
// each reading by the time since it arrived. That is still never ahead of the peer's clock, because a
// reading is already old when it arrives, and a jump of one of this node's two clocks does not count.

import { elementAt } from "../../../base/arrays.ts";
import type { NodeId } from "../../../base/ids.ts";
import { type Environment, isOnline } from "../../partition/partition.ts";

/** Of this many readings, the one that was delayed least counts. */
const readingsMax = 4;
/** The wall clock has whole milliseconds. */
const roundingMs = 2;

export class DueClock {
  readonly #env: Environment;
  /** The readings since the last tick, in Unix ms. Only the next tick's time is after their arrival. */
  readonly #arrived = new Map<NodeId, number>();
  /** For each peer: its clock minus `#elapsedMs`, oldest first. */
  readonly #differences = new Map<NodeId, number[]>();
  /** The time that both of this node's clocks have seen pass, and their values at the last tick. */
  #elapsedMs = 0;
  #now = 0;
  #wall = 0;
  /** `time`, until the next tick. */
  #time: number | null = null;

  constructor(env: Environment) {
    this.#env = env;
  }

  onReading(node: NodeId, wall: number): void {
    this.#arrived.set(node, wall);
  }

  /** While the clock is not in use, it keeps only each peer's last reading, which then counts as new. */
  tick(isInUse: boolean): void {
    const { now, wall } = this.#env;
    const monotonicMs = now - this.#now;
    const wallMs = wall - this.#wall;
    this.#elapsedMs += monotonicMs < wallMs + roundingMs ? monotonicMs : Math.max(0, wallMs);
    this.#now = now;
    this.#wall = wall;
    this.#time = null;
    if (!isInUse && this.#differences.size > 0) this.#differences.clear();
    if (!isInUse || this.#arrived.size === 0) return;
    for (const [node, reading] of this.#arrived) {
      const recent = this.#differences.get(node)?.slice(1 - readingsMax) ?? [];
      this.#differences.set(node, [...recent, reading - this.#elapsedMs]);
    }
    this.#arrived.clear();
  }

  /** Unix ms. It is 0 while this node's clock needs a second opinion, and no peer has given one. */
  get time(): number {
    this.#time ??= this.#findTime();
    return this.#time;
  }

  #findTime(): number {
    const { image, settings, wall } = this.#env;
    const byMachine = new Map<NodeId, number>();
    for (const [node, differences] of this.#differences)
      if (isOnline(this.#env, node))
        byMachine.set(image.machineOf(node), this.#elapsedMs + Math.max(...differences));
      else this.#differences.delete(node);
    const own = image.machineOf(settings.nodeId);
    byMachine.set(own, wall);
    if (byMachine.size === 1) {
      const others = [...image.nodes()].filter(({ machine }) => machine !== own);
      const hasMajority = new Set(others.map(({ machine }) => machine)).size < 2;
      if (!hasMajority || others.some(({ node }) => isOnline(this.#env, node))) return 0;
    }
    const clocks = [...byMachine.values()].sort((a, b) => a - b);
    return Math.floor(elementAt(clocks, Math.floor((clocks.length - 1) / 2)));
  }
}
