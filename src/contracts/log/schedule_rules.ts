// When a schedule's rule is next due, for its leader and for the check of an import. Times are Unix ms.

import { type Calendar, deliverAtMax, everyMsMin, type ScheduleRule } from "./delays.ts";

const cronCharsMax = 200;

/**
 * Returns the rule's first time after `time`, or why it has none. So all times that an outage has
 * passed count as one. An interval stays in step with `previous`.
 */
export function nextTimeOf(
  { calendar }: { readonly calendar: Calendar },
  { everyMs, cron, timeZone }: ScheduleRule,
  previous: number,
  time: number,
): number | string {
  if (everyMs !== null && timeZone === null) {
    if (!(everyMs >= everyMsMin))
      return `the interval must be a whole number of at least ${everyMsMin} ms`;
    const next = previous + (Math.floor((time - previous) / everyMs) + 1) * everyMs;
    return next <= deliverAtMax ? next : "the interval ends after the year 9999";
  }
  if (everyMs !== null || cron === null || timeZone === null)
    return "a schedule has either an interval, or a cron expression with an optional time zone";
  if (cron.length + timeZone.length > cronCharsMax)
    return `a cron expression and its time zone have at most ${cronCharsMax} characters`;
  const next = calendar.nextTime(cron, timeZone, time);
  if (next !== null && next <= deliverAtMax) return next;
  return invalidCron(cron, calendar.validate(cron, timeZone) ?? "it matches no date");
}

export function invalidCron(cron: string, reason: string): string {
  return `the cron expression "${cron}" is invalid: ${reason}`;
}
