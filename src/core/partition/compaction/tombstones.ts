// Tracks how long tombstones have been in the prefix. Ages are sums of monotonic intervals, so a wall
// clock jump cannot expire a tombstone. A restart loses the time since the last commit.

import { elementAt } from "../../../base/arrays.ts";
import type { TombstoneAge } from "../../../contracts/log/prefix.ts";
import { coveredAgesMax } from "../../metadata/metadata.ts";

/** Bounds the metadata of a partition. */
const agesMax = 32;

/**
 * Returns the tombstones that are at least `retentionMs` old, except at the end of the log. Kafka never
 * cleans the active segment, so applications read until they see the offset before the log end offset.
 */
export function expiredOf(
  ages: readonly TombstoneAge[],
  retentionMs: number,
  highWatermark: number,
): readonly TombstoneAge[] {
  const last = ages.findLastIndex(({ ageMs, end }) => ageMs >= retentionMs && end < highWatermark);
  return ages.slice(0, last + 1);
}

/** Forgets the ages of the tombstones from `end` on, so that they do not expire. */
export function agesBelow(ages: readonly TombstoneAge[], end: number): readonly TombstoneAge[] {
  const at = ages.findIndex((age) => age.end >= end);
  if (at < 0) return ages;
  const last = elementAt(ages, at);
  return [...ages.slice(0, at), ...(last.start < end ? [{ ...last, end }] : [])];
}

/**
 * Adds the tombstones in [start, end) with age 0. The last record of the log gets its own entry. If
 * `isMetadataFull`, the result weighs no more than `ages`.
 */
export function addTombstones(
  ages: readonly TombstoneAge[],
  start: number,
  end: number,
  highWatermark: number,
  isMetadataFull = false,
): readonly TombstoneAge[] {
  const countMax = isMetadataFull ? coveredAgesMax : agesMax;
  if (end < highWatermark) return addRange(ages, start, end, countMax);
  const earlier = addRange(ages, start, end - 1, countMax);
  return addRange(earlier, Math.max(start, end - 1), end, countMax);
}

/**
 * Over the limit, the entry whose neighbors are closest in age joins the next one. Its tombstones then
 * count as younger, which only delays their removal.
 */
function addRange(
  ages: readonly TombstoneAge[],
  start: number,
  end: number,
  countMax: number,
): readonly TombstoneAge[] {
  if (start >= end) return ages;
  const all = [...ages, { start, end, ageMs: 0 }];
  if (all.length <= countMax) return all;
  const gaps = all.slice(2).map(({ ageMs }, i) => elementAt(all, i).ageMs - ageMs);
  const at = gaps.indexOf(Math.min(...gaps)) + 1;
  return all.toSpliced(at, 2, { ...elementAt(all, at + 1), start: elementAt(all, at).start });
}
