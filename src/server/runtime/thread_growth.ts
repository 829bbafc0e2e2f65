// Bun does not report the memory of a Worker, so this attributes the growth of the process to one of its
// threads. Linux counts page faults by thread, and a thread takes one for each page that it touches
// first. Source: proc_pid_stat(5).

import { readdirSync, readFileSync, readlinkSync } from "node:fs";

/** Pages can be larger, so faults give only a lower bound of the memory that a thread has added. */
const pageBytesMin = 4096;
/** The index of `minflt` among the fields after the thread's name. */
const minorFaultsIndex = 7;
/** This thread of JavaScriptCore touches the pages for small objects before other threads use them. */
const warmUpName = "(JSCWarmUp)";

interface Faults {
  readonly own: number;
  readonly all: number;
  /** The warm-up thread ends when it is idle, so a later one can have another ID. */
  readonly warmUp: { readonly id: string; readonly count: number } | null;
}

/** The IDs of the threads that the last search found to have other names. */
let otherThreads = new Set<string>();

/** The calling thread's directory in /proc, or null on other platforms. */
export function currentThreadPath(): string | null {
  try {
    return `/proc/${readlinkSync("/proc/thread-self")}`;
  } catch {
    return null;
  }
}

/**
 * Starts a measurement. The function that it returns takes the bytes by which the process has grown
 * since, and estimates the thread's part. That is all of them if /proc cannot be read.
 */
export function threadGrowth(path: string | null): (processBytes: number) => number {
  const start = faultsOf(path);
  return (processBytes) => {
    // A thread that had just started still had the name of its parent.
    otherThreads.clear();
    const now = faultsOf(path);
    if (start === null || now === null) return processBytes;
    const own = now.own - start.own;
    const all = now.all - start.all;
    const warmUpStart = start.warmUp?.id === now.warmUp?.id ? start.warmUp?.count : 0;
    const warmUp = (now.warmUp?.count ?? 0) - (warmUpStart ?? 0);
    // Threads share the warm-up thread's faults in proportion to their own.
    const ownBytes = (pageBytesMin * own * all) / Math.max(1, own, all - warmUp);
    const otherBytes = pageBytesMin * all - ownBytes;
    return Math.max(ownBytes, processBytes - otherBytes);
  };
}

function faultsOf(path: string | null): Faults | null {
  if (path === null) return null;
  try {
    const own = faultCountOf(readFileSync(`${path}/stat`, "latin1"));
    return { own, warmUp: findWarmUp(), all: process.resourceUsage().minorPageFault };
  } catch {
    return null;
  }
}

function faultCountOf(stat: string): number {
  return Number(stat.slice(stat.lastIndexOf(")") + 2).split(" ")[minorFaultsIndex]);
}

function findWarmUp(): Faults["warmUp"] {
  const ids = new Set(readdirSync("/proc/self/task"));
  otherThreads = otherThreads.intersection(ids);
  for (const id of ids.difference(otherThreads)) {
    try {
      const stat = readFileSync(`/proc/self/task/${id}/stat`, "latin1");
      if (stat.includes(warmUpName)) return { id, count: faultCountOf(stat) };
      otherThreads.add(id);
    } catch {
      // The thread has ended since the listing.
    }
  }
  return null;
}
