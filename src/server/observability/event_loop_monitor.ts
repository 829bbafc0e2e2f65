// Measures a thread's event loop lag and garbage collection cost. Each thread writes to its own
// shared memory, which the data thread reads during a metrics scrape.
//
// Bun emits no performance entries for GC, but it implements V8's GCProfiler. The profiler
// accumulates one record per collection, so it is read and restarted every second.

import { heapSize } from "bun:jsc";
import { GCProfiler } from "node:v8";

/** Indexes into a thread's statistics array. */
export const LoopStat = {
  ticks: 0,
  /** Total delay of all ticks, in ms. */
  lagMs: 1,
  /** Largest tick delay since the last scrape, in ms. */
  lagMsMax: 2,
  gcCount: 3,
  gcMs: 4,
  heapBytes: 5,
} as const;
const statCount = 6;

const gcSampleMs = 1000;

export function createLoopStats(): Float64Array {
  return new Float64Array(new SharedArrayBuffer(statCount * Float64Array.BYTES_PER_ELEMENT));
}

export class EventLoopMonitor {
  readonly #stats: Float64Array | null;
  #profiler = new GCProfiler();
  #lastTick = -1;
  #nextSampleAt = 0;

  /** Null disables monitoring. */
  constructor(stats: Float64Array | null) {
    this.#stats = stats;
    if (stats !== null) this.#profiler.start();
  }

  /** Records a tick at `now` (monotonic ms) that was due `intervalMs` after the previous one. */
  recordTick(now: number, intervalMs: number): void {
    const stats = this.#stats;
    if (stats === null) return;
    const lagMs = this.#lastTick < 0 ? 0 : Math.max(0, now - this.#lastTick - intervalMs);
    this.#lastTick = now;
    add(stats, LoopStat.ticks, 1);
    add(stats, LoopStat.lagMs, lagMs);
    if (lagMs > (stats[LoopStat.lagMsMax] ?? 0)) stats[LoopStat.lagMsMax] = lagMs;
    if (now >= this.#nextSampleAt) this.#sampleGc(now, stats);
  }

  #sampleGc(now: number, stats: Float64Array): void {
    this.#nextSampleAt = now + gcSampleMs;
    const collections = this.#profiler.stop()?.statistics ?? [];
    add(stats, LoopStat.gcCount, collections.length);
    for (const { cost } of collections) add(stats, LoopStat.gcMs, cost / 1000);
    // process.memoryUsage opens a file, which would crash the node when it has no descriptors left.
    stats[LoopStat.heapBytes] = heapSize();
    this.#profiler = new GCProfiler();
    this.#profiler.start();
  }
}

function add(stats: Float64Array, at: number, value: number): void {
  stats[at] = (stats[at] ?? 0) + value;
}
