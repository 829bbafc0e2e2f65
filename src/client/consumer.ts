// Reads partitions that the caller chose, from where he said, without a group. One fetch at a time is
// under way to each leader; what it brings waits, up to a bound, for the caller's loop. `#advance`
// decides what can be fetched: it runs after everything that may change that.
//
// A partition whose copies change along the log is read from the nodes that hold them, in lanes of
// their own: it moves from node to node, and would wait there for the long polls of others.

import { ErrorCode } from "../base/error_code.ts";
import { Attribute } from "../base/batch_summary.ts";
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
} from "../wire/batch.ts";
import { crc32c } from "../wire/crc32c.ts";
import { readRecords } from "../wire/records.ts";
import { DecodeRefusal } from "../wire/refusal.ts";
import { CorruptBatchError, decompressSection } from "./compression.ts";
import { isRetriable, isStale, KafkaError, Unreachable, WrongUse } from "./failures.ts";
import { Copysets, type Source } from "./copysets.ts";
import { backoffMs, type Network, type Purpose } from "./network.ts";
import { type FoundOffset, keyOf, leaderOf, listOffsets, Time } from "./offsets.ts";
import type { ConsumedRecord } from "./records.ts";

/** Where to begin: the first record, the end, an offset, the first record since a time, the last n. */
export type StartAt =
  | "earliest"
  | "latest"
  | { readonly offset: number }
  | { readonly timestamp: number }
  | { readonly last: number };

export interface Assignment {
  readonly topic: string;
  /** By default all partitions that the topic has at the start. */
  readonly partition?: number;
  /** Default earliest. */
  readonly from?: StartAt;
}

export interface ConsumerOptions {
  /** Ends the iteration at the ends that the partitions have at the start. Default: it never ends. */
  readonly untilEnd?: boolean;
  /**
   * When records that were to be read are trimmed away: go on there, or throw. Default throw. Who began
   * behind the end goes on at the end.
   */
  readonly onOutOfRange?: "earliest" | "latest" | "throw";
  /** How long a node waits for records before it answers without. Default 500 ms. */
  readonly maxWaitMs?: number;
  /** How long nodes may be away before the iteration throws. Default: the client's `retryMs`. */
  readonly retryMs?: number;
  /** Bytes of one answer, and what may wait for the caller. Default 16 MiB. */
  readonly fetchBytes?: number;
  /** Bytes of one partition in an answer. Default 1 MiB. */
  readonly partitionBytes?: number;
  /** Where the caller stands: copies in this rack are read first. Default: not said. */
  readonly rack?: string | null;
}

/** The records of one batch of one partition, in the order of their offsets; never empty. */
export interface ConsumedBatch {
  readonly topic: string;
  readonly partition: number;
  readonly records: readonly ConsumedRecord[];
  /** The next offset that the partition would have given out, when this was read. */
  readonly highWatermark: number;
  /** As stored, with its header. */
  readonly bytes: number;
}

export interface Position {
  readonly topic: string;
  readonly partition: number;
  /** The next offset that is read. */
  readonly offset: number;
  /** Records behind it, as of the last answer; -1 = unknown. */
  readonly lag: number;
  /** The next offset that the partition gives out, as of the last answer. */
  readonly end: number;
}

interface Reading {
  readonly topic: string;
  readonly partition: number;
  position: number;
  /** Where reading ends; null = nowhere. */
  readonly end: number | null;
  highWatermark: number;
  readonly lane: number;
  /** Leader epoch that another node than the leader is told; -1 = the leader is asked. */
  epoch: number;
  busy: boolean;
  /** Since when no answer has brought anything; 0 = the last one did. */
  troubleSince: number;
  failures: number;
  notBefore: number;
}

/** Partitions that are asked for together. */
interface Batch {
  readonly node: number;
  readonly purpose: Purpose;
  readonly readings: Reading[];
}

const lanesMax = 8;

type FetchAnswer = ResponseOf<typeof apis.Fetch>;
type PartitionAnswer = FetchAnswer["responses"][number]["partitions"][number];

export class Consumer implements AsyncIterable<ConsumedBatch> {
  readonly #network: Network;
  readonly #options: Required<ConsumerOptions>;
  readonly #assignments: readonly Assignment[];
  readonly #readings = new Map<string, Reading>();
  readonly #copysets: Copysets;
  readonly #fetching = new Set<string>();
  readonly #found: ConsumedBatch[] = [];
  #foundBytes = 0;
  /** Nothing is fetched, since enough waits for the caller. */
  #stalled = false;
  #started: Promise<void> | null = null;
  #wanted: (() => void) | null = null;
  #failure: Error | null = null;
  #timer: Timer | null = null;
  #closed = false;

  constructor(network: Network, assignments: readonly Assignment[], options: ConsumerOptions) {
    if (assignments.length === 0) throw new WrongUse("say what to read");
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
    };
    this.#copysets = new Copysets(network, this.#options.rack);
  }

  /**
   * Looks up where to begin, once; iterating does so by itself. Afterwards `positions` is known, and
   * records that are produced from then on will be read, also from "latest".
   */
  start(): Promise<void> {
    this.#started ??= this.#begin();
    return this.#started;
  }

  /** Of every partition that is read. */
  get positions(): readonly Position[] {
    return [...this.#readings.values()].map(({ topic, partition, position, highWatermark }) => ({
      topic,
      partition,
      offset: position,
      lag: highWatermark < 0 ? -1 : Math.max(0, highWatermark - position),
      end: highWatermark,
    }));
  }

  /** Ends the iteration. */
  close(): void {
    this.#closed = true;
    if (this.#timer !== null) clearTimeout(this.#timer);
    this.#wake();
  }

  /**
   * Batches as they come, of all partitions mixed, each partition in order.
   * @throws KafkaError when a node refuses for good, Unreachable when none could be reached in time.
   */
  async *[Symbol.asyncIterator](): AsyncGenerator<ConsumedBatch, void, undefined> {
    try {
      await this.start();
      for (;;) {
        const batch = this.#found.shift();
        if (batch !== undefined) {
          this.#foundBytes -= batch.bytes;
          if (this.#stalled && this.#foundBytes < this.#options.fetchBytes / 2) this.#advance();
          yield batch;
          continue;
        }
        if (this.#failure !== null) throw this.#failure;
        if (this.#closed || this.#isAtEnd) return;
        const { promise, resolve } = Promise.withResolvers<void>();
        this.#wanted = resolve;
        this.#advance();
        await promise;
      }
    } finally {
      this.close();
    }
  }

  get #isAtEnd(): boolean {
    for (const { end, position } of this.#readings.values()) {
      if (end === null || position < end) return false;
    }
    return true;
  }

  #wake(): void {
    this.#wanted?.();
    this.#wanted = null;
  }

  async #begin(): Promise<void> {
    const wanted = new Map<string, { topic: string; partition: number; from: StartAt }>();
    for (const { topic, partition, from = "earliest" } of this.#assignments) {
      const metadata = await this.#network.topic(topic);
      const all = metadata.partitions.map((each) => each.partition);
      for (const each of partition === undefined ? all : [partition]) {
        wanted.set(keyOf({ topic, partition: each }), { topic, partition: each, from });
      }
    }
    const readings = [...wanted.values()];
    const at = (timestamp: number): Promise<readonly FoundOffset[]> =>
      listOffsets(
        this.#network,
        readings.map(({ topic, partition }) => ({ topic, partition, timestamp })),
      );
    const [starts, ends] = await Promise.all([at(Time.earliest), at(Time.latest)]);
    const timed = readings.flatMap(({ topic, partition, from }) =>
      typeof from === "object" && "timestamp" in from
        ? [{ topic, partition, timestamp: from.timestamp }]
        : [],
    );
    const found = timed.length > 0 ? await listOffsets(this.#network, timed) : [];
    const byTime = new Map(timed.map((query, index) => [keyOf(query), found[index]?.offset ?? -1]));
    readings.forEach(({ topic, partition, from }, index) => {
      const start = starts[index]?.offset ?? 0;
      const end = ends[index]?.offset ?? 0;
      const key = keyOf({ topic, partition });
      const late = byTime.get(key) ?? -1;
      this.#readings.set(key, {
        topic,
        partition,
        position: positionOf(from, start, end, late < 0 ? end : late),
        end: this.#options.untilEnd ? end : null,
        highWatermark: end,
        lane: index % lanesMax,
        epoch: none,
        busy: false,
        troubleSince: 0,
        failures: 0,
        notBefore: 0,
      });
    });
  }

  /** Fetches from every node that has something to give and is not asked already. */
  #advance(): void {
    this.#place().catch((error: unknown) => this.#fail(error));
  }

  async #place(): Promise<void> {
    if (this.#closed || this.#failure !== null) return;
    this.#stalled = this.#foundBytes >= this.#options.fetchBytes;
    if (this.#stalled) return;
    const now = performance.now();
    let next = Number.POSITIVE_INFINITY;
    const batches = new Map<string, Batch>();
    for (const reading of this.#readings.values()) {
      if (reading.busy || (reading.end !== null && reading.position >= reading.end)) continue;
      if (reading.notBefore > now) {
        next = Math.min(next, reading.notBefore);
        continue;
      }
      const source = await this.#source(reading);
      if (source === null) {
        next = Math.min(next, reading.notBefore);
        continue;
      }
      // Another turn may have taken it while this one waited.
      if (reading.busy) continue;
      const { node, epoch } = source;
      reading.epoch = epoch;
      const purpose: Purpose = epoch < 0 ? "fetch" : `fetch ${reading.lane}`;
      const key = `${purpose} ${node}`;
      const batch = batches.get(key);
      if (batch === undefined) batches.set(key, { node, purpose, readings: [reading] });
      else batch.readings.push(reading);
    }
    for (const [key, batch] of batches) {
      if (this.#fetching.has(key)) continue;
      this.#fetching.add(key);
      const { readings } = batch;
      for (const reading of readings) reading.busy = true;
      this.#fetch(batch)
        .catch((error: unknown) => this.#retry(batch, error))
        .finally(() => {
          this.#fetching.delete(key);
          for (const reading of readings) reading.busy = false;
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

  /** Null: there is none at the moment, or nobody could be asked. */
  async #source(reading: Reading): Promise<Source | null> {
    try {
      const leader = await leaderOf(this.#network, reading);
      return await this.#copysets.sourceOf(reading, reading.position, leader);
    } catch (error) {
      if (!this.#isPassing(error, reading)) throw error;
      this.#pause(reading);
      return null;
    }
  }

  /** It may go by itself, and has not lasted too long. */
  #isPassing(error: unknown, reading: Reading): boolean {
    if (!(error instanceof Unreachable) && !(error instanceof KafkaError && error.retriable)) {
      return false;
    }
    const now = performance.now();
    if (reading.troubleSince === 0) reading.troubleSince = now;
    return now - reading.troubleSince <= this.#options.retryMs;
  }

  async #fetch({ node, purpose, readings }: Batch): Promise<void> {
    const connection = await this.#network.node(node, purpose);
    const version = connection.versionOf(apis.Fetch, 12);
    const { maxWaitMs, fetchBytes, partitionBytes } = this.#options;
    const byTopic = Map.groupBy(readings, ({ topic }) => topic);
    const answer = await connection.request(
      apis.Fetch,
      version,
      {
        clusterId: null,
        replicaId: none,
        replicaState: { replicaId: none, replicaEpoch: -1 },
        maxWaitMs,
        minBytes: 1,
        maxBytes: fetchBytes,
        isolationLevel: 0,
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
      maxWaitMs,
    );
    if (answer.errorCode !== ErrorCode.NONE) throw new KafkaError(answer.errorCode, "fetch");
    for (const { topic, partitions } of answer.responses) {
      for (const partition of partitions) {
        const reading = this.#readings.get(keyOf({ topic, partition: partition.partitionIndex }));
        if (reading !== undefined) await this.#take(reading, partition, node);
      }
    }
  }

  async #take(reading: Reading, answer: PartitionAnswer, node: number): Promise<void> {
    const { errorCode: code } = answer;
    if (code === ErrorCode.NONE) {
      reading.failures = 0;
      reading.troubleSince = 0;
      reading.highWatermark = answer.highWatermark;
      if (answer.records === null) return;
      const epoch = this.#read(reading, answer.records);
      if (await this.#copysets.isOld(reading, epoch)) this.#copysets.forget(reading.topic);
      return;
    }
    const key = keyOf(reading);
    const words = `offset ${reading.position} cannot be read`;
    // The leader has asked all nodes; what one of them lacks another may have.
    const isLostForGood = code === ErrorCode.CORRUPT_MESSAGE && reading.epoch < 0;
    if (code === ErrorCode.OFFSET_OUT_OF_RANGE && this.#options.onOutOfRange !== "throw") {
      const isBeyond = reading.position > reading.highWatermark;
      const timestamp = isBeyond ? Time.latest : Time[this.#options.onOutOfRange];
      const { topic, partition } = reading;
      const [found] = await listOffsets(this.#network, [{ topic, partition, timestamp }]);
      reading.position = found?.offset ?? reading.position;
    } else if (isRetriable(code) && !isLostForGood) {
      if (!this.#isPassing(new KafkaError(code, key), reading))
        throw new KafkaError(code, key, words, false);
      if (isStale(code)) this.#forget(reading);
      // Of an old epoch any node would say so.
      if (reading.epoch >= 0 && code !== ErrorCode.FENCED_LEADER_EPOCH) this.#copysets.avoid(node);
      this.#pause(reading);
    } else {
      throw new KafkaError(code, key, words, false);
    }
  }

  /**
   * Whole batches; what is cut short at the end comes again with the next answer. Returns the leader
   * epoch of the last one; -1 = there is none.
   */
  #read(reading: Reading, bytes: Uint8Array): number {
    let epoch: number = none;
    const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
    let at = 0;
    while (bytes.length - at >= batchHeaderBytes) {
      const size = batchBytes(view, at);
      if (size < batchHeaderBytes || at + size > bytes.length) break;
      const next = batchBaseOffset(view, at) + batchLastOffsetDelta(view, at) + 1;
      const isControl = (batchAttributes(view, at) & Attribute.control) !== 0;
      if (!isControl && next > reading.position) this.#keep(reading, view, bytes, at, size);
      reading.position = Math.max(reading.position, next);
      epoch = batchLeaderEpoch(view, at);
      at += size;
    }
    if (at === 0 && bytes.length > 0) {
      throw new CorruptBatchError(
        `${keyOf(reading)}: what lies at ${reading.position} is no batch`,
      );
    }
    return epoch;
  }

  #keep(reading: Reading, view: DataView, bytes: Uint8Array, at: number, size: number): void {
    const place = `${keyOf(reading)} at offset ${batchBaseOffset(view, at)}`;
    if (batchMagicOf(view, at) !== batchMagic) {
      throw new CorruptBatchError(`${place}: a batch of a format before Kafka 0.11`);
    }
    if (batchCrc(view, at) !== crc32c(bytes, at + 21, at + size)) {
      throw new CorruptBatchError(`${place}: the checksum of the batch is wrong`);
    }
    const attributes = batchAttributes(view, at);
    const section = bytes.subarray(at + batchHeaderBytes, at + size);
    const opened = openAt(place, section, attributes & Attribute.codecMask);
    const all = readRecords(bytes.subarray(at), opened);
    if (all instanceof DecodeRefusal)
      throw new CorruptBatchError(`${place}: a record is malformed`);
    const { position, end } = reading;
    const outside = (offset: number): boolean =>
      offset < position || (end !== null && offset >= end);
    const first = all[0];
    const last = all.at(-1);
    if (first === undefined || last === undefined) return;
    const whole = !outside(first.offset) && !outside(last.offset);
    const records = whole ? all : all.filter(({ offset }) => !outside(offset));
    if (records.length === 0) return;
    const { topic, partition, highWatermark } = reading;
    this.#found.push({ topic, partition, records, highWatermark, bytes: size });
    this.#foundBytes += size;
  }

  #pause(reading: Reading): void {
    reading.notBefore = performance.now() + backoffMs(reading.failures);
    reading.failures += 1;
  }

  /** Who leads it and where it lies is asked again. */
  #forget({ topic }: Reading): void {
    this.#network.forget(topic);
    this.#copysets.forget(topic);
  }

  /** A fetch failed as a whole. */
  #retry({ node, readings }: Batch, error: unknown): void {
    if (!readings.every((reading) => this.#isPassing(error, reading))) {
      this.#fail(error);
      return;
    }
    this.#copysets.avoid(node);
    for (const reading of readings) {
      this.#forget(reading);
      this.#pause(reading);
    }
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

function openAt(place: string, section: Uint8Array, codec: number): Uint8Array {
  try {
    return decompressSection(section, codec);
  } catch (error) {
    const words = error instanceof Error ? error.message : String(error);
    throw new CorruptBatchError(`${place}: the records cannot be decompressed: ${words}`);
  }
}
