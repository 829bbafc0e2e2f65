// Bun's garbage collector does not know server.memory_limit, and lets large buffers pile up. The pools
// bound what is in use, so this collects the rest when the process comes close to the limit.

/** Assumed growth when the next sample is scheduled: 4 GB per second. */
const growthBytesPerMs = 4_000_000;
const intervalMs = { min: 2, max: 1000 };
/** Fractions of the limit. A collection needs RSS above its level, and a `step` of growth. */
const levels = { young: 0.6, full: 0.7, nearLimit: 0.75, step: 0.04 };
/** With less free memory, the garbage of each thread matters. */
const shortFreeBytes = 130_000_000;

let lastResidentBytes = 0;

/** Bun opens a file for each sample, so this repeats the last one while no descriptor is free. */
export function residentBytes(): number {
  try {
    return (lastResidentBytes = process.memoryUsage.rss());
  } catch {
    return lastResidentBytes;
  }
}

/** Whether threads without a `MemoryWatch` should collect often. `limit` is in bytes. */
export function isMemoryShort(limit = Infinity): boolean {
  return limit - residentBytes() < shortFreeBytes;
}

export class MemoryWatch {
  readonly #limit: number;
  readonly #collect: (isFull: boolean) => void;
  readonly #rss: () => number;
  #sampleAt = 0;
  /** The lowest fraction of the limit in use since the last collection. */
  #lowest = 0;

  /** `limit` and `rss` are in bytes. */
  constructor(limit: number, collect: (isFull: boolean) => void, rss = residentBytes) {
    this.#limit = limit;
    this.#collect = collect;
    this.#rss = rss;
  }

  /** Whether the last collection left the process close to the limit, and it has stayed there. */
  get isNearLimit(): boolean {
    return this.#lowest > levels.nearLimit;
  }

  /** Call on every tick and event, with monotonic ms. One turn of the event loop can allocate a lot. */
  tick(now: number): void {
    if (now < this.#sampleAt) return;
    const used = this.#rss() / this.#limit;
    const msUntilLevel = ((levels.young - used) * this.#limit) / growthBytesPerMs;
    this.#sampleAt = now + Math.min(intervalMs.max, Math.max(intervalMs.min, msUntilLevel));
    this.#lowest = Math.min(this.#lowest, used);
    if (used < levels.young || used < this.#lowest + levels.step) return;
    this.#collect(used > levels.full);
    this.#lowest = this.#rss() / this.#limit;
  }
}
