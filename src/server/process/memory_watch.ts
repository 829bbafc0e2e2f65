// Keeps garbage from taking the process over server.memory_limit. The pools bound what is in use, but
// the collector does not know the limit, and lets large buffers pile up.

/** Assumed growth when the next sample is scheduled: 4 GB per second. */
const growthBytesPerMs = 4_000_000;
const intervalMs = { min: 2, max: 1000 };

export class MemoryWatch {
  readonly #limit: number;
  readonly #onShort: (isUrgent: boolean) => void;
  readonly #rss: () => number;
  #sampleAt = 0;
  /** The lowest RSS since `onShort` was last called. */
  #lowest = 0;

  /**
   * `onShort` is called each time that RSS is above 60% of `limit` and has grown by 5% of it.
   * `isUrgent` is true above 80%.
   */
  constructor(
    limit: number,
    onShort: (isUrgent: boolean) => void,
    rss = () => process.memoryUsage.rss(),
  ) {
    this.#limit = limit;
    this.#onShort = onShort;
    this.#rss = rss;
  }

  /** Call on every tick and event, with monotonic ms. One turn of the event loop can allocate a lot. */
  tick(now: number): void {
    if (now < this.#sampleAt) return;
    const rss = this.#rss();
    const headroom = 0.6 * this.#limit - rss;
    this.#sampleAt =
      now + Math.min(intervalMs.max, Math.max(intervalMs.min, headroom / growthBytesPerMs));
    this.#lowest = Math.min(this.#lowest, rss);
    if (headroom > 0 || rss < this.#lowest + 0.05 * this.#limit) return;
    this.#onShort(rss > 0.8 * this.#limit);
    this.#lowest = this.#rss();
  }
}
