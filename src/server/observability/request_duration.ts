// The request latency histogram. It keeps plain counts, because prom-client's `observe` hashes the
// labels of every request, and its `get` is asynchronous, which a step cannot wait for.

import { f64At } from "../../base/arrays.ts";
import type { LatencyHistogram } from "../../contracts/host/node_contract.ts";

/** Upper bounds, from a read served from memory up to a stalled disk. */
const bucketsMs = [0.1, 0.25, 0.5, 1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 10_000];

interface Series {
  count: number;
  sumMs: number;
  /** By bucket, not cumulative. */
  readonly counts: Float64Array;
}

export class RequestDurations {
  readonly #series = new Map<string, Series>();

  observe(api: string, ms: number): void {
    let series = this.#series.get(api);
    if (series === undefined) {
      series = { count: 0, sumMs: 0, counts: new Float64Array(bucketsMs.length) };
      this.#series.set(api, series);
    }
    series.count += 1;
    series.sumMs += ms;
    let at = 0;
    while (ms > (bucketsMs[at] ?? Infinity)) at += 1;
    if (at < bucketsMs.length) series.counts[at] = f64At(series.counts, at) + 1;
  }

  /** The APIs that have been observed. */
  apis(): string[] {
    return [...this.#series.keys()];
  }

  sumMsOf(api: string): number {
    return this.#series.get(api)?.sumMs ?? 0;
  }

  histogramOf(api: string): LatencyHistogram {
    const series = this.#series.get(api);
    let count = 0;
    return {
      count: series?.count ?? 0,
      buckets: bucketsMs.map((ms, at) => {
        if (series !== undefined) count += f64At(series.counts, at);
        return { ms, count };
      }),
    };
  }
}
