// Times as the HTTP API shows them.

import { spells } from "../text/json_scanner.ts";
import { parseTime } from "../text/time.ts";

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

/** The last time that `parseTimeAt` was given in the form of `isoTime`, up to its minute. */
const lastMinute = { text: "", ms: 0 };
const minuteChars = "2026-01-02T03:04:".length;
const isoChars = "2026-01-02T03:04:05.678Z".length;

/**
 * Like `parseTime`, for `bytes[start..end)`, whose text `decode` returns. The times of consecutive records
 * are mostly within one minute, and then need no string.
 */
export function parseTimeAt(bytes: Uint8Array, start: number, end: number, decode: () => string) {
  const at = start + minuteChars;
  const isIso =
    end - start === isoChars && spells(bytes, at + 2, ".") && spells(bytes, end - 1, "Z");
  const ms = isIso ? 1000 * digitsAt(bytes, at, 2) + digitsAt(bytes, at + 3, 3) : Number.NaN;
  if (!(ms < 60_000)) return parseTime(decode());
  if (lastMinute.text !== "" && spells(bytes, start, lastMinute.text)) return lastMinute.ms + ms;
  const text = decode();
  const time = parseTime(text);
  if (typeof time === "number" && text === isoTime(time))
    Object.assign(lastMinute, { text: text.slice(0, minuteChars), ms: time - ms });
  return time;
}

/** NaN unless all are digits. */
export function digitsAt(bytes: Uint8Array, start: number, count: number): number {
  let value = 0;
  for (let at = start; at < start + count; at += 1) {
    const digit = (bytes[at] ?? 0) - 0x30;
    value = digit >= 0 && digit <= 9 ? 10 * value + digit : Number.NaN;
  }
  return value;
}
