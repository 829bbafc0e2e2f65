// What DescribeJobs and ConfirmJobs do with a queue that `JobRequests` has opened.

import type {
  DescribeJobsRequest,
  DescribeJobsResponse,
} from "../../../../proto/kafka/1070_describe_jobs.ts";
import type { Steps } from "../../../base/steps.ts";
import { JobState, jobsPerRequestMax } from "../../../contracts/log/jobs.ts";
import { unwrap } from "../../../wire/delayed_records.ts";
import { readPayload } from "../../../wire/records.ts";
import { orderingGroupsOf } from "../../metadata/metadata.ts";
import { readJobHeaders } from "../select/job_headers.ts";
import { type JobView, jobView } from "../select/job_view.ts";
import { lookUpDelayed } from "./delayed_jobs.ts";
import { type JobRecord, readJobRecords } from "./job_records.ts";
import { isJobsError, type JobsError, type OpenedQueue } from "./job_requests.ts";
import { LogCursor, searchJobs } from "./job_search.ts";

/** Its result is read after the request's save, if the results topic has it. */
export type Job = DescribeJobsResponse["jobs"][number] & Pick<JobView, "storedResult">;
export interface Described {
  readonly jobs: readonly Job[];
  readonly nextOffset: number;
  readonly includesDelayed?: boolean;
}

const responseBytesMax = 1024 * 1024;
const unfinishedStates = JobState.waiting | JobState.running | JobState.retrying;

export function unknownJob(offset: number): Job {
  return jobOf(jobView(offset, JobState.unknown), null, false, { now: 0, wall: 0 });
}

/** `page` is the job's record, or a page that is at it. */
function jobOf(
  { dueAt, ...view }: JobView,
  page: JobRecord | null,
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
    runState: JobState.unknown,
    record: payload !== undefined && payload.length <= responseBytesMax ? payload.slice() : null,
  };
}

/** `payload` is the record in the delay topic. A schedule's entry describes its latest `run` too. */
function delayedJobOf(payload: Uint8Array, run: Job, includesRecord: boolean): Job {
  const stored = readPayload(payload);
  const { key, deliverAt, schedule } = unwrap(stored);
  return {
    ...(schedule === null ? unknownJob(-1) : { ...run, runState: run.state }),
    state: JobState.delayed,
    id: stored.key,
    key,
    deliverAt: deliverAt ?? -1,
    schedule: schedule && { ...schedule, everyMs: schedule.everyMs ?? -1 },
    record: includesRecord ? payload : null,
  };
}

/** Whether the queue and its topic's delayed jobs have one order, and this leader answers for both (ADR 400). */
export function isOrdering({ supplies: { host }, loaded, tracked }: OpenedQueue): boolean {
  const topic = host.image.slotTopic(loaded.slot);
  return tracked !== null && orderingGroupsOf(host.image, topic).includes(loaded.group);
}

function sizeOf({ error, id, key, progress, record, result, storedResult }: Job): number {
  const fields = [id, key, progress, record, result];
  const size = 64 + error.length + (storedResult?.size ?? 0);
  return fields.reduce((sum, field) => sum + (field?.length ?? 0), size);
}

/** Without `knowsDelayed`, the caller looks up delayed jobs itself. */
export function* describeJobs(
  queue: OpenedQueue,
  request: DescribeJobsRequest,
  knowsDelayed: boolean,
): Steps<Described | JobsError> {
  if (request.ids.length + request.offsets.length > 0) {
    const includesDelayed = knowsDelayed && isOrdering(queue);
    const delayed = includesDelayed ? yield* lookUpDelayed(queue, request.ids) : null;
    if (delayed !== null && isJobsError(delayed)) return delayed;
    const found = yield* lookUpJobs(delayed?.queue ?? queue, request, delayed?.payloads);
    return isJobsError(found) ? found : { ...found, includesDelayed };
  }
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
  delayed: readonly (Uint8Array | null)[] = ids.map(() => null),
): Steps<Described | JobsError> {
  const { state, tracked, loaded, supplies } = queue;
  const cursor = new LogCursor(queue);
  const views = [...(tracked?.lookUp(ids, loaded.rules) ?? []), ...trackedAt(queue, offsets)];
  // The scan may have admitted a job that was appended after the request arrived.
  const end = Math.max(cursor.end, tracked?.readOffset ?? 0);
  const entries = views
    .slice(0, delayed.length < ids.length ? delayed.length : undefined)
    .map((known, i) => {
      const payload = delayed[i] ?? null;
      const offset = known?.offset ?? offsets[i - ids.length] ?? -1;
      const needsRecord = tracked === null || (includesRecords && known !== undefined && !payload);
      const isRead = needsRecord && cursor.logStart <= offset && offset < end;
      return { known, payload, offset, isRead };
    });
  const wanted = entries.filter(({ isRead }) => isRead).map(({ offset }) => offset);
  const records = yield* readJobRecords(queue, wanted, responseBytesMax);
  if (isJobsError(records)) return records;
  const jobs: Job[] = [];
  let bytes = 0;
  for (const { known, payload, offset, isRead } of entries) {
    const record = isRead ? records.get(offset) : null;
    if (record === undefined || bytes >= responseBytesMax) break;
    const view = tracked ? known : record && state.describe(offset, record.digest, loaded.rules);
    const queued = view ? jobOf(view, record, includesRecords, supplies.host) : unknownJob(offset);
    const job = payload === null ? queued : delayedJobOf(payload, queued, includesRecords);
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
