// Formats and parses human-readable sizes, counts and durations.

import { parseTime } from "../text/time.ts";
import { bytesOf, msOf } from "../text/units.ts";
import { usageError } from "./command_error.ts";

export { formatPartitions } from "../text/partitions.ts";
export { count } from "../text/units.ts";

const units = ["B", "KiB", "MiB", "GiB", "TiB"] as const;

/** 1536 -> "1.5 KiB". */
export function bytes(count: number): string {
  let value = count;
  let unit = 0;
  while (value >= 1024 && unit < units.length - 1) {
    value /= 1024;
    unit += 1;
  }
  const digits = unit === 0 || value >= 100 ? 0 : 1;
  return `${value.toFixed(digits)} ${units[unit]}`;
}

export function milliseconds(value: number): string {
  return value < 10 ? value.toFixed(1) : value.toFixed(0);
}

/** Local time, such as "10:00:00.112" today and "2026-01-31 10:00:00.112" on another day. */
export function localTime(timestamp: number): string {
  if (timestamp < 0 || Number.isNaN(new Date(timestamp).getTime())) return "--:--:--.---";
  const second = Math.floor(timestamp / 1000);
  if (second !== lastSecond.second) lastSecond = { second, text: localSecond(new Date(timestamp)) };
  return `${lastSecond.text}.${String(Math.floor(timestamp) - 1000 * second).padStart(3, "0")}`;
}

/** Consecutive records mostly have times within one second, whose date is slow to format. */
let lastSecond = { second: -1, text: "" };

function localSecond(date: Date): string {
  const two = (value: number): string => String(value).padStart(2, "0");
  const dayOf = (each: Date): string =>
    `${each.getFullYear()}-${two(each.getMonth() + 1)}-${two(each.getDate())}`;
  const day = dayOf(date) === dayOf(new Date()) ? "" : `${dayOf(date)} `;
  return `${day}${two(date.getHours())}:${two(date.getMinutes())}:${two(date.getSeconds())}`;
}

/** "1KiB", "64k", "100". */
export function parseSize(text: string): number {
  const size = bytesOf(text);
  if (size !== null) return size;
  throw usageError(`invalid size "${text}"`, "use a value like 100, 64k or 1MiB");
}

/** "10s", "500ms", "2h", in milliseconds. */
export function parseDuration(text: string): number {
  const ms = msOf(text);
  if (ms !== null) return ms;
  throw usageError(`invalid duration "${text}"`, "use a value like 500ms, 10s, 5m, 1h30m or 1d");
}

/** A time with a zone, in Unix ms. */
export function parseInstant(text: string, option: string): number {
  const ms = parseTime(text);
  if (typeof ms === "number") return ms;
  throw usageError(`${option} "${text}" ${ms}`);
}

export function parseCount(text: string, what: string, least = 0): number {
  const value = /^[0-9]+$/.test(text) ? Number(text) : Number.NaN;
  if (!Number.isSafeInteger(value) || value < least) {
    throw usageError(`${what} must be an integer of at least ${least}, not "${text}"`);
  }
  return value;
}

/** "name=value". */
export function parsePair(text: string, what: string): readonly [name: string, value: string] {
  const at = text.indexOf("=");
  if (at <= 0) throw usageError(`${what} "${text}" has no "="`, `use ${what} NAME=VALUE`);
  return [text.slice(0, at), text.slice(at + 1)];
}
