// A queue's status and settings in words, for the CLI and the console.

import { roughDuration } from "./units.ts";

/** A queue has the first status that applies. */
export const queueStatuses = [
  ...(["unavailable", "paused", "blocked", "no-worker", "failing"] as const),
  ...(["dead-jobs", "deleted-jobs", "retrying", "running", "waiting", "idle"] as const),
] as const;
export type QueueStatus = (typeof queueStatuses)[number];

export const queueStatusLabels: Readonly<Record<QueueStatus, string>> = {
  unavailable: "Unavailable",
  paused: "Paused",
  blocked: "Blocked",
  "no-worker": "No worker",
  failing: "All jobs die",
  "dead-jobs": "Has dead jobs",
  "deleted-jobs": "Jobs were deleted",
  retrying: "Retrying",
  running: "Running jobs",
  waiting: "Jobs waiting",
  idle: "Idle",
};

export const runningNote =
  "Running includes the jobs that a worker has prefetched and not started yet.";

interface Workers {
  readonly members: number;
  readonly hasHttpWorker: boolean;
  readonly workerIdleMs: number;
}

/** HTTP workers cannot be counted. */
export function formatWorkers({ members, hasHttpWorker, workerIdleMs }: Workers): string {
  if (hasHttpWorker) return members > 0 ? `${members} and HTTP` : "HTTP";
  if (members > 0) return `${members}`;
  return workerIdleMs < 60_000 ? "none" : `none for ${roughDuration(workerIdleMs)}`;
}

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
