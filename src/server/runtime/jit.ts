// JavaScriptCore compiles startup code although it runs once, which only takes CPU from the threads
// that run it.

import { isCpuScarce } from "./cpu_quota.ts";

const thresholdScale = 8;
/** Compiling everything in the first seconds of load would use up a small CPU quota. */
const laterScale = isCpuScarce ? 4 : 1;
const startupMs = 300;

/** Raises this thread's JIT thresholds for the duration of a typical startup. */
export function deferJit(): void {
  Bun.unsafe.setJITPolicy(thresholdScale);
  setTimeout(() => Bun.unsafe.setJITPolicy(laterScale), startupMs).unref();
}
