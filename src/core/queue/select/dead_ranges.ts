// The records of a share group that were finished without being accepted. A repeated accept of such a
// record must fail, and the stored state only counts them (ADR 91).

import { elementAt } from "../../../base/arrays.ts";

const rangesMax = 16;

export class DeadRanges {
  count: number;
  /** Covers every dead record. The first range stands for all older ones, and covers other records too. */
  readonly #ranges: { from: number; to: number }[];

  /** `count` records below `end` are dead already. */
  constructor(count: number, end: number) {
    this.count = count;
    this.#ranges = [{ from: 0, to: count > 0 ? end : 0 }];
  }

  add(from: number, to: number): void {
    const ranges = this.#ranges;
    const last = ranges.at(-1);
    if (last?.to === from) last.to = to;
    else ranges.push({ from, to });
    if (ranges.length > rangesMax) {
      const end = Math.max(elementAt(ranges, 0).to, elementAt(ranges, 1).to);
      ranges.splice(0, 2, { from: 0, to: end });
    }
    this.count += to - from;
  }

  /** The parts of [from, to) that may be dead. */
  within(from: number, to: number): { from: number; to: number }[] {
    return this.#ranges
      .filter((each) => each.from < to && from < each.to)
      .map((each) => ({ from: Math.max(from, each.from), to: Math.min(to, each.to) }));
  }
}
