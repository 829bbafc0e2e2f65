// Runs a handler on the jobs of a share group (KIP-932, ADR 176). `#pump` makes every decision, after each
// event and on a timer: it starts jobs, and gives each idle leader's session its next request.
//
//   waiting -> running     a slot is free
//   waiting -> put back    it has waited for too long, or the worker stops
//   running -> accepted | released | rejected | postponed
//   any     -> lost        its lock has ended
//
// A job outlives its session and its leader: displaced_jobs.ts has it until a session adopts it.
//
// The worker holds `concurrency` jobs, and as many more as it expects to start soon (prefetch.ts). The
// leaders with a backlog share that room in turn. The others each get a long poll for all of it, so the
// worker can get more jobs than it has room for, and then puts some back.

import { ErrorCode } from "../../base/error_code.ts";
import { PostponeScope } from "../../contracts/log/jobs.ts";
import { AcknowledgeType, postponeType } from "../../contracts/log/share.ts";
import { activeNow } from "../network/clock.ts";
import { msUntilBeat } from "./beat.ts";
import { DisplacedJobs } from "./displaced_jobs.ts";
import { KafkaError, UnreachableError } from "../errors.ts";
import {
  type Attempt,
  canRetry,
  describeCause,
  type HandlerRunner,
  Postpone,
  type RecordError,
  retryDelayOf,
  sliceMs,
  type WorkerOptions,
} from "../consumer/attempt.ts";
import { backoffMs, type Network, type Purpose } from "../network/network.ts";
import type { PartitionId } from "../consumer/offsets.ts";
import type { ConsumedRecord } from "../records/records.ts";
import { JobAttempt, priorityOf, warnUntracked } from "./job_attempt.ts";
import { PartitionWindow } from "./partition_window.ts";
import { lateMs, Prefetch } from "./prefetch.ts";
import { RetryPolicy } from "../consumer/retry_policy.ts";
import { type SharedPartition, ShareMembership } from "./share_membership.ts";
import { finish, type Job, putBack, type SessionHost, ShareSession } from "./share_session.ts";

export interface WorkOptions extends WorkerOptions {
  /** Return once no job is available. It waits for a rate limit, but not for a retry or a pause. */
  readonly untilEmpty?: boolean | undefined;
  /**
   * Run although retention may delete unfinished jobs. That is the case if the queue has no hold, and this user
   * lacks AlterConfigs on its topic. Default: false, unless this client has passed it to `declare`.
   */
  readonly allowExpiry?: boolean | undefined;
  /** For the chaos tests: a job has arrived from a fetch sent at `performance.now()`. @internal */
  readonly onFetched?: (job: PartitionId & { readonly offset: number }, sentAt: number) => void;
  /** For the chaos tests: the leader has confirmed an accept. @internal */
  readonly onConfirmed?: (job: PartitionId & { readonly offset: number }) => void;
}

/** Settles when the worker has stopped. */
export interface RunningWorker extends Promise<void> {
  /**
   * How many handlers run at once. After you lower it, the running handlers go on, and no job starts until
   * fewer than that many are left.
   * @throws UsageError unless the new value is an integer of at least 1.
   * @example
   * const worker = emails.work(send, { concurrency: 4 });
   * worker.concurrency = 3;
   */
  concurrency: number;
}

/** Node -1 stands for the partitions without a leader, and its fetch only refreshes the metadata. */
interface Leader {
  readonly id: number;
  readonly purpose: Purpose;
  readonly window: PartitionWindow;
  session: ShareSession | null;
  isBusy: boolean;
  requestedAt: number;
  /** Its last fetch returned as many jobs, or about as many bytes, as it allowed. */
  hasBacklog: boolean;
  /** The room that is set aside for its fetch in flight. */
  reserved: number;
  /** Its fetch in flight may wait, and has not been interrupted. */
  isPolling: boolean;
  /** The partitions of its fetch in flight, if that may wait for `pollMsIdle`. */
  idlePoll: readonly SharedPartition[] | null;
  /** The member's `nodesDigest` when that fetch was sent. */
  nodesDigest: number;
  /** When its consecutive failures began, on the clock of `activeNow`, and their number. */
  failingSince: number;
  failureCount: number;
  fetchNotBefore: number;
}

/**
 * How long a fetch waits if the worker has jobs of that leader, whose outcomes it delays; if it has only
 * other jobs, and may have no room when the fetch returns; and if it has none.
 */
const pollMsHolding = 100;
const pollMsBusy = 500;
const pollMsIdle = 5000;
/** The longest wait, which replaces `pollMsIdle` in a cluster that reports waits and failed nodes (README.md). */
const pollMsLong = 25_000;
/** Outcomes that no fetch carries are sent at most this often, so that they share requests. An ordered queue's cannot wait. */
const outcomeIntervalMs = 20;
const tickMs = 100;
const isolationMsMax = 5000;
/** How long a stop waits for the cluster after the last handler. */
const closeTimeoutMs = 20_000;

export class QueueWorker {
  /** Resolves when the worker has stopped and left its group. */
  readonly done: Promise<void>;
  readonly #network: Network;
  readonly #topics: readonly string[];
  readonly #runner: HandlerRunner;
  readonly #options: WorkOptions;
  readonly #retries: RetryPolicy;
  readonly #membership: ShareMembership;
  readonly #host: SessionHost;
  readonly #displaced: DisplacedJobs;
  /** In the order of their turns. */
  readonly #leaders = new Map<number, Leader>();
  #waiting: Job[] = [];
  #runningCount = 0;
  readonly #prefetch: Prefetch;
  /** When `#pump` last ran, and when it last found that it had not run for two ticks. */
  #pumpedAt = 0;
  #blockedAt = 0;
  /** A suspect job whose turn has come. The worker takes no other job until it is done, or until `until`. */
  #isolated: { readonly job: Job; readonly until: number } | null = null;
  #timer: NodeJS.Timeout | undefined;
  /** When the next `#pump` was scheduled. Infinite if none is. */
  #scheduledAt = Infinity;
  #failure: { readonly error: unknown } | null = null;
  #isStopped = false;
  /** From the last successful fetch, because the session of a new leader does not know it yet. */
  #isLimited = false;
  /** Resolve after a stop, when no handler runs, and when no session is left either. */
  readonly #idle = Promise.withResolvers<void>();
  readonly #released = Promise.withResolvers<void>();

  constructor(
    network: Network,
    subscription: { readonly group: string; readonly topics: readonly string[] },
    runner: HandlerRunner,
    options: WorkOptions,
  ) {
    this.#network = network;
    this.#topics = subscription.topics;
    this.#runner = runner;
    this.#options = options;
    this.#prefetch = new Prefetch(options.concurrency ?? 1);
    this.#retries = new RetryPolicy(network, options, options.untilEmpty);
    this.#membership = new ShareMembership(
      network,
      subscription.group,
      this.#topics,
      this.#retries,
      options.allowExpiry ?? false,
    );
    this.#host = {
      member: this.#membership.member,
      onLost: ({ attempt }, error) =>
        attempt !== null && runner.reportLoss(attempt, explain(error)),
      onDisplaced: (displaced) => this.#displaced.add(displaced),
      onConfirmed: options.onConfirmed,
    };
    this.#displaced = new DisplacedJobs(network, this.#host);
    this.done = this.#run();
  }

  get #concurrency(): number {
    return this.#prefetch.concurrency;
  }

  /** Running handlers go on. No job starts until fewer than `concurrency` of them are left. */
  setConcurrency(concurrency: number): void {
    this.#prefetch.concurrency = concurrency;
    if (!this.#isStopped) this.#schedule();
  }

  /** Stops, sends the outcomes and leaves the group. `done` has the result. */
  close(): void {
    this.#isStopped = true;
    this.#schedule();
  }

  async #run(): Promise<void> {
    const left = this.#membership.run(() => this.#route()).catch((error) => this.#fail(error));
    await this.#idle.promise;
    const { promise: timeout, resolve } = Promise.withResolvers<void>();
    const timer = setTimeout(resolve, closeTimeoutMs);
    await Promise.race([this.#released.promise, timeout]);
    for (const leader of this.#leaders.values())
      this.#endSession(leader, new UnreachableError(`node ${leader.id}`, "the stop timed out"));
    this.#displaced.loseAll();
    this.#leaders.clear();
    this.#membership.leave();
    await Promise.race([left, timeout]);
    clearTimeout(timer);
    clearTimeout(this.#timer);
    if (this.#failure !== null) throw this.#failure.error;
  }

  #fail(error: unknown): void {
    this.#failure ??= { error };
    this.close();
  }

  /** Gives each leader its partitions. */
  #route(): void {
    if (this.#isStopped) return;
    const byLeader = this.#membership.partitionsByLeader;
    for (const id of byLeader.keys()) this.#leaderOf(id);
    for (const leader of this.#leaders.values())
      if (leader.window.offer(byLeader.get(leader.id) ?? [])) leader.fetchNotBefore = 0;
    this.#schedule();
  }

  #leaderOf(id: number): Leader {
    const leader = this.#leaders.get(id) ?? {
      id,
      purpose: `share ${this.#host.member.memberId} ${id}` as const,
      window: new PartitionWindow(),
      session: null,
      isBusy: false,
      requestedAt: 0,
      hasBacklog: false,
      reserved: 0,
      isPolling: false,
      idlePoll: null,
      nodesDigest: 0,
      failingSince: Infinity,
      failureCount: 0,
      fetchNotBefore: 0,
    };
    this.#leaders.set(id, leader);
    return leader;
  }

  /** Waiting for the next turn lets the outcomes of this one share a request. */
  #schedule(): void {
    if (this.#scheduledAt !== Infinity) return;
    this.#scheduledAt = performance.now();
    setImmediate(() => this.#pump());
  }

  #pump(): void {
    this.#scheduledAt = Infinity;
    const now = performance.now();
    if (now - this.#pumpedAt > 2 * tickMs) this.#blockedAt = now;
    this.#pumpedAt = now;
    if (this.#displaced.size > 0) this.#relocate(now);
    for (const leader of this.#leaders.values()) {
      const { session } = leader;
      if (session?.connection.isClosed && !leader.isBusy)
        this.#endSession(
          leader,
          new UnreachableError(session.connection.address, "the connection was closed"),
        );
      else if (session?.checkLocks(now)) this.#request(leader, () => session.renew());
    }
    this.#putBack(now);
    this.#fetch(now);
    for (const leader of this.#leaders.values()) {
      this.#endPoll(leader, now);
      this.#acknowledgeOrClose(leader, now);
    }
    this.#startJobs(now);
    const leaders = [...this.#leaders.values()];
    const isSettled = this.#displaced.size === 0;
    const isEmpty =
      isSettled && leaders.length > 0 && leaders.every(({ window }) => window.isDrained);
    if (this.#options.untilEmpty && isEmpty && !this.#isStopped) this.close();
    clearTimeout(this.#timer);
    if (this.#isStopped && this.#runningCount === 0) {
      this.#idle.resolve();
      if (leaders.length === 0 && isSettled) return this.#released.resolve();
    }
    // The end of a fetch schedules the next run.
    if (this.#isIdle && isSettled && leaders.every(({ idlePoll }) => idlePoll !== null)) return;
    const hasOutcomes = leaders.some(({ session, isBusy }) => session?.hasOutcomes && !isBusy);
    this.#timer = setTimeout(
      () => this.#schedule(),
      hasOutcomes || !isSettled ? outcomeIntervalMs : tickMs,
    );
  }

  get #isIdle(): boolean {
    return this.#runningCount === 0 && this.#waiting.length === 0;
  }

  /** Valid after `#putBack`, which leaves a suspect as the only waiting job. */
  get #hasSuspect(): boolean {
    return this.#isolated !== null || this.#waiting[0]?.isSuspect === true;
  }

  /** Takes the displaced jobs to the leaders of their partitions. */
  #relocate(now: number): void {
    for (const id of this.#displaced.nextLeaders(now, this.#isStopped)) {
      const leader = this.#leaderOf(id);
      if (leader.session !== null) leader.session.adopt(this.#displaced.take(id));
      else this.#request(leader, async () => void (await this.#sessionOf(leader)));
    }
  }

  /** Connects if necessary. The session adopts the displaced jobs first, or a fetch might run them again. */
  async #sessionOf(leader: Leader): Promise<ShareSession> {
    leader.session ??= new ShareSession(
      await this.#network.node(leader.id, leader.purpose),
      this.#host,
    );
    if (this.#displaced.size > 0) leader.session.adopt(this.#displaced.take(leader.id));
    return leader.session;
  }

  /** Makes a poll return once it is in the way, or might bring jobs that the worker has no room for. */
  #endPoll(leader: Leader, now: number): void {
    const { session, idlePoll, window, requestedAt } = leader;
    if (session === null || !leader.isPolling) return;
    const mayHaveFailed = leader.nodesDigest !== this.#membership.nodesDigest;
    const isOutdated =
      this.#isStopped || mayHaveFailed || idlePoll !== window.partitions || session.heldCount > 0;
    const isTooLong = isOutdated || (!this.#isIdle && now - requestedAt >= pollMsBusy);
    const isAwaited = (session.isOrdered && session.hasOutcomes) || this.#hasSuspect;
    if (!(idlePoll !== null && isTooLong) && !isAwaited) return;
    [leader.isPolling, leader.idlePoll] = [false, null];
    session.interrupt();
  }

  /** Gives back the waiting jobs that cannot start soon. Apache Kafka would count that as a delivery. */
  #putBack(now: number): void {
    if (this.#isolated !== null && (now >= this.#isolated.until || isDone(this.#isolated.job)))
      this.#isolated = null;
    const suspect = this.#isolated?.job ?? this.#waiting.find(({ isSuspect }) => isSuspect);
    const isFull = this.#runningCount >= this.#concurrency;
    const { waitMsMax } = this.#prefetch;
    // Several leaders can each fill the room of a worker that must not prefetch.
    let room = this.#isLimited ? this.#concurrency - this.#runningCount : Infinity;
    this.#waiting = this.#waiting.filter((job) => {
      if (job.isLost || job.type !== null) return false;
      const isLate = isFull && now - job.receivedAt >= waitMsMax && job.session?.isPyralog;
      if (isLate) this.#prefetch.onLate();
      if (!isLate && !this.#isStopped && (suspect ?? job) === job && room-- > 0) return true;
      putBack(job);
      return false;
    });
  }

  #fetch(now: number): void {
    if (this.#isStopped || this.#hasSuspect) return;
    const leaders = [...this.#leaders.values()];
    // A prefetched job would count against a limit long before it starts, or die in a crash without a start.
    const prefetch = this.#isLimited ? 0 : this.#prefetch.count;
    const reserved = leaders.reduce((sum, each) => sum + each.reserved, 0);
    const room =
      this.#concurrency + prefetch - this.#runningCount - this.#waiting.length - reserved;
    if (room < (this.#isLimited ? 1 : this.#prefetch.refillCount)) return;
    const ready = leaders.filter(
      (each) =>
        !each.isBusy &&
        each.window.partitions.length > 0 &&
        now >= each.fetchNotBefore &&
        !(each.window.isDrained && this.#options.untilEmpty),
    );
    const portion = Math.ceil(room / leaders.filter(({ hasBacklog }) => hasBacklog).length);
    let left = room;
    const isStarting = this.#waiting.length > 0 && this.#runningCount < this.#concurrency;
    for (const leader of ready) {
      // If the jobs that start now end in this turn, the fetch can carry their outcomes.
      const { session, hasBacklog } = leader;
      if (isStarting && session?.isOrdered && !session.hasOutcomes && !hasBacklog) {
        this.#schedule();
        continue;
      }
      const count = leader.hasBacklog ? Math.min(portion, left) : room;
      if (count === 0) continue;
      if (leader.hasBacklog) left -= leader.reserved = count;
      this.#leaders.delete(leader.id);
      this.#leaders.set(leader.id, leader);
      this.#request(leader, () => this.#fetchFrom(leader, count));
    }
  }

  async #fetchFrom(leader: Leader, count: number): Promise<void> {
    if (leader.id < 0) throw new KafkaError(ErrorCode.LEADER_NOT_AVAILABLE, this.#topics.join());
    const session = await this.#sessionOf(leader);
    if (this.#isStopped) return;
    const { window } = leader;
    const { partitions } = window;
    const pollMs = Math.floor(Math.min(this.#pollMsOf(leader, session), window.dwellMs));
    leader.isPolling = pollMs > 0;
    leader.nodesDigest = this.#membership.nodesDigest;
    if (pollMs > pollMsBusy) leader.idlePoll = partitions;
    const sentAt = performance.now();
    const { jobs, error } = await session.fetch(partitions, count, pollMs);
    const now = performance.now();
    // A handler that blocks the event loop would pass for distance.
    const wasBlocked = this.#blockedAt > sentAt || now - this.#pumpedAt > 2 * tickMs;
    if (error === null && !wasBlocked) this.#prefetch.onFetched(now - sentAt, pollMs, now);
    if (error === null || jobs.length > 0) this.#isLimited = session.isLimited;
    for (const job of jobs) {
      this.#waiting.push(job);
      this.#options.onFetched?.({ ...job.source, offset: job.offset }, job.lockedAt);
    }
    // A response is sorted by offset.
    if (session.isTracked && jobs.length > 0)
      this.#waiting.sort((a, b) => priorityOf(a) - priorityOf(b));
    leader.hasBacklog = jobs.length >= count || (jobs.length > 0 && session.wasFull);
    if (jobs.length === 0 && partitions === window.partitions)
      window.onEmpty(this.#options.untilEmpty === true);
    if (error !== null || session.heldCount > 0 || session.isThrottled) window.reset();
    if (error === null) [leader.failingSince, leader.failureCount] = [Infinity, 0];
    else this.#backOff(leader, error);
    // One failing partition must not slow down those that have jobs.
    if (jobs.length > 0) leader.fetchNotBefore = 0;
  }

  #pollMsOf({ hasBacklog }: Leader, session: ShareSession): number {
    const { heldCount, lockMs, isPyralog, isThrottled } = session;
    if (hasBacklog || (heldCount === 0 && this.#options.untilEmpty && !isThrottled)) return 0;
    const emptyMs = this.#isIdle && isPyralog ? pollMsIdle : pollMsBusy;
    // The worker counts a lock's time from its request, or from `pollMsIdle` before the response.
    const canWaitLong = isPyralog && this.#membership.nodesDigest !== 0 && lockMs >= 3 * pollMsIdle;
    if (heldCount === 0 && this.#isIdle && canWaitLong)
      return Math.min(pollMsLong - pollMsIdle + msUntilBeat(pollMsIdle), session.waitMsMax);
    return Math.min(heldCount > 0 ? pollMsHolding : emptyMs, lockMs / 6);
  }

  #acknowledgeOrClose(leader: Leader, now: number): void {
    const { session } = leader;
    const isUnused = this.#isStopped || leader.window.partitions.length === 0;
    if (session === null) {
      // A stop also ends an attempt to connect, unless jobs may need it.
      const isAborted = this.#isStopped && this.#displaced.size === 0;
      if (isUnused && (isAborted || !leader.isBusy)) this.#remove(leader);
    } else if (session.hasOutcomes) {
      const isUrgent = session.isOrdered || this.#hasSuspect;
      if (isUnused || isUrgent || now - leader.requestedAt >= outcomeIntervalMs)
        this.#request(leader, () => session.acknowledge());
    } else if (isUnused && session.heldCount === 0)
      this.#request(leader, () => session.close().finally(() => this.#endSession(leader, null)));
  }

  #remove(leader: Leader): void {
    this.#network.disconnect(leader.purpose);
    this.#leaders.delete(leader.id);
  }

  /** Does nothing if the leader has a request in flight. */
  #request(leader: Leader, send: () => Promise<void>): void {
    if (leader.isBusy) return;
    leader.isBusy = true;
    leader.requestedAt = performance.now();
    send()
      .catch((error: unknown) => {
        this.#endSession(leader, error);
        if (!this.#isStopped) this.#backOff(leader, error);
      })
      .finally(() => {
        leader.isBusy = false;
        leader.reserved = 0;
        [leader.isPolling, leader.idlePoll] = [false, null];
        // A connection may have opened after the stop.
        if (this.#leaders.get(leader.id) !== leader) this.#network.disconnect(leader.purpose);
        this.#schedule();
      });
  }

  #endSession(leader: Leader, error: unknown): void {
    leader.session?.end(error);
    Object.assign(leader, { session: null, hasBacklog: false });
    leader.window.reset();
    this.#network.disconnect(leader.purpose);
  }

  #backOff(leader: Leader, error: unknown): void {
    leader.failingSince = Math.min(leader.failingSince, activeNow());
    if (!this.#retries.admit(error, activeNow() - leader.failingSince)) return this.#fail(error);
    leader.fetchNotBefore = performance.now() + backoffMs(leader.failureCount++);
    // After a failed lookup, the fetch fails again and repeats it.
    void Promise.allSettled(this.#topics.map((name) => this.#network.refresh(name))).then(() =>
      this.#route(),
    );
  }

  #startJobs(now: number): void {
    // Reading the clock is a noticeable part of an empty job's cost.
    let latest = now;
    while (this.#runningCount < this.#concurrency && !this.#isStopped) {
      const [job] = this.#waiting;
      if (job === undefined || (job.isSuspect && !this.#isolate(job, now))) return;
      this.#waiting.shift();
      const record = job.isLost || job.type !== null ? undefined : this.#recordOf(job);
      if (record === undefined) continue;
      const startedAt = latest;
      const attempt = new JobAttempt(job, record);
      job.attempt = attempt;
      this.#runningCount += 1;
      void (this.#runner.run(attempt) ?? Promise.resolve()).then(
        () => this.#onOutcome(job, null, startedAt),
        (reason: unknown) => this.#onFailure(job, attempt, reason, startedAt),
      );
      latest = performance.now();
      if (latest - now >= sliceMs) return this.#schedule();
    }
  }

  /** Without a record to run, the job gets its outcome here. */
  #recordOf(job: Job): ConsumedRecord | undefined {
    if (typeof job.record !== "function") return job.record;
    this.#schedule();
    try {
      const record = job.record();
      if (record === undefined) finish(job, AcknowledgeType.gap);
      return record;
    } catch (error) {
      finish(job, AcknowledgeType.release, describeCause(error));
      this.#fail(error);
      return undefined;
    }
  }

  /**
   * A crash costs every job that the worker holds a delivery, and would make dead letters of the jobs that
   * keep arriving with the one at fault. So a suspect starts only once all waiting jobs are back with
   * their leaders. Running jobs continue: they become suspects before they run out of deliveries.
   * Returns whether the job may start.
   */
  #isolate(job: Job, now: number): boolean {
    if (this.#isolated?.job === job) return !job.isProvisional;
    const isQuiet = [...this.#leaders.values()].every(
      ({ isBusy, session }) => !isBusy && !session?.hasOutcomes,
    );
    if (this.#isolated !== null || this.#waiting.length > 1) return false;
    if (!isQuiet && now - job.receivedAt < lateMs) return false;
    this.#isolated = { job, until: now + isolationMsMax };
    if (!job.isProvisional) return true;
    job.session?.requestRenewal();
    this.#schedule();
    return false;
  }

  #onFailure(job: Job, attempt: Attempt, reason: unknown, startedAt: number): void {
    const error = this.#runner.errorOf(attempt, reason);
    if (!job.isLost && attempt.isFailure(reason)) this.#runner.report(error);
    const end = (): void => this.#onOutcome(job, error, startedAt);
    // A handler that ignores its timeout keeps its lock, so that no job of its key overlaps with it.
    if (job.isOrdered && error.kind === "timed-out") void this.#runner.endOf(attempt).then(end);
    else end();
  }

  #onOutcome(job: Job, error: RecordError | null, startedAt: number): void {
    const now = performance.now();
    const ms = now - startedAt;
    this.#prefetch.onHandled(ms);
    this.#runningCount -= 1;
    if (error === null) finish(job, AcknowledgeType.accept);
    else if (error.cause instanceof Postpone && job.canPostpone) postpone(job, error.cause);
    else {
      const type = canRetry(error) ? AcknowledgeType.release : AcknowledgeType.reject;
      finish(job, type, describeCause(error.cause), retryDelayOf(error));
    }
    this.#schedule();
    // After a handler that has blocked the event loop, the locks must be checked first.
    if (ms < sliceMs && now - this.#scheduledAt < sliceMs) this.#startJobs(now);
  }
}

function postpone(job: Job, { delayMs, scope, message }: Postpone): void {
  if (job.isTracked) job.postponeScope = PostponeScope[scope];
  else if (scope !== "job") warnUntracked(job, "the scope of a Postpone");
  finish(job, postponeType, describeCause(message), delayMs);
}

/** Until the leader has a job's outcome, a crash still costs the job its attempt. */
function isDone({ isLost, type, source, offset }: Job): boolean {
  return isLost || (type !== null && !source.held.has(offset));
}

/** A change of leader is routine, and Kafka's name for it means nothing to most applications. */
function explain(error: unknown): unknown {
  return error instanceof KafkaError && error.code === ErrorCode.NOT_LEADER_OR_FOLLOWER
    ? new KafkaError(error.code, error.subject, "the partition has a new leader")
    : error;
}
