// The delivery state of one ordered share group in one partition (ADR 232). It does no I/O, and time
// comes with each call.
//
// The finished records of a key are always a prefix of its records. So the state is a scan offset, and a
// cursor for each key with unfinished records below it. Only a key's head has a state:
//
//   available -> acquired              a fetch, which delivers it once this state is stored
//   acquired  -> available             release or lock expiry, below the limit; put back
//   acquired  -> rejected | exhausted  reject, or a release at the limit
//   acquired  -> finished              accept; the key's next record becomes its head
//   rejected | exhausted -> finished   the dead letter is committed; at once without a dead-letter topic
//
// Records get here in pages. `scan` takes them at the scan offset, and caches those that it has room for.
// A key that is due but has no cached record is *unread*, and `reread` finds its records again. So a
// key's backlog costs no state, and one more read of the log once the key goes on. Each save has the
// *active* keys. Those in backoff are stored in the pages of `Backoffs`, and are saved when they change.
//
// Invariants: every record below the scan offset is finished, unless a cursor has its key and an offset
// at or below it; a due key is in `#ready` if it has a cached record, and otherwise in `#unread`.

import { dropFirst, elementAt } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import {
  AcknowledgeType,
  type DeliveryState,
  isArchiving,
  putBackType,
  RecordState,
} from "../../../contracts/log/share.ts";
import {
  deadLetterMessageCharsMax,
  shareBackoffsMax,
  shareLocksMax,
} from "../../../limits/limits.ts";
import { abbreviate } from "../../../text/abbreviate.ts";
import { type Backoffs, backoffMsOf } from "../store/backoffs.ts";
import { DeadRanges } from "./dead_ranges.ts";
import { FinishedRanges } from "./finished_ranges.ts";
import {
  backoffKeyOf,
  type CachedRecord,
  digestOfOffset,
  KeyCursor,
  keyOfBackoff,
  KeysByOffset,
  packKeys,
  unpackKeys,
} from "./ordered_keys.ts";
import type { Acknowledgment, Delivery, DeliveryRules } from "./share_partition.ts";
import type { ShareState } from "./share_state.ts";

/** Iterates over the records to deliver in the offsets [from, to). */
export interface KeyPage {
  readonly from: number;
  readonly to: number;
  /** Of the current record, or `to` after the last one. */
  readonly offset: number;
  /** Negative if the record has no key. */
  readonly digest: number;
  readonly size: number;
  copy(): CachedRecord;
  next(): void;
}

export interface LockedRecord {
  readonly record: CachedRecord;
  readonly deliveryCount: number;
  readonly wasAbandoned: boolean;
  readonly isProvisional: boolean;
  /** When the lock ends. */
  readonly until: number;
}

/** The objects of a cached record. */
const cachedRecordBytes = 160;
/** The most that one key caches, and the part of the cache that the keys share. */
const keyCacheBytesMax = 512 * 1024;
const sharedFraction = 1 / 2;
/** A scan that changes nothing else is stored after this many offsets, to spare the next leader. */
const scanSaveOffsets = 100_000;

export class OrderedPartition implements ShareState {
  readonly isOrdered = true;
  isDirty = false;
  isMemoryShort = false;
  inFlightCount = 0;
  archivingCount = 0;
  failureChars = 0;
  readonly backoffs: Backoffs;
  /** Every record below it is finished, or belongs to a cursor. */
  scanOffset: number;
  /** The memory of the cached records. Only heads can raise it above `cacheBytesMax`, which the caller sets. */
  cachedBytes = 0;
  cacheBytesMax = Infinity;
  #deletedCount: number;
  readonly #dead: DeadRanges;
  /** By digest. */
  readonly #keys = new Map<number, KeyCursor>();
  readonly #active = new Set<KeyCursor>();
  /** The keys whose head has been acquired, by its offset. */
  readonly #delivered = new Map<number, KeyCursor>();
  readonly #ready = new KeysByOffset();
  /** In the order in which they became unread. */
  readonly #unread = new Set<KeyCursor>();
  /** The sum of the counts of the keys in backoff. */
  #waitingCount = 0;
  readonly #finished: FinishedRanges;
  /** No lock ends before this time. */
  #lockDeadline = Infinity;
  #logStart = 0;
  #savedScanOffset: number;

  /**
   * Of an unordered state, it keeps only which records are finished. A stored lock lasts for a whole lock
   * duration, because its holder may have renewed it just before the load.
   */
  constructor(stored: DeliveryState, rules: DeliveryRules, now: number, backoffs: Backoffs) {
    const { startOffset, ordered, deadCount, deletedCount } = stored;
    assert(startOffset >= 0, "the start offset is resolved");
    this.backoffs = backoffs;
    this.#deletedCount = deletedCount;
    this.scanOffset = this.#savedScanOffset = ordered?.scanOffset ?? startOffset;
    this.#finished = new FinishedRanges(stored, ordered ? [] : backoffs.takeBelow(Infinity));
    this.#dead = new DeadRanges(deadCount, Math.max(this.scanOffset, this.#finished.end));
    if (!ordered) return;
    const waiting = Array.from(backoffs, keyOfBackoff);
    for (const key of [...unpackKeys(ordered, startOffset), ...waiting]) {
      // A truncation may have lowered the scan offset.
      if (key.offset >= this.scanOffset) continue;
      if (key.last >= this.scanOffset) {
        key.last = this.scanOffset - 1;
        key.count = Math.min(key.count, key.last + 1 - key.offset);
        if (key.isWaiting) backoffs.setKey(key.offset, backoffKeyOf(key));
      }
      key.isInherited = key.state === RecordState.acquired;
      if (key.isInherited) key.until = now + rules.lockMs;
      if (key.state !== RecordState.available) key.readTo += 1;
      assert(!this.#keys.has(key.digest), "a key has one cursor");
      this.#keys.set(key.digest, key);
      if (key.isWaiting) this.#waitingCount += key.count;
      else this.#active.add(key);
      this.#enter(key);
    }
  }

  get rangeCount(): number {
    return 2 * this.#keys.size + this.#finished.size;
  }

  get nextDeadline(): number {
    return Math.min(this.#lockDeadline, this.backoffs.nextDeadline);
  }

  /** Whether the scan offset alone says which records are finished. */
  get isEmpty(): boolean {
    return this.#keys.size === 0 && this.#finished.end <= this.scanOffset;
  }

  get readyCount(): number {
    return this.#ready.size;
  }

  /** How many more records may be acquired. */
  lockRoom({ locksMax }: DeliveryRules): number {
    return Math.max(0, locksMax - this.inFlightCount - this.archivingCount);
  }

  /** Whether the records of further keys have to wait. Keys that are being retried count too. */
  isFull({ locksMax }: DeliveryRules): boolean {
    const keysMax = locksMax + (this.isMemoryShort ? 0 : shareBackoffsMax);
    return this.backoffs.size > 0 && this.#keys.size >= keysMax;
  }

  /** Includes the locks. */
  toStored(): DeliveryState {
    let startOffset = Math.min(this.scanOffset, this.backoffs.firstOffset);
    let [unfinished, retried] = [this.#waitingCount, this.backoffs.size];
    for (const key of this.#active) {
      startOffset = Math.min(startOffset, key.offset);
      unfinished += key.count;
      if (!isArchiving(key) && hasFailed(key)) retried += 1;
    }
    this.#savedScanOffset = this.scanOffset;
    const ordered = {
      ...{ scanOffset: this.scanOffset, unfinished, retried, archiving: this.archivingCount },
      ...packKeys(this.#active, startOffset),
    };
    const counts = { deadCount: this.#dead.count, deletedCount: this.#deletedCount };
    return { startOffset, runs: this.#finished.runsFrom(startOffset), ordered, ...counts };
  }

  locksOf(): never[] {
    return [];
  }

  retryNow(now: number): number {
    const count = this.backoffs.endAll(now);
    this.isDirty ||= count > 0;
    return count;
  }

  /** Makes keys active whose backoff has ended, until `count` are unread. That needs no save. */
  takeRetries(count: number, rules: DeliveryRules): void {
    const room = Math.min(count - this.#unread.size, this.#activeRoom(rules));
    for (const { offset } of this.backoffs.takeDue(room)) this.#enter(this.#endBackoff(offset));
  }

  /** Takes records of a page that covers the scan offset, until `readyCount` keys are ready. */
  scan(page: KeyPage, readyCount: number, rules: DeliveryRules): void {
    assert(page.from <= this.scanOffset, "a scan leaves no gap");
    const from = this.scanOffset;
    while (page.offset < Math.min(from, page.to)) page.next();
    const grown = new Set<KeyCursor>();
    let previous: KeyCursor | undefined;
    let takenCount = 0;
    for (; page.offset < page.to && this.#ready.size < readyCount; page.next()) {
      const { offset } = page;
      if (this.#finished.has(offset)) continue;
      const digest = page.digest < 0 ? digestOfOffset(offset) : page.digest;
      const key = previous?.digest === digest ? previous : this.#keys.get(digest);
      if (key !== undefined) {
        this.#extend(key, page);
        if (key.isWaiting && key !== previous) grown.add(key);
        previous = key;
      } else if (this.isFull(rules) || this.#activeRoom(rules) <= 0) break;
      else this.#add(new KeyCursor(digest, offset), page);
      takenCount += 1;
    }
    for (const key of grown) this.backoffs.setKey(key.offset, backoffKeyOf(key));
    this.scanOffset = Math.max(from, page.offset);
    // The lag counts every offset after the stored scan offset, also one without a record to deliver.
    this.isDirty ||=
      takenCount < this.scanOffset - from ||
      this.scanOffset - this.#savedScanOffset >= scanSaveOffsets;
  }

  #add(key: KeyCursor, page: KeyPage): void {
    this.#keys.set(key.digest, key);
    this.#active.add(key);
    this.#cache(key, page.copy());
    this.#enter(key);
  }

  #extend(key: KeyCursor, page: KeyPage): void {
    if (key.readTo > key.last) {
      key.readTo = page.offset;
      if (this.#hasRoom(key, page.size)) this.#cache(key, page.copy());
    }
    key.last = page.offset;
    key.count += 1;
    if (key.isWaiting) this.#waitingCount += 1;
  }

  /** Bounds the size of a save. Beyond the locks, there is room for as many keys that are about to run. */
  #activeRoom({ locksMax }: DeliveryRules): number {
    return 2 * locksMax - this.#active.size;
  }

  /**
   * Where a page would help an unread key, or Infinity if there is none. The lowest offset lets keys
   * share pages. Taking turns with the key that has waited longest keeps a long search from delaying it.
   */
  unreadOffset(which: "lowest" | "oldest"): number {
    let lowest = Infinity;
    for (const { offset } of this.#unread) {
      if (which === "oldest") return offset;
      lowest = Math.min(lowest, offset);
    }
    return lowest;
  }

  /** Caches the records of a page for the keys that have read up to it. */
  reread(page: KeyPage): void {
    const { from, to } = page;
    const unread = [...this.#unread].filter(({ offset }) => from <= offset && offset < to);
    /** These have no room for one record, so they must not take a later one. */
    const full = new Set<KeyCursor>();
    // A key that has failed caches only its head.
    const lastWanted = (key: KeyCursor): number => (hasFailed(key) ? key.offset : key.last);
    const end = unread.reduce((max, key) => Math.max(max, lastWanted(key) + 1), from);
    let missingCount = unread.length;
    for (; page.offset < to && (page.offset < end || missingCount > 0); page.next()) {
      const { offset } = page;
      const key = this.#keys.get(page.digest < 0 ? digestOfOffset(offset) : page.digest);
      if (key === undefined || key.readTo < from || offset < key.readTo) continue;
      if (offset > key.last || full.has(key) || this.#finished.has(offset)) continue;
      const isHead = key.isDue && key.cached.length === 0;
      if (isHead) missingCount -= 1;
      if (isHead || this.#hasRoom(key, page.size)) this.#cache(key, page.copy());
      else full.add(key);
    }
    for (const key of unread) {
      this.#leave(key);
      const offset = key.cached[0]?.offset ?? to;
      // Compaction has removed a head that was delivered before.
      if (offset > key.offset && key.wasAcquired) this.isDirty = true;
      if (offset > key.offset) this.#moveHead(key, offset);
      else this.#enter(key);
    }
  }

  /** Makes the ready keys unread. */
  dropCache(): void {
    if (this.cachedBytes === 0) return;
    this.#ready.clear();
    for (const key of this.#active) {
      this.#evict(key);
      if (key.isDue) this.#unread.add(key);
    }
  }

  /** Finishes and counts the available records that the log has deleted. */
  trim(logStart: number): void {
    if (logStart <= this.#logStart) return;
    this.#logStart = logStart;
    for (const { offset } of this.backoffs.takeBelow(logStart))
      this.#enter(this.#endBackoff(offset));
    const behind = [...this.#active].filter(({ offset }) => offset < logStart);
    if (behind.length > 0) this.dropCache();
    for (const key of behind.filter(({ state }) => state === RecordState.available)) {
      this.#leave(key);
      this.#moveHead(key, key.offset);
    }
    if (this.scanOffset >= logStart) return;
    this.#deletedCount +=
      logStart - this.scanOffset - this.#finished.countIn(this.scanOffset, logStart);
    this.scanOffset = logStart;
    this.isDirty = true;
  }

  /**
   * Locks ready heads, lowest offset first. Only the delivery's first record may exceed `bytesMax`. The
   * caller must not deliver them before this state is stored.
   */
  acquire(delivery: Delivery, bytesMax: number, rules: DeliveryRules, now: number): LockedRecord[] {
    const locked: LockedRecord[] = [];
    let room = bytesMax;
    while (delivery.room > 0 && this.lockRoom(rules) > 0) {
      const key = this.#ready.first;
      if (key === undefined) break;
      const record = elementAt(key.cached, 0);
      assert(record.offset === key.offset, "only the head is delivered");
      const { wasAbandoned } = key;
      // A record that crashes its worker fails everything that was delivered with it.
      const isSuspect =
        wasAbandoned && key.deliveries >= Math.max(2, Math.ceil(rules.deliveryLimit / 2));
      const isAlone = isSuspect || record.isWhole;
      room -= record.header.length + record.bytes.length;
      if (delivery.count > 0 && (isAlone || room < 0)) break;
      this.#ready.removeFirst();
      this.#leave(key);
      dropFirst(key.cached, 1);
      this.#charge(key, -bytesOf(record.bytes.length));
      key.state = RecordState.acquired;
      key.deliveries += 1;
      key.wasAcquired = true;
      key.holder = delivery.holder;
      key.until = now + rules.lockMs;
      key.isProvisional = wasAbandoned && delivery.isProvisional(key.deliveries);
      this.#enter(key);
      const { deliveries: deliveryCount, isProvisional, until } = key;
      locked.push({ record, deliveryCount, wasAbandoned, isProvisional, until });
      delivery.room = isAlone ? 0 : delivery.room - 1;
      delivery.count += 1;
    }
    this.isDirty ||= locked.length > 0;
    return locked;
  }

  /** Takes back the locks of records that were not sent, unless they have ended. */
  unlock(holder: string, locked: readonly LockedRecord[]): void {
    for (const { record, deliveryCount, until } of locked) {
      const key = this.#delivered.get(record.offset);
      if (key?.holder !== holder || key.deliveries !== deliveryCount || key.until !== until)
        continue;
      this.#leave(key);
      key.cached.unshift(record);
      this.#charge(key, bytesOf(record.bytes.length));
      key.deliveries -= 1;
      this.#makeAvailable(key, Infinity);
    }
  }

  /** Follows the rules of `SharePartition.acknowledge`. */
  acknowledge(
    holder: string,
    acknowledgments: readonly Acknowledgment[],
    rules: DeliveryRules,
    now: number,
    isRepeatable = false,
  ): number {
    const held: [KeyCursor, number, Acknowledgment][] = [];
    let count = 0;
    for (const acknowledgment of acknowledgments) {
      const { firstOffset, lastOffset, acknowledgeTypes: types } = acknowledgment;
      count += lastOffset + 1 - firstOffset;
      if (lastOffset >= this.scanOffset && !isRepeatable) return ErrorCode.INVALID_REQUEST;
      if (lastOffset >= this.scanOffset || count > shareLocksMax)
        return ErrorCode.INVALID_RECORD_STATE;
      for (let offset = firstOffset; offset <= lastOffset; offset += 1) {
        const type = elementAt(types, types.length === 1 ? 0 : offset - firstOffset);
        const key = this.#delivered.get(offset);
        if (key?.holder === holder) held.push([key, type, acknowledgment]);
        else if (!isRepeatable || key !== undefined || !this.#canRepeat(offset, type))
          return ErrorCode.INVALID_RECORD_STATE;
      }
    }
    for (const [key, type, { failure = "", delayMs }] of held) {
      const kept = this.isMemoryShort ? "" : abbreviate(failure, deadLetterMessageCharsMax);
      this.#leave(key);
      if (type === AcknowledgeType.renew) this.#renew(key, rules, now);
      else if (type === putBackType) this.#putBack(key);
      else if (type === AcknowledgeType.release) this.#release(key, rules, now, kept, delayMs);
      else if (type === AcknowledgeType.reject)
        this.#giveUp(key, RecordState.rejected, rules, kept);
      else this.#finish(key);
    }
    return ErrorCode.NONE;
  }

  /** For a record that was delivered, but is not the head of a key any more. */
  #canRepeat(offset: number, type: number): boolean {
    if (type === AcknowledgeType.renew) return false;
    return type !== AcknowledgeType.accept || this.#dead.within(offset, offset + 1).length === 0;
  }

  /** The members must have stopped their jobs, so a closed connection is no reason to call this. */
  releaseAll(holders: ReadonlySet<string>, rules: DeliveryRules, now: number): void {
    for (const key of [...this.#active].filter(({ holder }) => holders.has(holder))) {
      this.#leave(key);
      this.#release(key, rules, now, null);
    }
  }

  expire(rules: DeliveryRules, now: number): number {
    const before = this.inFlightCount;
    const due: KeyCursor[] = [];
    this.backoffs.advance(now);
    this.#lockDeadline = Infinity;
    for (const key of this.#active)
      if (key.until <= now) due.push(key);
      else this.#lockDeadline = Math.min(this.#lockDeadline, key.until);
    for (const key of due) {
      this.#leave(key);
      // The failover may have kept the record from its worker, or the worker's outcome from this leader.
      if (key.isInherited) this.#putBack(key);
      else this.#release(key, rules, now, null);
    }
    return before - this.inFlightCount;
  }

  archiving(countMax: number) {
    const keys = [...this.#active].filter(isArchiving);
    return keys
      .sort((a, b) => a.offset - b.offset)
      .slice(0, countMax)
      .map(({ offset, deliveries: count, state, failure }) => {
        return { offset, count, isRejected: state === RecordState.rejected, failure };
      });
  }

  archive(offset: number): void {
    const key = this.#delivered.get(offset);
    assert(key !== undefined && isArchiving(key), "the record is archiving");
    this.#leave(key);
    this.#finishDead(key);
  }

  // The methods below take a key after `#leave`, and end with `#enter` unless they remove it.

  /** A renewal is stored, because only a committed save proves that no other leader has loaded the lock. */
  #renew(key: KeyCursor, { lockMs }: DeliveryRules, now: number): void {
    key.until = now + lockMs;
    key.isInherited = key.isProvisional = false;
    this.isDirty = true;
    this.#enter(key);
  }

  #putBack(key: KeyCursor): void {
    key.deliveries -= 1;
    this.#retry(key, Infinity);
  }

  /** `failure` is null if the holder has reported no outcome. */
  #release(
    key: KeyCursor,
    rules: DeliveryRules,
    now: number,
    failure: string | null,
    chosenMs?: number,
  ): void {
    if (failure === null && key.isProvisional) key.deliveries -= 1;
    if (key.deliveries >= rules.deliveryLimit)
      return this.#giveUp(key, RecordState.exhausted, rules, failure ?? "");
    key.wasAbandoned = failure === null;
    const delayMs = backoffMsOf(key.deliveries, rules, chosenMs);
    this.#retry(key, delayMs > 0 ? now + delayMs : Infinity);
  }

  /** The head is not cached any more, and the records after it would take room from other keys. */
  #retry(key: KeyCursor, dueAt: number): void {
    key.state = RecordState.available;
    this.#evict(key);
    this.#makeAvailable(key, dueAt);
  }

  /** `dueAt` is the end of its backoff, and infinite if it has none. */
  #makeAvailable(key: KeyCursor, dueAt: number): void {
    key.state = RecordState.available;
    key.holder = "";
    key.isInherited = false;
    key.until = Infinity;
    this.isDirty = true;
    if (key.offset < this.#logStart) return this.#moveHead(key, key.offset);
    if (dueAt < Infinity) {
      const { offset, deliveries: count, wasAbandoned } = key;
      this.backoffs.add({ offset, count, wasAbandoned, dueAt, key: backoffKeyOf(key) });
      this.#active.delete(key);
      this.#waitingCount += key.count;
      key.isWaiting = true;
    }
    this.#enter(key);
  }

  /** For a key that was taken from the backoffs. The caller must `#enter` it. */
  #endBackoff(offset: number): KeyCursor {
    const key = this.#delivered.get(offset);
    assert(key?.isWaiting === true, "a backoff has a key");
    key.isWaiting = false;
    this.#waitingCount -= key.count;
    this.#active.add(key);
    return key;
  }

  #giveUp(key: KeyCursor, state: number, rules: DeliveryRules, failure: string): void {
    if (rules.deadLetterTopic === "") return this.#finishDead(key);
    Object.assign(key, { state, failure, holder: "", until: Infinity });
    this.isDirty = true;
    this.#enter(key);
  }

  #finishDead(key: KeyCursor): void {
    this.#dead.add(key.offset, key.offset + 1);
    this.#finish(key);
  }

  #finish(key: KeyCursor): void {
    key.count -= 1;
    this.isDirty = true;
    this.#moveHead(key, key.cached[0]?.offset ?? key.readTo);
  }

  /** The key has no unfinished record below `offset`, unless the log has deleted it. */
  #moveHead(key: KeyCursor, offset: number): void {
    key.state = RecordState.available;
    key.deliveries = 0;
    key.holder = key.failure = "";
    key.until = Infinity;
    key.wasAcquired = key.wasAbandoned = key.isInherited = false;
    key.offset = Math.max(offset, this.#logStart);
    if (offset < this.#logStart) {
      this.#evict(key);
      key.wasTrimmed = this.isDirty = true;
    }
    key.readTo = Math.max(key.readTo, key.offset);
    const isRead = key.readTo > key.last;
    const countMax = isRead ? key.cached.length : key.last + 1 - key.offset;
    if (key.count > countMax) {
      if (key.wasTrimmed) this.#deletedCount += key.count - countMax;
      this.isDirty = true;
    }
    key.count = isRead ? countMax : Math.max(1, Math.min(key.count, countMax));
    key.wasTrimmed &&= !isRead;
    if (key.count > 0) return this.#enter(key);
    this.#keys.delete(key.digest);
    this.#active.delete(key);
  }

  /** Adds a key to the sets and counts that its state selects. */
  #enter(key: KeyCursor): void {
    this.#count(key, 1);
    if (key.wasAcquired) this.#delivered.set(key.offset, key);
    this.#lockDeadline = Math.min(this.#lockDeadline, key.until);
    if (!key.isDue) return;
    if (key.cached.length > 0) this.#ready.add(key);
    else this.#unread.add(key);
  }

  /** Call before changing a key, which must not be in `#ready`. */
  #leave(key: KeyCursor): void {
    this.#count(key, -1);
    if (key.wasAcquired) this.#delivered.delete(key.offset);
    if (key.isDue) this.#unread.delete(key);
  }

  #count(key: KeyCursor, sign: number): void {
    this.failureChars += sign * key.failure.length;
    if (key.state === RecordState.acquired) this.inFlightCount += sign;
    else if (isArchiving(key)) this.archivingCount += sign;
  }

  /** Whether the key may cache a record after its head. One that has failed is likely to fail again. */
  #hasRoom(key: KeyCursor, size: number): boolean {
    if (hasFailed(key)) return false;
    const allowance = Math.min(
      keyCacheBytesMax,
      (sharedFraction * this.cacheBytesMax) / this.#active.size,
    );
    const bytes = bytesOf(size);
    return key.cachedBytes + bytes <= allowance && this.cachedBytes + bytes <= this.cacheBytesMax;
  }

  #cache(key: KeyCursor, record: CachedRecord): void {
    key.cached.push(record);
    key.readTo = record.offset + 1;
    this.#charge(key, bytesOf(record.bytes.length));
  }

  #evict(key: KeyCursor): void {
    if (key.cached.length > 0) key.cached = [];
    key.readTo = key.state === RecordState.available ? key.offset : key.offset + 1;
    this.#charge(key, -key.cachedBytes);
  }

  #charge(key: KeyCursor, bytes: number): void {
    key.cachedBytes += bytes;
    this.cachedBytes += bytes;
  }
}

function hasFailed({ state, deliveries }: KeyCursor): boolean {
  return deliveries > Number(state === RecordState.acquired);
}

function bytesOf(size: number): number {
  return size + cachedRecordBytes;
}
