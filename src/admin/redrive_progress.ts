// Which dead letters of one partition a redrive has examined (ADR 238): all below the committed offset of
// the group GROUP.redrive, and those that the metadata of that offset lists, which were selected singly.
//
// The metadata is "sent:" and then one entry for each run of offsets. An entry is the distance from the end of
// the previous run in base 26, with the last letter in upper case, and then the run's length unless it is 1.

import { countLeading, elementAt } from "../base/arrays.ts";
import { countUsed, noGaps } from "../contracts/operations/offset_gaps.ts";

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
  }

  add(start: number, end: number): void {
    if (start >= end) return;
    const runs = this.#runs;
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

  has(offset: number): boolean {
    const runs = this.#runs;
    const run = runs[countLeading(runs.length, (i) => elementAt(runs, i).end <= offset)];
    return run !== undefined && run.start <= offset;
  }

  /** How many offsets below `end` have not been examined. */
  countBelow(end: number, gaps = noGaps): number {
    return this.#runs.reduce(
      (count, run) => count - countUsed(gaps, run.start, Math.min(run.end, end)),
      countUsed(gaps, 0, end),
    );
  }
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
