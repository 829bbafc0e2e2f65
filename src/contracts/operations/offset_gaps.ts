// The offsets that a mirror's failover has left unused, and how lags and counts leave them out (ADR 386).
//
// The topic config has one entry for each partition, separated by commas. An entry lists the gaps of its
// partition, separated by spaces. A gap is its first offset, and `+LENGTH` unless the gap before it in the
// text has the same length: `40+1000,12,7 1020` has one gap in partitions 0 and 1, and two in partition 2.

export const offsetGapsConfig = "pyralog.mirror.gaps";
/** What one partition receives in more than a day at 100,000 records per second. */
export const failoverGapDefault = 10_000_000_000;
export const offsetGapsPattern = /^[\d+, ]*$/;

/** The offsets [from, to), which have no record. */
export interface OffsetGap {
  readonly from: number;
  readonly to: number;
}

/** Those of one partition: ascending, and without overlaps. */
export type OffsetGaps = readonly OffsetGap[];

export const noGaps: OffsetGaps = [];

/** Callers go through a topic's partitions in turn, so one entry spares them nearly all parsing. */
let parsed: { readonly text: string; readonly gaps: readonly OffsetGaps[] } = {
  text: "",
  gaps: [],
};

/** `config` is the value of `offsetGapsConfig`. A malformed or overlapping gap is ignored. */
export function gapsIn(config: string, partition: number): OffsetGaps {
  if (config === "") return noGaps;
  if (config !== parsed.text) parsed = { text: config, gaps: parseGaps(config) };
  return parsed.gaps[partition] ?? noGaps;
}

function parseGaps(config: string): OffsetGaps[] {
  let length = 0;
  return config.split(",").map((entry) => {
    const gaps: OffsetGap[] = [];
    for (const [, first, given] of entry.matchAll(/(\d+)(?:\+(\d+))?/g)) {
      length = Number(given ?? length);
      const from = Number(first);
      const to = from + length;
      if (Number.isSafeInteger(to) && from < to && from >= (gaps.at(-1)?.to ?? 0))
        gaps.push({ from, to });
    }
    return gaps;
  });
}

/** `all` is indexed by partition. */
export function formatGaps(all: readonly OffsetGaps[]): string {
  let length = 0;
  const format = ({ from, to }: OffsetGap): string => {
    const isRepeated = to - from === length;
    length = to - from;
    return isRepeated ? `${from}` : `${from}+${length}`;
  };
  return all.map((gaps) => gaps.map(format).join(" ")).join();
}

/** Returns the parts of the gaps that are in [from, to). */
export function gapsWithin(gaps: OffsetGaps, from: number, to: number): OffsetGap[] {
  return gaps
    .map((gap) => ({ from: Math.max(gap.from, from), to: Math.min(gap.to, to) }))
    .filter((gap) => gap.from < gap.to);
}

/** How many of the offsets [from, to) are in a gap. */
export function countUnused(gaps: OffsetGaps, from: number, to: number): number {
  let count = 0;
  for (const gap of gaps) count += Math.max(0, Math.min(gap.to, to) - Math.max(gap.from, from));
  return count;
}

/** How many of the offsets [from, to) are in no gap. 0 if `to` is not above `from`. */
export function countUsed(gaps: OffsetGaps, from: number, to: number): number {
  return Math.max(0, to - from) - countUnused(gaps, from, to);
}

/** Moves an offset by `count` offsets that are in no gap. The result can be outside the log. */
export function shiftOffset(gaps: OffsetGaps, offset: number, count: number): number {
  let target = offset + count;
  for (const { from, to } of count < 0 ? gaps.toReversed() : gaps)
    if (count < 0 && from < offset && target < to) target -= Math.min(to, offset) - from;
    else if (count > 0 && to > offset && target > from) target += to - Math.max(from, offset);
  return target;
}
