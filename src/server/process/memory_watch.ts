// Keeps the process below server.memory_limit. The pools bound what is in use, but the collector does
// not know the limit, and lets large buffers pile up. Charges are also estimates, so as a last resort
// the largest clients lose their connections.

/** Assumed growth when the next sample is scheduled: 4 GB per second. */
const growthBytesPerMs = 4_000_000;
const intervalMs = { min: 2, max: 1000 };
/** Fractions of the limit. Each remedy needs RSS above its level, and a `step` of growth. */
const levels = { young: 0.6, full: 0.8, shed: 0.85, step: 0.04 };

let lastResidentBytes = 0;

/** Returns the previous sample while no descriptor is free, because Bun opens a file for it. */
export function residentBytes(): number {
  try {
    lastResidentBytes = process.memoryUsage.rss();
  } catch {
    // The error has no code. The shortage ends with the next scan (ADR 79).
  }
  return lastResidentBytes;
}

export interface Remedies {
  collect(isFull: boolean): void;
  /** Evicts what clients hold. It is called only if a full collection was not enough. */
  shed(): void;
}

export class MemoryWatch {
  readonly #limit: number;
  readonly #remedies: Remedies;
  readonly #rss: () => number;
  #sampleAt = 0;
  /** The lowest fraction of the limit in use since the last remedy. */
  #lowest = 0;

  /** `limit` and `rss` are in bytes. */
  constructor(limit: number, remedies: Remedies, rss = residentBytes) {
    this.#limit = limit;
    this.#remedies = remedies;
    this.#rss = rss;
  }

  /** Call on every tick and event, with monotonic ms. One turn of the event loop can allocate a lot. */
  tick(now: number): void {
    if (now < this.#sampleAt) return;
    const used = this.#rss() / this.#limit;
    const headroom = (levels.young - used) * this.#limit;
    this.#sampleAt =
      now + Math.min(intervalMs.max, Math.max(intervalMs.min, headroom / growthBytesPerMs));
    this.#lowest = Math.min(this.#lowest, used);
    if (headroom > 0 || used < this.#lowest + levels.step) return;
    this.#remedies.collect(used > levels.full);
    this.#lowest = this.#rss() / this.#limit;
    if (this.#lowest > levels.shed) this.#remedies.shed();
  }
}
