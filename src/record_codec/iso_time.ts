// Times as the HTTP API shows them.

import { isRfc3339 } from "../text/units.ts";

/** The largest time that a Date can represent. */
export const timeMsMax = 8.64e15;

/** Consecutive records mostly have times within one second, whose date is slow to format. */
let last = { second: -1, text: "" };

/** Formats epoch milliseconds as RFC 3339. Null if the timestamp is unset or out of range. */
export function isoTime(ms: number): string | null {
  if (!(ms >= 0 && ms <= timeMsMax)) return null;
  const second = Math.floor(ms / 1000);
  if (second !== last.second) last = { second, text: new Date(ms).toISOString().slice(0, -4) };
  return `${last.text}${String(Math.floor(ms) % 1000).padStart(3, "0")}Z`;
}

/** A fraction of a second could have any number of digits. */
const timeCharsMax = 64;

/** Parses RFC 3339 into epoch milliseconds. NaN if the text is invalid. */
export function parseTime(text: string): number {
  return text.length <= timeCharsMax && isRfc3339(text) ? Date.parse(text) : Number.NaN;
}
