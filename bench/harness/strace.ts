// Counts the system calls of a running process, with strace.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import {
  Child,
  removeScratchDir,
  scratchDir,
  waitUntil,
} from "../../test/harness/process/child.ts";
import { needTool } from "../../test/harness/tools/tools.ts";

/** Counts by system call name. `RWF_DSYNC` counts the writes that also sync. */
export type Calls = ReadonlyMap<string, number>;

const attachDeadlineMs = 20_000;

/** Counts the system calls of `pid` while `work` runs. */
export async function traceCalls<T>(
  pid: number,
  work: () => Promise<T>,
): Promise<{ readonly calls: Calls; readonly result: T }> {
  const strace = needTool("strace", "strace");
  const folder = scratchDir("strace");
  const table = join(folder, "calls");
  const command = [strace, "-C", "-s", "0", "-f", "-o", table, "-p", String(pid)];
  const tracer = new Child({ command, logPath: join(folder, "strace.log") });
  try {
    await waitUntil("strace attaches", tracer, attachDeadlineMs, () =>
      /attached/.test(tracer.log()) ? true : undefined,
    );
    const result = await work();
    tracer.kill("SIGINT");
    await tracer.exited;
    return { calls: parseCalls(readFileSync(table, "utf8")), result };
  } finally {
    await tracer.stop();
    removeScratchDir(folder);
  }
}

/**
 * `strace -C` prints each call, and then rows of % time, seconds, usecs/call, calls, errors where there
 * were any, and name.
 */
export function parseCalls(output: string): Calls {
  const [trace = "", table = ""] = output.split("% time");
  const calls = new Map([["RWF_DSYNC", trace.match(/RWF_DSYNC/g)?.length ?? 0]]);
  for (const line of table.split("\n")) {
    const [, , , count, ...rest] = line.trim().split(/\s+/);
    const name = rest.at(-1);
    if (name === undefined || name === "total" || !/^\d+$/.test(count ?? "")) continue;
    calls.set(name, Number(count));
  }
  return calls;
}

const receiving = ["recvfrom", "recvmsg", "read", "readv"];
const sending = ["sendto", "sendmsg", "write", "writev"];
const writing = ["pwrite64", "pwritev", "pwritev2"];
const syncing = ["fdatasync", "fsync", "sync_file_range", "RWF_DSYNC"];

export interface CallGroups {
  readonly receive: number;
  readonly send: number;
  readonly write: number;
  readonly sync: number;
  readonly other: number;
}

/**
 * Groups calls into socket and file I/O. `read` and `write` also cover eventfd wakeups between
 * threads, which are part of a batch's cost.
 */
export function groupsOf(calls: Calls): CallGroups {
  const sum = (names: readonly string[]) =>
    names.reduce((total, name) => total + (calls.get(name) ?? 0), 0);
  const all = [...calls.values()].reduce((total, count) => total + count, 0);
  const groups = {
    receive: sum(receiving),
    send: sum(sending),
    write: sum(writing),
    sync: sum(syncing),
  };
  return { ...groups, other: all - groups.receive - groups.send - groups.write - groups.sync };
}
