// A consumer with manually assigned partitions and no group. It keeps one fetch in flight per
// leader and buffers a bounded amount of data for the caller. `#advance` starts fetches and runs
// after every state change. Batches stay compressed until the caller takes them, because a small
// response can decompress to gigabytes.
//
// A partition whose copyset varies along the log is read directly from the replicas, over separate
// connections (lanes). Its fetches move from node to node and would otherwise queue behind the long
// polls of other partitions.

import { viewOf } from "../base/arrays.ts";
import { ErrorCode } from "../base/error_code.ts";
import { Attribute } from "../contracts/log/batch_summary.ts";
import { leaderEpoch, noTopicId, none, offset as offsetId, partitionIndex } from "../base/ids.ts";
import type { ResponseOf } from "../../proto/schema.ts";
import { apis } from "../wire/apis.ts";
import {
  batchAttributes,
  batchBaseOffset,
  batchBytes,
  batchCrc,
  batchHeaderBytes,
  batchLastOffsetDelta,
  batchLeaderEpoch,
  batchMagic,
  batchMagicOf,
  batchRecordsCount,
} from "../wire/batch.ts";
import { crc32c } from "../wire/crc32c.ts";
import { readRecords } from "../wire/records.ts";
import { DecodeRejection } from "../wire/rejection.ts";
import { CorruptBatchError, decompressSection } from "./compression.ts";
import { isRetriable, isStale, isTransient, KafkaError, UsageError } from "./errors.ts";
import { Copysets, type Source } from "./copysets.ts";
import { describeOversizedBatch } from "./health.ts";
import { backoffMs, type Network, type Purpose } from "./network.ts";
import {
  keyOf,
  leaderOf,
  listAvailableOffsets,
  listOffsets,
  type PartitionOffset,
  Time,
} from "./offsets.ts";
import type { ConsumedRecord } from "./records.ts";
import { BatchFilter, type Isolation, IsolationLevel } from "../wire/markers.ts";

/** The start position: log start, log end, an offset, a timestamp, or the last n records. */
export type StartAt =
  | "earliest"
  | "latest"
  | { readonly offset: number }
  | { readonly timestamp: number }
  | { readonly last: number };

export interface Assignment {
  readonly topic: string;
  /** Default: all partitions that exist when the consumer starts. */
  readonly partition?: number;
  /** Default earliest. */
  readonly from?: StartAt;
}

export interface ConsumerOptions {
  /**
   * Stop at the end offsets that the partitions had when the consumer started. If a partition is
   * corrupt or stays unavailable, the iteration reads the others before it throws. Default false.
   */
  readonly untilEnd?: boolean;
  /**
   * Like Kafka's auto.offset.reset. Default "throw". With either other value, a position beyond the
   * log end resets to the log end.
   */
  readonly onOutOfRange?: "earliest" | "latest" | "throw";
  /** Kafka's fetch.max.wait.ms. Default 500 ms. */
  readonly maxWaitMs?: number;
  /** How long to retry before the iteration throws. Default: the client's `retryMs`. */
  readonly retryMs?: number;
  /** Maximum bytes per fetch response, and buffered for the caller. Default 16 MiB. */
  readonly fetchBytes?: number;
  /** Maximum bytes per partition in a fetch response. Default 1 MiB. */
  readonly partitionBytes?: number;
  /** Kafka's client.rack: prefer replicas in this rack. Default: none. */
  readonly rack?: string | null;
  /**
   * Kafka's isolation.level. "read_committed" skips aborted records, and uses the last stable offset
   * wherever the high watermark is mentioned. Default "read_uncommitted".
   */
  readonly isolation?: Isolation;
}

/** The records of one batch, in offset order. Never empty. */
export interface ConsumedBatch {
  readonly topic: string;
  readonly partition: number;
  readonly records: readonly ConsumedRecord[];
  /** The partition's high watermark when the batch was fetched. */
  readonly highWatermark: number;
  /** Stored size of the batch, including its header. */
  readonly bytes: number;
}

/** A checked batch that has not been decompressed. */
export interface FetchedBatch {
  readonly topic: string;
  readonly partition: number;
  readonly batch: Uint8Array;
  /** The offsets of the batch that are to be read: [from, to). */
  readonly from: number;
  readonly to: number;
  readonly highWatermark: number;
}

export interface Position {
  readonly topic: string;
  readonly partition: number;
  /** The next offset to fetch. */
  readonly offset: number;
  /** Records after `offset` as of the last response; -1 if unknown. */
  readonly lag: number;
  /** The high watermark as of the last response. */
  readonly end: number;
}

interface PartitionState {
  readonly topic: string;
  readonly partition: number;
  position: number;
  /** Offset at which to stop; null to follow the log. */
  end: number | null;
  highWatermark: number;
  readonly lane: number;
  /** Leader epoch to send when fetching from a follower; -1 when fetching from the leader. */
  epoch: number;
  isFetching: boolean;
  /** When the current run of errors began; 0 after a successful fetch. */
  failingSince: number;
  failures: number;
  notBefore: number;
}

/** Partitions that share one fetch request. */
interface FetchGroup {
  readonly node: number;
  readonly purpose: Purpose;
  readonly states: PartitionState[];
}

const lanesMax = 8;

type FetchResponse = ResponseOf<typeof apis.Fetch>;
type PartitionResponse = FetchResponse["responses"][number]["partitions"][number];

export class Consumer implements AsyncIterable<ConsumedBatch> {
  readonly #network: Network;
  readonly #options: Required<ConsumerOptions>;
  readonly #assignments: readonly Assignment[];
  readonly #partitions = new Map<string, PartitionState>();
  readonly #copysets: Copysets;
  readonly #fetching = new Set<string>();
  /** The first batch stays here while the caller processes it. */
  #buffer: FetchedBatch[] = [];
  #bufferedBytes = 0;
  /** The records of the first batch, while the caller processes them. */
  #records: readonly ConsumedRecord[] = [];
  /** The caller has processed the records of the first batch that are below this offset. */
  #processedTo = 0;
  /** Fetching is paused because the buffer is full. */
  #stalled = false;
  #started: Promise<void> | null = null;
  #resumeIterator: (() => void) | null = null;
  #failure: Error | null = null;
  /** The error of the first partition that was given up. */
  #skipped: Error | null = null;
  readonly #incomplete = new Set<string>();
  #timer: Timer | null = null;
  #closed = false;

  constructor(network: Network, assignments: readonly Assignment[], options: ConsumerOptions) {
    if (assignments.length === 0) throw new UsageError("assign at least one topic or partition");
    this.#network = network;
    this.#assignments = assignments;
    this.#options = {
      untilEnd: options.untilEnd ?? false,
      onOutOfRange: options.onOutOfRange ?? "throw",
      maxWaitMs: options.maxWaitMs ?? 500,
      retryMs: options.retryMs ?? network.options.retryMs,
      fetchBytes: options.fetchBytes ?? 16 * 1024 * 1024,
      partitionBytes: options.partitionBytes ?? 1024 * 1024,
      rack: options.rack ?? null,
      isolation: options.isolation ?? "read_uncommitted",
    };
    this.#copysets = new Copysets(network, this.#options.rack);
  }

  /**
   * Resolves the start offsets; iteration calls it implicitly. Afterward `positions` is available,
   * and a consumer starting at "latest" sees every record produced from then on.
   */
  start(): Promise<void> {
    this.#started ??= this.#resolveStartOffsets();
    return this.#started;
  }

  /** The partitions, as `topic/partition`, that `untilEnd` could not read to their end. */
  get incomplete(): readonly string[] {
    return [...this.#incomplete];
  }

  /** The position of every assigned partition. */
  get positions(): readonly Position[] {
    return [...this.#partitions.values()].map(({ topic, partition, position, highWatermark }) => ({
      topic,
      partition,
      offset: position,
      lag: highWatermark < 0 ? -1 : Math.max(0, highWatermark - position),
      end: highWatermark,
    }));
  }

  /**
   * The offsets at which to resume, for every assigned partition. A batch counts as processed when
   * the loop requests the next one. Transaction markers and aborted records need no processing.
   */
  get processed(): readonly PartitionOffset[] {
    const buffered = new Map<string, number>();
    for (const [i, batch] of this.#buffer.entries()) {
      const offset = Math.max(batch.from, i === 0 ? this.#processedTo : 0);
      if (!buffered.has(keyOf(batch))) buffered.set(keyOf(batch), offset);
    }
    return [...this.#partitions].map(([key, { topic, partition, position }]) => ({
      topic,
      partition,
      offset: buffered.get(key) ?? position,
    }));
  }

  /** Counts the current batch as processed up to and including the record at `offset`. */
  markProcessed(offset: number): void {
    if (!this.#records.some((record) => record.offset === offset))
      throw new UsageError(`offset ${offset} is not in the current batch`);
    this.#processedTo = offset + 1;
  }

  /** Ends the iteration. */
  close(): void {
    this.#closed = true;
    if (this.#timer !== null) clearTimeout(this.#timer);
    this.#wake();
  }

  /**
   * Yields batches in offset order within each partition. Partitions are interleaved.
   * @throws KafkaError on a non-retriable error, UnreachableError when `retryMs` expires.
   */
  async *[Symbol.asyncIterator](): AsyncGenerator<ConsumedBatch, void, undefined> {
    for await (const fetched of this.fetchedBatches()) {
      const { topic, partition, highWatermark, batch } = fetched;
      const records = this.#decode(fetched);
      this.#records = records;
      if (records.length > 0)
        yield { topic, partition, records, highWatermark, bytes: batch.length };
      this.#records = [];
    }
  }

  /** If the batch is corrupt, its partition ends there, although later batches have been fetched. */
  #decode(fetched: FetchedBatch): readonly ConsumedRecord[] {
    try {
      return recordsOf(fetched);
    } catch (error) {
      const key = keyOf(fetched);
      const state = this.#partitions.get(key);
      if (state === undefined) throw error;
      state.position = fetched.from;
      this.#giveUp([state], error);
      const later = this.#buffer.filter((each) => each !== fetched && keyOf(each) === key);
      for (const { batch } of later) this.#bufferedBytes -= batch.length;
      this.#buffer = this.#buffer.filter((each) => each === fetched || keyOf(each) !== key);
      return [];
    }
  }

  /** Like the iteration of the consumer, but leaves decompression to the caller (`recordsOf`). */
  async *fetchedBatches(): AsyncGenerator<FetchedBatch, void, undefined> {
    try {
      await this.start();
      for (;;) {
        const batch = this.#buffer[0];
        if (batch !== undefined) {
          this.#bufferedBytes -= batch.batch.length;
          if (this.#stalled && this.#bufferedBytes < this.#options.fetchBytes / 2) this.#advance();
          yield batch;
          this.#buffer.shift();
          this.#processedTo = 0;
          continue;
        }
        if (this.#failure !== null) throw this.#failure;
        if (!this.#closed && this.#isAtEnd && this.#skipped !== null) throw this.#skipped;
        if (this.#closed || this.#isAtEnd) return;
        const { promise, resolve } = Promise.withResolvers<void>();
        this.#resumeIterator = resolve;
        this.#advance();
        await promise;
      }
    } finally {
      this.close();
    }
  }

  get #isAtEnd(): boolean {
    for (const { end, position } of this.#partitions.values()) {
      if (end === null || position < end) return false;
    }
    return true;
  }

  #wake(): void {
    this.#resumeIterator?.();
    this.#resumeIterator = null;
  }

  async #resolveStartOffsets(): Promise<void> {
    const assigned = new Map<string, { topic: string; partition: number; from: StartAt }>();
    for (const { topic, partition, from = "earliest" } of this.#assignments) {
      const metadata = await this.#network.topic(topic);
      const all = metadata.partitions.map((each) => each.partition);
      for (const each of partition === undefined ? all : [partition]) {
        assigned.set(keyOf({ topic, partition: each }), { topic, partition: each, from });
      }
    }
    const states = [...assigned.values()];
    const at = (timestamp: number) =>
      listAvailableOffsets(
        this.#network,
        states.map(({ topic, partition }) => ({ topic, partition, timestamp })),
        this.#options.isolation,
        (error) => this.#giveUp([], error),
      );
    const [starts, ends] = await Promise.all([at(Time.earliest), at(Time.latest)]);
    const timed = states.flatMap(({ topic, partition, from }, index) =>
      typeof from === "object" && "timestamp" in from && ends[index] !== null
        ? [{ topic, partition, timestamp: from.timestamp }]
        : [],
    );
    const found =
      timed.length > 0 ? await listOffsets(this.#network, timed, this.#options.isolation) : [];
    const byTime = new Map(timed.map((query, index) => [keyOf(query), found[index]?.offset ?? -1]));
    states.forEach(({ topic, partition, from }, index) => {
      const [start, end] = [starts[index]?.offset, ends[index]?.offset];
      if (start === undefined || end === undefined)
        return void this.#incomplete.add(keyOf({ topic, partition }));
      const key = keyOf({ topic, partition });
      const timeOffset = byTime.get(key) ?? -1;
      this.#partitions.set(key, {
        topic,
        partition,
        position: positionOf(from, start, end, timeOffset < 0 ? end : timeOffset),
        end: this.#options.untilEnd ? end : null,
        highWatermark: end,
        lane: index % lanesMax,
        epoch: none,
        isFetching: false,
        failingSince: 0,
        failures: 0,
        notBefore: 0,
      });
    });
  }

  /** Starts a fetch for every node that has fetchable partitions and no fetch in flight. */
  #advance(): void {
    this.#startFetches().catch((error: unknown) => this.#fail(error));
  }

  async #startFetches(): Promise<void> {
    if (this.#closed || this.#failure !== null) return;
    this.#stalled = this.#bufferedBytes >= this.#options.fetchBytes;
    if (this.#stalled) return;
    const now = performance.now();
    let next = Number.POSITIVE_INFINITY;
    const batches = new Map<string, FetchGroup>();
    for (const state of this.#partitions.values()) {
      if (state.isFetching || (state.end !== null && state.position >= state.end)) continue;
      if (state.notBefore > now) {
        next = Math.min(next, state.notBefore);
        continue;
      }
      const source = await this.#source(state);
      if (source === null) {
        next = Math.min(next, state.notBefore);
        continue;
      }
      // A concurrent call may have started a fetch during the await.
      if (state.isFetching) continue;
      const { node, epoch } = source;
      state.epoch = epoch;
      const purpose: Purpose = epoch < 0 ? "fetch" : `fetch ${state.lane}`;
      const key = `${purpose} ${node}`;
      const batch = batches.get(key);
      if (batch === undefined) batches.set(key, { node, purpose, states: [state] });
      else batch.states.push(state);
    }
    for (const [key, batch] of batches) {
      if (this.#fetching.has(key)) continue;
      this.#fetching.add(key);
      const { states } = batch;
      for (const state of states) state.isFetching = true;
      this.#fetch(batch)
        .catch((error: unknown) => this.#retry(batch, error))
        .finally(() => {
          this.#fetching.delete(key);
          for (const state of states) state.isFetching = false;
          this.#wake();
          this.#advance();
        });
    }
    if (next < Number.POSITIVE_INFINITY && this.#timer === null) {
      this.#timer = setTimeout(
        () => {
          this.#timer = null;
          this.#advance();
        },
        Math.max(1, next - now),
      );
    }
  }

  /** Returns null if the partition has no leader or no node is reachable. */
  async #source(state: PartitionState): Promise<Source | null> {
    try {
      const leader = await leaderOf(this.#network, state);
      return await this.#copysets.sourceOf(state, state.position, leader);
    } catch (error) {
      if (!this.#canRetry(error, state)) this.#giveUp([state], error);
      this.#backOff(state);
      return null;
    }
  }

  /** True if the error is retriable and `retryMs` has not expired. */
  #canRetry(error: unknown, state: PartitionState): boolean {
    if (!isTransient(error)) return false;
    const now = performance.now();
    if (state.failingSince === 0) state.failingSince = now;
    return now - state.failingSince <= this.#options.retryMs;
  }

  async #fetch({ node, purpose, states }: FetchGroup): Promise<void> {
    const connection = await this.#network.node(node, purpose);
    const version = connection.versionOf(apis.Fetch, 12);
    const { maxWaitMs, fetchBytes, partitionBytes } = this.#options;
    const byTopic = Map.groupBy(states, ({ topic }) => topic);
    const response = await connection.request(
      apis.Fetch,
      version,
      {
        clusterId: null,
        replicaId: none,
        replicaState: { replicaId: none, replicaEpoch: -1 },
        maxWaitMs,
        minBytes: 1,
        maxBytes: fetchBytes,
        isolationLevel: IsolationLevel[this.#options.isolation],
        sessionId: 0,
        sessionEpoch: -1,
        topics: [...byTopic].map(([topic, each]) => ({
          topic,
          topicId: noTopicId,
          partitions: each.map(({ partition, position, epoch }) => ({
            partition: partitionIndex(partition),
            currentLeaderEpoch: epoch < 0 ? none : leaderEpoch(epoch),
            fetchOffset: offsetId(position),
            lastFetchedEpoch: none,
            logStartOffset: none,
            partitionMaxBytes: partitionBytes,
            replicaDirectoryId: noTopicId,
            highWatermark: null,
          })),
        })),
        forgottenTopicsData: [],
        rackId: "",
      },
      maxWaitMs + connection.timeoutMs,
    );
    if (response.errorCode !== ErrorCode.NONE) throw new KafkaError(response.errorCode, "fetch");
    for (const { topic, partitions } of response.responses) {
      for (const partition of partitions) {
        const state = this.#partitions.get(keyOf({ topic, partition: partition.partitionIndex }));
        if (state === undefined) continue;
        await this.#handlePartition(state, partition, node).catch((error: unknown) => {
          if (isTransient(error)) throw error;
          this.#giveUp([state], error);
        });
      }
    }
  }

  async #handlePartition(
    state: PartitionState,
    response: PartitionResponse,
    node: number,
  ): Promise<void> {
    const { errorCode: code } = response;
    if (code === ErrorCode.NONE) {
      state.failures = 0;
      state.failingSince = 0;
      const end =
        this.#options.isolation === "read_committed"
          ? response.lastStableOffset
          : response.highWatermark;
      // A follower may not know the last stable offset yet.
      if (end >= 0) state.highWatermark = end;
      if (response.records === null) return;
      const epoch = this.#read(
        state,
        response.records,
        new BatchFilter(response.abortedTransactions),
      );
      if (await this.#copysets.isStale(state, epoch)) this.#copysets.invalidate(state.topic);
      return;
    }
    const key = keyOf(state);
    const message = `offset ${state.position} cannot be read`;
    // The leader reports corruption only after trying every replica. A follower's may be local.
    const isUnrecoverable = code === ErrorCode.CORRUPT_MESSAGE && state.epoch < 0;
    if (code === ErrorCode.OFFSET_OUT_OF_RANGE && this.#options.onOutOfRange !== "throw") {
      const isBeyond = state.position > state.highWatermark;
      const timestamp = isBeyond ? Time.latest : Time[this.#options.onOutOfRange];
      const { topic, partition } = state;
      const [found] = await listOffsets(
        this.#network,
        [{ topic, partition, timestamp }],
        this.#options.isolation,
      );
      state.position = found?.offset ?? state.position;
    } else if (isRetriable(code) && !isUnrecoverable) {
      if (!this.#canRetry(new KafkaError(code, key), state))
        throw new KafkaError(code, key, message, false);
      if (isStale(code)) this.#invalidate(state);
      // Every node would reject a stale epoch, so that is no reason to avoid this one.
      if (state.epoch >= 0 && code !== ErrorCode.FENCED_LEADER_EPOCH) this.#copysets.avoid(node);
      this.#backOff(state);
    } else if (code === ErrorCode.UNKNOWN_SERVER_ERROR) {
      const reason = await describeOversizedBatch(this.#network, node, key, state.position);
      throw new KafkaError(code, key, reason === null ? message : `${message}: ${reason}`, false);
    } else {
      throw new KafkaError(code, key, message, false);
    }
  }

  /**
   * Buffers complete batches; a truncated last batch is fetched again. Returns the leader epoch of
   * the last complete batch, or -1 if there is none.
   */
  #read(state: PartitionState, bytes: Uint8Array, filter: BatchFilter): number {
    let epoch: number = none;
    const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
    let at = 0;
    while (bytes.length - at >= batchHeaderBytes) {
      const size = batchBytes(view, at);
      if (size < batchHeaderBytes || at + size > bytes.length) break;
      const next = batchBaseOffset(view, at) + batchLastOffsetDelta(view, at) + 1;
      if (filter.accept(view, at) && next > state.position)
        this.#bufferBatch(state, bytes.subarray(at, at + size), next);
      state.position = Math.max(state.position, Math.min(next, state.end ?? next));
      epoch = batchLeaderEpoch(view, at);
      at += size;
    }
    if (at === 0 && bytes.length > 0) {
      throw new CorruptBatchError(`${keyOf(state)}: no valid batch at offset ${state.position}`);
    }
    return epoch;
  }

  #bufferBatch(state: PartitionState, batch: Uint8Array, next: number): void {
    const { topic, partition, position, end, highWatermark } = state;
    const view = viewOf(batch);
    const base = batchBaseOffset(view, 0);
    checkBatch(`${keyOf(state)} at offset ${base}`, batch);
    const [from, to] = [Math.max(base, position), Math.min(next, end ?? next)];
    if (from >= to || batchRecordsCount(view, 0) === 0) return;
    this.#buffer.push({ topic, partition, batch, from, to, highWatermark });
    this.#bufferedBytes += batch.length;
  }

  #backOff(state: PartitionState): void {
    state.notBefore = performance.now() + backoffMs(state.failures);
    state.failures += 1;
  }

  /** Discards the topic's cached leaders and copysets. */
  #invalidate({ topic }: PartitionState): void {
    this.#network.invalidate(topic);
    this.#copysets.invalidate(topic);
  }

  /** Handles the failure of a whole fetch request. */
  #retry({ node, states }: FetchGroup, error: unknown): void {
    if (!states.every((state) => this.#canRetry(error, state)))
      return this.#options.untilEnd ? this.#giveUp(states, error) : this.#fail(error);
    this.#copysets.avoid(node);
    for (const state of states) {
      this.#invalidate(state);
      this.#backOff(state);
    }
  }

  /** Ends the partitions where they are. Throws if the iteration has no end at which to report it. */
  #giveUp(states: readonly PartitionState[], error: unknown): void {
    if (!this.#options.untilEnd) throw error;
    this.#skipped ??= error instanceof Error ? error : new Error(String(error));
    for (const state of states) state.end = state.position;
    for (const state of states) this.#incomplete.add(keyOf(state));
    this.#wake();
  }

  #fail(error: unknown): void {
    if (!this.#closed) this.#failure ??= error instanceof Error ? error : new Error(String(error));
    this.#wake();
  }
}

function positionOf(from: StartAt, start: number, end: number, atTime: number): number {
  if (from === "earliest") return start;
  if (from === "latest") return end;
  if ("offset" in from) return from.offset;
  if ("last" in from) return Math.max(start, end - from.last);
  return atTime;
}

/** Returns the records at the offsets that are to be read. @throws CorruptBatchError */
export function recordsOf(fetched: FetchedBatch): readonly ConsumedRecord[] {
  const { batch, from, to } = fetched;
  const location = `${keyOf(fetched)} at offset ${batchBaseOffset(viewOf(batch), 0)}`;
  const all = decodeBatch(location, batch);
  const isInRange = (all[0]?.offset ?? from) >= from && (all.at(-1)?.offset ?? from) < to;
  return isInRange ? all : all.filter(({ offset }) => offset >= from && offset < to);
}

/** `location` names the batch in errors. @throws CorruptBatchError */
export function checkBatch(location: string, batch: Uint8Array): void {
  const view = viewOf(batch);
  if (batchMagicOf(view, 0) !== batchMagic)
    throw new CorruptBatchError(
      `${location}: message formats older than Kafka 0.11 are not supported`,
    );
  if (batchCrc(view, 0) !== crc32c(batch, 21, batch.length))
    throw new CorruptBatchError(`${location}: the batch failed its CRC check`);
}

/** Returns the records of a checked batch. @throws CorruptBatchError */
export function decodeBatch(location: string, batch: Uint8Array): readonly ConsumedRecord[] {
  const codec = batchAttributes(viewOf(batch), 0) & Attribute.codecMask;
  const records = readRecords(
    batch,
    decompressAt(location, batch.subarray(batchHeaderBytes), codec),
  );
  if (records instanceof DecodeRejection)
    throw new CorruptBatchError(`${location}: a record is malformed`);
  return records;
}

function decompressAt(location: string, section: Uint8Array, codec: number): Uint8Array {
  try {
    return decompressSection(section, codec);
  } catch (error) {
    const message = error instanceof Error ? error.message : String(error);
    throw new CorruptBatchError(`${location}: the records cannot be decompressed: ${message}`);
  }
}
