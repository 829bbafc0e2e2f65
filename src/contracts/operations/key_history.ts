// Puts the records that several partitions have of one key in order, and says when a history may be
// incomplete (ADR 280, ADR 425). The client, the API, the CLI and the console share these rules.

import { elementAt } from "../../base/arrays.ts";
import { type Ends, hasUncheckedRecords, type KeyBoundaries, periodOf } from "./key_boundaries.ts";

/** Added partitions have given a key another partition. */
export interface KeyMove {
  readonly from: number;
  readonly to: number;
  /** Unix ms. */
  readonly wall: number;
  /** The key can have had no record in `to` before the move. */
  readonly isCertain: boolean;
}

/** Where murmur2 puts a key, and where it has put the key before. */
export interface KeyPath {
  readonly home: number;
  /** Oldest first. Null if the topic is not keyed, so that any producer may use any partition. */
  readonly moves: readonly KeyMove[] | null;
  /** Those of a keyed topic. Null if it has recorded none, so that only `moves` can order the key. */
  readonly boundaries: readonly Ends[] | null;
}

export interface GrownTopic {
  readonly isKeyed: boolean;
  readonly boundaries: KeyBoundaries;
  readonly growths: readonly { readonly fromCount: number; readonly wall: number }[];
}

/** `homeAmong` returns the key's partition in a topic with that many partitions. */
export function keyPathOf(
  { isKeyed, growths, boundaries }: GrownTopic,
  partitionCount: number,
  homeAmong: (count: number) => number,
): KeyPath {
  const home = homeAmong(partitionCount);
  if (!isKeyed) return { home, moves: null, boundaries: null };
  const moves = growths.map(({ fromCount, wall }, index) => {
    const to = homeAmong(growths[index + 1]?.fromCount ?? partitionCount);
    return { from: homeAmong(fromCount), to, wall, isCertain: to >= fromCount };
  });
  return {
    home,
    moves: moves.filter(({ from, to }) => from !== to),
    boundaries: boundaries.generation > 0 ? boundaries.ends : null,
  };
}

interface Stamped {
  readonly offset: number;
  readonly timestamp: number;
  /** The record is an erasure marker. */
  readonly erased?: boolean | undefined;
}

export interface MergedKey<Each> {
  /** Oldest first. */
  readonly records: Each[];
  /** The topic is keyed, but the order of these records is unknown. They are merged by timestamp. */
  readonly isUnordered: boolean;
}

/**
 * Merges a key's records, which `lists` has by partition, in offset order. A partition that `hasMore` has
 * unread records, so the result ends where one of those could come next.
 *
 * An erasure has a marker in every partition, which says nothing about the order of the key's records. The
 * markers that begin the lists come first, so that a reader that starts over at a marker loses no record.
 */
export function mergeKeyRecords<Each extends Stamped>(
  lists: ReadonlyMap<number, readonly Each[]>,
  { home, moves, boundaries }: KeyPath,
  hasMore: (partition: number) => boolean = () => false,
): MergedKey<Each> {
  const filled = new Map([...lists].filter(([, list]) => list.length > 0));
  if (lists.keys().some((partition) => !filled.has(partition) && hasMore(partition)))
    return { records: [], isUnordered: false };
  const markers = [...filled.values()].flatMap(([first]) => (first?.erased ? [first] : []));
  if (markers.length > 0) {
    const later = new Map(lists);
    for (const [partition, list] of filled)
      if (list[0]?.erased) later.set(partition, list.slice(1));
    const { records, isUnordered } = mergeKeyRecords(later, { home, moves, boundaries }, hasMore);
    return { records: [...markers, ...records], isUnordered };
  }
  if (moves === null || filled.size <= 1)
    return { records: mergeByTime(filled, home, hasMore), isUnordered: false };
  const order =
    boundaries === null ? orderByMoves(filled, moves) : orderByPeriods(filled, boundaries, home);
  if (order === null) return { records: mergeByTime(filled, home, hasMore), isUnordered: true };
  const unfinished = order.findIndex(hasMore);
  const readable = unfinished < 0 ? order : order.slice(0, unfinished + 1);
  return { records: readable.flatMap((each) => filled.get(each) ?? []), isUnordered: false };
}

/**
 * Returns the partitions in the order in which the key was written to them, or null if that is unknown.
 * `home` must come last, because after a loss its new records can get the offsets of an earlier period.
 */
function orderByPeriods(
  filled: ReadonlyMap<number, readonly Stamped[]>,
  boundaries: readonly Ends[],
  home: number,
): number[] | null {
  const stays = Array.from(filled, ([partition, list]) => ({
    partition,
    first: periodOf(boundaries, partition, elementAt(list, 0).offset),
    last: periodOf(boundaries, partition, elementAt(list, list.length - 1).offset),
  })).sort((a, b) => a.first - b.first);
  const isKnown = stays.slice(1).every((later, index) => {
    const earlier = elementAt(stays, index);
    return earlier.last < later.first && earlier.partition !== home;
  });
  return isKnown ? stays.map(({ partition }) => partition) : null;
}

/**
 * Like `orderByPeriods`, for a topic that became keyed without recording its boundaries.
 *
 * No record says when it was stored, so the moves decide, and the timestamps can only raise a doubt. Let a
 * key move from partition 1 to 4 at noon, and let partition 4 have the older timestamp:
 *
 * 1. Partition 1 has 11:00, and partition 4 has yesterday. Partition 4 did not exist at 11:00, so its
 *    record is the newer one, with the time of a late event.
 * 2. Partition 1 has 12:02, and partition 4 has 12:01. A producer may have missed the growth, and written
 *    to partition 1 afterward.
 */
function orderByMoves(
  filled: ReadonlyMap<number, readonly Stamped[]>,
  moves: readonly KeyMove[],
): number[] | null {
  const homes = [moves[0]?.from, ...moves.map(({ to }) => to)];
  if (filled.keys().some((partition) => !homes.includes(partition))) return null;
  const stays = Array.from(filled, ([partition, list]) => ({
    partition,
    first: homes.indexOf(partition),
    last: homes.lastIndexOf(partition),
    oldest: list.reduce((min, { timestamp }) => Math.min(min, timestamp), Infinity),
    newest: list.reduce((max, { timestamp }) => Math.max(max, timestamp), -Infinity),
  })).sort((a, b) => a.first - b.first);
  for (const [index, earlier] of stays.entries())
    for (const later of stays.slice(index + 1)) {
      // The key has returned to the earlier partition.
      if (earlier.last > later.first) return null;
      if (earlier.newest <= later.oldest) continue;
      const isLate = earlier.newest > elementAt(moves, earlier.last).wall;
      if (isLate || !elementAt(moves, later.first - 1).isCertain) return null;
    }
  return stays.map(({ partition }) => partition);
}

/** Each partition keeps its own order. `home` loses a tie, because a key's newest records are there. */
function mergeByTime<Each extends Stamped>(
  filled: ReadonlyMap<number, readonly Each[]>,
  home: number,
  hasMore: (partition: number) => boolean,
): Each[] {
  const rankOf = (partition: number) => (partition === home ? Number.MAX_SAFE_INTEGER : partition);
  const heads = Array.from(filled, ([partition, list]) => ({ partition, list, at: 0 })).sort(
    (a, b) => rankOf(a.partition) - rankOf(b.partition),
  );
  const merged: Each[] = [];
  for (;;) {
    let oldest: { readonly head: (typeof heads)[number]; readonly record: Each } | null = null;
    for (const head of heads) {
      const record = head.list[head.at];
      if (record === undefined && hasMore(head.partition)) return merged;
      if (record !== undefined && record.timestamp < (oldest?.record.timestamp ?? Infinity))
        oldest = { head, record };
    }
    if (oldest === null) return merged;
    merged.push(oldest.record);
    oldest.head.at += 1;
  }
}

/**
 * Whether a read is partial if `partition` has lost its oldest records. The read has wanted the key's
 * `last` newest records, and has found these, oldest first.
 */
export function needsOldest(
  partition: number,
  { home, moves, boundaries }: KeyPath,
  last: number,
  found: readonly { readonly partition: number; readonly offset: number }[],
): boolean {
  const [oldest] = found;
  if (found.length < last) return true;
  if (oldest === undefined) return false;
  if (partition === oldest.partition) return false;
  // A producer may have misplaced a newer record there.
  const ends = boundaries ?? [];
  if (hasUncheckedRecords(ends, partition, periodOf(ends, oldest.partition, oldest.offset)))
    return true;
  // The records of the key's former partitions are older than those of its present one.
  const hasReturned = moves?.some(({ from }) => from === home) === true;
  return hasReturned || found.some((each) => each.partition !== home);
}

/** Compaction keeps a key's newest record, and may have removed any other. */
export function needsSuperseded(last: number): boolean {
  return last > 1;
}
