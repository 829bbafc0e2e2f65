// JavaScriptCore compiles the code of a startup or a failover although it is over before that pays off.
// With few cores, the compiler's threads only take CPU from the threads that run it.

import { isCpuScarce } from "./cgroup.ts";

const thresholdScale = 8;
/** Compiling everything in the first seconds of load would use up a small CPU quota. */
const laterScale = isCpuScarce ? 4 : 1;
const startupMs = 300;

/** Raises this thread's JIT thresholds for the duration of a typical startup. */
export function deferJit(): void {
  Bun.unsafe.setJITPolicy(thresholdScale);
  setTimeout(() => Bun.unsafe.setJITPolicy(laterScale), startupMs).unref();
}

const failoverScale = 30;
const failoverMs = 1000;
/** A flapping link must not keep the compiler off. */
const failoverIntervalMs = 10_000;
let nextHoldAt = 0;

/** Raises this thread's JIT thresholds for the duration of a large failover (ADR 150). */
export function holdJit(): void {
  const now = performance.now();
  if (now < nextHoldAt) return;
  nextHoldAt = now + failoverIntervalMs;
  Bun.unsafe.setJITPolicy(failoverScale);
  setTimeout(() => Bun.unsafe.setJITPolicy(laterScale), failoverMs).unref();
}
