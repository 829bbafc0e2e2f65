// Times as the HTTP API shows them.

import { isRfc3339 } from "../text/units.ts";

/** The largest time that a Date can represent. */
export const timeMsMax = 8.64e15;

/** The records of a batch mostly have one timestamp, which is slow to format. */
let last: { readonly ms: number; readonly text: string | null } = { ms: -1, text: null };

/** Formats epoch milliseconds as RFC 3339. Null if the timestamp is unset or out of range. */
export function isoTime(ms: number): string | null {
  if (ms !== last.ms)
    last = { ms, text: ms >= 0 && ms <= timeMsMax ? new Date(ms).toISOString() : null };
  return last.text;
}

/** A fraction of a second could have any number of digits. */
const timeCharsMax = 64;

/** Parses RFC 3339 into epoch milliseconds. NaN if the text is invalid. */
export function parseTime(text: string): number {
  return text.length <= timeCharsMax && isRfc3339(text) ? Date.parse(text) : Number.NaN;
}
