// A thread collects its whole heap from time to time. Left alone, the engine collects what is young
// and lets the rest spread, and resident memory creeps up by some percent an hour under steady load.

const intervalMs = 60_000;
/** Of a large heap, which leaves more garbage and is not stopped for it. */
const largeIntervalMs = 10_000;

/**
 * A heap up to this size is collected at once, in some 10 ms. A larger one, of a hundred thousand
 * partitions, stood still for 600 ms: there the engine is only asked, and collects beside the thread.
 */
const heapBytesMax = 32 * 1024 * 1024;

export class FullCollection {
  readonly #collect: (atOnce: boolean) => void;
  readonly #heapBytes: () => number;
  readonly #clock: () => number;
  #dueAt: number;
  #lastAt: number;

  /** `clock` counts monotonic ms. */
  constructor(
    collect = (atOnce: boolean) => void Bun.gc(atOnce),
    heapBytes = () => process.memoryUsage().heapUsed,
    clock = () => performance.now(),
  ) {
    this.#collect = collect;
    this.#heapBytes = heapBytes;
    this.#clock = clock;
    this.#lastAt = clock();
    this.#dueAt = this.#lastAt + largeIntervalMs;
  }

  /** A tick of the thread's loop. */
  beat(): void {
    const now = this.#clock();
    if (now < this.#dueAt) return;
    this.#dueAt = now + largeIntervalMs;
    const isLarge = this.#heapBytes() > heapBytesMax;
    if (!isLarge && now < this.#lastAt + intervalMs) return;
    this.#lastAt = now;
    this.#collect(!isLarge);
  }
}
