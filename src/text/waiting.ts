// How the interfaces name the delayed records and schedules of a topic.

import { plural } from "./plural.ts";

/** `count` is null if it is unknown. */
export function describeWaiting(count: number | null): string {
  if (count === null) return "an unknown number of waiting records and schedules";
  return count === 1
    ? "1 waiting record or schedule"
    : `${plural(count, "waiting record")} and schedules`;
}
