// The records that a group had finished out of order when it became ordered, or that a clear has removed
// after a running job. Its scans pass over them until the start offset has. They are stored as runs, like
// those of an unordered group.

import { countLeading, elementAt } from "../../../../base/arrays.ts";
import { type DeliveryState, RecordState } from "../../../../contracts/log/share.ts";

export class FinishedRanges {
  /** Ascending, and none touches the next. */
  #ranges: { readonly from: number; to: number }[] = [];

  /** The runs have the `waiting` records, which are ascending, as finished. */
  constructor({ startOffset, runs }: DeliveryState, waiting: readonly { offset: number }[]) {
    let from = startOffset;
    let index = 0;
    for (const { length, state } of runs) {
      const to = from + length;
      for (; state === RecordState.finished && (waiting[index]?.offset ?? to) < to; index += 1) {
        const { offset } = elementAt(waiting, index);
        this.#add(from, offset);
        from = Math.max(from, offset + 1);
      }
      if (state === RecordState.finished) this.#add(from, to);
      from = to;
    }
  }

  get size(): number {
    return this.#ranges.length;
  }

  /** The offset after the last range, or 0. */
  get end(): number {
    return this.#ranges.at(-1)?.to ?? 0;
  }

  has(offset: number): boolean {
    const ranges = this.#ranges;
    if (ranges.length === 0) return false;
    const index = countLeading(ranges.length, (i) => elementAt(ranges, i).to <= offset);
    return (ranges[index]?.from ?? Infinity) <= offset;
  }

  countIn(from: number, to: number): number {
    return this.#ranges.reduce(
      (sum, each) => sum + Math.max(0, Math.min(to, each.to) - Math.max(from, each.from)),
      0,
    );
  }

  /** Adds the offsets between the ascending `heads`, and from the last one up to `end`. */
  cover(heads: readonly number[], end: number): void {
    const later = this.#ranges.filter(({ to }) => to > end);
    this.#ranges = [];
    for (const [i, head] of heads.entries()) this.#add(head + 1, heads[i + 1] ?? end);
    for (const { from, to } of later) this.#add(Math.max(from, end), to);
  }

  /** Also forgets the ranges below the start offset. */
  runsFrom(startOffset: number): DeliveryState["runs"] {
    this.#ranges = this.#ranges.filter(({ to }) => to > startOffset);
    let at = startOffset;
    return this.#ranges.flatMap(({ from, to }) => {
      const before = { length: from - at, state: RecordState.available, count: 0 };
      const run = { length: to - Math.max(at, from), state: RecordState.finished, count: 0 };
      at = to;
      return before.length > 0 ? [before, run] : [run];
    });
  }

  #add(from: number, to: number): void {
    const last = this.#ranges.at(-1);
    if (last?.to === from) last.to = Math.max(from, to);
    else if (from < to) this.#ranges.push({ from, to });
  }
}
