// Runs the handler on the records of one partition of a `GroupWorker`, in order, with retries and dead letters.
//
// Invariants: `offset` passes a record only after its handler has succeeded or its dead letter is stored.
// No handler starts before the partition's current crash mark is committed.

import { viewOf } from "../../base/arrays.ts";
import { exponentialBackoffMs } from "../../base/backoff.ts";
import { batchLeaderEpoch } from "../../wire/batch.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { firstSoloRun } from "../../contracts/log/crash_mark.ts";
import { resetCommand } from "../../text/group_commands.ts";
import {
  Attempt,
  canRetry,
  retryDelayOf,
  describeCause,
  type Handler,
  type HandlerRunner,
  RecordError,
  sliceMs,
  type WorkerOptions,
} from "../consumer/attempt.ts";
import type { ConsumerOptions, StartAt } from "../consumer/consumer_options.ts";
import { CrashSearch, takeTurn } from "./crash_search.ts";
import type { DeadLetters } from "./dead_letters.ts";
import { isTransient, KafkaError } from "../errors.ts";
import { recordsOf } from "../records/fetched_batch.ts";
import type { FetchedPartition } from "../consumer/fetched_partition.ts";
import type { Fetcher } from "../consumer/fetcher.ts";
import type { PartitionId } from "../consumer/offsets.ts";
import type { ConsumedRecord } from "../records/records.ts";

export interface ConsumeOptions extends WorkerOptions, Pick<ConsumerOptions, "isolation" | "rack"> {
  /** How often the handler may run for one record. It can be Infinity. Default 5. */
  readonly attempts?: number | undefined;
  /** The delay before the second attempt. It doubles for each further one. Default 1 s. */
  readonly backoffMs?: number | undefined;
  /** The longest delay between two attempts. Default 30 s, or `backoffMs` if that is longer. */
  readonly maxBackoffMs?: number | undefined;
  /** Gets a record after its last attempt. Without it, the consumer stops with the error. */
  readonly deadLetterTopic?: string | undefined;
  /** Where a new group starts. Default "earliest". */
  readonly from?: StartAt | (string & {});
  /**
   * Where to continue, without a report, if the group's next records have been deleted. By default, a dead
   * letter names them, and without a dead-letter topic the consumer stops, as it always does with "throw".
   */
  readonly onOutOfRange?: "earliest" | "latest" | "throw";
  /** Return once the member has partitions, and has handled the records that were in them. */
  readonly untilEnd?: boolean;
  /** For the CLI: each attempt covers up to this many records, at least 1, in its `batch`. @internal */
  readonly batchRecordsMax?: () => number;
  /**
   * Gets each erasure marker in place of the handler, and is retried like the handler. Delete what you have
   * kept of the key's earlier records in the marker's partition. A marker never becomes a dead letter, so
   * the consumer stops after the last attempt. By default, markers are skipped.
   */
  readonly onErased?: Handler<null> | undefined;
  /** Gets the partitions that the member has gained. Their handlers start once it has resolved. */
  readonly onAssigned?: ((partitions: readonly PartitionId[]) => unknown) | undefined;
  /**
   * Gets the partitions that the member gives up, also at a stop, after their last handlers have ended.
   * They move once it has resolved. With `isLost`, another member may have them already.
   */
  readonly onRevoked?:
    | ((partitions: readonly PartitionId[], how: { readonly isLost: boolean }) => unknown)
    | undefined;
}

/** What the partitions of one member share. */
export interface PartitionHost {
  readonly group: string;
  readonly options: ConsumeOptions;
  readonly runner: HandlerRunner;
  readonly fetcher: Fetcher;
  readonly deadLetters: DeadLetters | null;
  /** Commits all partitions. Never rejects, and may have failed. */
  readonly commit: () => Promise<void>;
}

/** What ended a slice early. A gap has no record. */
interface Failure {
  readonly error: RecordError;
  readonly record?: ConsumedRecord;
}

/** How long to wait before a commit or a dead letter is tried again. */
const retryMs = 1000;
/** Every crash stops all of the member's partitions, so more `attempts` do not allow more crashes. */
const crashesMax = 5;

export class PartitionWorker {
  readonly source: FetchedPartition;
  /**
   * "assigned" lasts until `onAssigned` has resolved, and only an "active" partition starts handlers.
   * A "revoked" one is still committed, and a "lost" one is not. The state never moves back.
   */
  state: "assigned" | "active" | "revoked" | "lost" = "assigned";
  /** Set while an asynchronous handler runs. */
  running: { readonly attempt: Attempt; readonly outcome: Promise<unknown> } | null = null;
  /** The latest commit. The offset is -1 until this member has made one. */
  committed: { readonly offset: number; readonly metadata: string };
  readonly #host: PartitionHost;
  readonly #search: CrashSearch;
  /** The records of the first batch, once it has been decoded, and the first that is unfinished. */
  #records: readonly ConsumedRecord[] | null = null;
  #index = 0;
  /** Of that batch. */
  #leaderEpoch = 0;
  /** How often that record has failed. */
  #failureCount = 0;
  #endWait = (): void => undefined;

  /** `metadata` is that of the group's committed offset. */
  constructor(host: PartitionHost, source: FetchedPartition, metadata: string) {
    this.#host = host;
    this.source = source;
    this.committed = { offset: -1, metadata };
    this.#search = new CrashSearch(metadata);
  }

  /** The offset to commit; -1 until it has been looked up. Markers and aborted records need no handler. */
  get offset(): number {
    const { batches, position } = this.source;
    return this.#records?.[this.#index]?.offset ?? batches[0]?.from ?? position;
  }

  /** The leader epoch to commit with `offset`, by which the next member notices lost records (KIP-320). */
  get offsetEpoch(): number {
    const [first] = this.source.batches;
    return first ? batchLeaderEpoch(viewOf(first.batch), 0) : this.source.positionEpoch;
  }

  /** The metadata to commit with `offset`. */
  get metadata(): string {
    return this.#search.markAt(this.offset, this.state === "revoked" && this.running === null);
  }

  get hasWork(): boolean {
    return this.#isActive && (this.source.batches.length > 0 || this.#gapEnd !== null);
  }

  /** The next slice must have the member to itself. */
  get isSuspect(): boolean {
    return this.#search.isSuspect(this.offset);
  }

  get #isActive(): boolean {
    return this.state === "active";
  }

  /** The log start offset, if the partition has ended below it. */
  get #gapEnd(): number | null {
    const { error, position, logStart } = this.source;
    const isReported = error !== null && this.#host.options.onOutOfRange === undefined;
    return isReported && position < logStart ? logStart : null;
  }

  /** Lets the running handler finish, and starts no other. */
  revoke(): void {
    if (this.state !== "lost") this.state = "revoked";
    this.#endWait();
  }

  /** Aborts the running handler, whose outcome no longer counts. */
  lose(): void {
    if (this.state === "lost") return;
    this.state = "lost";
    this.#endWait();
    const { runner, group } = this.#host;
    if (this.running !== null)
      runner.reportLoss(this.running.attempt, `this member has lost its place in group ${group}`);
  }

  /** Handles records for about `sliceMs`, or all suspects. Pass a failure on to `handleFailure`. */
  async runSlice(): Promise<Failure | null> {
    const isAlone = this.isSuspect;
    if (this.#nextRecord() === undefined) return this.#findGap();
    if (!isAlone || !this.isSuspect) return this.#runRecords();
    const turn = takeTurn();
    try {
      await this.#wait(turn.started);
      let failure: Failure | null = null;
      while (
        failure === null &&
        this.#isActive &&
        this.#nextRecord() !== undefined &&
        this.isSuspect
      )
        failure = this.#findBlame() ?? (await this.#runRecords());
      // The last suspect must not be charged with a crash of the handlers that follow.
      await this.#commitMark();
      return failure;
    } finally {
      turn.end();
    }
  }

  async #runRecords(): Promise<Failure | null> {
    const { runner } = this.#host;
    const from = this.offset;
    const end = this.#search.beginSlice(from, this.source.highWatermark);
    if (this.metadata !== this.committed.metadata) await this.#commitMark();
    const startedAt = performance.now();
    let failure: Failure | null = null;
    while (this.#isActive && failure === null) {
      const record = this.#nextRecord();
      if (record === undefined || record.offset >= end) break;
      const attempt = new Attempt(this.source, record, this.#failureCount + 1, this.#leaderEpoch);
      const batch = this.#nextBatch(end);
      const outcome = runner.run(batch === null ? attempt : Object.assign(attempt, { batch }));
      if (outcome !== null) {
        this.running = { attempt, outcome };
        try {
          await outcome;
        } catch (reason) {
          failure = { error: runner.errorOf(attempt, reason), record };
        }
        this.running = null;
      }
      if (failure === null) this.#finishRecords(batch?.length ?? 1);
      else {
        if (this.state !== "lost") runner.report(failure.error);
        // A handler that ignores its timeout must not be overtaken.
        await runner.endOf(attempt);
      }
      if (performance.now() - startedAt >= sliceMs) break;
    }
    this.#search.endSlice(from, this.offset, performance.now() - startedAt);
    return failure;
  }

  async #commitMark(): Promise<void> {
    for (let count = 0; this.#isActive && this.metadata !== this.committed.metadata; count += 1) {
      if (count > 0) await this.#pause(retryMs);
      await this.#wait(this.#host.commit());
    }
  }

  #nextRecord(): ConsumedRecord | undefined {
    while (this.#records === null) {
      const [batch] = this.source.batches;
      if (batch === undefined) return undefined;
      try {
        this.#records = recordsOf(batch);
        this.#leaderEpoch = batchLeaderEpoch(viewOf(batch.batch), 0);
        if (this.#records.length === 0) this.#finishBatch();
      } catch (error) {
        this.#host.fetcher.rejectBatch(batch, error);
      }
    }
    return this.#records[this.#index];
  }

  /** Returns the next records of the first batch before offset `end`, if the handler takes batches. */
  #nextBatch(end: number): readonly ConsumedRecord[] | null {
    const count = this.#host.options.batchRecordsMax?.();
    if (count === undefined || this.#records === null) return null;
    return this.#records
      .slice(this.#index, this.#index + count)
      .filter(({ offset }) => offset < end);
  }

  #finishRecords(count: number): void {
    this.#failureCount = 0;
    this.#index += count;
    if (this.#index === this.#records?.length) this.#finishBatch();
  }

  #finishBatch(): void {
    this.#records = null;
    this.#index = 0;
    this.#host.fetcher.finishBatch(this.source);
  }

  /**
   * Reports a record that has crashed the process, and returns it once it is due for a dead letter. Without
   * a dead-letter topic, it runs again, because the handler may have been fixed.
   */
  #findBlame(): Failure | null {
    const { group, runner, options, deadLetters } = this.#host;
    const record = this.#nextRecord();
    const crashes = this.#search.crashesAt(this.offset);
    if (record === undefined || crashes === 0 || this.#failureCount > 0) return null;
    const skip = `; fix the handler, or stop the group's members and skip the record: ${resetCommand(group, this.source, record.offset + 1)}`;
    const reason = `the process has crashed ${crashes} times while it handled this record${deadLetters === null ? skip : ""}`;
    const error = new RecordError("crashed", new Attempt(this.source, record, crashes), reason);
    runner.report(error);
    const limit = Math.max(firstSoloRun, Math.min(options.attempts ?? crashesMax, crashesMax));
    return deadLetters !== null && crashes >= limit ? { error, record } : null;
  }

  /** @throws KafkaError OFFSET_OUT_OF_RANGE if the next records were deleted, and no dead letter may say so. */
  #findGap(): Failure | null {
    const { group, runner, deadLetters } = this.#host;
    const { topic, partition, key, position: offset } = this.source;
    if (this.#gapEnd === null || !this.#isActive) return null;
    const reason = `offsets ${offset} to ${this.#gapEnd - 1} were deleted before group ${group} had read them`;
    if (deadLetters === null) {
      const remedy = `to continue after them, stop the group's members and run: ${resetCommand(group, this.source, "earliest")}`;
      throw new KafkaError(ErrorCode.OFFSET_OUT_OF_RANGE, key, `${reason}; ${remedy}`);
    }
    const error = new RecordError("deleted", { topic, partition, offset, attempt: 0 }, reason);
    runner.report(error);
    return { error };
  }

  /**
   * Waits for the record's next attempt, or writes its dead letter.
   * @throws RecordError if the record has no attempt left, and cannot become a dead letter.
   */
  async handleFailure({ error, record }: Failure): Promise<void> {
    const { runner, options, deadLetters, fetcher } = this.#host;
    const { attempts = 5, backoffMs = 1000, maxBackoffMs = Math.max(30_000, backoffMs) } = options;
    if (this.state === "lost") return;
    if (canRetry(error) && ++this.#failureCount < attempts) {
      const delayMs = exponentialBackoffMs(backoffMs, this.#failureCount - 1, maxBackoffMs);
      return this.#pause(retryDelayOf(error) ?? delayMs);
    }
    if (deadLetters === null || record?.erased) throw error;
    do {
      try {
        await deadLetters.write(error, record);
        return record === undefined ? fetcher.skipGap(this.source) : this.#finishRecords(1);
      } catch (cause) {
        const unwritten = new RecordError(error.kind, error, error.cause);
        unwritten.message += `; its dead letter cannot be written: ${describeCause(cause)}`;
        if (!isTransient(cause)) throw unwritten;
        runner.report(unwritten);
      }
      await this.#pause(retryMs);
    } while (this.#isActive);
  }

  async #pause(ms: number): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>();
    const timer = setTimeout(resolve, ms);
    await this.#wait(promise);
    clearTimeout(timer);
  }

  /** A stop or a rebalance ends the wait. `promise` must not reject. */
  async #wait(promise: Promise<unknown>): Promise<void> {
    if (!this.#isActive) return;
    await new Promise<void>((resolve) => {
      this.#endWait = resolve;
      void promise.then(() => resolve());
    });
  }
}
