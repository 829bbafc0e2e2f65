// The delivery state of one share group in one partition (KIP-932). It does no I/O, and time comes with
// each call.
//
//   available -> acquired              a fetch; raises the delivery count
//   acquired  -> finished              accept or gap
//   acquired  -> available             release, lock expiry or a closed session, below the limit
//   acquired  -> available             put back; takes the delivery back too
//   acquired  -> rejected | exhausted  reject, or one of the above at the limit
//   rejected | exhausted -> finished   the dead letter is committed; at once without a dead-letter topic
//   available -> finished              there is nothing to deliver: a marker, aborted, compacted, trimmed
//
// A provisional delivery does not count if its lock expires or its session closes (`Delivery`).
//
// A record in backoff is in `backoffs`, and the ranges treat it as finished. Once it is due, it returns to
// the ranges as they have room. So their number does not grow with the records in backoff (ADR 235).
//
// Invariants: the ranges cover all offsets from their first without overlap; adjacent ranges differ; the
// first is not finished; the last has never been delivered. Finished ranges merge, so there are about two
// ranges per unfinished record at most, however far a slow record falls behind.

import { elementAt } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { deadLetterMessageCharsMax, shareLocksMax } from "../../../limits/limits.ts";
import { abbreviate } from "../../../text/abbreviate.ts";
import {
  AcknowledgeType,
  type DeliveryState,
  isArchiving,
  putBackType,
  RecordState,
  type StoredLock,
  suspectDeliveries,
} from "../../../contracts/log/share.ts";
import { noKey } from "../store/backoff_page.ts";
import { backoffMsOf, Backoffs } from "../store/backoffs.ts";
import { DeadRanges } from "./dead_ranges.ts";

/** From the group's configs. */
export interface DeliveryRules {
  readonly lockMs: number;
  readonly deliveryLimit: number;
  /** New records are acquired only while fewer than this many are delivered, unfinished and not in backoff. */
  readonly locksMax: number;
  /** The delay before the second delivery. It doubles each time, up to `backoffMsMax`. */
  readonly backoffMs: number;
  readonly backoffMsMax: number;
  /** Empty if the group has none. */
  readonly deadLetterTopic: string;
}

interface Status {
  readonly state: number;
  /** Deliveries so far, including the current one. 0 once finished. */
  readonly count: number;
  /** The member that has acquired the records, otherwise empty. */
  readonly holder: string;
  /** When the lock ends, in monotonic ms. Infinite if there is none. */
  readonly until: number;
  /** The last delivery ended without an outcome, so the record may have crashed its holder. Not stored. */
  readonly wasAbandoned: boolean;
  /** The holder renews the records before it starts on them, and has not done so yet. Not stored. */
  readonly isProvisional: boolean;
  /** What the holder reported, while the records wait for their dead letters. Not stored. */
  readonly failure: string;
}

/** Offsets [from, to). */
interface Range {
  readonly from: number;
  readonly to: number;
  readonly status: Status;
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
}

/** What a holder has said about records that failed. */
interface Report {
  readonly failure: string;
  readonly delayMs: number | undefined;
}

export interface AcquiredRange {
  readonly firstOffset: number;
  lastOffset: number;
  readonly deliveryCount: number;
  readonly wasAbandoned: boolean;
  readonly isProvisional: boolean;
}

/** The records that one response acquires, over all of its partitions. */
export class Delivery {
  readonly holder: string;
  /** How many more records it may take. */
  room: number;
  /** If false, it may exceed `room` and the lock limit to finish a batch. */
  isExact: boolean;
  count = 0;
  /** It consists of records that have failed repeatedly. */
  isThrottled = false;
  readonly #confirmsStarts: boolean;

  constructor(holder: string, recordsMax: number, isExact: boolean, confirmsStarts = false) {
    this.holder = holder;
    this.room = recordsMax;
    this.isExact = isExact;
    this.#confirmsStarts = confirmsStarts;
  }

  /**
   * Whether delivery number `count` of an abandoned record counts only once the holder has renewed it.
   * Otherwise, crashes would use up the attempts of a record that never ran (ADR 176):
   *
   * 1. A worker fetches from two leaders, and the first returns a record that kills the process.
   * 2. The second leader has acquired another record meanwhile, and sees only a closed connection.
   */
  isProvisional(count: number): boolean {
    return this.#confirmsStarts && count >= suspectDeliveries;
  }
}

/** Records that are due return to the ranges in portions of this size. Each can add two runs to a save. */
const readyRetriesMax = 500;
const finished = unowned(RecordState.finished, 0);
const undelivered = unowned(RecordState.available, 0);

export class SharePartition {
  readonly isOrdered = false;
  /** The state has changed in a way that must be stored. The caller clears it. */
  isDirty = false;
  /** Records that are acquired. */
  inFlightCount = 0;
  /** Records that are rejected or exhausted. */
  archivingCount = 0;
  /** An upper bound on the length of their failures, in characters. */
  failureChars = 0;
  /** While the caller sets this, all records in backoff count as locks, and no failure is kept. */
  isMemoryShort = false;
  readonly backoffs: Backoffs;
  readonly #dead: DeadRanges;
  #deletedCount: number;
  /** No lock ends before this time. */
  #lockDeadline = Infinity;
  /** The records in the ranges that have been delivered and are not finished. */
  #unfinishedCount = 0;
  readonly #ranges: Range[];

  /** A stored lock lasts for a whole lock duration, because it may just have been renewed. */
  constructor(stored: DeliveryState, rules: DeliveryRules, now: number, backoffs = new Backoffs()) {
    const { startOffset, runs, deadCount, deletedCount, locks = [] } = stored;
    assert(startOffset >= 0, "the start offset is resolved");
    this.backoffs = backoffs;
    this.#deletedCount = deletedCount;
    this.#ranges = [{ from: startOffset, to: Infinity, status: undelivered }];
    let at = startOffset;
    for (const { length, state, count } of runs) {
      const range = { from: at, to: at + length, status: unowned(state, count) };
      // A state without pages has no due times, so its backoffs start again.
      const isWaiting = !stored.backoffs && state === RecordState.available && count > 0;
      this.#wait(range, isWaiting ? backoffMsOf(count, rules) : 0, now);
      at += length;
    }
    this.#dead = new DeadRanges(deadCount, at);
    for (const lock of locks)
      for (const { from, to, status } of this.#overlapping(lock.from, lock.to)) {
        const held = locked(lock.holder, status.count + 1, rules, now);
        this.#set(Math.max(from, lock.from), Math.min(to, lock.to), held);
      }
  }

  get startOffset(): number {
    return Math.min(elementAt(this.#ranges, 0).from, this.backoffs.firstOffset);
  }

  get rangeCount(): number {
    return this.#ranges.length;
  }

  get nextDeadline(): number {
    return Math.min(this.#lockDeadline, this.backoffs.nextDeadline);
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
    for (const { from, to, status } of this.#ranges) {
      if (status.state === RecordState.finished) continue;
      if (at < from) extendTo(from, RecordState.finished, 0);
      const isAcquired = status.state === RecordState.acquired;
      const state = isAcquired ? RecordState.available : status.state;
      extendTo(to, state, isAcquired ? status.count - 1 : status.count);
    }
    const counts = { deadCount: this.#dead.count, deletedCount: this.#deletedCount };
    return { startOffset: this.startOffset, runs: runs.slice(0, -1), ...counts };
  }

  locksOf(isKept: (holder: string) => boolean): StoredLock[] {
    return this.#ranges
      .filter(({ status }) => status.state === RecordState.acquired && isKept(status.holder))
      .map(({ from, to, status }) => ({ from, to, holder: status.holder }));
  }

  retryNow(now: number): number {
    const count = this.backoffs.endAll(now);
    this.isDirty ||= count > 0;
    return count;
  }

  /** The lowest offset that can be acquired once the log has it. Infinite if there is none. */
  nextOffset({ locksMax }: DeliveryRules): number {
    this.#takeRetries(locksMax);
    const hasLocks = this.#lockCount < locksMax;
    for (const { from, status } of this.#ranges)
      if (isReady(status) && (hasLocks || status.count > 0)) return from;
    return Infinity;
  }

  /** Needs no save, because the stored pages also say that these records are due. */
  #takeRetries(locksMax: number): void {
    const readyCount = this.#unfinishedCount - this.inFlightCount - this.archivingCount;
    if (2 * readyCount > readyRetriesMax) return;
    const room = Math.min(readyRetriesMax - readyCount, locksMax - this.#unfinishedCount);
    for (const { offset, count, wasAbandoned } of this.backoffs.takeDue(room)) {
      const { from } = elementAt(this.#ranges, 0);
      if (offset < from) this.#ranges.unshift({ from: offset, to: from, status: finished });
      this.#set(offset, offset + 1, { ...unowned(RecordState.available, count), wasAbandoned });
    }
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
    for (const range of this.#overlapping(from, to)) {
      if (!isReady(range.status)) continue;
      const first = Math.max(from, range.from);
      const available = Math.min(to, range.to) - first;
      const length = Math.min(available, this.#allowance(range, to - base, delivery, rules));
      if (length <= 0) return false;
      const count = range.status.count + 1;
      const { wasAbandoned } = range.status;
      const flags = { wasAbandoned, isProvisional: wasAbandoned && delivery.isProvisional(count) };
      this.#set(first, first + length, { ...locked(delivery.holder, count, rules, now), ...flags });
      delivery.room -= length;
      delivery.count += length;
      const last = acquired.at(-1);
      const isLikeLast = last?.deliveryCount === count && last.wasAbandoned === wasAbandoned;
      const lastOffset = first + length - 1;
      if (isLikeLast && last.lastOffset === first - 1) last.lastOffset = lastOffset;
      else acquired.push({ firstOffset: first, lastOffset, deliveryCount: count, ...flags });
      if (length < available) return false;
    }
    return delivery.room > 0;
  }

  /**
   * How many records of an available range the delivery may take. A record that crashes its consumer
   * fails everything that was delivered with it. So repeated failures are delivered in ever smaller
   * groups, and the last attempt alone. Like Kafka, it halves the whole batch of `batchLength` offsets,
   * however much of it remains.
   */
  #allowance(
    { from, to, status }: Range,
    batchLength: number,
    delivery: Delivery,
    rules: DeliveryRules,
  ): number {
    const halvings = status.count + 1 - Math.max(2, Math.ceil(rules.deliveryLimit / 2));
    if (halvings > 0) {
      const isLast = status.count + 1 >= rules.deliveryLimit;
      if (delivery.count > 0 && (isLast || !delivery.isThrottled)) return 0;
      const halved = Math.floor(Math.max(batchLength, to - from) / 2 ** halvings);
      const countMax = isLast ? 1 : Math.max(1, Math.min(halved, to - from));
      if (!delivery.isThrottled) delivery.room = Math.min(delivery.room, countMax);
      delivery.isThrottled = delivery.isExact = true;
    }
    const room = delivery.isExact ? delivery.room : Infinity;
    if (status.count > 0) return room;
    if (this.#lockCount >= rules.locksMax) return 0;
    const locksMax = delivery.isExact ? rules.locksMax : shareLocksMax;
    return Math.min(room, locksMax - this.#lockCount);
  }

  /** Finishes the available offsets in [from, to), which have no record to deliver. */
  skip(from: number, to: number): void {
    for (const range of this.#overlapping(from, to))
      if (range.status.state === RecordState.available)
        this.#change(Math.max(from, range.from), Math.min(to, range.to), finished);
  }

  /** Finishes and counts the available offsets that the log has deleted. */
  trim(logStart: number): void {
    const { length } = this.backoffs.takeBelow(logStart);
    this.#deletedCount += length;
    this.isDirty ||= length > 0;
    for (const { from, to, status } of this.#overlapping(0, logStart))
      if (status.state === RecordState.available)
        this.#deletedCount += Math.min(to, logStart) - from;
    this.skip(0, logStart);
  }

  /**
   * Applies all acknowledgments or none. They must be ascending, with valid types. Offsets below the
   * start offset are ignored. Returns NONE, INVALID_RECORD_STATE if the member does not hold a record, or
   * INVALID_REQUEST for an offset after all that were delivered. With `isRepeatable`, every finished
   * offset is ignored unless it is renewed, and the only error is INVALID_RECORD_STATE. The accept of a
   * record that may be dead is never ignored.
   */
  acknowledge(
    holder: string,
    acknowledgments: readonly Acknowledgment[],
    rules: DeliveryRules,
    now: number,
    isRepeatable = false,
  ): number {
    const isAllowed = ({ status }: Range): boolean =>
      status.holder === holder || (isRepeatable && status.state === RecordState.finished);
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
    for (const { firstOffset, lastOffset, acknowledgeTypes: types, ...rest } of acknowledgments) {
      const text = this.isMemoryShort ? "" : (rest.failure ?? "");
      const report = {
        failure: abbreviate(text, deadLetterMessageCharsMax),
        delayMs: rest.delayMs,
      };
      for (let first = 0, next = 1; first < types.length; first = next, next += 1) {
        while (types[next] === types[first]) next += 1;
        const to = next === types.length ? lastOffset + 1 : firstOffset + next;
        this.#apply(firstOffset + first, to, elementAt(types, first), rules, now, report);
      }
    }
    return ErrorCode.NONE;
  }

  #isHeld(holder: string, from: number, to: number): boolean {
    if (from < elementAt(this.#ranges, 0).from) return false;
    return this.#overlapping(from, to).every(({ status }) => status.holder === holder);
  }

  #apply(
    from: number,
    to: number,
    type: number,
    rules: DeliveryRules,
    now: number,
    report: Report,
  ): void {
    for (const range of this.#overlapping(from, to)) {
      const { state, holder, count, wasAbandoned } = range.status;
      if (state === RecordState.finished) continue;
      const part = { ...range, from: Math.max(from, range.from), to: Math.min(to, range.to) };
      if (type === AcknowledgeType.renew)
        this.#set(part.from, part.to, { ...locked(holder, count, rules, now), wasAbandoned });
      else if (type === putBackType)
        this.#set(part.from, part.to, {
          ...unowned(RecordState.available, count - 1),
          wasAbandoned,
        });
      else if (type === AcknowledgeType.release) this.#release(part, rules, now, report);
      else if (type === AcknowledgeType.reject)
        this.#giveUp(part, RecordState.rejected, rules, report.failure);
      else this.#change(part.from, part.to, finished);
    }
  }

  /** Releases everything that the members hold. */
  releaseAll(holders: ReadonlySet<string>, rules: DeliveryRules, now: number): void {
    for (const range of this.#ranges.filter(({ status }) => holders.has(status.holder)))
      this.#release(range, rules, now, null);
  }

  /** Ends the locks and backoffs that are due. Returns the number of records whose lock expired. */
  expire(rules: DeliveryRules, now: number): number {
    this.backoffs.advance(now);
    if (now < this.#lockDeadline) return 0;
    const before = this.inFlightCount;
    for (const range of this.#ranges.filter(({ status }) => status.until <= now))
      this.#release(range, rules, now, null);
    this.#lockDeadline = this.#ranges.reduce(
      (min, { status }) => Math.min(min, status.until),
      Infinity,
    );
    return before - this.inFlightCount;
  }

  /** The first records that wait for a dead letter, in offset order. */
  archiving(
    countMax: number,
  ): { offset: number; count: number; isRejected: boolean; failure: string }[] {
    const records = [];
    for (const { from, to, status } of this.#ranges.filter((each) => isArchiving(each.status))) {
      const isRejected = status.state === RecordState.rejected;
      for (let offset = from; offset < to && records.length < countMax; offset += 1)
        records.push({ offset, count: status.count, isRejected, failure: status.failure });
    }
    return records;
  }

  /** Finishes a record whose dead letter is committed. */
  archive(offset: number): void {
    const { from, status } = elementAt(this.#ranges, this.#indexOf(offset));
    assert(offset >= from && isArchiving(status), "the record is archiving");
    this.#finishDead(offset, offset + 1);
  }

  /** `report` is null if the holder has reported no outcome. */
  #release(range: Range, rules: DeliveryRules, now: number, report: Report | null): void {
    const count = range.status.count - Number(report === null && range.status.isProvisional);
    if (count >= rules.deliveryLimit)
      return this.#giveUp(range, RecordState.exhausted, rules, report?.failure ?? "");
    const status = { ...unowned(RecordState.available, count), wasAbandoned: report === null };
    this.isDirty = true;
    this.#wait({ ...range, status }, backoffMsOf(count, rules, report?.delayMs), now);
  }

  /** Gives the records their status after `delayMs`. */
  #wait({ from, to, status }: Range, delayMs: number, now: number): void {
    if (delayMs <= 0) return this.#set(from, to, status);
    const { count, wasAbandoned } = status;
    this.#set(from, to, finished);
    for (let offset = from; offset < to; offset += 1)
      this.backoffs.add({ offset, count, wasAbandoned, dueAt: now + delayMs, key: noKey });
  }

  #giveUp({ from, to, status }: Range, state: number, rules: DeliveryRules, failure: string): void {
    if (rules.deadLetterTopic !== "")
      return this.#change(from, to, { ...unowned(state, status.count), failure });
    this.#finishDead(from, to);
  }

  #finishDead(from: number, to: number): void {
    this.#dead.add(from, to);
    this.#change(from, to, finished);
  }

  #change(from: number, to: number, status: Status): void {
    this.isDirty = true;
    this.#set(from, to, status);
  }

  /** [from, to) must be inside one range. */
  #set(from: number, to: number, status: Status): void {
    const ranges = this.#ranges;
    const index = this.#indexOf(from);
    const old = elementAt(ranges, index);
    assert(old.from <= from && from < to && to <= old.to, "a change is inside one range");
    this.#count(old.status, from - to);
    this.#count(status, to - from);
    this.#lockDeadline = Math.min(this.#lockDeadline, status.until);
    const first = Math.max(0, index - 1);
    const after = ranges[index + 1];
    const pieces: Range[] = index > 0 ? [elementAt(ranges, first)] : [];
    extend(pieces, old.from, from, old.status);
    extend(pieces, from, to, status);
    extend(pieces, to, old.to, old.status);
    if (after !== undefined) extend(pieces, after.from, after.to, after.status);
    ranges.splice(first, index + 2 - first, ...pieces);
    if (elementAt(ranges, 0).status.state === RecordState.finished) ranges.shift();
  }

  #count(status: Status, records: number): void {
    if (status.count > 0) this.#unfinishedCount += records;
    this.failureChars += records * status.failure.length;
    if (status.state === RecordState.acquired) this.inFlightCount += records;
    else if (isArchiving(status)) this.archivingCount += records;
  }

  /** A copy, so the caller may change the ranges while it iterates. */
  #overlapping(from: number, to: number): Range[] {
    if (to <= Math.max(from, elementAt(this.#ranges, 0).from)) return [];
    return this.#ranges.slice(this.#indexOf(from), this.#indexOf(to - 1) + 1);
  }

  /** The range that contains the offset, or the first if the offset is below it. */
  #indexOf(offset: number): number {
    let [low, high] = [0, this.#ranges.length - 1];
    while (low < high) {
      const middle = (low + high) >> 1;
      if (elementAt(this.#ranges, middle).to <= offset) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}

function unowned(state: number, count: number): Status {
  return {
    state,
    count,
    holder: "",
    until: Infinity,
    wasAbandoned: false,
    isProvisional: false,
    failure: "",
  };
}

function locked(holder: string, count: number, { lockMs }: DeliveryRules, now: number): Status {
  return { ...unowned(RecordState.acquired, count), holder, until: now + lockMs };
}

function isReady({ state }: Status): boolean {
  return state === RecordState.available;
}

/** Appends a range, or merges it into the last one. */
function extend(ranges: Range[], from: number, to: number, status: Status): void {
  if (from === to) return;
  const last = ranges.at(-1);
  if (last === undefined || !isSame(last.status, status)) ranges.push({ from, to, status });
  else ranges[ranges.length - 1] = { from: last.from, to, status };
}

function isSame(a: Status, b: Status): boolean {
  return (
    a.state === b.state &&
    a.count === b.count &&
    a.holder === b.holder &&
    a.until === b.until &&
    a.wasAbandoned === b.wasAbandoned &&
    a.isProvisional === b.isProvisional &&
    a.failure === b.failure
  );
}
