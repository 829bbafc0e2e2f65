// Ticks every 10 ms while the thread has work. Without work the interval doubles after every few
// ticks, up to 100 ms, so that a light load costs few ticks and an idle node almost no CPU. New work
// triggers an immediate tick and restores the fast rate. A timer is therefore late by at most 10 ms or
// a third of the time since the last work, and never by more than 100 ms.

import { isCpuScarce } from "../runtime/cgroup.ts";

/** Ticks would take a large part of a small CPU quota. */
export const tickMs = isCpuScarce ? 20 : 10;
const idleTickMs = 100;
/** Ticks without work after which the interval doubles. */
const idleTicksPerInterval = 7;

export class Ticker {
  readonly #tick: (now: number, intervalMs: number) => void;
  readonly #isBusy: () => boolean;
  #timer: ReturnType<typeof setInterval> | null = null;
  #intervalMs = tickMs;
  /** Ticks without work at the current interval. */
  #idleTicks = 0;

  /** `tick` receives monotonic ms and the scheduled interval. `isBusy` reports background work. */
  constructor(tick: (now: number, intervalMs: number) => void, isBusy: () => boolean) {
    this.#tick = tick;
    this.#isBusy = isBusy;
  }

  start(): void {
    this.#fire(tickMs);
    this.#run(tickMs);
  }

  stop(): void {
    if (this.#timer !== null) clearInterval(this.#timer);
    this.#timer = null;
  }

  /** Reports new work. */
  touch(): void {
    this.#idleTicks = 0;
    const intervalMs = this.#intervalMs;
    if (this.#timer === null || intervalMs === tickMs) return;
    this.#run(tickMs);
    // With the new interval, the time since the last tick would count as a pause.
    this.#fire(intervalMs);
  }

  #run(intervalMs: number): void {
    this.stop();
    this.#intervalMs = intervalMs;
    this.#idleTicks = 0;
    this.#timer = setInterval(() => this.#fire(intervalMs), intervalMs);
  }

  #fire(intervalMs: number): void {
    this.#tick(Bun.nanoseconds() / 1e6, intervalMs);
    this.#idleTicks = this.#isBusy() ? 0 : this.#idleTicks + 1;
    if (this.#timer === null) return;
    if (this.#idleTicks === 0 && this.#intervalMs !== tickMs) this.#run(tickMs);
    else if (this.#idleTicks >= idleTicksPerInterval && this.#intervalMs < idleTickMs)
      this.#run(Math.min(2 * this.#intervalMs, idleTickMs));
  }
}
