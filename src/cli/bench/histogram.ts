// A latency histogram with three significant digits, and its text chart. Uses the JavaScript build
// of hdr-histogram-js, because the WebAssembly build needs initialization.

import {
  build,
  decodeFromCompressedBase64,
  encodeIntoCompressedBase64,
  type Histogram,
} from "hdr-histogram-js";
import { countLeading } from "../../base/arrays.ts";

/** Larger values are clamped to this. */
const microsecondsMax = 600_000_000;
const chartRowsMax = 12;
const barWidth = 40;

export class Latencies {
  readonly #histogram: Histogram = build({
    bitBucketSize: 64,
    autoResize: false,
    lowestDiscernibleValue: 1,
    highestTrackableValue: microsecondsMax,
    numberOfSignificantValueDigits: 3,
    useWebAssembly: false,
  });

  add(ms: number): void {
    this.#histogram.recordValue(Math.max(1, Math.min(microsecondsMax, Math.round(ms * 1000))));
  }

  /** Returns HdrHistogram's compressed V2 format in base64. Values are microseconds. */
  encode(): string {
    return encodeIntoCompressedBase64(this.#histogram);
  }

  /** Adds the values of an encoded histogram. Throws if it is malformed. */
  addEncoded(text: string): void {
    this.#histogram.add(decodeFromCompressedBase64(text, 64));
  }

  /**
   * In milliseconds. Capped at the maximum, because the histogram returns a bucket's upper bound.
   */
  percentile(percent: number): number {
    return Math.min(this.#histogram.getValueAtPercentile(percent) / 1000, this.max);
  }

  get count(): number {
    return this.#histogram.totalCount;
  }

  get max(): number {
    return this.#histogram.maxValue / 1000;
  }

  get mean(): number {
    return this.#histogram.mean / 1000;
  }

  /** Returns one bar per power-of-two bucket. */
  chart(): readonly string[] {
    const rows = this.#rows();
    const largest = Math.max(1, ...rows.map(({ count }) => count));
    return rows.map(({ from, to, count }) => {
      const bar = "█".repeat(Math.round((count / largest) * barWidth)).padEnd(barWidth);
      const percent = ((count / Math.max(1, this.count)) * 100).toFixed(1).padStart(5);
      return `${label(from)} – ${label(to)} ms  ${bar} ${percent} %`;
    });
  }

  #rows(): readonly { readonly from: number; readonly to: number; readonly count: number }[] {
    const smallest = this.#histogram.minNonZeroValue;
    const rows = [];
    let from = 1;
    while (from * 2 <= smallest) from *= 2;
    for (; from <= this.#histogram.maxValue; from *= 2) {
      const count = countBelow(this.#histogram, from * 2) - countBelow(this.#histogram, from);
      rows.push({ from: from / 1000, to: (from * 2) / 1000, count });
    }
    if (rows.length <= chartRowsMax) return rows;
    const [last] = rows.slice(-1);
    const shown = rows.slice(0, chartRowsMax);
    const rest = rows.slice(chartRowsMax).reduce((sum, { count }) => sum + count, 0);
    const overflowStart = shown.at(-1)?.to ?? 0;
    return [...shown, { from: overflowStart, to: last?.to ?? overflowStart, count: rest }];
  }
}

/** Counts the values below `bound` by binary search over percentiles. */
function countBelow(histogram: Histogram, bound: number): number {
  const { totalCount } = histogram;
  return countLeading(
    totalCount,
    (i) => histogram.getValueAtPercentile(((i + 1) / totalCount) * 100) < bound,
  );
}

function label(ms: number): string {
  const text = ms < 1 ? ms.toFixed(3) : ms < 10 ? ms.toFixed(2) : ms.toFixed(0);
  return text.padStart(7);
}
