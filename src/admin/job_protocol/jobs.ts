// Lists and looks up the single jobs of a queue (ADR 305).

import type {
  DescribeJobsRequest,
  DescribeJobsResponse,
} from "../../../proto/kafka/1070_describe_jobs.ts";
import { elementAt } from "../../base/arrays.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { partitionIndex } from "../../base/ids.ts";
import { delayTopicOf } from "../../contracts/log/delays.ts";
import { JobState, jobsPerRequestMax, PostponeScope } from "../../contracts/log/jobs.ts";
import { isFinished, type JobStateName, jobStates } from "../../text/job_summary.ts";
import { textOf } from "../../wire/delayed_records.ts";
import { type RecordHeader, readPayload } from "../../wire/records.ts";
import { listDelayed } from "../delay_listing.ts";
import {
  lookUpDelayed,
  type ScheduleRule,
  validateId,
  type WaitingRecord,
  waitingRecordOf,
} from "../delays.ts";
import { checkResult, type Endpoint, type PartitionId } from "../endpoint.ts";
import type { QueueId } from "../queues.ts";

/** Routes the requests about jobs, and retries them if a leader moves. */
export interface JobHost extends Pick<Endpoint, "errorOf"> {
  partitionCount(topic: string): Promise<number>;
  /** Whether the topic has a delay topic. */
  hasDelays(topic: string): Promise<boolean>;
  atLeader<T>(id: PartitionId, use: (node: Endpoint) => Promise<T>, retryMs?: number): Promise<T>;
}

export type PostponeScopeName = keyof typeof PostponeScope;
export const postponeScopes = ["job", "key", "queue"] as const;

/** A position in a dead-letter topic. */
export interface DeadLetterPosition {
  readonly partition: number;
  readonly offset: number;
}

/** What a queue knows about a job, apart from the user's data. Times are Unix ms. */
export interface JobFacts {
  readonly state: JobStateName;
  /** Null if the job has none, or retention has deleted its record. */
  readonly id: string | null;
  /** Null while the job is delayed, and if it was canceled then. */
  readonly partition: number | null;
  readonly offset: number | null;
  /** Only in a listing of dead jobs. */
  readonly deadLetter: DeadLetterPosition | null;
  /** The attempts that it has used, including a running one. */
  readonly attempt: number;
  /** The attempts that it may use. Null if it is delayed or finished. */
  readonly attempts: number | null;
  /** Of an unfinished job in a tracked queue. */
  readonly priority: number | null;
  /** The last error of a retrying or dead job. */
  readonly error: string | null;
  readonly nextAttemptAt: number | null;
  /** What waits until `nextAttemptAt`, if the handler has postponed the job. */
  readonly postponed: PostponeScopeName | null;
  /** In an ordered queue, how many later jobs of its key are known to wait for it. */
  readonly behind: number;
  /** The timestamp of its record. */
  readonly timestamp: number | null;
  readonly finishedAt: number | null;
  /** Of a delayed job. */
  readonly deliverAt: number | null;
  readonly schedule: ScheduleRule | null;
  /** The job is done, but its result was too large to store, or newer results have displaced it. */
  readonly isResultDropped: boolean;
}

/** What a lookup of a schedule says about its latest run. */
export type RunFacts = Pick<
  JobFacts,
  "state" | "offset" | "attempt" | "error" | "nextAttemptAt" | "finishedAt" | "isResultDropped"
>;

export interface StoredJob extends JobFacts {
  /** Of a schedule that a lookup has found: its unfinished run, or else the latest outcome of its ID. */
  readonly latestRun: (RunFacts & Pick<StoredJob, "progress" | "result">) | null;
  readonly key: Uint8Array | null;
  /** Null if it was not requested, exceeds 1 MiB, or was deleted. */
  readonly record: {
    readonly value: Uint8Array | null;
    readonly headers: readonly RecordHeader[];
  } | null;
  /** JSON. */
  readonly progress: Uint8Array | null;
  readonly result: Uint8Array | null;
  /** The size of a result that was dropped, or 0. */
  readonly droppedResultBytes: number;
}

/** It must have exactly one of `id`, `key` and `offset`. */
export interface JobSelection {
  readonly id?: string | undefined;
  readonly key?: Uint8Array | undefined;
  readonly offset?: number | undefined;
  /** Of `offset`. Required if the topic has several. */
  readonly partition?: number | undefined;
}

export interface JobQuery {
  /** Default: waiting, running and retrying jobs. */
  readonly state?: JobStateName | undefined;
  readonly key?: Uint8Array | undefined;
  /** From 1 to 1,000. Default 100. */
  readonly limit?: number | undefined;
  /** The `next` of the previous page. */
  readonly after?: string | undefined;
}

export interface JobPage {
  /** By partition and offset, or by due time if they are delayed. A page before the last may be short. */
  readonly jobs: readonly StoredJob[];
  readonly next: string | null;
}

type Entry = DescribeJobsResponse["jobs"][number];

const encoder = new TextEncoder();
const requestsPerPageMax = 64;
const pageBytesMax = 1024 * 1024;
const noWait = { waitMs: 0, waiterId: 0 };

export function invalidRequest(host: Pick<JobHost, "errorOf">, message: string): Error {
  return host.errorOf(ErrorCode.INVALID_REQUEST, "", message);
}

/** Throws if the node is Apache Kafka, or an older Pyralog. */
export function requireJobs(node: Endpoint): Endpoint {
  if (node.newestVersion("DescribeJobs") >= 0) return node;
  const message = "this needs Pyralog 0.10.0 or later";
  throw node.errorOf(ErrorCode.POLICY_VIOLATION, "jobs", message);
}

export function idBytesOf(host: Pick<JobHost, "errorOf">, id: string): Uint8Array {
  const error = validateId(id);
  if (error !== null) throw invalidRequest(host, error);
  return encoder.encode(id);
}

/** The fields that select all jobs of a partition. */
export function selectAll({ topic, group }: QueueId, partition: number) {
  const all = { ids: [], offsets: [], key: null, fromOffset: 0 };
  return { groupId: group, topic, partition: partitionIndex(partition), ...all };
}

/** Validates a selection, and returns the partitions that may have its jobs. */
export async function partitionsOf(
  host: JobHost,
  { topic }: QueueId,
  { id, key, offset, partition }: JobSelection,
): Promise<number[]> {
  if ([id, key, offset].filter((each) => each !== undefined).length !== 1)
    throw invalidRequest(host, "give exactly one of an ID, a key and an offset");
  if (partition !== undefined && offset === undefined)
    throw invalidRequest(host, "a partition applies only to an offset");
  // Only a queue with one partition has IDs.
  if (id !== undefined) return [0];
  const count = await host.partitionCount(topic);
  if (key !== undefined) return [...new Array(count).keys()];
  if (partition === undefined ? count === 1 : partition < count) return [partition ?? 0];
  throw invalidRequest(host, `an offset in ${topic} needs its partition, from 0 to ${count - 1}`);
}

function describe(
  host: JobHost,
  queue: QueueId,
  partition: number,
  fields: Partial<DescribeJobsRequest>,
): Promise<DescribeJobsResponse> {
  const defaults = { states: 0, limit: jobsPerRequestMax, includesRecords: true, ...noWait };
  const request = { ...selectAll(queue, partition), ...defaults, ...fields };
  return host.atLeader({ topic: queue.topic, partition }, async (node) => {
    const response = await requireJobs(node).call("DescribeJobs", request);
    const subject = `queue ${queue.topic}`;
    if (!isRejectedByQueue(node, response)) return checkResult(node, response, subject);
    const error = node.errorOf(response.errorCode, subject, response.errorMessage);
    queueRejections.add(error);
    throw error;
  });
}

/** The errors for which `isRejectedByQueue` holds. Each host has its own class of errors. */
const queueRejections = new WeakSet<Error>();

/** The topic is a mirror, or the queue is full. An earlier release has this code for a low feature level too. */
export function isRejectedByQueue(node: Endpoint, { errorCode }: { readonly errorCode: number }) {
  return errorCode === ErrorCode.POLICY_VIOLATION && node.newestVersion("DescribeJobs") >= 1;
}

/** Returns null for an unknown job. A dropped duplicate counts as canceled. */
function jobOf(entry: Entry, partition: number): StoredJob | null {
  if (entry.state === JobState.unknown) return null;
  if (entry.state === JobState.delayed) return describedDelayedJobOf(entry, partition);
  const state = jobStates.find((name) => JobState[name] === entry.state);
  const { offset, attempt, behind, key, progress, result } = entry;
  const timeOf = (time: number): number | null => (time < 0 ? null : time);
  return {
    state: state ?? "canceled",
    id: entry.id && textOf(entry.id),
    ...(offset < 0 ? { partition: null, offset: null } : { partition, offset }),
    deadLetter: null,
    attempt,
    attempts: entry.attemptsMax || null,
    priority: entry.priority || null,
    error: entry.error || null,
    nextAttemptAt: timeOf(entry.nextAttemptAt),
    postponed: postponeScopes.find((name) => PostponeScope[name] === entry.postponeScope) ?? null,
    behind: Math.max(0, behind),
    timestamp: entry.timestamp > 0 ? entry.timestamp : null,
    finishedAt: timeOf(entry.finishedAt),
    deliverAt: null,
    schedule: null,
    latestRun: null,
    isResultDropped: entry.droppedResultBytes > 0,
    droppedResultBytes: entry.droppedResultBytes,
    key,
    record: entry.record && readPayload(entry.record),
    progress,
    result,
  };
}

function describedDelayedJobOf(entry: Entry, partition: number): StoredJob {
  const { key, deliverAt, schedule: rule } = entry;
  const schedule = rule && { ...rule, everyMs: rule.cron === null ? rule.everyMs : null };
  const { value = null, headers = [] } = entry.record ? waitingRecordOf(entry.record) : {};
  const id = textOf(entry.id);
  const job = delayedJobOf({ id, key, deliverAt, schedule, value, headers, partition: null });
  const run = jobOf({ ...entry, state: entry.runState, record: null }, partition);
  return withLatestRun({ ...job, record: entry.record && job.record }, run);
}

function withLatestRun(job: StoredJob, run: StoredJob | null): StoredJob {
  if (job.schedule === null || run === null) return job;
  const { state, offset, attempt, error, nextAttemptAt, finishedAt, isResultDropped } = run;
  const facts = { state, offset, attempt, error, nextAttemptAt, finishedAt, isResultDropped };
  return { ...job, latestRun: { ...facts, progress: run.progress, result: run.result } };
}

function delayedJobOf({ id, key, deliverAt, schedule, value, headers }: WaitingRecord): StoredJob {
  return {
    state: "delayed",
    id,
    partition: null,
    offset: null,
    deadLetter: null,
    attempt: 0,
    attempts: null,
    priority: null,
    error: null,
    nextAttemptAt: null,
    postponed: null,
    behind: 0,
    timestamp: null,
    finishedAt: null,
    deliverAt,
    schedule,
    latestRun: null,
    isResultDropped: false,
    droppedResultBytes: 0,
    key,
    record: { value, headers },
    progress: null,
    result: null,
  };
}

/** The topic must have a delay topic. */
export function atDelayLeader<T>(
  host: JobHost,
  topic: string,
  use: (node: Endpoint) => Promise<T>,
): Promise<T> {
  return host.atLeader({ topic: delayTopicOf(topic), partition: 0 }, use);
}

/** The topic must have a delay topic. After a null, the job is not in flight to the queue either. */
export async function lookUpDelayedJob(host: JobHost, topic: string, id: string) {
  const found = await atDelayLeader(host, topic, (node) => lookUpDelayed(node, topic, id, true));
  return found && delayedJobOf(found);
}

/**
 * Asks only the queue's leader. `jobs` has an entry for each ID, and may lack the delayed jobs unless
 * `includesDelayed`. `wait` is as in DescribeJobs.
 */
export async function lookUpAtQueue(
  host: JobHost,
  queue: QueueId,
  ids: readonly string[],
  includesRecords: boolean,
  wait = noWait,
): Promise<{ readonly jobs: (StoredJob | null)[]; readonly includesDelayed: boolean }> {
  const found: (StoredJob | null)[] = [];
  let includesDelayed = true;
  while (found.length < ids.length) {
    const rest = ids.slice(found.length, found.length + jobsPerRequestMax);
    const request = { ids: rest.map((id) => idBytesOf(host, id)), includesRecords };
    const waits = found.length === 0 && rest.length === ids.length;
    const response = await describe(host, queue, 0, waits ? { ...request, ...wait } : request);
    if (response.jobs.length === 0)
      throw host.errorOf(ErrorCode.UNKNOWN_SERVER_ERROR, queue.topic, "the response has no job");
    includesDelayed &&= response.includesDelayed;
    for (const [i, entry] of response.jobs.entries()) {
      const job = jobOf(entry, 0);
      found.push(job && { ...job, id: rest[i] ?? null });
    }
  }
  return { jobs: found, includesDelayed };
}

/** The job of an ID, null if that is unknown or its outcome has expired, or why its lookup has failed. */
export type Lookup = { readonly job: StoredJob | null } | { readonly error: unknown };

/**
 * An ID names its delayed job, else its first unfinished job, else its latest outcome. `wait` applies to the
 * first request.
 *
 * If the queue's leader does not answer for the delayed jobs, this asks the delay leader, and then the queue
 * again. A job moves from the delay topic to the queue and never back, so that is the order of the requests.
 */
export async function lookUpJobs(
  host: JobHost,
  queue: QueueId,
  ids: readonly string[],
  includesRecords: boolean,
  wait = noWait,
): Promise<Lookup[]> {
  for (const id of ids) idBytesOf(host, id);
  const request = lookUpAtQueue(host, queue, ids, includesRecords, wait);
  // A delayed job has an ID without tracking too, and needs no permission on the group.
  const first = await request.catch((error: unknown) => ({ error, includesDelayed: false }));
  if ("error" in first && first.error instanceof Error && queueRejections.has(first.error))
    throw first.error;
  if (first.includesDelayed || !(await host.hasDelays(queue.topic)))
    return (await request).jobs.map((job) => ({ job }));
  const delayed = await Promise.all(ids.map((id) => lookUpDelayedJob(host, queue.topic, id)));
  if ("error" in first) return delayed.map((job) => (job === null ? first : { job }));
  const { jobs } = await lookUpAtQueue(host, queue, ids, includesRecords);
  return jobs.map((run, i) => ({ job: delayed[i] ? withLatestRun(delayed[i], run) : run }));
}

/** See `lookUpJobs` for the job of an ID. */
export async function lookUpJob(
  host: JobHost,
  queue: QueueId,
  selection: Omit<JobSelection, "key">,
  includesRecords = true,
): Promise<StoredJob | null> {
  const [partition = 0] = await partitionsOf(host, queue, selection);
  const { id, offset = 0 } = selection;
  if (id !== undefined) {
    const found = elementAt(await lookUpJobs(host, queue, [id], includesRecords), 0);
    if ("error" in found) throw found.error;
    return found.job;
  }
  const [entry] = (await describe(host, queue, partition, { offsets: [offset] })).jobs;
  return entry === undefined ? null : jobOf(entry, partition);
}

/**
 * Returns one page of what the leaders know, so use `findJobs` for dead jobs. Only a tracked queue has
 * finished jobs. `stateMask` is a sum of `JobState` bits, for a query without a state.
 */
export async function listJobs(
  host: JobHost,
  queue: QueueId,
  query: JobQuery,
  stateMask = 0,
): Promise<JobPage> {
  const { state, key = null, limit = 100, after = "0:0" } = query;
  const partitionCount = await host.partitionCount(queue.topic);
  if (state === "delayed") return listDelayedJobs(host, queue.topic, query);
  if (!/^\d{1,9}:\d{1,15}$/.test(after))
    throw invalidRequest(host, "the cursor is not from a page of this listing");
  let [partition = 0, fromOffset = 0] = after.split(":").map(Number);
  const states = state === undefined ? stateMask : JobState[state];
  const jobs: StoredJob[] = [];
  for (let requestCount = 0, bytes = 0; partition < partitionCount; requestCount += 1) {
    if (jobs.length >= limit || bytes >= pageBytesMax || requestCount === requestsPerPageMax)
      return { jobs, next: `${partition}:${fromOffset}` };
    const request = { key, fromOffset, states, limit: limit - jobs.length };
    const page = await describe(host, queue, partition, request);
    if (!page.isTracked && state !== undefined && isFinished(state))
      throw invalidRequest(host, forgetsFinishedJobs(queue));
    for (const entry of page.jobs) {
      const job = jobOf(entry, partition);
      if (job !== null) jobs.push(job);
      bytes += (entry.record?.length ?? 0) + (entry.result?.length ?? 0) + entry.error.length;
    }
    if (page.nextOffset < 0) [partition, fromOffset] = [partition + 1, 0];
    else fromOffset = page.nextOffset;
  }
  return { jobs, next: null };
}

function forgetsFinishedJobs({ topic }: QueueId): string {
  return `queue ${topic} does not remember finished jobs; ${trackingRemedy}`;
}

export const trackingRemedy = "declare the queue with trackJobs (--track-jobs)";

async function listDelayedJobs(host: JobHost, topic: string, { key, limit, after }: JobQuery) {
  if (!(await host.hasDelays(topic))) return { jobs: [], next: null };
  const list = (node: Endpoint) => listDelayed(requireJobs(node), topic, { key, limit, after });
  const { records, next } = await atDelayLeader(host, topic, list);
  return { jobs: records.map(delayedJobOf), next };
}
