// Startup code runs once, so compiling it would only take CPU from the threads that run it.

const thresholdScale = 8;
const startupMs = 300;

/** Raises this thread's JIT thresholds for the duration of a typical startup. */
export function deferJit(): void {
  Bun.unsafe.setJITPolicy(thresholdScale);
  setTimeout(() => Bun.unsafe.setJITPolicy(1), startupMs).unref();
}
