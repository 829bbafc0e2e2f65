// Medians, ratios of pairs and their uncertainty. Pure and deterministic: the resampling has a fixed
// seed, so the same samples always give the same interval.

export interface Interval {
  readonly median: number;
  /** Bounds of the 95 % bootstrap interval of the median. */
  readonly low: number;
  readonly high: number;
}

const resampleCount = 4_000;

/** Averages the two middle values of an even-sized list. Returns NaN for an empty list. */
export function median(values: readonly number[]): number {
  const sorted = [...values].sort((left, right) => left - right);
  const middle = Math.floor(sorted.length / 2);
  const upper = sorted[middle] ?? Number.NaN;
  if (sorted.length % 2 === 1) return upper;
  return ((sorted[middle - 1] ?? Number.NaN) + upper) / 2;
}

/** Returns `ours[i] / theirs[i]`. The lists must have equal length. */
export function pairRatios(ours: readonly number[], theirs: readonly number[]): number[] {
  if (ours.length !== theirs.length) throw new Error("pairs need two lists of equal length");
  return ours.map((value, index) => value / (theirs[index] ?? Number.NaN));
}

/**
 * Returns the median with its 95% percentile bootstrap interval (Efron). Few samples give a wide
 * interval.
 */
export function medianInterval(values: readonly number[]): Interval {
  const random = xorshift32(0x9e3779b9);
  const medians: number[] = [];
  for (let index = 0; index < resampleCount; index += 1) {
    const drawn = values.map(() => values[random() % values.length] ?? Number.NaN);
    medians.push(median(drawn));
  }
  medians.sort((left, right) => left - right);
  return {
    median: median(values),
    low: medians[Math.floor(resampleCount * 0.025)] ?? Number.NaN,
    high: medians[Math.ceil(resampleCount * 0.975) - 1] ?? Number.NaN,
  };
}

/** Marsaglia's xorshift with the triple 13, 17, 5; unsigned 32-bit results, never 0. */
function xorshift32(seed: number): () => number {
  let state = seed | 0;
  return () => {
    state ^= state << 13;
    state ^= state >>> 17;
    state ^= state << 5;
    return state >>> 0;
  };
}

/**
 * Theil-Sen slope of `values` over `times`, per unit of time: the median of the slopes between all
 * pairs of points. A few outliers, such as a collector's peaks, do not move it.
 */
export function slope(times: readonly number[], values: readonly number[]): number {
  const slopes: number[] = [];
  for (const [left, leftTime] of times.entries()) {
    for (let right = left + 1; right < times.length; right += 1) {
      const run = (times[right] ?? Number.NaN) - leftTime;
      slopes.push(((values[right] ?? Number.NaN) - (values[left] ?? Number.NaN)) / run);
    }
  }
  return median(slopes);
}

/** Three significant digits: more would claim a precision that no run has. */
export function rounded(value: number): number {
  return Number(value.toPrecision(3));
}

/** Returns the nearest-rank percentile. `quantile` is between 0 and 1. */
export function percentile(values: readonly number[], quantile: number): number {
  const sorted = [...values].sort((left, right) => left - right);
  return sorted[Math.ceil(sorted.length * quantile) - 1] ?? Number.NaN;
}

export function p95(values: readonly number[]): number {
  return percentile(values, 0.95);
}
