// Fetch sessions (KIP-227) cache a client's partitions so that its requests list only changes.
//
// As in Kafka, a session is independent of the connection that created it. The cache is bounded in
// sessions and in partitions. When it is full, sessions idle for two minutes are evicted; if there
// are none, the client fetches without a session.

import { noTopicId, type PartitionIndex, type TopicId } from "../../../base/ids.ts";
import {
  fetchSessionIdleMs,
  fetchSessionPartitionsMax,
  fetchSessionsPartitionsMax,
  topicNameMax,
} from "../../../base/limits.ts";
import type { Random } from "../../../base/random.ts";

/**
 * One partition of a fetch or a session. Keep it to 16 fields: with more, construction takes over
 * twice as long, and there can be hundreds of thousands.
 */
export class FetchPartition {
  readonly name: string;
  readonly id: TopicId;
  readonly partition: PartitionIndex;
  fetchOffset = 0;
  bytesMax = 0;
  currentLeaderEpoch = -1;
  lastFetchedEpoch = -1;
  /** -1 = unknown topic or partition. */
  slot = -1;
  code = 0;
  highWatermark = -1;
  logStart = -1;
  divergingEpoch = -1;
  divergingEnd = -1;
  /** Valid only during the step that delivers the read. */
  records: Uint8Array | null = null;
  /** The values last sent in this session, or -2 before the first response. */
  lastSentHighWatermark = -2;
  lastSentLogStart = -2;

  constructor(name: string, id: TopicId, partition: PartitionIndex) {
    this.name = name;
    this.id = id;
    this.partition = partition;
  }
}

export function partKey(name: string, id: TopicId, partition: PartitionIndex): string {
  return id === noTopicId ? `${partition}/${name}` : `${partition}#${id}`;
}

export class FetchSession {
  readonly id: number;
  readonly principal: string;
  epoch = 1;
  lastUsed = 0;
  /** A fetch is in flight and is using `parts`. */
  isBusy = false;
  readonly parts = new Map<string, FetchPartition>();
  constructor(id: number, principal: string) {
    this.principal = principal;
    this.id = id;
  }

  /**
   * Moves partitions that returned records to the end, so that max_bytes does not starve the rest.
   */
  rotate(parts: readonly FetchPartition[]): void {
    for (const part of parts) {
      if (part.records === null || part.records.byteLength === 0) continue;
      const key = partKey(part.name, part.id, part.partition);
      if (this.parts.delete(key)) this.parts.set(key, part);
    }
  }
}

export class FetchSessions {
  readonly #random: Random;
  readonly #slots: number;
  /** Least recently used first. */
  readonly #sessions = new Map<number, FetchSession>();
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

  /** Creates a session. Returns null if the cache has no space for it. */
  open(principal: string, parts: readonly FetchPartition[], now: number): FetchSession | null {
    if (parts.length > fetchSessionPartitionsMax) return null;
    // Do not cache names that are too long to be topics.
    if (parts.some((part) => part.name.length > topicNameMax)) return null;
    while (this.#isFull(parts.length)) if (!this.#evict(now)) return null;
    let id = 0;
    while (id === 0 || this.#sessions.has(id)) id = this.#random.below(0x7fffffff);
    const session = new FetchSession(id, principal);
    for (const part of parts) session.parts.set(partKey(part.name, part.id, part.partition), part);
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
    const count = change(session) ? session.parts.size : Number.MAX_SAFE_INTEGER;
    if (count > fetchSessionPartitionsMax) return false;
    while (this.#isFull(count)) if (!this.#evict(now)) return false;
    this.#sessions.set(session.id, session);
    this.#partitions += count;
    return true;
  }

  close(id: number): void {
    const session = this.#sessions.get(id);
    if (session === undefined) return;
    this.#sessions.delete(id);
    this.#partitions -= session.parts.size;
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
