// Evaluates cron expressions and time zones for the core, which has neither a calendar nor zone rules
// (ADR 275). The rules are those of Bun's ICU.

import { Cron } from "croner";
import type { Calendar } from "../../contracts/log/delays.ts";

/** A job at fixed times of the day runs once when the clocks change, as in Debian's cron. */
const dialect = { mode: "5-or-6-parts", fixedTimeRule: "no-wildcard", sloppyRanges: true } as const;

/** Croner knows only the first three letters. */
const fullNames =
  /\b(january|february|march|april|june|july|august|september|october|november|december|(sun|mon|tues|wednes|thurs|fri|satur)day)\b/gi;

/** In the last field. Croner would end "1/2" on Saturday, but stored schedules expect Sunday too. */
const weekdayStep = /(?<=[\s,+]\w+)\/(?=\S*$)/g;

const fieldNames: Readonly<Record<string, string>> = {
  day: "day of the month",
  dayOfWeek: "day of the week",
};

interface Parsed {
  readonly cron: Cron;
  /** The last search, which takes 40 µs. Schedules with one expression are due together. */
  after: number;
  next: number | null;
}

/** By time zone and expression. A string says why the expression is invalid. */
const cache = new Map<string, Parsed | string>();
const cacheSizeMax = 256;

function zonedAt(timeZone: string, time: number): Temporal.ZonedDateTime | null {
  try {
    return Temporal.Instant.fromEpochMilliseconds(time).toZonedDateTimeISO(timeZone);
  } catch (error) {
    if (error instanceof RangeError) return null;
    throw error;
  }
}

function explain(error: unknown): string {
  if (!(error instanceof Error)) throw error;
  if (!("field" in error && "value" in error))
    return "it needs five fields (minute, hour, day of the month, month, day of the week), or six with seconds first";
  const [field, value] = [String(error.field), String(error.value)];
  const reason = error.message.replace(/^CronPattern: (Syntax error, )?|\.$/g, "");
  const remedy = reason.startsWith("steps") ? "; use an interval instead" : "";
  const detail = /^(configuration entry|Invalid value)/.test(reason) ? "" : ` (${reason})`;
  return `"${value}" is not a valid ${fieldNames[field] ?? field}${detail}${remedy}`;
}

function parse(expression: string, timeZone: string): Parsed | string {
  // Croner keeps a formatter for each spelling of a zone.
  const timezone = zonedAt(timeZone, 0)?.timeZoneId;
  if (timezone === undefined)
    return `"${timeZone}" is not an IANA time zone, such as Europe/Berlin`;
  const fields = expression.trim().split(/\s+/);
  const foreign = fields.find((field) => /[=:]/.test(field));
  if (foreign !== undefined) return `"${foreign}" is not a field; give a time zone as timeZone`;
  // With its year at the end, Amazon's "0 9 * * ? *" would run every hour.
  if (fields.some((field, i) => field.includes("?") && ![1, 3].includes(fields.length - i)))
    return '"?" is valid only as the day of the month or of the week, and there is no field for the year';
  try {
    const pattern = fields
      .join(" ")
      .replace(fullNames, (name) => name.slice(0, 3))
      .replace(weekdayStep, "-7/");
    const zone = timezone === "UTC" ? { utcOffset: 0 } : { timezone };
    return { cron: new Cron(pattern, { ...dialect, ...zone }), after: Infinity, next: null };
  } catch (error) {
    return explain(error);
  }
}

function parseCached(expression: string, timeZone: string): Parsed | string {
  if (cache.size > cacheSizeMax) cache.clear();
  const key = JSON.stringify([timeZone, expression]);
  return cache.getOrInsertComputed(key, () => parse(expression, timeZone));
}

/** Bun's parser has no extensions, and accepts a step beyond its field. */
function nextBasicTime(expression: string, timeZone: string, after: number): number | null {
  try {
    return Bun.cron.parse(expression, after, { tz: timeZone })?.getTime() ?? null;
  } catch (error) {
    if (error instanceof TypeError) return null;
    throw error;
  }
}

export const calendar: Calendar = {
  validate(expression, timeZone) {
    const parsed = parseCached(expression, timeZone);
    return typeof parsed === "string" ? parsed : null;
  },

  nextTime(expression, timeZone, after) {
    const parsed = parseCached(expression, timeZone);
    if (typeof parsed === "string") return nextBasicTime(expression, timeZone, after);
    if (after < parsed.after || after >= (parsed.next ?? Infinity)) {
      parsed.next = parsed.cron.nextRun(new Date(after))?.getTime() ?? null;
      parsed.after = after;
    }
    return parsed.next;
  },

  utcOffsetAt: (timeZone, time) => (zonedAt(timeZone, time)?.offsetNanoseconds ?? 0) / 1e6,
};
