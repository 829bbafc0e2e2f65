// Metrics of the process and its threads.

import { readdirSync, readFileSync, statSync } from "node:fs";
import { Counter, Gauge } from "prom-client";
import { residentBytes } from "../runtime/memory_watch.ts";
import { LoopStat } from "./event_loop_monitor.ts";
import {
  type MetricSources,
  type Sample,
  type Metric,
  collected,
  counter,
  gauge,
} from "./metric_sources.ts";

export function processMetrics({ version, loopStats, traceSpans }: MetricSources): Metric[] {
  const perThread =
    (index: number, scale = 1) =>
    () =>
      Object.entries(loopStats).map(
        ([thread, stats]): Sample => [thread, (stats[index] ?? 0) * scale],
      );
  const takeLagMax = () => {
    const samples = perThread(LoopStat.lagMsMax, 1e-3)();
    for (const stats of Object.values(loopStats)) stats[LoopStat.lagMsMax] = 0;
    return samples;
  };
  const cpuSeconds = () => {
    const { user, system } = process.cpuUsage();
    return (user + system) / 1e6;
  };
  return [
    counter(
      "trace_spans_total",
      "Spans sent to the collector.",
      () => Object.entries(traceSpans),
      "result",
    ),
    gauge("build_info", "Always 1.", () => [[version, 1]], "version"),
    counter("loop_ticks_total", "Event loop timer ticks.", perThread(LoopStat.ticks), "thread"),
    counter("loop_lag_seconds_total", "Event loop lag.", perThread(LoopStat.lagMs, 1e-3), "thread"),
    gauge(
      "loop_lag_seconds_max",
      "Largest event loop lag since the last scrape.",
      takeLagMax,
      "thread",
    ),
    counter("gc_collections_total", "Garbage collections.", perThread(LoopStat.gcCount), "thread"),
    counter(
      "gc_seconds_total",
      "Garbage collection time.",
      perThread(LoopStat.gcMs, 1e-3),
      "thread",
    ),
    gauge("heap_bytes", "JavaScript heap size.", perThread(LoopStat.heapBytes), "thread"),
    counter("thread_cpu_seconds_total", "CPU time by thread name.", threadCpuSeconds, "thread"),
    // Standard names. collectDefaultMetrics would also start an event loop monitor of its own.
    new Counter(
      collected("process_cpu_seconds_total", "User and system CPU time.", cpuSeconds, []),
    ),
    new Gauge(collected("process_resident_memory_bytes", "Resident memory.", residentBytes, [])),
    new Gauge(collected("process_open_fds", "Open file descriptors.", countOpenFds, [])),
  ];
}

/** NaN if they cannot be listed, which itself takes a free descriptor. */
function countOpenFds(): number {
  try {
    // Since Linux 6.2 the size is the count. Listing 30,000 descriptors takes 15 ms.
    return (
      (process.platform === "linux" && statSync("/dev/fd").size) || readdirSync("/dev/fd").length
    );
  } catch {
    return Number.NaN;
  }
}

/** Linux's USER_HZ on every architecture that we build for. */
const clockTicksPerSecond = 100;

/** One sample per thread. The counter adds up threads that share a name. */
function* threadCpuSeconds(): Generator<Sample> {
  try {
    for (const id of readdirSync("/proc/self/task")) {
      const line = readFileSync(`/proc/self/task/${id}/stat`, "utf8");
      const name = line.slice(line.indexOf("(") + 1, line.lastIndexOf(")"));
      const fields = line.slice(line.lastIndexOf(")") + 2).split(" ");
      yield [name, (Number(fields[11]) + Number(fields[12])) / clockTicksPerSecond];
    }
  } catch {
    // There is no /proc, or a thread exited during the scan. Report the threads read so far.
  }
}
