// One job of a queue, as the lists and dialogs name it.

import { formatDue } from "../../text/job_summary.ts";
import { type Input, type ItemOf, rawRequest } from "../api/request.ts";
import { parseRecordPage, type WithContents } from "../records/record_pages.ts";
import { Badge } from "../ui/layout.tsx";

export const jobsRoute = "GET /v1/groups/:group/jobs";
export const jobsPerPage = 20;

export type Job = WithContents<ItemOf<typeof jobsRoute>>;

const tones = {
  delayed: "neutral",
  waiting: "neutral",
  running: "good",
  retrying: "warn",
  done: "good",
  dead: "bad",
  canceled: "neutral",
  removed: "neutral",
} as const;

export async function loadJobs(input: Input<typeof jobsRoute>, signal: AbortSignal) {
  return parseRecordPage<ItemOf<typeof jobsRoute>>(await rawRequest(jobsRoute, input, { signal }));
}

export function nameOf({ id, partition, offset }: Job): string {
  return id ?? `${partition}:${offset}`;
}

/** A failover can store two dead letters for one job. */
export function rowKeyOf({ id, partition, offset, deadLetter }: Job): string {
  return `${partition}:${offset} ${deadLetter?.partition}:${deadLetter?.offset} ${id}`;
}

export function dueOf({ nextAttemptAt, deliverAt }: Job): string {
  const time = nextAttemptAt ?? deliverAt;
  return time === null ? "" : formatDue(Date.parse(time), Date.now());
}

export function StateBadge({ job }: { readonly job: Job }) {
  if (job.isSchedule) return <Badge tone="accent">schedule</Badge>;
  return <Badge tone={tones[job.state]}>{job.postponed === null ? job.state : "postponed"}</Badge>;
}
