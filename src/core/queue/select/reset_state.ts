// What a reset or a deletion does to the jobs of one partition, and the stored state after a reset that
// skips ahead (ADR 267). A reset to the start offset or below forgets every delivery, as in Kafka, but a tracked
// queue keeps its outcomes and dropped jobs (ADR 410). One that skips ahead finishes only the jobs below its offset:
//
// 1. Job 0 waits for a retry, jobs 1 to 18 are finished, and job 19 has failed twice.
// 2. An operator skips to offset 1.
// 3. The start offset is 19, and job 19 has its remaining attempts. One job was skipped.

import { noBytes } from "../../../base/arrays.ts";
import {
  countFinished,
  countUnpassed,
  coveredEnd,
  decidedEnd,
  type DeliveryState,
  finishedIn,
  packRuns,
  RecordState,
  runsOf,
  type StoredState,
} from "../../../contracts/log/share.ts";
import type { JobEffect } from "../../../text/job_effect.ts";
import { hasFailed } from "../attempt.ts";
import { KeyCursor } from "./by_key/key_cursor.ts";
import { keyOfBackoff, packKeys, unpackKeys } from "./by_key/stored_keys.ts";
import { countDropped, skipJobs } from "./tracked/stored_jobs.ts";
import { type Backoff, decodePage } from "../store/backoff_page.ts";
import { countUsed, noGaps } from "../../../contracts/operations/offset_gaps.ts";

/** A partition's stored state, with its pages of backoffs. Its start offset is resolved. */
export interface PagedState {
  readonly state: StoredState;
  readonly pages: Iterable<Uint8Array>;
}

/** `target` is at least `logStart`. */
export function effectOfReset(
  paged: PagedState,
  logStart: number,
  target: number,
  gaps = noGaps,
): Omit<JobEffect, "mayRunCanceled"> {
  const retained = skipTo(paged, logStart);
  if (target <= Math.max(paged.state.startOffset, logStart))
    return {
      repeated: countFinished(retained.state, gaps) - countUsed(gaps, 0, target),
      skipped: 0,
      isUpperBound: false,
    };
  const { skipped, isUpperBound } = skipTo({ state: retained.state, pages: paged.pages }, target);
  const unused = countUnpassed(retained.state, gaps, 0, target);
  return { repeated: 0, skipped: skipped - unused, isUpperBound };
}

/** How many of the finished jobs from `target` on a reset leaves alone, because they were dropped. */
export function countKeptDropped({ state, pages }: PagedState, target: number): number {
  return state.tracked ? countDropped(pages, target, coveredEnd(state)) : 0;
}

/** Whether a tracked queue may have dropped jobs from `target` on that its state lacks. */
export function lacksDroppedJobs(state: StoredState, target: number): boolean {
  if (!state.tracked) return false;
  const { droppedFrom } = state.tracked;
  return target < Math.min(decidedEnd(state), droppedFrom < 0 ? Infinity : droppedFrom);
}

/**
 * Returns the state of a tracked queue that scans the log again from `target` on. The next leader removes
 * the unfinished jobs from the pages, and finds the outcomes and the dropped jobs there.
 */
export function rewindTo(state: StoredState, target: number): StoredState {
  const decidedOffset = decidedEnd(state);
  const { tracked = null } = state;
  const counts = { unfinished: 0, retried: 0, archiving: 0 };
  return {
    ...state,
    startOffset: target,
    backoffs: { count: 0, end: 0 },
    ordered: { scanOffset: target, ...counts, keys: noBytes, holders: [] },
    tracked: tracked && {
      ...tracked,
      decidedOffset,
      replayOffset: tracked.replayOffset < 0 ? -1 : Math.max(tracked.replayOffset, decidedOffset),
    },
  };
}

/** Lets the next leader of a tracked queue find the jobs that a reset to `target` skips before their scan. */
export function markUnscanned<S extends StoredState>(state: S, target: number): S {
  const { tracked } = state;
  const from = decidedEnd(state);
  if (!tracked || target <= from || tracked.skippedFrom >= 0) return state;
  return { ...state, tracked: { ...tracked, skippedFrom: from } };
}

/** Returns the state in which every job below `target` is finished, and the other jobs are unchanged. */
export function skipTo({ state, pages }: PagedState, target: number) {
  const from = state.startOffset;
  if (target <= from) return { state, skipped: 0, isUpperBound: false };
  const runs = runsOf(state);
  const covered = coveredEnd({ ...state, runs });
  // The next leader removes the entries outside the state, so the pages need no change.
  const all = [...pages];
  const waiting = all
    .flatMap((bytes) => decodePage(bytes, 0, 0))
    .filter(({ offset }) => from <= offset && offset < covered);
  const kept = waiting.filter(({ offset }) => offset >= target);
  const { startOffset, ordered, ...effect } = state.ordered
    ? state.tracked
      ? skipJobs(from, state.ordered, all, waiting, target)
      : skipKeys(state, state.ordered, waiting, target)
    : skipOffsets(state, waiting, target);
  const end = kept.reduce((max, { offset }) => Math.max(max, offset + 1), 0);
  const skipped: StoredState = {
    ...state,
    startOffset,
    ordered,
    runs: [],
    packedRuns: packRuns(runsFrom(from, runs, startOffset)),
    backoffs: state.backoffs ? { count: kept.length, end } : null,
    locks: (state.locks ?? []).flatMap((lock) =>
      lock.to > target ? { ...lock, from: Math.max(lock.from, target) } : [],
    ),
  };
  return { state: skipped, ...effect };
}

/** The runs have a job in backoff as finished. */
function skipOffsets(state: StoredState, waiting: readonly Backoff[], target: number) {
  const from = state.startOffset;
  const [first] = runsFrom(from, runsOf(state), target);
  const next = target + (first?.state === RecordState.finished ? first.length : 0);
  const startOffset = waiting.reduce(
    (min, { offset }) => (offset < target ? min : Math.min(min, offset)),
    next,
  );
  const finished = finishedIn(state, from, target);
  const skipped = target - from - finished + waiting.filter(({ offset }) => offset < target).length;
  return { startOffset, ordered: null, skipped, isUpperBound: false };
}

/** Only the log knows how many jobs a key has below the target, if it also has later ones. */
function skipKeys(
  state: StoredState,
  ordered: NonNullable<DeliveryState["ordered"]>,
  waiting: readonly Backoff[],
  target: number,
) {
  const inBackoff = waiting.map(keyOfBackoff);
  const stored = [...unpackKeys(ordered, state.startOffset, Infinity)];
  const isKept = ({ offset }: KeyCursor): boolean => offset >= target;
  const active = stored.filter(isKept);
  const stillWaiting = inBackoff.filter(isKept);
  const scanOffset = Math.max(ordered.scanOffset, target);
  let skipped = scanOffset - ordered.scanOffset - finishedIn(state, ordered.scanOffset, target);
  let isUpperBound = false;
  for (const key of [...stored, ...inBackoff].filter((each) => !isKept(each))) {
    const hasMore = key.last >= target;
    const most = hasMore ? Math.min(key.count - 1, target - key.offset) : key.count;
    skipped += most;
    if (!hasMore) continue;
    isUpperBound ||= most > 1;
    const count = Math.max(1, Math.min(key.count - 1, key.last + 1 - target));
    active.push(Object.assign(new KeyCursor(key.digest, target), { last: key.last, count }));
  }
  const keys = [...active, ...stillWaiting];
  const startOffset = keys.reduce((min, { offset }) => Math.min(min, offset), scanOffset);
  const archiving = active.filter(({ attempt }) => attempt.kind === "archiving").length;
  const counts = {
    unfinished: keys.reduce((sum, { count }) => sum + count, 0),
    retried: keys.filter(({ attempt }) => attempt.kind !== "archiving" && hasFailed(attempt))
      .length,
  };
  return {
    startOffset,
    ordered: { scanOffset, ...counts, archiving, ...packKeys(new Set(active), startOffset) },
    skipped: Math.min(skipped, target - state.startOffset),
    isUpperBound,
  };
}

/** The part from offset `target` on, of the runs that start at `from`. */
function runsFrom(from: number, runs: DeliveryState["runs"], target: number) {
  let end = from;
  return runs.flatMap((run) => {
    end += run.length;
    return end > target ? { ...run, length: Math.min(run.length, end - target) } : [];
  });
}
