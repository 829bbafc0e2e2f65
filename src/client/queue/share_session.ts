// A queue worker's session with one partition leader (KIP-932): the jobs whose locks it holds, and the
// requests that fetch jobs, renew their locks and send their outcomes. The caller sends one request at a
// time, apart from `interrupt`. If a request throws, the session is over, and the caller must call `end`.
//
// Invariant: a job stays in `held` until the leader has confirmed its outcome, or `onLost` or `onDisplaced`
// has been called.

import { elementAt } from "../../base/arrays.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { type Offset, offset as offsetOf, partitionIndex, type TopicId } from "../../base/ids.ts";
import { PostponeScope } from "../../contracts/log/jobs.ts";
import {
  AcknowledgeType,
  AcquireMode,
  putBackType,
  ShareSessionEpoch,
  suspectDeliveries,
} from "../../contracts/log/share.ts";
import { extensionsLevel } from "../../contracts/operations/features.ts";
import { apis } from "../../wire/apis.ts";
import type { Connection } from "../network/connection.ts";
import { nextFetchBytes } from "../network/fetch_size.ts";
import { isTransient, KafkaError } from "../errors.ts";
import { type Attempt, describeCause } from "../consumer/attempt.ts";
import { keyOf, type PartitionId } from "../consumer/offsets.ts";
import type { ConsumedRecord } from "../records/records.ts";
import { check } from "../network/responses.ts";
import { type Decode, type FetchedPartition, recordsIn } from "./acquired_records.ts";
import type { SharedPartition } from "./share_membership.ts";

interface SessionPartition extends SharedPartition {
  /** By offset. */
  held: Map<number, Job>;
  /** The leader fetches from it. */
  isInSession: boolean;
}

/** An acquired offset. Times are real, because a lock also expires while the process is frozen. */
export interface Job {
  /** Null while it is displaced. */
  session: ShareSession | null;
  source: SessionPartition;
  readonly offset: number;
  readonly deliveryCount: number;
  /** It may be what has crashed its previous workers. Only Pyralog reports that. */
  readonly isSuspect: boolean;
  /** It must not start before a renewal, because the leader would not count a crash against it. */
  isProvisional: boolean;
  /** The next job of its key waits for its outcome. */
  readonly isOrdered: boolean;
  /** Its queue takes results, progress and the scope of a postponement. */
  readonly isTracked: boolean;
  /** Otherwise a postponement is sent as a failure. */
  readonly canPostpone: boolean;
  /** Undefined if the offset has no record. */
  readonly record: ConsumedRecord | Decode | undefined;
  /** Of the last batch that was fetched with it. */
  readonly leaderEpoch: number;
  readonly receivedAt: number;
  /** No later than the start of its lock or of the last renewal. */
  lockedAt: number;
  /** Set once its handler has started. */
  attempt: (Attempt & Readonly<Record<"result" | "lastProgress", Uint8Array | null>>) | null;
  /** The outcome, once it has one. */
  type: number | null;
  failure: string;
  /** The handler's choice of when to retry, or -1. */
  delayMs: number;
  postponeScope: number;
  /** How often its outcome has been sent. Unless that is 0, the outcome may be stored. */
  sendCount: number;
  /** When it was first displaced since a leader last confirmed its lock, and the lookups of a leader since. */
  displacedAt: number;
  searchCount: number;
  /** It was in a request that failed because of some lock that had ended. */
  isDoubtful: boolean;
  isLost: boolean;
}

/** A job without a session. `error` has ended that session, whose locks lasted for `lockMs`. */
export interface Displaced {
  readonly job: Job;
  readonly error: unknown;
  readonly lockMs: number;
}

export interface SessionHost {
  readonly member: { readonly groupId: string; readonly memberId: string };
  onLost(job: Job, error: unknown): void;
  /** The job has left its session, and may still be locked at its partition's leader. */
  onDisplaced(displaced: Displaced): void;
  onConfirmed?: ((job: PartitionId & { readonly offset: number }) => void) | undefined;
}

interface Result {
  readonly errorCode: number;
  readonly errorMessage: string | null;
}

interface Response<P> extends Result {
  readonly responses: readonly { readonly topicId: TopicId; readonly partitions: readonly P[] }[];
}

type JobsByPartition = ReadonlyMap<SessionPartition, readonly Job[]>;

const version = 2;
/** Progress travels with a renewal, at most this often. */
const progressIntervalMs = 250;
/** The results and errors of one request. The smallest node accepts requests of several times this size. */
const attachedBytesMax = 1024 * 1024;
const fetchBytesMax = 16 * 1024 * 1024;
/** A response should take no longer than this to arrive, or a sixth of a lock, which is renewed after a third. */
const transferMsMax = 1000;
/** The part of the request timeout that a fetch leaves for its response after its wait. */
const responseMs = 5000;
const waitMsMin = 1000;
const omitted: Result = {
  errorCode: ErrorCode.UNKNOWN_SERVER_ERROR,
  errorMessage: "the response lacks the partition",
};

/** Records the outcome for the next request. `failure` is for the job's dead letter. */
export function finish(job: Job, type: number, failure = "", delayMs = -1): void {
  if (job.isLost) return;
  job.type = type;
  job.failure = failure;
  job.delayMs = delayMs;
  job.session?.onFinished(job);
}

/** Gives back a job that has not started. */
export function putBack(job: Job): void {
  finish(job, job.session?.isPyralog === false ? AcknowledgeType.release : putBackType);
}

export class ShareSession {
  /** The number of jobs in `held`, over all partitions. */
  heldCount = 0;
  /** From the last response. Until then, the least that a cluster can be configured to use. */
  lockMs = 1000;
  /** A key's next job waits for the outcome of the one before it. */
  isOrdered = false;
  isTracked = false;
  /** Each job that the worker holds counts against a limit of the queue, or would die in a crash. */
  isLimited = false;
  /** The queue has jobs that wait for its rate limit. */
  isThrottled = false;
  /** The last response had at least half of the bytes that its fetch allowed, so more jobs may be waiting. */
  wasFull = false;
  readonly connection: Connection;
  readonly #host: SessionHost;
  readonly #partitions = new Map<string, SessionPartition>();
  /** The jobs whose outcome has not been sent. */
  #finished: Job[] = [];
  /** No lock needs a renewal before this time. */
  #renewAt = Infinity;
  /** A provisional job is about to start, or the leader may lack the locks of adopted jobs. */
  #mustRenew = false;
  /** When to send the progress that a job has reported since the last renewal. */
  #progressAt = Infinity;
  #renewedAt = 0;
  #epoch: number = ShareSessionEpoch.open;

  constructor(connection: Connection, host: SessionHost) {
    this.connection = connection;
    this.#host = host;
  }

  get hasOutcomes(): boolean {
    return this.#finished.length > 0;
  }

  /** Apache Kafka counts every delivery, and reads no request while a fetch waits. */
  get isPyralog(): boolean {
    return this.connection.supportsLevel(extensionsLevel);
  }

  /** The longest wait with which a fetch notices a dead connection within the request timeout. */
  get waitMsMax(): number {
    return Math.max(waitMsMin, this.connection.timeoutMs - responseMs);
  }

  onFinished(job: Job): void {
    this.#finished.push(job);
  }

  /** Takes over displaced jobs. It renews their locks at once, to learn whether the leader has them. */
  adopt(jobs: readonly Displaced[]): void {
    for (const { job, lockMs } of jobs) {
      // This session may still be waiting for its first response. The renewal corrects the duration.
      this.lockMs = Math.max(this.lockMs, lockMs);
      const source = this.#partitionOf(job.source);
      if (source.held.has(job.offset)) {
        job.isLost = true;
        this.#host.onLost(job, "the partition's new leader has delivered it again");
        continue;
      }
      [job.session, job.source] = [this, source];
      source.held.set(job.offset, job);
      this.heldCount += 1;
      this.#noteLock(job.lockedAt);
      if (job.type === null) this.#mustRenew = true;
      else this.#finished.push(job);
    }
  }

  requestRenewal(): void {
    this.#mustRenew = true;
  }

  onProgress(): void {
    this.#progressAt = this.#renewedAt + progressIntervalMs;
  }

  /** Gives up the locks that have expired, and returns whether any other needs a renewal. */
  checkLocks(now: number): boolean {
    if (now >= this.#progressAt) {
      this.#progressAt = Infinity;
      this.#mustRenew ||= this.#unfinished().length > 0;
    }
    if (now < this.#renewAt) return this.#mustRenew;
    this.#renewAt = Infinity;
    for (const job of this.#unfinished()) {
      if (now - job.lockedAt < this.lockMs) this.#noteLock(job.lockedAt);
      else this.#lose(job, "its lock expired before the worker could renew it");
    }
    return now >= this.#renewAt || this.#mustRenew;
  }

  end(error: unknown): void {
    for (const source of this.#partitions.values())
      if (isTransient(error)) this.#displace(source, error);
      else for (const job of source.held.values()) this.#lose(job, error);
    this.#finished = [];
  }

  /** Sends the outcomes, and returns the new jobs and the error of a partition, or null. */
  async fetch(partitions: readonly SharedPartition[], maxRecords: number, maxWaitMs: number) {
    const wanted = new Set(partitions.map((each) => this.#partitionOf(each)));
    // The request that opens a session cannot carry the outcomes of adopted jobs.
    const isOpening = this.#epoch === ShareSessionEpoch.open;
    const sent: JobsByPartition = isOpening ? new Map() : this.#takeOutcomes();
    // A partition in the request joins the session, and one that is forgotten then leaves it.
    const listed = new Map(
      [...wanted].filter((each) => !each.isInSession).map((each) => [each, []]),
    );
    const forgotten = [...this.#partitions.values()].filter(
      (each) => !wanted.has(each) && (each.isInSession || sent.has(each)),
    );
    for (const each of this.#partitions.values()) each.isInSession = wanted.has(each);
    const request = {
      ...this.#fetchRequest(maxRecords, maxWaitMs),
      topics: topicsOf(new Map<SessionPartition, readonly Job[]>([...listed, ...sent])),
      forgottenTopicsData: [...Map.groupBy(forgotten, ({ topicId }) => topicId)].map(
        ([topicId, all]) => ({
          topicId,
          partitions: all.map((each) => partitionIndex(each.partition)),
        }),
      ),
    };
    const sentAt = performance.now();
    const { connection } = this;
    const afterWaitMs = Math.min(responseMs, connection.timeoutMs);
    const timeoutMs = Math.max(connection.timeoutMs, maxWaitMs + afterWaitMs);
    const response = await connection.request(apis.ShareFetch, version, request, timeoutMs);
    this.wasFull = connection.lastFetch.bytes >= request.maxBytes / 2;
    const results = this.#resultsOf(response);
    this.lockMs = response.acquisitionLockTimeoutMs || this.lockMs;
    this.isOrdered = response.isOrdered;
    this.isTracked = response.isTracked;
    this.isLimited = response.isLimited;
    this.isThrottled = response.isThrottled;
    this.#settle(sent, (source) => {
      const result = results.get(source);
      return (
        result && {
          errorCode: result.acknowledgeErrorCode,
          errorMessage: result.acknowledgeErrorMessage,
        }
      );
    });
    const lockedAt = sentAt + response.waitedMs;
    const jobs: Job[] = [];
    let error: KafkaError | null = null;
    for (const [source, result] of results) {
      if (result.errorCode !== ErrorCode.NONE)
        error = new KafkaError(result.errorCode, keyOf(source), result.errorMessage);
      else
        try {
          this.#acquire(source, result, lockedAt, jobs);
        } catch (cause) {
          // The session ends in any case, and `cause` is what the application has to see.
          await this.#releaseUnreadable(source, result, cause).catch(() => {});
          throw cause;
        }
      if (result.errorCode === ErrorCode.NOT_LEADER_OR_FOLLOWER) this.#displace(source, error);
    }
    return { jobs, error };
  }

  /** Makes the fetch in flight return at once, because a session's next fetch ends the previous one. */
  interrupt(): void {
    // An error also fails that fetch, or the next request.
    this.connection.request(apis.ShareFetch, version, this.#fetchRequest(0, 0)).catch(() => {});
    this.connection.endWait();
  }

  #fetchRequest(maxRecords: number, maxWaitMs: number) {
    const { isPyralog } = this;
    const targetMs = Math.min(transferMsMax, this.lockMs / 6);
    return {
      ...this.#next(),
      maxWaitMs,
      minBytes: 1,
      maxBytes: Math.min(fetchBytesMax, nextFetchBytes(this.connection.lastFetch, targetMs)),
      maxRecords,
      batchSize: maxRecords,
      shareAcquireMode: AcquireMode.recordLimit,
      isRenewAck: false,
      includeAbandoned: isPyralog,
      keepsLocks: isPyralog,
      confirmsStarts: isPyralog,
      topics: [],
      forgottenTopicsData: [],
    };
  }

  async acknowledge(): Promise<void> {
    const sent = this.#takeOutcomes();
    const results = await this.#acknowledge(topicsOf(sent), false);
    this.#settle(sent, (source) => results.get(source));
  }

  /** Renews the lock of every job without an outcome. Source: KIP-1222. */
  async renew(): Promise<void> {
    const [sent, rest] = selectJobs(this.#unfinished());
    this.#mustRenew &&= rest.length > 0;
    const sentAt = performance.now();
    [this.#renewedAt, this.#progressAt] = [sentAt, Infinity];
    const results = await this.#acknowledge(topicsOf(sent, AcknowledgeType.renew), true);
    for (const [source, jobs] of sent)
      if (this.#isStored(source, jobs, results.get(source)))
        for (const job of jobs) {
          [job.lockedAt, job.isDoubtful, job.isProvisional] = [sentAt, false, false];
          [job.displacedAt, job.searchCount] = [Infinity, 0];
        }
      else this.#mustRenew ||= jobs.some((job) => job.session === this && !job.isLost);
  }

  /** Ends a session that holds no job. */
  async close(): Promise<void> {
    if (this.#epoch === ShareSessionEpoch.open) return;
    this.#epoch = ShareSessionEpoch.close;
    await this.#acknowledge([], false);
  }

  async #acknowledge(topics: ReturnType<typeof topicsOf>, isRenewAck: boolean) {
    // Only a fetch can open a session, and adopted jobs must not wait for one.
    const member =
      this.#epoch === ShareSessionEpoch.open
        ? { ...this.#host.member, shareSessionEpoch: ShareSessionEpoch.sessionless }
        : this.#next();
    const request = { ...member, isRenewAck, topics };
    const response = await this.connection.request(apis.ShareAcknowledge, version, request);
    this.lockMs = response.acquisitionLockTimeoutMs || this.lockMs;
    return this.#resultsOf(response);
  }

  #next() {
    const shareSessionEpoch = this.#epoch;
    this.#epoch = shareSessionEpoch === 0x7fffffff ? 1 : shareSessionEpoch + 1;
    return { ...this.#host.member, shareSessionEpoch };
  }

  #partitionOf(partition: SharedPartition): SessionPartition {
    const key = `${partition.topicId}/${partition.partition}`;
    const known = this.#partitions.get(key) ?? {
      ...partition,
      held: new Map(),
      isInSession: false,
    };
    this.#partitions.set(key, known);
    return known;
  }

  #resultsOf<P extends { readonly partitionIndex: number }>(response: Response<P>) {
    check(response.errorCode, `group ${this.#host.member.groupId}`, response.errorMessage);
    const results = new Map<SessionPartition, P>();
    for (const { topicId, partitions } of response.responses)
      for (const result of partitions) {
        const source = this.#partitions.get(`${topicId}/${result.partitionIndex}`);
        if (source !== undefined) results.set(source, result);
      }
    return results;
  }

  #unfinished(): Job[] {
    return [...this.#partitions.values()].flatMap(({ held }) =>
      [...held.values()].filter(({ type }) => type === null),
    );
  }

  #takeOutcomes(): JobsByPartition {
    const [sent, rest] = selectJobs(this.#finished.filter(({ isLost }) => !isLost));
    this.#finished = rest;
    for (const jobs of sent.values()) for (const job of jobs) job.sendCount += 1;
    return sent;
  }

  #settle(sent: JobsByPartition, resultOf: (source: SessionPartition) => Result | undefined): void {
    for (const [source, jobs] of sent) {
      const isStored = this.#isStored(source, jobs, resultOf(source));
      for (const job of jobs) {
        if (job.isLost || job.session !== this) continue;
        if (!isStored) this.#finished.push(job);
        else this.#forget(job);
        if (isStored && job.type === AcknowledgeType.accept)
          this.#host.onConfirmed?.({ ...source, offset: job.offset });
      }
      // In V8, a long-lived Map keeps its deleted values until the next full collection.
      source.held = new Map(source.held);
    }
  }

  /**
   * The leader rejects all of a partition's jobs if one lock has ended. Jobs that were locked and sent
   * together share their fate, so such a request is repeated for each of those sets.
   */
  #isStored(source: SessionPartition, jobs: readonly Job[], result = omitted): boolean {
    if (result.errorCode === ErrorCode.NONE) return true;
    const isMixed = jobs.some((job) => !hasSameFate(job, elementAt(jobs, 0)));
    const error = new KafkaError(result.errorCode, keyOf(source), result.errorMessage);
    if (result.errorCode === ErrorCode.NOT_LEADER_OR_FOLLOWER) {
      this.#displace(source, error);
      return false;
    }
    for (const job of jobs)
      if (isMixed && result.errorCode === ErrorCode.INVALID_RECORD_STATE) job.isDoubtful = true;
      else this.#lose(job, error);
    return false;
  }

  #acquire(
    source: SessionPartition,
    result: FetchedPartition,
    lockedAt: number,
    jobs: Job[],
  ): void {
    if (result.acquiredRecords.length === 0) return;
    const { records, leaderEpoch } = recordsIn(source, result);
    const receivedAt = performance.now();
    const canPostpone = this.isPyralog;
    this.#noteLock(lockedAt);
    for (const range of result.acquiredRecords)
      for (let offset = range.firstOffset; offset <= range.lastOffset; offset += 1) {
        const { deliveryCount, wasAbandoned, isProvisional } = range;
        const known = source.held.get(offset);
        if (known !== undefined && isBack(known, deliveryCount)) {
          known.isLost = true;
          this.#forget(known);
        } else if (known !== undefined) {
          // The leader had dropped the lock. The job need not run again.
          known.lockedAt = lockedAt;
          this.#mustRenew ||= isProvisional;
          continue;
        }
        const record = records.get(offset);
        const job: Job = {
          session: this,
          source,
          offset,
          deliveryCount,
          isSuspect: wasAbandoned && deliveryCount >= suspectDeliveries,
          isProvisional,
          isOrdered: this.isOrdered,
          isTracked: this.isTracked,
          canPostpone,
          record,
          leaderEpoch,
          receivedAt,
          lockedAt,
          attempt: null,
          type: null,
          failure: "",
          delayMs: -1,
          postponeScope: PostponeScope.job,
          sendCount: 0,
          displacedAt: Infinity,
          searchCount: 0,
          isDoubtful: false,
          isLost: false,
        };
        source.held.set(offset, job);
        this.heldCount += 1;
        if (record === undefined) finish(job, AcknowledgeType.gap);
        else jobs.push(job);
      }
  }

  /** Ending the session would not count a provisional delivery, so the records would return forever. */
  async #releaseUnreadable(
    { topicId, partition }: SessionPartition,
    { acquiredRecords }: FetchedPartition,
    cause: unknown,
  ): Promise<void> {
    const acknowledgementBatches = acquiredRecords.map(({ firstOffset, lastOffset }) => ({
      firstOffset: offsetOf(firstOffset),
      lastOffset: offsetOf(lastOffset),
      acknowledgeTypes: [AcknowledgeType.release],
      failure: describeCause(cause),
      delayMs: -1,
      postponeScope: PostponeScope.job,
      result: null,
      progress: null,
    }));
    const partitions = [{ partitionIndex: partitionIndex(partition), acknowledgementBatches }];
    await this.#acknowledge([{ topicId, partitions }], false);
  }

  #noteLock(lockedAt: number): void {
    this.#renewAt = Math.min(this.#renewAt, lockedAt + this.lockMs / 3);
  }

  #forget({ source, offset }: Job): void {
    source.held.delete(offset);
    this.heldCount -= 1;
  }

  /** Apache Kafka hands no lock to another leader or session. */
  #displace(source: SessionPartition, error: unknown): void {
    for (const job of source.held.values()) {
      if (!this.isPyralog) {
        this.#lose(job, error);
        continue;
      }
      this.#forget(job);
      job.session = null;
      job.displacedAt = Math.min(job.displacedAt, performance.now());
      // Another worker may have it by now, so it must not start.
      if (job.attempt === null) job.type ??= putBackType;
      this.#host.onDisplaced({ job, error, lockMs: this.lockMs });
    }
    this.#finished = this.#finished.filter(({ session }) => session === this);
  }

  #lose(job: Job, error: unknown): void {
    if (job.isLost) return;
    job.isLost = true;
    this.#forget(job);
    this.#host.onLost(job, error);
  }
}

function hasSameFate(a: Job, b: Job): boolean {
  return a.lockedAt === b.lockedAt && a.sendCount === b.sendCount;
}

/** Whether a new delivery of a job has the effect of the outcome that the worker has yet to send. */
function isBack({ type, deliveryCount }: Job, newCount: number): boolean {
  return type === putBackType || (type === AcknowledgeType.release && newCount > deliveryCount);
}

/** Of a job with an outcome. A renewal covers all jobs, whose progress is small. */
function attachedBytesOf({ type, attempt, failure }: Job): number {
  const result = type === AcknowledgeType.accept ? attempt?.result : null;
  return (result?.length ?? 0) + 3 * failure.length;
}

/** Returns the jobs for one request, ascending within each partition, and those that must wait. */
function selectJobs(jobs: readonly Job[]): [JobsByPartition, Job[]] {
  let room = attachedBytesMax;
  const overflow = jobs.findIndex((job) => (room -= attachedBytesOf(job)) < 0);
  const count = overflow < 0 ? jobs.length : Math.max(1, overflow);
  const selected = Map.groupBy(jobs.slice(0, count), ({ source }) => source);
  const rest = jobs.slice(count);
  for (const [source, all] of selected) {
    all.sort((a, b) => a.offset - b.offset);
    const doubtful = all.find(({ isDoubtful }) => isDoubtful);
    if (doubtful === undefined) continue;
    selected.set(
      source,
      all.filter((job) => hasSameFate(job, doubtful)),
    );
    for (const job of all) if (!hasSameFate(job, doubtful)) rest.push(job);
  }
  return [selected, rest];
}

/** With `type`, every job gets that instead of its outcome. */
function topicsOf(jobs: JobsByPartition, type?: number) {
  return [...Map.groupBy(jobs, ([{ topicId }]) => topicId)].map(([topicId, all]) => ({
    topicId,
    partitions: all.map(([{ partition }, each]) => ({
      partitionIndex: partitionIndex(partition),
      acknowledgementBatches: rangesOf(each, type),
    })),
  }));
}

function rangesOf(jobs: readonly Job[], common: number | undefined) {
  type Range = {
    firstOffset: Offset;
    lastOffset: Offset;
    acknowledgeTypes: number[];
    failure: string;
    delayMs: number;
    postponeScope: number;
    result: Uint8Array | null;
    progress: Uint8Array | null;
  };
  const ranges: Range[] = [];
  for (const job of jobs) {
    const type = common ?? job.type;
    if (type === null) continue;
    const last = ranges.at(-1);
    const at = offsetOf(job.offset);
    const result = type === AcknowledgeType.accept ? (job.attempt?.result ?? null) : null;
    const progress = type === AcknowledgeType.renew ? (job.attempt?.lastProgress ?? null) : null;
    const isLikeLast =
      last?.acknowledgeTypes[0] === type &&
      last.failure === job.failure &&
      last.delayMs === job.delayMs &&
      last.postponeScope === job.postponeScope &&
      (last.result ?? last.progress ?? result ?? progress) === null;
    if (isLikeLast && last.lastOffset === at - 1) last.lastOffset = at;
    else
      ranges.push({
        firstOffset: at,
        lastOffset: at,
        acknowledgeTypes: [type],
        failure: job.failure,
        delayMs: job.delayMs,
        postponeScope: job.postponeScope,
        result,
        progress,
      });
  }
  return ranges;
}
