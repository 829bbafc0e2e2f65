// Runs a handler on the records of a consumer group's member (ADR 175). Fetched batches wait per
// partition, still compressed. A partition with records takes one of `concurrency` slots, handles records
// in order for `sliceMs`, and then goes to the back of the line.
//
// Invariant: a partition's `unfinishedOffset` passes a record only after its handler has succeeded or its
// dead letter is stored, and `GroupConsumer` never commits beyond it.

import { setImmediate as nextTurn } from "node:timers/promises";
import { DeadLetterHeader, isDeadLetterHeader } from "../contracts/log/share.ts";
import { type ConsumerOptions, type FetchedBatch, recordsOf, type StartAt } from "./consumer.ts";
import { isTransient } from "./errors.ts";
import { type Backlog, GroupConsumer } from "./group_consumer.ts";
import {
  Attempt,
  canRetry,
  describeCause,
  type HandlerRunner,
  RecordError,
  sliceMs,
  type WorkerOptions,
} from "./attempt.ts";
import type { Network } from "./network.ts";
import { keyOf, type PartitionId } from "./offsets.ts";
import type { Producer } from "./producer.ts";
import type { ConsumedRecord } from "./records.ts";

export interface ConsumeOptions extends WorkerOptions, Pick<ConsumerOptions, "isolation" | "rack"> {
  /** How often the handler may run for one record. It can be Infinity. Default 5. */
  readonly attempts?: number | undefined;
  /** The delay before the second attempt. It doubles for each further one. Default 1 s. */
  readonly backoffMs?: number | undefined;
  /** The longest delay between two attempts. Default 30 s. */
  readonly maxBackoffMs?: number | undefined;
  /** Gets a record after its last attempt. Without it, the consumer stops with the error. */
  readonly deadLetterTopic?: string | undefined;
  /** Where to start in a partition without a committed offset. Default "earliest". */
  readonly from?: StartAt;
  /** Where to continue if retention has passed the committed offset. Default "earliest". */
  readonly onOutOfRange?: "earliest" | "latest" | "throw";
  /** Return once the member has partitions, and has handled the records that were in them. */
  readonly untilEnd?: boolean;
}

interface PartitionBacklog extends PartitionId {
  readonly key: string;
  readonly batches: FetchedBatch[];
  bytes: number;
  /** The records of the first batch, once it has been decoded, and the first that is unfinished. */
  records: readonly ConsumedRecord[] | null;
  index: number;
  /** Set while the handler runs. */
  running: { readonly attempt: Attempt; readonly outcome: Promise<RecordError | null> } | null;
  /** How often that record has failed. */
  failureCount: number;
  /** Ends the wait for the next attempt. */
  wake: (() => void) | null;
  /** The member no longer has the partition, or has got it again with another backlog. */
  isDropped: boolean;
}

const commitIntervalMs = 1000;
/** A partition is fetched while it has less than this, so it can reach about three times as much. */
const partitionBytes = 1024 * 1024;
const [backlogBytesMin, backlogBytesMax] = [16 * partitionBytes, 256 * partitionBytes];

export class GroupWorker implements Backlog {
  /** Resolves when the worker has stopped and left its group. */
  readonly done: Promise<void>;
  readonly #group: string;
  readonly #runner: HandlerRunner;
  readonly #options: ConsumeOptions;
  readonly #producer: Producer;
  readonly #member: GroupConsumer;
  /** The partitions that have unfinished records. */
  readonly #partitions = new Map<string, PartitionBacklog>();
  /** Those that wait for a slot, in order. */
  readonly #ready = new Set<PartitionBacklog>();
  readonly #running = new Map<string, Promise<void>>();
  readonly #bytesMax: number;
  #bytes = 0;
  #revoked: ReadonlySet<string> = new Set();
  #isStopped = false;
  #failure: { readonly error: unknown } | null = null;

  /** `producer` writes the dead letters. */
  constructor(
    network: Network,
    subscription: { readonly group: string; readonly topic: string },
    runner: HandlerRunner,
    options: ConsumeOptions,
    producer: Producer,
  ) {
    const { group, topic } = subscription;
    this.#group = group;
    this.#runner = runner;
    this.#options = options;
    this.#producer = producer;
    const slotBytes = 2 * partitionBytes * (options.concurrency ?? 1);
    this.#bytesMax = Math.min(backlogBytesMin + slotBytes, backlogBytesMax);
    // A member that is removed while its handler runs would have that record handled twice.
    const timing = { autoCommitMs: commitIntervalMs, rebalanceTimeoutMs: 0x7fffffff };
    this.#member = new GroupConsumer(network, group, [topic], { ...options, ...timing }, this);
    this.done = this.#read();
  }

  /** Stops, commits and leaves the group. `done` has the result. */
  close(): void {
    this.#member.close().catch(() => {});
  }

  get isEmpty(): boolean {
    return this.#partitions.size === 0;
  }

  unfinishedOffset(key: string): number | undefined {
    const partition = this.#partitions.get(key);
    return partition?.records?.[partition.index]?.offset ?? partition?.batches[0]?.from;
  }

  isRunning(key: string): boolean {
    return this.#running.has(key);
  }

  handlerOf(key: string): Promise<unknown> | null {
    return this.#partitions.get(key)?.running?.outcome ?? null;
  }

  isFull(key: string): boolean {
    const bytes = this.#partitions.get(key)?.bytes ?? 0;
    return bytes >= partitionBytes || this.#bytes >= this.#bytesMax || this.#revoked.has(key);
  }

  setRevoked(keys: ReadonlySet<string>): void {
    this.#revoked = keys;
    for (const key of keys) this.#partitions.get(key)?.wake?.();
    this.#startPartitions();
  }

  retain(keys: ReadonlySet<string>): void {
    for (const partition of this.#partitions.values()) {
      if (keys.has(partition.key)) continue;
      partition.isDropped = true;
      this.#partitions.delete(partition.key);
      this.#ready.delete(partition);
      this.#bytes -= partition.bytes;
      partition.wake?.();
      if (partition.running !== null)
        this.#runner.reportLoss(
          partition.running.attempt,
          `this member has lost its place in group ${this.#group}`,
        );
    }
  }

  async stop(): Promise<void> {
    this.#isStopped = true;
    for (const { wake } of this.#partitions.values()) wake?.();
    await Promise.all(this.#running.values());
  }

  async #read(): Promise<void> {
    try {
      for await (const batch of this.#member.fetchedBatches()) this.#add(batch);
    } catch (error) {
      this.#failure ??= { error };
    }
    if (this.#failure !== null) throw this.#failure.error;
  }

  #add(batch: FetchedBatch): void {
    const key = keyOf(batch);
    let partition = this.#partitions.get(key);
    if (partition === undefined) {
      partition = {
        ...{ topic: batch.topic, partition: batch.partition, key, batches: [], bytes: 0 },
        ...{
          records: null,
          index: 0,
          running: null,
          failureCount: 0,
          wake: null,
          isDropped: false,
        },
      };
      this.#partitions.set(key, partition);
      this.#ready.add(partition);
    }
    partition.batches.push(batch);
    partition.bytes += batch.batch.length;
    this.#bytes += batch.batch.length;
    if (partition.batches.length === 1) this.#startPartitions();
  }

  #canRun({ key, isDropped }: PartitionBacklog): boolean {
    return !this.#isStopped && !isDropped && !this.#revoked.has(key);
  }

  #startPartitions(): void {
    for (const partition of this.#ready) {
      if (this.#running.size >= (this.#options.concurrency ?? 1)) return;
      if (!this.#canRun(partition) || this.#running.has(partition.key)) continue;
      this.#ready.delete(partition);
      const slice = this.#runSlice(partition)
        .catch((error: unknown) => {
          this.#failure ??= { error };
          this.close();
        })
        .finally(() => this.#endSlice(partition));
      this.#running.set(partition.key, slice);
    }
  }

  #endSlice(partition: PartitionBacklog): void {
    this.#running.delete(partition.key);
    if (this.#partitions.get(partition.key) === partition) this.#ready.add(partition);
    if (this.#revoked.has(partition.key)) this.#member.release();
    else if (this.isEmpty) this.#member.resume();
    this.#startPartitions();
  }

  async #runSlice(partition: PartitionBacklog): Promise<void> {
    // The handler must also not start before `#running` has this slice, because it may stop the worker.
    await nextTurn();
    const deadline = performance.now() + sliceMs;
    while (this.#canRun(partition) && performance.now() < deadline) {
      const [batch] = partition.batches;
      if (batch === undefined) return;
      partition.records ??= recordsOf(batch);
      const record = partition.records[partition.index];
      if (record !== undefined) {
        const attempt = new Attempt(partition, record, partition.failureCount + 1);
        partition.running = { attempt, outcome: this.#runner.run(attempt) };
        const error = await partition.running.outcome;
        partition.running = null;
        if (error !== null) {
          if (!partition.isDropped) this.#runner.report(error);
          // A handler that ignores its timeout must not be overtaken.
          await this.#runner.endOf(error);
        }
        if (partition.isDropped) return;
        if (error !== null && !(await this.#handleFailure(partition, record, error))) continue;
        partition.failureCount = 0;
        partition.index += 1;
      }
      if (partition.index >= partition.records.length && !partition.isDropped)
        this.#finishBatch(partition, batch);
    }
  }

  #finishBatch(partition: PartitionBacklog, { batch }: FetchedBatch): void {
    const wasFull = this.isFull(partition.key);
    const wasAllFull = this.#bytes >= this.#bytesMax;
    partition.batches.shift();
    [partition.records, partition.index] = [null, 0];
    partition.bytes -= batch.length;
    this.#bytes -= batch.length;
    if (partition.batches.length === 0) this.#partitions.delete(partition.key);
    if (wasAllFull ? this.#bytes < this.#bytesMax : wasFull && !this.isFull(partition.key))
      this.#member.resume();
  }

  /**
   * Waits for the next attempt, or returns true once the record has its dead letter.
   * @throws the error, if the record has no attempt left and there is no dead-letter topic.
   */
  async #handleFailure(
    partition: PartitionBacklog,
    record: ConsumedRecord,
    error: RecordError,
  ): Promise<boolean> {
    const {
      attempts = 5,
      backoffMs = 1000,
      maxBackoffMs = 30_000,
      deadLetterTopic,
    } = this.#options;
    partition.failureCount += 1;
    if (canRetry(error) && partition.failureCount < attempts) {
      const doublings = Math.min(partition.failureCount - 1, 31);
      await this.#pause(partition, Math.min(backoffMs * 2 ** doublings, maxBackoffMs));
      return false;
    }
    if (deadLetterTopic === undefined) throw error;
    const letter = { ...this.#deadLetterOf(record, error), topic: deadLetterTopic };
    for (;;) {
      try {
        await this.#producer.send(letter);
        return true;
      } catch (cause) {
        const unwritten = new RecordError(error.kind, error, error.cause);
        unwritten.message += `; its dead letter cannot be written: ${describeCause(cause)}`;
        if (!isTransient(cause)) throw unwritten;
        this.#runner.report(unwritten);
      }
      await this.#pause(partition, commitIntervalMs);
      if (!this.#canRun(partition)) return false;
    }
  }

  /** A stop or a rebalance ends the pause. */
  async #pause(partition: PartitionBacklog, ms: number): Promise<void> {
    if (!this.#canRun(partition)) return;
    const { promise, resolve } = Promise.withResolvers<void>();
    const timer = setTimeout(resolve, ms);
    partition.wake = resolve;
    await promise;
    clearTimeout(timer);
    partition.wake = null;
  }

  /** It has the same headers as a queue's dead letter. Source: KIP-1191. */
  #deadLetterOf({ key, value, headers }: ConsumedRecord, error: RecordError) {
    const source = Object.entries({
      [DeadLetterHeader.topic]: error.topic,
      [DeadLetterHeader.partition]: String(error.partition),
      [DeadLetterHeader.offset]: String(error.offset),
      [DeadLetterHeader.group]: this.#group,
      [DeadLetterHeader.deliveryCount]: String(error.attempt),
      [DeadLetterHeader.message]: describeCause(error.cause),
    });
    return {
      key,
      value,
      headers: [...source, ...headers.filter((each) => !isDeadLetterHeader(each))],
    };
  }
}
