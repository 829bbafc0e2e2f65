// Fetch sessions (KIP-227) cache a client's partitions so that its requests list only changes.
//
// As in Kafka, a session is independent of the connection that created it. The cache is bounded in
// sessions and by the `state` pool. When it is full, sessions unused for two minutes are evicted. If
// there are none, the client fetches without a session.
//
// A session's partition is *idle* if its last evaluation found nothing to report, and *active*
// otherwise. A fetch evaluates only active partitions. If it evaluated them all, a consumer of 2,000
// partitions would pay for each of them whenever one record arrives.
//
// A partition becomes active when a request lists it, when its metadata changes, and on any event
// that wakes a long poll. The whole session becomes active when one of the conditions that are
// passed to `select` changes, such as the ACLs.
//
// Invariant: evaluating an idle partition would find nothing to report. Every event that could
// change this activates the partition first, so a new input to the evaluation needs such an event.
// test/sim/broker/fetch_sessions.system.test.ts compares a session with one that never skips.

import type { Budget, Holding } from "../../../limits/budget.ts";
import type { Slot } from "../../../base/ids.ts";
import {
  fetchSessionIdleMs,
  fetchSessionPartitionsMax,
  topicNameMax,
} from "../../../limits/limits.ts";
import { partKey } from "../../../base/part_key.ts";
import type { Random } from "../../../base/random.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";
import type { Caller } from "../../../contracts/host/node_contract.ts";
import type { FetchPartition } from "./fetch_partition.ts";

const sessionBytes = 1024;

/** With its index entries. The name is also part of its key, and a character may take two bytes. */
function bytesOf(part: FetchPartition): number {
  return 400 + 4 * part.name.length;
}

/** The idle partitions of all sessions, by slot. */
type IdleIndex = Map<Slot, Map<FetchPartition, FetchSession>>;

export class FetchSession {
  readonly id: number;
  readonly principal: string;
  readonly owner: string;
  readonly memory: Holding;
  bytes = sessionBytes;
  epoch = 1;
  lastUsed = 0;
  /** The fetch in flight. */
  poll: { onActivated(part: FetchPartition): void; onClosed(): void } | null = null;
  readonly #parts = new Map<string, FetchPartition>();
  readonly #active = new Set<FetchPartition>();
  readonly #idle: IdleIndex;
  #conditions: readonly unknown[] = [];
  #nextRank = 0;
  #isClosed = false;

  constructor(id: number, caller: Caller, memory: Holding, idle: IdleIndex) {
    this.principal = caller.principal;
    this.owner = ownerOf(caller);
    this.memory = memory;
    this.id = id;
    this.#idle = idle;
  }

  /** By `partKey`. */
  get parts(): ReadonlyMap<string, FetchPartition> {
    return this.#parts;
  }

  get active(): ReadonlySet<FetchPartition> {
    return this.#active;
  }

  get isBusy(): boolean {
    return this.poll !== null;
  }

  add(part: FetchPartition): void {
    this.#parts.set(partKey(part.name, part.id, part.partition), part);
    this.#active.add(part);
    this.bytes += bytesOf(part);
    this.moveToEnd(part);
  }

  forget(key: string): void {
    const part = this.#parts.get(key);
    if (part === undefined) return;
    this.activate(part);
    this.#active.delete(part);
    this.#parts.delete(key);
    this.bytes -= bytesOf(part);
  }

  /** A partition that returned records is read last, so that max_bytes does not starve the rest. */
  moveToEnd(part: FetchPartition): void {
    part.rank = this.#nextRank++;
  }

  /**
   * Returns the partitions to evaluate, in reading order. `conditions` are the values that affect the
   * result of every partition. If one differs from the previous call, all partitions become active.
   */
  select(conditions: readonly unknown[]): FetchPartition[] {
    if (conditions.some((value, i) => value !== this.#conditions[i])) this.#activateAll();
    this.#conditions = conditions;
    const parts: FetchPartition[] = [];
    let isSorted = true;
    for (const part of this.#active) {
      isSorted &&= part.rank >= (parts.at(-1)?.rank ?? 0);
      parts.push(part);
    }
    return isSorted ? parts : parts.sort((a, b) => a.rank - b.rank);
  }

  markIdle(part: FetchPartition): void {
    if (this.#isClosed) return;
    const slot = part.slot as Slot; // proof: an unknown partition reports an error
    this.#active.delete(part);
    const idle = this.#idle.get(slot) ?? new Map<FetchPartition, FetchSession>();
    this.#idle.set(slot, idle.set(part, this));
  }

  activate(part: FetchPartition): void {
    const slot = part.slot as Slot; // proof: only used as a key
    const idle = this.#idle.get(slot);
    if (idle?.delete(part) !== true) return;
    if (idle.size === 0) this.#idle.delete(slot);
    this.#active.add(part);
    this.poll?.onActivated(part);
  }

  /** Leaves the idle index for good. A fetch in flight finishes with all partitions active. */
  close(): void {
    this.#isClosed = true;
    this.memory.resize(0);
    this.#activateAll();
    this.poll?.onClosed();
  }

  #activateAll(): void {
    for (const part of this.#parts.values()) this.activate(part);
  }
}

export class FetchSessions {
  readonly #random: Random;
  readonly #budget: Budget;
  readonly #slots: number;
  /** Least recently used first. */
  readonly #sessions = new Map<number, FetchSession>();
  readonly #idle: IdleIndex = new Map();

  constructor(random: Random, slots: number, budget: Budget) {
    this.#random = random;
    this.#budget = budget;
    this.#slots = slots;
  }

  get(id: number): FetchSession | undefined {
    return this.#sessions.get(id);
  }

  /** Makes every session evaluate the partition again. */
  activate(slot: Slot): void {
    const idle = this.#idle.get(slot);
    if (idle !== undefined) for (const [part, session] of idle) session.activate(part);
  }

  /** Whether the partition is idle in a session that is fetching now, or has been since `since`. */
  isPolled(slot: Slot, since: number): boolean {
    for (const session of this.#idle.get(slot)?.values() ?? [])
      if (session.isBusy || session.lastUsed >= since) return true;
    return false;
  }

  /** Creates a session. Returns null if the cache has no space for it. */
  open(caller: Caller, parts: readonly FetchPartition[], now: number): FetchSession | null {
    // Do not cache names that are too long to be topics.
    if (parts.some((part) => part.name.length > topicNameMax)) return null;
    const owner = ownerOf(caller);
    const bytes = parts.reduce((sum, part) => sum + bytesOf(part), sessionBytes);
    if (parts.length > fetchSessionPartitionsMax) return null;
    if (this.#sessions.size >= this.#slots && !this.evictUnused(now)) return null;
    if (!this.#makeRoom(owner, bytes, now)) return null;
    let id = 0;
    while (id === 0 || this.#sessions.has(id)) id = this.#random.below(0x7fffffff);
    const session = new FetchSession(id, caller, this.#budget.hold(owner), this.#idle);
    for (const part of parts) session.add(part);
    session.lastUsed = now;
    this.#sessions.set(id, session);
    session.memory.resize(session.bytes);
    return session;
  }

  /**
   * Starts the session's next fetch, with `change` adding and removing partitions. Returns false,
   * and drops the session, if it no longer fits in the cache.
   */
  advance(session: FetchSession, now: number, change: (session: FetchSession) => boolean): boolean {
    const { id, owner, memory } = session;
    session.epoch = session.epoch === 0x7fffffff ? 1 : session.epoch + 1;
    session.lastUsed = now;
    this.#sessions.delete(id);
    this.#sessions.set(id, session);
    const fits =
      change(session) &&
      session.parts.size <= fetchSessionPartitionsMax &&
      (session.bytes <= memory.amount || this.#makeRoom(owner, session.bytes - memory.amount, now));
    if (fits) memory.resize(session.bytes);
    else this.close(id);
    return fits;
  }

  close(id: number): void {
    const session = this.#sessions.get(id);
    if (session === undefined) return;
    this.#sessions.delete(id);
    session.close();
  }

  #makeRoom(owner: string, bytes: number, now: number): boolean {
    while (!this.#budget.canCharge(owner, bytes)) if (!this.evictUnused(now)) return false;
    return true;
  }

  /** Closes the least recently used session if it has been idle for long. Returns whether it did. */
  evictUnused(now: number): boolean {
    const oldest = this.#sessions.values().next().value;
    if (oldest === undefined || now - oldest.lastUsed < fetchSessionIdleMs) return false;
    this.close(oldest.id);
    return true;
  }
}
