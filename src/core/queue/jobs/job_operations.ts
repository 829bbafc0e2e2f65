// What DescribeJobs, AlterJobs and ConfirmJobs do with a queue that `JobRequests` has opened.

import type {
  DescribeJobsRequest,
  DescribeJobsResponse,
} from "../../../../proto/kafka/1070_describe_jobs.ts";
import type { AlterJobsRequest } from "../../../../proto/kafka/1071_alter_jobs.ts";
import type { Steps } from "../../../base/steps.ts";
import { JobAction, JobState, jobsPerRequestMax } from "../../../contracts/log/jobs.ts";
import { readJobHeaders } from "../select/job_headers.ts";
import { type JobView, jobView } from "../select/job_view.ts";
import type { RecordPage } from "../select/record_page.ts";
import { isJobsError, type JobsError, type OpenedQueue } from "./job_requests.ts";
import { LogCursor, searchJobs } from "./job_search.ts";

/** Its result is read after the request's save, if the results topic has it. */
export type Job = DescribeJobsResponse["jobs"][number] & Pick<JobView, "storedResult">;
export interface Described {
  readonly jobs: readonly Job[];
  readonly nextOffset: number;
}

const responseBytesMax = 1024 * 1024;
const unfinishedStates = JobState.waiting | JobState.running | JobState.retrying;

export function unknownJob(offset: number): Job {
  return jobOf(jobView(offset, JobState.unknown), null, false, { now: 0, wall: 0 });
}

/** `page` is at the job's record. */
function jobOf(
  { dueAt, ...view }: JobView,
  page: RecordPage | null,
  includesRecord: boolean,
  { now, wall }: { readonly now: number; readonly wall: number },
): Job {
  const payload = includesRecord ? page?.payload() : undefined;
  const nextAttemptAt = wall + Math.max(0, Math.ceil(dueAt - now));
  return {
    ...view,
    nextAttemptAt: view.state === JobState.retrying ? nextAttemptAt : -1,
    id: (page && readJobHeaders(page.headers()).id?.slice()) ?? null,
    key: page?.key()?.slice() ?? null,
    timestamp: page?.timestamp ?? -1,
    deliverAt: -1,
    schedule: null,
    record: payload !== undefined && payload.length <= responseBytesMax ? payload.slice() : null,
  };
}

function sizeOf({ error, id, key, progress, record, result, storedResult }: Job): number {
  const fields = [id, key, progress, record, result];
  const size = 64 + error.length + (storedResult?.size ?? 0);
  return fields.reduce((sum, field) => sum + (field?.length ?? 0), size);
}

export function* describeJobs(
  queue: OpenedQueue,
  request: DescribeJobsRequest,
): Steps<Described | JobsError> {
  if (request.ids.length + request.offsets.length > 0) return yield* lookUpJobs(queue, request);
  const limit = Math.max(1, Math.min(request.limit, jobsPerRequestMax));
  const jobs: Job[] = [];
  let bytes = 0;
  const query = { ...request, states: request.states || unfinishedStates };
  const found = yield* searchJobs(queue, query, (view, page) => {
    const job = jobOf(view, page, request.includesRecords, queue.supplies.host);
    bytes += sizeOf(job);
    return jobs.push(job) < limit && bytes < responseBytesMax;
  });
  return isJobsError(found) ? found : { jobs, ...found };
}

/** Only the log tells whether an offset of a queue without tracking has a job, and which key that has. */
function* lookUpJobs(
  queue: OpenedQueue,
  { ids, offsets, includesRecords }: DescribeJobsRequest,
): Steps<Described | JobsError> {
  const { state, tracked, loaded, supplies } = queue;
  const cursor = new LogCursor(queue);
  const views = [...(tracked?.lookUp(ids, loaded.rules) ?? []), ...trackedAt(queue, offsets)];
  const jobs: Job[] = [];
  let bytes = 0;
  for (const [i, known] of views.entries()) {
    const offset = known?.offset ?? offsets[i - ids.length] ?? -1;
    const needsRecord = tracked === null || (includesRecords && known !== undefined);
    const canRead = needsRecord && cursor.logStart <= offset && offset < cursor.end;
    const page = canRead ? yield* cursor.seek(offset) : undefined;
    if (page === null || bytes >= responseBytesMax) break;
    if (page !== undefined && isJobsError(page)) return page;
    const record = page?.offset === offset ? page : null;
    const view = tracked ? known : record && state.describe(offset, record.digest, loaded.rules);
    const job = view ? jobOf(view, record, includesRecords, supplies.host) : unknownJob(offset);
    bytes += sizeOf(job);
    jobs.push(job);
  }
  return { jobs, nextOffset: -1 };
}

function trackedAt({ state, tracked, loaded }: OpenedQueue, offsets: readonly number[]) {
  const unfinished = offsets.map((offset) =>
    tracked && offset < tracked.scanOffset ? state.describe(offset, null, loaded.rules) : undefined,
  );
  const isOpen = (job: JobView | undefined): boolean =>
    ((job?.state ?? 0) & unfinishedStates) !== 0;
  const outcomes = tracked?.outcomes.ofOffsets(offsets.filter((_, i) => !isOpen(unfinished[i])));
  return offsets.map((offset, i) => outcomes?.get(offset) ?? unfinished[i]);
}

/** See ConfirmJobs. A queue without tracking keeps every job. */
export function findDuplicates({ tracked }: OpenedQueue, offsets: readonly number[]): number[] {
  if (tracked === null) return offsets.map(() => 0);
  const outcomes = tracked.outcomes.ofOffsets(offsets.filter((at) => !tracked.isUnfinished(at)));
  return offsets.map((offset) => {
    const outcome = outcomes.get(offset);
    if (outcome !== undefined) return Number(outcome.state === JobState.duplicate);
    return tracked.isUnfinished(offset) ? 0 : -1;
  });
}

export function* alterJobs(
  queue: OpenedQueue,
  { action, reason, ids, offsets, key, fromOffset, delayedIds }: AlterJobsRequest,
): Steps<{ readonly counts: number[]; readonly nextOffset: number } | JobsError> {
  const { state, tracked, loaded, supplies } = queue;
  const alter = (offset: number): boolean => {
    const { now } = supplies.host;
    loaded.markChanged();
    if (action === JobAction.cancel) return tracked?.cancel(offset) === true;
    const job = state.describe(offset, null, loaded.rules);
    if (job?.state !== JobState.retrying) return false;
    if (action === JobAction.retry) state.retry(offset, now);
    else state.reject(offset, reason || job.error, loaded.rules, now);
    return true;
  };
  for (const id of delayedIds) tracked?.markCanceled(id);
  if (delayedIds.length > 0) loaded.markChanged();
  if (key === null) {
    const counts = [
      ...ids.map((id) => tracked?.offsetsOf(id).filter(alter).length ?? 0),
      ...offsets.map((offset) => Number(alter(offset))),
    ];
    return { counts, nextOffset: -1 };
  }
  const states = JobState.retrying | (action === JobAction.cancel ? JobState.waiting : 0);
  let count = 0;
  const found = yield* searchJobs(queue, { states, key, fromOffset }, ({ offset }) => {
    count += Number(alter(offset));
    return count < jobsPerRequestMax;
  });
  return isJobsError(found) ? found : { counts: [count], ...found };
}
