// A consumer with manually assigned partitions and no group. It keeps one fetch in flight per
// leader and buffers a bounded amount of data for the caller. `#advance` starts fetches and runs
// after every state change. Batches stay compressed until the caller takes them, because a small
// response can decompress to gigabytes.
//
// `#advance` never waits. It uses the last known leaders, and lookups run in the background, so an
// unavailable partition delays no other.
//
// A partition whose copyset varies along the log is read directly from the replicas, over separate
// connections (lanes). Its fetches move from node to node and would otherwise queue behind the long
// polls of other partitions.

import { viewOf } from "../base/arrays.ts";
import { ErrorCode } from "../base/error_code.ts";
import { Attribute, Codec } from "../contracts/log/batch_summary.ts";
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
import {
  callback,
  checkArgument,
  checkOptions,
  fieldOf,
  flag,
  integerFrom,
  numberFrom,
  oneOf,
  orNull,
  type Rule,
  text,
} from "./arguments.ts";
import { activeNow } from "./clock.ts";
import { CorruptBatchError, decompressSection, hasZstd, missingZstd } from "./compression.ts";
import { isRetriable, isTransient, KafkaError, UsageError } from "./errors.ts";
import { Copysets } from "./copysets.ts";
import { describeOversizedBatch } from "./health.ts";
import { backoffMs, type Network, type Purpose, type TopicMetadata } from "./network.ts";
import {
  type FoundOffset,
  keyOf,
  leaderOf,
  listOffsetsAt,
  type PartitionId,
  type PartitionOffset,
  Time,
  type TimeQuery,
} from "./offsets.ts";
import type { ConsumedRecord } from "./records.ts";
import { type RetryOptions, RetryPolicy } from "./retry_policy.ts";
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
  /** Default: all. Without `untilEnd`, partitions that are added later are read from their start. */
  readonly partition?: number;
  /** Default earliest. */
  readonly from?: StartAt;
}

export interface ConsumerOptions extends RetryOptions {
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
  /** Where to continue, while that still has to be looked up at the leader. */
  from: StartAt | null;
  /** The next offset to fetch; -1 if unknown. */
  position: number;
  /** Offset at which to stop; null to follow the log, and before the first lookup. */
  end: number | null;
  highWatermark: number;
  readonly lane: number;
  /** Leader epoch to send when fetching from a follower; -1 when fetching from the leader. */
  epoch: number;
  isFetching: boolean;
  /** Orders the partitions by when they last returned records. */
  servedOrder: number;
  /** When the current run of errors began; 0 after a successful fetch. */
  failingSince: number;
  failures: number;
  notBefore: number;
}

/** Partitions that share one request: ListOffsets if the purpose is "admin", or else Fetch. */
interface FetchGroup {
  readonly node: number;
  readonly purpose: Purpose;
  readonly states: PartitionState[];
}

export const startAt: Rule = [
  '"earliest", "latest", { offset }, { timestamp } or { last }',
  (value) =>
    value === "earliest" ||
    value === "latest" ||
    ["offset", "timestamp", "last"].some((name) => Number.isFinite(fieldOf(value, name))),
];

export const consumerRules = {
  untilEnd: flag,
  onOutOfRange: oneOf("earliest", "latest", "throw"),
  isolation: oneOf("read_committed", "read_uncommitted"),
  maxWaitMs: numberFrom(0),
  fetchBytes: numberFrom(0),
  partitionBytes: numberFrom(0),
  rack: orNull(text),
  retryMs: numberFrom(0),
  onRetry: callback,
};

function checkAssignments(assignments: readonly Assignment[]): void {
  const given: unknown = assignments;
  if (!Array.isArray(given) || given.length === 0)
    throw new UsageError('assign at least one topic or partition, as in [{ topic: "orders" }]');
  for (const each of assignments) {
    checkOptions("consumer", each, { partition: integerFrom(0), from: startAt }, "allow-others");
    checkArgument("consumer", "topic", each.topic, text);
  }
}

const lanesMax = 8;
/** How often a consumer of whole topics looks for added partitions. */
const discoveryIntervalMs = 5000;
/** `startAvailable` skips a partition that has been failing for this long. */
const unavailableMs = 500;
/** A long poll of the other partitions delays a paused one that resumes. */
const pausedWaitMs = 100;

type FetchResponse = ResponseOf<typeof apis.Fetch>;
type PartitionResponse = FetchResponse["responses"][number]["partitions"][number];

/**
 * Reads the given partitions in batches, without a group. It commits nothing.
 * @example
 * for await (const { records } of client.consumer([{ topic: "logs" }], { untilEnd: true }))
 *   console.log(records.length);
 */
export class Consumer implements AsyncIterable<ConsumedBatch> {
  /** Called when `close` has finished. @internal */
  onClosed: (() => void) | undefined;
  /** A paused partition is not fetched. Call `resume` when one is no longer paused. @internal */
  isPaused: ((key: string) => boolean) | undefined;
  readonly #network: Network;
  readonly #options: Required<Omit<ConsumerOptions, keyof RetryOptions>>;
  readonly #retries: RetryPolicy;
  /** A consumer without an end has its own connections, because its long polls block them. */
  readonly #purpose: `fetch${string}`;
  /** The same for all partitions, so that those that fail together share a request again. */
  readonly #jitter = Math.random();
  /** The topics whose added partitions are read too, as the consumer last saw them. */
  readonly #followed = new Map<string, TopicMetadata>();
  readonly #refreshing = new Set<string>();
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
  #hasPaused = false;
  #assigned: Promise<void> | null = null;
  #isIterating = false;
  #servedCount = 0;
  /** Resolves at the next state change. */
  #changed = Promise.withResolvers<void>();
  #failure: Error | null = null;
  /** The error of the first partition that was given up. */
  #skipped: Error | null = null;
  readonly #incomplete = new Set<string>();
  #timer: NodeJS.Timeout | undefined;
  #discoveryTimer: NodeJS.Timeout | undefined;
  #closed = false;

  constructor(
    network: Network,
    assignments: readonly Assignment[],
    options: ConsumerOptions,
    retries = new RetryPolicy(network, options, options.untilEnd),
  ) {
    checkAssignments(assignments);
    checkOptions("consumer", options, consumerRules, "allow-others");
    this.#network = network;
    this.#assignments = assignments;
    this.#retries = retries;
    this.#purpose = options.untilEnd ? "fetch" : `fetch ${crypto.randomUUID()}`;
    this.#options = {
      untilEnd: options.untilEnd ?? false,
      onOutOfRange: options.onOutOfRange ?? "throw",
      maxWaitMs: options.maxWaitMs ?? 500,
      fetchBytes: options.fetchBytes ?? 16 * 1024 * 1024,
      partitionBytes: options.partitionBytes ?? 1024 * 1024,
      rack: options.rack ?? null,
      isolation: options.isolation ?? "read_uncommitted",
    };
    this.#copysets = new Copysets(network, this.#options.rack);
  }

  /**
   * Waits for the start offsets, which is optional. Afterward `positions` is available,
   * and a consumer starting at "latest" sees every record produced from then on.
   */
  start(): Promise<void> {
    return this.#start(Infinity);
  }

  /** Like `start`, but an unavailable partition gets its position later. @internal */
  startAvailable(): Promise<void> {
    return this.#start(unavailableMs);
  }

  async #start(failingMsMax: number): Promise<void> {
    await this.#assignOnce();
    const isPending = (state: PartitionState): boolean =>
      state.from !== null &&
      !hasEnded(state) &&
      (state.failingSince === 0 || activeNow() - state.failingSince < failingMsMax);
    this.#advance();
    while (!this.#closed && [...this.#partitions.values()].some(isPending)) {
      if (this.#failure !== null) throw this.#failure;
      await this.#changed.promise;
    }
  }

  /** The partitions, as `topic/partition`, that `untilEnd` could not read to their end. */
  get incomplete(): readonly string[] {
    return [...this.#incomplete];
  }

  /** The position of every assigned partition that has one. */
  get positions(): readonly Position[] {
    return this.#positioned.map(({ topic, partition, position, highWatermark }) => ({
      topic,
      partition,
      offset: position,
      lag: highWatermark < 0 ? -1 : Math.max(0, highWatermark - position),
      end: highWatermark,
    }));
  }

  /**
   * The offsets at which to resume, for each of `positions`. A batch counts as processed when
   * the loop requests the next one. Transaction markers and aborted records need no processing.
   * @internal
   */
  get processed(): readonly PartitionOffset[] {
    const buffered = new Map<string, number>();
    for (const [i, batch] of this.#buffer.entries()) {
      const offset = Math.max(batch.from, i === 0 ? this.#processedTo : 0);
      if (!buffered.has(keyOf(batch))) buffered.set(keyOf(batch), offset);
    }
    return this.#positioned.map(({ topic, partition, position }) => ({
      topic,
      partition,
      offset: buffered.get(keyOf({ topic, partition })) ?? position,
    }));
  }

  get #positioned(): PartitionState[] {
    return [...this.#partitions.values()].filter(({ position }) => position >= 0);
  }

  /** Counts the current batch as processed up to and including the record at `offset`. @internal */
  markProcessed(offset: number): void {
    if (!this.#records.some((record) => record.offset === offset))
      throw new UsageError(`offset ${offset} is not in the current batch`);
    this.#processedTo = offset + 1;
  }

  /** @internal */
  resume(): void {
    this.#advance();
  }

  /** Ends the iteration. */
  close(): void {
    this.#closed = true;
    clearTimeout(this.#timer);
    clearTimeout(this.#discoveryTimer);
    if (!this.#options.untilEnd) this.#network.disconnect(this.#purpose);
    this.#wake();
    this.onClosed?.();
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
      await this.#assignOnce();
      this.#isIterating = true;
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
        const { promise } = this.#changed;
        this.#advance();
        await promise;
      }
    } finally {
      this.close();
    }
  }

  get #isAtEnd(): boolean {
    for (const state of this.#partitions.values()) if (!hasEnded(state)) return false;
    return true;
  }

  #wake(): void {
    this.#changed.resolve();
    this.#changed = Promise.withResolvers();
  }

  #assignOnce(): Promise<void> {
    this.#assigned ??= this.#retries.run(() => this.#assign());
    return this.#assigned;
  }

  async #assign(): Promise<void> {
    if (this.#closed) return;
    const network = this.#network;
    const names = [...new Set(this.#assignments.map(({ topic }) => topic))];
    const isCached = ({ topic, partition }: Assignment): boolean =>
      partition !== undefined && network.cachedTopic(topic)?.partitions[partition] !== undefined;
    if (!this.#assignments.every(isCached)) await network.cluster(names, undefined, 0);
    for (const { topic, partition, from = "earliest" } of this.#assignments) {
      const metadata = await network.topic(topic);
      if (partition === undefined) {
        for (const each of metadata.partitions) this.#add({ ...each, topic }, from);
        if (!this.#options.untilEnd) this.#followed.set(topic, metadata);
      } else {
        // This throws if the partition does not exist.
        if (metadata.partitions[partition] === undefined)
          await leaderOf(network, { topic, partition });
        this.#add({ topic, partition }, from);
      }
    }
    await Promise.all(names.map((name) => this.#copysets.load(name)));
    if (this.#followed.size > 0) this.#scheduleDiscovery();
  }

  #add({ topic, partition }: PartitionId, from: StartAt): void {
    this.#partitions.set(keyOf({ topic, partition }), {
      topic,
      partition,
      from,
      position: typeof from === "object" && "offset" in from ? from.offset : -1,
      end: null,
      highWatermark: -1,
      lane: this.#partitions.size % lanesMax,
      epoch: none,
      isFetching: false,
      servedOrder: 0,
      failingSince: 0,
      failures: 0,
      notBefore: 0,
    });
  }

  #scheduleDiscovery(): void {
    if (this.#closed) return;
    this.#discoveryTimer = setTimeout(() => {
      this.#network
        .cluster([...this.#followed.keys()], undefined, 0)
        .catch((error: unknown) => isTransient(error) || this.#fail(error))
        .finally(() => {
          this.#advance();
          this.#scheduleDiscovery();
        });
    }, discoveryIntervalMs);
  }

  /** @throws KafkaError if a topic was replaced, because the positions belong to the old one. */
  #addNewPartitions(): void {
    for (const [topic, known] of this.#followed) {
      const current = this.#network.cachedTopic(topic) ?? known;
      if (current.topicId !== known.topicId) {
        const message = "was deleted and created again; start a new consumer";
        throw new KafkaError(ErrorCode.UNKNOWN_TOPIC_ID, `topic ${topic}`, message, false);
      }
      for (const { partition } of current.partitions.slice(known.partitions.length)) {
        if (!this.#partitions.has(keyOf({ topic, partition })))
          this.#add({ topic, partition }, "earliest");
        this.#followed.set(topic, current);
      }
    }
  }

  /** Sends a request on every idle connection that has partitions to serve. */
  #advance(): void {
    if (this.#closed || this.#failure !== null) return;
    this.#stalled = this.#bufferedBytes >= this.#options.fetchBytes;
    this.#hasPaused = false;
    const now = activeNow();
    let next = Number.POSITIVE_INFINITY;
    const groups = new Map<string, FetchGroup>();
    try {
      this.#addNewPartitions();
      for (const [key, state] of this.#partitions) {
        if (state.isFetching || hasEnded(state)) continue;
        if (state.from === null && (this.#stalled || !this.#isIterating)) continue;
        if (state.from === null && this.isPaused?.(key)) {
          this.#hasPaused = true;
          continue;
        }
        if (state.notBefore <= now) this.#route(state, groups);
        if (state.notBefore > now) next = Math.min(next, state.notBefore);
      }
    } catch (error) {
      return this.#fail(error);
    }
    for (const [key, group] of groups) if (!this.#fetching.has(key)) this.#send(key, group);
    clearTimeout(this.#timer);
    if (next < Number.POSITIVE_INFINITY)
      this.#timer = setTimeout(() => this.#advance(), Math.max(1, next - now));
  }

  #leaderOf({ topic, partition }: PartitionId): number {
    return this.#network.cachedTopic(topic)?.partitions[partition]?.leader ?? -1;
  }

  /** Adds the partition to the group of its node, or backs off if it has no leader. */
  #route(state: PartitionState, groups: Map<string, FetchGroup>): void {
    let node = this.#leaderOf(state);
    if (node < 0)
      return this.#retry([state], new KafkaError(ErrorCode.LEADER_NOT_AVAILABLE, keyOf(state)));
    let purpose: Purpose = "admin";
    if (state.from === null) {
      ({ node, epoch: state.epoch } = this.#copysets.sourceOf(state, state.position, node));
      purpose = state.epoch < 0 ? this.#purpose : `${this.#purpose} ${state.lane}`;
    }
    const key = `${purpose} ${node}`;
    const group = groups.get(key);
    if (group === undefined) groups.set(key, { node, purpose, states: [state] });
    else group.states.push(state);
  }

  #send(key: string, group: FetchGroup): void {
    const { node, purpose, states } = group;
    this.#fetching.add(key);
    for (const state of states) state.isFetching = true;
    (purpose === "admin" ? this.#lookUpPositions(group) : this.#fetch(group))
      .catch((error: unknown) => {
        // An error such as a missing ACL also fails `start`.
        if (purpose === "admin" && !isTransient(error)) throw error;
        this.#copysets.avoid(node);
        this.#retry(states, error);
      })
      .catch((error: unknown) => this.#fail(error))
      .finally(() => {
        this.#fetching.delete(key);
        for (const state of states) state.isFetching = false;
        this.#wake();
        this.#advance();
      });
  }

  async #lookUpPositions({ node, states }: FetchGroup): Promise<void> {
    const list = (queries: readonly TimeQuery[]) =>
      listOffsetsAt(this.#network, node, queries, this.#options.isolation);
    const [starts, ends] = await Promise.all([
      list(states.map((state) => ({ ...state, timestamp: Time.earliest }))),
      list(states.map((state) => ({ ...state, timestamp: Time.latest }))),
    ]);
    const timed = states.flatMap(({ topic, partition, from }) =>
      from !== null && typeof from === "object" && "timestamp" in from
        ? [{ topic, partition, timestamp: from.timestamp }]
        : [],
    );
    const byTime = timed.length > 0 ? await list(timed) : null;
    for (const state of states) {
      const key = keyOf(state);
      try {
        const [start, end] = [offsetIn(starts, key), offsetIn(ends, key)];
        const atTime = byTime?.has(key) ? offsetIn(byTime, key) : -1;
        if (state.from === null) continue;
        state.position = positionOf(state.from, start, end, atTime < 0 ? end : atTime);
        if (this.#options.untilEnd) state.end ??= end;
        state.highWatermark = end;
        state.from = null;
        state.failures = 0;
        state.failingSince = 0;
      } catch (error) {
        if (!isTransient(error)) throw error;
        this.#retry([state], error);
      }
    }
  }

  async #fetch({ node, purpose, states }: FetchGroup): Promise<void> {
    const connection = await this.#network.node(node, purpose);
    // The connection may have been opened after `close`.
    if (this.#closed) return this.close();
    const version = connection.versionOf(apis.Fetch, 12);
    const { fetchBytes, partitionBytes } = this.#options;
    const maxWaitMs = Math.min(this.#options.maxWaitMs, this.#hasPaused ? pausedWaitMs : Infinity);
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
        topics: inFetchOrder(states).map(([topic, each]) => ({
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
        await this.#handlePartition(state, partition, node).catch((error: unknown) =>
          this.#retry([state], error),
        );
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
      const { position } = state;
      const epoch = this.#read(
        state,
        response.records,
        new BatchFilter(response.abortedTransactions),
      );
      if (state.position > position) state.servedOrder = ++this.#servedCount;
      if (this.#copysets.isStale(state, epoch)) this.#refresh(state.topic);
      return;
    }
    const key = keyOf(state);
    const message = `offset ${state.position} cannot be read`;
    // The leader reports corruption only after trying every replica. A follower's may be local.
    const isUnrecoverable = code === ErrorCode.CORRUPT_MESSAGE && state.epoch < 0;
    if (code === ErrorCode.OFFSET_OUT_OF_RANGE && this.#options.onOutOfRange !== "throw") {
      const isBeyond = state.position > state.highWatermark;
      state.from = isBeyond ? "latest" : this.#options.onOutOfRange;
    } else if (isRetriable(code) && !isUnrecoverable) {
      // Every node would reject a stale epoch, so that is no reason to avoid this one.
      if (state.epoch >= 0 && code !== ErrorCode.FENCED_LEADER_EPOCH) this.#copysets.avoid(node);
      throw new KafkaError(code, key, message);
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

  /** Backs the partitions off, or gives them up if the error is not to be retried. */
  #retry(states: readonly PartitionState[], error: unknown): void {
    if (this.#closed) return;
    const now = activeNow();
    for (const state of states) {
      state.failingSince ||= now;
      if (this.#retries.admit(error, now - state.failingSince)) {
        state.notBefore = now + backoffMs(state.failures, this.#jitter);
        state.failures += 1;
        this.#refresh(state.topic);
      } else this.#giveUp([state], error);
    }
    this.#wake();
  }

  /** Reloads the topic's leaders and copysets in the background. A new leader ends a backoff. */
  #refresh(topic: string): void {
    if (this.#refreshing.has(topic)) return;
    this.#refreshing.add(topic);
    const states = [...this.#partitions.values()].filter((state) => state.topic === topic);
    const leaders = states.map((state) => this.#leaderOf(state));
    Promise.all([this.#network.refresh(topic), this.#copysets.load(topic)])
      .catch((error: unknown) => {
        // Each failing partition has its own deadline.
        if (!isTransient(error))
          this.#giveUp(
            states.filter((state) => !hasEnded(state)),
            error,
          );
      })
      .catch((error: unknown) => this.#fail(error))
      .finally(() => {
        this.#refreshing.delete(topic);
        for (const [i, state] of states.entries())
          if (this.#leaderOf(state) !== leaders[i]) state.notBefore = 0;
        this.#advance();
      });
  }

  /** Ends the partitions where they are. Throws if the iteration has no end at which to report it. */
  #giveUp(states: readonly PartitionState[], error: unknown): void {
    if (!this.#options.untilEnd) throw error;
    if (states.length === 0) return;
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

/**
 * The broker fills a response in request order (KIP-74), so the topic that last returned records goes
 * last, and so does such a partition within its topic.
 */
function inFetchOrder(states: readonly PartitionState[]): [topic: string, PartitionState[]][] {
  const sorted = states.toSorted((a, b) => a.servedOrder - b.servedOrder);
  const orderOf = (each: PartitionState[]): number => each.at(-1)?.servedOrder ?? 0;
  return [...Map.groupBy(sorted, ({ topic }) => topic)].sort(
    ([, a], [, b]) => orderOf(a) - orderOf(b),
  );
}

function hasEnded({ position, end }: PartitionState): boolean {
  return end !== null && position >= end;
}

/** @throws the partition's error. */
function offsetIn(results: ReadonlyMap<string, FoundOffset | KafkaError>, key: string): number {
  const result = results.get(key) ?? new KafkaError(ErrorCode.OFFSET_NOT_AVAILABLE, key);
  if (result instanceof KafkaError) throw result;
  return result.offset;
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
export function decodeBatch(
  location: string,
  batch: Uint8Array,
  isWanted?: (offset: number) => boolean,
): readonly ConsumedRecord[] {
  const codec = batchAttributes(viewOf(batch), 0) & Attribute.codecMask;
  const records = readRecords(
    batch,
    decompressAt(location, batch.subarray(batchHeaderBytes), codec),
    isWanted,
  );
  if (records instanceof DecodeRejection)
    throw new CorruptBatchError(`${location}: a record is malformed`);
  return records;
}

function decompressAt(location: string, section: Uint8Array, codec: number): Uint8Array {
  if (codec === Codec.zstd && !hasZstd) throw missingZstd(`${location} is compressed with zstd`);
  try {
    return decompressSection(section, codec);
  } catch (error) {
    const message = error instanceof Error ? error.message : String(error);
    throw new CorruptBatchError(`${location}: the records cannot be decompressed: ${message}`);
  }
}
