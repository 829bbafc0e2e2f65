// Attributes the growth of the process to one of its threads. Linux counts page faults by thread, and
// a thread takes one for each page that it touches first. Source: proc_pid_stat(5).

import { readFileSync, readlinkSync } from "node:fs";

/** Pages can be larger, so faults give only a lower bound of the memory that a thread has added. */
const pageBytesMin = 4096;
/** The index of `minflt` among the fields after the thread's name. */
const minorFaultsIndex = 7;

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
    const now = faultsOf(path);
    if (start === null || now === null) return processBytes;
    const ownBytes = pageBytesMin * (now.own - start.own);
    const otherBytes = pageBytesMin * (now.all - start.all) - ownBytes;
    return Math.max(ownBytes, processBytes - otherBytes);
  };
}

function faultsOf(path: string | null): { readonly own: number; readonly all: number } | null {
  if (path === null) return null;
  try {
    const stat = readFileSync(`${path}/stat`, "latin1");
    const own = Number(stat.slice(stat.lastIndexOf(")") + 2).split(" ")[minorFaultsIndex]);
    return { own, all: process.resourceUsage().minorPageFault };
  } catch {
    return null;
  }
}
