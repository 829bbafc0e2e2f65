// Keeps the process below server.memory_limit. The pools bound what is in use, but the collector does
// not know the limit, and lets large buffers pile up. Charges are also estimates, so as a last resort
// the largest clients lose their connections. See ADR 114 for the remedies close to the limit.

import { closeSync, existsSync, openSync, readSync } from "node:fs";

/** Assumed growth when the next sample is scheduled: 4 GB per second. */
const growthBytesPerMs = 4_000_000;
const intervalMs = { min: 2, max: 1000 };
/** Fractions of the limit. Each remedy needs RSS above its level, and a `step` of growth. */
export const memoryLevels = { young: 0.6, full: 0.8, shed: 0.85, reset: 0.87, step: 0.04 };
/**
 * Free bytes below the limit, at which further remedies start. They do not scale with it, because they
 * cover what the node's threads allocate at once, and a full collection of a large heap is slow.
 */
const freeBytes = { heapGrowth: 200_000_000, short: 130_000_000, pause: 85_000_000 };
/** The allocator returns freed memory after 100 ms. Pauses take at most a fifth of the time. */
const pauseMs = { step: 5, max: 120, interval: 600 };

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

/** Whether the process is so close to `limit`, in bytes, that the garbage of each thread matters. */
export function isMemoryShort(limit = Infinity): boolean {
  return limit - residentBytes() < freeBytes.short;
}

/** The blocks that hold this thread's objects, including their free cells. 0 without a free descriptor. */
function heapBlockBytes(): number {
  try {
    return process.memoryUsage().heapTotal;
  } catch {
    return 0;
  }
}

export interface Remedies {
  collect(isFull: boolean): void;
  /** Blocks the thread. */
  sleep(ms: number): void;
  /** Evicts what clients hold beyond this fraction of their pools, if a full collection was not enough. */
  shed(keptFraction: number): void;
}

export class MemoryWatch {
  readonly #limit: number;
  readonly #remedies: Remedies;
  readonly #rss: () => number;
  readonly #blocks: () => number;
  #sampleAt = 0;
  #pauseAt = 0;
  /** The lowest fraction of the limit in use since the last remedy. */
  #lowest = 0;
  /** The least that the heap's blocks have taken since the last full collection, in bytes. */
  #lowestBlocks = Infinity;

  /** `limit`, `rss` and `blocks` are in bytes. */
  constructor(limit: number, remedies: Remedies, rss = residentBytes, blocks = heapBlockBytes) {
    this.#limit = limit;
    this.#remedies = remedies;
    this.#rss = rss;
    this.#blocks = blocks;
  }

  /** Call on every tick and event, with monotonic ms. One turn of the event loop can allocate a lot. */
  tick(now: number): void {
    if (now < this.#sampleAt) return;
    const { young, full, shed, step } = memoryLevels;
    const used = this.#rss() / this.#limit;
    const headroom = (young - used) * this.#limit;
    this.#sampleAt = now + msUntilGrown(headroom);
    this.#lowest = Math.min(this.#lowest, used);
    if (headroom > 0 || used < this.#lowest + step / 2) return;
    const free = (1 - used) * this.#limit;
    const isUrgent =
      free < freeBytes.pause || (free < freeBytes.heapGrowth && this.#hasHeapGrown());
    if (!isUrgent && used < this.#lowest + step) return;
    const isFull = isUrgent || used > full;
    this.#remedies.collect(isFull);
    if (isFull) this.#lowestBlocks = this.#blocks() || Infinity;
    if (isUrgent && now >= this.#pauseAt) this.#pause(now);
    this.#lowest = this.#rss() / this.#limit;
    if (this.#lowest > shed) this.#remedies.shed(this.#lowest > shed + step ? 1 / 8 : 1 / 2);
  }

  /**
   * The allocator returns the free parts of a thread's pages only while that thread is idle. The other
   * threads also get no new work meanwhile.
   */
  #pause(now: number): void {
    for (let ms = 0; ms < pauseMs.max; ms += pauseMs.step) {
      if (this.#limit - this.#rss() >= freeBytes.pause) return;
      this.#remedies.sleep(pauseMs.step);
      this.#pauseAt = now + (pauseMs.interval * (ms + pauseMs.step)) / pauseMs.max;
    }
  }

  /**
   * The collector never moves an object, so one that lives long keeps its block. Blocks that were
   * added for garbage therefore stay, and a heap that was collected late remains twice its size.
   */
  #hasHeapGrown(): boolean {
    const blocks = this.#blocks();
    if (blocks === 0) return false;
    this.#lowestBlocks = Math.min(this.#lowestBlocks, blocks);
    return blocks >= this.#lowestBlocks + (this.#limit * memoryLevels.step) / 2;
  }
}
