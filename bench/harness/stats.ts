// Statistics of benchmark samples.

export function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}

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
