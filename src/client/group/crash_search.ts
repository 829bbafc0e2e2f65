// Finds the record of a partition that kills the process (ADR 214). Each commit says what a crash would
// mean, and each crash makes the next member more exact. For example, the record at offset 700 kills:
//
// 1. The member commits every second, last at offset 500, with `runs=1`.
// 2. The next member commits before each slice, last at 690, with `runs=2,end=720`.
// 3. The next runs 690, 691 and so on alone. It commits before each, last at 700, with `runs=3,end=701`.
// 4. The next two do the same with `runs=4` and `runs=5`, and the one after them blames the record.
//
// A member that outlives a step goes back to commits every second. If that was too early, the search starts
// again after the next crash, but from a later offset, so it always ends.

import {
  type CrashMark,
  firstSoloRun,
  formatCrashMark,
  parseCrashMark,
} from "../../contracts/log/crash_mark.ts";

const inUse: CrashMark = { runs: 1, end: Infinity };
/** Step 3 commits twice for each record of a slice. */
const sliceRecordsMax = 256;
/** Step 2 lasts for twice the work of one commit interval, unless its commits make that too slow. */
const searchWorkMs = 2000;
const searchMsMax = 10_000;

export class CrashSearch {
  /** What the previous member left, if it did not release the partition. */
  readonly #inherited: CrashMark | null;
  /** What the running slice has committed before its handlers. */
  #announced: CrashMark | null = null;
  /** Step 2. `end` and `deadline` are set by its first slice. */
  #narrowing: { end: number; deadline: number; workMs: number; records: number } | null = null;

  constructor(metadata: string) {
    this.#inherited = parseCrashMark(metadata);
    if (this.#inherited !== null)
      this.#narrowing = { end: Infinity, deadline: Infinity, workMs: 0, records: 1 };
  }

  /** The metadata for a commit of this offset. A release keeps what is known of earlier crashes. */
  markAt(offset: number, isReleased: boolean): string {
    const announced = offset < (this.#announced?.end ?? 0) ? this.#announced : null;
    const mark =
      announced ??
      this.#suspicionAt(offset) ??
      (isReleased && this.#narrowing === null ? null : inUse);
    return mark === null ? "" : formatCrashMark(mark);
  }

  /** Whether the record has to run alone. */
  isSuspect(offset: number): boolean {
    return this.#suspicionAt(offset) !== null;
  }

  /** How often the process has crashed with this record, if it ran alone the last time. Otherwise 0. */
  crashesAt(offset: number): number {
    const runs = this.#suspicionAt(offset)?.runs ?? 0;
    return runs >= firstSoloRun ? runs : 0;
  }

  /** Returns the offset before which the slice must end. Its mark has to be committed first. */
  beginSlice(offset: number, highWatermark: number): number {
    const suspicion = this.#suspicionAt(offset);
    const narrowing = this.#narrowing;
    if (suspicion !== null) this.#announced = { runs: suspicion.runs + 1, end: offset + 1 };
    else if (narrowing !== null) {
      narrowing.end = Math.min(narrowing.end, highWatermark);
      narrowing.deadline = Math.min(narrowing.deadline, performance.now() + searchMsMax);
      const records = Math.max(1, Math.min(narrowing.records, highWatermark - offset));
      this.#announced = { runs: firstSoloRun - 1, end: offset + records };
    }
    return this.#announced?.end ?? Infinity;
  }

  /** The slice has finished the offsets [from, to) in `workMs`. */
  endSlice(from: number, to: number, workMs: number): void {
    const narrowing = this.#narrowing;
    this.#announced = null;
    if (narrowing === null || to === from) return;
    narrowing.records = Math.min(2 * (to - from), sliceRecordsMax);
    narrowing.workMs += workMs;
    if (
      to >= narrowing.end ||
      narrowing.workMs >= searchWorkMs ||
      performance.now() >= narrowing.deadline
    )
      this.#narrowing = null;
  }

  #suspicionAt(offset: number): CrashMark | null {
    const { runs = 0, end = Infinity } = this.#inherited ?? {};
    return runs >= firstSoloRun - 1 && offset < end && end < Infinity ? this.#inherited : null;
  }
}

/** A handler that hangs, or that waits for another consumer, must not stop the other suspects for good. */
const turnWaitMsMax = 60_000;
let lastTurn: Promise<unknown> = Promise.resolve();

/**
 * Queues a suspect behind those of the process's other consumers, which would share the blame for a crash.
 * Call `end` after the run, or to give up.
 */
export function takeTurn(): { readonly started: Promise<unknown>; readonly end: () => void } {
  const ended = Promise.withResolvers<void>();
  const overdue = Promise.withResolvers<void>();
  const timer = setTimeout(overdue.resolve, turnWaitMsMax);
  const started = Promise.race([lastTurn, overdue.promise]).finally(() => clearTimeout(timer));
  timer.unref();
  lastTurn = started.then(() => ended.promise);
  return { started, end: ended.resolve };
}
