// Sends the records that depend on the version of their key (ADR 237), erasure markers (ADR 420), and the copies
// of dead jobs in an import (ADR 437).
//
// They do not go through the producer, whose batches in flight would all fail with one conflict. Each
// partition has a lane with its own producer ID and one batch in flight, which concurrent writes of
// different keys share. The leader stores all of a batch or nothing, and names the writes that are at fault.
//
// Markers have lanes of their own. A marker that was stored twice would erase the records in between.
//
// Invariant: once an attempt may have been stored, the lane sends exactly that batch until the leader
// has recognized it, or has reported a conflict, which no earlier attempt can have passed.

import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import type { ProduceResponse } from "../../../proto/kafka/00_produce.ts";
import { elementAt } from "../../base/arrays.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { noTopicId, partitionIndex } from "../../base/ids.ts";
import { formatVersion, type KeyVersion, parseVersion } from "../../contracts/operations/keys.ts";
import { extensionsLevel } from "../../contracts/operations/features.ts";
import { apis } from "../../wire/apis.ts";
import { buildErasureBatch } from "../../wire/erasure_markers.ts";
import { partitionOfKey } from "../../wire/murmur2.ts";
import { digestOfKey } from "../../wire/record_keys.ts";
import { buildRedrivenBatch } from "../../wire/redriven_jobs.ts";
import { requestOwnRules } from "../../wire/record_validation.ts";
import { type BatchOptions, buildBatch, type NewRecord } from "../../wire/records.ts";
import { activeNow } from "../network/clock.ts";
import {
  ConflictError,
  isRetriable,
  isTransient,
  KafkaError,
  mayBeAppended,
  UnreachableError,
  UsageError,
} from "../errors.ts";
import { backoffMs, type Network } from "../network/network.ts";
import { keyOf, leaderOf, type PartitionId } from "../consumer/offsets.ts";
import { type Identity, recordBytes, sequenceAfter } from "../producer/partition_queue.ts";
import { defaultDeliveryTimeoutMs } from "../producer/producer_options.ts";
import { newIdentity } from "../producer/producer_sender.ts";
import { compressBatch } from "../records/compression.ts";
import { copyRecord, type Delivered, newRecord, type OutgoingRecord } from "../records/records.ts";
import { withTraceHeaders } from "../records/tracing.ts";

type Result = ProduceResponse["topics"][number]["partitions"][number];

/** The position of a stored record, and the version for the next write of its key. */
export interface Versioned extends Delivered {
  readonly version: string;
}

interface Write {
  readonly record: NewRecord;
  readonly keyDigest: number;
  /** Null for an erasure marker and a copy. */
  readonly version: KeyVersion | null;
  readonly deadline: number;
  /** How often the leader could not decide. */
  undecidedCount: number;
  readonly resolve: (delivered: Versioned) => void;
  readonly reject: (error: unknown) => void;
}

/** Small, because one conflict makes the lane send the rest of its batch again. */
const batchBytesTarget = 64 * 1024;
const batchWritesMax = 1000;

export class ConditionalWrites {
  readonly #network: Network;
  readonly #lanes = new Map<string, Lane>();
  readonly #pending = new Set<Promise<unknown>>();
  #isClosed = false;

  constructor(network: Network) {
    this.#network = network;
  }

  /** @throws ConflictError, and the errors of `Producer.send`. */
  send(given: OutgoingRecord, ifVersion: string): Promise<Versioned> {
    if (this.#isClosed) throw new UsageError("the client is closed");
    const record = withTraceHeaders(copyRecord(newRecord(given), given));
    if (record.key === null) throw new UsageError("send: ifVersion needs a key");
    const version = parseVersion(ifVersion, digestOfKey(record.key));
    if (typeof version === "string") throw new UsageError(`send: ifVersion: ${version}`);
    const lane = this.#laneOf(given, record.key, version);
    return this.#track(lane.then((each) => each.add(record, version.keyDigest, version)));
  }

  /** Stores an erasure marker at most once, and returns its offset. @throws the errors of `Producer.send`. */
  async sendMarker(id: PartitionId, key: Uint8Array): Promise<number> {
    if (this.#isClosed) throw new UsageError("the client is closed");
    const lane = this.#lanes.getOrInsertComputed(
      `${keyOf(id)} markers`,
      () => new Lane(this.#network, id),
    );
    const marker = { key, value: null, timestamp: Date.now() };
    return (await this.#track(lane.add(marker, digestOfKey(key), null))).offset;
  }

  /** Stores a record with the headers of a redrive as such a copy. @throws the errors of `Producer.send`. */
  async sendRedriven(
    topic: string,
    partition: number | undefined,
    record: Required<NewRecord>,
  ): Promise<void> {
    const { length } = (await this.#network.topic(topic)).partitions;
    const id = {
      topic,
      partition: partition ?? (record.key ? partitionOfKey(record.key, length) : 0),
    };
    const lane = this.#lanes.getOrInsertComputed(
      `${keyOf(id)} copies`,
      () => new Lane(this.#network, id),
    );
    // Writes with the same digest never share a batch.
    await this.#track(lane.add(record, 0, null));
  }

  #track(sent: Promise<Versioned>): Promise<Versioned> {
    const forget = (): boolean => this.#pending.delete(sent);
    this.#pending.add(sent);
    sent.then(forget, forget);
    return sent;
  }

  async close(): Promise<void> {
    while (this.#pending.size > 0) await Promise.allSettled(this.#pending);
    this.#isClosed = true;
  }

  async #laneOf(given: OutgoingRecord, key: Uint8Array, version: KeyVersion): Promise<Lane> {
    const { topic } = given;
    const network = this.#network;
    let known = await network.topic(topic);
    if (
      known.topicId !== version.topicId ||
      partitionOfKey(key, known.partitions.length) !== version.partition
    ) {
      network.invalidate(topic);
      known = await network.topic(topic);
    }
    const id = { topic, partition: partitionOfKey(key, known.partitions.length) };
    if ((given.partition ?? id.partition) !== id.partition)
      throw new UsageError(`send: the key belongs in ${keyOf(id)}; leave out the option partition`);
    const lane = this.#lanes.get(keyOf(id)) ?? new Lane(network, id);
    this.#lanes.set(keyOf(id), lane);
    return lane;
  }
}

class Lane {
  readonly #network: Network;
  readonly #id: PartitionId;
  #waiting: Write[] = [];
  #isRunning = false;
  #identity: Identity | null = null;
  #sequence = 0;

  constructor(network: Network, id: PartitionId) {
    this.#network = network;
    this.#id = id;
  }

  add(record: NewRecord, keyDigest: number, version: KeyVersion | null): Promise<Versioned> {
    const deadline = activeNow() + defaultDeliveryTimeoutMs;
    return new Promise((resolve, reject) =>
      this.#enqueue({ record, keyDigest, version, deadline, undecidedCount: 0, resolve, reject }),
    );
  }

  #enqueue(write: Write): void {
    this.#waiting.push(write);
    if (!this.#isRunning) void this.#run();
  }

  async #run(): Promise<void> {
    this.#isRunning = true;
    // The callers that the last batch has resumed join the next one.
    for (await nextTurn(); this.#waiting.length > 0; await nextTurn())
      await this.#write(this.#take());
    this.#isRunning = false;
  }

  /** A condition covers the log before its batch, so a batch has each key once. */
  #take(): Write[] {
    const taken = new Map<number, Write>();
    let bytes = 0;
    this.#waiting = this.#waiting.filter((write) => {
      if (taken.size === batchWritesMax || taken.has(write.keyDigest)) return true;
      bytes += recordBytes(write.record);
      if (taken.size > 0 && bytes > batchBytesTarget) return true;
      taken.set(write.keyDigest, write);
      return false;
    });
    return [...taken.values()];
  }

  /** Never rejects. No new write joins the rest of a rejected batch, so hot keys cannot starve it. */
  async #write(writes: readonly Write[]): Promise<void> {
    let result: Result;
    try {
      result = await this.#produce(writes);
    } catch (error) {
      for (const { reject } of writes) reject(error);
      return;
    }
    const { errorCode, errorMessage, recordErrors } = result;
    if (errorCode === ErrorCode.NONE) return this.#deliver(writes, result);
    const messages = new Map(recordErrors.map((each) => [each.batchIndex, each.message]));
    if (messages.size === 0 && errorCode === ErrorCode.MESSAGE_TOO_LARGE && writes.length > 1) {
      for (const write of writes) await this.#write([write]);
      return;
    }
    const rest = messages.size === 0 ? [] : writes.filter((_, i) => !messages.has(i));
    for (const [i, write] of writes.entries())
      if (messages.size === 0 || messages.has(i))
        this.#fail(write, errorCode, messages.get(i) ?? errorMessage ?? "");
    if (rest.length > 0) await this.#write(rest);
  }

  #deliver(writes: readonly Write[], { baseOffset, logAppendTimeMs, keyedLog }: Result): void {
    this.#sequence = sequenceAfter(this.#sequence, writes.length);
    for (const [i, { record, version, resolve }] of writes.entries()) {
      const offset = baseOffset + i;
      const timestamp = logAppendTimeMs >= 0 ? logAppendTimeMs : record.timestamp;
      const next = version ? formatVersion({ ...version, ...keyedLog, position: offset + 1 }) : "";
      resolve({ ...this.#id, offset, timestamp, version: next });
    }
  }

  #fail(write: Write, code: number, message: string): void {
    const subject = keyOf(this.#id);
    if (code === ErrorCode.OFFSET_OUT_OF_RANGE)
      write.reject(
        new ConflictError(`${subject}: ${message}; read the key again, and decide anew`),
      );
    else if (code === ErrorCode.INVALID_CONFIG) write.reject(new UsageError(`send: ${message}`));
    else if (code !== ErrorCode.OFFSET_NOT_AVAILABLE)
      write.reject(new KafkaError(code, subject, message));
    else if (activeNow() > write.deadline)
      write.reject(new UnreachableError(subject, `the record was not appended: ${message}`));
    else {
      // Most such writes wait for one commit, or for a short read.
      setTimeout(() => this.#enqueue(write), backoffMs(write.undecidedCount - 4));
      write.undecidedCount += 1;
    }
  }

  /** Returns a result that is final for this batch: it is stored, or else none of it ever will be. */
  async #produce(writes: readonly Write[]): Promise<Result> {
    const deadline = Math.min(...writes.map((each) => each.deadline));
    const attempt = { isInDoubt: false };
    for (let count = 0; ; count += 1) {
      let cause: unknown;
      try {
        const result = await this.#attempt(writes, attempt);
        const code = result.errorCode;
        const isRenewable = !attempt.isInDoubt && renewedCodes.has(code);
        if (code === ErrorCode.NONE) return result;
        if (isRenewable || (attempt.isInDoubt && code === ErrorCode.OFFSET_OUT_OF_RANGE))
          this.#identity = null;
        const isFinal = attempt.isInDoubt
          ? code === ErrorCode.OFFSET_OUT_OF_RANGE
          : code === ErrorCode.OFFSET_NOT_AVAILABLE || !(isRetriable(code) || isRenewable);
        if (isFinal) return result;
        attempt.isInDoubt ||= isRetriable(code) && mayBeAppended(code);
        cause = new KafkaError(
          code,
          keyOf(this.#id),
          result.errorMessage,
          isRetriable(code) || isRenewable,
        );
      } catch (error) {
        cause = error;
      }
      if (!isTransient(cause) || activeNow() > deadline)
        throw this.#giveUp(cause, attempt.isInDoubt);
      this.#network.invalidate(this.#id.topic);
      await sleep(backoffMs(count));
    }
  }

  #giveUp(cause: unknown, isInDoubt: boolean): unknown {
    if (!isInDoubt && !isTransient(cause)) return cause;
    // The next batch would otherwise pass for a retry of this one.
    if (isInDoubt) this.#identity = null;
    const fate = isInDoubt
      ? "whether the record was appended is unknown"
      : "the record was not appended";
    const lastError = cause instanceof KafkaError ? cause.codeName : null;
    return new UnreachableError(keyOf(this.#id), `${fate}: ${String(cause)}`, lastError);
  }

  async #attempt(writes: readonly Write[], attempt: { isInDoubt: boolean }): Promise<Result> {
    const network = this.#network;
    const { topic, partition } = this.#id;
    if (this.#identity === null) [this.#identity, this.#sequence] = [await newIdentity(network), 0];
    const connection = await network.node(await leaderOf(network, this.#id), "produce");
    // Any other broker would skip the conditions, and store the records.
    if (!connection.supportsLevel(extensionsLevel))
      throw new UsageError(
        `send: ${connection.address} ignores ifVersion; use Pyralog 0.10.0 or later`,
      );
    const records = batchOf(writes, { ...this.#identity, baseSequence: this.#sequence });
    requestOwnRules(records);
    const wasInDoubt = attempt.isInDoubt;
    attempt.isInDoubt = true;
    const { topics } = await connection.request(
      apis.Produce,
      connection.versionOf(apis.Produce, 12),
      {
        transactionalId: null,
        acks: -1,
        timeoutMs: Math.ceil(connection.timeoutMs / 2),
        topics: [
          {
            name: topic,
            topicId: noTopicId,
            partitions: [{ index: partitionIndex(partition), records }],
          },
        ],
        trackedJobs: [],
        conditions: writes.flatMap(({ version }, batchIndex) =>
          version === null ? [] : [{ entry: 0, batchIndex, version }],
        ),
      },
    );
    const result = elementAt(elementAt(topics, 0).partitions, 0);
    attempt.isInDoubt = wasInDoubt;
    return result;
  }
}

function batchOf(writes: readonly Write[], producer: BatchOptions): Uint8Array {
  const records = writes.map(({ record }) => record);
  const { version, record } = elementAt(writes, 0);
  if (version !== null) return buildBatch(records, producer);
  // Only a copy has headers.
  if (record.headers !== undefined) {
    const batch = buildRedrivenBatch(record, producer);
    return batch.length > batchBytesTarget ? compressBatch(batch, "zstd") : batch;
  }
  const keys = records.flatMap(({ key }) => key ?? []);
  return buildErasureBatch(keys, record.timestamp, producer);
}

/** The leader has forgotten the lane's producer ID, or has another idea of its sequence. */
const renewedCodes: ReadonlySet<number> = new Set([
  ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
  ErrorCode.INVALID_PRODUCER_EPOCH,
  ErrorCode.UNKNOWN_PRODUCER_ID,
]);
