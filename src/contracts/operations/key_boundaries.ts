// Where a topic's partitions ended each time that it became keyed, or stopped being keyed (ADR 425).
//
// The boundaries divide each log into periods, numbered from 0. A record of an earlier period is older than
// any record of a later one, in every partition. The last period of a keyed topic is keyed, and the periods
// before it alternate.

import { elementAt } from "../../base/arrays.ts";

export const keyBoundariesConfig = "pyralog.key.boundaries";
/** The generation, and then each boundary's ends: `2;10,12;10,15,3`. */
export const keyBoundariesPattern = /^(\d{1,9}(;\d{1,16}(,\d{1,16})*)*)?$/;

/** By partition. A partition that was added later is missing, and counts as 0. */
export type Ends = readonly number[];

export interface KeyBoundaries {
  /** The number of boundaries that the topic has ever had. */
  readonly generation: number;
  /** The latest boundaries, oldest first. */
  readonly ends: readonly Ends[];
}

export const noKeyBoundaries: KeyBoundaries = { generation: 0, ends: [] };

/** The end of a partition that could not be read when its topic became keyed. */
const unknownEnd = Number.MAX_SAFE_INTEGER;

export function parseKeyBoundaries(text: string): KeyBoundaries {
  const [generation = "", ...ends] = text.trim().split(";");
  return { generation: Number(generation), ends: ends.map((each) => each.split(",").map(Number)) };
}

/**
 * Returns the config with one more boundary, in at most `charsMax` characters. An end that is null could
 * not be read, and is chosen so that the period in which the topic is not keyed gets longer.
 */
export function addKeyBoundary(
  { generation, ends }: KeyBoundaries,
  found: readonly (number | null)[],
  becomesKeyed: boolean,
  charsMax: number,
): string {
  const added = found.map(
    (end, partition) => end ?? (becomesKeyed ? unknownEnd : (ends.at(-1)?.[partition] ?? 0)),
  );
  // A recovery or an unclean election may have moved an end back.
  const earlier = ends.map((each) =>
    each.map((end, partition) => Math.min(end, added[partition] ?? end)),
  );
  const texts = [...earlier, added].map((each) => each.join());
  const format = () => [generation + 1, ...texts].join(";");
  // Periods that are merged must count as not keyed.
  while (texts.length > 0 && format().length > charsMax)
    texts.splice(0, texts.length % 2 === Number(becomesKeyed) ? 2 : 1);
  return format();
}

export function periodOf(ends: readonly Ends[], partition: number, offset: number): number {
  return ends.findLastIndex((each) => offset >= (each[partition] ?? 0)) + 1;
}

/** Whether the partition of a keyed topic has accepted a record unchecked, in period `first` or later. */
export function hasUncheckedRecords(
  ends: readonly Ends[],
  partition: number,
  first: number,
): boolean {
  for (let period = ends.length - 1; period >= first; period -= 2)
    if ((elementAt(ends, period)[partition] ?? 0) > (ends[period - 1]?.[partition] ?? 0))
      return true;
  return false;
}

/** The generation that the version of a read names, or -1. Most keyed topics need none. */
export function readGenerationOf(isKeyed: boolean, { generation }: KeyBoundaries): number {
  return isKeyed && generation === 0 ? -1 : generation;
}

/** Whether another partition of a keyed topic may have got a record of the version's key since. */
export function mayHaveMisplacedSince(
  { generation, ends }: KeyBoundaries,
  version: { readonly partition: number; readonly position: number; readonly generation: number },
): boolean {
  if (version.generation >= 0) return version.generation < generation;
  // Without a generation, a version is from a keyed period: the earliest in which its log had that length.
  const first = Math.max(1, periodOf(ends, version.partition, version.position - 1));
  return (ends.at(-1) ?? []).some(
    (_, partition) =>
      partition !== version.partition && hasUncheckedRecords(ends, partition, first),
  );
}
