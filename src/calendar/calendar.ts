// Evaluates cron expressions in time zones, for the core, which has no calendar, and for the check of an
// import (ADR 275). Croner searches only local times, and time_zones.ts turns those into instants.

import { Cron } from "croner";
import type { Calendar } from "../contracts/log/delays.ts";
import { findTimeZone, type LocalSearch, offsetAt, searchInZone } from "./time_zones.ts";

const dialect = { mode: "5-or-6-parts", sloppyRanges: true, utcOffset: 0 } as const;

/** Croner knows only the first three letters. */
const fullNames =
  /\b(january|february|march|april|june|july|august|september|october|november|december|(sun|mon|tues|wednes|thurs|fri|satur)day)\b/gi;

/** In the last field. Croner would end "1/2" on Saturday, but stored schedules expect Sunday too. */
const weekdayStep = /(?<=[\s,+]\w+)\/(?=\S*$)/g;

/** In the last field, but not the number of a step or after "#". The "L" of "6L" is its second group. */
const weekdayNumber = /(?<=^|[,+-])(\d+)(L?)/gi;
const weekdayNames = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT", "SUN"];

const fieldNames: Readonly<Record<string, string>> = {
  day: "day of the month",
  dayOfWeek: "day of the week",
};

interface Parsed {
  /** Why a new schedule cannot have this expression and zone, or null. */
  readonly problem: string | null;
  readonly search: (after: number) => number | null;
  /** The last search. Schedules with one expression are due together. */
  after: number;
  next: number | null;
}

/** By time zone and expression. */
const cache = new Map<string, Parsed>();
const cacheSizeMax = 256;

function explain(error: unknown): string {
  if (!(error instanceof Error)) throw error;
  if (!("field" in error && "value" in error))
    return "it needs five fields (minute, hour, day of the month, month, day of the week), or six with seconds first";
  const field = String(error.field);
  const value = String(error.value);
  const reason = error.message.replace(/^CronPattern: (Syntax error, )?|\.$/g, "");
  const remedy = reason.startsWith("steps") ? "; use an interval instead" : "";
  const detail = /^(configuration entry|Invalid value)/.test(reason) ? "" : ` (${reason})`;
  return `"${value}" is not a valid ${fieldNames[field] ?? field}${detail}${remedy}`;
}

/** Returns the search, or why croner cannot read the expression. */
function parseFields(fields: readonly string[]): LocalSearch | string {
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
    const cron = new Cron(pattern, dialect);
    return (after) => cron.nextRun(new Date(after))?.getTime() ?? null;
  } catch (error) {
    return explain(error);
  }
}

/** Returns the field with names in place of its numbers, or null if one of them is no day. */
function withWeekdayNames(field: string, sunday: number): string | null {
  const named = field.replace(weekdayNumber, (_, number: string, last: string) => {
    const name = weekdayNames[Number(number) - sunday] ?? "?";
    return last === "" ? name : `${name}#L`;
  });
  return named.includes("?") ? null : named;
}

/** Quartz and Spring both have "?", but do not agree on the numbers of the days. */
function findAmbiguousWeekday(fields: readonly string[]): string | null {
  const field = fields.at(-1) ?? "";
  if (!fields.includes("?") || field.search(weekdayNumber) < 0) return null;
  const inQuartz = withWeekdayNames(field, 1);
  const inSpring = withWeekdayNames(field, 0);
  const names = inQuartz === null ? inSpring : `${inQuartz} for Quartz, or ${inSpring} for Spring`;
  return `with "?", the days of the week need names, because Sunday is 1 in Quartz and 0 in Spring; instead of "${field}", write ${names}`;
}

/** A job at fixed times of the day runs once when the clocks change, as in Debian's cron. */
function isFixedTime(fields: readonly string[]): boolean {
  const timeFields = fields.length === 1 ? fields : fields.slice(0, -3);
  return !timeFields.some((field) => /[*/]|@hourly/i.test(field));
}

/** For a stored schedule that is not valid. Bun's parser accepts a step beyond its field. */
function nextLenientTime(expression: string, timeZone: string, after: number): number | null {
  try {
    return Bun.cron.parse(expression, after, { tz: timeZone })?.getTime() ?? null;
  } catch (error) {
    if (error instanceof TypeError) return null;
    throw error;
  }
}

function parse(expression: string, timeZone: string): Pick<Parsed, "problem" | "search"> {
  const zone = findTimeZone(timeZone);
  if (zone === null)
    return {
      problem: `"${timeZone}" is not an IANA time zone, such as Europe/Berlin`,
      search: (after) => nextLenientTime(expression, timeZone, after),
    };
  const fields = expression.trim().split(/\s+/);
  const parsed = parseFields(fields);
  const local: LocalSearch =
    typeof parsed === "string" ? (after) => nextLenientTime(expression, "UTC", after) : parsed;
  // Bun's parser also takes steps for fixed times.
  const isFixed =
    typeof parsed === "string" ? !fields.slice(0, 2).includes("*") : isFixedTime(fields);
  return {
    problem: typeof parsed === "string" ? parsed : findAmbiguousWeekday(fields),
    search: (after) => searchInZone(zone, local, isFixed, after),
  };
}

function parseCached(expression: string, timeZone: string): Parsed {
  if (cache.size > cacheSizeMax) cache.clear();
  return cache.getOrInsertComputed(JSON.stringify([timeZone, expression]), () => ({
    ...parse(expression, timeZone),
    after: Infinity,
    next: null,
  }));
}

export const calendar: Calendar = {
  validate: (expression, timeZone) => parseCached(expression, timeZone).problem,

  nextTime(expression, timeZone, after) {
    const parsed = parseCached(expression, timeZone);
    if (after < parsed.after || after >= (parsed.next ?? Infinity)) {
      parsed.next = parsed.search(after);
      parsed.after = after;
    }
    return parsed.next;
  },

  utcOffsetAt(timeZone, time) {
    const zone = findTimeZone(timeZone);
    return zone === null ? 0 : offsetAt(zone, time);
  },
};
