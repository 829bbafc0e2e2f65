// Logs what the data thread is doing while it is stalled (ADR 394). It runs on the control thread.

import { readFileSync, write } from "node:fs";
import { f64At } from "../../base/arrays.ts";
import { Activity, labelAt } from "./stall_detector.ts";

/** Longer than a failover of thousands of partitions keeps the thread from ticking. */
const firstReportMs = 5000;
/** A longer gap between two checks is a pause of the whole process, or a jump of its clock. */
const countedGapMsMax = 1000;
/** The unit of the CPU times in /proc. Source: proc_pid_stat(5). */
const clockTickMs = 10;

/** The data thread is the main thread, whose ID is that of the process. Empty without /proc. */
function readOfDataThread(file: string): string {
  try {
    return readFileSync(`/proc/self/task/${process.pid}/${file}`, "latin1").trim();
  } catch {
    return "";
  }
}

function threadStatus(): { readonly state: string; readonly cpuMs: number } | null {
  const stat = readOfDataThread("stat");
  if (stat === "") return null;
  const fields = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
  return { state: fields[0] ?? "", cpuMs: clockTickMs * (Number(fields[11]) + Number(fields[12])) };
}

/**
 * The node's log is written by the data thread, so this bypasses it. The write does not block, because a
 * reader of standard error that has stopped may be the cause of the stall.
 */
function writeLine(event: string, fields: Readonly<Record<string, string | number>>): void {
  const line = { level: "warn", time: new Date().toISOString(), ...fields, event };
  write(2, `${JSON.stringify(line)}\n`, () => {});
}

export class StallReporter {
  readonly #counters: Float64Array;
  readonly #nodeId: number;
  readonly #log: typeof writeLine;
  #checkedAt = 0;
  #ticks = 0;
  #stalledMs = 0;
  #reportAtMs = firstReportMs;
  /** From early in the stall, so that a report can say what has happened since. */
  #baseline: { readonly stalledMs: number; readonly work: number; readonly cpuMs: number } | null =
    null;

  constructor(counters: Float64Array, nodeId: number, log = writeLine) {
    this.#counters = counters;
    this.#nodeId = nodeId;
    this.#log = log;
  }

  /** Call it several times per second. `now` is monotonic ms. Reports come at doubling intervals. */
  check(now: number): void {
    const gapMs = Math.min(now - this.#checkedAt, countedGapMsMax);
    this.#checkedAt = now;
    const ticks = f64At(this.#counters, Activity.ticks);
    // The data thread has no ticks until it has started.
    if (ticks !== this.#ticks || ticks === 0) return this.#endStall(ticks);
    this.#stalledMs += gapMs;
    const stalledMs = this.#stalledMs;
    if (stalledMs < firstReportMs / 5) return;
    const work = f64At(this.#counters, Activity.work);
    this.#baseline ??= { stalledMs, work, cpuMs: threadStatus()?.cpuMs ?? 0 };
    if (stalledMs < this.#reportAtMs) return;
    this.#reportAtMs *= 2;
    const status = threadStatus();
    this.#log("data-thread-stalled", {
      nodeId: this.#nodeId,
      stalledMs: Math.round(stalledMs),
      doing: this.#describeWork(),
      lastStep: labelAt(this.#counters, Activity.lastStep),
      lastHttpRoute: labelAt(this.#counters, Activity.lastHttpRoute),
      workCount: work - this.#baseline.work,
      ...(status !== null && {
        cpuPercent: Math.round(
          (100 * (status.cpuMs - this.#baseline.cpuMs)) / (stalledMs - this.#baseline.stalledMs),
        ),
        threadState: status.state,
        kernelFunction: readOfDataThread("wchan"),
        systemCall: readOfDataThread("syscall"),
      }),
    });
  }

  #describeWork(): string {
    if (f64At(this.#counters, Activity.isCollecting) > 0) return "garbage collection";
    return f64At(this.#counters, Activity.isStepping) > 0 ? "step" : "other";
  }

  #endStall(ticks: number): void {
    if (this.#reportAtMs > firstReportMs)
      this.#log("data-thread-resumed", {
        nodeId: this.#nodeId,
        stalledMs: Math.round(this.#stalledMs),
      });
    this.#ticks = ticks;
    this.#stalledMs = 0;
    this.#reportAtMs = firstReportMs;
    this.#baseline = null;
  }
}
