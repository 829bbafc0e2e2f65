// Reading records over HTTP: positions in partitions, one Fetch at a time, and the records of the
// batches that it brings, opened within bounds.

import { Attribute } from "../../base/batch_summary.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { none, noTopicId, offset, type PartitionIndex, partitionIndex } from "../../base/ids.ts";
import { decodedBytesMax, decodedHeadersMax } from "../../base/limits.ts";
import type { Topic } from "../../core/metadata/metadata.ts";
import type { FetchRequest } from "../../../proto/kafka/01_fetch.ts";
import {
  batchAttributes,
  batchBaseOffset,
  batchBytes,
  batchHeaderBytes,
  batchLastOffsetDelta,
} from "../../wire/batch.ts";
import { readBatch, type StoredRecord } from "../../wire/records.ts";
import { isRefused } from "../../wire/refusal.ts";
import { runOnWorker, tryInline } from "../validation/task_scheduler.ts";
import { type Session } from "./session.ts";
import { Problem, problemOf } from "./problems.ts";
import { partitionsIn } from "./routing.ts";

/** Next offset by partition. */
export type Positions = Map<PartitionIndex, number>;

interface Fetched {
  readonly partition: PartitionIndex;
  readonly start: number;
  readonly end: number;
  readonly records: Uint8Array;
}

const sessionless = -1;

function requestOf(
  topic: Topic,
  positions: Positions,
  waitMs: number,
  bytesMax: number,
): FetchRequest {
  const partitions = [...positions].map(([partition, fetchOffset]) => ({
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
    isolationLevel: 0,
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
  /** Moved by `next` to behind what it has given. */
  readonly positions: Positions;
  readonly #bytesMax: number;
  /** An offset below the first record means that one. */
  readonly #clamp: boolean;
  #stopped = false;

  constructor(
    session: Session,
    topic: Topic,
    positions: Positions,
    bytesMax: number,
    clamp: boolean,
  ) {
    this.#topic = topic;
    this.positions = positions;
    this.#bytesMax = bytesMax;
    this.#clamp = clamp;
    this.#session = session;
    session.gateway.polls.add(this.#abort);
  }

  /** Nobody waits for more. */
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

  get stopped(): boolean {
    return this.#stopped;
  }

  /**
   * Gives up to `limit` records to `give`, after a wait of at most `waitMs` for the first; how many
   * there were. Each partition stands behind its last record then.
   */
  async next(
    limit: number,
    waitMs: number,
    give: (partition: PartitionIndex, record: StoredRecord) => void,
  ): Promise<number> {
    const fetched = await this.#fetch(waitMs);
    const bytes = Math.max(this.#bytesMax, decodedBytesMax);
    const budget = { records: limit, bytes, headers: decodedHeadersMax };
    for (const { partition, records } of fetched)
      await this.#decode(partition, records, budget, give);
    return limit - budget.records;
  }

  /** The batch at the position of the only partition; empty where nothing is committed there. */
  async batch(): Promise<Uint8Array> {
    const [found] = await this.#fetch(0);
    return found?.records ?? new Uint8Array(0);
  }

  async #fetch(waitMs: number): Promise<readonly Fetched[]> {
    const request = requestOf(this.#topic, this.positions, waitMs, this.#bytesMax);
    const { responses } = await this.#session.fetch(request, this.#abort.signal);
    const partitions = partitionsIn(responses).sort((a, b) => a.partitionIndex - b.partitionIndex);
    const fetched: Fetched[] = [];
    for (const {
      partitionIndex,
      errorCode,
      logStartOffset,
      highWatermark,
      records,
    } of partitions) {
      const at = this.positions.get(partitionIndex) ?? 0;
      const ends = { partition: partitionIndex, start: logStartOffset, end: highWatermark };
      if (errorCode === ErrorCode.NONE) {
        fetched.push({ ...ends, records: records ?? new Uint8Array(0) });
      } else if (errorCode === ErrorCode.OFFSET_OUT_OF_RANGE && this.#clamp) {
        this.positions.set(partitionIndex, at < ends.start ? ends.start : ends.end);
      } else {
        throw this.#problem(errorCode, ends, at);
      }
    }
    return fetched;
  }

  #problem(code: number, ends: Omit<Fetched, "records">, at: number): Problem {
    const { partition, start, end } = ends;
    const where = `partition ${partition} of "${this.#topic.name}"`;
    if (code === ErrorCode.CORRUPT_MESSAGE) {
      const next = "The node's log names the offsets that are lost: read on behind them.";
      const words = `${where} cannot be read at offset ${at}. ${next}`;
      return new Problem("records-damaged", words, { kafkaCode: code, partition, offset: at });
    }
    if (code !== ErrorCode.OFFSET_OUT_OF_RANGE) return problemOf(code, `${where} cannot be read`);
    return new Problem(
      "offset-out-of-range",
      `${where} has no offset ${at}: it begins at ${start} and ends before ${end}. Ask for one of these, or add clamp=true.`,
      { kafkaCode: code, partition, start, end },
    );
  }

  /** Decodes whole batches from the partition's position on, until a part of `budget` runs out. */
  async #decode(
    partition: PartitionIndex,
    bytes: Uint8Array,
    budget: { records: number; bytes: number; headers: number },
    onRecord: (partition: PartitionIndex, record: StoredRecord) => void,
  ): Promise<void> {
    const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
    for (let at = 0, end = 0; at + batchHeaderBytes <= bytes.length; at = end) {
      end = at + batchBytes(view, at);
      if (end > bytes.length || Math.min(budget.records, budget.bytes, budget.headers) <= 0) return;
      const next = batchBaseOffset(view, at) + batchLastOffsetDelta(view, at) + 1;
      if ((batchAttributes(view, at) & Attribute.control) === 0) {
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
        if (typeof page === "string") throw undecodable(page, partition, from, next);
        const records = readBatch(page.batch);
        if (isRefused(records)) throw undecodable("malformed", partition, from, next);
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

function undecodable(
  error: "malformed" | "too-large",
  partition: number,
  at: number,
  batchEnd: number,
): Problem {
  const [next, reason] =
    error === "malformed"
      ? [batchEnd, "is in a malformed batch"]
      : [
          at + 1,
          `has more than ${decodedHeadersMax} headers and can only be read by a Kafka client`,
        ];
  const detail = `the record at offset ${at} of partition ${partition} ${reason}. Skip it with from=offset:${next}.`;
  return new Problem("corrupt-batch", detail, { partition, next });
}

/** `p:o,p:o`: what an event's id, and `from`, say. */
export function textOfPositions(positions: Positions): string {
  let text = "";
  for (const [partition, at] of positions) text += `${text === "" ? "" : ","}${partition}:${at}`;
  return text;
}

/** Null: the text does not name positions. */
export function positionsOf(text: string): ReadonlyMap<number, number> | null {
  if (!/^\d{1,10}:\d{1,16}(,\d{1,10}:\d{1,16})*$/.test(text)) return null;
  const positions = new Map<number, number>();
  for (const part of text.split(",")) {
    const [partition = "", at = ""] = part.split(":");
    if (!Number.isSafeInteger(Number(at))) return null;
    positions.set(Number(partition), Number(at));
  }
  return positions;
}
