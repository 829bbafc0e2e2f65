// Receives records from a share group for one HTTP request, without a member or a session (ADR 92).
//
// Records that were acquired and then dropped would stay locked and lose a delivery. So the request
// reserves its memory first, acquires from one leader at a time, and waits with fetches that acquire nothing.

import type { ShareFetchRequest } from "../../../../proto/kafka/78_share_fetch.ts";
import { checkResult, useQueue } from "../../../admin/admin.ts";
import { elementAt, viewOf } from "../../../base/arrays.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { type NodeId, type PartitionIndex, partitionIndex, slot } from "../../../base/ids.ts";
import { isStale } from "../../../base/retriable.ts";
import { decodedBytesMax, decodedHeadersMax } from "../../../limits/limits.ts";
import {
  AcknowledgeType,
  AcquireMode,
  putBackType,
  ShareSessionEpoch,
} from "../../../contracts/log/share.ts";
import type { Topic } from "../../../core/metadata/metadata.ts";
import {
  batchBaseOffset,
  batchEndOffset,
  batchesOf,
  batchHeaderBytes,
  RecordCursor,
} from "../../../wire/batch.ts";
import { keyIdOf } from "../../../server/access/key_id.ts";
import { shareFetchBytes } from "../../../server/requests/acquired_records.ts";
import { FetchMemory } from "../fetch_memory.ts";
import { Page, type Receipts } from "../../../record_codec/record_codec.ts";
import { busy, Problem, problemOf, shuttingDown } from "../problems.ts";
import { retryMsMax } from "../router.ts";
import { partitionsIn } from "../routing.ts";
import type { Session } from "../session.ts";
import { acquire, type Fetched, type Portion } from "./acquisitions.ts";
import { acknowledgeOffsets, receiptPrefix } from "./receipt.ts";

export interface Received {
  /** It may have further records, which have no receipt. */
  readonly page: Page;
  readonly receipts: Receipts;
  /** Unix ms. */
  readonly expiresAt: number;
}

const backoffMs = 50;
/** The member ID of a fetch that acquires nothing. */
const probeHolder = "probe";
/** Without a reason, `abort` builds an exception with its stack. */
const abortReason = "ended";
/** The most offsets to acquire beyond `maxRecords`, to get past those that compaction has removed. */
const surplusMax = 1024;
/** How long a request waits for other leaders to start a group, and how often a node does that. */
const startWaitMs = 1000;
const startIntervalMs = 5000;
/** By group and topic: those that this node has, within the interval, announced and started at every leader. */
const used = new Set<number>();
const started = new Set<number>();
const startedMax = 1000;
/** By group and topic, least recently used first: the leader of this node's latest delivery. */
const lastLeaders = new Map<number, NodeId>();
const lastLeadersMax = 10_000;
/** The coordinator may be moving, or may not know a new topic yet. */
const transientSlugs: ReadonlySet<string> = new Set([
  "coordinator-loading",
  "not-leader",
  "timed-out",
  "unknown-topic",
]);

function rememberForInterval(keys: Set<number>, key: number): void {
  if (keys.has(key) || keys.size >= startedMax) return;
  keys.add(key);
  setTimeout(() => keys.delete(key), startIntervalMs).unref();
}

function rememberLeader(key: number, leader: NodeId): void {
  lastLeaders.delete(key);
  const [oldest = key] = lastLeaders.set(key, leader).keys();
  if (lastLeaders.size > lastLeadersMax) lastLeaders.delete(oldest);
}

export class Receive {
  readonly #session: Session;
  readonly #group: string;
  readonly #topicName: string;
  readonly #allowsExpiry: boolean;
  readonly #abort = new AbortController();
  /** A shutdown fires only `#abort`, because a canceled acquisition can leave its records locked. */
  readonly #stopped = new AbortController();
  readonly #memory: FetchMemory;
  /** Whether a leader has served a partition in this round, and the last failure. */
  #isServed = false;
  #failure: Problem | null = null;
  /** The records that the response still has room for, and the gaps that the last fetch acquired. */
  #room = 0;
  #gapCount = 0;

  constructor(session: Session, group: string, topicName: string, allowsExpiry = false) {
    this.#allowsExpiry = allowsExpiry;
    this.#session = session;
    this.#group = group;
    this.#topicName = topicName;
    this.#memory = new FetchMemory(session.gateway.budgets.responses, session.owner);
    session.gateway.polls.add(this.#abort);
  }

  /** Must be called when the request has ended. */
  stop(): void {
    this.#memory.close();
    this.#abort.abort(abortReason);
    this.#stopped.abort(abortReason);
    this.#session.gateway.polls.delete(this.#abort);
  }

  /** Returns null if no record becomes available within `waitMs`. */
  async next(maxRecords: number, waitMs: number): Promise<Received | null> {
    const session = this.#session;
    session.authorize("Read", "Group", this.#group);
    session.authorize("Read", "Topic", this.#topicName);
    const start = performance.now();
    this.#room = maxRecords;
    for (;;) {
      await session.throttle.pause("consumer_byte_rate", this.#abort.signal);
      // A round visits every partition, and one record or timer can wake many requests.
      await session.nextSlice();
      const topic = session.topic(this.#topicName);
      const isUsed = this.#isUsed(topic);
      [this.#isServed, this.#failure] = [false, isUsed ? null : await this.#use(topic)];
      const leaders =
        this.#failure === null ? this.#leadersOf(topic) : new Map<NodeId, PartitionIndex[]>();
      await this.#startGroup(leaders, topic);
      for (const [leader, partitions] of leaders)
        for (let surplus = 0; ; surplus = Math.min(surplusMax, 4 * this.#gapCount)) {
          if (this.#abort.signal.aborted) throw shuttingDown();
          const received = await this.#acquire(leader, topic, partitions, maxRecords + surplus);
          if (received !== null) {
            rememberLeader(this.#keyOf(topic), leader);
            return received;
          }
          if (this.#gapCount === 0) break;
          if (performance.now() - start >= Math.max(waitMs, retryMsMax)) throw busy();
        }
      this.#memory.reset();
      const elapsedMs = performance.now() - start;
      if (this.#isServed && elapsedMs >= waitMs) return null;
      if (elapsedMs >= Math.max(waitMs, retryMsMax)) throw this.#failure ?? busy();
      if (this.#failure !== null) await Bun.sleep(4 * backoffMs);
      else await this.#wait(leaders, topic, Math.ceil(waitMs - elapsedMs));
    }
  }

  /** Gives the group the defaults of a declared queue. Returns a failure that may pass. */
  async #use(topic: Topic): Promise<Problem | null> {
    try {
      await useQueue(this.#session, { topic: topic.name, group: this.#group }, this.#allowsExpiry);
    } catch (error) {
      if (error instanceof Problem && transientSlugs.has(error.slug)) return error;
      throw error;
    }
    rememberForInterval(used, this.#useKeyOf(topic));
    return null;
  }

  /** A queue that has been deleted meanwhile would start with Kafka's defaults, and skip its jobs. */
  #isUsed(topic: Topic): boolean {
    return used.has(this.#useKeyOf(topic)) && this.#session.gateway.isDeclared(this.#group);
  }

  #useKeyOf(topic: Topic): number {
    return keyIdOf(`${topic.id} ${this.#allowsExpiry} ${this.#group}`);
  }

  /**
   * A leader fixes the start offset of a new group at its first fetch. Without this, a worker that gets
   * a record from one leader would leave the others to skip what is produced next.
   */
  async #startGroup(leaders: Map<NodeId, PartitionIndex[]>, topic: Topic): Promise<void> {
    const key = this.#keyOf(topic);
    if (leaders.size <= 1 || started.has(key)) return;
    const signal = AbortSignal.any([this.#abort.signal, AbortSignal.timeout(startWaitMs)]);
    const probes = await Promise.allSettled(this.#probe(leaders, topic, 0, signal));
    // One leader is enough, or an unreachable one would delay every request.
    const hasStarted = probes.some(
      (probe) =>
        probe.status === "fulfilled" &&
        partitionsIn(probe.value.responses).some(({ errorCode }) => errorCode === ErrorCode.NONE),
    );
    if (hasStarted && !this.#abort.signal.aborted) rememberForInterval(started, key);
  }

  /** Sends each leader a fetch that acquires nothing. */
  #probe(
    leaders: Map<NodeId, PartitionIndex[]>,
    topic: Topic,
    waitMs: number,
    signal: AbortSignal,
  ) {
    return Array.from(leaders, ([leader, partitions]) =>
      this.#session.requestAt(
        leader,
        "ShareFetch",
        this.#request(topic, partitions, probeHolder, 0, waitMs),
        signal,
      ),
    );
  }

  get #bytesMax(): number {
    return Math.max(1, Math.min(shareFetchBytes, this.#session.throttle.fetchBytesMax));
  }

  #keyOf(topic: Topic): number {
    return keyIdOf(topic.id + this.#group);
  }

  /**
   * A response has the records of one leader, so the leaders take turns. By chance alone, a leader of few
   * partitions could be passed over dozens of times. Its partitions start at a random one.
   */
  #leadersOf(topic: Topic): Map<NodeId, PartitionIndex[]> {
    const { slots } = topic;
    const { gateway } = this.#session;
    const first = Math.floor(Math.random() * slots.length);
    const order = Array.from(slots, (_, i) => partitionIndex((first + i) % slots.length));
    const leaders = Map.groupBy(order, (index) => gateway.leaderOf(slot(elementAt(slots, index))));
    const last = lastLeaders.get(this.#keyOf(topic));
    if (last === undefined) return leaders;
    return new Map([...leaders].sort(([a], [b]) => Number(a <= last) - Number(b <= last) || a - b));
  }

  #request(
    topic: Topic,
    partitions: readonly PartitionIndex[],
    holder: string,
    maxRecords: number,
    maxWaitMs: number,
  ): ShareFetchRequest {
    return {
      groupId: this.#group,
      memberId: holder,
      shareSessionEpoch: ShareSessionEpoch.sessionless,
      maxWaitMs,
      minBytes: 1,
      maxBytes: this.#bytesMax,
      maxRecords,
      batchSize: maxRecords,
      shareAcquireMode: AcquireMode.recordLimit,
      isRenewAck: false,
      includeAbandoned: false,
      keepsLocks: true,
      confirmsStarts: false,
      topics: [
        {
          topicId: topic.id,
          partitions: partitions.map((index) => ({
            partitionIndex: index,
            acknowledgementBatches: [],
          })),
        },
      ],
      forgottenTopicsData: [],
    };
  }

  /** Returns when a leader has records, fails or times out. */
  async #wait(leaders: Map<NodeId, PartitionIndex[]>, topic: Topic, waitMs: number): Promise<void> {
    const parked = new AbortController();
    const signal = AbortSignal.any([parked.signal, this.#abort.signal]);
    try {
      await Promise.race(this.#probe(leaders, topic, waitMs, signal));
    } catch (error) {
      if (!(error instanceof Problem)) throw error;
      await Bun.sleep(backoffMs);
    } finally {
      parked.abort(abortReason);
    }
  }

  async #acquire(
    leader: NodeId,
    topic: Topic,
    partitions: readonly PartitionIndex[],
    maxRecords: number,
  ): Promise<Received | null> {
    const session = this.#session;
    this.#gapCount = 0;
    this.#memory.reset();
    if (
      !this.#memory.admit(shareFetchBytes) &&
      !(await this.#memory.waitForRoom(this.#abort.signal))
    )
      throw busy();
    const sentAt = Date.now();
    const portion = await acquire({
      session,
      key: `${topic.id} ${leader} ${this.#bytesMax} ${this.#group}`,
      leader,
      maxRecords,
      signal: this.#stopped.signal,
      requestOf: (holder, count) => this.#request(topic, partitions, holder, count, 0),
      onWait: () => this.#memory.reset(),
    }).catch((error: unknown) => {
      if (!(error instanceof Problem) || error.slug !== "not-leader") throw error;
      this.#failure = error;
      return null;
    });
    // The charge outlasts `stop`, because a worker may still be decoding the records.
    return portion && (await this.#read(topic, portion, sentAt).finally(portion.release));
  }

  async #read(topic: Topic, portion: Portion, sentAt: number): Promise<Received | null> {
    const session = this.#session;
    const { holder, response, partitions, bytes } = portion;
    const { acquisitionLockTimeoutMs } = checkResult(session, response, `group ${this.#group}`);
    session.throttle.charge("consumer_byte_rate", bytes);
    // All receives that have shared the fetch resume together.
    const slice = session.gateway.sliceFor(session.owner, bytes);
    if (slice !== null) await slice;
    const page = new Page();
    const receipts: Receipts = new Map();
    for (const fetched of partitions) await this.#fill(page, receipts, topic, holder, fetched);
    this.#memory.holdPage(page);
    if (receipts.size > 0) return { page, receipts, expiresAt: sentAt + acquisitionLockTimeoutMs };
    for (const { errorCode, errorMessage, partitionIndex: index } of partitions)
      this.#note(errorCode, errorMessage, index);
    return null;
  }

  #note(code: number, message: string | null, partition: number): void {
    if (code === ErrorCode.NONE) return void (this.#isServed = true);
    if (code === ErrorCode.GROUP_ID_NOT_FOUND)
      throw new Problem(
        "rejected",
        `group "${this.#group}" is not a share group. Use another name.`,
        { kafkaCode: code },
      );
    const detail = `partition ${partition} of "${this.#topicName}" cannot be read`;
    if (code === ErrorCode.CORRUPT_MESSAGE)
      this.#failure = new Problem("records-corrupt", `${detail}. Retry after repair.`, {
        kafkaCode: code,
        partition,
      });
    else if (code === ErrorCode.UNKNOWN_SERVER_ERROR && message !== null)
      this.#failure = new Problem(
        "too-expensive",
        `in partition ${partition} of "${this.#topicName}", ${message}.`,
        { kafkaCode: code, partition },
      );
    // Such a partition does not keep the others from being read.
    else if (isStale(code)) this.#failure = problemOf(code, detail);
    else throw problemOf(code, detail);
  }

  /** Decodes the acquired records. Offsets without a record are finished, and those left over put back. */
  async #fill(
    page: Page,
    receipts: Receipts,
    topic: Topic,
    holder: string,
    fetched: Fetched,
  ): Promise<void> {
    const { partitionIndex: partition, acquiredRecords } = fetched;
    const counts = new Map<number, number>();
    const unused: [number, number][] = [];
    const batches = [...batchesOf(fetched.records)];
    // Thousands of batches can lie between the ranges, so all ranges share one pass over them.
    const ends = batches.map((batch) => batchEndOffset(viewOf(batch), 0));
    const indexOf = (at: number, from: number): number => {
      let index = from;
      while (index < ends.length && elementAt(ends, index) <= at) index += 1;
      return index;
    };
    let index = 0;
    for (const { firstOffset, lastOffset, deliveryCount } of acquiredRecords) {
      index = indexOf(firstOffset, index);
      const { found, end, failedEnd } = await this.#decode(
        page,
        topic,
        partition,
        batches.slice(index, indexOf(lastOffset, index) + 1),
        firstOffset,
        lastOffset + 1,
      );
      for (let at = firstOffset; at <= lastOffset; at += 1) {
        if (found.has(at)) counts.set(at, deliveryCount);
        else if (at < end) unused.push([at, AcknowledgeType.gap]);
        else unused.push([at, at < failedEnd ? AcknowledgeType.release : putBackType]);
      }
    }
    const holding = { holder, topicId: topic.id, partition };
    if (counts.size > 0) receipts.set(partition, { prefix: receiptPrefix(holding), counts });
    this.#gapCount += unused.filter(([, type]) => type === AcknowledgeType.gap).length;
    // If this fails, their locks expire.
    if (unused.length > 0)
      await Promise.allSettled([acknowledgeOffsets(this.#session, this.#group, holding, unused)]);
  }

  /**
   * Adds the records in [from, to) to the page. `end` is how far it got before the page was full, and
   * the records from there to `failedEnd` cannot be decoded.
   */
  async #decode(
    page: Page,
    topic: Topic,
    partition: number,
    batches: readonly Uint8Array[],
    from: number,
    to: number,
  ) {
    const session = this.#session;
    const found = new Set<number>();
    for (const batch of batches) {
      const first = Math.max(from, batchBaseOffset(viewOf(batch), 0));
      const end = Math.min(to, batchEndOffset(viewOf(batch), 0));
      if (end <= first) continue;
      const countMax = Math.min(end - first, this.#room);
      const bytesMax = Math.min(decodedBytesMax, this.#session.readBytesMax) - page.size;
      if (countMax === 0 || bytesMax <= 0 || page.headerCount >= decodedHeadersMax)
        return { found, end: first, failedEnd: first };
      const task = { kind: "page", batch, from: first, countMax, bytesMax } as const;
      // Each of hundreds of ranges parses its batch from the start.
      const slice = first > batchBaseOffset(viewOf(batch), 0) ? session.nextSlice() : null;
      if (slice !== null) await slice;
      const cut = session.cutPage(topic, partition, task);
      const part = cut instanceof Promise ? await cut : cut;
      if (typeof part === "string") return { found, end: first, failedEnd: end };
      if (!this.#memory.canHold(batch, part.batch))
        return { found, end: first, failedEnd: Math.min(end, part.next ?? end) };
      const cursor = new RecordCursor(part.batch, part.batch.subarray(batchHeaderBytes));
      const before = found.size;
      while (cursor.next()) if (cursor.offset < end) found.add(cursor.offset);
      this.#room -= found.size - before;
      page.add(partition, part);
      if (part.next !== null && part.next < end) return { found, end: part.next, failedEnd: 0 };
    }
    return { found, end: to, failedEnd: 0 };
  }
}
