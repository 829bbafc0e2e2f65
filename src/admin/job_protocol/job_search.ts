// Finds a queue's jobs in one state, or in any (ADR 456).

import { JobState } from "../../contracts/log/jobs.ts";
import type { JobFilter } from "../../text/job_summary.ts";
import type { QueueId } from "../queues.ts";
import { type DeadJobQuery, listDeadJobs } from "./dead_jobs.ts";
import {
  invalidRequest,
  type JobHost,
  type JobPage,
  listJobs,
  lookUpJob,
  type StoredJob,
} from "./jobs.ts";

interface JobSearch extends DeadJobQuery {
  /** Default: waiting, running and retrying jobs. */
  readonly state?: JobFilter | undefined;
}

const { waiting, running, retrying, done, canceled, removed } = JobState;
/** The dead jobs come from their letters. */
const queueStates = waiting | running | retrying | done | canceled | removed;
/** In the order in which a job passes them. */
const places = ["delayed", "queue", "dead"] as const;

/** Returns one page. With an ID or an offset, the default is any state. */
export async function findJobs(host: JobHost, queue: QueueId, search: JobSearch): Promise<JobPage> {
  const { state, order, id, offset, partition } = search;
  const dead = state === "dead" ? await listDeadJobs(host, queue, search) : null;
  if (dead !== null) return dead;
  if (order === "newest")
    throw invalidRequest(
      host,
      "only dead jobs can be listed from the newest, which needs a dead-letter topic and Pyralog 0.11.0",
    );
  if ((id ?? offset ?? partition) === undefined)
    return state === "any"
      ? listInAnyState(host, queue, search)
      : listJobs(host, queue, { ...search, state });
  const job = await lookUpJob(host, queue, search);
  if (state !== "any")
    return { jobs: job !== null && job.state === (state ?? job.state) ? [job] : [], next: null };
  // A dead letter outlasts the job's outcome, and an action needs its position.
  const isLetter = job === null || job.state === "dead";
  const letters = isLetter ? await listDeadJobs(host, queue, search) : null;
  return letters ?? { jobs: job === null ? [] : [job], next: null };
}

/** A cursor is the name of a place, a dot, and that place's own cursor. */
async function listInAnyState(
  host: JobHost,
  queue: QueueId,
  { key, limit = 100, after = "delayed." }: JobSearch,
): Promise<JobPage> {
  const first = places.findIndex((place) => after.startsWith(`${place}.`));
  if (first < 0) throw invalidRequest(host, "the cursor is not from a page of this listing");
  const jobs: StoredJob[] = [];
  let inner = after.slice(after.indexOf(".") + 1) || undefined;
  for (const place of places.slice(first)) {
    if (jobs.length >= limit) return { jobs, next: `${place}.` };
    const page = await listPlace(host, queue, place, {
      key,
      limit: limit - jobs.length,
      after: inner,
    });
    jobs.push(...page.jobs);
    if (page.next !== null) return { jobs, next: `${place}.${page.next}` };
    inner = undefined;
  }
  return { jobs, next: null };
}

async function listPlace(
  host: JobHost,
  queue: QueueId,
  place: (typeof places)[number],
  query: Pick<JobSearch, "key" | "limit" | "after">,
): Promise<JobPage> {
  if (place === "delayed") return listJobs(host, queue, { ...query, state: "delayed" });
  if (place === "queue") return listJobs(host, queue, query, queueStates);
  // A tracked queue that drops its failed jobs still has their outcomes.
  return (await listDeadJobs(host, queue, query)) ?? listJobs(host, queue, query, JobState.dead);
}
