// A work queue with typed values (ADR 175), and the calls about its single jobs (ADR 305).

import * as admin from "../../admin/admin.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { type JobFilter, jobFilters } from "../../text/job_summary.ts";
import { copyHeaders } from "../../wire/job_options.ts";
import {
  callback,
  checkArgument,
  checkOptions,
  flag,
  groupName,
  millisecondsFrom,
  object,
  oneOf,
  text,
  textOrBytes,
} from "../arguments/arguments.ts";
import { clearRules, deleteRules, queueRules } from "../arguments/declaration_rules.ts";
import { jobRules, oneJobRules, selectionRules } from "../arguments/job_rules.ts";
import { HandlerRunner, workerRules } from "../consumer/attempt.ts";
import type {
  AnyDelayOptions,
  Delayed,
  DelayedSendOptions,
  Scheduled,
  ScheduleOptions,
} from "../delays/delayed_sends.ts";
import { KafkaError, UsageError } from "../errors.ts";
import type { Versioned } from "../keys/conditional_writes.ts";
import type { JobLinkOptions, Link } from "../links.ts";
import { type Delivered, headersOf } from "../records/records.ts";
import {
  type Schema,
  schemaRule,
  ValueCodec,
  type ValueOptions,
  valueRules,
} from "../records/values.ts";
import {
  Destination,
  explainUnknownTopic,
  scheduleOptionRules,
  type SendOptions,
  sendRules,
  type TopicHost,
} from "../topic.ts";
import { type DeadJobSelection, deadSelectionOf } from "./dead_jobs.ts";
import type { Job, JobAttempt } from "./job_attempt.ts";
import { type JobStatus, resultOf, statusOf } from "./job_status.ts";
import type { QueueJobs } from "./queue_jobs.ts";
import { QueueWorker, type RunningWorker, type WorkOptions } from "./queue_worker.ts";

export interface QueueOptions<ResultInput = unknown, Result = ResultInput> {
  /** The share group of the workers. Each group gets every job. Default: the queue's name. */
  readonly group?: string | undefined;
  /**
   * Makes the workers store what their handlers return, as JSON of up to 16 KiB, and validates that.
   * Without it, nothing that a handler returns leaves its process.
   */
  readonly result?: Schema<ResultInput, Result> | undefined;
}

export interface SentJob extends Delivered {
  /** Whether the queue has dropped the job because of its ID. Null if it has not said so within 5 s. */
  readonly isDuplicate: boolean | null;
}

/** A count is null while a leader is unavailable. */
export type JobCounts = Pick<
  admin.QueueSummary,
  "waiting" | "delayed" | "running" | "retrying" | "dead"
>;

/** `partition` is needed if the topic has several. */
type OneJob =
  { readonly id: string } | { readonly offset: number; readonly partition?: number | undefined };
type JobsOfKey = { readonly key: string | Uint8Array };
export interface JobListOptions {
  /** With "any", the delayed jobs come first, and the dead jobs last. */
  readonly state?: JobFilter | undefined;
  readonly id?: string | undefined;
  readonly key?: string | Uint8Array | undefined;
  /** Default "oldest". */
  readonly order?: "oldest" | "newest" | undefined;
}
type AnySendOptions = SendOptions & AnyDelayOptions & admin.JobOptions;

const jobSendRules = { ...sendRules, ...jobRules };
const jobScheduleRules = { ...scheduleOptionRules, ...jobRules };

function bytesOf(key: string | Uint8Array | undefined): Uint8Array | undefined {
  return typeof key === "string" ? Buffer.from(key) : key;
}

function hasCode(error: unknown, ...codes: number[]): error is KafkaError {
  return error instanceof KafkaError && codes.includes(error.code);
}

function explain(cause: unknown): never {
  if (hasCode(cause, ErrorCode.INVALID_REQUEST)) throw new UsageError(cause.message, { cause });
  return explainUnknownTopic(cause);
}

/**
 * A work queue: a topic, and a share group (KIP-932) that by default has the same name. Any worker can take any job.
 * @example
 * const emails = client.queue("emails", { schema: Email });
 * await emails.declare({ attempts: 3 });
 * await emails.send({ to: "ada@example.com" });
 * await emails.work((job) => sendEmail(job.value, job.signal), { concurrency: 10 });
 */
export class Queue<T, Input = T, Result = unknown, ResultInput = Result> extends Destination<
  T,
  Input
> {
  readonly group: string;
  readonly #resultCodec: ValueCodec | null;
  readonly #jobs: QueueJobs;

  /** @internal */
  constructor(host: TopicHost, name: string, options: ValueOptions & QueueOptions) {
    checkOptions("queue", options, { ...valueRules, group: groupName, result: schemaRule });
    const { group = name, result, ...rest } = options;
    super(host, "queue", name, rest);
    this.group = group;
    this.#resultCodec = result === undefined ? null : new ValueCodec("queue", { schema: result });
    this.#jobs = host.admin.queues.jobsOf({ topic: name, group });
  }

  /**
   * Creates the queue and its dead-letter topic, or applies the settings to the existing queue. A setting
   * that is left out stays as it is. It is safe to repeat. A new queue starts at its oldest job,
   * and keeps unfinished jobs beyond the cluster's default retention. With the option `result`, the queue
   * becomes tracked.
   * @throws UsageError if the cluster does not allow a setting.
   * @example
   * await emails.declare({ attempts: 8, backoffMs: 5000 });
   */
  declare(settings: admin.QueueSettings = {}): Promise<admin.DeclaredQueue> {
    checkOptions("declare", settings, queueRules);
    const { trackJobs = this.#resultCodec === null ? undefined : true } = settings;
    return this.host.admin.queues.declare(this.name, { ...settings, trackJobs, group: this.group });
  }

  /**
   * Resolves when the cluster has stored the job, which enters the queue at the due time. With an `ifExists`
   * of "skip" or "rerun", a delayed job that has the ID stays as it is, and the result has its due time.
   * @example
   * await reminders.send(invoice, { id: invoice.id, delayMs: 3 * 86_400_000 });
   */
  override send(value: Input, options: DelayedSendOptions & admin.JobOptions): Promise<Delayed>;
  /**
   * Resolves when the cluster has stored the job, and says whether the queue has dropped it as a duplicate.
   * @throws UsageError if the queue is not tracked, or must be declared again after a deletion.
   * @example
   * const { isDuplicate } = await reports.send(order, { id: `report-${order.id}`, priority: 2 });
   */
  override send(
    value: Input,
    options: SendOptions & admin.JobOptions & { readonly id: string },
  ): Promise<SentJob>;
  /**
   * Stores the job only if its key has got no record since `ifVersion`.
   * @throws ConflictError if it has.
   * @example
   * await hooks.send(event, { key: "customer-42", ifVersion });
   */
  override send(
    value: Input,
    options: SendOptions & admin.JobOptions & { readonly ifVersion: string },
  ): Promise<Versioned>;
  /**
   * Resolves when the cluster has stored the job. Concurrent calls share batches. Jobs with the same key
   * keep the order of their calls, unless the schema is asynchronous.
   * @throws UsageError if the value is invalid, or an option needs tracking that the queue lacks.
   * @throws KafkaError if the cluster rejects the job.
   * @throws UnreachableError after two minutes without success. The job may have been stored.
   * @example
   * await emails.send({ to: "ada@example.com" });
   */
  override send(value: Input, options?: SendOptions & admin.JobOptions): Promise<Delivered>;
  override async send(
    value: Input,
    options: AnySendOptions = {},
  ): Promise<Delivered | SentJob | Scheduled> {
    checkOptions("send", options, jobSendRules);
    const { id, delayMs, deliverAt, ifExists } = options;
    const timing = (delayMs ?? deliverAt) === undefined ? "now" : "delayed";
    const { host, queue } = this.#jobs;
    const sent = await this.#sendJob("send", options, timing, async (rest, group, tracking) => {
      const mayBeKept = timing === "delayed" && (ifExists ?? "replace") !== "replace";
      // Without a wait, sends keep their order.
      if (!mayBeKept || id === undefined || tracking?.ordersDelays)
        return this.sendChecked(value, rest, group);
      const keptAt = await admin.findKeptDueTime(host, queue, options, tracking ?? null);
      return keptAt === null ? this.sendChecked(value, rest) : { id, deliverAt: keptAt };
    });
    if (id === undefined || !("offset" in sent)) return sent;
    const isDuplicate = await this.#jobs.isDuplicate(sent.offset);
    if (isDuplicate !== "untracked") return { ...sent, isDuplicate };
    throw new UsageError(`send: ${admin.describeUntrackedSend(queue)}`);
  }

  /**
   * Sends the job again and again, until `cancel`. It is safe to repeat, also from many processes: a schedule
   * with the same ID, rule and `deliverAt` gets the new value, and keeps its next time. A tracked queue skips
   * a run while the previous one is unfinished, unless `ifExists` says otherwise.
   * @example
   * await reports.schedule({ kind: "daily" }, { id: "daily", cron: "0 9 * * *", timeZone: "Europe/Berlin" });
   */
  override async schedule(
    value: Input,
    options: ScheduleOptions & admin.JobOptions,
  ): Promise<Scheduled> {
    checkOptions("schedule", options, jobScheduleRules, ["id"]);
    return this.#sendJob("schedule", options, "scheduled", (rest, group) =>
      this.sendDelayed("schedule", value, rest, group),
    );
  }

  /** Calls `send` with the job's options as headers, in place of any that the caller has passed on. */
  #sendJob<Sent>(
    call: string,
    given: AnySendOptions,
    timing: admin.JobTiming,
    send: (
      options: SendOptions & AnyDelayOptions,
      trackedGroup: string | null,
      tracking?: admin.Tracking | null,
    ) => Promise<Sent>,
  ): Promise<Sent> {
    const passed = given.headers ? copyHeaders(headersOf(given.headers), "anotherJob") : null;
    const options = passed === null ? given : { ...given, headers: passed };
    const needsTracking = admin.findTrackedOption(options, timing) !== null;
    if (!needsTracking && options.id === undefined)
      return this.#jobs.inOrder(false, () => send(withoutJobOptions(options), null));
    const attempt = (tracking: admin.Tracking | null): Promise<Sent> => {
      const error = admin.validateJob(this.#jobs.queue, options, timing, tracking);
      if (error !== null) return Promise.reject(new UsageError(`${call}: ${error}`));
      const headers = [...(passed ?? []), ...admin.jobHeadersOf(options, timing)];
      const id = timing === "now" ? undefined : options.id;
      // The leader knows only the queues that hold its topic.
      const group = needsTracking && tracking?.ordersDelays ? this.group : null;
      return send({ ...withoutJobOptions(options), id, headers }, group, tracking);
    };
    return this.#jobs.inOrder(needsTracking, attempt).catch((error: unknown) => {
      if (!hasCode(error, ErrorCode.GROUP_ID_NOT_FOUND)) return explainUnknownTopic(error);
      // The job is not stored. The queue has been deleted, or has only lost its hold.
      this.#jobs.forgetTracking();
      return this.#jobs.inOrder(true, attempt).catch(explainUnknownTopic);
    });
  }

  /**
   * Calls the handler for each job that this worker takes. A job is finished when the handler resolves,
   * and is retried when it throws. Resolves after `signal` or `client.close()` has stopped the worker.
   * The returned promise has the worker's `concurrency`, which you can change.
   * @throws KafkaError on an error that a retry cannot fix, such as a missing permission.
   * @example
   * await emails.work((job) => sendEmail(job.value, job.signal), { concurrency: 10, timeoutMs: 60_000 });
   */
  work(
    handler: (job: Job<T>) => ResultInput | PromiseLike<ResultInput>,
    options: WorkOptions = {},
  ): RunningWorker {
    checkArgument("work", "the handler", handler, callback);
    checkOptions("work", options, { ...workerRules, untilEmpty: flag, allowExpiry: flag });
    const { allowExpiry = this.#jobs.allowsExpiry } = options;
    const subscription = { group: this.group, topics: [this.name] };
    const { network } = this.host;
    const codec = this.#resultCodec;
    const run =
      codec === null
        ? handler
        : async (job: Job<T> & JobAttempt) => job.setResult(await handler(job), codec);
    const runner = new HandlerRunner(this.group, this.codec, run, options);
    let worker: QueueWorker | undefined;
    let { concurrency = 1 } = options;
    const start = () =>
      (worker = new QueueWorker(network, subscription, runner, { ...options, allowExpiry }));
    const done = Object.assign(this.host.run(start, options.signal), { concurrency });
    return Object.defineProperty(done, "concurrency", {
      enumerable: false,
      get: () => concurrency,
      set(value: number) {
        checkArgument("worker", "concurrency", value, workerRules.concurrency);
        concurrency = value;
        worker?.setConcurrency(value);
      },
    });
  }

  /**
   * Returns a job in any state. An ID names its delayed job or schedule, else its unfinished job, else its
   * latest outcome. Null means that the job is unknown or its outcome has expired, and not that it is done.
   * In a queue without tracking, only delayed jobs and schedules have IDs.
   * @example
   * const job = await reports.lookUp({ id: `report-${order.id}` });
   */
  async lookUp(job: OneJob): Promise<JobStatus<T, Result> | null> {
    checkArgument("lookUp", "the argument", job, object);
    // The result of a delayed send names its job too.
    const selection = "id" in job ? { id: job.id } : job;
    checkOptions("lookUp", selection, oneJobRules);
    const { host, queue, lookups } = this.#jobs;
    try {
      const found = await ("id" in selection
        ? lookups.lookUp(selection.id)
        : admin.lookUpJob(host, queue, selection));
      return found && (await statusOf(found, this.codec, this.#resultCodec));
    } catch (error) {
      const { INVALID_REQUEST, POLICY_VIOLATION, GROUP_AUTHORIZATION_FAILED } = ErrorCode;
      if (!("id" in selection)) return explain(error);
      if (admin.validateId(selection.id) !== null) return explain(error);
      if (hasCode(error, INVALID_REQUEST)) return null;
      // A cluster without the requests about jobs has only delayed ones.
      if (
        hasCode(error, POLICY_VIOLATION) &&
        error instanceof KafkaError &&
        error.subject === "jobs"
      )
        return null;
      // Looking up a delayed job needs no permission on the group.
      if (
        hasCode(error, GROUP_AUTHORIZATION_FAILED) &&
        !(await this.#isTracked().catch(() => true))
      )
        return null;
      return explain(error);
    }
  }

  #isTracked(): Promise<boolean> {
    return this.#jobs.inOrder(true, async (tracking) => tracking?.isTracked === true);
  }

  /**
   * Waits until the job has finished, and returns what its handler has returned. It also works after the job
   * has finished, for as long as the queue remembers its outcome. `timeoutMs` is 30 seconds by default.
   * @throws JobError if the job is dead, canceled or removed, has no result, or has not finished in time.
   * @example
   * const { url } = await reports.result({ id: `report-${order.id}`, timeoutMs: 60_000 });
   */
  async result(options: {
    readonly id: string;
    readonly timeoutMs?: number | undefined;
    readonly signal?: AbortSignal | undefined;
  }): Promise<Result> {
    const { timeoutMs: timeoutRule, signal: signalRule } = workerRules;
    checkOptions("result", options, { id: text, timeoutMs: timeoutRule, signal: signalRule }, [
      "id",
    ]);
    const { id, timeoutMs = 30_000, signal } = options;
    signal?.throwIfAborted();
    const stop = new AbortController();
    const abort = (): void => stop.abort();
    const timer = setTimeout(abort, timeoutMs);
    signal?.addEventListener("abort", abort);
    try {
      const job = await this.#jobs.waits
        .wait(id, stop.signal, { firstMs: timeoutMs / 2 })
        .catch(explain);
      signal?.throwIfAborted();
      return (await resultOf(id, job, this.#resultCodec, timeoutMs)) as Result; // proof: the schema's output
    } finally {
      clearTimeout(timer);
      signal?.removeEventListener("abort", abort);
    }
  }

  /**
   * Lists the jobs in one state, or else the waiting, running and retrying ones. The dead jobs are the dead
   * letters that were neither sent back nor deleted, and only they can be listed from the newest. Only a
   * tracked queue has other finished jobs. A job that changes its state during the listing may be missing.
   * @example
   * for await (const job of hooks.jobs({ state: "retrying" })) console.log(job.key, job.error);
   */
  async *jobs(options: JobListOptions = {}): AsyncGenerator<JobStatus<T, Result>> {
    const order = oneOf("oldest", "newest");
    checkOptions("jobs", options, {
      state: oneOf(...jobFilters),
      id: text,
      key: textOrBytes,
      order,
    });
    const { host, queue } = this.#jobs;
    const query = { ...options, key: bytesOf(options.key) };
    for (let after: string | null | undefined; after !== null;) {
      const page: admin.JobPage = await admin
        .findJobs(host, queue, { ...query, after })
        .catch(explain);
      for (const job of page.jobs) yield await statusOf(job, this.codec, this.#resultCodec);
      after = page.next;
    }
  }

  /**
   * Ends the wait of the selected retrying jobs, and resolves to their number.
   * @example
   * await hooks.retry({ key: "customer-7" });
   */
  async retry(jobs: OneJob | JobsOfKey): Promise<number> {
    checkOptions("retry", jobs, selectionRules);
    return this.#alter("retry", jobs);
  }

  /**
   * Makes dead letters of the selected retrying jobs, and resolves to their number. The dead letters have
   * `reason`, or else the job's last error.
   * @example
   * await hooks.reject({ key: "customer-7", reason: "the account is closed" });
   */
  async reject(jobs: (OneJob | JobsOfKey) & { readonly reason?: string }): Promise<number> {
    checkOptions("reject", jobs, { ...selectionRules, reason: text });
    return this.#alter("reject", jobs);
  }

  /**
   * Sends the selected dead jobs back, with all of their attempts. Only this queue runs them again. A job that
   * dies during the call is not sent.
   * @example
   * const { sent } = await emails.redrive({ all: true });
   */
  async redrive(jobs: DeadJobSelection): Promise<admin.RedriveCounts> {
    const { host, queue } = this.#jobs;
    const { sent, withoutHeaders, superseded, missing } = await admin
      .redriveDeadJobs(host, queue, deadSelectionOf("redrive", jobs))
      .catch(explain);
    return { sent, withoutHeaders, superseded, missing };
  }

  /**
   * Deletes the selected dead jobs, and resolves to their number. A deleted job is never sent back.
   * @example
   * await emails.deleteDead({ key: "customer-7" });
   */
  async deleteDead(jobs: DeadJobSelection): Promise<number> {
    const { host, queue } = this.#jobs;
    return admin.deleteDeadJobs(host, queue, deadSelectionOf("deleteDead", jobs)).catch(explain);
  }

  /**
   * Cancels a job or a schedule. Resolves to true if a job was delayed, waiting or retrying, which then never
   * starts. A running job is not interrupted. In a queue without tracking, only delayed jobs and schedules
   * can be canceled.
   * @example
   * const wasInTime = await reminders.cancel({ id: invoice.id });
   */
  cancel(job: OneJob): Promise<boolean>;
  /**
   * Cancels the schedules of a key, and its jobs that are not running, and resolves to their number.
   * @throws UsageError if the queue is not tracked.
   * @example
   * await reports.cancel({ key: "customer-7" });
   */
  cancel(jobs: JobsOfKey): Promise<number>;
  async cancel(jobs: OneJob | JobsOfKey): Promise<boolean | number> {
    checkArgument("cancel", "the argument", jobs, object);
    // The result of a delayed send names its job too.
    const selection = "id" in jobs ? { id: jobs.id } : jobs;
    checkOptions("cancel", selection, selectionRules);
    if ("id" in selection && !(await this.#isTracked().catch(explain)))
      return this.host.admin.delays.cancel(this.name, selection.id);
    const count = await this.#alter("cancel", selection);
    return "key" in selection ? count : count > 0;
  }

  #alter(
    action: admin.JobActionName,
    selection: Omit<admin.JobSelection, "key"> & Partial<JobsOfKey>,
  ): Promise<number> {
    const { host, queue } = this.#jobs;
    const key = bytesOf(selection.key);
    return admin.alterJobs(host, queue, action, { ...selection, key }).catch(explain);
  }

  /**
   * Counts the jobs by state. `waiting` and `running` include the retrying jobs, and `running` includes the
   * jobs that workers have prefetched.
   * @example
   * const { waiting, dead } = await emails.counts();
   */
  async counts(): Promise<JobCounts> {
    const all = await this.host.admin.queues.countJobs(this.group);
    const found = all.find(({ topic, group }) => topic === this.name && group === this.group);
    if (found === undefined)
      throw new UsageError(`counts: queue ${this.name} does not exist; call declare() first`);
    const { waiting, delayed, running, retrying, dead } = found;
    return { waiting, delayed, running, retrying, dead };
  }

  /**
   * Stops the delivery of jobs to all workers, until `resume`. The workers finish the jobs that they hold,
   * and new jobs can still be sent.
   * @example
   * await emails.pause();
   */
  pause(): Promise<void> {
    return this.host.admin.groups.pause(this.group);
  }

  /** Ends a `pause`. */
  resume(): Promise<void> {
    return this.host.admin.groups.resume(this.group);
  }

  /**
   * Removes the jobs that wait for a worker or for a retry, while the workers run. Running and prefetched
   * jobs, schedules and dead jobs stay. The result counts what is lost and what stays.
   * @throws UsageError with `delayed`, if the topic has another queue.
   * @example
   * const { lost } = await emails.clear({ delayed: true });
   */
  clear(options: admin.ClearOptions = {}): Promise<admin.QueueRemoval> {
    checkOptions("clear", options, clearRules);
    return this.host.admin.queues.clear(this.name, { ...options, group: this.group });
  }

  /**
   * Deletes the queue's group, settings, hold and dead letters. Its topic stays, with its delayed jobs and
   * schedules, unless `topic` is set. The result counts what is lost and what stays.
   * @throws KafkaError NON_EMPTY_GROUP while the queue has workers or running jobs.
   * @throws UsageError with `topic`, if the topic has another queue.
   * @example
   * const { lost, kept } = await emails.delete({ topic: true, dryRun: true });
   */
  delete(options: admin.DeleteOptions = {}): Promise<admin.QueueRemoval> {
    checkOptions("delete", options, deleteRules);
    return this.host.admin.queues.delete(this.name, { ...options, group: this.group });
  }

  /**
   * Makes a signed link, with which a browser can follow the state, progress and result of one ID without a
   * login. The user needs the permission Read on the topic and the group.
   * @throws UsageError if the queue is not tracked, or the cluster cannot make links.
   * @example
   * const { path } = await reports.link({ id: `report-${order.id}` });
   */
  link(options: JobLinkOptions): Promise<Link> {
    checkOptions("link", options, { id: text, lifetimeMs: millisecondsFrom(1000) }, ["id"]);
    return this.host.links.createForJob(this.name, this.group, options);
  }
}

/** The common case has none, and is not copied. */
function withoutJobOptions(options: AnySendOptions): SendOptions & AnyDelayOptions {
  if (
    !(
      "ifExists" in options ||
      "priority" in options ||
      "attempts" in options ||
      "backoffMs" in options
    )
  )
    return options;
  const { ifExists: _a, priority: _b, attempts: _c, backoffMs: _d, ...rest } = options;
  return rest;
}
