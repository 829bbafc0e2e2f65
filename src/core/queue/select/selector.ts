// The delivery state of one share group in one partition. A selector decides which job goes next and how
// the state is stored, and `transition` decides what happens to each job. It does no I/O, and times are
// monotonic ms. selector.test.ts has the tests that every selector must pass.

import { assert } from "../../../base/assert.ts";
import {
  AcknowledgeType,
  type DeliveryState,
  postponeType,
  putBackType,
  type StoredErrors,
  type StoredLock,
} from "../../../contracts/log/share.ts";
import { JobState } from "../../../contracts/log/jobs.ts";
import { deadLetterMessageCharsMax } from "../../../limits/limits.ts";
import { abbreviate } from "../../../text/abbreviate.ts";
import {
  abandonedError,
  type Acquired,
  type Attempt,
  type DeliveryRules,
  type Event,
  type InBackoff,
  isLastSuspect,
} from "../attempt.ts";
import type { Backoff, StoredPage } from "../store/backoff_page.ts";
import type { Backoffs } from "../store/backoffs.ts";
import { type JobView, jobView } from "./job_view.ts";
import { LastErrors } from "./last_errors.ts";
import type { TrackedJobs } from "./tracked_jobs.ts";
import { noGaps, type OffsetGaps } from "../../../contracts/operations/offset_gaps.ts";

export type SelectorKind = "by-offset" | "by-key" | "tracked";

/** The kind that the group's configs select. A partition switches to it when `canSwitch` allows that. */
export function selectorKindOf(
  rules: Readonly<Record<"isOrdered" | "isTracked", boolean>>,
): SelectorKind {
  if (rules.isTracked) return "tracked";
  return rules.isOrdered ? "by-key" : "by-offset";
}

/**
 * Whether a job is sent only once its lock is stored. Such a lock survives a crash of the leader and a
 * closed connection, and other jobs may wait for its outcome.
 */
export function storesLocks(kind: SelectorKind, rules: DeliveryRules): boolean {
  return kind !== "by-offset" || rules.repeatsAfterCrash === false;
}

/** Inclusive offsets, with one `AcknowledgeType` for all of them or one for each. */
export interface Acknowledgment {
  readonly firstOffset: number;
  readonly lastOffset: number;
  readonly acknowledgeTypes: readonly number[];
  /** Why the records were released or rejected. */
  readonly failure?: string;
  /** How long released records wait, in ms. If it is negative, the group's backoff applies. */
  readonly delayMs?: number;
  readonly postponeScope?: number;
  /** Only a tracked queue keeps these. They must not be views of a request. */
  readonly result?: Uint8Array | null;
  readonly progress?: Uint8Array | null;
}

/** Of an unfinished job. */
function jobStateOf(attempt: Attempt): number {
  if (attempt.kind === "acquired") return JobState.running;
  if (attempt.kind === "archiving") return JobState.dead;
  const isPostponed = attempt.kind === "backoff" && attempt.scope !== undefined;
  return attempt.count > 0 || isPostponed ? JobState.retrying : JobState.waiting;
}

export interface AcquiredRange {
  readonly firstOffset: number;
  lastOffset: number;
  readonly deliveryCount: number;
  readonly wasAbandoned: boolean;
  readonly isProvisional: boolean;
}

/** Appends the offsets [from, to), or merges them into the last range. */
export function addAcquired(
  ranges: AcquiredRange[],
  from: number,
  to: number,
  attempt: Acquired,
): void {
  const { count: deliveryCount, wasAbandoned, isProvisional } = attempt;
  const last = ranges.at(-1);
  assert(last === undefined || last.lastOffset < from, "a response has ascending offsets");
  const isLikeLast = last?.deliveryCount === deliveryCount && last.wasAbandoned === wasAbandoned;
  if (isLikeLast && last.lastOffset === from - 1) last.lastOffset = to - 1;
  else
    ranges.push({
      firstOffset: from,
      lastOffset: to - 1,
      deliveryCount,
      wasAbandoned,
      isProvisional,
    });
}

/** The records that one response acquires, over all of its partitions. */
export class Delivery {
  readonly holder: string;
  /** The holder renews a suspect before it starts on it. */
  readonly confirmsStarts: boolean;
  /** How many more records it may take. */
  room: number;
  /** If false, it may exceed `room` and the lock limit to finish a batch. */
  isExact: boolean;
  count = 0;
  /** It consists of records that have failed repeatedly. */
  isThrottled = false;

  constructor(holder: string, recordsMax: number, isExact: boolean, confirmsStarts = false) {
    this.holder = holder;
    this.room = recordsMax;
    this.isExact = isExact;
    this.confirmsStarts = confirmsStarts;
  }
}

/** A running job. `count` includes the current delivery. */
export interface JobLock {
  readonly offset: number;
  readonly count: number;
}

export interface Cleared {
  /** Where the selector has not read the log, it counts offsets. */
  readonly count: number;
  readonly isDone: boolean;
}

export interface ArchivingRecord {
  readonly offset: number;
  readonly count: number;
  readonly isRejected: boolean;
  readonly failure: string;
}

const accept = { kind: "accept" } as const;
const renew = { kind: "renew" } as const;
const putBack = { kind: "put-back" } as const;

export abstract class Selector {
  abstract readonly kind: SelectorKind;
  /** The state has changed in a way that must be stored. The caller clears it. */
  isDirty = false;
  /** While the caller sets this, all records in backoff count as locks, and no failure is kept. */
  isMemoryShort = false;
  /** While the caller sets this, an offset without a record counts as a job that compaction has deleted. */
  isCompacted = false;
  /** Records that are acquired, records that wait for their dead letters, and those with the queue's turn. */
  inFlightCount = 0;
  archivingCount = 0;
  isolatedCount = 0;
  /** An upper bound on the length of the failures that it keeps, in characters. */
  failureChars = 0;
  /** The records in backoff. The caller stores their changes with each save. */
  readonly backoffs: Backoffs;
  readonly errors = new LastErrors();
  /** The offsets that the log has deleted before they were finished. */
  protected deletedCount: number;
  /** The offsets that a failover has left unused, which never count as deleted. */
  gaps: () => OffsetGaps = () => noGaps;
  /** No lock ends before this time. */
  protected lockDeadline = Infinity;

  constructor({ startOffset, deletedCount }: DeliveryState, backoffs: Backoffs) {
    assert(startOffset >= 0, "the start offset is resolved");
    this.backoffs = backoffs;
    this.deletedCount = deletedCount;
  }

  /** The entries that it holds, for an estimate of its memory. */
  abstract readonly rangeCount: number;
  /** Whether a selector of another kind would run no job twice, and lose no dead letter. */
  abstract readonly canSwitch: boolean;

  abstract toStored(): DeliveryState;
  /** The locks that `toStored` leaves out, of the holders that can use them at the next leader. */
  abstract locksOf(isKept: (holder: string) => boolean): StoredLock[];
  /** Whether so many records wait for a retry that no new one is delivered. */
  abstract isFull(rules: DeliveryRules): boolean;
  /** Finishes and counts the waiting records that the log has deleted. */
  abstract trim(logStart: number, rules: DeliveryRules, now: number): void;
  /**
   * Finishes the jobs below `end` that wait for a worker or a retry, and may finish later ones. Call `trim` first.
   * Unless it is done, call it again once the scan has gone on. `countMax` bounds the work on single waiting jobs.
   */
  abstract clear(end: number, rules: DeliveryRules, now: number, countMax: number): Cleared;
  /**
   * Applies all acknowledgments or none. They must be ascending, with valid types. Returns NONE,
   * INVALID_RECORD_STATE if the member does not hold a record, or INVALID_REQUEST for an offset after all
   * that were delivered. With `isRepeatable`, every finished offset is ignored unless it is renewed, and
   * the only error is INVALID_RECORD_STATE. The accept of a record that may be dead is never ignored.
   */
  abstract acknowledge(
    holder: string,
    acknowledgments: readonly Acknowledgment[],
    rules: DeliveryRules,
    now: number,
    isRepeatable?: boolean,
  ): number;
  /** The first records that wait for a dead letter, in offset order. */
  abstract archiving(countMax: number): ArchivingRecord[];
  /** Finishes a record whose dead letter is committed. */
  abstract archive(offset: number, rules: DeliveryRules, now: number): void;
  /** Abandons the selected locks. Returns when the first of the others ends. */
  protected abstract endLocks(
    isEnded: (lock: Acquired) => boolean,
    rules: DeliveryRules,
    now: number,
  ): number;
  /** Takes a record out of the backoffs, and applies `retry` or `isolate`. */
  protected abstract endBackoff(
    entry: Backoff,
    event: Event,
    rules: DeliveryRules,
    now: number,
  ): void;

  /** Applies `dismiss` to a record that is available. */
  protected abstract dismiss(offset: number, event: Event, rules: DeliveryRules, now: number): void;
  /** Of a record that is not in backoff. `digest` is that of its key, or null if that is not known. */
  protected abstract attemptAt(offset: number, digest: number | null): Attempt;
  /** The unfinished records that have been delivered and are not in backoff. */
  protected abstract activeOffsets(): Iterable<number>;
  /** No waiting job with this key, or any key if it is null, is between `from` and the result. */
  abstract nextWaiting(from: number, digest: number | null): number;

  /** False only if the record, which has been delivered, has another key. */
  protected mayHaveKey(_offset: number, _digest: number): boolean {
    return true;
  }

  /** Null unless the queue is tracked. */
  get tracked(): TrackedJobs | null {
    return null;
  }

  /** The IDs of its pages, other than those of backoffs. They are negative. */
  get pageIds(): readonly number[] {
    return [];
  }

  /** The pages that have changed since the last call. See `Backoffs.takeChanges`. */
  takePages(now: number, stamp: number): StoredPage[] {
    return this.backoffs.takeChanges(now, stamp);
  }

  /** Takes the errors of a stored state. Those of a state that was reset can belong to no failed job. */
  loadErrors({ errors = [] }: DeliveryState): void {
    this.errors.load(errors);
    this.#forgetErrors();
  }

  /** What `toStored` leaves out of the errors. */
  storedErrors(): StoredErrors {
    this.#forgetErrors();
    return this.errors.toStored(this.archivingCount > 0 ? this.archiving(Infinity) : []);
  }

  #forgetErrors(): void {
    this.errors.keep((offset) => this.needsError(offset));
  }

  protected needsError(offset: number): boolean {
    const { kind, count } = this.attemptAt(offset, null);
    return count > 0 && kind !== "backoff";
  }

  /** Returns undefined if the job is finished. A record that the log lacks can appear as waiting. */
  describe(offset: number, digest: number | null, rules: DeliveryRules): JobView | undefined {
    const entry = this.backoffs.get(offset);
    const attempt = entry ? attemptOf(entry) : this.attemptAt(offset, digest);
    if (attempt.kind === "finished") return undefined;
    const wasAbandoned = "wasAbandoned" in attempt && attempt.wasAbandoned && attempt.count > 0;
    const failure = ("failure" in attempt && attempt.failure) || this.errors.at(offset);
    return {
      ...jobView(offset, jobStateOf(attempt)),
      attempt: attempt.count,
      attemptsMax: rules.isSingleAttempt ? 1 : rules.deliveryLimit,
      error: failure || (wasAbandoned ? abandonedError : ""),
      dueAt: entry?.dueAt ?? -Infinity,
      postponeScope: entry?.scope ?? -1,
    };
  }

  /** The lowest `countMax` offsets from `from` on of the delivered jobs that may have these states and key. */
  startedOffsets(states: number, from: number, digest: number | null, countMax: number): number[] {
    const matches = (offset: number, attempt: Attempt): boolean =>
      (jobStateOf(attempt) & states) !== 0 && (digest === null || this.mayHaveKey(offset, digest));
    const offsets: number[] = [];
    for (const entry of this.backoffs)
      if (entry.offset >= from && matches(entry.offset, attemptOf(entry)))
        if (offsets.push(entry.offset) === countMax) break;
    for (const offset of this.activeOffsets())
      if (offset >= from && matches(offset, this.attemptAt(offset, null))) offsets.push(offset);
    return offsets.sort((a, b) => a - b).slice(0, countMax);
  }

  /** The running jobs below `end`, by offset. */
  locksBelow(end: number): JobLock[] {
    const locks = [];
    for (const offset of this.inFlightCount > 0 ? this.activeOffsets() : []) {
      const attempt = offset < end ? this.attemptAt(offset, null) : undefined;
      if (attempt?.kind === "acquired") locks.push({ offset, count: attempt.count });
    }
    return locks.sort((a, b) => a.offset - b.offset);
  }

  /** Ends the backoff of a retrying job, unless it is due already. */
  retry(offset: number, now: number): void {
    const entry = this.backoffs.get(offset);
    if (entry === undefined || entry.dueAt <= now) return;
    this.backoffs.advance(now);
    this.backoffs.replace({ ...entry, dueAt: now });
    this.isDirty = true;
  }

  /** Makes a retrying job wait for its dead letter. */
  reject(offset: number, reason: string, rules: DeliveryRules, now: number): void {
    const entry = this.backoffs.get(offset);
    if (entry !== undefined) this.endBackoff(entry, { kind: "retry" }, rules, now);
    const failure = abbreviate(reason, deadLetterMessageCharsMax);
    this.dismiss(offset, { kind: "dismiss", failure }, rules, now);
    this.isDirty = true;
  }

  /** No lock or backoff ends before this time. */
  get nextDeadline(): number {
    return Math.min(this.lockDeadline, this.backoffs.nextDeadline);
  }

  /** Whether a last suspect is due, or has the turn. */
  get needsTurn(): boolean {
    return this.isolatedCount > 0 || this.backoffs.hasDueSuspect;
  }

  /** Makes the next last suspect available, unless one has the turn. The partition must have its queue's turn. */
  isolateNext(rules: DeliveryRules, now: number): void {
    const entry = this.isolatedCount === 0 ? this.backoffs.dueSuspect : undefined;
    if (entry !== undefined) this.endBackoff(entry, { kind: "isolate" }, rules, now);
  }

  /** Ends every backoff, and returns their number. */
  retryNow(now: number): number {
    const count = this.backoffs.endAll(now);
    this.isDirty ||= count > 0;
    return count;
  }

  /** Abandons everything that the members hold. */
  releaseAll(holders: ReadonlySet<string>, rules: DeliveryRules, now: number): void {
    this.lockDeadline = this.endLocks(({ holder }) => holders.has(holder), rules, now);
    this.backoffs.advance(now);
  }

  /** Ends the locks and backoffs that are due. Returns the number of records whose lock expired. */
  expire(rules: DeliveryRules, now: number): number {
    const before = this.inFlightCount;
    if (now >= this.lockDeadline)
      this.lockDeadline = this.endLocks(({ until }) => until <= now, rules, now);
    this.backoffs.advance(now);
    return before - this.inFlightCount;
  }

  protected eventOf(type: number, acknowledgment: Acknowledgment): Event {
    const { failure = "", delayMs = -1, postponeScope: scope = 0 } = acknowledgment;
    if (type === AcknowledgeType.accept || type === AcknowledgeType.gap) return accept;
    if (type === AcknowledgeType.renew) return renew;
    if (type === putBackType) return putBack;
    const kept = this.isMemoryShort ? "" : abbreviate(failure, deadLetterMessageCharsMax);
    if (type === AcknowledgeType.reject) return { kind: "reject", failure: kept };
    if (type === postponeType) return { kind: "postpone", failure: kept, delayMs, scope };
    assert(type === AcknowledgeType.release, "the acknowledge type is valid");
    return { kind: "release", failure: kept, delayMs };
  }

  protected addBackoff(
    offset: number,
    attempt: InBackoff,
    key: Backoff["key"],
    rules: DeliveryRules,
  ): void {
    this.backoffs.add(backoffOf(offset, attempt, key, rules));
  }

  /** Adds records in this state to the counts, or removes them if `records` is negative. */
  protected tally(attempt: Attempt, records: number): void {
    if (attempt.kind === "archiving") {
      this.archivingCount += records;
      this.failureChars += records * attempt.failure.length;
    } else if (attempt.kind === "acquired") {
      this.inFlightCount += records;
      if (attempt.isIsolated) this.isolatedCount += records;
      this.lockDeadline = Math.min(this.lockDeadline, attempt.until);
    } else if (attempt.kind === "available" && attempt.isIsolated) this.isolatedCount += records;
    assert(this.inFlightCount >= 0 && this.archivingCount >= 0, "no record is counted twice");
    assert(this.isolatedCount === 0 || this.isolatedCount === 1, "one suspect has the turn");
  }
}

export function backoffOf(
  offset: number,
  attempt: InBackoff,
  key: Backoff["key"],
  rules: DeliveryRules,
): Backoff {
  const { count, wasAbandoned, dueAt, failure, scope } = attempt;
  const isSuspect = isLastSuspect(attempt, rules);
  return { offset, count, wasAbandoned, dueAt, key, isSuspect, failure, scope };
}

export function attemptOf({ count, wasAbandoned, dueAt, failure, scope }: Backoff): InBackoff {
  return { kind: "backoff", count, wasAbandoned, dueAt, failure, scope };
}
