// The idle workers of a process send their periodic requests at the same moments. A thousand of them then
// wake a node once in five seconds, instead of keeping it busy. Each process has its own phase.

/** The ms until the process's age is next a multiple of `intervalMs`. */
export function msUntilBeat(intervalMs: number): number {
  return intervalMs - (Math.floor(performance.now()) % Math.max(1, intervalMs));
}
