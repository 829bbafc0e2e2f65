// Splits the resident memory of a node by what holds it.

import { sum } from "../harness/stats.ts";

/**
 * - `heaps`: the JavaScript heaps of the data and control threads, at their last collection.
 * - `code`: machine code from the JIT compilers.
 * - `files`: mapped files, mainly the parts of the executable that have run.
 * - `native`: the rest. That is the storage engine and the runtime, but also bytecode, garbage, freed
 *   pages that the allocator keeps, and the heaps of background workers.
 */
export const memoryParts = ["heaps", "code", "files", "native"] as const;

/** Bytes, which add up to the RSS. */
export type ResidentMemory = Readonly<Record<(typeof memoryParts)[number], number>>;

/** Takes the text of /proc/PID/smaps and of the node's /metrics. */
export function splitResidentMemory(smaps: string, metrics: string): ResidentMemory {
  const threads = metrics.matchAll(/^pyralog_heap_bytes\S* (\S+)$/gm);
  const heaps = sum(Array.from(threads, ([, bytes]) => Number(bytes)));
  const parts = { heaps, code: 0, files: 0, native: -heaps };
  const mappings = smaps.matchAll(/^\w+-\w+ ..(.).*?^Rss: +(\d+).*?^Anonymous: +(\d+)/gms);
  for (const [, execute, residentKib, anonymousKib] of mappings) {
    parts[execute === "x" ? "code" : "native"] += 1024 * Number(anonymousKib);
    parts.files += 1024 * (Number(residentKib) - Number(anonymousKib));
  }
  return parts;
}
