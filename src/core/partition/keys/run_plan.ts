// Decides which runs of a partition's key index to merge, and which have mostly compacted entries.

import { elementAt } from "../../../base/arrays.ts";
import { type KeyRun, runOffsetsMax } from "../../../contracts/log/key_index.ts";

/** Each entry is written about log4(n) times, and a lookup probes about three runs of each size. */
const mergedRunsMin = 4;
/** With more than the minimum, small runs between two large ones cannot keep those apart. */
const mergedRunsMax = 8;
/** About 200 MB. No other run of the partition is built during a merge. */
const runEntriesMax = 2 ** 24;

function entryCountOf(runs: readonly KeyRun[]): number {
  return runs.reduce((sum, { count }) => sum + count, 0);
}

/** Returns the smallest group of neighbors in which no run has most of the entries, or null. */
export function planMerge(
  runs: readonly KeyRun[],
  isReadable: (run: KeyRun) => boolean,
): readonly KeyRun[] | null {
  let best: readonly KeyRun[] | null = null;
  let bestCount: number = runEntriesMax + 1;
  for (const [first, { start }] of runs.entries()) {
    let count = 0;
    let largest = 0;
    let end = start;
    for (let i = first; i < Math.min(runs.length, first + mergedRunsMax); i += 1) {
      const run = elementAt(runs, i);
      [count, largest] = [count + run.count, Math.max(largest, run.count)];
      if (
        count >= bestCount ||
        run.start !== end ||
        run.end - start > runOffsetsMax ||
        !isReadable(run)
      )
        break;
      end = run.end;
      if (i - first + 1 >= mergedRunsMin && 2 * largest <= count)
        [best, bestCount] = [runs.slice(first, i + 1), count];
    }
  }
  return best;
}

/**
 * Returns a run that should be built again from the log, which is compacted below `cleanedTo`. A run is due
 * once compaction has advanced by half of the index, so each record causes at most two further reads.
 * A merge cannot drop the old entries instead, because two keys may have one digest.
 */
export function findStale(runs: readonly KeyRun[], cleanedTo: number): KeyRun | undefined {
  const count = Math.max(1, entryCountOf(runs));
  return runs.find(
    (run) => run.count > 0 && run.end <= cleanedTo && 2 * (cleanedTo - run.cleanedTo) >= count,
  );
}

/** Returns `runs` with `added` in place of what it covers. It ends inside at most one of them. */
export function withRun(runs: readonly KeyRun[], added: KeyRun): KeyRun[] {
  const later = runs.filter(({ end }) => end > added.end);
  return [
    ...runs.filter(({ end }) => end <= added.start),
    added,
    ...later.map((run) => ({ ...run, start: Math.max(run.start, added.end) })),
  ];
}
