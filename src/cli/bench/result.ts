// The result of a benchmark run, and its text and JSON reports.

import { bytes, count, milliseconds } from "../format.ts";
import { type Format, printMessage, showOne, writeOutput } from "../terminal.ts";
import type { Latencies } from "./histogram.ts";

export interface BenchResult {
  readonly topic: string;
  readonly recordBytes: number;
  /** Acknowledged records. */
  readonly records: number;
  readonly failed: number;
  /** Unix time. */
  readonly startedAtMs: number;
  readonly seconds: number;
  readonly latencies: Latencies;
}

export async function report(
  format: Format,
  { topic, recordBytes: size, startedAtMs, records, failed, seconds, latencies }: BenchResult,
): Promise<void> {
  const perSecond = records / seconds;
  const data = {
    topic,
    recordBytes: size,
    records,
    failed,
    startedAtMs,
    seconds,
    recordsPerSecond: perSecond,
    bytesPerSecond: perSecond * size,
    latencyMs: {
      mean: latencies.mean,
      p50: latencies.percentile(50),
      p90: latencies.percentile(90),
      p99: latencies.percentile(99),
      p999: latencies.percentile(99.9),
      max: latencies.max,
    },
    histogram: latencies.encode(),
  };
  const { latencyMs } = data;
  await showOne(format, data, [
    ["topic", topic],
    ["records", `${count(records)} of ${bytes(size)} in ${seconds.toFixed(1)} s`],
    ["rate", `${count(perSecond)} rec/s · ${bytes(perSecond * size)}/s`],
    [
      "latency",
      `p50 ${milliseconds(latencyMs.p50)} · p90 ${milliseconds(latencyMs.p90)} · ` +
        `p99 ${milliseconds(latencyMs.p99)} · p99.9 ${milliseconds(latencyMs.p999)} · ` +
        `max ${milliseconds(latencyMs.max)} ms`,
    ],
  ]);
  if (format !== "table" && format !== "wide") return;
  if (latencies.count > 0) await writeOutput(`\n${latencies.chart().join("\n")}\n`);
  if (failed > 0) printMessage(`${count(failed)} records were not acknowledged`);
}
