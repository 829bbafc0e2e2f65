// One client's read of a topic that waits for records: a long poll, an event stream or an RPC stream
// (ADR 171).
//
//   behind ── its own read reaches the end ──► joining ── it meets the shared reader ──► shared
//      ▲                                          │                                        │
//      └──────────────── the shared reader cannot serve it ────────────────────────────────┘
//
// A client that is behind goes straight to `shared` if the shared reader still has its records. In every
// state, its own session is authorized and charged.

import type { Topic } from "../../core/metadata/metadata.ts";
import type { Holding } from "../../limits/budget.ts";
import { readBytesMin, sharedPageMs } from "../../limits/limits.ts";
import { type Formats, keyTextOf, type Layout, Page } from "../../record_codec/record_codec.ts";
import { defaultIsolation } from "../../wire/markers.ts";
import { pageRatio } from "../gateway/fetch_memory.ts";
import { Poll, streamRecordsMaxOf } from "../gateway/poll.ts";
import { checkMark, checkTopicExists, type Selection, topicTagOf } from "../gateway/positions.ts";
import { Problem, shuttingDown } from "../gateway/problems.ts";
import type { Session } from "../gateway/session.ts";
import { renderPage } from "./record_workers.ts";
import { type Body, isAtOrBefore, type Offsets, positionsOf, PageRange } from "./page_range.ts";
import { SharedReader, type Waiter } from "./shared_reader.ts";
import { markOf } from "../../contracts/operations/offset_marks.ts";

export interface ReadOptions extends Selection {
  readonly bytesMax: number;
  /** See `Poll`. */
  readonly clamp: boolean;
  readonly format: Format;
}

/** How a client wants its pages rendered. */
export interface Format extends Formats {
  /**
   * Two formats with the same ID, key format and value format render every range alike. Null for a format
   * with a part that a client chooses freely, whose renderings are not shared.
   */
  readonly id: string | null;
  layoutOf(range: PageRange): Layout;
}

export interface Delivery {
  readonly body: Body;
  /** Whether other clients may get the same array. */
  readonly isShared: boolean;
  readonly count: number;
  /** The position after the page, as a `from` value. */
  readonly next: string;
  readonly isAtEnd: boolean;
}

type State =
  /** Reads with a `Poll` of its own. */
  | { readonly kind: "behind" }
  /**
   * Its own read has found it at the end, at `since` in monotonic ms. It may start a shared reader, or
   * wait for one that has yet to reach its position.
   */
  | { readonly kind: "joining"; readonly since: number }
  /** Its position comes from this reader, so it needs no fetch to validate it. */
  | { readonly kind: "shared"; readonly reader: SharedReader };

const behind: State = { kind: "behind" };

/** One call for a page. */
type Demand = { readonly countMax: number; readonly deadline: number } & (
  | { readonly kind: "stream" }
  /** Its only page continues the rotation of `from`. */
  | { readonly kind: "long-poll"; readonly from: string }
);

/** `reader` is the shared reader that has the range, or null if the client has read it itself. */
interface Found {
  readonly range: PageRange;
  readonly reader: SharedReader | null;
}

export class Subscription {
  /** The bytes that the client's own reads have examined, after decompression. */
  scannedBytes = 0;
  /** Set by `stop`. It has the name that an `AbortSignal` gives it. */
  aborted = false;
  readonly #session: Session;
  readonly #topic: Topic;
  readonly #options: ReadOptions;
  readonly #key: string | null;
  readonly #formatId: string;
  readonly #disown: () => void;
  #position: Offsets;
  /** The topic's mark under which `#position` was read. */
  #mark: string;
  #readerId: string;
  #state = behind;
  /** It stays between the client's own reads, with what they have fetched and not yet delivered. */
  #poll: Poll | null = null;
  #waiter: Waiter | null = null;
  #rendered: Holding | null = null;

  /** The end of the session stops the subscription. */
  constructor(session: Session, topic: Topic, position: Offsets, options: ReadOptions) {
    // The session then withholds every page after this permission has ended.
    session.authorize("Read", "Topic", topic.name);
    const { key, format } = options;
    this.#session = session;
    this.#topic = topic;
    this.#options = options;
    this.#position = position;
    this.#mark = markOf(topic);
    this.#key = key === undefined ? null : keyTextOf(key);
    this.#formatId = `${format.keyFormat} ${format.valueFormat} ${format.id}`;
    this.#readerId = this.#readerIdOf();
    this.#disown = session.adopt(this);
  }

  /** A pending read rejects with `shutting-down`. */
  stop(): void {
    this.aborted = true;
    this.#stopPoll();
    this.#rendered?.resize(0);
    this.#waiter?.wake();
    this.#disown();
  }

  /** For an idle stream. Ends its wait if it has lost its access, or if its topic has changed. */
  recheck(): void {
    if (this.aborted) return;
    const topic = this.#session.gateway.describeTopic(this.#topic.name);
    if (topic?.id !== this.#topic.id || this.#lacksPartitionsOf(topic) || this.#hasOldMark)
      this.#waiter?.wake();
    try {
      this.#session.checkAccess();
    } catch {
      // The pending read, or else the next one, repeats the check and rejects with its problem.
      this.stop();
    }
  }

  /** The current position, as a `from` value. */
  get next(): string {
    return this.#nothing().range.next;
  }

  /** Returns a page without records, at the current position. */
  renderPosition(): Promise<Delivery> {
    return this.#deliver(this.#nothing());
  }

  /**
   * Returns the next page of a stream, with up to `limit` records. It waits up to `waitMs` for the first
   * one. With a key, a page can also be empty because a bounded scan has found nothing.
   */
  async nextPage(waitMs: number, limit = Infinity): Promise<Delivery> {
    this.#rendered?.resize(0);
    const countMax = Math.min(limit, streamRecordsMaxOf(this.#position.size));
    const demand = { kind: "stream", countMax, deadline: performance.now() + waitMs } as const;
    this.#checkTopic();
    const found = await (waitMs === 0 ? this.#readAlone(demand, 0) : this.#waitForRange(demand));
    const delivery = await this.#deliver(found);
    this.#poll?.holdRendered(0);
    return delivery;
  }

  /** Like `nextPage`, for a client that reads no further page. `from` is where it started. */
  async longPoll(waitMs: number, countMax: number, from: string): Promise<Delivery> {
    const deadline = performance.now() + waitMs;
    this.#checkTopic();
    const demand = { kind: "long-poll", from, countMax, deadline } as const;
    const found = await this.#waitForRange(demand).finally(() => this.stop());
    const delivery = await this.#deliver(found);
    found.range.page.free();
    return delivery;
  }

  /** Charges what the caller keeps of the last page, until it reads the next one or stops. */
  holdRendered(bytes: number): void {
    const { gateway, owner } = this.#session;
    if (!this.aborted) (this.#rendered ??= gateway.budgets.responses.hold(owner)).resize(bytes);
  }

  async #waitForRange(demand: Demand): Promise<Found> {
    const { gateway, throttle } = this.#session;
    const remainingMs = (): number => Math.max(0, Math.ceil(demand.deadline - performance.now()));
    if (gateway.quotas.isActive) await throttle.pause("consumer_byte_rate", this);
    for (let hasReadAlone = false, hasWaited = false; ;) {
      if (this.aborted || gateway.isDraining) throw shuttingDown();
      this.#checkMark();
      const current = SharedReader.find(gateway, this.#readerId);
      const taken = current ? this.#takeFrom(current, demand, hasWaited) : null;
      if (taken?.range.page.count === 0) continue;
      if (taken !== null) return taken;

      const reader = this.#readerToWaitAt(current);
      if (reader === null) {
        const own = await this.#readAlone(demand, hasReadAlone ? remainingMs() : 0);
        if (own.range.page.count > 0 || !own.range.isAtEnd || remainingMs() === 0) return own;
        hasReadAlone = true;
        continue;
      }

      const hasTimedOut = await this.#waitAt(reader, remainingMs());
      hasWaited = true;
      this.#checkTopic();
      if (reader.failure instanceof Problem && sharedFailures.has(reader.failure.slug))
        throw reader.failure;
      if (reader.isClosed) return this.#readAlone(demand, remainingMs());
      // A page must not omit a record that was acknowledged before its request, however short its wait.
      if (hasTimedOut)
        return demand.kind === "stream" ? this.#nothing() : this.#readAlone(demand, 0);
    }
  }

  /**
   * Returns null unless the client is caught up, and the shared reader will be next to have its
   * records.
   */
  #readerToWaitAt(reader: SharedReader | undefined): SharedReader | null {
    if (this.#position === reader?.end) return reader;
    if (!this.#isJoining || (reader !== undefined && !this.#hasAllOf(reader))) return null;
    // The client is ahead of the shared reader, which may be working through a backlog.
    if (reader?.hasWaiters) return reader.isAtEnd ? reader : null;
    return new SharedReader(
      this.#session,
      this.#readerId,
      this.#topic,
      this.#position,
      this.#options.isolation,
    );
  }

  /**
   * Adopts the shared reader's end if that equals the position, so that later comparisons cost nothing.
   */
  #hasAllOf({ end }: SharedReader): boolean {
    if (this.#position === end) return true;
    if (!isAtOrBefore(end, this.#position)) return false;
    if (isAtOrBefore(this.#position, end)) this.#position = end;
    return true;
  }

  /** Returns null if the reader cannot serve the client. The range may have no records. */
  #takeFrom(reader: SharedReader, demand: Demand, hasWaited: boolean): Found | null {
    const { gateway, owner, throttle } = this.#session;
    // A page may say that it is at the end only of what was fetched after its request began.
    const needsFreshEnd = demand.kind === "long-poll" && !hasWaited;
    if (this.#hasAllOf(reader) || (needsFreshEnd && !reader.hasWaiters)) return null;
    const position = this.#position;
    const state = this.#state;
    const isJoining = this.#isJoining;
    // Only the leader knows whether the key has been erased since the shared reader got its records.
    if (state.kind === "behind" && this.#key !== null && this.#topic.configs.isErasable)
      return null;
    // Only a fetch can tell whether a position beyond the shared reader exists, or what replaces a
    // deleted one.
    if (!isJoining && !(state.kind === "shared" && state.reader === reader))
      if (!isAtOrBefore(position, reader.end) || gateway.isTrimmed(this.#topic, position))
        return null;
    const range = reader.rangeAfter(position, {
      key: this.#key,
      countMax: demand.countMax,
      bytesMax: this.#options.bytesMax,
    });
    if (range === null) return null;
    const { size, count } = range.page;
    const { responses } = gateway.budgets;
    if (size > readBytesMin && !responses.canCharge(owner, pageRatio * size)) return null;
    if (count === 0 && isAtOrBefore(range.end, position)) return null;
    this.#stopPoll();
    throttle.charge("consumer_byte_rate", size);
    this.#position = range.end;
    const isStillAhead = isJoining && !isAtOrBefore(range.end, reader.end);
    if (!isStillAhead) this.#share(reader);
    return { range: needsFreshEnd ? range.openEnded : range, reader };
  }

  #share(reader: SharedReader): void {
    this.#state = { kind: "shared", reader };
  }

  /** Resolves to whether the time has passed without a range. */
  #waitAt(reader: SharedReader, waitMs: number): Promise<boolean> {
    this.#stopPoll();
    this.#session.park();
    const isAligned = this.#position === reader.end;
    const { promise, resolve } = Promise.withResolvers<boolean>();
    const wake = (): void => {
      if (this.#waiter !== waiter) return;
      const hasTimedOut = waiter.resumeAt === null;
      this.#waiter = null;
      clearTimeout(timer);
      reader.leave(waiter);
      if (isAligned) {
        this.#position = waiter.resumeAt ?? reader.end;
        this.#share(reader);
      }
      resolve(hasTimedOut);
    };
    // A client that is ahead of the shared reader needs every range, to notice when the two meet.
    const waiter: Waiter = { key: isAligned ? this.#key : null, resumeAt: null, wake };
    const timer = setTimeout(wake, waitMs);
    this.#waiter = waiter;
    reader.wait(waiter);
    return promise;
  }

  async #readAlone(demand: Demand, waitMs: number): Promise<Found> {
    if (this.aborted) throw shuttingDown();
    this.#checkMark();
    const start = this.#position;
    const poll = (this.#poll ??= this.#startPoll(demand));
    const { scannedBytes } = poll;
    const isStream = demand.kind === "stream";
    let page: Page;
    try {
      page = await poll[isStream ? "next" : "readOnce"](demand.countMax, waitMs);
    } catch (error) {
      this.#checkTopic();
      throw error;
    }
    const { isAtEnd, tag } = poll;
    this.scannedBytes += poll.scannedBytes - scannedBytes;
    this.#state = isAtEnd ? { kind: "joining", since: this.#session.gateway.now() } : behind;
    const end = (this.#position = new Map(poll.positions));
    if (poll.mark !== this.#mark) this.#setMark(poll.mark);
    const next = isStream ? undefined : poll.cursor;
    return { range: new PageRange(page, { start, end, isAtEnd, tag }, next), reader: null };
  }

  #startPoll(demand: Demand): Poll {
    const { bytesMax, clamp, isolation, key } = this.#options;
    const positions = positionsOf(this.#position);
    const poll = new Poll(this.#session, this.#topic, positions, bytesMax, clamp, isolation, key);
    if (demand.kind === "long-poll") poll.resumeRotation(demand.from);
    return poll;
  }

  /** A client that has stalled while joining must not start a shared reader at its old position. */
  get #isJoining(): boolean {
    const state = this.#state;
    return state.kind === "joining" && this.#session.gateway.now() - state.since <= sharedPageMs;
  }

  #stopPoll(): void {
    this.#poll?.stop();
    this.#poll = null;
  }

  /** Throws if the topic was deleted. Partitions that the client has not read start at offset 0. */
  #checkTopic(): void {
    this.#session.checkAccess();
    if (this.aborted) throw shuttingDown();
    const topic = checkTopicExists(this.#session, this.#topic);
    this.#checkMark();
    if (!this.#lacksPartitionsOf(topic)) return;
    const position = this.#position;
    this.#position = new Map(topic.slots.keys().map((each) => [each, position.get(each) ?? 0]));
    this.#readerId = this.#readerIdOf();
    this.#state = behind;
    this.#stopPoll();
  }

  get #hasOldMark(): boolean {
    return this.#mark !== markOf(this.#topic);
  }

  /** Throws if the topic has lost records below the position. What was fetched before a loss is dropped. */
  #checkMark(): void {
    if (!this.#hasOldMark) return;
    checkMark(this.#topic, this.#position, this.#mark);
    this.#setMark(markOf(this.#topic));
    this.#state = behind;
    this.#stopPoll();
  }

  #setMark(mark: string): void {
    this.#mark = mark;
    this.#readerId = this.#readerIdOf();
  }

  /** The topic has grown, or no longer keeps the client's key in one partition. */
  #lacksPartitionsOf(topic: Topic): boolean {
    if (topic.slots.length <= this.#position.size || this.#options.partition !== undefined)
      return false;
    return this.#key === null || !topic.wasAlwaysKeyed;
  }

  #readerIdOf(): string {
    const { size } = this.#position;
    const partitions = size === 1 ? this.#position.keys().next().value : `all ${size}`;
    return `${this.#topic.id} ${this.#mark} ${partitions} ${this.#options.isolation ?? defaultIsolation}`;
  }

  #nothing(): Found {
    const start = this.#position;
    const tag = topicTagOf(this.#topic, this.#mark);
    const range = new PageRange(new Page(), { start, end: start, isAtEnd: false, tag });
    return { range, reader: null };
  }

  async #deliver({ range, reader }: Found): Promise<Delivery> {
    const isShared = reader !== null && range.page.count > 0 && this.#options.format.id !== null;
    const found = isShared ? this.#renderShared(range, reader) : this.#render(range, this.#session);
    const body = found instanceof Promise ? await found : found;
    this.#session.checkAccess();
    const { page, next, isAtEnd } = range;
    // The fetch of a shared reader is the node's own.
    const { gateway, caller } = this.#session;
    if (reader !== null && gateway.auditsTopicAccess)
      gateway.audit.record("topic-read", caller, { api: "HTTP", topic: this.#topic.name });
    return { body, isShared, count: page.count, next, isAtEnd };
  }

  #render(range: PageRange, session: Session): Promise<Body> {
    const { format } = this.#options;
    return renderPage(session, range.page, format.layoutOf(range), format);
  }

  /**
   * The shared reader renders its own ranges, so that no client waits for the memory or workers of
   * another.
   */
  #renderShared(range: PageRange, reader: SharedReader): Body | Promise<Body> {
    const { keyFormat, valueFormat } = this.#options.format;
    const needsSchemas = keyFormat === "schema" || valueFormat === "schema";
    if (needsSchemas || !range.isFetched) return this.#renderAsClient(range, reader, needsSchemas);
    const id = this.#formatId;
    return (
      range.bodies?.get(id) ?? reader.keep(range, id, this.#render(range, reader.session), true)
    );
  }

  /** Schemas have ACLs of their own, so only clients with the same permissions share their result. */
  async #renderAsClient(
    range: PageRange,
    reader: SharedReader,
    needsSchemas: boolean,
  ): Promise<Body> {
    const session = this.#session;
    const { principal, clientAddress } = session.caller;
    const { isEnabled, version } = session.gateway.authorizer;
    const access = needsSchemas && isEnabled ? `${version} ${clientAddress} ${principal}` : "";
    const id = `${this.#formatId} as ${access}`;
    const found = range.bodies?.get(id);
    if (found === undefined) return reader.keep(range, id, this.#render(range, session), false);
    if (!(found instanceof Promise)) return found;
    // The other client's login may end while its worker runs.
    const body = await found.catch(() => this.#render(range, session));
    await session.nextSlice();
    return body;
  }
}

/** A client's own read would meet these too, and thousands of them would only add load. */
const sharedFailures: ReadonlySet<string> = new Set(["not-leader", "shutting-down"]);
