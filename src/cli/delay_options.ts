// The options of `pyralog produce` that delay or repeat its records.

import type { DelayOptions } from "../admin/admin.ts";
import { parseDuration, parseInstant } from "./format.ts";

export interface DelayFlags {
  readonly delay?: string;
  readonly at?: string;
  readonly id?: string;
  readonly every?: string;
  readonly cron?: string;
  readonly timeZone?: string;
}

const flagsByOption: Readonly<Record<string, string>> = {
  delayMs: "--delay",
  deliverAt: "--at",
  everyMs: "--every",
  timeZone: "--time-zone",
};

/** Null unless the records are delayed. */
export function parseDelay({ delay, at, id, every, cron, timeZone }: DelayFlags) {
  if ((delay ?? at ?? id ?? every ?? cron ?? timeZone) === undefined) return null;
  const deliverAt = at === undefined ? undefined : parseInstant(at, "--at");
  const [delayMs, everyMs] = [delay, every].map((each) =>
    each === undefined ? undefined : parseDuration(each),
  );
  return { id, delayMs, deliverAt, everyMs, cron, timeZone } satisfies DelayOptions;
}

/** Replaces the names of the client's options in an error with the flags. */
export function withFlagNames(message: string): string {
  return message.replace(/\w+/g, (word) =>
    Object.hasOwn(flagsByOption, word) ? (flagsByOption[word] ?? word) : word,
  );
}
