// Measures server CPU, with the JIT compiler threads counted separately.

import { readdirSync, readFileSync } from "node:fs";
import { treeOf } from "../../test/harness/process/proc.ts";
import type { System } from "../systems/system.ts";

/**
 * The compiler threads of HotSpot and JavaScriptCore. A `HelperThread` also marks objects for the garbage
 * collector. An older executable has a `HeapHelper` for that, which must count in the same way.
 */
const jitThread = /^(C[12] Compiler|HelperThread|JITWorker|HeapHelper)/;

/** Returns the name and CPU seconds of each running thread of a process, by thread ID. */
export function threadCpuSeconds(pid: number): Map<number, { name: string; seconds: number }> {
  const threads = new Map<number, { name: string; seconds: number }>();
  for (const id of readdirSync(`/proc/${pid}/task`)) {
    const read = (file: string) => readFileSync(`/proc/${pid}/task/${id}/${file}`, "utf8");
    try {
      threads.set(Number(id), {
        name: read("comm").trim(),
        seconds: Number.parseInt(read("schedstat"), 10) / 1e9,
      });
    } catch {
      // The thread has exited.
    }
  }
  return threads;
}

/** Returns a function that reports the CPU seconds of all main threads since this call. */
export function startDataThreadMeter({ members }: System): () => number {
  const total = () =>
    members.reduce((sum, { pid }) => sum + (threadCpuSeconds(pid).get(pid)?.seconds ?? NaN), 0);
  const start = total();
  return () => total() - start;
}

interface Processes {
  readonly members: readonly { readonly pid: number }[];
  cpuSeconds(): number;
}

function processesOf({ members }: Processes): number[] {
  return members.flatMap(({ pid }) => treeOf(pid));
}

/**
 * Returns a function that reports the CPU used since this call. `seconds` excludes JIT compilation,
 * which ends on a long-running server. `jitShare` is compilation's fraction of the total.
 */
export function startCpuMeter(system: Processes): () => { seconds: number; jitShare: number } {
  const threads = () => new Map(processesOf(system).flatMap((pid) => [...threadCpuSeconds(pid)]));
  const before = threads();
  const start = system.cpuSeconds();
  return () => {
    const total = system.cpuSeconds() - start;
    let jit = 0;
    for (const [id, { name, seconds }] of threads())
      if (jitThread.test(name)) jit += seconds - (before.get(id)?.seconds ?? 0);
    return { seconds: Math.max(0, total - jit), jitShare: total === 0 ? 0 : jit / total };
  };
}
