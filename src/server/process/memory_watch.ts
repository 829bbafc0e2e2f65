// Keeps the process below server.memory_limit. The pools bound what is in use, but the collector does
// not know the limit, and lets large buffers pile up. Charges are also estimates, so as a last resort
// the largest clients lose their connections.

import { closeSync, existsSync, openSync, readSync } from "node:fs";

/** Assumed growth when the next sample is scheduled: 4 GB per second. */
const growthBytesPerMs = 4_000_000;
const intervalMs = { min: 2, max: 1000 };
/** Fractions of the limit. Each remedy needs RSS above its level, and a `step` of growth. */
export const memoryLevels = { young: 0.6, full: 0.8, shed: 0.85, reset: 0.87, step: 0.04 };

/** The time until the next sample, if RSS may grow by `headroom` bytes without a remedy. */
export function msUntilGrown(headroom: number): number {
  return Math.min(intervalMs.max, Math.max(intervalMs.min, headroom / growthBytesPerMs));
}

/** Stays open, because Bun opens a file for each sample, and a flood can take every descriptor. */
let status = existsSync("/proc/self/status") ? openSync("/proc/self/status", "r") : null;
const statusText = Buffer.alloc(16 * 1024);

/** Call in a thread that will be terminated, because its files stay open until the process ends. */
export function closeStatusFile(): void {
  if (status !== null) closeSync(status);
  status = null;
}

/** The resident memory of the process. Source: VmRSS in proc_pid_status(5). */
export function residentBytes(): number {
  try {
    return process.memoryUsage.rss();
  } catch (error) {
    if (status === null) throw error;
    const length = readSync(status, statusText, 0, statusText.length, 0);
    return 1024 * Number(/^VmRSS:\s+(\d+)/m.exec(statusText.toString("latin1", 0, length))?.[1]);
  }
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
    const headroom = (memoryLevels.young - used) * this.#limit;
    this.#sampleAt = now + msUntilGrown(headroom);
    this.#lowest = Math.min(this.#lowest, used);
    if (headroom > 0 || used < this.#lowest + memoryLevels.step) return;
    this.#remedies.collect(used > memoryLevels.full);
    this.#lowest = this.#rss() / this.#limit;
    if (this.#lowest > memoryLevels.shed) this.#remedies.shed();
  }
}
