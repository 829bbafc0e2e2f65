// Producer state of the partitions that this node leads. It is loaded for the first idempotent batch,
// so startup reads no log, and saved in periodic snapshots, so a load reads little (ADR 14).
//
// No batch overtakes another. During a load, idempotent batches wait, and so does every batch that
// arrives after one. All are released in arrival order within one step.

import { ensureCapacity, u8At } from "../../base/arrays.ts";
import { assert } from "../../base/assert.ts";
import { ErrorCode } from "../../base/error_code.ts";
import type { LeaderEpoch, Offset, Slot } from "../../base/ids.ts";
import {
  producerLoadRetryMs,
  producerLoadsMax,
  producersPerNodeMax,
  producersPerPartitionMax,
  producerSnapshotIntervalBytes,
  producerSnapshotIntervalRatio,
} from "../../base/limits.ts";
import type { Environment } from "./environment.ts";
import type { PartitionFeature } from "./features.ts";
import type { ProducerLoader } from "./producer_loader.ts";
import { ProducerTable } from "./producers.ts";

interface PartitionLogs {
  readonly transactions: { onChange(slot: Slot): void };
  hasStoredProducers(slot: Slot): boolean;
  epochOf(slot: Slot): LeaderEpoch;
  endOf(slot: Slot): Offset;
  whenOpen(slot: Slot, then: (code: number) => void): void;
  whenCommitted(slot: Slot, end: Offset, waiter: { committed(): void; failed(): void }): void;
}

interface Waiter {
  readonly isIdempotent: boolean;
  readonly then: (code: number) => void;
}

/** Kafka's default for producer.id.expiration.check.interval.ms. */
const expiryIntervalMs = 600_000;
/** A failed load counts as blocking until clients have had this long to retry. */
const clientBackoffMsMax = 3000;

export class ProducerStates implements PartitionFeature {
  /** A snapshot is due after `bytes` of appends, and `times` its own size. Simulations lower both. */
  snapshotInterval = { bytes: producerSnapshotIntervalBytes, times: producerSnapshotIntervalRatio };
  /** Unexpired producers. Tests lower both. */
  limits = { partition: producersPerPartitionMax, node: producersPerNodeMax };
  /** Rows in all tables. */
  #count = 0;
  readonly #env: Environment;
  readonly #logs: PartitionLogs;
  readonly #loader: ProducerLoader;
  /** Set by a load or for an empty log, and cleared when the leadership ends. */
  #isLoaded = new Uint8Array(0);
  /** Until a partition is loaded, its table holds only rejected batches. */
  readonly #tables = new Map<Slot, ProducerTable>();
  /** Running and queued loads, in request order. */
  readonly #loads = new Map<Slot, Waiter[]>();
  /** The keys of `#loads` that the loader works on, at most `producerLoadsMax`. */
  readonly #running = new Set<Slot>();
  /** When a failed load may be retried. */
  readonly #retryAt = new Map<Slot, number>();
  #expireAt = 0;

  constructor(env: Environment, logs: PartitionLogs, loader: ProducerLoader) {
    this.#env = env;
    this.#logs = logs;
    this.#loader = loader;
  }

  onSlotsAdded(count: number): void {
    this.#isLoaded = ensureCapacity(this.#isLoaded, count);
  }

  isLoaded(slot: Slot): boolean {
    return u8At(this.#isLoaded, slot) === 1;
  }

  /** Whether a batch may be appended to the open partition without waiting. */
  isReady(slot: Slot, isIdempotent: boolean): boolean {
    const waiters = this.#loads.size > 0 ? this.#loads.get(slot) : undefined;
    if (waiters !== undefined && waiters.length > 0) return false;
    return !isIdempotent || this.isLoaded(slot);
  }

  /**
   * Calls `then` with NONE once the partition is open and it is this batch's turn. Fails like
   * `Partitions.whenOpen`, or with KAFKA_STORAGE_ERROR if producer state cannot be loaded.
   */
  whenReady(slot: Slot, isIdempotent: boolean, then: Waiter["then"]): void {
    this.#logs.whenOpen(slot, (code) => {
      if (code !== ErrorCode.NONE || this.isReady(slot, isIdempotent)) return then(code);
      const { now } = this.#env;
      if (now < (this.#retryAt.get(slot) ?? now)) return then(ErrorCode.KAFKA_STORAGE_ERROR);
      this.#load(slot).push({ isIdempotent, then });
    });
  }

  /** Loads an open partition's state without delaying batches. Returns false after a recent failure. */
  preload(slot: Slot): boolean {
    if (this.isLoaded(slot) || this.#loads.has(slot)) return true;
    if (this.#env.now < (this.#retryAt.get(slot) ?? 0)) return false;
    this.#load(slot);
    return true;
  }

  /** The partitions whose state is being loaded, or has just failed to load. */
  *blockedSlots(): Iterable<Slot> {
    yield* this.#loads.keys();
    for (const [slot, retryAt] of this.#retryAt)
      if (this.#env.now < retryAt + clientBackoffMsMax) yield slot;
  }

  /** The partitions that have a table. */
  slots(): Iterable<Slot> {
    return this.#tables.keys();
  }

  /** The table that validates the partition's sequence numbers. Requires `isLoaded`. */
  tableOf(slot: Slot): ProducerTable {
    assert(this.isLoaded(slot), "sequences are validated against loaded state");
    return this.#tableOf(slot);
  }

  #tableOf(slot: Slot): ProducerTable {
    let table = this.#tables.get(slot);
    if (table === undefined) {
      table = new ProducerTable();
      this.#tables.set(slot, table);
    }
    return table;
  }

  /**
   * Reserves state for the producer of a batch that is about to be appended, or returns an error
   * message. Evicting another producer instead would let its retries be stored twice.
   */
  admit(slot: Slot, producerId: number): string | null {
    const table = this.tableOf(slot);
    if (!table.wouldAddRow(producerId)) return null;
    const scope = table.count >= this.limits.partition ? "partition" : "node";
    if (scope === "partition" || this.#count >= this.limits.node)
      return `the ${scope} has reached its limit of ${this.limits[scope]} idempotent producers; reuse producers or lower producer.id.expiration.ms`;
    this.#count += 1;
    return null;
  }

  /** Records a retriable rejection, so that the producer's later batches cannot overtake the retry. */
  onRejected(slot: Slot, producerId: number, epoch: number, sequence: number): void {
    this.#tableOf(slot).recordRejection(producerId, epoch, sequence, this.#env.wall);
  }

  /** Call after each append, once the table reflects it. Writes a snapshot when one is due. */
  onAppended(slot: Slot, bytes: number): void {
    const table = this.#tables.get(slot);
    if (table === undefined || !this.isLoaded(slot)) return;
    table.bytesSinceSnapshot += bytes;
    if (
      table.bytesSinceSnapshot <
      Math.max(this.snapshotInterval.bytes, this.snapshotInterval.times * table.snapshotBytesMax)
    )
      return;
    table.bytesSinceSnapshot = 0;
    const [at, state] = [this.#logs.endOf(slot), table.snapshot()];
    this.#logs.whenCommitted(slot, at, {
      committed: () => this.#loader.writeSnapshot(slot, this.#logs.epochOf(slot), at, state),
      failed: () => {},
    });
  }

  /**
   * If producer state is likely to be needed, the load runs while clients are still failing over.
   * Preloads may wait for offline replicas, so they use at most half of the concurrent loads.
   */
  onLeadershipGained(slot: Slot): void {
    const preload = this.#logs.hasStoredProducers(slot) || this.#env.image.isTransactional(slot);
    if (this.#logs.endOf(slot) === 0) this.#isLoaded[slot] = 1;
    else if (preload && this.#running.size < producerLoadsMax / 2) this.#load(slot);
  }

  onLeadershipLost(slot: Slot, code: number): void {
    this.#isLoaded[slot] = 0;
    this.#retryAt.delete(slot);
    if (this.#tables.has(slot)) this.#replaceTable(slot, new ProducerTable());
    this.#loader.cancel(slot);
    this.#release(slot, code, code);
  }

  onRemoved(slot: Slot, code: number): void {
    if (code !== ErrorCode.UNKNOWN_TOPIC_OR_PARTITION) return;
    this.#count -= this.#tables.get(slot)?.count ?? 0;
    this.#tables.delete(slot);
  }

  tick(): void {
    if (this.#env.now < this.#expireAt) return;
    this.#expireAt = this.#env.now + expiryIntervalMs;
    this.#count = 0;
    for (const [slot, table] of this.#tables) {
      this.#expire(slot, table);
      this.#count += table.count;
      if (table.isEmpty) this.#tables.delete(slot);
    }
  }

  #expire(slot: Slot, table: ProducerTable): void {
    const { wall, image } = this.#env;
    table.pruneAborted(image.tailStartOf(slot));
    table.expire(wall - image.configs.brokerNumber("producer.id.expiration.ms"));
  }

  /** Rejected batches exist only in memory, so they carry over. */
  #replaceTable(slot: Slot, table: ProducerTable): void {
    const previous = this.#tables.get(slot);
    this.#count += table.count - (previous?.count ?? 0);
    if (previous !== undefined) table.inheritRejections(previous);
    if (table.isEmpty) this.#tables.delete(slot);
    else this.#tables.set(slot, table);
  }

  #load(slot: Slot): Waiter[] {
    const waiters = this.#loads.get(slot) ?? [];
    this.#loads.set(slot, waiters);
    this.#retryAt.delete(slot);
    this.#startLoads();
    return waiters;
  }

  #startLoads(): void {
    for (const slot of this.#loads.keys()) {
      if (this.#running.size >= producerLoadsMax) return;
      // The partitions of a deleted topic are closed one by one.
      if (this.#running.has(slot) || this.#env.image.slotTopic(slot) === undefined) continue;
      this.#running.add(slot);
      this.#loader.load(slot, this.#logs.endOf(slot), (table) => {
        this.#onLoaded(slot, table);
        this.#logs.transactions.onChange(slot);
      });
    }
  }

  #onLoaded(slot: Slot, table: ProducerTable | null): void {
    assert(this.#running.has(slot), "only a running load completes");
    assert(!this.isLoaded(slot), "producer state is loaded once per leadership");
    if (table === null) {
      this.#retryAt.set(slot, this.#env.now + producerLoadRetryMs);
      return this.#release(slot, ErrorCode.KAFKA_STORAGE_ERROR, ErrorCode.NONE);
    }
    this.#expire(slot, table);
    this.#replaceTable(slot, table);
    this.#isLoaded[slot] = 1;
    this.#release(slot, ErrorCode.NONE, ErrorCode.NONE);
  }

  #release(slot: Slot, idempotentCode: number, plainCode: number): void {
    const waiters = this.#loads.get(slot);
    if (waiters === undefined) return;
    for (const { isIdempotent, then } of waiters) then(isIdempotent ? idempotentCode : plainCode);
    this.#loads.delete(slot);
    this.#running.delete(slot);
    this.#startLoads();
  }
}
