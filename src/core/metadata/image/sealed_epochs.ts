// The sealed epochs of one partition: their starts, and the ranges that they form. Restarts add many
// epochs and few ranges. Only a snapshot lists the epochs one by one.

import { elementAt } from "../../../base/arrays.ts";
import type { LeaderEpoch, Offset } from "../../../base/ids.ts";
import { type EpochStart, EpochStarts } from "../../../contracts/log/epoch_starts.ts";

export interface SealedEpoch extends EpochStart {
  readonly placement: number;
  readonly lossPossible: boolean;
}

/** An `EpochRange` with a placement number. It starts where the previous one ends. */
interface SealedRange {
  readonly epoch: LeaderEpoch;
  readonly end: Offset;
  readonly placement: number;
  readonly lossPossible: boolean;
}

/** Immutable. Neighboring ranges differ in their placement or in `lossPossible`. */
export class SealedEpochs {
  static readonly empty = new SealedEpochs(EpochStarts.empty, []);

  readonly starts: EpochStarts;
  readonly ranges: readonly SealedRange[];

  private constructor(starts: EpochStarts, ranges: readonly SealedRange[]) {
    this.starts = starts;
    this.ranges = ranges.filter((range, at) => endsRange(range, ranges[at + 1]));
  }

  /** `epochs` are in ascending order, and the last one ends at `end`. */
  static of(epochs: readonly SealedEpoch[], end: Offset): SealedEpochs {
    if (epochs.length === 0) return SealedEpochs.empty;
    const ranges: SealedRange[] = [];
    epochs.forEach((epoch, at) => {
      const next = epochs[at + 1];
      if (endsRange(epoch, next)) ranges.push(rangeOf(epoch, next?.start ?? end));
    });
    return new SealedEpochs(EpochStarts.of(epochs), ranges);
  }

  with(newest: SealedEpoch, end: Offset): SealedEpochs {
    return new SealedEpochs(this.starts.with(newest), [...this.ranges, rangeOf(newest, end)]);
  }

  /** Leaves out the epochs that end at or below the offset. */
  from(offset: number): SealedEpochs {
    if ((this.ranges.at(-1)?.end ?? offset) <= offset) return SealedEpochs.empty;
    const droppedCount = this.starts.countStartedBy(offset) - 1;
    if (droppedCount <= 0) return this;
    const ranges = this.ranges.filter(({ end }) => end > offset);
    return new SealedEpochs(this.starts.withoutFirst(droppedCount), ranges);
  }

  withPlacements(replace: (placement: number) => number): SealedEpochs {
    if (this.ranges.length === 0) return this;
    const ranges = this.ranges.map((range) => ({ ...range, placement: replace(range.placement) }));
    return new SealedEpochs(this.starts, ranges);
  }

  /** In ascending order. */
  list(): SealedEpoch[] {
    const { starts } = this;
    const epochs: SealedEpoch[] = [];
    for (let index = 0, range = 0; index < starts.count; index += 1) {
      const { epoch: last, placement, lossPossible } = elementAt(this.ranges, range);
      const epoch = starts.epochAt(index);
      const leader = starts.leaderAt(index);
      epochs.push({ epoch, start: starts.startAt(index), leader, placement, lossPossible });
      if (epoch === last) range += 1;
    }
    return epochs;
  }
}

function rangeOf({ epoch, placement, lossPossible }: SealedEpoch, end: Offset): SealedRange {
  return { epoch, end, placement, lossPossible };
}

function endsRange<T extends SealedEpoch | SealedRange>(each: T, next: T | undefined): boolean {
  return next?.placement !== each.placement || next.lossPossible !== each.lossPossible;
}
