// The rules of the time zones, from moment-timezone (ADR 349), and the search for a local time in them.

import type moment from "moment-timezone";
import { elementAt } from "../base/arrays.ts";

/** A zone's periods in order. During each, its clocks have one offset. */
export interface TimeZone {
  /** Where each period ends, in Unix ms. The last one ends at Infinity. */
  readonly ends: readonly number[];
  /** Local time minus UTC. */
  readonly offsetsMs: readonly number[];
}

/** Returns the first match after a local time, or null. Both are written as if they were Unix ms. */
export type LocalSearch = (after: number) => number | null;

/** By lowercase name. There are about 600. */
const namedZones = new Map<string, TimeZone>([["utc", { ends: [Infinity], offsetsMs: [0] }]]);

function loadZone(name: string): TimeZone | null {
  // The rules take 700 KB, which a node without schedules in other zones than UTC does not need.
  // proof: the type is that of the package.
  const { tz } = require("moment-timezone") as typeof moment;
  const zone = tz.zone(name);
  // The package also takes "_" for "/".
  if (zone?.name.toLowerCase() !== name) return null;
  return {
    ends: zone.untils,
    offsetsMs: zone.offsets.map((minutesWest) => 0 - Math.round(minutesWest * 60_000)),
  };
}

function findNamedZone(name: string): TimeZone | null {
  const key = name.toLowerCase();
  const zone = namedZones.get(key) ?? loadZone(key);
  if (zone !== null) namedZones.set(key, zone);
  return zone;
}

/** Reads the other spellings that `Temporal` accepts, such as the fixed offset "+02:00". */
function findSpelledZone(text: string): TimeZone | null {
  try {
    const { timeZoneId, offsetNanoseconds } = new Temporal.ZonedDateTime(0n, "UTC").withTimeZone(
      text,
    );
    if (!/^[+-]/.test(timeZoneId)) return findNamedZone(timeZoneId);
    return { ends: [Infinity], offsetsMs: [offsetNanoseconds / 1e6] };
  } catch (error) {
    if (error instanceof RangeError) return null;
    throw error;
  }
}

/** `name` is an IANA name in any case. Returns null for an unknown zone. */
export function findTimeZone(name: string): TimeZone | null {
  return findNamedZone(name) ?? findSpelledZone(name);
}

function periodAt({ ends }: TimeZone, time: number): number {
  return ends.findIndex((end) => end > time);
}

export function offsetAt(zone: TimeZone, time: number): number {
  return elementAt(zone.offsetsMs, periodAt(zone, time));
}

/**
 * Returns the first instant after `after` at which the zone's clocks show a match, or null.
 *
 * With `isFixedTime`, the search of a period continues from where the clocks stood before they changed.
 * It then passes over a repeated hour, and a match in a skipped hour is due when the period starts.
 */
export function searchInZone(
  zone: TimeZone,
  search: LocalSearch,
  isFixedTime: boolean,
  after: number,
): number | null {
  const { ends, offsetsMs } = zone;
  for (let period = periodAt(zone, after); ; period += 1) {
    const start = period === 0 ? -Infinity : elementAt(ends, period - 1);
    const offset = elementAt(offsetsMs, period);
    const startOffset = isFixedTime && period > 0 ? elementAt(offsetsMs, period - 1) : offset;
    const beforeStart = start + startOffset - 1;
    const local = search(after < start ? beforeStart : Math.max(beforeStart, after + offset));
    if (local === null) return null;
    const time = Math.max(start, local - offset);
    if (time < elementAt(ends, period)) return time;
  }
}
