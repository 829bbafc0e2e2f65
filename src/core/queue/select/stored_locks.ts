// Finds the running jobs in a stored state, for the time until a new leader has loaded it.

import { runsOf, type StoredState } from "../../../contracts/log/share.ts";
import { unpackKeys } from "./by_key/stored_keys.ts";
import type { JobLock } from "./selector.ts";
import { activeJobsOf } from "./tracked/stored_jobs.ts";

export function storedLocksOf(state: StoredState): JobLock[] {
  const { startOffset, ordered, tracked } = state;
  if (!ordered) return handedOverLocksOf(state);
  if (ordered.holders.length === 0) return [];
  const jobs = tracked
    ? activeJobsOf(ordered, startOffset, Infinity)
    : [...unpackKeys(ordered, startOffset, Infinity)];
  return jobs.flatMap(({ offset, attempt }) =>
    attempt.kind === "acquired" ? { offset, count: attempt.count } : [],
  );
}

/** The runs have the earlier deliveries of these jobs. */
function handedOverLocksOf(state: StoredState): JobLock[] {
  const locks: JobLock[] = [];
  if (!state.locks?.length) return locks;
  const runs = runsOf(state).values();
  let run = { end: state.startOffset, count: 0 };
  for (const { from, to } of state.locks)
    for (let offset = from; offset < to; offset += 1) {
      while (offset >= run.end) {
        const { length = Infinity, count = 0 } = runs.next().value ?? {};
        run = { end: run.end + length, count };
      }
      locks.push({ offset, count: run.count + 1 });
    }
  return locks;
}
