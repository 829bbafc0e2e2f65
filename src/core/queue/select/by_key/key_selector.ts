// Delivers the records of each key one at a time and in order, and stores its locks (ADR 232).
//
// The finished records of a key are always a prefix of its records. So the state is a scan offset, and a
// cursor for each key with unfinished records below it. Only a key's first record, its *head*, has an attempt.
//
// Records get here in pages. `scan` takes them at the scan offset, and caches those that it has room for.
// A key whose head is available but not cached is *unread*, and `reread` finds its records again. Each save
// has the *active* keys. Those in backoff are stored in the pages of `Backoffs`, when they change.
//
// Invariants: every record below the scan offset is finished, unless a cursor has its key and an offset
// at or below it; a key with an available head is in `#ready` if it has a cached record, and otherwise in
// `#unread`.

import { elementAt } from "../../../../base/arrays.ts";
import { assert } from "../../../../base/assert.ts";
import { ErrorCode } from "../../../../base/error_code.ts";
import { Heap } from "../../../../base/heap.ts";
import { AcknowledgeType, type DeliveryState } from "../../../../contracts/log/share.ts";
import { shareBackoffsMax, shareLocksMax } from "../../../../limits/limits.ts";
import {
  type Acquired,
  type Attempt,
  type DeliveryRules,
  type Event,
  finished,
  halvingsOf,
  hasFailed,
  isHeldBy,
  transition,
  undelivered,
} from "../../attempt.ts";
import type { Backoff } from "../../store/backoff_page.ts";
import type { Backoffs } from "../../store/backoffs.ts";
import type { CachedRecord, KeyPage } from "../cached_records.ts";
import { DeadRanges } from "../dead_ranges.ts";
import {
  type Acknowledgment,
  type ArchivingRecord,
  type Cleared,
  type Delivery,
  Selector,
} from "../selector.ts";
import { FinishedRanges } from "./finished_ranges.ts";
import { KeyCache } from "./key_cache.ts";
import { digestIn, digestOfOffset, KeyCursor } from "./key_cursor.ts";
import { backoffKeyOf, keyOfBackoff, packKeys, unpackKeys } from "./stored_keys.ts";
import { countUsed } from "../../../../contracts/operations/offset_gaps.ts";

export interface LockedRecord {
  readonly key: KeyCursor;
  readonly record: CachedRecord;
  /** The key has this object for as long as nothing has happened to the lock. */
  readonly lock: Acquired;
}

/** A scan that changes nothing else is stored after this many offsets, to spare the next leader. */
const scanSaveOffsets = 100_000;
/** A sweep reads for the keys that are due within this time. Finding them visits the backoffs, so it is rare. */
const sweepAheadMs = 10_000;
const sweepIntervalMs = 100;

export class KeySelector extends Selector {
  readonly kind = "by-key";
  /** Every record below it is finished, or belongs to a cursor. */
  scanOffset: number;
  readonly cache = new KeyCache();
  readonly #dead: DeadRanges;
  /** By digest. */
  readonly #keys = new Map<number, KeyCursor>();
  readonly #active = new Set<KeyCursor>();
  /** The keys whose head has been acquired, by its offset. */
  readonly #delivered = new Map<number, KeyCursor>();
  /** A key's offset must not change while the key is in this heap. */
  readonly #ready = new Heap<KeyCursor>({ isBefore: (a, b) => a.offset < b.offset });
  /** In the order in which they became unread. */
  readonly #unread = new Set<KeyCursor>();
  /** The sum of the counts of the keys in backoff. */
  #waitingCount = 0;
  readonly #finished: FinishedRanges;
  #logStart = 0;
  #savedScanOffset: number;
  #sweepNotBefore = -Infinity;

  /** Of another selector's state, it keeps only which records are finished. */
  constructor(stored: DeliveryState, rules: DeliveryRules, now: number, backoffs: Backoffs) {
    super(stored, backoffs);
    const { startOffset, ordered, deadCount } = stored;
    this.scanOffset = this.#savedScanOffset = ordered?.scanOffset ?? startOffset;
    this.#finished = new FinishedRanges(stored, ordered ? [] : backoffs.takeBelow(Infinity));
    this.#dead = new DeadRanges(deadCount, Math.max(this.scanOffset, this.#finished.end));
    if (!ordered) return;
    const waiting = Array.from(backoffs, keyOfBackoff);
    for (const key of [...unpackKeys(ordered, startOffset, now + rules.lockMs), ...waiting]) {
      // A truncation may have lowered the scan offset.
      if (key.offset >= this.scanOffset) continue;
      if (key.last >= this.scanOffset) {
        key.last = this.scanOffset - 1;
        key.count = Math.min(key.count, key.last + 1 - key.offset);
        if (isWaiting(key)) backoffs.setKey(key.offset, backoffKeyOf(key));
      }
      assert(!this.#keys.has(key.digest), "a key has one cursor");
      this.#keys.set(key.digest, key);
      if (key.wasAcquired) this.#delivered.set(key.offset, key);
      this.cache.evict(key);
      this.#list(key);
    }
  }

  get rangeCount(): number {
    return 2 * this.#keys.size + this.#finished.size + Math.ceil(this.cache.gapCount / 8);
  }

  /** The scan offset alone then says which records are finished. */
  get canSwitch(): boolean {
    return this.#keys.size === 0 && this.#finished.end <= this.scanOffset;
  }

  get readyCount(): number {
    return this.#ready.size;
  }

  /** How many more records may be acquired. */
  lockRoom({ locksMax }: DeliveryRules): number {
    return Math.max(0, locksMax - this.inFlightCount - this.archivingCount);
  }

  /** Keys that are being retried count too. */
  isFull({ locksMax }: DeliveryRules): boolean {
    const keysMax = locksMax + (this.isMemoryShort ? 0 : shareBackoffsMax);
    return this.backoffs.size > 0 && this.#keys.size >= keysMax;
  }

  /** Includes the locks. */
  toStored(): DeliveryState {
    assert(this.#keys.size === this.#active.size + this.backoffs.size, "each key is stored once");
    let startOffset = Math.min(this.scanOffset, this.backoffs.firstOffset);
    let unfinished = this.#waitingCount;
    let retried = this.backoffs.size;
    for (const { offset, count, attempt } of this.#active) {
      startOffset = Math.min(startOffset, offset);
      unfinished += count;
      if (attempt.kind !== "archiving" && hasFailed(attempt)) retried += 1;
    }
    this.#savedScanOffset = this.scanOffset;
    const ordered = {
      scanOffset: this.scanOffset,
      unfinished,
      retried,
      archiving: this.archivingCount,
      ...packKeys(this.#active, startOffset),
    };
    const counts = { deadCount: this.#dead.count, deletedCount: this.deletedCount };
    return { startOffset, runs: this.#finished.runsFrom(startOffset), ordered, ...counts };
  }

  locksOf(): never[] {
    return [];
  }

  /** Makes keys active whose backoff has ended, until `count` are unread. */
  takeRetries(count: number, rules: DeliveryRules, now: number): void {
    const room = Math.min(count - this.#unread.size, this.#activeRoom(rules));
    for (const entry of this.backoffs.takeDue(room))
      this.#resume(entry, { kind: "retry" }, rules, now);
  }

  /** Needs no save, because the stored page also says that the key is due. */
  protected endBackoff(entry: Backoff, event: Event, rules: DeliveryRules, now: number): void {
    this.backoffs.takeAt(entry.offset);
    this.#resume(entry, event, rules, now);
  }

  /** For an entry that was taken from the backoffs. */
  #resume({ offset, failure }: Backoff, event: Event, rules: DeliveryRules, now: number): void {
    this.errors.set(offset, failure);
    const key = this.#headAt(offset);
    this.#setAttempt(key, transition(key.attempt, event, rules, now));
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
      const digest = digestIn(page);
      const key = previous?.digest === digest ? previous : this.#keys.get(digest);
      if (key !== undefined) {
        this.#extend(key, page);
        if (isWaiting(key) && key !== previous) grown.add(key);
        previous = key;
      } else if (this.isFull(rules) || this.#activeRoom(rules) <= 0) break;
      else this.#add(new KeyCursor(digest, offset), page);
      takenCount += 1;
    }
    for (const key of grown) this.backoffs.setKey(key.offset, backoffKeyOf(key));
    this.scanOffset = Math.max(from, page.offset);
    if (this.isCompacted) {
      const to = this.scanOffset;
      const known = takenCount + this.#finished.countIn(from, to);
      this.deletedCount += Math.max(
        0,
        countUsed(this.gaps(), from, to) - known - (page.countIgnored?.(from, to) ?? 0),
      );
    }
    // The lag counts every offset after the stored scan offset, also one without a record to deliver.
    this.isDirty ||=
      takenCount < this.scanOffset - from ||
      this.scanOffset - this.#savedScanOffset >= scanSaveOffsets;
  }

  #add(key: KeyCursor, page: KeyPage): void {
    this.#keys.set(key.digest, key);
    this.cache.add(key, page.copy());
    this.#list(key);
  }

  #extend(key: KeyCursor, page: KeyPage): void {
    const { cache } = this;
    const { offset, size } = page;
    assert(offset > key.last, "the scan finds each record once");
    const isRead = key.readTo > key.last;
    cache.onScanned(key, offset, size);
    if (isRead && cache.hasRoom(key, size, this.#active.size)) cache.add(key, page.copy());
    key.last = offset;
    key.count += 1;
    if (isWaiting(key)) this.#waitingCount += 1;
  }

  /** Bounds the size of a save. Beyond the locks, there is room for as many keys that are about to run. */
  #activeRoom({ locksMax }: DeliveryRules): number {
    return 2 * locksMax - this.#active.size;
  }

  /**
   * Where a page would help an unread key or the sweep, or Infinity. The lowest offset lets keys share
   * pages. Taking turns with the key that has waited longest keeps a long search from delaying it.
   */
  rereadOffset(which: "lowest" | "oldest"): number {
    let lowest = Infinity;
    for (const { offset } of this.#unread) {
      if (which === "oldest") return offset;
      lowest = Math.min(lowest, offset);
    }
    for (const { readTo } of this.cache.swept) lowest = Math.min(lowest, readTo);
    return lowest;
  }

  /** Caches the records of a page for the keys that have read up to it. */
  reread(page: KeyPage): void {
    const { cache } = this;
    const { from, to } = page;
    const isInPage = ({ readTo }: KeyCursor): boolean => from <= readTo && readTo < to;
    const unread = [...this.#unread].filter(isInPage);
    const swept = [...cache.swept].filter(isInPage);
    /** These have missed one record, so they must not take a later one. */
    const full = new Set<KeyCursor>();
    // Outside a sweep, a key that has failed caches only its head.
    const lastWanted = (key: KeyCursor): number => (hasFailed(key.attempt) ? key.offset : key.last);
    const end =
      swept.length > 0 ? to : unread.reduce((max, key) => Math.max(max, lastWanted(key) + 1), from);
    let missingCount = unread.length;
    for (; page.offset < to && (page.offset < end || missingCount > 0); page.next()) {
      const { offset } = page;
      const key = this.#keys.get(digestIn(page));
      if (key === undefined || key.readTo < from || offset < key.readTo) continue;
      if (offset > key.last || full.has(key) || this.#finished.has(offset)) continue;
      const isHead = key.attempt.kind === "available" && key.cached.length === 0;
      if (isHead) missingCount -= 1;
      // A key in backoff learns that compaction has removed its head only when it is due.
      const fits =
        !(lacksHead(key) && offset > key.offset) &&
        cache.hasRoom(key, page.size, this.#active.size);
      if (isHead || fits) cache.add(key, page.copy());
      else full.add(key);
    }
    for (const key of swept) {
      const isStuck = full.has(key) || lacksHead(key);
      if (!isStuck) cache.skipTo(key, to);
      if (isStuck || key.readTo > key.last) cache.swept.delete(key);
    }
    for (const key of unread) {
      if (key.cached.length === 0) cache.skipTo(key, to);
      const offset = key.cached[0]?.offset ?? key.readTo;
      // Compaction has removed a head that was delivered before.
      if (offset > key.offset && key.wasAcquired) this.isDirty = true;
      if (offset > key.offset) this.#moveHead(key, offset);
      else this.#setAttempt(key, key.attempt);
    }
  }

  /** Makes the ready keys unread, and ends the sweep. */
  dropCache(): void {
    this.cache.swept.clear();
    if (this.cache.bytes === 0) return;
    this.#ready.reset();
    for (const key of this.#keys.values()) {
      this.cache.evict(key);
      if (key.attempt.kind === "available") this.#unread.add(key);
    }
    assert(this.cache.bytes === 0, "every cached record has a key");
  }

  trim(logStart: number, rules: DeliveryRules, now: number): void {
    if (logStart <= this.#logStart) return;
    this.#logStart = logStart;
    for (const entry of this.backoffs.takeBelow(logStart))
      this.#resume(entry, { kind: "retry" }, rules, now);
    const behind = [...this.#active].filter(({ offset }) => offset < logStart);
    if (behind.length > 0) this.dropCache();
    for (const key of behind) if (key.attempt.kind === "available") this.#moveHead(key, key.offset);
    if (this.scanOffset >= logStart) return;
    const passed = countUsed(this.gaps(), this.scanOffset, logStart);
    this.deletedCount += Math.max(0, passed - this.#finished.countIn(this.scanOffset, logStart));
    this.scanOffset = logStart;
    this.isDirty = true;
  }

  /**
   * A key whose head is running keeps only that. Its cursor could grow again and read the log from there, so the
   * other offsets become finished ranges:
   *
   * 1. Job 3 runs, job 5 of its key waits, and the queue is cleared up to offset 6.
   * 2. Job 8 of that key arrives, and the cursor spans the offsets 3 to 8.
   * 3. Job 3 finishes. A read from offset 4 passes over job 5, because it is in a finished range.
   */
  clear(end: number, rules: DeliveryRules, now: number): Cleared {
    const from = this.scanOffset;
    const to = Math.max(end, from);
    let count = Math.max(0, countUsed(this.gaps(), from, to) - this.#finished.countIn(from, to));
    for (const entry of this.backoffs.takeBelow(Infinity))
      this.#resume(entry, { kind: "retry" }, rules, now);
    this.dropCache();
    for (const key of [...this.#keys.values()]) {
      const keptCount = Number(key.attempt.kind !== "available");
      count += key.count - keptCount;
      Object.assign(key, { last: key.offset, count: keptCount, wasTrimmed: false });
      this.cache.forgetGaps(key, Infinity);
      this.cache.evict(key);
      if (keptCount > 0) continue;
      this.#unlist(key);
      this.#keys.delete(key.digest);
      this.#active.delete(key);
      if (key.wasAcquired) this.#delivered.delete(key.offset);
    }
    const heads = Array.from(this.#keys.values(), ({ offset }) => offset).sort((a, b) => a - b);
    this.#finished.cover(heads, to);
    this.scanOffset = to;
    this.isDirty = true;
    return { count, isDone: true };
  }

  /**
   * Locks ready heads, lowest offset first. Only the delivery's first record may exceed `bytesMax`. Once
   * this state is stored, the caller must `send` or `unlock` them.
   */
  acquire(delivery: Delivery, bytesMax: number, rules: DeliveryRules, now: number): LockedRecord[] {
    const { holder, confirmsStarts } = delivery;
    const event = { kind: "acquire", holder, confirmsStarts, isInDoubt: true } as const;
    const locked: LockedRecord[] = [];
    let room = bytesMax;
    while (delivery.room > 0 && this.lockRoom(rules) > 0) {
      const key = this.#ready.first;
      if (key === undefined) break;
      const { attempt } = key;
      assert(attempt.kind === "available", "a ready key has an available head");
      const { header, bytes, isWhole } = elementAt(key.cached, 0);
      const isAlone = isWhole || halvingsOf(attempt, rules) > 0;
      room -= header.length + bytes.length;
      if (delivery.count > 0 && (isAlone || room < 0)) break;
      this.#ready.removeAt(0);
      const lock = transition(attempt, event, rules, now);
      locked.push({ key, record: this.cache.takeHead(key), lock });
      key.wasAcquired = true;
      this.#delivered.set(key.offset, key);
      this.#setAttempt(key, lock);
      delivery.room = isAlone ? 0 : delivery.room - 1;
      delivery.count += 1;
    }
    this.isDirty ||= locked.length > 0;
    return locked;
  }

  /** Returns false if a lock has ended. After a pause of this node, a worker could also have too little of it left. */
  send(locked: readonly LockedRecord[], rules: DeliveryRules, now: number): boolean {
    if (locked.some(({ key, lock }) => key.attempt !== lock || lock.until - now < rules.lockMs / 4))
      return false;
    for (const { key, lock } of locked)
      key.attempt = transition(lock, { kind: "send" }, rules, now);
    return true;
  }

  /** Takes back the locks of records that were not sent, unless they have ended. */
  unlock(locked: readonly LockedRecord[], rules: DeliveryRules, now: number): void {
    for (const { key, record, lock } of locked) {
      if (key.attempt !== lock) continue;
      this.cache.restoreHead(key, record);
      this.#apply(key, { kind: "put-back" }, rules, now);
    }
  }

  acknowledge(
    holder: string,
    acknowledgments: readonly Acknowledgment[],
    rules: DeliveryRules,
    now: number,
    isRepeatable = false,
  ): number {
    const held: [KeyCursor, Event][] = [];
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
        if (key !== undefined && isHeldBy(key.attempt, holder))
          held.push([key, this.eventOf(type, acknowledgment)]);
        else if (!isRepeatable || key !== undefined || !this.#canRepeat(offset, type))
          return ErrorCode.INVALID_RECORD_STATE;
      }
    }
    for (const [key, event] of held) this.#apply(key, event, rules, now);
    return ErrorCode.NONE;
  }

  /** For a record that was delivered, but is not the head of a key any more. */
  #canRepeat(offset: number, type: number): boolean {
    if (type === AcknowledgeType.renew) return false;
    return type !== AcknowledgeType.accept || this.#dead.within(offset, offset + 1).length === 0;
  }

  protected endLocks(
    isEnded: (lock: Acquired) => boolean,
    rules: DeliveryRules,
    now: number,
  ): number {
    let deadline = Infinity;
    for (const key of [...this.#active]) {
      if (key.attempt.kind !== "acquired") continue;
      if (isEnded(key.attempt)) this.#apply(key, { kind: "abandon" }, rules, now);
      else deadline = Math.min(deadline, key.attempt.until);
    }
    return deadline;
  }

  archiving(countMax: number): ArchivingRecord[] {
    const records = [];
    for (const { offset, attempt } of this.#active)
      if (attempt.kind === "archiving") records.push({ ...attempt, offset });
    return records.sort((a, b) => a.offset - b.offset).slice(0, countMax);
  }

  archive(offset: number, rules: DeliveryRules, now: number): void {
    this.#apply(this.#headAt(offset), { kind: "archive" }, rules, now);
  }

  protected dismiss(offset: number, event: Event, rules: DeliveryRules, now: number): void {
    const key = this.#headAt(offset);
    // A single key cannot leave the heap.
    if (key.cached.length > 0) this.dropCache();
    this.#apply(key, event, rules, now);
    this.cache.evict(key);
  }

  override describe(offset: number, digest: number | null, rules: DeliveryRules) {
    const job = super.describe(offset, digest, rules);
    return job && { ...job, behind: (this.#delivered.get(offset)?.count ?? 1) - 1 };
  }

  protected attemptAt(offset: number, digest: number | null): Attempt {
    const head = this.#delivered.get(offset);
    if (head !== undefined) return head.attempt;
    if (this.#finished.has(offset)) return finished;
    const key = this.#keys.get(digest === null || digest < 0 ? digestOfOffset(offset) : digest);
    return offset >= (key?.offset ?? this.scanOffset) ? undelivered : finished;
  }

  protected activeOffsets(): number[] {
    return [...this.#active].filter((key) => key.wasAcquired).map(({ offset }) => offset);
  }

  protected override mayHaveKey(offset: number, digest: number): boolean {
    return this.#headAt(offset).digest === digest;
  }

  nextWaiting(from: number, digest: number | null): number {
    let next = this.scanOffset;
    for (const key of digest === null ? this.#keys.values() : [this.#keys.get(digest)])
      if (key !== undefined && key.last >= from) next = Math.min(next, key.offset);
    return Math.max(from, next);
  }

  #headAt(offset: number): KeyCursor {
    const key = this.#delivered.get(offset);
    assert(key?.offset === offset, "a delivered record is the head of a key");
    return key;
  }

  /**
   * For a head that is acquired or archiving. Even a renewal is stored, because only a committed save
   * proves that no other leader has loaded the lock.
   */
  #apply(key: KeyCursor, event: Event, rules: DeliveryRules, now: number): void {
    const next = transition(key.attempt, event, rules, now);
    this.isDirty = true;
    this.errors.onEvent(key.offset, key.offset + 1, event, next.kind === "available");
    if (next.kind === "dead") this.#dead.add(key.offset, key.offset + 1);
    if (next.kind === "finished" || next.kind === "dead") return this.#finishHead(key, now);
    if (next.kind === "acquired" || next.kind === "archiving") return this.#setAttempt(key, next);
    if (key.offset < this.#logStart) return this.#moveHead(key, key.offset);
    this.#unlist(key);
    key.attempt = next;
    // Without the head, the records after it would only take room from other keys.
    if (key.cached[0]?.offset !== key.offset) this.cache.evict(key);
    if (next.kind === "backoff") this.addBackoff(key.offset, next, backoffKeyOf(key), rules);
    this.#list(key);
  }

  #finishHead(key: KeyCursor, now: number): void {
    const hasRecovered = hasFailed(key.attempt);
    key.count -= 1;
    this.#moveHead(key, key.cached[0]?.offset ?? key.readTo);
    if (hasRecovered && this.#unread.has(key)) this.#startSweep(now);
  }

  #startSweep(now: number): void {
    if (!this.cache.canSweep || now < this.#sweepNotBefore) return;
    this.#sweepNotBefore = now + sweepIntervalMs;
    // Keys that are due already are retried in the order of their offsets.
    const soon = this.backoffs
      .dueBy(now + sweepAheadMs)
      .sort((a, b) => Math.max(now, a.dueAt) - Math.max(now, b.dueAt));
    this.cache.startSweep([...this.#unread, ...soon.map(({ offset }) => this.#headAt(offset))]);
  }

  /** The key has no unfinished record below `offset`, unless the log has deleted it. It must not be ready. */
  #moveHead(key: KeyCursor, offset: number): void {
    assert(offset >= key.offset, "a key's head only moves forward");
    const { cache } = this;
    this.#unlist(key);
    if (key.wasAcquired) this.#delivered.delete(key.offset);
    key.attempt = undelivered;
    key.wasAcquired = false;
    key.offset = Math.max(offset, this.#logStart);
    if (offset < this.#logStart) {
      cache.evict(key);
      key.wasTrimmed = this.isDirty = true;
    }
    const isRead = key.readTo > key.last;
    const countMax = isRead ? key.cached.length : key.last + 1 - key.offset;
    if (key.count > countMax) {
      if (key.wasTrimmed || this.isCompacted) this.deletedCount += key.count - countMax;
      this.isDirty = true;
    }
    key.count = isRead ? countMax : Math.max(1, Math.min(key.count, countMax));
    key.wasTrimmed &&= !isRead;
    cache.forgetGaps(key, key.count > 0 ? key.offset : Infinity);
    if (key.count > 0) return this.#list(key);
    this.#keys.delete(key.digest);
    this.#active.delete(key);
    cache.swept.delete(key);
  }

  /** The key must not be ready. */
  #setAttempt(key: KeyCursor, attempt: Attempt): void {
    this.#unlist(key);
    key.attempt = attempt;
    this.#list(key);
  }

  /** Adds a key to the sets and counts that its state selects. */
  #list(key: KeyCursor): void {
    const { attempt } = key;
    this.tally(attempt, 1);
    if (attempt.kind === "backoff") {
      this.#waitingCount += key.count;
      this.#active.delete(key);
    } else this.#active.add(key);
    if (attempt.kind !== "available") return;
    if (key.cached.length > 0) this.#ready.add(key);
    else this.#unread.add(key);
  }

  #unlist(key: KeyCursor): void {
    const { attempt } = key;
    this.tally(attempt, -1);
    if (attempt.kind === "backoff") this.#waitingCount -= key.count;
    else if (attempt.kind === "available") this.#unread.delete(key);
  }
}

function isWaiting({ attempt }: KeyCursor): boolean {
  return attempt.kind === "backoff";
}

function lacksHead(key: KeyCursor): boolean {
  return isWaiting(key) && key.cached.length === 0;
}
