// A consumer for HTTP and RPC requests: tracks a position per partition, sends one Fetch at a time
// and decodes the batches within a budget.

import { ErrorCode } from "../../base/error_code.ts";
import { none, noTopicId, offset, type PartitionIndex, partitionIndex } from "../../base/ids.ts";
import { decodedBytesMax, decodedHeadersMax } from "../../base/limits.ts";
import type { Topic } from "../../core/metadata/metadata.ts";
import type { FetchRequest } from "../../../proto/kafka/01_fetch.ts";
import {
  batchBaseOffset,
  batchBytes,
  batchHeaderBytes,
  batchLastOffsetDelta,
} from "../../wire/batch.ts";
import { readBatch, type StoredRecord } from "../../wire/records.ts";
import { isRejected } from "../../wire/rejection.ts";
import { runOnWorker, tryInline } from "../validation/task_scheduler.ts";
import type { Session } from "./session.ts";
import { Problem, problemOf } from "./problems.ts";
import { partitionsIn } from "./routing.ts";
import { BatchFilter, type Isolation, IsolationLevel } from "../../wire/markers.ts";

/** Next offset by partition. */
export type Positions = Map<PartitionIndex, number>;

interface FetchedPartition {
  readonly partition: PartitionIndex;
  readonly start: number;
  readonly end: number;
  readonly records: Uint8Array;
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
  #stopped = false;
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
    session.gateway.polls.add(this.#abort);
  }

  /** Cancels the fetch in flight. Must be called when the poll is no longer needed. */
  stop(): void {
    this.#stopped = true;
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

  get isStopped(): boolean {
    return this.#stopped;
  }

  /**
   * Passes up to `limit` records to `onRecord` and returns their count. Waits up to `waitMs` for
   * the first record. Throws `UndecodableRecord` only if it has passed no record, so that skipping
   * the undecodable one loses no other.
   */
  async next(
    limit: number,
    waitMs: number,
    onRecord: (partition: PartitionIndex, record: StoredRecord) => void,
  ): Promise<number> {
    const fetched = await this.#fetch(waitMs);
    const bytes = Math.max(this.#bytesMax, decodedBytesMax);
    const budget = { records: limit, bytes, headers: decodedHeadersMax };
    try {
      for (const each of fetched) await this.#decode(each, budget, onRecord);
    } catch (error) {
      if (!(error instanceof UndecodableRecord) || budget.records === limit) throw error;
    }
    this.firstPartition = (fetched.find(({ records }) => records.length > 0)?.partition ?? -1) + 1;
    return limit - budget.records;
  }

  /** Returns the raw batch at the position of a single partition; empty at the end of the log. */
  async batch(): Promise<Uint8Array> {
    const [found] = await this.#fetch(0);
    return found?.records ?? new Uint8Array(0);
  }

  async #fetch(waitMs: number): Promise<readonly FetchedPartition[]> {
    const compare = (a: number, b: number): number =>
      Number(a < this.firstPartition) - Number(b < this.firstPartition) || a - b;
    const positions = [...this.positions].sort(([a], [b]) => compare(a, b));
    const request = requestOf(this.#topic, positions, waitMs, this.#bytesMax, this.#isolation);
    const { responses } = await this.#session.fetch(request, this.#abort.signal);
    const partitions = partitionsIn(responses).sort((a, b) =>
      compare(a.partitionIndex, b.partitionIndex),
    );
    const fetched: FetchedPartition[] = [];
    for (const {
      partitionIndex,
      errorCode,
      logStartOffset,
      highWatermark,
      records,
      abortedTransactions,
    } of partitions) {
      const at = this.positions.get(partitionIndex) ?? 0;
      const ends = { partition: partitionIndex, start: logStartOffset, end: highWatermark };
      if (errorCode === ErrorCode.NONE) {
        fetched.push({
          ...ends,
          records: records ?? new Uint8Array(0),
          filter: new BatchFilter(abortedTransactions),
        });
      } else if (errorCode === ErrorCode.OFFSET_OUT_OF_RANGE && this.#clamp) {
        this.positions.set(partitionIndex, at < ends.start ? ends.start : ends.end);
      } else {
        throw this.#problem(errorCode, ends, at);
      }
    }
    return fetched;
  }

  #problem(code: number, ends: Omit<FetchedPartition, "records" | "filter">, at: number): Problem {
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

  /** Decodes whole batches from the partition's position on, until a part of `budget` runs out. */
  async #decode(
    { partition, records: bytes, filter }: FetchedPartition,
    budget: { records: number; bytes: number; headers: number },
    onRecord: (partition: PartitionIndex, record: StoredRecord) => void,
  ): Promise<void> {
    const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
    for (let at = 0, end = 0; at + batchHeaderBytes <= bytes.length; at = end) {
      end = at + batchBytes(view, at);
      if (end > bytes.length || Math.min(budget.records, budget.bytes, budget.headers) <= 0) return;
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
        const page = tryInline(task) ?? (await runOnWorker(task));
        if (typeof page === "string")
          throw new UndecodableRecord(page, this.positions, partition, next);
        const records = readBatch(page.batch);
        if (isRejected(records))
          throw new UndecodableRecord("malformed", this.positions, partition, next);
        budget.records -= records.length;
        budget.bytes -= page.decompressedBytes;
        for (const record of records) {
          budget.headers -= record.headers.length;
          this.positions.set(partition, record.offset + 1);
          onRecord(partition, record);
        }
        if (page.hasMore) return;
      }
      this.positions.set(partition, next);
    }
  }
}

/** The record at a partition's position is stored intact, but cannot be decoded. */
export class UndecodableRecord extends Problem {
  /** The message without its remedy. */
  readonly summary: string;
  readonly partition: PartitionIndex;
  /** The offset at which reading can continue. */
  readonly next: number;

  constructor(
    error: "malformed" | "too-large",
    positions: Positions,
    partition: PartitionIndex,
    batchEnd: number,
  ) {
    const at = positions.get(partition) ?? 0;
    const [next, reason] =
      error === "malformed"
        ? [batchEnd, "is in a malformed batch"]
        : [
            at + 1,
            `has more than ${decodedHeadersMax} headers and can only be read by a Kafka client`,
          ];
    const summary = `the record at offset ${at} of partition ${partition} ${reason}`;
    const from = formatPositions(new Map(positions).set(partition, next));
    super("corrupt-batch", `${summary}. To skip it, continue at offset ${next} (from=${from}).`, {
      partition,
      next,
    });
    this.summary = summary;
    this.partition = partition;
    this.next = next;
  }
}

/** Formats positions as `partition:offset,...`, as used by `from` and event IDs. */
export function formatPositions(positions: Positions): string {
  let text = "";
  for (const [partition, at] of positions) text += `${text === "" ? "" : ","}${partition}:${at}`;
  return text;
}

/** Parses `partition:offset,...`. Returns null if the text is malformed. */
export function parsePositions(text: string): ReadonlyMap<number, number> | null {
  if (!/^\d{1,10}:\d{1,16}(,\d{1,10}:\d{1,16})*$/.test(text)) return null;
  const positions = new Map<number, number>();
  for (const part of text.split(",")) {
    const [partition = "", at = ""] = part.split(":");
    if (!Number.isSafeInteger(Number(at))) return null;
    positions.set(Number(partition), Number(at));
  }
  return positions;
}
