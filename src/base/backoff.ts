// The one rule for a wait that grows while something keeps failing. A caller adds its own jitter.

/** More would exceed any limit, and would turn a `firstMs` of 0 into NaN. */
const doublingsMax = 31;

/** Returns `firstMs`, doubled `doublings` times, but at most `maxMs`. */
export function exponentialBackoffMs(firstMs: number, doublings: number, maxMs: number): number {
  return Math.min(firstMs * 2 ** Math.min(doublings, doublingsMax), maxMs);
}
