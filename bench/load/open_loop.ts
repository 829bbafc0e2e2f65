// Runs the native open-loop generator and reads its result.

import { output } from "../../test/harness/process/child.ts";
import { nativeProgram } from "../native/native.ts";

export interface LatencyOptions {
  readonly address: string;
  readonly topic: string;
  readonly sizeBytes: number;
  readonly requestsPerSecond: number;
  readonly count: number;
  /** Requests at the start that are sent but not counted. */
  readonly warmupCount: number;
  /** Spreads requests over several topics and partitions. `topic` names the first topic. */
  readonly spread?: { readonly topics: number; readonly partitions: number };
}

export interface Latency {
  readonly count: number;
  readonly requests_per_s: number;
  readonly p50_us: number;
  readonly p90_us: number;
  readonly p99_us: number;
  readonly p999_us: number;
  readonly max_us: number;
  /** The generator's own send delay. It is included in every latency, equally for all systems. */
  readonly send_late_p50_us: number;
  readonly send_late_p99_us: number;
  /** [bucket upper bound, count] pairs in ascending order. They can be summed across runs. */
  readonly histogram_ns: readonly (readonly [number, number])[];
}

export async function measureLatency(options: LatencyOptions): Promise<Latency> {
  const program = await nativeProgram("open_loop");
  const numbers = [
    options.sizeBytes,
    options.requestsPerSecond,
    options.count,
    options.warmupCount,
  ].map(String);
  const { spread } = options;
  const flags = spread ? ["--spread", `${spread.topics}`, `${spread.partitions}`] : [];
  const text = await output([program, options.address, options.topic, ...numbers, ...flags]);
  return JSON.parse(text) as Latency; // proof: open_loop.zig prints exactly these fields
}

/** The percentiles of one run, keyed by their result field names. */
export function latencyFigures(result: Latency): Record<string, number> {
  const { p50_us, p90_us, p99_us, p999_us, max_us } = result;
  return { p50_us, p90_us, p99_us, p999_us, max_us };
}

/** Returns a percentile over several runs, in microseconds. `quantile` is between 0 and 1. */
export function mergedPercentileMicros(runs: readonly Latency[], quantile: number): number {
  const buckets = new Map<number, number>();
  let total = 0;
  for (const run of runs) {
    for (const [value, count] of run.histogram_ns) {
      buckets.set(value, (buckets.get(value) ?? 0) + count);
      total += count;
    }
  }
  let seen = 0;
  for (const [value, count] of [...buckets].sort(([left], [right]) => left - right)) {
    seen += count;
    if (seen >= quantile * total) return value / 1000;
  }
  return 0;
}
