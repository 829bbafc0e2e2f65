// How many connections the limit of open files leaves room for. Where it is reached, files of the log
// cannot be opened either.

import { readFileSync } from "node:fs";

/** For segments, directories, peers, and connections of HTTP. */
const descriptorsKept = 256;

/** Of the text of /proc/self/limits; at least one, so that somebody can look. */
export function connectionsOf(limits: string): number {
  const [, soft = ""] = /^Max open files\s+(\d+)/m.exec(limits) ?? [];
  return soft === "" ? Number.POSITIVE_INFINITY : Math.max(1, Number(soft) - descriptorsKept);
}

/** Without a bound where the system does not tell. */
export function connectionsWithin(): number {
  try {
    return connectionsOf(readFileSync("/proc/self/limits", "utf8"));
  } catch {
    return Number.POSITIVE_INFINITY;
  }
}
