// The stored form of a tracked queue's active jobs, and what a reset or a move does to its stored state.

import type { ExportedShareState } from "../../../../../proto/records/exported_share_state.ts";
import { elementAt } from "../../../../base/arrays.ts";
import { TrackedPageKind } from "../../../../contracts/log/jobs.ts";
import { moveOutcomes } from "../../../../contracts/log/outcome_pages.ts";
import { decidedEnd, type DeliveryState, RecordState } from "../../../../contracts/log/share.ts";
import { type Attempt, hasFailed, loadAttempt, storedStateOf } from "../../attempt.ts";
import {
  type Backoff,
  decodeNumbers,
  decodePage,
  encodeNumbers,
  encodePage,
} from "../../store/backoff_page.ts";
import {
  type JobOptions,
  none,
  packedOptionsLength,
  packOptions,
  unpackOptions,
} from "./job_options.ts";
import { Pages, pagesOfKind } from "./pages.ts";
import { OffsetBits, offsetsIn } from "./offset_bits.ts";

type Summary = NonNullable<DeliveryState["ordered"]>;

/** A job that is acquired or archiving, or has its queue's turn as a suspect. Each save has all of them. */
export interface ActiveJob {
  readonly offset: number;
  readonly options: JobOptions;
  attempt: Attempt;
  /** A newer job of its ID has replaced it while it ran, so it is not retried. That needs feature level 11. */
  isReplaced?: boolean;
  /** The error before this delivery, and what its worker has reported. Neither is stored. */
  readonly failure: string;
  progress: Uint8Array | null;
}

/** The jobs that are not active. `retriedCount` of them have failed or were postponed. */
interface Others {
  readonly count: number;
  readonly retriedCount: number;
  readonly firstOffset: number;
}

/**
 * A job consists of these numbers: its offset after the start offset; 512 if it was replaced, plus 16 times its
 * deliveries, plus 8 if it was abandoned, plus its `RecordState`; its index in `holders`; and its options.
 */
export function summarize(jobs: readonly ActiveJob[], others: Others, scanOffset: number) {
  const startOffset = jobs.reduce(
    (min, { offset }) => Math.min(min, offset),
    Math.min(scanOffset, others.firstOffset),
  );
  const holders = new Map<string, number>();
  const numbers: number[] = [];
  let retried = others.retriedCount;
  let archiving = 0;
  for (const { offset, options, attempt, isReplaced = false } of jobs) {
    const wasAbandoned = "wasAbandoned" in attempt && attempt.wasAbandoned;
    const flags = 512 * Number(isReplaced) + 8 * Number(wasAbandoned);
    const marks = flags + 16 * attempt.count + storedStateOf(attempt);
    const holder = "holder" in attempt ? holders.getOrInsert(attempt.holder, holders.size) : 0;
    numbers.push(offset - startOffset, marks, holder, ...packOptions(options));
    if (attempt.kind === "archiving") archiving += 1;
    else if (hasFailed(attempt)) retried += 1;
  }
  const counts = { unfinished: others.count + jobs.length, retried, archiving };
  const ordered = {
    scanOffset,
    ...counts,
    keys: encodeNumbers(numbers),
    holders: [...holders.keys()],
  };
  return { startOffset, ordered };
}

/** Every lock ends at `until`. */
export function activeJobsOf({ keys, holders }: Summary, startOffset: number, until: number) {
  const numbers = decodeNumbers(keys);
  const jobs: ActiveJob[] = [];
  for (let at = 0; at < numbers.length; at += 3 + packedOptionsLength) {
    const marks = elementAt(numbers, at + 1);
    const lock =
      marks % 8 === RecordState.acquired
        ? { holder: elementAt(holders, elementAt(numbers, at + 2)), until }
        : undefined;
    jobs.push({
      offset: startOffset + elementAt(numbers, at),
      options: unpackOptions(numbers, at + 3),
      attempt: loadAttempt(marks % 8, (marks >> 4) % 32, (marks & 8) !== 0, lock),
      isReplaced: marks >= 512,
      failure: "",
      progress: null,
    });
  }
  return jobs;
}

/** A job that was only put back has an entry too, but still counts as waiting. */
export function isRetrying({ count, scope }: Pick<Backoff, "count" | "scope">): boolean {
  return count > 0 || scope !== undefined;
}

function othersOf(waiting: readonly number[], backoffs: readonly Backoff[]): Others {
  const offsets = [...waiting, ...backoffs.map(({ offset }) => offset)];
  return {
    count: offsets.length,
    retriedCount: backoffs.filter(isRetrying).length,
    firstOffset: offsets.reduce((min, offset) => Math.min(min, offset), Infinity),
  };
}

/** For a reset that skips ahead. The next leader removes what the pages have below the start offset. */
export function skipJobs(
  from: number,
  summary: Summary,
  pages: readonly Uint8Array[],
  backoffs: readonly Backoff[],
  target: number,
) {
  const isKept = ({ offset }: { readonly offset: number }): boolean => offset >= target;
  const waiting = pages
    .flatMap((bytes) => offsetsIn(bytes, TrackedPageKind.waiting))
    .filter((offset) => target <= offset && offset < summary.scanOffset);
  const scanOffset = Math.max(summary.scanOffset, target);
  const active = activeJobsOf(summary, from, Infinity).filter(isKept);
  const after = summarize(active, othersOf(waiting, backoffs.filter(isKept)), scanOffset);
  const skipped = summary.unfinished - after.ordered.unfinished + scanOffset - summary.scanOffset;
  return { ...after, skipped, isUpperBound: false };
}

/** How many canceled jobs and duplicates the pages have in [from, to). */
export function countDropped(pages: Iterable<Uint8Array>, from: number, to: number): number {
  let count = 0;
  for (const bytes of pages)
    for (const offset of offsetsIn(bytes, TrackedPageKind.dropped))
      if (from <= offset && offset < to) count += 1;
  return count;
}

/** The offset after the last canceled job or duplicate that `isLost` selects, or 0. */
export function endOfDropped(
  pages: ExportedShareState["pages"],
  isLost: (offset: number) => boolean,
): number {
  return pages
    .flatMap(({ bytes }) => offsetsIn(bytes, TrackedPageKind.dropped).findLast(isLost) ?? [])
    .reduce((max, offset) => Math.max(max, offset + 1), 0);
}

/** `move` returns a record's offset in the new log, or `none`. `time` is the cluster's, in Unix ms. */
export function moveJobs(
  exported: ExportedShareState,
  summary: Summary,
  move: (offset: number) => number,
  scanOffset: number,
  time: number,
): ExportedShareState {
  const { startOffset, pages: all } = exported;
  const decided = decidedEnd(exported);
  const moveDecided = (offset: number) => (offset < decided ? move(offset) : none);
  const moveSkipped = (offset: number) => (offset < startOffset ? move(offset) : none);
  const moveUnfinished = (offset: number) =>
    startOffset <= offset && offset < summary.scanOffset ? move(offset) : none;
  const moveAll = <T extends { readonly offset: number }>(jobs: readonly T[]): T[] =>
    jobs
      .map((job) => ({ ...job, offset: moveUnfinished(job.offset) }))
      .filter(({ offset }) => offset !== none);
  const backoffPages = all
    .filter(({ id }) => id >= 0)
    .map(({ id, bytes }) => ({ id, entries: moveAll(decodePage(bytes, 0, time)) }));
  const backoffs = backoffPages.flatMap(({ entries }) => entries);
  const others = [
    ...pagesOfKind(all, TrackedPageKind.rate),
    ...pagesOfKind(all, TrackedPageKind.outcomes).map(({ id, bytes }) => ({
      id,
      bytes: moveOutcomes(bytes, moveDecided),
    })),
  ];
  const store = new Pages(others);
  const moveBits = (kind: number, moveOne: typeof move): number[] => {
    const bits = new OffsetBits(store, kind, [], 0, 0);
    const offsets = all
      .flatMap(({ bytes }) => offsetsIn(bytes, kind).map(moveOne))
      .filter((offset) => offset !== none);
    for (const offset of offsets) bits.add(offset);
    return offsets;
  };
  const waiting = moveBits(TrackedPageKind.waiting, moveUnfinished);
  moveBits(TrackedPageKind.dropped, moveDecided);
  moveBits(TrackedPageKind.skipped, moveSkipped);
  const active = moveAll(activeJobsOf(summary, startOffset, Infinity));
  const end = backoffs.reduce((max, { offset }) => Math.max(max, offset + 1), 0);
  return {
    ...exported,
    ...summarize(active, othersOf(waiting, backoffs), scanOffset),
    backoffs: { count: backoffs.length, end },
    pages: [
      ...backoffPages.map(({ id, entries }) => ({ id, bytes: encodePage(entries, 0, time) })),
      ...others,
      ...store.takeChanges(0, time),
    ],
  };
}
