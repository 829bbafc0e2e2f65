// The newest records of a topic, fetched once for all of this node's subscribers that are caught up
// (ADR 171).
//
// A shared reader fetches only while a subscriber waits at its end. It wakes the subscribers a few at a
// time, and fetches again once it has woken them all. So a node that cannot keep up sends larger pages
// less often.
//
// Invariants:
// - Each kept range starts where the one before it ends, and the last one ends at `end`.
// - The newest range is kept at least until all of its waiters have been woken.
// - A shared reader waits for no subscriber, and checks no access. `Subscription` does that for each
//   client.
// - No subscriber waits long for another owner's memory. A shared reader without room closes, and its
//   subscribers then read for themselves.

import { internalCaller } from "../../contracts/host/node_contract.ts";
import type { Topic } from "../../core/metadata/metadata.ts";
import type { Holding } from "../../limits/budget.ts";
import {
  eventPingMs,
  sharedFetchBytes,
  sharedPageMs,
  sharedPagesMax,
} from "../../limits/limits.ts";
import { Page } from "../../record_codec/record_codec.ts";
import { abbreviate } from "../../text/abbreviate.ts";
import type { Isolation } from "../../wire/markers.ts";
import type { Gateway } from "../gateway/gateway.ts";
import { Poll, streamRecordsMaxOf } from "../gateway/poll.ts";
import { Session } from "../gateway/session.ts";
import { type Body, isAtOrBefore, type Offsets, positionsOf, PageRange } from "./page_range.ts";

/** How long a shared reader waits for room. It outlasts the fetch of another one. */
const roomWaitMs = 250;
/** A principal can fill a string of the messages between nodes. */
const ownerCharsMax = 1024;
/**
 * The part of the `responses` pool that the shared readers may fill with older ranges and with
 * renderings.
 */
const keptFraction = 1 / 8;
/** What one turn of the event loop delivers, so that other requests wait for under a millisecond. */
const wakesPerTurn = { count: 32, bytes: 512 * 1024 } as const;

/**
 * A fetch costs the data thread about 10 µs for each partition, however few records it returns. At the end
 * of a topic, the next fetch therefore starts no sooner than this after the last range, for each partition.
 * Otherwise a hundred records per second in 500 partitions would take half of the thread.
 */
const lingerMsPerPartition = 0.05;
/** A topic with few partitions needs no timer. */
const lingerMsMin = 2;

/** A subscriber that waits for the shared reader's next range. */
export interface Waiter {
  /** From `keyTextOf`. Only a range with that key wakes the waiter. Null: every range does. */
  readonly key: string | null;
  /** Set when the wait ends. There is no record for the waiter between its start and this position. */
  resumeAt: Offsets | null;
  wake(): void;
}

/** What a subscriber takes at once. */
export interface Selection {
  readonly key: string | null;
  readonly countMax: number;
  readonly bytesMax: number;
}

interface Kept {
  readonly range: PageRange;
  /** Monotonic ms. */
  readonly fetchedAt: number;
  bytes: number;
}

/** The shared readers of one node. */
interface Readers {
  readonly byId: Map<string, SharedReader>;
  /** Of their ranges and renderings. */
  keptBytes: number;
}

const readersByGateway = new WeakMap<Gateway, Readers>();

export class SharedReader {
  /** Reads and renders as the node. */
  readonly session: Session;
  end: Offsets;
  /** False while the topic has more records than one fetch has returned. */
  isAtEnd = true;
  /** Set if a fetch has failed. The shared reader is then closed. */
  failure: unknown = null;
  readonly #id: string;
  readonly #all: Readers;
  readonly #poll: Poll;
  readonly #memory: Holding;
  readonly #kept: Kept[] = [];
  readonly #waiters = new Map<string | null, Set<Waiter>>();
  readonly #timer: Timer;
  /** The renderings that are in progress for the subscribers that were woken last. */
  #renderings: Promise<unknown>[] = [];
  #state: "idle" | "fetching" | "waking" | "closed" = "idle";
  /** When a subscriber last began or ended a wait, in monotonic ms. */
  #usedAt: number;
  /** By `performance.now`. */
  #nextFetchAt = 0;

  /** `id` must differ for different topics, marks, sets of partitions and isolation levels. */
  static find(gateway: Gateway, id: string): SharedReader | undefined {
    return readersByGateway.get(gateway)?.byId.get(id);
  }

  /**
   * Replaces the shared reader with this `id`, which must have no waiters. All shared readers that one
   * owner's subscribers have started are charged to one further owner, which has no privileges.
   */
  constructor(starter: Session, id: string, topic: Topic, start: Offsets, isolation?: Isolation) {
    const { gateway } = starter;
    const owner = `shared reads of ${abbreviate(starter.owner, ownerCharsMax)}`;
    const replaced = SharedReader.find(gateway, id);
    if (replaced !== undefined) replaced.#close();
    this.#all = readersByGateway.getOrInsert(gateway, { byId: new Map(), keptBytes: 0 });
    this.#all.byId.set(id, this);
    this.#id = id;
    this.end = start;
    this.session = new Session(gateway, { ...internalCaller, clientAddress: owner });
    this.session.fallbackMs = roomWaitMs;
    this.session.release();
    const positions = positionsOf(start);
    this.#poll = new Poll(this.session, topic, positions, sharedFetchBytes, false, isolation);
    this.#memory = gateway.budgets.responses.hold(owner);
    this.#usedAt = gateway.now();
    this.#timer = setInterval(() => this.#expire(), sharedPageMs / 2).unref();
  }

  get isClosed(): boolean {
    return this.#state === "closed";
  }

  get hasWaiters(): boolean {
    return this.#waiters.size > 0 || this.#state === "waking";
  }

  /**
   * Returns what the shared reader has after `position`, which may be no record. Returns null if it no
   * longer has the records at that position, or if the first range exceeds the selection.
   */
  rangeAfter(position: Offsets, selection: Selection): PageRange | null {
    let index = this.#kept.findLastIndex(({ range }) => range.start === position);
    const isAligned = index >= 0;
    if (!isAligned)
      index = this.#kept.findLastIndex(({ range }) => isAtOrBefore(range.start, position));
    const first = this.#kept[index]?.range;
    const joined = first && this.#joinFrom(index, selection);
    if (!joined) return null;
    return isAligned || isAtOrBefore(position, first.start) ? joined : joined.after(position);
  }

  #joinFrom(index: number, { key, countMax, bytesMax }: Selection): PageRange | null {
    const selected: PageRange[] = [];
    let count = 0;
    let bytes = 0;
    let last: PageRange | null = null;
    for (const { range } of this.#kept.slice(index)) {
      const own = key === null ? range : range.byKey.get(key);
      count += own?.page.count ?? 0;
      bytes += own?.page.size ?? 0;
      // A subscriber's own fetch of that size could decompress to as much as the first range.
      const isTooLarge = bytes > bytesMax && (selected.length > 0 || bytesMax < sharedFetchBytes);
      if (count > countMax || isTooLarge) break;
      if (own !== undefined) selected.push(own);
      last = range;
    }
    if (last === null) return null;
    const [first, ...later] = selected;
    if (first !== undefined) return first.join(later, last);
    const { end, isAtEnd, tag } = last;
    return new PageRange(new Page(), { start: end, end, isAtEnd, tag });
  }

  /**
   * Lets other subscribers find a rendering of a range. One that the shared reader's own `session`
   * makes is always kept, because there are few of those for each range. A client's is kept while there
   * is room.
   */
  keep(range: PageRange, id: string, body: Promise<Body>, isOwn: boolean): Promise<Body> {
    const bodies = (range.bodies ??= new Map()).set(id, body);
    const onRendered = (bytes: Body): void => {
      // The newest range is the last to be dropped.
      const newest = this.#kept.at(-1);
      if (newest === undefined || !(isOwn || this.#hasRoom(bytes.length)))
        return void bodies.delete(id);
      bodies.set(id, bytes);
      newest.bytes += bytes.length;
      this.#charge(bytes.length);
    };
    const settled = body.then(onRendered, () => bodies.delete(id));
    if (isOwn && this.#state === "waking") this.#renderings.push(settled);
    return body;
  }

  /** Whether all shared readers together may keep this much more. */
  #hasRoom(bytes: number): boolean {
    const { responses } = this.session.gateway.budgets;
    return this.#all.keptBytes + bytes <= keptFraction * responses.capacity;
  }

  #charge(bytes: number): void {
    this.#all.keptBytes += bytes;
    this.#memory.resize(this.#memory.amount + bytes);
  }

  #dropOldest(): void {
    this.#charge(-(this.#kept.shift()?.bytes ?? 0));
  }

  /** The waiter must have all records up to `end`, and the shared reader must not be closed. */
  wait(waiter: Waiter): void {
    this.#waiters.getOrInsertComputed(waiter.key, newSet).add(waiter);
    if (this.#state === "idle") void this.#run();
  }

  /** Ends a wait without waking the waiter. */
  leave(waiter: Waiter): void {
    this.#usedAt = this.session.gateway.now();
    if (waiter.resumeAt !== null) return;
    waiter.resumeAt = this.end;
    const waiters = this.#waiters.get(waiter.key);
    if (waiters?.delete(waiter) && waiters.size === 0) this.#waiters.delete(waiter.key);
  }

  async #run(): Promise<void> {
    try {
      while (this.#waiters.size > 0) {
        this.#state = "fetching";
        const range = await this.#fetch();
        if (this.isClosed) return;
        if (range === null) continue;
        this.#state = "waking";
        await this.#wake(this.#append(range), range.page.size);
        while (this.#kept.length > (this.#hasRoom(0) ? sharedPagesMax : 0)) this.#dropOldest();
      }
      this.#state = "idle";
    } catch (error) {
      this.failure = error;
      this.#close();
      await this.#wake(this.#takeWaiters([...this.#waiters.keys()]), 0);
    }
  }

  /** Returns null if the topic has not grown. */
  async #fetch(): Promise<PageRange | null> {
    const poll = this.#poll;
    const lingerMs = this.isAtEnd ? this.#nextFetchAt - performance.now() : 0;
    if (lingerMs >= lingerMsMin) await Bun.sleep(lingerMs);
    const { mark } = poll;
    const page = await poll.next(streamRecordsMaxOf(this.end.size), eventPingMs);
    // Each subscriber must check its own position before it gets a range from after a loss.
    if (poll.mark !== mark) throw new Error("the topic has lost records");
    page.parts = page.copyParts();
    poll.holdRendered(0);
    const { isAtEnd, tag } = poll;
    this.isAtEnd = isAtEnd;
    if (isAtOrBefore(poll.positions, this.end)) return null;
    this.#nextFetchAt = performance.now() + lingerMsPerPartition * this.end.size;
    const start = this.end;
    const end = new Map(poll.positions);
    return new PageRange(page, { start, end, isAtEnd, tag, isFetched: true });
  }

  /** Returns the waiters that the range has records for. The others pass it without any work. */
  #append(range: PageRange): Waiter[] {
    const hasKeys = this.#waiters.size > (this.#waiters.has(null) ? 1 : 0);
    const waiters = this.#takeWaiters([null, ...(hasKeys ? range.byKey.keys() : [])]);
    this.end = range.end;
    this.#kept.push({ range, fetchedAt: this.session.gateway.now(), bytes: range.memoryBytes });
    this.#charge(range.memoryBytes);
    return waiters;
  }

  #takeWaiters(keys: readonly (string | null)[]): Waiter[] {
    const taken: Waiter[] = [];
    for (const key of keys) {
      for (const waiter of this.#waiters.get(key) ?? []) {
        waiter.resumeAt = this.end;
        taken.push(waiter);
      }
      this.#waiters.delete(key);
    }
    return taken;
  }

  /** A waiter does its work in the microtasks that follow its wake. */
  async #wake(waiters: readonly Waiter[], pageBytes: number): Promise<void> {
    const count = Math.min(wakesPerTurn.count, Math.ceil(wakesPerTurn.bytes / (pageBytes + 1)));
    for (let first = 0; first < waiters.length; first += count) {
      for (const waiter of waiters.slice(first, first + count)) waiter.wake();
      await this.session.gateway.laterSlice(this.session.owner);
      // Otherwise all subscribers would continue together when a worker has rendered their page.
      if (this.#renderings.length > 0) await Promise.all(this.#renderings.splice(0));
    }
  }

  #expire(): void {
    if (this.#state === "waking") return;
    const since = this.session.gateway.now() - sharedPageMs;
    while ((this.#kept[0]?.fetchedAt ?? since) < since) this.#dropOldest();
    if (this.#waiters.size === 0 && this.#usedAt < since) this.#close();
  }

  #close(): void {
    if (this.isClosed) return;
    this.#state = "closed";
    this.#all.byId.delete(this.#id);
    clearInterval(this.#timer);
    this.#poll.stop();
    this.#kept.length = 0;
    this.#charge(-this.#memory.amount);
  }
}

const newSet = (): Set<Waiter> => new Set();
