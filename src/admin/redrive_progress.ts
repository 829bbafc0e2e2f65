// Which dead letters of one partition are handled, because a redrive has examined them or they were deleted
// (ADR 238): all below the committed offset of the group GROUP.redrive, and those that the metadata of that
// offset lists, which were selected singly.
//
// The metadata is "sent:" and then one entry for each run of offsets. An entry is the distance from the end of
// the previous run in base 26, with the last letter in upper case, and then the run's length unless it is 1.
//
// The claims of a redrive follow (ADR 436). Each is ";", the distance from the end of the previous one, and
// "+" with its length unless that is 1. They have no letters, so a reader that knows no claims ignores them.

import { countLeading, elementAt } from "../base/arrays.ts";
import { countUsed, gapsWithin, noGaps } from "../contracts/operations/offset_gaps.ts";

/** The offsets [start, end). */
interface Run {
  readonly start: number;
  readonly end: number;
}

const prefix = "sent:";
const radix = 26;

export class RedriveProgress {
  /** Ascending, with gaps between them. The first one starts at 0, and may be empty. */
  readonly #runs: Run[] = [{ start: 0, end: 0 }];
  /** Ascending, with gaps between them. They can include handled offsets. */
  readonly #claims: Run[] = [];

  /** The first offset that has not been examined. */
  get offset(): number {
    return elementAt(this.#runs, 0).end;
  }

  /** The examined offsets after `offset`. */
  get runs(): readonly Run[] {
    return this.#runs.slice(1);
  }

  get metadata(): string {
    let end = 0;
    const entries = this.runs.map((run) => {
      const length = run.end - run.start;
      const entry = lettersOf(run.start - end) + (length === 1 ? "" : length);
      end = run.end;
      return entry;
    });
    end = 0;
    for (const run of this.#claims.filter(
      (each) => this.pendingIn(each.start, each.end).length > 0,
    )) {
      const length = run.end - run.start;
      entries.push(`;${run.start - end}${length === 1 ? "" : `+${length}`}`);
      end = run.end;
    }
    return entries.length === 0 ? "" : prefix + entries.join("");
  }

  /** Adds what is stored for the group. */
  addCommit({ offset, metadata }: { readonly offset: number; readonly metadata: string }): void {
    this.add(0, offset);
    if (!metadata.startsWith(prefix)) return;
    let end = 0;
    const entries = metadata.slice(prefix.length).matchAll(/([a-z]{0,10}[A-Z])(\d{0,15})/g);
    for (const [, letters = "", length] of entries) {
      const start = end + numberOf(letters);
      end = start + Number(length || 1);
      this.add(start, end);
    }
    end = 0;
    for (const [, distance, length] of metadata.matchAll(/;(\d{1,15})(?:\+(\d{1,15}))?/g)) {
      const start = end + Number(distance);
      end = start + Number(length ?? 1);
      this.claim(start, end);
    }
  }

  copy(): RedriveProgress {
    const copy = new RedriveProgress();
    for (const { start, end } of this.#runs) copy.add(start, end);
    for (const { start, end } of this.#claims) copy.claim(start, end);
    return copy;
  }

  add(start: number, end: number): void {
    addRun(this.#runs, start, end);
  }

  has(offset: number): boolean {
    return hasOffset(this.#runs, offset);
  }

  /** A redrive may send these letters back from now on, until they are handled. */
  claim(start: number, end: number): void {
    addRun(this.#claims, start, end);
  }

  isClaimed(offset: number): boolean {
    return hasOffset(this.#claims, offset) && !this.has(offset);
  }

  /** The offsets of [start, end) that are neither handled nor in a gap, ascending. */
  pendingIn(start: number, end: number, gaps = noGaps): Run[] {
    const runs = this.#runs;
    const pending: Run[] = [];
    const addUsed = (from: number, to: number): void => {
      let at = from;
      for (const gap of gapsWithin(gaps, from, to)) {
        if (at < gap.from) pending.push({ start: at, end: gap.from });
        at = gap.to;
      }
      if (at < to) pending.push({ start: at, end: to });
    };
    let at = start;
    let next = countLeading(runs.length, (i) => elementAt(runs, i).end <= start);
    for (; at < end; next += 1) {
      const run = runs[next] ?? { start: end, end };
      addUsed(at, Math.min(run.start, end));
      at = run.end;
    }
    return pending;
  }

  /** How many offsets below `end` have not been examined. */
  countBelow(end: number, gaps = noGaps): number {
    return this.#runs.reduce(
      (count, run) => count - countUsed(gaps, run.start, Math.min(run.end, end)),
      countUsed(gaps, 0, end),
    );
  }
}

function addRun(runs: Run[], start: number, end: number): void {
  if (start >= end) return;
  const first = countLeading(runs.length, (i) => elementAt(runs, i).end < start);
  const touched = runs.slice(
    first,
    countLeading(runs.length, (i) => elementAt(runs, i).start <= end),
  );
  runs.splice(first, touched.length, {
    start: Math.min(start, touched[0]?.start ?? start),
    end: Math.max(end, touched.at(-1)?.end ?? end),
  });
}

function hasOffset(runs: readonly Run[], offset: number): boolean {
  const run = runs[countLeading(runs.length, (i) => elementAt(runs, i).end <= offset)];
  return run !== undefined && run.start <= offset;
}

function lettersOf(number: number): string {
  let letters = String.fromCharCode(0x41 + (number % radix));
  for (let rest = Math.floor(number / radix); rest > 0; rest = Math.floor(rest / radix))
    letters = String.fromCharCode(0x61 + (rest % radix)) + letters;
  return letters;
}

function numberOf(letters: string): number {
  return Array.from(letters.toLowerCase()).reduce(
    (sum, each) => sum * radix + each.charCodeAt(0) - 0x61,
    0,
  );
}
