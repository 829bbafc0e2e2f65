// A queue's status and settings in words, for the CLI and the console.

import { roughDuration } from "./units.ts";

/** A queue has the first status that applies. */
export const queueStatuses = [
  ...(["unavailable", "paused", "blocked", "dead-jobs", "deleted-jobs"] as const),
  ...(["retrying", "running", "waiting", "idle"] as const),
] as const;
export type QueueStatus = (typeof queueStatuses)[number];

export const queueStatusLabels: Readonly<Record<QueueStatus, string>> = {
  unavailable: "Unavailable",
  paused: "Paused",
  blocked: "Blocked",
  "dead-jobs": "Has dead jobs",
  "deleted-jobs": "Jobs were deleted",
  retrying: "Retrying",
  running: "Running jobs",
  waiting: "Jobs waiting",
  idle: "Idle",
};

export function formatBackoff(queue: Record<"backoffMs" | "maxBackoffMs", number>): string {
  if (queue.backoffMs === 0) return "none";
  return `${queue.backoffMs / 1000} s, doubling up to ${queue.maxBackoffMs / 1000} s`;
}

interface Keeping {
  readonly hold: "declared" | "first-use" | null;
  readonly retentionMs: number | null;
  readonly retentionBytes: number | null;
  readonly isCompacted: boolean;
}

/** How long the queue keeps its unfinished jobs. */
export function formatKeeping({ hold, retentionMs, retentionBytes, isCompacted }: Keeping): string {
  const limits = [
    ...(retentionMs === null ? [] : [`after ${roughDuration(retentionMs)}`]),
    ...(retentionBytes === null ? [] : ["beyond retention.bytes"]),
    ...(isCompacted ? ["once their key has a newer job"] : []),
  ];
  if (limits.length > 0)
    return `deleted ${limits.join(", or ")}${hold === null ? "; the queue has no hold" : ""}`;
  if (hold === null) return "kept, because the topic has no retention limit";
  return "kept beyond the default retention";
}
