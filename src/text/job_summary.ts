// A job's state and a queue's limits in words, for the CLI and the console.

import { count, exactDuration, roughDuration } from "./units.ts";

export const jobStates = [
  ...(["delayed", "waiting", "running", "retrying"] as const),
  ...(["done", "dead", "canceled", "removed"] as const),
] as const;
export type JobStateName = (typeof jobStates)[number];

/** What a listing can select. */
export const jobFilters = [...jobStates, "any"] as const;
export type JobFilter = (typeof jobFilters)[number];

export function isFinished(state: JobStateName): boolean {
  return state === "done" || state === "dead" || state === "canceled" || state === "removed";
}

export function formatAttempt(job: { attempt: number; attempts: number | null }): string {
  return job.attempts === null ? `${job.attempt}` : `${job.attempt} of ${job.attempts}`;
}

/** Times are Unix ms. */
export function formatDue(time: number, now: number): string {
  return time - now < 1000 ? "now" : `in ${roughDuration(time - now)}`;
}

interface Limits {
  readonly fairBy: "key" | "none";
  readonly concurrency: number | null;
  readonly concurrencyPerKey: number | null;
  readonly rateLimit: { readonly max: number; readonly perMs: number } | null;
}

export function formatLimits({ fairBy, concurrency, concurrencyPerKey, rateLimit }: Limits) {
  const parts = [
    concurrency && `${count(concurrency)} running`,
    concurrencyPerKey && `${count(concurrencyPerKey)} running for each key`,
    rateLimit && `${count(rateLimit.max)} per ${exactDuration(rateLimit.perMs)}`,
    fairBy === "key" && "fair by key",
  ];
  return parts.filter(Boolean).join(", ") || "none";
}
