// Chooses the partitions that a queue worker fetches from one leader (README.md). The worker must look beyond
// its assignment, or jobs would wait for a member that is busy or has crashed. But each fetch costs the
// leader a visit to every partition in it, so the other partitions take turns, a window at a time.

import type { OfferedPartition, SharedPartition } from "./share_membership.ts";

const windowSize = 64;
/** An idle worker visits all windows in this time, unless each would then get less than `dwellMsMin`. */
const lapMs = 5000;
const dwellMsMin = 100;

export class PartitionWindow {
  /** The assigned partitions and those in the window. It is a new array only if they have changed. */
  partitions: readonly SharedPartition[] = [];
  #offered: readonly OfferedPartition[] = [];
  #windowCount = 1;
  /** Workers that start together should not all look at the same partitions. */
  #position = Math.floor(Math.random() * 2 ** 20);
  #movedAt = performance.now();
  /** The windows that were empty in a row, while the worker held no job of this leader. */
  #emptyCount = 0;

  /** Every partition has been found empty, and no job can come back. */
  get isDrained(): boolean {
    return this.#emptyCount >= this.#windowCount;
  }

  /** How long a fetch may wait before the next window is due. */
  get dwellMs(): number {
    return this.#windowCount === 1 ? Infinity : Math.max(dwellMsMin, lapMs / this.#windowCount);
  }

  /** Takes all of the leader's partitions. Returns whether `partitions` has changed. */
  offer(offered: readonly OfferedPartition[]): boolean {
    const otherCount = offered.filter(({ isAssigned }) => !isAssigned).length;
    const count = otherCount <= windowSize ? 1 : Math.ceil(offered.length / windowSize);
    if (count !== this.#windowCount || !isSame(offered, this.#offered)) this.reset();
    [this.#offered, this.#windowCount] = [offered, count];
    return this.#select();
  }

  reset(): void {
    this.#emptyCount = 0;
  }

  /** The last fetch found no job. The window moves when it is due, or at once with `isHurried`. */
  onEmpty(isHurried: boolean): void {
    const now = performance.now();
    if (this.#windowCount > 1 && !isHurried && now - this.#movedAt < this.dwellMs / 2) return;
    this.#emptyCount += 1;
    if (this.#windowCount === 1) return;
    [this.#position, this.#movedAt] = [this.#position + 1, now];
    this.#select();
  }

  #select(): boolean {
    const count = this.#windowCount;
    const selected = this.#offered.filter(
      ({ isAssigned }, i) => isAssigned || i % count === this.#position % count,
    );
    if (isSame(selected, this.partitions)) return false;
    this.partitions = selected;
    return true;
  }
}

function isSame(a: readonly SharedPartition[], b: readonly SharedPartition[]): boolean {
  return (
    a.length === b.length &&
    a.every(
      ({ topicId, partition }, i) => topicId === b[i]?.topicId && partition === b[i].partition,
    )
  );
}
