// How long requests take, by API: counts of ranges of time, in plain numbers, since every request adds
// to them.

import { apiOf } from "../../wire/apis.ts";

/** Ends of the ranges: from a batch that was read from memory to a disk that hangs. */
const rangesMs = [0.1, 0.25, 0.5, 1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1000, 2500, 10_000];

export interface Latency {
  /** Name of the API. */
  readonly api: string;
  readonly count: number;
  readonly seconds: number;
  /** How many requests took so many seconds at most, from the shortest range on. */
  readonly within: readonly (readonly [seconds: number, count: number])[];
}

export class Latencies {
  /** By API key: a count for each range, one for what took longer, and the sum of all in ms. */
  readonly #rows: Float64Array[] = [];

  add(apiKey: number, ms: number): void {
    const row = (this.#rows[apiKey] ??= new Float64Array(rangesMs.length + 2));
    let range = 0;
    while (ms > (rangesMs[range] ?? Number.POSITIVE_INFINITY)) range += 1;
    row[range] = (row[range] ?? 0) + 1;
    row[rangesMs.length + 1] = (row[rangesMs.length + 1] ?? 0) + ms;
  }

  /** Of each API that was asked for. */
  *entries(): Generator<Latency> {
    for (const [key, row] of this.#rows.entries()) {
      // The keys of APIs that nobody has asked for are holes.
      if (row === undefined) continue;
      let count = 0;
      const within = rangesMs.map((ms, range) => {
        count += row[range] ?? 0;
        return [ms / 1000, count] as const;
      });
      count += row[rangesMs.length] ?? 0;
      const seconds = (row[rangesMs.length + 1] ?? 0) / 1000;
      yield { api: apiOf(key)?.name ?? `${key}`, count, seconds, within };
    }
  }
}
