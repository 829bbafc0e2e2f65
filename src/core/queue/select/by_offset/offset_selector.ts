// Delivers the lowest available offsets first, as Kafka's share groups do (KIP-932). It keeps ranges of
// offsets that are in the same state. A save has its locks only if the queue repeats no job (ADR 445).
//
// A record in backoff is in `backoffs`, and the ranges treat it as finished. Once it is due, it returns to
// the ranges as they have room. So their number does not grow with the records in backoff (ADR 235).
//
// Invariants: the ranges cover all offsets from their first without overlap; adjacent ranges differ; the
// first is not finished; the last has never been delivered. Finished ranges merge, so there are about two
// ranges per unfinished record at most, however far a slow record falls behind.

import { countLeading, elementAt } from "../../../../base/arrays.ts";
import { assert } from "../../../../base/assert.ts";
import { ErrorCode } from "../../../../base/error_code.ts";
import {
  AcknowledgeType,
  type DeliveryState,
  RecordState,
  type StoredLock,
} from "../../../../contracts/log/share.ts";
import { shareLocksMax } from "../../../../limits/limits.ts";
import {
  type Acquired,
  type Attempt,
  type Available,
  backoffMsOf,
  type DeliveryRules,
  type Event,
  finished,
  halvingsOf,
  type InBackoff,
  isHeldBy,
  loadAttempt,
  storedStateOf,
  transition,
  undelivered,
} from "../../attempt.ts";
import { type Backoff, noKey } from "../../store/backoff_page.ts";
import { Backoffs } from "../../store/backoffs.ts";
import { DeadRanges } from "../dead_ranges.ts";
import {
  type Acknowledgment,
  type AcquiredRange,
  addAcquired,
  type ArchivingRecord,
  attemptOf,
  type Cleared,
  type Delivery,
  Selector,
  storesLocks,
} from "../selector.ts";
import { countUsed } from "../../../../contracts/operations/offset_gaps.ts";

/** Offsets [from, to). */
interface Range {
  readonly from: number;
  readonly to: number;
  readonly attempt: Attempt;
}

/** What one fetch has acquired, and may send only after a save. */
interface UnsentRanges {
  readonly ranges: readonly AcquiredRange[];
  readonly holder: string;
  readonly until: number;
}

/** Records that are due return to the ranges in portions of this size. Each can add two runs to a save. */
const readyRetriesMax = 500;

export class OffsetSelector extends Selector {
  readonly kind = "by-offset";
  readonly #dead: DeadRanges;
  /** The records in the ranges that have been delivered and are not finished. */
  #unfinishedCount = 0;
  readonly #ranges: Range[];

  constructor(stored: DeliveryState, rules: DeliveryRules, now: number, backoffs = new Backoffs()) {
    super(stored, backoffs);
    const { startOffset, runs, deadCount, locks = [] } = stored;
    this.#ranges = [{ from: startOffset, to: Infinity, attempt: undelivered }];
    let at = startOffset;
    for (const { length, state, count } of runs) {
      // A state without pages has no due times, so its backoffs start again.
      const isWaiting = !stored.backoffs && state === RecordState.available && count > 0;
      const dueAt = isWaiting ? now + backoffMsOf(count, rules) : now;
      if (dueAt > now)
        this.#wait(at, at + length, { kind: "backoff", count, wasAbandoned: false, dueAt }, rules);
      else this.#set(at, at + length, loadAttempt(state, count));
      at += length;
    }
    this.#dead = new DeadRanges(deadCount, at);
    // A lock that was handed over lasts for a whole lock duration, and may have been provisional.
    for (const { from, to, holder } of locks)
      this.#apply(
        from,
        to,
        { kind: "acquire", holder, confirmsStarts: false, isInDoubt: true, isLoaded: true },
        rules,
        now,
      );
  }

  get startOffset(): number {
    return Math.min(elementAt(this.#ranges, 0).from, this.backoffs.firstOffset);
  }

  get rangeCount(): number {
    return this.#ranges.length;
  }

  get canSwitch(): boolean {
    return this.inFlightCount + this.archivingCount === 0;
  }

  get #lockCount(): number {
    return this.#unfinishedCount + this.backoffs.excess(this.isMemoryShort);
  }

  isFull({ locksMax }: DeliveryRules): boolean {
    return this.backoffs.excess(this.isMemoryShort) > 0 && this.#lockCount >= locksMax;
  }

  /** A delivery in progress is left out, so that a failover does not count against its records. */
  toStored(): DeliveryState {
    const runs: { length: number; state: number; count: number }[] = [];
    let at = this.startOffset;
    const extendTo = (to: number, state: number, count: number): void => {
      const last = runs.at(-1);
      if (last?.state === state && last.count === count) last.length += to - at;
      else if (to > at) runs.push({ length: to - at, state, count });
      at = to;
    };
    for (const { from, to, attempt } of this.#ranges) {
      if (attempt.kind === "finished") continue;
      if (at < from) extendTo(from, RecordState.finished, 0);
      if (attempt.kind === "acquired") extendTo(to, RecordState.available, attempt.count - 1);
      else extendTo(to, storedStateOf(attempt), attempt.count);
    }
    const counts = { deadCount: this.#dead.count, deletedCount: this.deletedCount };
    return { startOffset: this.startOffset, runs: runs.slice(0, -1), ...counts };
  }

  locksOf(isKept: (holder: string) => boolean): StoredLock[] {
    return this.#ranges.flatMap(({ from, to, attempt }) =>
      attempt.kind === "acquired" && isKept(attempt.holder)
        ? { from, to, holder: attempt.holder }
        : [],
    );
  }

  /** The lowest offset that can be acquired once the log has it. Infinite if there is none. */
  nextOffset(rules: DeliveryRules, now: number): number {
    this.#takeRetries(rules, now);
    const hasLocks = this.#lockCount < rules.locksMax;
    return this.#ranges.find(({ attempt }) => isReady(attempt, hasLocks))?.from ?? Infinity;
  }

  /** How many offsets below `end` can be acquired, up to `wanted`. Some may have no record. */
  countReady(end: number, wanted: number, rules: DeliveryRules, now: number): number {
    this.#takeRetries(rules, now);
    const hasLocks = this.#lockCount < rules.locksMax;
    let count = 0;
    for (const { from, to, attempt } of this.#ranges) {
      if (count >= wanted || from >= end) break;
      if (isReady(attempt, hasLocks)) count += Math.min(to, end) - from;
    }
    return Math.min(count, wanted);
  }

  #takeRetries(rules: DeliveryRules, now: number): void {
    const readyCount = this.#unfinishedCount - this.inFlightCount - this.archivingCount;
    if (2 * readyCount > readyRetriesMax) return;
    // A job that was postponed at its first delivery is in neither count, but it takes ranges too.
    const isCrowded = this.#ranges.length > 2 * this.#unfinishedCount + readyRetriesMax;
    if (isCrowded && this.#lockCount < rules.locksMax) return;
    const room = Math.min(readyRetriesMax - readyCount, rules.locksMax - this.#unfinishedCount);
    for (const entry of this.backoffs.takeDue(room))
      this.#resume(entry, { kind: "retry" }, rules, now);
  }

  /** Needs no save, because the stored page also says that the record is due. */
  protected endBackoff(entry: Backoff, event: Event, rules: DeliveryRules, now: number): void {
    this.backoffs.takeAt(entry.offset);
    this.#resume(entry, event, rules, now);
  }

  /** For an entry that was taken from the backoffs. */
  #resume(entry: Backoff, event: Event, rules: DeliveryRules, now: number): void {
    const { offset } = entry;
    const { from } = elementAt(this.#ranges, 0);
    if (offset < from) this.#ranges.unshift({ from: offset, to: from, attempt: finished });
    const { attempt } = elementAt(this.#ranges, this.#indexOf(offset));
    assert(attempt.kind === "finished", "the ranges have a record in backoff as finished");
    this.errors.set(offset, entry.failure);
    this.#set(offset, offset + 1, transition(attemptOf(entry), event, rules, now));
    // The stored page would go on counting a job that was only postponed as one that has failed.
    this.isDirty ||= entry.count === 0;
  }

  /**
   * Acquires what is available of the batch [from, to), and adds it to `acquired`. Returns false if the
   * delivery can take nothing more from this partition. If the read began inside the batch, `base` is
   * its first offset.
   */
  acquire(
    from: number,
    to: number,
    delivery: Delivery,
    rules: DeliveryRules,
    now: number,
    acquired: AcquiredRange[],
    base = from,
  ): boolean {
    const { holder, confirmsStarts } = delivery;
    const isInDoubt = storesLocks(this.kind, rules);
    const event = { kind: "acquire", holder, confirmsStarts, isInDoubt } as const;
    for (const range of this.#overlapping(from, to)) {
      const { attempt } = range;
      if (attempt.kind !== "available") continue;
      const first = Math.max(from, range.from);
      const available = Math.min(to, range.to) - first;
      const allowance = this.#allowance(attempt, range.to - range.from, to - base, delivery, rules);
      const length = Math.min(available, allowance);
      if (length <= 0) return false;
      const lock = transition(attempt, event, rules, now);
      this.#set(first, first + length, lock);
      this.isDirty ||= isInDoubt;
      addAcquired(acquired, first, first + length, lock);
      delivery.room -= length;
      delivery.count += length;
      if (length < available) return false;
    }
    return delivery.room > 0;
  }

  /**
   * For locks that had to be stored first. Returns false if one has ended. After a pause of this node, a
   * worker could also have too little of it left.
   */
  send(locks: UnsentRanges, rules: DeliveryRules, now: number): boolean {
    const ranges = this.#rangesOf(locks);
    const count = ranges.reduce((sum, { from, to }) => sum + to - from, 0);
    const lockedCount = locks.ranges.reduce((sum, r) => sum + r.lastOffset + 1 - r.firstOffset, 0);
    if (count < lockedCount || locks.until - now < rules.lockMs / 4) return false;
    for (const { from, to } of ranges) this.#apply(from, to, { kind: "send" }, rules, now);
    return true;
  }

  /** Takes back the locks of records that were not sent, unless they have ended. */
  unlock(locks: UnsentRanges, rules: DeliveryRules, now: number): void {
    for (const { from, to } of this.#rangesOf(locks))
      this.#apply(from, to, { kind: "put-back" }, rules, now);
  }

  /** The offsets that still have these locks. */
  #rangesOf({ ranges, holder, until }: UnsentRanges): Pick<Range, "from" | "to">[] {
    const isOwn = ({ attempt: each }: Range): boolean =>
      each.kind === "acquired" && each.isUnsent && each.holder === holder && each.until === until;
    return ranges.flatMap(({ firstOffset, lastOffset }) =>
      this.#overlapping(firstOffset, lastOffset + 1)
        .filter(isOwn)
        .map(({ from, to }) => ({
          from: Math.max(from, firstOffset),
          to: Math.min(to, lastOffset + 1),
        })),
    );
  }

  /**
   * How many of a range's `length` records the delivery may take. Like Kafka, it halves the whole batch of
   * `batchLength` offsets, however much of it remains.
   */
  #allowance(
    attempt: Available,
    length: number,
    batchLength: number,
    delivery: Delivery,
    rules: DeliveryRules,
  ): number {
    const halvings = halvingsOf(attempt, rules);
    if (halvings > 0) {
      if (delivery.count > 0 && (halvings === Infinity || !delivery.isThrottled)) return 0;
      const halved = Math.floor(Math.max(batchLength, length) / 2 ** halvings);
      const countMax = Math.max(1, Math.min(halved, length));
      if (!delivery.isThrottled) delivery.room = Math.min(delivery.room, countMax);
      delivery.isThrottled = delivery.isExact = true;
    }
    const room = delivery.isExact ? delivery.room : Infinity;
    if (attempt.count > 0) return room;
    if (this.#lockCount >= rules.locksMax) return 0;
    const locksMax = delivery.isExact ? rules.locksMax : shareLocksMax;
    return Math.min(room, locksMax - this.#lockCount);
  }

  /** Finishes the available offsets in [from, to), which have no record to deliver. Counts those in no gap. */
  skip(from: number, to: number): number {
    let count = 0;
    for (const range of this.#overlapping(from, to)) {
      if (range.attempt.kind !== "available") continue;
      const first = Math.max(from, range.from);
      const end = Math.min(to, range.to);
      this.#set(first, end, finished);
      count += countUsed(this.gaps(), first, end);
      this.isDirty ||= first < end;
    }
    return count;
  }

  /** Like `skip`, for offsets that no batch covers. */
  skipMissing(from: number, to: number): void {
    if (this.isCompacted && from < to) this.deletedCount += this.skip(from, to);
  }

  trim(logStart: number): void {
    if (logStart <= this.startOffset) return;
    const { length } = this.backoffs.takeBelow(logStart);
    this.isDirty ||= length > 0;
    this.deletedCount += length + this.skip(0, logStart);
  }

  clear(end: number): Cleared {
    const { length } = this.backoffs.takeBelow(end);
    this.isDirty ||= length > 0;
    return { count: length + this.skip(0, end), isDone: true };
  }

  /** As in Kafka, offsets below the start offset are ignored. */
  acknowledge(
    holder: string,
    acknowledgments: readonly Acknowledgment[],
    rules: DeliveryRules,
    now: number,
    isRepeatable = false,
  ): number {
    const isAllowed = ({ attempt }: Range): boolean =>
      isHeldBy(attempt, holder) || (isRepeatable && attempt.kind === "finished");
    for (const { firstOffset, lastOffset, acknowledgeTypes } of acknowledgments) {
      if (this.backoffs.hasAny(firstOffset, lastOffset + 1)) return ErrorCode.INVALID_RECORD_STATE;
      const ranges = this.#overlapping(firstOffset, lastOffset + 1);
      const isRenewal = isRepeatable && acknowledgeTypes.includes(AcknowledgeType.renew);
      if (isRenewal && !this.#isHeld(holder, firstOffset, lastOffset + 1))
        return ErrorCode.INVALID_RECORD_STATE;
      if (ranges.at(-1)?.to === Infinity && this.#ranges.length > 1 && !isRepeatable)
        return ErrorCode.INVALID_REQUEST;
      if (!ranges.every(isAllowed)) return ErrorCode.INVALID_RECORD_STATE;
      if (!acknowledgeTypes.includes(AcknowledgeType.accept)) continue;
      for (const { from, to } of this.#dead.within(firstOffset, lastOffset + 1))
        if (!this.#isHeld(holder, from, to)) return ErrorCode.INVALID_RECORD_STATE;
    }
    for (const acknowledgment of acknowledgments) {
      const { firstOffset, lastOffset, acknowledgeTypes: types } = acknowledgment;
      for (let first = 0, next = 1; first < types.length; first = next, next += 1) {
        while (types[next] === types[first]) next += 1;
        const to = next === types.length ? lastOffset + 1 : firstOffset + next;
        const type = elementAt(types, first);
        const before = this.inFlightCount;
        this.#apply(firstOffset + first, to, this.eventOf(type, acknowledgment), rules, now);
        if (type === AcknowledgeType.gap && this.isCompacted)
          this.deletedCount += before - this.inFlightCount;
      }
    }
    return ErrorCode.NONE;
  }

  #isHeld(holder: string, from: number, to: number): boolean {
    if (from < elementAt(this.#ranges, 0).from) return false;
    return this.#overlapping(from, to).every(({ attempt }) => isHeldBy(attempt, holder));
  }

  protected endLocks(
    isEnded: (lock: Acquired) => boolean,
    rules: DeliveryRules,
    now: number,
  ): number {
    let deadline = Infinity;
    for (const { from, to, attempt } of [...this.#ranges]) {
      if (attempt.kind !== "acquired") continue;
      if (isEnded(attempt)) this.#apply(from, to, { kind: "abandon" }, rules, now);
      else deadline = Math.min(deadline, attempt.until);
    }
    return deadline;
  }

  archiving(countMax: number): ArchivingRecord[] {
    const records = [];
    for (const { from, to, attempt } of this.#ranges) {
      if (attempt.kind !== "archiving") continue;
      const { count, isRejected, failure } = attempt;
      for (let offset = from; offset < to && records.length < countMax; offset += 1)
        records.push({ offset, count, isRejected, failure });
    }
    return records;
  }

  archive(offset: number, rules: DeliveryRules, now: number): void {
    const before = this.archivingCount;
    this.#apply(offset, offset + 1, { kind: "archive" }, rules, now);
    assert(this.archivingCount === before - 1, "the record was archiving");
  }

  protected dismiss(offset: number, event: Event, rules: DeliveryRules, now: number): void {
    this.#apply(offset, offset + 1, event, rules, now);
  }

  protected attemptAt(offset: number): Attempt {
    return this.#overlapping(offset, offset + 1)[0]?.attempt ?? finished;
  }

  protected *activeOffsets(): Iterable<number> {
    for (const { from, to, attempt } of this.#ranges)
      for (let offset = from; attempt.count > 0 && offset < to; offset += 1) yield offset;
  }

  nextWaiting(from: number): number {
    const isWaiting = ({ to, attempt }: Range) =>
      to > from && attempt.kind === "available" && attempt.count === 0;
    return Math.max(from, this.#ranges.find(isWaiting)?.from ?? from);
  }

  /** Applies the event to the unfinished records in [from, to). */
  #apply(from: number, to: number, event: Event, rules: DeliveryRules, now: number): void {
    for (const range of this.#overlapping(from, to)) {
      if (range.attempt.kind === "finished") continue;
      const first = Math.max(from, range.from);
      const end = Math.min(to, range.to);
      const next = transition(range.attempt, event, rules, now);
      // Apart from `locksOf`, a lock is stored as the state before it.
      const isPutBack = next.kind === "available" && event.kind === "put-back";
      const isAsStored = next.kind === "acquired" || (isPutBack && !storesLocks(this.kind, rules));
      this.isDirty ||= !isAsStored;
      this.errors.onEvent(first, end, event, next.kind === "available");
      if (next.kind === "dead") this.#dead.add(first, end);
      if (next.kind === "backoff") this.#wait(first, end, next, rules);
      else this.#set(first, end, next.kind === "dead" ? finished : next);
    }
  }

  #wait(from: number, to: number, attempt: InBackoff, rules: DeliveryRules): void {
    this.#set(from, to, finished);
    for (let offset = from; offset < to; offset += 1)
      this.addBackoff(offset, attempt, noKey, rules);
  }

  /** [from, to) must be inside one range. */
  #set(from: number, to: number, attempt: Attempt): void {
    const ranges = this.#ranges;
    const index = this.#indexOf(from);
    const old = elementAt(ranges, index);
    assert(old.from <= from && from < to && to <= old.to, "a change is inside one range");
    this.#count(old.attempt, from - to);
    this.#count(attempt, to - from);
    const first = Math.max(0, index - 1);
    const after = ranges[index + 1];
    const pieces: Range[] = index > 0 ? [elementAt(ranges, first)] : [];
    extend(pieces, old.from, from, old.attempt);
    extend(pieces, from, to, attempt);
    extend(pieces, to, old.to, old.attempt);
    if (after !== undefined) extend(pieces, after.from, after.to, after.attempt);
    ranges.splice(first, index + 2 - first, ...pieces);
    if (elementAt(ranges, 0).attempt.kind === "finished") ranges.shift();
  }

  #count(attempt: Attempt, records: number): void {
    if (attempt.count > 0) this.#unfinishedCount += records;
    this.tally(attempt, records);
  }

  /** A copy, so the caller may change the ranges while it iterates. */
  #overlapping(from: number, to: number): Range[] {
    if (to <= Math.max(from, elementAt(this.#ranges, 0).from)) return [];
    return this.#ranges.slice(this.#indexOf(from), this.#indexOf(to - 1) + 1);
  }

  /** The range that contains the offset, or the first if the offset is below it. */
  #indexOf(offset: number): number {
    const ranges = this.#ranges;
    return countLeading(ranges.length - 1, (i) => elementAt(ranges, i).to <= offset);
  }
}

/** A retry counts as a lock already. */
function isReady({ kind, count }: Attempt, hasLocks: boolean): boolean {
  return kind === "available" && (hasLocks || count > 0);
}

/** Appends a range, or merges it into the last one. */
function extend(ranges: Range[], from: number, to: number, attempt: Attempt): void {
  if (from === to) return;
  const last = ranges.at(-1);
  if (last === undefined || !isSame(last.attempt, attempt)) ranges.push({ from, to, attempt });
  else ranges[ranges.length - 1] = { from: last.from, to, attempt };
}

function isSame(a: Attempt, b: Attempt): boolean {
  if (a === b) return true;
  if (a.count !== b.count) return false;
  if (a.kind === "archiving" && b.kind === "archiving")
    return a.isRejected === b.isRejected && a.failure === b.failure;
  if (a.kind === "available" && b.kind === "available")
    return a.wasAbandoned === b.wasAbandoned && a.isIsolated === b.isIsolated;
  if (a.kind !== "acquired" || b.kind !== "acquired") return false;
  return (
    a.holder === b.holder &&
    a.until === b.until &&
    a.wasAbandoned === b.wasAbandoned &&
    a.isIsolated === b.isIsolated &&
    a.isInDoubt === b.isInDoubt &&
    a.isUnsent === b.isUnsent &&
    a.isProvisional === b.isProvisional
  );
}
