// Fetch sessions (KIP-227) cache a client's partitions so that its requests list only changes.
//
// As in Kafka, a session is independent of the connection that created it. The cache is bounded in
// sessions and in partitions. When it is full, sessions unused for two minutes are evicted; if there
// are none, the client fetches without a session.
//
// A session's partition is *idle* if its last evaluation found nothing to report, and *active*
// otherwise. A fetch evaluates only active partitions (ADR 56).
//
// Invariant: evaluating an idle partition would find nothing to report. Every event that could
// change this activates the partition first.

import { noTopicId, type PartitionIndex, type Slot, type TopicId } from "../../../base/ids.ts";
import {
  fetchSessionIdleMs,
  fetchSessionPartitionsMax,
  fetchSessionsPartitionsMax,
  topicNameMax,
} from "../../../base/limits.ts";
import type { Random } from "../../../base/random.ts";
import type { FetchPartition } from "./fetch_partition.ts";

export function partKey(name: string, id: TopicId, partition: PartitionIndex): string {
  return id === noTopicId ? `${partition}/${name}` : `${partition}#${id}`;
}

/** The idle partitions of all sessions, by slot. */
type IdleIndex = Map<Slot, Map<FetchPartition, FetchSession>>;

export class FetchSession {
  readonly id: number;
  readonly principal: string;
  epoch = 1;
  lastUsed = 0;
  /** Set while a fetch is in flight. Tells that fetch about each partition that becomes active. */
  onActivated: ((part: FetchPartition) => void) | null = null;
  readonly #parts = new Map<string, FetchPartition>();
  readonly #active = new Set<FetchPartition>();
  readonly #idle: IdleIndex;
  #conditions: readonly unknown[] = [];
  #nextRank = 0;
  #isClosed = false;

  constructor(id: number, principal: string, idle: IdleIndex) {
    this.principal = principal;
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
    return this.onActivated !== null;
  }

  add(part: FetchPartition): void {
    this.#parts.set(partKey(part.name, part.id, part.partition), part);
    this.#active.add(part);
    this.moveToEnd(part);
  }

  forget(key: string): void {
    const part = this.#parts.get(key);
    if (part === undefined) return;
    this.activate(part);
    this.#active.delete(part);
    this.#parts.delete(key);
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
    return [...this.#active].sort((a, b) => a.rank - b.rank);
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
    this.onActivated?.(part);
  }

  /** Leaves the idle index for good. A fetch in flight continues with all partitions active. */
  close(): void {
    this.#isClosed = true;
    this.#activateAll();
  }

  #activateAll(): void {
    for (const part of this.#parts.values()) this.activate(part);
  }
}

export class FetchSessions {
  readonly #random: Random;
  readonly #slots: number;
  /** Least recently used first. */
  readonly #sessions = new Map<number, FetchSession>();
  readonly #idle: IdleIndex = new Map();
  /** Total over all sessions. */
  #partitions = 0;

  constructor(random: Random, slots: number) {
    this.#random = random;
    this.#slots = slots;
  }

  get partitions(): number {
    return this.#partitions;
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
  open(principal: string, parts: readonly FetchPartition[], now: number): FetchSession | null {
    // Do not cache names that are too long to be topics.
    if (parts.some((part) => part.name.length > topicNameMax)) return null;
    if (!this.#makeSpace(parts.length, now)) return null;
    let id = 0;
    while (id === 0 || this.#sessions.has(id)) id = this.#random.below(0x7fffffff);
    const session = new FetchSession(id, principal, this.#idle);
    for (const part of parts) session.add(part);
    session.lastUsed = now;
    this.#sessions.set(id, session);
    this.#partitions += parts.length;
    return session;
  }

  /**
   * Starts the session's next fetch, with `change` adding and removing partitions. Returns false,
   * and drops the session, if it no longer fits in the cache.
   */
  advance(session: FetchSession, now: number, change: (session: FetchSession) => boolean): boolean {
    session.epoch = session.epoch === 0x7fffffff ? 1 : session.epoch + 1;
    session.lastUsed = now;
    this.#sessions.delete(session.id);
    this.#partitions -= session.parts.size;
    if (!change(session) || !this.#makeSpace(session.parts.size, now)) {
      session.close();
      return false;
    }
    this.#sessions.set(session.id, session);
    this.#partitions += session.parts.size;
    return true;
  }

  close(id: number): void {
    const session = this.#sessions.get(id);
    if (session === undefined) return;
    this.#sessions.delete(id);
    this.#partitions -= session.parts.size;
    session.close();
  }

  #makeSpace(partitions: number, now: number): boolean {
    if (partitions > fetchSessionPartitionsMax) return false;
    while (this.#isFull(partitions)) if (!this.#evict(now)) return false;
    return true;
  }

  /** Whether another session with this many partitions would exceed a limit. */
  #isFull(partitions: number): boolean {
    return (
      this.#sessions.size >= this.#slots ||
      this.#partitions + partitions > fetchSessionsPartitionsMax
    );
  }

  #evict(now: number): boolean {
    for (const session of this.#sessions.values()) {
      if (now - session.lastUsed < fetchSessionIdleMs) return false;
      this.close(session.id);
      return true;
    }
    return false;
  }
}
