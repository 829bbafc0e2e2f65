// A consumer for HTTP and RPC requests: tracks a position per partition, sends one Fetch at a time
// and cuts the batches to a page within a budget.

import { ErrorCode } from "../../base/error_code.ts";
import { type PartitionIndex, partitionIndex } from "../../base/ids.ts";
import {
  decodedBytesMax,
  decodedHeadersMax,
  httpRecordsMax,
  inlineBatchBytesMax,
  keyScanMax,
} from "../../limits/limits.ts";
import { type MemoryPlan, servedBytesMaxOf } from "../../limits/memory_plan.ts";
import { Codec } from "../../contracts/log/batch_summary.ts";
import {
  describeLimitToServe,
  describeNeededLimit,
} from "../../contracts/operations/batch_limits.ts";
import type { Topic } from "../../core/metadata/metadata.ts";
import {
  batchBaseOffset,
  batchBytes,
  batchCodec,
  batchHeaderBytes,
  batchLastOffsetDelta,
} from "../../wire/batch.ts";
import { buildFetchRequest } from "../../wire/fetch_request.ts";
import { FetchEstimate } from "./fetch_estimate.ts";
import { orderKeyPage, pathOf } from "./key_order.ts";
import { FetchMemory, heldBytesOf } from "./fetch_memory.ts";
import { type DecompressError, decompressReasons } from "../../server/validation/compression.ts";
import type { Session } from "./session.ts";
import { Problem, problemOf } from "./problems.ts";
import { partitionsIn } from "./routing.ts";
import {
  type AbortedTransaction,
  BatchFilter,
  defaultIsolation,
  type Isolation,
} from "../../wire/markers.ts";
import { formatPositions, Page } from "../../record_codec/record_codec.ts";
import { cutPage } from "../../server/validation/batch_tasks.ts";
import { checkMark, type Positions, topicTagOf } from "./positions.ts";
import { markOf } from "../../contracts/operations/offset_marks.ts";

type Position = readonly [partition: PartitionIndex, offset: number];

export interface FetchedPartition {
  readonly partition: PartitionIndex;
  readonly start: number;
  /** The high watermark, or the last stable offset for `read_committed`. */
  readonly end: number;
  /** Stored batches. The last one may be incomplete. */
  readonly records: Uint8Array;
  readonly aborted: readonly AbortedTransaction[] | null;
}

/** The part of a fetch that no page has taken yet. */
interface Unread {
  readonly partition: PartitionIndex;
  records: Uint8Array;
  readonly filter: BatchFilter;
}

/** Records per page of a stream, in which each record carries the positions of all partitions. */
export function streamRecordsMaxOf(partitionCount: number): number {
  return Math.min(httpRecordsMax, Math.ceil((10 * httpRecordsMax) / partitionCount));
}

/** Reads once and then stops the reader. The signal, such as a client's disconnect, cancels the wait. */
export async function readUntilAborted<T>(
  reader: { stop(): void },
  signal: AbortSignal,
  read: () => Promise<T>,
): Promise<T> {
  const stop = (): void => reader.stop();
  if (signal.aborted) stop();
  else signal.addEventListener("abort", stop);
  try {
    return await read();
  } finally {
    signal.removeEventListener("abort", stop);
    stop();
  }
}

export class Poll {
  readonly #topic: Topic;
  readonly #session: Session;
  readonly #abort = new AbortController();
  /** `next` advances these past the records that it returns. */
  readonly positions: Positions;
  /** The topic's mark when the positions were last checked, which is before each fetch. */
  mark: string;
  readonly #bytesMax: number;
  /** Resets an out-of-range position to the nearest valid offset instead of failing. */
  readonly #clamp: boolean;
  /** The log start of each partition whose position was clamped past deleted records. */
  readonly trimmed: Positions = new Map();
  readonly #isolation: Isolation;
  /** Pages have only the records with this key, and the positions pass all others. */
  readonly #key: Uint8Array | undefined;
  /** The last fetch and page, which the caller holds until it reads the next one or stops. */
  readonly #memory: FetchMemory;
  readonly #disown: () => void;
  #stopped = false;
  /** Whether the last page has reached the end that every partition had when it was fetched. */
  isAtEnd = false;
  /** The bytes of all batches that pages were cut from, after decompression, or that a leader skipped. */
  scannedBytes = 0;
  /** See `BatchFilter`. */
  skipsRedriven = false;
  /** With a key and one partition: lets the leader leave out all but about this many last records. */
  keyLast = 0;
  /** The offset below which it has done so. */
  keyStart = 0;
  /** The end of each partition in the last fetch of a page. */
  #ends: readonly Position[] = [];
  #unread: Unread[] = [];
  /** The size of the last fetch, all of which stays in memory while a part is unread. */
  #fetchedBytes = 0;
  /**
   * The index in `positions` of the partition to read first. It rotates, so that a backlog cannot
   * starve other partitions.
   */
  #firstIndex = 0;

  constructor(
    session: Session,
    topic: Topic,
    positions: Positions,
    bytesMax: number,
    clamp: boolean,
    isolation = defaultIsolation,
    key?: Uint8Array,
  ) {
    // The session then withholds every page after this permission has ended.
    session.authorize("Read", "Topic", topic.name);
    this.#isolation = isolation;
    this.#key = key;
    this.#topic = topic;
    this.positions = positions;
    this.mark = markOf(topic);
    this.#bytesMax = bytesMax;
    this.#clamp = clamp;
    this.#session = session;
    this.#memory = new FetchMemory(session.gateway.budgets.responses, session.owner);
    session.gateway.polls.add(this.#abort);
    this.#disown = session.adopt(this);
  }

  /** Cancels the fetch in flight and returns its memory. The end of the session does this too. */
  stop(): void {
    this.#stopped = true;
    this.#unread = [];
    this.#memory.close();
    // The default reason would capture a stack trace.
    this.#abort.abort("stopped");
    this.#disown();
    this.#session.gateway.polls.delete(this.#abort);
  }

  get isStopped(): boolean {
    return this.#stopped;
  }

  /**
   * Returns up to `limit` records, and waits up to `waitMs` for the first. Throws
   * `UndecodableRecord` only if the page is empty, so that skipping that record loses no other.
   */
  next(limit: number, waitMs: number): Promise<Page> {
    const key = this.positions.size > 1 ? this.#key : undefined;
    return key === undefined ? this.#next(limit, waitMs) : this.#mergeKey(key, limit, waitMs);
  }

  /** With `only`, it reads no other partition. */
  async #next(limit: number, waitMs: number, only?: ReadonlySet<number>): Promise<Page> {
    if (this.#unread.length === 0 || this.#abort.signal.aborted) {
      const positions = this.#rotated().filter(([partition]) => only?.has(partition) ?? true);
      this.#keep(await this.#fetch(positions, waitMs, this.#bytesMax));
      this.#rotatePast(this.#unread[0]?.partition);
    } else {
      // A slow client can take long to read what one fetch has returned.
      this.#session.checkAccess();
    }
    return (await this.#cutPage(limit)) ?? this.#next(limit, waitMs, only);
  }

  /**
   * Like `next`, for a caller that reads no further page. It fetches only what `limit` records are
   * likely to take, and starts over with a larger fetch if that leaves the page short.
   */
  async readOnce(limit: number, waitMs: number): Promise<Page> {
    if (this.#key !== undefined)
      return this.positions.size > 1 ? this.next(limit, waitMs) : this.#scanKey(limit, waitMs);
    const session = this.#session;
    const estimate = FetchEstimate.of(this.#topic);
    const starts = this.#rotated();
    const deadline = performance.now() + waitMs;
    const bytesMax = Math.min(this.#bytesMax, session.fetchBytesMax);
    let count = estimate.partitionCountFor(starts, limit);
    for (let bytes = 0; ; count = starts.length) {
      bytes = Math.min(bytesMax, Math.max(4 * bytes, estimate.bytesFor(limit)));
      const isPartial = count < starts.length;
      const fetched = await (isPartial
        ? this.#tryFetch(starts.slice(0, count), bytes)
        : this.#fetch(starts, Math.max(0, Math.ceil(deadline - performance.now())), bytes));
      estimate.update(fetched);
      this.#keep(fetched);
      const first = this.#unread[0]?.partition;
      const page = await this.#cutPage(limit);
      if (page === null) return this.readOnce(limit, Math.max(0, deadline - performance.now()));
      const hasMore = this.#hasMore;
      const isCutOff = hasMore && first !== undefined;
      const isFull =
        page.count >= limit || this.#unread.length > 0 || (isCutOff && bytes >= bytesMax);
      if (isFull && (hasMore || isPartial)) this.#rotatePast(first);
      page.fetched = fetched.map(({ records }) => records);
      if (isFull || !(isCutOff || isPartial)) return page;
      for (const [partition, at] of starts) this.positions.set(partition, at);
    }
  }

  /**
   * Returns the key's records in all partitions, oldest first. A record must wait until every other
   * partition has shown its next record or its end, so the positions can move back to it.
   */
  async #mergeKey(key: Uint8Array, limit: number, waitMs: number): Promise<Page> {
    const deadline = performance.now() + keyScanMax.ms;
    const found = await this.#scanKey(limit, waitMs);
    if (found.count === 0) return found;
    const ends = new Map<number, number>(this.#ends);
    const hasMore = (partition: number): boolean =>
      (this.positions.get(partitionIndex(partition)) ?? 0) < (ends.get(partition) ?? Infinity);
    const unknown = new Set<number>(this.positions.keys().filter(hasMore));
    for (const { partition } of found.parts) unknown.delete(partition);
    // At least one further read, so that every request makes progress.
    while (unknown.size > 0) {
      this.#unread = [];
      const page = await this.#scanKey(1, 0, unknown);
      for (const [partition, end] of this.#ends) ends.set(partition, end);
      found.append(page);
      for (const { partition } of page.parts) unknown.delete(partition);
      for (const partition of unknown) if (!hasMore(partition)) unknown.delete(partition);
      if (page.count === 0 || performance.now() > deadline) break;
    }
    const path = pathOf(this.#topic, key);
    const { page, rest } = orderKeyPage(found, this.positions.keys(), path, hasMore, limit);
    for (const [partition, offset] of rest) this.positions.set(partitionIndex(partition), offset);
    this.#unread = [];
    this.isAtEnd = !this.positions.keys().some(hasMore);
    this.#memory.holdPage(found);
    return page;
  }

  /** Any number of records can come between two of one key, so its page takes many fetches. */
  async #scanKey(limit: number, waitMs: number, only?: ReadonlySet<number>): Promise<Page> {
    const { gateway, owner, readBytesMax } = this.#session;
    const found = new Page();
    const memory = gateway.budgets.responses.hold(owner);
    const scannedMax = this.scannedBytes + keyScanMax.bytes;
    const deadline = performance.now() + keyScanMax.ms;
    const hasRoom = (): boolean =>
      found.count < limit &&
      found.size < Math.min(this.#bytesMax, readBytesMax) &&
      found.headerCount < decodedHeadersMax;
    try {
      for (let scanned = -1; scanned < this.scannedBytes; waitMs = 0) {
        scanned = this.scannedBytes;
        const page = await this.#next(limit - found.count, waitMs, only);
        page.parts = page.copyParts();
        found.append(page);
        memory.resize(found.size);
        const hasTime = this.scannedBytes < scannedMax && performance.now() < deadline;
        if (!(this.#hasMore && hasRoom() && hasTime)) break;
      }
    } catch (error) {
      if (!(error instanceof UndecodableRecord) || found.count === 0) throw error;
    } finally {
      memory.resize(0);
    }
    this.#memory.holdPage(found);
    return found;
  }

  get #hasMore(): boolean {
    return this.#ends.some(([partition, end]) => (this.positions.get(partition) ?? end) < end);
  }

  /** The positions as a `from` value, beginning with the partition whose turn is next. */
  get cursor(): string {
    return formatPositions(new Map(this.#rotated()), this.tag);
  }

  /** What identifies the topic in the positions that the poll's client gets. */
  get tag(): string {
    return topicTagOf(this.#topic, this.mark);
  }

  /** Continues the rotation of a `cursor`. Any other `from` value has no effect. */
  resumeRotation(from: string): void {
    const first = Number(/^(\d+):/.exec(from)?.[1]);
    this.#firstIndex = Math.max(0, this.#indexOf(first));
  }

  #rotatePast(partition: number | undefined): void {
    this.#firstIndex = this.#indexOf(partition) + 1;
  }

  #indexOf(partition: number | undefined): number {
    return [...this.positions.keys()].findIndex((each) => each === partition);
  }

  #rotated(): Position[] {
    const all = [...this.positions];
    return [...all.slice(this.#firstIndex), ...all.slice(0, this.#firstIndex)];
  }

  /** Returns null, and drops the fetch, if the owner has no room for the page's first records. */
  async #cutPage(limit: number): Promise<Page | null> {
    const roomBytes = Math.max(this.#session.readBytesMax, this.#memory.largestBytes);
    const bytes = Math.min(Math.max(this.#bytesMax, decodedBytesMax), roomBytes);
    const budget = { records: limit, bytes, headers: decodedHeadersMax };
    const page = new Page();
    try {
      for (const each of this.#unread) {
        if (budget.records <= 0) break;
        if (await this.#fill(page, each, budget)) continue;
        if (page.count > 0) break;
        // Otherwise the partitions with smaller batches could starve this one.
        this.#firstIndex = this.#indexOf(each.partition);
        this.#unread = [];
        return null;
      }
      // The partition that went first goes last in the next page.
      const rotated = [...this.#unread.slice(1), ...this.#unread.slice(0, 1)];
      this.#unread = rotated.filter(({ records }) => records.length > 0);
    } catch (error) {
      if (!(error instanceof UndecodableRecord) || page.count === 0) throw error;
    }
    this.#memory.holdPage(page);
    this.isAtEnd = this.#ends.length === this.positions.size && !this.#hasMore;
    return page;
  }

  /**
   * Charges what the caller has made of the last page in place of that page, until it reads the next
   * one or stops. The caller must not use the page again, or it would stay in memory.
   */
  holdRendered(bytes: number): void {
    this.#memory.holdOnly((this.#unread.length > 0 ? this.#fetchedBytes : 0) + bytes);
  }

  #keep(all: readonly FetchedPartition[]): void {
    this.#ends = all.map(({ partition, end }) => [partition, end]);
    const fetched = all.filter(({ records }) => records.length > 0);
    this.#fetchedBytes = fetched.reduce((sum, { records }) => sum + records.length, 0);
    this.#unread = fetched.map((each) => ({
      ...each,
      filter: new BatchFilter(each.aborted, this.skipsRedriven),
    }));
  }

  /** Copies the header of the batch at the position of a single partition; empty at the end of the log. */
  async batchHeader(): Promise<Uint8Array> {
    const [found] = await this.fetch(0);
    return new Uint8Array(found?.records.subarray(0, batchHeaderBytes) ?? []);
  }

  /** Returns the stored batches at the positions, which change only if they are clamped. */
  fetch(waitMs: number): Promise<readonly FetchedPartition[]> {
    return this.#fetch(this.#rotated(), waitMs, this.#bytesMax);
  }

  /** Returns nothing if a leader is unavailable, because other partitions may have records. */
  async #tryFetch(
    positions: readonly Position[],
    bytesMax: number,
  ): Promise<readonly FetchedPartition[]> {
    try {
      return await this.#fetch(positions, 0, bytesMax, false);
    } catch (error) {
      if (error instanceof Problem && (error.status === 503 || error.status === 404)) return [];
      throw error;
    }
  }

  /** The result is in the order of `positions`. */
  async #fetch(
    positions: readonly Position[],
    waitMs: number,
    bytesMax: number,
    canRetry = true,
  ): Promise<readonly FetchedPartition[]> {
    checkMark(this.#topic, this.positions, this.mark);
    this.mark = markOf(this.#topic);
    const wanted = positions.map(([partition, position]) => ({ partition, position }));
    const request = buildFetchRequest([{ name: "", id: this.#topic.id, partitions: wanted }], {
      maxWaitMs: waitMs,
      maxBytes: bytesMax,
      isolation: this.#isolation,
      keys: this.#key && [this.#key],
      keyLast: this.keyLast,
    });
    this.#memory.reset();
    const { responses, skippedBytes, keyStarts } = await this.#session.fetch(
      request,
      this.#abort.signal,
      this.#memory,
      canRetry,
    );
    // The records may be from before the loss or from after it.
    if (this.mark !== markOf(this.#topic)) return this.#fetch(positions, 0, bytesMax, canRetry);
    this.scannedBytes += skippedBytes;
    // A later fetch would count from a later end.
    if (keyStarts.length > 0) [this.keyLast, this.keyStart] = [0, keyStarts[0] ?? 0];
    const byIndex = new Map(partitionsIn(responses).map((each) => [each.partitionIndex, each]));
    const partitions = positions.flatMap(([partition]) => byIndex.get(partition) ?? []);
    const fetched: FetchedPartition[] = [];
    for (const {
      partitionIndex,
      errorCode,
      logStartOffset,
      highWatermark,
      lastStableOffset,
      records,
      abortedTransactions,
    } of partitions) {
      const at = this.positions.get(partitionIndex) ?? 0;
      const ends = { partition: partitionIndex, start: logStartOffset, end: highWatermark };
      if (errorCode === ErrorCode.NONE) {
        fetched.push({
          ...ends,
          end: this.#isolation === "read_committed" ? lastStableOffset : highWatermark,
          records: records ?? new Uint8Array(0),
          aborted: abortedTransactions,
        });
      } else if (errorCode === ErrorCode.OFFSET_OUT_OF_RANGE && this.#clamp) {
        this.positions.set(partitionIndex, at < ends.start ? ends.start : ends.end);
        if (at < ends.start) this.trimmed.set(partitionIndex, ends.start);
      } else {
        throw this.#problem(errorCode, ends, at);
      }
    }
    return fetched;
  }

  #problem(code: number, ends: Omit<FetchedPartition, "records" | "aborted">, at: number): Problem {
    const { partition, start, end } = ends;
    const where = `partition ${partition} of "${this.#topic.name}"`;
    if (code === ErrorCode.CORRUPT_MESSAGE) {
      const next =
        "The node's log lists the corrupt offsets. Retry after repair, or continue past them.";
      const detail = `${where} cannot be read at offset ${at}. ${next}`;
      return new Problem("records-corrupt", detail, { kafkaCode: code, partition, offset: at });
    }
    if (code !== ErrorCode.OFFSET_OUT_OF_RANGE) return problemOf(code, `${where} cannot be read`);
    return new Problem(
      "offset-out-of-range",
      `offset ${at} is out of range for ${where}: the log starts at ${start} and ends at ${end}. Use an offset in that range, or add clamp=true.`,
      { kafkaCode: code, partition, start, end },
    );
  }

  /**
   * Adds batches from the partition's position on, until a part of `budget` runs out. Returns false if it
   * stops for lack of memory.
   */
  async #fill(
    page: Page,
    unread: Unread,
    budget: { records: number; bytes: number; headers: number },
  ): Promise<boolean> {
    const session = this.#session;
    const { partition, records: bytes, filter } = unread;
    const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
    for (let at = 0, end = 0; at + batchHeaderBytes <= bytes.length; at = end) {
      end = at + batchBytes(view, at);
      if (end > bytes.length) break;
      unread.records = bytes.subarray(at);
      if (Math.min(budget.records, budget.bytes, budget.headers) <= 0) return true;
      // Two large batches would take twice the memory that their fetch has reserved.
      if (end - at > budget.bytes && page.size > budget.bytes) return true;
      const next = batchBaseOffset(view, at) + batchLastOffsetDelta(view, at) + 1;
      if (!filter.accept(view, at)) this.scannedBytes += end - at;
      else {
        const from = this.positions.get(partition) ?? 0;
        const batch = bytes.subarray(at, end);
        const task = {
          kind: "page",
          batch,
          from,
          key: this.#key,
          countMax: budget.records,
          bytesMax: budget.bytes,
        } as const;
        const isInPlace = batchCodec(batch) === Codec.none && batch.length <= inlineBatchBytesMax;
        const cut = isInPlace
          ? cutPage(task, batch.subarray(batchHeaderBytes))
          : session.cutPage(this.#topic, partition, task);
        const part = cut instanceof Promise ? await cut : cut;
        if (typeof part === "string" || !this.#memory.canHold(batch, part.batch)) {
          const [found, after] =
            typeof part === "string" ? [part, next] : [part.batch, part.next ?? next];
          const cause = causeOf(session.gateway.sizes.memory, batch, found);
          // The holder of a link must not learn the size of other keys' records.
          const shown = this.#key === undefined ? cause : { ...cause, ...undisclosedCause };
          throw new UndecodableRecord(shown, this, partition, after);
        }
        const hasGrown = part.count > 0 && batchCodec(batch) !== Codec.none;
        if (hasGrown && !this.#memory.admitPage(page.size + part.batch.length)) return false;
        budget.records -= part.count;
        budget.bytes -= part.decompressedBytes;
        budget.headers -= part.headerCount;
        this.scannedBytes += part.decompressedBytes;
        if (part.count > 0) page.add(partition, part);
        if (part.next !== null) {
          this.positions.set(partition, part.next);
          return true;
        }
      }
      this.positions.set(partition, next);
    }
    unread.records = bytes.subarray(0, 0);
    return true;
  }
}

interface Cause {
  readonly slug: "corrupt-batch" | "too-expensive";
  /** Completes "the record is in a batch". */
  readonly reason: string;
  readonly remedy: string;
}

const undisclosedCause = {
  reason: "that this node cannot decode",
  remedy: " A read without a key says why.",
};

/** `found` is the page that was cut from `batch` and does not fit, or why there is none. */
function causeOf(
  memory: MemoryPlan | undefined,
  batch: Uint8Array,
  found: Uint8Array | DecompressError,
): Cause {
  if (found === "malformed")
    return { slug: "corrupt-batch", reason: `that ${decompressReasons[found]}`, remedy: "" };
  const isServed = batch.length <= servedBytesMaxOf(memory?.pools.responses ?? Infinity);
  const remedy = isServed
    ? " To read it, raise that limit or use a Kafka client."
    : ` A Kafka client needs ${describeLimitToServe(memory, batch.length)}.`;
  if (found === "too-large" && batchCodec(batch) !== Codec.none)
    return { slug: "too-expensive", reason: `that ${decompressReasons[found]}`, remedy };
  const bytes = heldBytesOf(batch, found === "too-large" ? batch : found);
  const limit = describeNeededLimit(memory, ({ pools }) => bytes <= pools.responses);
  const reason = `of ${batch.length} bytes, for which an HTTP or RPC read needs ${limit}`;
  return { slug: "too-expensive", reason, remedy };
}

/** The record at a partition's position is stored intact, but cannot be decoded. */
export class UndecodableRecord extends Problem {
  /** The message without its remedy. */
  readonly summary: string;
  readonly partition: PartitionIndex;
  /** The offset at which reading can continue. */
  readonly next: number;

  constructor(
    { slug, reason, remedy }: Cause,
    { positions, tag }: Poll,
    partition: PartitionIndex,
    next: number,
  ) {
    const at = positions.get(partition) ?? 0;
    const summary = `the record at offset ${at} of partition ${partition} is in a batch ${reason}`;
    const from = formatPositions(new Map(positions).set(partition, next), tag);
    super(slug, `${summary}.${remedy} To skip it, continue at offset ${next} (from=${from}).`, {
      partition,
      next,
    });
    this.summary = summary;
    this.partition = partition;
    this.next = next;
  }
}
