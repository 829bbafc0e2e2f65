// When a schedule is due.

import type { Effects } from "../../../contracts/host/node_contract.ts";
import { deliverAtMax, everyMsMin, type ScheduleRule } from "../../../contracts/log/delays.ts";

const cronCharsMax = 200;

export function isSameRule(a: ScheduleRule, b: ScheduleRule): boolean {
  return a.everyMs === b.everyMs && a.cron === b.cron && a.timeZone === b.timeZone;
}

/**
 * Returns the rule's first time after `time`, or why it has none. So all times that an outage has
 * passed count as one. An interval stays in step with `previous`. Times are Unix ms.
 */
export function nextTimeOf(
  effects: Pick<Effects, "nextCronTime">,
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
  return effects.nextCronTime(cron, timeZone, time);
}
