// Detects interference from other processes. On a shared machine, identical runs have varied by a
// factor of 2.2. Each run therefore waits for low CPU pressure first, and records how much CPU
// other processes used while it ran.

import { cpus } from "node:os";
import {
  cpuPressureMicros,
  machineTimes,
  treeCpuSeconds,
} from "../../test/harness/process/proc.ts";
import { ThrottledDevice } from "../../test/harness/disks/throttled_device.ts";

/** A run waits while tasks are stalled on CPU for more than this fraction of the time. */
const pressureShareMax = 0.08;
/** A run is contended if other processes used more than this many CPUs. */
export const foreignShareMax = 0.12;
const sampleMs = 250;
/** kthreadd, the parent of all kernel threads. */
const kernelThreadsPid = 2;

/** Samples CPU pressure until it is low, giving up after `triesMax` samples. */
export async function waitForQuiet(triesMax: number): Promise<void> {
  for (let tries = 0; tries < triesMax; tries += 1)
    if ((await samplePressure()) < pressureShareMax) return;
}

async function samplePressure(): Promise<number> {
  const startMs = performance.now();
  const startMicros = cpuPressureMicros();
  await Bun.sleep(sampleMs);
  return (cpuPressureMicros() - startMicros) / 1000 / (performance.now() - startMs);
}

/**
 * Cumulative CPU seconds. `ownSeconds` covers this process, its servers and load generators, and the
 * kernel threads and throttled devices that write their data.
 */
export interface CpuSample {
  readonly wallSeconds: number;
  readonly busySeconds: number;
  readonly stealSeconds: number;
  readonly ownSeconds: number;
}

export function sampleCpu(): CpuSample {
  return {
    ...machineTimes(),
    wallSeconds: performance.now() / 1000,
    ownSeconds:
      treeCpuSeconds(process.pid) + treeCpuSeconds(kernelThreadsPid) + ThrottledDevice.cpuSeconds(),
  };
}

export interface Contention {
  /** The average number of CPUs used by other processes. */
  readonly foreign: number;
  /** The average number of CPUs stolen by the hypervisor. */
  readonly steal: number;
}

export function contentionBetween(start: CpuSample, end: CpuSample): Contention {
  const elapsed = end.wallSeconds - start.wallSeconds;
  const busy = end.busySeconds - start.busySeconds;
  const own = end.ownSeconds - start.ownSeconds;
  // Both sides count in ticks of 10 ms, so a short quiet run may come out below zero.
  const foreign = Math.max(0, busy - own) / elapsed;
  return { foreign, steal: (end.stealSeconds - start.stealSeconds) / elapsed };
}

/** The fraction of all cores' time in which they ran nothing. */
export function idleShareBetween(start: CpuSample, end: CpuSample): number {
  const used = end.busySeconds + end.stealSeconds - start.busySeconds - start.stealSeconds;
  return Math.max(0, 1 - used / (end.wallSeconds - start.wallSeconds) / cpus().length);
}
