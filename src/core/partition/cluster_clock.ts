// The cluster's time (ADR 270). Every pong carries its sender's wall clock, which this node advances by
// the time since it arrived. That is never ahead of the sender's clock, because a reading is already old
// when it arrives, and a jump of one of this node's two clocks does not count.
//
// The time is an interval from the lower to the upper median of the machines' clocks. Its ends differ
// only if half of the clocks disagree with the other half.
//
// Invariant: while at most one of three or more machines has a wrong clock, `time` is not ahead of the
// right clocks. Once a second machine has reported, `stamp` is not behind them.

import { elementAt } from "../../base/arrays.ts";
import type { NodeId } from "../../base/ids.ts";
import { type Environment, isOnline } from "./environment.ts";
import type { MessageHandlers, PartitionFeature } from "./features.ts";

/** A clock that differs by more is reported, and a larger step of the time counts as a jump. */
export const clockToleranceMs = 60_000;
/** Clocks agree within this time, which covers the age of a reading. */
const agreementMs = 1000;
/** Of this many readings, the one that was delayed least counts. */
const readingsMax = 4;
/** The wall clock has whole milliseconds. */
const roundingMs = 2;

interface Interval {
  readonly lowerMs: number | null;
  readonly upperMs: number;
  /** The metadata index, and this node's clock minus `#elapsedMs`. */
  readonly index: number;
  readonly baseMs: number;
}

export class ClusterClock implements PartitionFeature {
  readonly messages: MessageHandlers = { pong: (from, { wall }) => this.onReading(from, wall) };
  /**
   * Unix ms, for deciding that a stored time is due or has expired. It is 0 while this node's clock needs
   * a second opinion, and no peer has given one.
   */
  time = 0;
  /** Unix ms, for storing with new data, and as the start of a delay. It is never below `time`. */
  stamp = 0;
  /** How far this node's clock is at least ahead of (positive) or behind most other machines', in ms. */
  skewMs = 0;
  /** How often `stamp` has jumped back. */
  rewindCount = 0;
  readonly #env: Environment;
  /** For each peer: its recent readings minus `#elapsedMs`, oldest first. */
  readonly #differences = new Map<NodeId, number[]>();
  /** The readings since the last tick. Only the next tick's time is after their arrival. */
  #arrived: (readonly [node: NodeId, wall: number])[] = [];
  /**
   * The interval, in ms from this node's clock. It holds until a pong arrives, the metadata changes, or
   * that clock moves away from `#elapsedMs`. `lowerMs` is null without a second opinion.
   */
  #interval: Interval = { lowerMs: null, upperMs: 0, index: -1, baseMs: Number.NaN };
  /** By machine: how far its clock was ahead when a majority last agreed on another time. */
  readonly #errors = new Map<NodeId, number>();
  /** The time that both of this node's clocks have seen pass, and their values at the last tick. */
  #elapsedMs = 0;
  #now = 0;
  #ownWall = 0;
  /** The upper end of the interval at the last tick. */
  #upper = 0;
  /** The last forward jump of `stamp`. `at` is monotonic ms. */
  #jump = { at: -Infinity, ms: 0 };

  constructor(env: Environment) {
    this.#env = env;
  }

  /** Whether the time is known too vaguely to deliver on time, or not at all. */
  get isUncertain(): boolean {
    return this.stamp - this.time > 2 * agreementMs;
  }

  hasReadingOf(node: NodeId): boolean {
    return this.#differences.has(node);
  }

  /**
   * What was stamped before the returned time is at least `periodMs` old. A recent jump does not count:
   * a node that starts with a clock that is behind may have stamped data before its first pong.
   */
  timeBefore(periodMs: number): number {
    const { at, ms } = this.#jump;
    return this.time - periodMs - (this.#now < at + periodMs ? ms : 0);
  }

  onReading(node: NodeId, wall: number): void {
    this.#arrived.push([node, wall]);
    if (this.#differences.has(node)) return;
    this.#differences.set(node, []);
    this.#findInterval(new Map(this.#arrived));
    this.#update(0);
  }

  /** Advances `stamp` between two ticks, and returns it. */
  catchUp(msSinceTick: number): number {
    this.stamp = Math.max(this.stamp, this.#upper + Math.ceil(msSinceTick));
    return this.stamp;
  }

  /** Call at the start of each tick. */
  advance(): void {
    const { now, ownWall, image } = this.#env;
    const monotonicMs = now - this.#now;
    const wallMs = ownWall - this.#ownWall;
    this.#elapsedMs += monotonicMs < wallMs + roundingMs ? monotonicMs : Math.max(0, wallMs);
    this.#now = now;
    this.#ownWall = ownWall;
    const { index, baseMs } = this.#interval;
    const isSteady = Math.abs(ownWall - this.#elapsedMs - baseMs) < roundingMs;
    if (this.#arrived.length > 0 || index !== image.index || !isSteady) {
      for (const [node, wall] of new Map(this.#arrived)) {
        const recent = this.#differences.get(node)?.slice(1 - readingsMax) ?? [];
        this.#differences.set(node, [...recent, wall - this.#elapsedMs]);
      }
      this.#arrived = [];
      this.#findInterval(new Map());
    }
    this.#update(monotonicMs);
  }

  #findInterval(arrived: ReadonlyMap<NodeId, number>): void {
    const own = Math.floor(this.#ownWall);
    const clocks = this.#otherMachines(arrived);
    const skews = Array.from(clocks.values(), (clock) => own - clock);
    const isAlone = skews.length === 0;
    this.skewMs = isAlone ? 0 : mediansOf(skews, (a, b) => Math.abs(a) - Math.abs(b))[0];
    const [lower, upper] = isAlone ? [own, own] : this.#vote(clocks.set(this.#ownMachine, own));
    this.#interval = {
      lowerMs: isAlone && this.#needsSecondOpinion ? null : lower - own,
      // A peer's reading lags a little, so this node's own clock is the better one if it agrees.
      upperMs: own > upper && own <= upper + agreementMs ? 0 : upper - own,
      index: this.#env.image.index,
      baseMs: this.#ownWall - this.#elapsedMs,
    };
  }

  #update(passedMs: number): void {
    const { lowerMs, upperMs } = this.#interval;
    const own = Math.floor(this.#ownWall);
    const lower = lowerMs === null ? 0 : own + lowerMs;
    const upper = own + upperMs;
    const jumpMs = upper - this.stamp - passedMs;
    if (jumpMs > clockToleranceMs && this.stamp > 0) this.#jump = { at: this.#now, ms: jumpMs };
    if (jumpMs < -clockToleranceMs) this.rewindCount += 1;
    this.time = lower;
    this.#upper = upper;
    // The varying age of the readings must not make timestamps go backward.
    if (upper > this.stamp || upper < this.stamp - agreementMs) this.stamp = upper;
  }

  /**
   * Returns the interval. A clock that was outvoted stays usable while a machine is down:
   *
   * 1. The clock of machine 3 is a day ahead of those of machines 1 and 2.
   * 2. Machine 2 restarts. Machines 1 and 3 cannot outvote each other.
   * 3. Without its known error, the clock of machine 3 still agrees with that of machine 1.
   */
  #vote(clocks: ReadonlyMap<NodeId, number>): [lower: number, upper: number] {
    const [lower, upper] = mediansOf([...clocks.values()]);
    const errors = this.#errors;
    if (upper - lower > agreementMs)
      return mediansOf(Array.from(clocks, ([machine, time]) => time - (errors.get(machine) ?? 0)));
    for (const [machine, time] of clocks)
      if (Math.abs(time - lower) > agreementMs) errors.set(machine, time - lower);
      else errors.delete(machine);
    return [lower, upper];
  }

  get #ownMachine(): NodeId {
    return this.#env.image.machineOf(this.#env.settings.nodeId);
  }

  /** One clock for each, because the nodes of a machine share it. */
  #otherMachines(arrived: ReadonlyMap<NodeId, number>): Map<NodeId, number> {
    const clocks = new Map<NodeId, number>();
    for (const [node, differences] of this.#differences) {
      const time = Math.max(arrived.get(node) ?? 0, this.#elapsedMs + Math.max(...differences));
      if (isOnline(this.#env, node)) clocks.set(this.#env.image.machineOf(node), Math.floor(time));
      else this.#differences.delete(node);
    }
    clocks.delete(this.#ownMachine);
    return clocks;
  }

  /** Only a single machine trusts its own clock, and one of two while the other is offline. */
  get #needsSecondOpinion(): boolean {
    const own = this.#ownMachine;
    let other: NodeId | null = null;
    for (const { node, machine } of this.#env.image.nodes()) {
      if (machine === own) continue;
      if (isOnline(this.#env, node) || (other !== null && other !== machine)) return true;
      other = machine;
    }
    return false;
  }
}

/** Sorts `values`, and returns the lower and the upper median. */
function mediansOf(values: number[], compare = (a: number, b: number) => a - b): [number, number] {
  values.sort(compare);
  return [elementAt(values, (values.length - 1) >> 1), elementAt(values, values.length >> 1)];
}
