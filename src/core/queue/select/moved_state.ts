// Fits a partition's stored state to another log, which has some of the same records (ADR 260). A mirror
// lacks the latest ones. After a rollback, markers and unused offsets are missing too:
//
// 1. A cluster has jobs at 10 and 12, and a marker at 11. Job 12 is finished, and job 10 is in backoff.
// 2. The rollback appends the two jobs at 10 and 11 of the other cluster.
// 3. The ranges are [10, 11) and [12, 13) from base 10. The moved state has offset 11 as finished.
//
// Invariant: the moved state has a record as finished only if the original has the same record so.

import type { ExportedShareState } from "../../../../proto/records/exported_share_state.ts";
import { countLeading, elementAt } from "../../../base/arrays.ts";
import {
  coveredEnd,
  decidedEnd,
  type DeliveryState,
  packRuns,
  runsOf,
  truncateState,
} from "../../../contracts/log/share.ts";
import { digestOfKey } from "../../../wire/record_keys.ts";
import type { Topic } from "../../metadata/metadata.ts";
import type { KeyCursor } from "./by_key/key_cursor.ts";
import { backoffKeyOf, keyOfBackoff, packKeys, unpackKeys } from "./by_key/stored_keys.ts";
import { endOfDropped, moveJobs } from "./tracked/stored_jobs.ts";
import { moveErrors } from "./last_errors.ts";
import { type Backoff, decodePage, encodePage } from "../store/backoff_page.ts";

type Range = { readonly from: number; readonly to: number };

/** The offsets of `ranges` follow each other in the new log, from `baseOffset` on. */
export class OffsetMap {
  /** The old offset after the last one that the new log has. */
  readonly end: number;
  readonly #ranges: readonly Range[];
  /** The new offset of each range, and the one after the last range. */
  readonly #bases: number[];

  /** Returns null unless the ranges ascend without overlap, and every offset is valid. */
  static of(ranges: readonly Range[], baseOffset: number): OffsetMap | null {
    const isSorted = ranges.every(
      ({ from, to }, i) => (ranges[i - 1]?.to ?? 0) <= from && from <= to,
    );
    const map = new OffsetMap(ranges, baseOffset);
    return isSorted && baseOffset >= 0 && Number.isSafeInteger(map.move(Infinity)) ? map : null;
  }

  private constructor(ranges: readonly Range[], baseOffset: number) {
    this.end = ranges.at(-1)?.to ?? 0;
    this.#ranges = ranges;
    this.#bases = [baseOffset];
    for (const [i, { from, to }] of ranges.entries())
      this.#bases.push(elementAt(this.#bases, i) + to - from);
  }

  /** The new offset of this record, or else of the next one that the new log has. */
  move(offset: number): number {
    const ranges = this.#ranges;
    const index = countLeading(ranges.length, (i) => elementAt(ranges, i).to <= offset);
    const from = ranges[index]?.from;
    return elementAt(this.#bases, index) + (from === undefined ? 0 : Math.max(0, offset - from));
  }

  has(offset: number): boolean {
    return this.move(offset) < this.move(offset + 1);
  }

  /** Whether every offset below `end` stays as it is. */
  isIdentityBelow(end: number): boolean {
    const [first] = this.#ranges;
    return first?.from === 0 && first.to >= end && this.#bases[0] === 0;
  }
}

/** See `DeliveryState.tracked`. */
export function recoveryDigestOf(topic: Topic | undefined): number {
  const mark = topic?.recovery?.mark;
  return mark === undefined ? 0 : digestOfKey(new TextEncoder().encode(mark));
}

/** The new log can have records before those of the map, and the moved state lacks their dropped jobs. */
function moveTracking({ tracked, pages }: ExportedShareState, map: OffsetMap) {
  if (tracked === null) return null;
  const move = (offset: number): number => (offset <= 0 ? offset : map.move(offset));
  const isLost = (offset: number): boolean => offset < map.end && !map.has(offset);
  const { replayOffset, decidedOffset, droppedFrom } = tracked;
  return {
    ...tracked,
    replayOffset: move(replayOffset),
    decidedOffset: move(decidedOffset),
    skippedFrom: move(tracked.skippedFrom),
    droppedFrom: droppedFrom < 0 ? -1 : move(Math.max(droppedFrom, endOfDropped(pages, isLost))),
  };
}

/** `time` is the cluster's, in Unix ms. `isWhole` is false if deliveries were forgotten. */
export function moveState(exported: ExportedShareState, map: OffsetMap, time: number) {
  const original = { ...exported, runs: runsOf(exported) };
  const start = original.startOffset;
  const scanned = coveredEnd(original);
  // The runs of a group that has become ordered can end after its scan offset.
  const covered = Math.max(decidedEnd(original), coveredEnd({ ...original, ordered: null }));
  if (start < 0 || map.isIdentityBelow(covered)) return { state: exported, isWhole: true };
  const move = (offset: number): number => (map.has(offset) ? map.move(offset) : -1);
  const errors = moveErrors(exported.errors, move);
  if (exported.tracked && exported.ordered) {
    const state = moveJobs(exported, exported.ordered, move, map.move(scanned), time);
    const tracked = moveTracking(exported, map);
    return { state: { ...state, tracked, errors }, isWhole: map.end >= decidedEnd(original) };
  }
  // A reset leaves pages behind, whose entries are outside the state.
  const pages = exported.pages.map((page) => {
    const all = decodePage(page.bytes, 0, time);
    return {
      ...page,
      all,
      entries: all.filter(({ offset }) => start <= offset && offset < scanned),
    };
  });
  const { ordered } = original;
  const active = ordered === null ? [] : [...unpackKeys(ordered, start, Infinity)];
  // The attempts of a key's head must not pass to its next job.
  const heads =
    ordered === null
      ? []
      : [active.filter((key) => key.wasAcquired), ...pages.map(({ entries }) => entries)].flat();
  const end = heads.reduce(
    (min, { offset }) => (map.has(offset) ? min : Math.min(min, offset)),
    Math.min(map.end, covered),
  );

  const isKept = ({ offset }: { readonly offset: number }) => offset < end && map.has(offset);
  const moved = pages.map(({ id, bytes, all, entries }) => {
    const kept = entries
      .filter(isKept)
      .map((entry) => moveBackoff(entry, map, end, ordered !== null));
    const isSame =
      kept.length === all.length &&
      kept.every((entry, i) => isSameBackoff(entry, elementAt(all, i)));
    return { id, bytes: isSame ? bytes : encodePage(kept, 0, time), kept };
  });
  const waiting = moved.flatMap(({ kept }) => kept);
  const truncated = truncateState(original, end);
  const startOffset = map.move(truncated.startOffset);
  const keys = active.filter((key) => moveKey(key, map, end));
  const state: ExportedShareState = {
    ...exported,
    errors,
    startOffset,
    runs: [],
    packedRuns: packRuns(moveRuns(truncated, map)),
    pages: moved.map(({ id, bytes }) => ({ id, bytes })),
    backoffs: exported.backoffs && {
      count: waiting.length,
      end: waiting.reduce((max, { offset }) => Math.max(max, offset + 1), 0),
    },
    ordered: ordered && {
      scanOffset: map.move(Math.min(ordered.scanOffset, end)),
      unfinished: [...keys, ...waiting.map(keyOfBackoff)].reduce(
        (sum, { count }) => sum + count,
        0,
      ),
      retried: Math.min(ordered.retried, keys.length + waiting.length),
      archiving: keys.filter(({ attempt }) => attempt.kind === "archiving").length,
      ...packKeys(new Set(keys), startOffset),
    },
  };
  return { state, isWhole: end >= covered };
}

function moveRuns({ startOffset, runs }: DeliveryState, map: OffsetMap): DeliveryState["runs"] {
  const moved: { length: number; state: number; count: number }[] = [];
  let from = startOffset;
  for (const run of runs) {
    const length = map.move(from + run.length) - map.move(from);
    from += run.length;
    const last = moved.at(-1);
    if (last?.state === run.state && last.count === run.count) last.length += length;
    else if (length > 0) moved.push({ ...run, length });
  }
  return moved;
}

/** Returns false if the new log has none of the key's unfinished records below `end`. */
function moveKey(key: KeyCursor, map: OffsetMap, end: number): boolean {
  const to = map.move(Math.min(key.last + 1, end));
  key.offset = map.move(key.offset);
  key.last = to - 1;
  key.count = Math.min(key.count, to - key.offset);
  return key.count > 0;
}

function moveBackoff(entry: Backoff, map: OffsetMap, end: number, isOrdered: boolean): Backoff {
  const offset = map.move(entry.offset);
  if (!isOrdered) return { ...entry, offset };
  const key = keyOfBackoff(entry);
  moveKey(key, map, end);
  return { ...entry, offset, key: backoffKeyOf(key) };
}

function isSameBackoff(a: Backoff, b: Backoff): boolean {
  return a.offset === b.offset && a.key.every((each, i) => each === b.key[i]);
}
