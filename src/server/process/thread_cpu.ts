// Lets another thread read the CPU time of the main thread. Source: proc_pid_stat(5).

import { existsSync, openSync, readSync } from "node:fs";

/** The index of `utime` among the fields after the thread's name. `stime` follows it. */
const userTimeIndex = 11;
const msPerClockTick = 10;

/**
 * Returns a function that gives the time in ms, or that of the whole process without /proc. The file
 * stays open, because a flood can take every descriptor.
 */
export function openMainThreadClock(): () => number {
  const path = `/proc/self/task/${process.pid}/stat`;
  if (!existsSync(path)) return processCpuMs;
  const [file, buffer] = [openSync(path, "r"), Buffer.alloc(1024)];
  return () => {
    const stat = buffer.toString("latin1", 0, readSync(file, buffer, 0, buffer.length, 0));
    const fields = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
    return msPerClockTick * (Number(fields[userTimeIndex]) + Number(fields[userTimeIndex + 1]));
  };
}

function processCpuMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1000;
}
