// JavaScriptCore collects mostly young objects, so resident memory grows by a few percent per hour
// under steady load. This forces a periodic full collection.

import { edenGC, heapSize } from "bun:jsc";

const intervalMs = 60_000;
/** A large heap produces more garbage and is collected without a pause. */
const largeIntervalMs = 10_000;
/** While the process is short of memory. Left to itself, the collector lets a heap triple. */
const shortIntervalMs = 2000;

/**
 * A heap up to this size is collected synchronously, in about 10 ms. With 100,000 partitions that
 * pause is 600 ms, so a larger heap is collected concurrently.
 */
const heapBytesMax = 32 * 1024 * 1024;

export class PeriodicGc {
  readonly #collect: (isSync: boolean) => void;
  readonly #heapBytes: () => number;
  readonly #clock: () => number;
  #dueAt: number;
  #lastAt: number;

  /** `clock` returns monotonic ms. */
  constructor(
    collect = (isSync: boolean) => void Bun.gc(isSync),
    heapBytes = heapSize,
    clock = () => performance.now(),
  ) {
    this.#collect = collect;
    this.#heapBytes = heapBytes;
    this.#clock = clock;
    this.#lastAt = clock();
    this.#dueAt = this.#lastAt + largeIntervalMs;
  }

  /** Most garbage is young, and collecting only that takes a tenth of the time. */
  collectNow(isFull: boolean): void {
    if (!isFull) return void edenGC();
    this.#lastAt = this.#clock();
    this.#collect(true);
  }

  /** Call on every tick of the thread. A thread without a `MemoryWatch` passes `isMemoryShort`. */
  tick(isMemoryShort?: () => boolean): void {
    const now = this.#clock();
    if (now < this.#dueAt) return;
    const isShort = isMemoryShort?.() ?? false;
    this.#dueAt = now + (isShort ? shortIntervalMs : largeIntervalMs);
    const isLarge = this.#heapBytes() > heapBytesMax;
    if (!isLarge && !isShort && now < this.#lastAt + intervalMs) return;
    this.#lastAt = now;
    this.#collect(!isLarge);
  }
}
