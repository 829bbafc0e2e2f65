// The event loop of one simulated thread. It can be paused, and it stops when its process exits.

import type { Clock } from "../clock.ts";

export const tickMs = 10;

export class EventLoop {
  readonly #clock: Clock;
  /** Events that became due during a pause. Null while the loop is running. */
  #backlog: (() => void)[] | null = null;
  isStopped = false;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  run(event: () => void): void {
    if (this.isStopped) return;
    if (this.#backlog === null) event();
    else this.#backlog.push(event);
  }

  readonly schedule = (delayMs: number, event: () => void): void => {
    this.#clock.schedule(delayMs, () => this.run(event));
  };

  /** Runs `event` now and then periodically. */
  repeat(intervalMs: number, event: () => void): void {
    event();
    this.schedule(intervalMs, () => this.repeat(intervalMs, event));
  }

  get isPaused(): boolean {
    return this.#backlog !== null;
  }

  pause(): void {
    this.#backlog ??= [];
  }

  resume(): void {
    const backlog = this.#backlog ?? [];
    this.#backlog = null;
    for (const event of backlog) this.run(event);
  }
}
