// Tracks how long tombstones have been in the prefix. Ages are sums of monotonic intervals, so a wall
// clock jump cannot expire a tombstone. A restart loses the time since the last commit.

import { elementAt } from "../../../base/arrays.ts";
import type { TombstoneAge } from "../../../contracts/log/prefix.ts";

/** Bounds the metadata of a partition. */
const agesMax = 32;

/** Returns the offset below which all tombstones are at least `retentionMs` old. */
export function expiredBelow(ages: readonly TombstoneAge[], retentionMs: number): number {
  return ages.findLast(({ ageMs }) => ageMs >= retentionMs)?.end ?? 0;
}

/**
 * Adds the tombstones below `end` with age 0. Over the limit, the entry whose neighbors are closest in
 * age is dropped. Its tombstones then count as younger, which only delays their removal.
 */
export function addTombstones(ages: readonly TombstoneAge[], end: number): readonly TombstoneAge[] {
  const all = [...ages, { end, ageMs: 0 }];
  if (all.length <= agesMax) return all;
  const gaps = all.slice(2).map(({ ageMs }, i) => elementAt(all, i).ageMs - ageMs);
  return all.toSpliced(gaps.indexOf(Math.min(...gaps)) + 1, 1);
}
