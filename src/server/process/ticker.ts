// Ticks every 10 ms while the thread has work, and every 100 ms after an idle second, so that an
// idle node uses almost no CPU. New work triggers an immediate tick and restores the fast rate. On
// an idle node, timers fire up to 100 ms late.

export const tickMs = 10;
const idleTickMs = 100;
/** Fast ticks without work before the ticker slows down. */
const idleTicksMin = 100;

export class Ticker {
  readonly #tick: (now: number, intervalMs: number) => void;
  readonly #isBusy: () => boolean;
  #timer: ReturnType<typeof setInterval> | null = null;
  #intervalMs = tickMs;
  /** Ticks since the last work. */
  #idleTicks = 0;

  /** `tick` receives monotonic ms and the scheduled interval. `isBusy` reports background work. */
  constructor(tick: (now: number, intervalMs: number) => void, isBusy: () => boolean) {
    this.#tick = tick;
    this.#isBusy = isBusy;
  }

  start(): void {
    this.#fire();
    this.#run(tickMs);
  }

  stop(): void {
    if (this.#timer !== null) clearInterval(this.#timer);
    this.#timer = null;
  }

  /** Reports new work. */
  touch(): void {
    this.#idleTicks = 0;
    if (this.#timer === null || this.#intervalMs === tickMs) return;
    this.#run(tickMs);
    this.#fire();
  }

  #run(intervalMs: number): void {
    this.stop();
    this.#intervalMs = intervalMs;
    this.#timer = setInterval(() => this.#fire(), intervalMs);
  }

  #fire(): void {
    this.#tick(Bun.nanoseconds() / 1e6, this.#intervalMs);
    this.#idleTicks = this.#isBusy() ? 0 : this.#idleTicks + 1;
    if (this.#timer === null) return;
    if (this.#idleTicks >= idleTicksMin && this.#intervalMs === tickMs) this.#run(idleTickMs);
    else if (this.#idleTicks === 0 && this.#intervalMs !== tickMs) this.#run(tickMs);
  }
}
