// Reads every job when it is committed, so that jobs can have IDs, priorities and limits (ADR 300). It stores
// its locks. README.md lists the rules that the comments here refer to.
//
// This file decides where a job goes, and `JobPlaces` records that.

import { elementAt, noBytes } from "../../../../base/arrays.ts";
import { assert } from "../../../../base/assert.ts";
import { ErrorCode } from "../../../../base/error_code.ts";
import {
  type IfExists,
  JobState,
  PostponeScope,
  TrackedPageKind,
} from "../../../../contracts/log/jobs.ts";
import {
  AcknowledgeType,
  coveredEnd,
  decidedEnd,
  type DeliveryState,
} from "../../../../contracts/log/share.ts";
import { decodeHeaders } from "../../../../wire/records.ts";
import { sourceOffsetOf } from "../../../../wire/redriven_jobs.ts";
import { shareLocksMax } from "../../../../limits/limits.ts";
import {
  abandonedError,
  type Acquired,
  type Attempt,
  type DeliveryRules,
  type Event,
  finished,
  halvingsOf,
  type InBackoff,
  isHeldBy,
  isLastSuspect,
  notRepeatedError,
  transition,
  undelivered,
} from "../../attempt.ts";
import type { Backoff, StoredPage } from "../../store/backoff_page.ts";
import type { Backoffs } from "../../store/backoffs.ts";
import type { CachedRecord, KeyPage } from "../cached_records.ts";
import { readJobHeaders } from "../job_headers.ts";
import type { JobView } from "../job_view.ts";
import {
  type Acknowledgment,
  type ArchivingRecord,
  attemptOf,
  backoffOf,
  type Cleared,
  type Delivery,
  Selector,
} from "../selector.ts";
import type { TrackedJobs } from "../tracked_jobs.ts";
import { CancelCounts } from "./cancel_counts.ts";
import type { Verdicts } from "./delay_checks.ts";
import { IdOrder } from "./id_order.ts";
import { JobCache } from "./job_cache.ts";
import { JobEndings } from "./job_endings.ts";
import {
  type IdDigest,
  IdHash,
  type JobOptions,
  noId,
  none,
  packOptions,
  rulesOf,
  unpackOptions,
} from "./job_options.ts";
import { finishedPlace, JobPlaces, rowsMin } from "./job_places.ts";
import { Phase } from "./job_table.ts";
import { type LaneRules, rowBytes } from "./lanes.ts";
import type { Outcomes } from "./outcomes.ts";
import { Pages } from "./pages.ts";
import { QueuePostponement } from "./queue_postponement.ts";
import { type RateRules, RateWindow } from "./rate_window.ts";
import { SkippedJobs } from "./skipped_jobs.ts";
import { type ActiveJob, activeJobsOf, summarize } from "./stored_jobs.ts";
import { OffsetBits } from "./offset_bits.ts";
import { countUsed } from "../../../../contracts/operations/offset_gaps.ts";

/** A `concurrency` of 0 is no limit. */
export type TrackedRules = DeliveryRules & LaneRules & RateRules & { readonly concurrency: number };

/** What a load has besides the state and its backoffs. */
export interface Tracking extends NonNullable<DeliveryState["tracked"]> {
  readonly pages: readonly StoredPage[];
  /** The cluster's time at the load, which is not ahead, and this node's clock. Unix ms. */
  readonly time: number;
  readonly wall: () => number;
  /** Whether the cluster has feature level 11 now. */
  readonly isLevel11: () => boolean;
  /** Called for a new job with the name of a header whose value the queue ignores. */
  readonly onMalformed: (offset: number, header: string) => void;
}

export interface LockedJob {
  readonly job: ActiveJob;
  readonly record: CachedRecord;
  /** The job has this object for as long as nothing has happened to the lock. */
  readonly lock: Acquired;
}

/** A scan that changes nothing else is stored after this many offsets, to spare the next leader. */
const scanSaveOffsets = 100_000;
/** More than a read has records. */
const rowsAheadMax = 256 * 1024;
/** A listing by key passes at most this many other jobs without a read. */
const searchMax = 20_000;

export class TrackedSelector extends Selector implements TrackedJobs {
  readonly kind = "tracked";
  scanOffset: number;
  readonly cache = new JobCache();
  readonly outcomes: Outcomes;
  readonly order: IdOrder;
  readonly cancelCounts: CancelCounts;
  readonly #tracking: NonNullable<DeliveryState["tracked"]>;
  readonly #hash: IdHash;
  readonly #pages: Pages;
  readonly #places: JobPlaces;
  readonly #rate: RateWindow;
  readonly #endings: JobEndings;
  readonly #postponement: QueuePostponement;
  readonly #skipped: SkippedJobs;
  readonly #isLevel11: Tracking["isLevel11"];
  readonly #onMalformed: Tracking["onMalformed"];
  /** The waiting jobs below this offset have rows. */
  #indexedTo: number;
  #rowsMax = rowsMin;
  #deadCount: number;
  #savedScanOffset: number;

  constructor(
    stored: DeliveryState,
    rules: TrackedRules,
    now: number,
    backoffs: Backoffs,
    { pages, time, wall, isLevel11, onMalformed, ...tracking }: Tracking,
  ) {
    super(stored, backoffs);
    const { startOffset } = stored;
    const end = coveredEnd(stored);
    this.scanOffset = this.#savedScanOffset = end;
    this.#indexedTo = startOffset;
    this.#deadCount = stored.deadCount;
    this.#tracking = tracking;
    this.#hash = new IdHash(tracking.secret);
    this.#pages = new Pages(pages);
    this.#isLevel11 = isLevel11;
    this.#onMalformed = onMalformed;
    const waiting = new OffsetBits(this.#pages, TrackedPageKind.waiting, pages, startOffset, end);
    this.#endings = new JobEndings(this.#pages, pages, tracking.droppedFrom, decidedEnd(stored), {
      table: () => this.#places.table,
      isMemoryShort: () => this.isMemoryShort,
      replayedFrom: () => (this.scanOffset < tracking.decidedOffset ? this.scanOffset : Infinity),
      wall,
    });
    this.outcomes = this.#endings.outcomes;
    this.order = new IdOrder(tracking.order, this, this.#endings);
    this.cancelCounts = new CancelCounts(this.#pages, pages, wall);
    this.#postponement = new QueuePostponement(this.#pages, pages, now, time);
    this.#skipped = new SkippedJobs(this.#pages, pages, startOffset, this.#hash, this.#addRemoved);
    this.#rate = new RateWindow(this.#pages, pages, now, time);
    this.#rate.room(rules, now);
    const summary = stored.tracked ? stored.ordered : null;
    // The backoffs of another selector lack the options of their jobs.
    const inherited = summary ? [] : backoffs.takeBelow(Infinity);
    for (const entry of [...backoffs]) {
      const isSuspect = isLastSuspect(entry, rulesOf(unpackOptions(entry.key), rules));
      if (isSuspect !== (entry.isSuspect ?? false)) backoffs.replace({ ...entry, isSuspect });
    }
    const seed = elementAt(tracking.secret, 0);
    const tally = (attempt: Attempt, change: number): void => this.tally(attempt, change);
    this.#places = new JobPlaces({ seed, rules, waiting, backoffs, tally }, now);
    if (summary) {
      // A truncation may have lowered the scan offset.
      for (const job of activeJobsOf(summary, startOffset, now + rules.lockMs))
        if (job.offset < end) this.#place(job, rules, now);
    } else this.#places.inherit(stored, inherited, now);
    this.#upgrade();
    const { skippedFrom } = tracking;
    if (skippedFrom >= 0 && !this.#skipped.addUnscanned(skippedFrom, startOffset))
      this.#forgetOutcomes();
    if (isLevel11()) this.#skipped.collect(pages, startOffset);
  }

  #upgrade(): void {
    if (this.#endings.dropped.isStarted || !this.#isLevel11()) return;
    this.#endings.startKeepingDropped();
    this.isDirty = true;
  }

  override get tracked(): TrackedJobs {
    return this;
  }

  get rangeCount(): number {
    const bitsBytes = this.#endings.dropped.bytes + this.#skipped.bytes;
    return Math.ceil((this.#places.bytes + bitsBytes + this.cancelCounts.bytes) / 128);
  }

  get canSwitch(): boolean {
    return this.#places.unfinishedCount === 0;
  }

  override get nextDeadline(): number {
    const { endsAt } = this.#postponement;
    return Math.min(super.nextDeadline, this.#rate.nextDeadline, endsAt, this.order.wakeAt);
  }

  override get pageIds(): readonly number[] {
    return this.#pages.ids;
  }

  /** The jobs that could start if there were no limits, and their lanes. */
  get queued(): { readonly jobCount: number; readonly laneCount: number } {
    return this.#places.lanes;
  }

  get decidedTo(): number {
    return Math.max(this.scanOffset, this.#tracking.decidedOffset);
  }

  /** The first offset that the next `scan` can decide on. */
  get nextNewOffset(): number {
    return this.readOffset === this.#skipped.firstOffset ? Infinity : this.decidedTo;
  }

  /** Where `scan` continues. A new leader indexes the waiting jobs before it scans further (rule 3). */
  get readOffset(): number {
    const unindexed = this.#places.waiting.next(this.#indexedTo);
    return Math.min(this.scanOffset, unindexed, this.#skipped.firstOffset);
  }

  /** Whether the table has too little room for another read, and no memory to grow. */
  get isTableFull(): boolean {
    return this.#places.table.count >= (15 / 16) * this.#rowsMax;
  }

  /** Lets the table grow only while half as much again stays free, for sessions, locks and other queues. */
  limitRows(canCharge: (bytes: number) => boolean): void {
    const { capacity } = this.#places.table;
    let rows = Math.max(rowsMin, capacity);
    const wanted = Math.max(rowsAheadMax + capacity, this.#places.waiting.count);
    while (rows < wanted && canCharge(rowBytes * (3 * rows - capacity))) rows *= 2;
    this.#rowsMax = rows;
    // After a load, this spares the table from doubling again and again.
    if (this.#places.waiting.count > rowsMin)
      this.#places.reserve(Math.min(rows, this.#places.waiting.count));
  }

  isFull({ locksMax }: DeliveryRules): boolean {
    return this.backoffs.excess(this.isMemoryShort) >= locksMax;
  }

  toStored(): DeliveryState {
    const { size, firstOffset } = this.backoffs;
    const others = {
      count: this.#places.waiting.count + size,
      retriedCount: this.#places.retryingCount,
      firstOffset: Math.min(firstOffset, this.#places.waiting.next(0)),
    };
    this.#savedScanOffset = this.scanOffset;
    return {
      ...summarize([...this.#places.active.values()], others, this.scanOffset),
      runs: [],
      deadCount: this.#deadCount,
      deletedCount: this.deletedCount,
      tracked: {
        ...this.#tracking,
        droppedFrom: this.#endings.dropped.from,
        skippedFrom: -1,
        order: this.order.stored,
      },
    };
  }

  override takePages(now: number, stamp: number): StoredPage[] {
    return [...super.takePages(now, stamp), ...this.#pages.takeChanges(now, stamp)];
  }

  locksOf(): never[] {
    return [];
  }

  storeScan(): void {
    this.isDirty ||= this.scanOffset > this.#savedScanOffset;
  }

  override expire(rules: DeliveryRules, now: number): number {
    this.#rate.advance(now);
    if (this.#postponement.endsAt <= now) this.#postponement.end();
    if (this.order.wakeAt <= now) this.order.wakeAt = Infinity;
    return super.expire(rules, now);
  }

  override retryNow(now: number): number {
    this.isDirty ||= this.#postponement.isActive;
    this.#postponement.end();
    return super.retryNow(now);
  }

  /** Applies changed limits, and queues the jobs that have become due. Call it before choosing jobs. */
  prepare(rules: TrackedRules, now: number): void {
    this.#upgrade();
    this.#places.applyRules(rules);
    this.#places.queueDue(now);
  }

  checkPlaces(): void {
    this.#places.check(this.#indexedTo, this.scanOffset);
    const kinds = Array.from(this.#places.active.values(), ({ attempt }) => attempt.kind);
    const countOf = (kind: Attempt["kind"]): number => kinds.filter((each) => each === kind).length;
    assert(this.inFlightCount === countOf("acquired"), "the running jobs are counted");
    assert(this.archivingCount === countOf("archiving"), "the archiving jobs are counted");
  }

  /** Takes the records of a page from `readOffset` on, as far as the table has room. */
  scan(page: KeyPage, rules: DeliveryRules, verdicts?: Verdicts): void {
    const from = this.readOffset;
    const scanned = this.scanOffset;
    assert(page.from <= from, "a scan leaves no gap");
    if (from === this.#skipped.firstOffset) return this.#skipped.read(page);
    let keptCount = 0;
    let expected = this.#places.waiting.next(from);
    const end = Math.min(page.to, verdicts?.end ?? Infinity);
    for (; page.offset < end && this.#places.table.count < this.#rowsMax; page.next()) {
      const { offset } = page;
      expected = this.#deleteMissing(expected, Math.min(offset, scanned));
      if (offset < from || (offset < scanned && offset !== expected)) continue;
      if (offset < scanned) expected = this.#places.waiting.next(offset + 1);
      const { id, ifExists, priority, attempts, backoffMs, malformed } = readJobHeaders(
        page.headers?.() ?? noBytes,
      );
      const { id: digest, idCheck } = this.#hash.digestOf(id);
      const isChecked = verdicts !== undefined && ifExists !== undefined && !page.isDue;
      const job = {
        id: digest,
        idCheck,
        key: page.digest,
        priority,
        attempts,
        backoffMs,
        isChecked,
        isRedriven: page.isRedriven === true && id !== null && this.#isLevel11(),
      };
      const source = job.isRedriven
        ? sourceOffsetOf(offset, decodeHeaders(page.headers?.() ?? noBytes))
        : none;
      if (malformed !== null && offset >= Math.max(scanned, this.#tracking.decidedOffset))
        this.#onMalformed(offset, malformed);
      if (offset < scanned) this.#index(offset, job, rules);
      else if (this.#admit(offset, job, ifExists, verdicts)) keptCount += 1;
      else continue;
      this.#endings.onQueued(offset, job, source);
      if (this.cache.hasRoom(page.size)) this.cache.add(page.copy());
    }
    const to = Math.max(from, page.offset);
    this.#deleteMissing(expected, Math.min(to, scanned));
    this.#indexedTo = to;
    this.scanOffset = Math.max(scanned, to);
    // The lag counts every offset after the stored scan offset, also one without a job.
    this.isDirty ||=
      keptCount < this.scanOffset - scanned ||
      this.scanOffset - this.#savedScanOffset >= scanSaveOffsets;
  }

  /**
   * Deletes the waiting jobs from `first` up to `to`, and returns the next one. Compaction has removed them, or
   * another selector had not found out yet that they are no jobs.
   */
  #deleteMissing(first: number, to: number): number {
    let at = first;
    for (; at < to; at = this.#places.waiting.next(at + 1)) this.#delete(at, this.isCompacted);
    return at;
  }

  /** For a job that an earlier leader has scanned, and decided to keep. */
  #index(offset: number, job: JobOptions, rules: DeliveryRules): void {
    const attempt = this.#places.index(offset, job);
    if (attempt === undefined) return;
    this.#backOff(offset, job, attempt, rules);
    this.isDirty = true;
  }

  /** Returns false if the job is a duplicate, or was dropped before a reset. */
  #admit(offset: number, job: JobOptions, ifExists?: IfExists, verdicts?: Verdicts): boolean {
    if (offset < this.#tracking.decidedOffset) {
      if (this.#endings.dropped.has(offset)) return false;
    } else if (verdicts?.isDropped(job) || !this.#applyIfExists(job, ifExists)) {
      this.#endings.add(offset, noId, JobState.duplicate, 0);
      return false;
    }
    this.#places.move(offset, { kind: "waiting", options: job });
    return true;
  }

  /** Returns false if the ID has an unfinished job that makes the new one a duplicate. */
  #applyIfExists(job: JobOptions, ifExists: IfExists | undefined): boolean {
    const { table } = this.#places;
    const last = ifExists === undefined ? none : table.lastOf(job);
    if (last === none) return true;
    if (ifExists === "replace") {
      for (const offset of table.allOf(job).map((row) => table.offsetAt(row)))
        this.#replace(offset);
      return true;
    }
    const phase = table.phaseAt(last);
    const isOver = phase === Phase.archiving || (ifExists === "rerun" && phase === Phase.running);
    const offset = table.offsetAt(last);
    // A replaced job gets no retry, so it cannot stand in for the new one.
    const isReplaced = this.#places.active.get(offset)?.isReplaced === true;
    return isOver || isReplaced || offset < this.#tracking.replayOffset;
  }

  /** A running job is canceled once it would be retried (rule 7). */
  #replace(offset: number): void {
    const job = this.#places.active.get(offset);
    const entry = this.backoffs.get(offset);
    if (this.#isLevel11()) {
      if (job !== undefined) job.isReplaced = this.isDirty = true;
      if (entry?.scope === PostponeScope.queue) this.#postponement.extendTo(entry.dueAt);
    }
    this.cancel(offset);
  }

  /** Caches the records of a page that was read for the job at its first offset. */
  reread(page: KeyPage): void {
    const places = this.#places;
    const { rules, laneCount } = places.lanes;
    const takesTurns = rules.isFair || rules.isOrdered || rules.concurrencyPerKey > 0;
    // Compaction has removed the job, or it was aborted and the group has stopped reading those.
    if (page.offset > page.from && places.isQueued(page.from)) this.#remove(page.from, 0);
    this.cache.fill(page, (offset) => places.isQueued(offset), takesTurns ? laneCount : 0);
  }

  trim(logStart: number): void {
    if (this.#endings.dropped.trim(logStart)) this.isDirty = true;
    const { decidedTo } = this;
    const isUnread = decidedTo < logStart && countUsed(this.gaps(), decidedTo, logStart) > 0;
    if (isUnread || this.#skipped.firstOffset < logStart) this.#forgetOutcomes();
    this.#skipped.forgetBelow(logStart);
    this.#removeBelow(logStart, true);
    if (this.scanOffset >= logStart) return;
    this.deletedCount += countUsed(this.gaps(), this.scanOffset, logStart);
    this.scanOffset = logStart;
    this.isDirty = true;
  }

  /** Jobs have gone whose IDs are unknown, so any outcome may be that of an earlier job (rule 10). */
  #forgetOutcomes(): void {
    this.outcomes.shrink(0);
    this.isDirty = true;
  }

  /** It takes only indexed jobs, so that each ID gets its outcome. */
  clear(end: number, _rules: unknown, _now: number, countMax: number): Cleared {
    const { waiting, unfinishedCount } = this.#places;
    const { readOffset } = this;
    let to = waiting.next(0);
    for (let room = countMax; room > 0 && to < readOffset; room -= 1) to = waiting.next(to + 1);
    to = Math.min(to, readOffset);
    this.#removeBelow(to, false);
    return { count: unfinishedCount - this.#places.unfinishedCount, isDone: to >= end };
  }

  #removeBelow(end: number, isDeleted: boolean): void {
    const places = this.#places;
    places.finishBackoffsBelow(end, ({ offset, count }) => this.#remove(offset, count, isDeleted));
    for (let at = places.waiting.next(0); at < end; at = places.waiting.next(at))
      this.#remove(at, 0, isDeleted);
    for (const { offset, attempt } of this.isolatedCount > 0 ? places.active.values() : [])
      if (offset < end && attempt.kind === "available")
        this.#remove(offset, attempt.count, isDeleted);
  }

  /** Finishes a job that is cleared, or whose record the log has deleted. The ID of a job without a row is not known. */
  #remove(offset: number, attemptCount: number, isDeleted = true): void {
    const { table } = this.#places;
    const row = table.find(offset);
    if (row !== none) this.#addRemoved(offset, table.optionsAt(row), attemptCount);
    this.#delete(offset, isDeleted);
  }

  readonly #addRemoved = (offset: number, id: IdDigest, attemptCount: number): void => {
    this.#endings.add(offset, id, JobState.removed, attemptCount);
    this.isDirty = true;
  };

  #delete(offset: number, isCounted: boolean): void {
    this.#finish(offset);
    if (isCounted) this.deletedCount += 1;
  }

  /** How many more jobs may be acquired, whatever their keys. */
  lockRoom(rules: TrackedRules, now: number): number {
    const room = Math.min(
      rules.locksMax - this.inFlightCount - this.archivingCount,
      (rules.concurrency || Infinity) - this.inFlightCount,
      this.#rate.room(rules, now),
    );
    return this.#isPostponed ? 0 : Math.max(0, room);
  }

  get #isPostponed(): boolean {
    return this.#places.isQueuePostponed || this.#postponement.isActive;
  }

  hasNext(rules: DeliveryRules): boolean {
    return !this.#isPostponed && this.nextOffset(rules) < Infinity;
  }

  /** The offset of the job that starts next, or Infinity. */
  nextOffset(rules: DeliveryRules): number {
    const row = this.isFull(rules) ? this.#places.lanes.firstDue : this.#places.lanes.first;
    return row === none ? Infinity : this.#places.table.offsetAt(row);
  }

  /**
   * Locks the next jobs as far as their records are cached, and returns them by offset. Only the delivery's
   * first record may exceed `bytesMax`. Once this state is stored, the caller must `send` or `unlock` them.
   */
  acquire(delivery: Delivery, bytesMax: number, rules: TrackedRules, now: number): LockedJob[] {
    const { holder, confirmsStarts } = delivery;
    const event = { kind: "acquire", holder, confirmsStarts, isInDoubt: true } as const;
    const { table } = this.#places;
    const locked: LockedJob[] = [];
    const countMax = this.lockRoom(rules, now);
    for (let room = bytesMax; delivery.room > 0 && locked.length < countMax;) {
      const offset = this.nextOffset(rules);
      const record = this.cache.get(offset);
      if (record === undefined) break;
      const row = table.find(offset);
      const options = table.optionsAt(row);
      const own = rulesOf(options, rules);
      const entry = table.phaseAt(row) === Phase.due ? this.backoffs.get(offset) : undefined;
      const attempt = entry
        ? transition(attemptOf(entry), { kind: "retry" }, own, now)
        : (this.#places.active.get(offset)?.attempt ?? undelivered);
      assert(attempt.kind === "available", "a job in a lane is available");
      const isAlone = record.isWhole || halvingsOf(attempt, own) > 0;
      room -= record.header.length + record.bytes.length;
      if (delivery.count > 0 && (isAlone || room < 0)) break;
      assert(table.isFirstOfId(row), "only the first job of an ID starts");
      const lock = transition(attempt, event, own, now);
      const job = { offset, options, attempt: lock, failure: entry?.failure ?? "", progress: null };
      this.cache.delete(offset);
      this.#places.move(offset, { kind: "active", job });
      locked.push({ job, record, lock });
      delivery.room = isAlone ? 0 : delivery.room - 1;
      delivery.count += 1;
    }
    this.#rate.onLocked(locked.length);
    this.isDirty ||= locked.length > 0;
    return locked.sort((a, b) => a.job.offset - b.job.offset);
  }

  /** Returns false if a lock has ended. After a pause of this node, a worker could also have too little of it left. */
  send(locked: readonly LockedJob[], rules: DeliveryRules, now: number): boolean {
    if (locked.some(({ job, lock }) => job.attempt !== lock || lock.until - now < rules.lockMs / 4))
      return false;
    for (const { job, lock } of locked)
      job.attempt = transition(lock, { kind: "send" }, rules, now);
    this.#rate.onSent(locked.length, now);
    return true;
  }

  /** Takes back the locks of jobs that were acquired and not sent, unless they have ended. */
  unlock(locked: readonly LockedJob[], rules: DeliveryRules, now: number): void {
    this.#rate.onUnlocked(locked.length);
    for (const { job, record, lock } of locked) {
      if (job.attempt !== lock) continue;
      this.#apply(job, { kind: "put-back" }, rules, now);
      this.cache.add(record);
    }
  }

  acknowledge(
    holder: string,
    acknowledgments: readonly Acknowledgment[],
    rules: DeliveryRules,
    now: number,
    isRepeatable = false,
  ): number {
    const held: [ActiveJob, number, Acknowledgment][] = [];
    const repeatedAccepts: number[] = [];
    let count = 0;
    for (const acknowledgment of acknowledgments) {
      const { firstOffset, lastOffset, acknowledgeTypes: types } = acknowledgment;
      count += lastOffset + 1 - firstOffset;
      if (lastOffset >= this.scanOffset && !isRepeatable) return ErrorCode.INVALID_REQUEST;
      if (lastOffset >= this.scanOffset || count > shareLocksMax)
        return ErrorCode.INVALID_RECORD_STATE;
      for (let offset = firstOffset; offset <= lastOffset; offset += 1) {
        const type = elementAt(types, types.length === 1 ? 0 : offset - firstOffset);
        const job = this.#places.active.get(offset);
        if (job !== undefined && isHeldBy(job.attempt, holder))
          held.push([job, type, acknowledgment]);
        else if (!isRepeatable || type === AcknowledgeType.renew || this.isUnfinished(offset))
          return ErrorCode.INVALID_RECORD_STATE;
        else if (type === AcknowledgeType.accept) repeatedAccepts.push(offset);
      }
    }
    const outcomes = repeatedAccepts.length > 0 ? this.outcomes.ofOffsets(repeatedAccepts) : null;
    if (repeatedAccepts.some((offset) => outcomes?.get(offset)?.state !== JobState.done))
      return ErrorCode.INVALID_RECORD_STATE;
    for (const [job, type, acknowledgment] of held) {
      const { progress = null, result = null } = acknowledgment;
      if (progress !== null && !this.isMemoryShort) this.#places.setProgress(job, progress);
      this.#apply(job, this.eventOf(type, acknowledgment), rules, now, result);
    }
    return ErrorCode.NONE;
  }

  isUnfinished(offset: number): boolean {
    return this.#places.waiting.has(offset) || this.#places.table.find(offset) !== none;
  }

  protected endLocks(
    isEnded: (lock: Acquired) => boolean,
    rules: DeliveryRules,
    now: number,
  ): number {
    let deadline = Infinity;
    for (const job of [...this.#places.active.values()]) {
      if (job.attempt.kind !== "acquired") continue;
      if (isEnded(job.attempt)) this.#apply(job, { kind: "abandon" }, rules, now);
      else deadline = Math.min(deadline, job.attempt.until);
    }
    return deadline;
  }

  /** A job leaves its page without being locked only as a suspect, or to be dismissed. */
  protected endBackoff(entry: Backoff, event: Event, rules: DeliveryRules, now: number): void {
    const { offset, failure = "" } = entry;
    const attempt = transition(attemptOf(entry), event, rules, now);
    const job = { offset, options: unpackOptions(entry.key), attempt, failure, progress: null };
    this.#places.move(offset, { kind: "active", job });
  }

  archiving(countMax: number): ArchivingRecord[] {
    const records = [];
    for (const { offset, attempt } of this.#places.active.values())
      if (attempt.kind === "archiving") records.push({ ...attempt, offset });
    return records.sort((a, b) => a.offset - b.offset).slice(0, countMax);
  }

  archive(offset: number, rules: DeliveryRules, now: number): void {
    this.#apply(this.#activeAt(offset), { kind: "archive" }, rules, now);
  }

  protected dismiss(offset: number, event: Event, rules: DeliveryRules, now: number): void {
    this.#apply(this.#activeAt(offset), event, rules, now);
  }

  #activeAt(offset: number): ActiveJob {
    const job = this.#places.active.get(offset);
    assert(job !== undefined, "the job is active");
    return job;
  }

  /** Even a renewal is stored, because only a committed save proves that no other leader has the lock. */
  #apply(
    job: ActiveJob,
    event: Event,
    rules: DeliveryRules,
    now: number,
    result: Uint8Array | null = null,
  ): void {
    const { offset, options, attempt } = job;
    let next = transition(attempt, event, rulesOf(options, rules), now);
    this.isDirty = true;
    if (next.kind === "acquired") {
      job.attempt = next;
      this.lockDeadline = Math.min(this.lockDeadline, next.until);
      return;
    }
    const failure = "failure" in event ? event.failure : "";
    this.errors.onEvent(offset, offset + 1, event, false);
    if (next.kind === "finished")
      this.#endings.add(offset, options, JobState.done, attempt.count, result);
    else if (next.kind === "archiving" || (next.kind === "dead" && attempt.kind !== "archiving")) {
      const abandoned = rules.repeatsAfterCrash === false ? notRepeatedError : abandonedError;
      const error = event.kind === "abandon" ? abandoned : failure;
      this.#endings.add(offset, options, JobState.dead, attempt.count, error);
    } else if (job.isReplaced && (next.kind === "backoff" || next.kind === "available")) {
      if ("scope" in next && next.scope === PostponeScope.queue)
        this.#postponement.extendTo(next.dueAt);
      this.#endings.add(offset, options, JobState.canceled, next.count);
      next = finished;
    }
    if (next.kind === "dead") this.#deadCount += 1;
    const kept = event.kind === "put-back" ? job.failure : failure;
    this.#place({ offset, options, attempt: next, failure: kept, progress: null }, rules, now);
    job.attempt = finished;
  }

  /** Moves a job to the place for its attempt. */
  #place(job: ActiveJob, rules: DeliveryRules, now: number): void {
    const { offset, options, attempt, failure } = job;
    if (attempt.kind === "finished" || attempt.kind === "dead") return this.#finish(offset);
    if (attempt.kind === "backoff") return this.#backOff(offset, options, attempt, rules);
    if (attempt.kind === "available" && !attempt.isIsolated) {
      const { count, wasAbandoned } = attempt;
      const due = { kind: "backoff", count, wasAbandoned, dueAt: now, failure } as const;
      return this.#backOff(offset, options, due, rules);
    }
    this.#places.move(offset, { kind: "active", job });
  }

  #backOff(offset: number, options: JobOptions, attempt: InBackoff, rules: DeliveryRules): void {
    const entry = backoffOf(offset, attempt, packOptions(options), rulesOf(options, rules));
    this.#places.move(offset, { kind: "backoff", entry });
  }

  #finish(offset: number): void {
    this.#places.move(offset, finishedPlace);
    this.cache.delete(offset);
    this.isDirty = true;
  }

  cancel(offset: number): boolean {
    const { table } = this.#places;
    const row = table.find(offset);
    if (row === none ? !this.#places.waiting.has(offset) : table.phaseAt(row) >= Phase.running)
      return false;
    const count =
      this.backoffs.get(offset)?.count ?? this.#places.active.get(offset)?.attempt.count ?? 0;
    this.#endings.add(offset, row === none ? noId : table.optionsAt(row), JobState.canceled, count);
    this.#delete(offset, false);
    return true;
  }

  markCanceled(id: Uint8Array): void {
    this.#endings.add(none, this.#hash.digestOf(id), JobState.canceled, 0);
    this.isDirty = true;
  }

  digestOf(id: Uint8Array): IdDigest {
    return this.#hash.digestOf(id);
  }

  offsetsOf(id: Uint8Array, countMax = Infinity): number[] {
    const { table } = this.#places;
    return table.allOf(this.#hash.digestOf(id), countMax).map((row) => table.offsetAt(row));
  }

  lookUp(ids: readonly Uint8Array[], rules: DeliveryRules): (JobView | undefined)[] {
    const unfinished = ids.map((id) =>
      this.offsetsOf(id, 2)
        .map((offset) => this.describe(offset, null, rules))
        .find((job) => job?.state !== JobState.dead),
    );
    const digests = ids.map((id) => this.#hash.digestOf(id));
    const outcomes = this.outcomes.ofIds(digests.filter((_, i) => unfinished[i] === undefined));
    return digests.map(({ id }, i) => unfinished[i] ?? outcomes.get(id));
  }

  override describe(offset: number, digest: number | null, rules: DeliveryRules) {
    const { table } = this.#places;
    const row = table.find(offset);
    const options = row === none ? null : table.optionsAt(row);
    const view = super.describe(offset, digest, options ? rulesOf(options, rules) : rules);
    const job = this.#places.active.get(offset);
    if (view === undefined || options === null) return view;
    const error = view.error || (job?.failure ?? "");
    const behind = this.#places.lanes.countBehind(row);
    return { ...view, error, behind, priority: options.priority, progress: job?.progress ?? null };
  }

  protected attemptAt(offset: number): Attempt {
    const isWaiting = offset >= this.scanOffset || this.#places.waiting.has(offset);
    return this.#places.active.get(offset)?.attempt ?? (isWaiting ? undelivered : finished);
  }

  /** A job that another selector has failed keeps its error here, until it fails again. */
  protected override needsError(offset: number): boolean {
    return this.isUnfinished(offset) && !this.backoffs.get(offset)?.failure;
  }

  protected activeOffsets(): Iterable<number> {
    return this.#places.active.keys();
  }

  protected override mayHaveKey(offset: number, digest: number): boolean {
    const row = this.#places.table.find(offset);
    return row === none || this.#places.table.keyAt(row) === digest;
  }

  nextWaiting(from: number, digest: number | null): number {
    let at = this.#places.waiting.next(from);
    for (let i = 0; i < searchMax && at < Infinity; i += 1) {
      if (digest === null || this.mayHaveKey(at, digest)) break;
      at = this.#places.waiting.next(at + 1);
    }
    return Math.min(at, Math.max(from, this.scanOffset));
  }
}
