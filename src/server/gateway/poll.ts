// A consumer for HTTP and RPC requests: tracks a position per partition, sends one Fetch at a time
// and cuts the batches to a page within a budget.

import { ErrorCode } from "../../base/error_code.ts";
import { none, noTopicId, offset, type PartitionIndex, partitionIndex } from "../../base/ids.ts";
import { decodedBytesMax, decodedHeadersMax, httpRecordsMax } from "../../limits/limits.ts";
import { type MemoryPlan, servedBytesMaxOf } from "../../limits/memory_plan.ts";
import { Codec } from "../../contracts/log/batch_summary.ts";
import {
  describeLimitToServe,
  describeNeededLimit,
} from "../../contracts/operations/batch_limits.ts";
import type { Topic } from "../../core/metadata/metadata.ts";
import type { FetchRequest } from "../../../proto/kafka/01_fetch.ts";
import {
  batchBaseOffset,
  batchBytes,
  batchCodec,
  batchHeaderBytes,
  batchLastOffsetDelta,
} from "../../wire/batch.ts";
import { FetchMemory, heldBytesOf } from "./fetch_memory.ts";
import { formatPositions, Page } from "./page.ts";
import { type DecompressError, decompressReasons } from "../validation/compression.ts";
import { runOnWorker, tryInline } from "../validation/task_scheduler.ts";
import type { Session } from "./session.ts";
import { Problem, problemOf } from "./problems.ts";
import { partitionsIn } from "./routing.ts";
import {
  type AbortedTransaction,
  BatchFilter,
  type Isolation,
  IsolationLevel,
} from "../../wire/markers.ts";

export { formatPositions };

/** Next offset by partition. */
export type Positions = Map<PartitionIndex, number>;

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

const sessionless = -1;

function requestOf(
  topic: Topic,
  positions: readonly (readonly [PartitionIndex, number])[],
  waitMs: number,
  bytesMax: number,
  isolation: Isolation,
): FetchRequest {
  const partitions = positions.map(([partition, fetchOffset]) => ({
    partition,
    currentLeaderEpoch: none,
    fetchOffset: offset(fetchOffset),
    lastFetchedEpoch: none,
    logStartOffset: none,
    partitionMaxBytes: bytesMax,
    replicaDirectoryId: noTopicId,
    highWatermark: null,
  }));
  return {
    clusterId: null,
    replicaId: none,
    replicaState: { replicaId: none, replicaEpoch: -1 },
    maxWaitMs: waitMs,
    minBytes: 1,
    maxBytes: bytesMax,
    isolationLevel: IsolationLevel[isolation],
    sessionId: 0,
    sessionEpoch: sessionless,
    topics: [{ topic: "", topicId: topic.id, partitions }],
    forgottenTopicsData: [],
    rackId: "",
  };
}

export class Poll {
  readonly #topic: Topic;
  readonly #session: Session;
  readonly #abort = new AbortController();
  /** `next` advances these past the records that it returns. */
  readonly positions: Positions;
  readonly #bytesMax: number;
  /** Resets an out-of-range position to the nearest valid offset instead of failing. */
  readonly #clamp: boolean;
  readonly #isolation: Isolation;
  /** The last fetch and page, which the caller holds until it reads the next one or stops. */
  readonly #memory: FetchMemory;
  #stopped = false;
  #unread: Unread[] = [];
  /** The size of the last fetch, all of which stays in memory while a part is unread. */
  #fetchedBytes = 0;
  /** The partition to read first. It rotates, so that a backlog cannot starve other partitions. */
  firstPartition = 0;

  constructor(
    session: Session,
    topic: Topic,
    positions: Positions,
    bytesMax: number,
    clamp: boolean,
    isolation: Isolation = "read_uncommitted",
  ) {
    this.#isolation = isolation;
    this.#topic = topic;
    this.positions = positions;
    this.#bytesMax = bytesMax;
    this.#clamp = clamp;
    this.#session = session;
    this.#memory = new FetchMemory(session.gateway.budgets.responses, session.owner);
    session.gateway.polls.add(this.#abort);
  }

  /** Cancels the fetch in flight. Must be called when the poll is no longer needed. */
  stop(): void {
    this.#stopped = true;
    this.#unread = [];
    this.#memory.close();
    this.#abort.abort();
    this.#session.gateway.polls.delete(this.#abort);
  }

  /** Starts reading partitions that were added to the topic, from their beginning. */
  addNewPartitions(): void {
    const topic = this.#session.findTopic(this.#topic.name);
    if (topic?.id !== this.#topic.id) return;
    for (let i = this.positions.size; i < topic.slots.length; i += 1)
      this.positions.set(partitionIndex(i), 0);
  }

  /** Records per page of a stream, in which each record carries the positions of all partitions. */
  get streamRecordsMax(): number {
    return Math.min(httpRecordsMax, Math.ceil((10 * httpRecordsMax) / this.positions.size));
  }

  get isStopped(): boolean {
    return this.#stopped;
  }

  /**
   * Returns up to `limit` records, and waits up to `waitMs` for the first. Throws
   * `UndecodableRecord` only if the page is empty, so that skipping that record loses no other.
   */
  async next(limit: number, waitMs: number): Promise<Page> {
    if (this.#unread.length === 0 || this.#abort.signal.aborted) await this.#refill(waitMs);
    // A slow client can take long to read what one fetch has returned.
    else this.#session.authorize("Read", "Topic", this.#topic.name);
    const roomBytes = Math.max(this.#session.readBytesMax, this.#memory.largestBytes);
    const bytes = Math.min(Math.max(this.#bytesMax, decodedBytesMax), roomBytes);
    const budget = { records: limit, bytes, headers: decodedHeadersMax };
    const page = new Page(this.#topic.name);
    try {
      for (const each of this.#unread) await this.#fill(page, each, budget);
      // The partition that went first goes last in the next page.
      const rotated = [...this.#unread.slice(1), ...this.#unread.slice(0, 1)];
      this.#unread = rotated.filter(({ records }) => records.length > 0);
    } catch (error) {
      if (!(error instanceof UndecodableRecord) || page.count === 0) throw error;
    }
    this.#memory.holdPage(page);
    return page;
  }

  /**
   * Charges what the caller has made of the last page in place of that page, until it reads the next
   * one or stops. The caller must not use the page again, or it would stay in memory.
   */
  holdRendered(bytes: number): void {
    this.#memory.holdOnly((this.#unread.length > 0 ? this.#fetchedBytes : 0) + bytes);
  }

  async #refill(waitMs: number): Promise<void> {
    const fetched = (await this.fetch(waitMs)).filter(({ records }) => records.length > 0);
    this.#fetchedBytes = fetched.reduce((sum, { records }) => sum + records.length, 0);
    this.firstPartition = (fetched[0]?.partition ?? -1) + 1;
    this.#unread = fetched.map((each) => ({ ...each, filter: new BatchFilter(each.aborted) }));
  }

  /** Copies the header of the batch at the position of a single partition; empty at the end of the log. */
  async batchHeader(): Promise<Uint8Array> {
    const [found] = await this.fetch(0);
    return new Uint8Array(found?.records.subarray(0, batchHeaderBytes) ?? []);
  }

  /** Returns the stored batches at the positions, which change only if they are clamped. */
  async fetch(waitMs: number): Promise<readonly FetchedPartition[]> {
    const compare = (a: number, b: number): number =>
      Number(a < this.firstPartition) - Number(b < this.firstPartition) || a - b;
    const positions = [...this.positions].sort(([a], [b]) => compare(a, b));
    const request = requestOf(this.#topic, positions, waitMs, this.#bytesMax, this.#isolation);
    this.#memory.reset();
    const { responses } = await this.#session.fetch(request, this.#abort.signal, this.#memory);
    const partitions = partitionsIn(responses).sort((a, b) =>
      compare(a.partitionIndex, b.partitionIndex),
    );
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

  /** Adds batches from the partition's position on, until a part of `budget` runs out. */
  async #fill(
    page: Page,
    unread: Unread,
    budget: { records: number; bytes: number; headers: number },
  ): Promise<void> {
    const { partition, records: bytes, filter } = unread;
    const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
    for (let at = 0, end = 0; at + batchHeaderBytes <= bytes.length; at = end) {
      end = at + batchBytes(view, at);
      if (end > bytes.length) break;
      unread.records = bytes.subarray(at);
      if (Math.min(budget.records, budget.bytes, budget.headers) <= 0) return;
      // Two large batches would take twice the memory that their fetch has reserved.
      if (end - at > budget.bytes && page.size > budget.bytes) return;
      const next = batchBaseOffset(view, at) + batchLastOffsetDelta(view, at) + 1;
      if (filter.accept(view, at)) {
        const from = this.positions.get(partition) ?? 0;
        const batch = bytes.subarray(at, end);
        const task = {
          kind: "page",
          batch,
          from,
          countMax: budget.records,
          bytesMax: budget.bytes,
        } as const;
        const part =
          tryInline(task) ??
          (await runOnWorker(task, this.#session.owner).finally(() =>
            this.#session.authorize("Read", "Topic", this.#topic.name),
          ));
        if (typeof part === "string" || !this.#memory.canHold(batch, part.batch)) {
          const [found, after] =
            typeof part === "string" ? [part, next] : [part.batch, part.next ?? next];
          const cause = causeOf(this.#session.gateway.sizes.memory, batch, found);
          throw new UndecodableRecord(cause, this.positions, partition, after);
        }
        budget.records -= part.count;
        budget.bytes -= part.decompressedBytes;
        budget.headers -= part.headerCount;
        page.add(partition, part);
        if (part.next !== null) return void this.positions.set(partition, part.next);
      }
      this.positions.set(partition, next);
    }
    unread.records = bytes.subarray(0, 0);
  }
}

interface Cause {
  readonly slug: "corrupt-batch" | "too-expensive";
  /** Completes "the record is in a batch". */
  readonly reason: string;
  readonly remedy: string;
}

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
    positions: Positions,
    partition: PartitionIndex,
    next: number,
  ) {
    const at = positions.get(partition) ?? 0;
    const summary = `the record at offset ${at} of partition ${partition} is in a batch ${reason}`;
    const from = formatPositions(new Map(positions).set(partition, next));
    super(slug, `${summary}.${remedy} To skip it, continue at offset ${next} (from=${from}).`, {
      partition,
      next,
    });
    this.summary = summary;
    this.partition = partition;
    this.next = next;
  }
}

/** Parses `partition:offset,...`. Returns null if the text is malformed or has over `countMax` of them. */
export function parsePositions(text: string, countMax: number): ReadonlyMap<number, number> | null {
  const parts = text.split(",", countMax + 1);
  if (parts.length > countMax) return null;
  if (!/^\d{1,10}:\d{1,16}(,\d{1,10}:\d{1,16})*$/.test(text)) return null;
  const positions = new Map<number, number>();
  for (const part of parts) {
    const [partition = "", at = ""] = part.split(":");
    if (!Number.isSafeInteger(Number(at))) return null;
    positions.set(Number(partition), Number(at));
  }
  return positions;
}
