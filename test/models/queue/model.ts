// The specification of a queue: what each call returns, and what it does to the jobs.
//
// A topic is a list of records, and a list of the delayed jobs that will become records. A queue is a table
// with one row for each job of its topic. Every call takes effect at one instant. A row moves like this:
//
//   waiting -> running -> done
//                      -> retrying -> running ...
//                      -> dead        the last attempt has failed, the job was rejected, or it must not be repeated
//   waiting, retrying  -> canceled    by a cancel, or by a newer job of its ID
//                      -> removed     by a clear, a trim, retention or a reset
//   duplicate                         its ID had an unfinished job, so it never waited
//
// The model has no clock. A delay is either short, and ends at `passTime`, or long. A backoff or a
// postponement ends at `retry`. This file says what is right, and open_differences.ts lists
// where the product is not.

export interface Job {
  /** Unique to each send. */
  readonly value: number;
  readonly key?: string | undefined;
  readonly id?: string | undefined;
  /** A job without it is always kept. Our own interfaces give every job with an ID a default. */
  readonly ifExists?: "skip" | "rerun" | "replace" | undefined;
  readonly priority?: number | undefined;
  readonly attempts?: number | undefined;
  readonly backoffMs?: number | undefined;
}

interface JobRecord {
  readonly job: Job;
  /** A redrive appends a copy of the job, which only the queue with this group runs. */
  readonly onlyFor: string | null;
  isDeleted: boolean;
}

export interface DelayedJob {
  readonly job: Job;
  readonly delay: "short" | "long";
  readonly isSchedule: boolean;
}

type Scope = "job" | "key" | "queue";

export interface Row {
  readonly job: Job;
  /** Null if the job was canceled while it was delayed. */
  readonly record: JobRecord | null;
  state:
    | "waiting"
    | "running"
    | "retrying"
    | "done"
    | "dead"
    | "canceled"
    | "removed"
    | "duplicate";
  /** The attempts that the job has used, including a running one. */
  attempt: number;
  error: string | null;
  /** What cannot start until this job is retried. Null once the job is due. */
  blocks: Scope | null;
  isReplaced: boolean;
  /** The job may already have run before a reset or a failover, so it makes no new job a duplicate. */
  isReplayed: boolean;
}

export interface DeadLetter {
  readonly group: string;
  readonly record: JobRecord;
  readonly error: string;
  /** False if the record was deleted before the job died. */
  readonly hasJob: boolean;
  /** "orphaned" means that its topic was deleted, and "handled" that a redrive has examined it. */
  state: "pending" | "orphaned" | "handled" | "deleted";
  /** An earlier cluster has handled it, so this one may not know the job's copy. */
  isInherited?: true;
}

export interface Settings {
  readonly trackJobs: boolean;
  readonly orderBy: "key" | "none";
  readonly attempts: number;
  readonly backoffMs: number;
  readonly concurrency: number | null;
  readonly concurrencyPerKey: number | null;
  readonly repeatAfterCrash: boolean;
}

export interface Queue {
  readonly group: string;
  settings: Settings;
  /** False after its topic or its group was deleted. */
  isDeclared: boolean;
  isPaused: boolean;
  /** In the order of their records. */
  rows: Row[];
  /** In the order of their starts. */
  running: Row[];
  /** The latest outcome of each ID. */
  outcomes: Map<string, Row>;
}

export interface Topic {
  partitionCount: number;
  /** An ordered queue has fixed the partition of each key. */
  isKeyed: boolean;
  records: JobRecord[];
  /** In the order of their sends. */
  delayed: DelayedJob[];
  /** By group. */
  readonly queues: Map<string, Queue>;
  deadLetters: DeadLetter[];
}

/** The jobs of one ID or of one key. With neither, all jobs. */
export type Selection = Pick<Job, "id" | "key">;

export type Outcome =
  | { readonly kind: "succeed" }
  | { readonly kind: "fail" | "reject"; readonly error: string }
  | { readonly kind: "postpone"; readonly scope: Scope };

/** The call fails with a message that matches, and changes nothing. */
export class Rejection extends Error {
  readonly pattern: RegExp;

  constructor(pattern: RegExp) {
    super(String(pattern));
    this.pattern = pattern;
  }
}

const defaults: Settings = {
  trackJobs: false,
  orderBy: "none",
  attempts: 5,
  backoffMs: 1000,
  concurrency: null,
  concurrencyPerKey: null,
  repeatAfterCrash: true,
};

export const isUnfinished = (row: Row): boolean => row.state === "running" || isQueued(row);
export const isQueued = (row: Row): boolean => row.state === "waiting" || row.state === "retrying";
const isSelected = (job: Job, { id, key }: Selection): boolean =>
  (id === undefined || job.id === id) && (key === undefined || job.key === key);
export const queuesOf = (topic: Topic) => [...topic.queues.values()].filter((q) => q.isDeclared);
const trackedQueuesOf = (topic: Topic) => queuesOf(topic).filter((q) => q.settings.trackJobs);

export function newTopic(): Topic {
  return {
    partitionCount: 1,
    isKeyed: false,
    records: [],
    delayed: [],
    queues: new Map(),
    deadLetters: [],
  };
}

function newRow(job: Job, record: JobRecord | null, isReplayed = false): Row {
  return {
    job,
    record,
    state: "waiting",
    attempt: 0,
    error: null,
    blocks: null,
    isReplaced: false,
    isReplayed,
  };
}

// Declaring

/**
 * Changes only the given settings. A new queue gets every job that its topic has. A job from before the
 * queue was tracked makes no new job a duplicate. If it must now wait for an earlier job of its ID, it gets
 * all of its attempts back.
 */
export function declare(topic: Topic, group: string, given: Partial<Settings>): void {
  const queue = topic.queues.get(group) ?? newQueue(group);
  const settings = { ...queue.settings, ...given };
  if (settings.trackJobs && topic.partitionCount > 1) throw new Rejection(/one partition/);
  if (!queue.isDeclared)
    queue.rows = topic.records
      .filter(({ onlyFor }) => (onlyFor ?? group) === group)
      .map((record) => newRow(record.job, record, true));
  else if (settings.trackJobs && !queue.settings.trackJobs) {
    queue.rows = queue.rows.filter(isUnfinished);
    for (const row of queue.rows) row.isReplayed = true;
    for (const row of queue.rows.filter(({ job }) => job.id !== undefined))
      if (queue.rows.find(({ job }) => job.id === row.job.id) !== row)
        Object.assign(row, newRow(row.job, row.record, true));
  }
  queue.settings = settings;
  queue.isDeclared = true;
  topic.queues.set(group, queue);
  topic.isKeyed ||= settings.orderBy === "key";
}

function newQueue(group: string): Queue {
  return {
    group,
    settings: defaults,
    isDeclared: false,
    isPaused: false,
    rows: [],
    running: [],
    outcomes: new Map(),
  };
}

/** A group's settings belong to one queue, so no declaration for another topic may change them. */
export function declareForAnotherTopic(): never {
  throw new Rejection(/group/);
}

// Sending

/** Only a tracked queue takes options, except for the ID of a delayed job. */
export function validate(queue: Queue, job: Job, isDelayed: boolean): void {
  const { id, ifExists, priority, attempts, backoffMs } = job;
  const options = [isDelayed ? undefined : id, ifExists, priority, attempts, backoffMs];
  const isTracked = queue.isDeclared && queue.settings.trackJobs;
  // A topic that was created again can have too many partitions for the group's settings.
  const advice = queue.settings.trackJobs ? /declare|one partition/ : /declare/;
  if (!isTracked && options.some((option) => option !== undefined)) throw new Rejection(advice);
  if (priority !== undefined && queue.settings.orderBy === "key") throw new Rejection(/order/);
}

/** A delayed job is an unfinished job of its ID. A schedule is not, so you can run one by hand. */
export function send(topic: Topic, job: Job): JobRecord {
  const isCompared = job.ifExists !== undefined && trackedQueuesOf(topic).length > 0;
  const delayed = topic.delayed.find((each) => each.job.id === job.id && !each.isSchedule);
  if (!isCompared || delayed === undefined) return append(topic, job);
  if (job.ifExists !== "replace") return append(topic, job, { isDuplicate: true });
  topic.delayed = topic.delayed.filter((each) => each !== delayed);
  return append(topic, job);
}

/** Returns the delayed job that the ID now has. It meets the queued jobs of its ID only once it is due. */
export function sendLater(topic: Topic, next: DelayedJob): DelayedJob {
  const old = topic.delayed.find(({ job }) => job.id === next.job.id);
  if (old?.isSchedule) {
    if (!next.isSchedule) throw new Rejection(/schedule/);
    // A repeated declaration of a schedule replaces its value, and keeps its next time.
    const kept = { ...old, job: next.job };
    topic.delayed[topic.delayed.indexOf(old)] = kept;
    return kept;
  }
  if (old !== undefined && !next.isSchedule && next.job.ifExists !== "replace") return old;
  topic.delayed = [...topic.delayed.filter((each) => each !== old), next];
  return next;
}

/** The short delays end, in the order of their sends. A schedule stays, and its next delay is long. */
export function passTime(topic: Topic): void {
  for (const { job, delay } of topic.delayed) if (delay === "short") append(topic, job);
  topic.delayed = topic.delayed
    .filter(({ delay, isSchedule }) => delay === "long" || isSchedule)
    .map((each) => ({ ...each, delay: "long" }));
}

/** Every queue gets the job, and each tracked queue decides for itself what to do about its ID. */
function append(topic: Topic, job: Job, { onlyFor = "", isDuplicate = false } = {}): JobRecord {
  const record = { job, onlyFor: onlyFor || null, isDeleted: false };
  topic.records.push(record);
  for (const queue of queuesOf(topic).filter(({ group }) => (onlyFor || group) === group)) {
    const row = newRow(job, record);
    if (queue.settings.trackJobs && (isDuplicate || !admit(queue, job))) row.state = "duplicate";
    queue.rows.push(row);
  }
  return record;
}

/** Applies `ifExists`, and returns false if the job is a duplicate. */
function admit(queue: Queue, { id, ifExists }: Job): boolean {
  const existing = queue.rows.filter((row) => row.job.id === id && isUnfinished(row));
  const last = existing.at(-1);
  if (ifExists === undefined || last === undefined) return true;
  if (ifExists !== "replace")
    return last.isReplayed || last.isReplaced || (ifExists === "rerun" && last.state === "running");
  for (const row of existing) {
    row.isReplaced = true;
    if (isQueued(row)) end(queue, row, "canceled");
  }
  return true;
}

/** A copy keeps the job's ID and options, but is never dropped, and replaces nothing. */
const copyOf = (job: Job): Job => ({ ...job, ifExists: undefined });

// Working

/** The jobs that a worker may get now. Within a priority, they may start in any order. */
export function startable(queue: Queue): Row[] {
  const { trackJobs, orderBy, concurrency, concurrencyPerKey } = queue.settings;
  const isFull = queue.running.length >= (concurrency ?? Infinity);
  if (queue.isPaused || isFull || queue.rows.some(({ blocks }) => blocks === "queue")) return [];
  const unfinished = queue.rows.filter(isUnfinished);
  const rows = unfinished.filter((row) => {
    const { id, key } = row.job;
    const ofId = unfinished.filter(({ job }) => trackJobs && id !== undefined && job.id === id);
    const ofKey = unfinished.filter(({ job }) => key !== undefined && job.key === key);
    if (!isQueued(row) || row.blocks !== null || (ofId[0] ?? row) !== row) return false;
    if (orderBy === "key" && (ofKey[0] ?? row) !== row) return false;
    if (ofKey.some(({ blocks }) => blocks === "key")) return false;
    const runningCount = ofKey.filter(({ state }) => state === "running").length;
    return runningCount < (concurrencyPerKey ?? Infinity);
  });
  if (!trackJobs || orderBy === "key") return rows;
  const priority = Math.min(...rows.map(({ job }) => job.priority ?? 3));
  return rows.filter(({ job }) => (job.priority ?? 3) === priority);
}

/** Without tracking, a fetch puts the due jobs back in line, where one that has used no attempt is like a new one. */
export function beginFetch({ settings, isPaused, rows }: Queue): void {
  if (settings.trackJobs || isPaused) return;
  for (const row of rows)
    if (row.state === "retrying" && row.attempt === 0 && row.blocks === null) row.state = "waiting";
}

export function start(queue: Queue, row: Row): void {
  row.state = "running";
  row.attempt += 1;
  queue.running.push(row);
}

/** The settings that apply to a job. Only a tracked queue reads the job's own. */
export function rulesOf({ settings }: Queue, job: Job) {
  const own = settings.trackJobs ? job : settings;
  return {
    attempts: own.attempts ?? settings.attempts,
    backoffMs: own.backoffMs ?? settings.backoffMs,
  };
}

export function finish(topic: Topic, queue: Queue, row: Row, outcome: Outcome): void {
  queue.running = queue.running.filter((each) => each !== row);
  row.error = "error" in outcome ? outcome.error : null;
  if (outcome.kind === "succeed") return end(queue, row, "done");
  if (outcome.kind === "postpone") {
    row.attempt -= 1;
    return requeue(queue, row, "retrying", outcome.scope);
  }
  const { attempts, backoffMs } = rulesOf(queue, row.job);
  if (outcome.kind === "reject" || row.attempt >= attempts)
    return bury(topic, queue, row, outcome.error);
  requeue(queue, row, "retrying", backoffMs > 0 ? "job" : null);
}

/** A worker of a queue that repeats no job has ended without an outcome for its job. */
export function abandon(topic: Topic, queue: Queue, row: Row): void {
  queue.running = queue.running.filter((each) => each !== row);
  bury(topic, queue, row, "no outcome");
}

function requeue(queue: Queue, row: Row, state: Row["state"], blocks: Scope | null): void {
  row.state = state;
  row.blocks = blocks;
  if (row.isReplaced) end(queue, row, "canceled");
  else if (row.record?.isDeleted) end(queue, row, "removed");
}

function bury(topic: Topic, queue: Queue, row: Row, error: string): void {
  const { record } = row;
  if (record === null) throw new Error("a delayed job cannot die");
  row.error = error;
  end(queue, row, "dead");
  const hasJob = !record.isDeleted;
  topic.deadLetters.push({ group: queue.group, record, error, hasJob, state: "pending" });
}

function end(queue: Queue, row: Row, state: Row["state"]): void {
  row.state = state;
  // The service that has postponed the whole queue is no less busy for the job's replacement.
  if (!(row.isReplaced && row.blocks === "queue")) row.blocks = null;
  const { id, value } = row.job;
  if (id === undefined || !queue.settings.trackJobs) return;
  // A job that was sent back must not hide the outcome of a newer job of its ID.
  const isOwn = (queue.outcomes.get(id)?.job.value ?? value) === value;
  if (!row.record?.onlyFor || isOwn) queue.outcomes.set(id, row);
}

// Finding and changing jobs

/** An ID names its delayed job or schedule, else its first unfinished job, else its latest outcome. */
export function lookUp(topic: Topic, queue: Queue, id: string): DelayedJob | Row | null {
  const delayed = topic.delayed.find(({ job }) => job.id === id);
  if (delayed !== undefined || !queue.settings.trackJobs) return delayed ?? null;
  const unfinished = queue.rows.find((row) => row.job.id === id && isUnfinished(row));
  return unfinished ?? queue.outcomes.get(id) ?? null;
}

/** A listing has a job that is done or canceled only while the topic has its record. */
export function finishedJobs({ rows }: Queue): Row[] {
  return rows.filter((row) => !isUnfinished(row) && row.record?.isDeleted === false);
}

const isOver = ({ state }: DeadLetter): boolean => state === "handled" || state === "deleted";

/** The dead jobs of a queue are its dead letters that no redrive has examined, and that were not deleted. */
export function deadJobs(topic: Topic, { group }: Queue): DeadLetter[] {
  return topic.deadLetters.filter((each) => each.group === group && !isOver(each));
}

/** Delayed jobs and schedules belong to the topic, so all of its queues see them canceled. */
export function cancelDelayed(topic: Topic, selection: Selection): number {
  const canceled = topic.delayed.filter(({ job }) => isSelected(job, selection));
  topic.delayed = topic.delayed.filter((each) => !canceled.includes(each));
  for (const queue of queuesOf(topic))
    for (const { job } of canceled) end(queue, newRow(job, null), "canceled");
  return canceled.length;
}

/** Leaves running jobs alone. Like `retry` and `reject`, it returns the number of changed jobs. */
export function cancel(topic: Topic, queue: Queue, selection: Selection): number {
  const delayedCount = cancelDelayed(topic, selection);
  const rows = queue.rows.filter((row) => isQueued(row) && isSelected(row.job, selection));
  for (const row of rows) end(queue, row, "canceled");
  return delayedCount + rows.length;
}

const retrying = (queue: Queue, selection: Selection): Row[] =>
  queue.rows.filter((row) => row.state === "retrying" && isSelected(row.job, selection));

export function retry(queue: Queue, selection: Selection): number {
  const rows = retrying(queue, selection);
  for (const row of rows) row.blocks = null;
  return rows.length;
}

/** Unlike `retry`, it counts only the jobs that were not due yet. */
export function retryAll(queue: Queue): number {
  const count = retrying(queue, {}).filter(({ blocks }) => blocks !== null).length;
  for (const row of queue.rows) row.blocks = null;
  return count;
}

export function reject(topic: Topic, queue: Queue, selection: Selection, reason: string): number {
  const rows = retrying(queue, selection);
  for (const row of rows) bury(topic, queue, row, reason);
  return rows.length;
}

/** `error` stands for the positions of the listed jobs that have it. */
export type DeadSelection = Selection & { readonly error?: string | undefined };

/** Only a dead letter with its job has an ID and a key. A position selects every dead letter of its record. */
function selectDead(topic: Topic, queue: Queue, { error, ...selection }: DeadSelection) {
  const letters = deadJobs(topic, queue);
  const listed = letters.filter((each) => each.error === error).map(({ record }) => record);
  if (error !== undefined) return letters.filter(({ record }) => listed.includes(record));
  if ((selection.id ?? selection.key) === undefined) return letters;
  return letters.filter(({ record, hasJob }) => hasJob && isSelected(record.job, selection));
}

/** Returns the number of deleted jobs. The outcomes of their IDs stay. */
export function deleteDead(topic: Topic, queue: Queue, selection: DeadSelection): number {
  const letters = selectDead(topic, queue, selection);
  for (const letter of letters) letter.state = "deleted";
  return letters.length;
}

/**
 * Sends dead jobs back to their own queue, and returns their values. A record that has died twice is sent
 * once, unless the cluster has forgotten its copy. The jobs of different keys may be sent in any order, so the
 * caller gives the values that were sent, in their order.
 */
export function redrive(topic: Topic, queue: Queue, selection: DeadSelection, order: number[]) {
  const own = topic.deadLetters.filter(({ group }) => group === queue.group);
  const jobs: Job[] = [];
  const forgettable: Job[] = [];
  for (const letter of selectDead(topic, queue, selection)) {
    const { record, hasJob, state } = letter;
    const earlier = own.filter((each) => each.record === record && each.state === "handled");
    if (hasJob && state === "pending" && earlier.every(({ isInherited }) => isInherited))
      (earlier.length === 0 ? jobs : forgettable).push(copyOf(record.job));
    letter.state = "handled";
  }
  for (const job of forgettable) {
    const sentCount = order.filter((value) => value === job.value).length;
    if (sentCount > jobs.filter(({ value }) => value === job.value).length) jobs.push(job);
  }
  jobs.sort((a, b) => order.indexOf(a.value) - order.indexOf(b.value));
  for (const job of jobs) append(topic, job, { onlyFor: queue.group });
  return jobs.map(({ value }) => value);
}

// Operations on the topic and on a group

/** A trim or a topic's own retention deletes the first records, whether or not their jobs are finished. */
export function trim(topic: Topic, count: number): void {
  for (const record of topic.records.splice(0, count)) record.isDeleted = true;
  for (const queue of queuesOf(topic))
    for (const row of queue.rows)
      if (isQueued(row) && row.record?.isDeleted) end(queue, row, "removed");
}

/** The cluster's default retention may delete the first records, but stops at an unfinished job. */
export function expire(topic: Topic, count: number): void {
  const indexes = queuesOf(topic).map((queue) => indexOfOldestJob(topic, queue));
  trim(topic, Math.min(count, ...indexes));
}

/** The index of the record of the oldest unfinished job, or the end of the topic. */
function indexOfOldestJob({ records }: Topic, queue: Queue): number {
  const record = queue.rows.find(isUnfinished)?.record;
  return record ? Math.max(0, records.indexOf(record)) : records.length;
}

/**
 * A reset past the oldest unfinished job skips the jobs before the index. Any other reset runs every job
 * from the index on again, with all of its attempts, except for canceled jobs and duplicates.
 */
export function reset(topic: Topic, queue: Queue, index: number): void {
  if (queue.running.length > 0) throw new Rejection(/running|members|NON_EMPTY_GROUP/);
  const later = topic.records
    .slice(index)
    .filter((each) => (each.onlyFor ?? queue.group) === queue.group);
  const isLater = ({ record }: Row): boolean => record !== null && later.includes(record);
  if (index > indexOfOldestJob(topic, queue)) {
    for (const row of queue.rows) if (isQueued(row) && !isLater(row)) end(queue, row, "removed");
    return;
  }
  const again = later.map((record) => {
    const row = queue.rows.find((each) => each.record === record);
    const isDropped = row?.state === "canceled" || row?.state === "duplicate";
    return isDropped ? row : newRow(record.job, record, true);
  });
  queue.rows = [...queue.rows.filter((row) => !isLater(row)), ...again];
}

/** The records, the dead letters and the settings stay. */
export function deleteGroup(topic: Topic, queue: Queue): void {
  if (queue.running.length > 0) throw new Rejection(/running|members|NON_EMPTY_GROUP/);
  topic.queues.set(queue.group, {
    ...newQueue(queue.group),
    settings: queue.settings,
    isPaused: queue.isPaused,
  });
}

/** Delayed jobs belong to the topic, so only its sole queue may clear them. Schedules stay. */
export function clear(topic: Topic, queue: Queue, withDelayed: boolean): void {
  if (withDelayed && queuesOf(topic).length > 1) throw new Rejection(/other queue/);
  for (const { job, isSchedule } of withDelayed ? topic.delayed : [])
    if (!isSchedule) cancelDelayed(topic, { id: job.id });
  for (const row of queue.rows.filter(isQueued)) end(queue, row, "removed");
}

/** The queue's settings and dead letters go with it, and its topic only on request. */
export function deleteQueue(topic: Topic, queue: Queue, withTopic: boolean): void {
  if (withTopic && queuesOf(topic).length > 1) throw new Rejection(/other queue/);
  deleteGroup(topic, queue);
  topic.queues.set(queue.group, newQueue(queue.group));
  topic.deadLetters = topic.deadLetters.filter(({ group }) => group !== queue.group);
  if (withTopic) recreate(topic);
}

/** Deletes the topic, and creates an empty one with its name. The dead letters and the settings stay. */
export function recreate(topic: Topic): void {
  for (const { group, settings, isPaused } of topic.queues.values())
    topic.queues.set(group, { ...newQueue(group), settings, isPaused });
  for (const letter of topic.deadLetters) if (letter.state === "pending") letter.state = "orphaned";
  topic.delayed = [];
  topic.partitionCount = 1;
  topic.isKeyed = false;
  trim(topic, topic.records.length);
}

export function addPartition(topic: Topic): void {
  if (topic.isKeyed || trackedQueuesOf(topic).length > 0) throw new Rejection(/partition/);
  topic.partitionCount += 1;
}

/** Compaction would delete unfinished jobs. */
export function compact(): never {
  throw new Rejection(/compact/);
}

/** An erasure would remove unfinished jobs too. */
export function allowErasure(): never {
  throw new Rejection(/queue/);
}

/** In a queue that loses its locks, the running jobs run again. The interrupted run does not count as an attempt. */
export function restart(topic: Topic): void {
  for (const queue of queuesOf(topic).filter((each) => !keepsLocks(each)))
    for (const row of queue.running.splice(0)) {
      row.attempt -= 1;
      requeue(queue, row, row.attempt > 0 ? "retrying" : "waiting", null);
    }
}

export const keepsLocks = ({ settings }: Queue) =>
  settings.trackJobs || settings.orderBy === "key" || !settings.repeatAfterCrash;

/** After a failover, a recovery or a restore, the cluster cannot know which jobs have run since its copy. */
export function takeOverCopy(topic: Topic): void {
  for (const queue of queuesOf(topic)) for (const row of queue.rows) row.isReplayed = true;
  for (const letter of topic.deadLetters) if (letter.state === "handled") letter.isInherited = true;
}

/** Imports an export of the topic into newly declared queues. They run every job, also the finished ones. */
export function exportImport(topic: Topic): void {
  const records = topic.records.splice(0);
  const queues = queuesOf(topic);
  topic.queues.clear();
  topic.deadLetters = [];
  topic.isKeyed = false;
  for (const { group, settings } of queues) declare(topic, group, settings);
  for (const { job, onlyFor } of records) append(topic, copyOf(job), { onlyFor: onlyFor ?? "" });
}
