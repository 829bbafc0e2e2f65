// Producer state of the partitions that this node leads. It is loaded for the first idempotent batch,
// so startup reads no log, and saved in periodic snapshots, so a load reads little (ADR 14).
//
// A producer is charged to the client that wrote its first batch. Neither one client nor one topic
// can use up the pool (ADR 81).
//
// No batch overtakes another. During a load, idempotent batches wait, and so does every batch that
// arrives after one. All are released in arrival order within one step.

import { ensureCapacity, u8At } from "../../base/arrays.ts";
import { assert } from "../../base/assert.ts";
import { ErrorCode } from "../../base/error_code.ts";
import {
  keyedProducerIdMin,
  type LeaderEpoch,
  type Offset,
  type Slot,
  type TopicId,
} from "../../base/ids.ts";
import {
  abortedPerPartitionMax,
  producerLoadRetryMs,
  producerLoadsMax,
  producersPerPartitionMax,
  producerSnapshotIntervalBytes,
  producerSnapshotIntervalRatio,
  rejectedProducersMax,
} from "../../base/limits.ts";
import { canAddState } from "../../contracts/host/memory_plan.ts";
import type { Environment } from "./environment.ts";
import type { PartitionFeature } from "./features.ts";
import type { ProducerLoader } from "./producer_loader.ts";
import { cellBytes, rowBytes } from "./producer_rows.ts";
import { ProducerTable } from "./producers.ts";

interface PartitionLogs {
  readonly transactions: { onChange(slot: Slot): void };
  hasStoredProducers(slot: Slot): boolean;
  epochOf(slot: Slot): LeaderEpoch;
  endOf(slot: Slot): Offset;
  highWatermarkOf(slot: Slot): Offset;
  whenOpen(slot: Slot, then: (code: number) => void): void;
  whenCommitted(slot: Slot, end: Offset, waiter: { committed(): void; failed(): void }): void;
}

interface Waiter {
  readonly isIdempotent: boolean;
  readonly then: (code: number) => void;
}

/** Kafka's default for producer.id.expiration.check.interval.ms. */
const expiryIntervalMsMax = 600_000;
/** Producers that the expiry visits per tick. A table counts as 100 more. */
const expiriesPerTick = 50_000;
/**
 * A load counts the producers of batches after the snapshot as active, so every batch gets a snapshot
 * within this part of producer.id.expiration.ms. Otherwise a restart would revive expired producers.
 */
const snapshotDelayRatio = 1 / 24;
/** A topic takes no new producers once a client's room is below this part of the topic's state. */
const topicReserve = 1 / 16;
/**
 * Rejected batches and aborted transactions are caches, which are not charged. Once either would take
 * about a quarter of the pool's size, a partition keeps fewer.
 */
const rejections = { poolBytesEach: 512, countMin: 16 } as const;
const aborted = { poolBytesEach: 256, countMin: 64 } as const;
/** A smaller table is not worth pruning. */
const replayedProducersMin = 1000;
/** A failed load counts as blocking until clients have had this long to retry. */
const clientBackoffMsMax = 3000;

export class ProducerStates implements PartitionFeature {
  /** A snapshot is due after `bytes` of appends, and `times` its own size. Simulations lower both. */
  snapshotInterval = { bytes: producerSnapshotIntervalBytes, times: producerSnapshotIntervalRatio };
  /** Unexpired producers. Tests lower it. */
  limits = { partition: producersPerPartitionMax };
  /** The memory of the tables. */
  readonly #topicBytes = new Map<TopicId, number>();
  /** Rejected batches as of the last expiry, and all that were recorded since. */
  #rejectionCount = 0;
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
  /** The tables that the running expiry has not visited yet. */
  #expiring: Iterator<[Slot, ProducerTable]> | null = null;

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

  /** The aborted transactions that each partition may index. */
  get abortedMax(): number {
    const share = this.#env.budgets.producers.capacity / aborted.poolBytesEach / this.#tables.size;
    return Math.min(abortedPerPartitionMax, Math.max(aborted.countMin, Math.floor(share)));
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

  /**
   * Bounds a table that a pass or an upload builds from the log, which can name any number of
   * producers that have expired since. It stays within twice the leader's own, which is charged.
   */
  pruneReplayed(slot: Slot, table: ProducerTable): void {
    if (table.count <= replayedProducersMin) return;
    if (!this.isLoaded(slot))
      return this.#logs.whenOpen(slot, (code) => code === ErrorCode.NONE && this.preload(slot));
    const own = this.#tableOf(slot);
    if (table.count <= 2 * own.count + replayedProducersMin) return;
    table.limitActivity(own);
    table.expire(this.#env.wall - this.#expirationMs);
  }

  #tableOf(slot: Slot): ProducerTable {
    return this.#tables.get(slot) ?? this.#addTable(slot, new ProducerTable());
  }

  #addTable(slot: Slot, table: ProducerTable): ProducerTable {
    const topic = this.#env.image.slotTopic(slot)?.id;
    if (topic === undefined) return table;
    table.chargeTo((owner, bytes) => {
      this.#env.budgets.producers.charge(owner, bytes);
      const total = (this.#topicBytes.get(topic) ?? 0) + bytes;
      if (total === 0) this.#topicBytes.delete(topic);
      else this.#topicBytes.set(topic, total);
    });
    this.#tables.set(slot, table);
    return table;
  }

  #removeTable(slot: Slot): void {
    this.#tables.get(slot)?.chargeTo(null);
    this.#tables.delete(slot);
  }

  /**
   * Returns null if `owner` may append a batch of this producer, or else an error message. Evicting
   * another producer instead would let its retries be stored twice.
   */
  admit(slot: Slot, producerId: number, owner: string): string | null {
    const table = this.tableOf(slot);
    if (table.has(producerId)) return null;
    const { image, budgets, wall } = this.#env;
    const topic = image.slotTopic(slot);
    const reserve = topicReserve * ((topic && this.#topicBytes.get(topic.id)) ?? 0);
    // The last eighth of a partition is for the clients that have not filled it.
    const free = this.limits.partition - table.count;
    const isFull = free <= 0 || (free <= this.limits.partition / 8 && table.isDominatedBy(owner));
    if (!isFull && canAddState(budgets.producers, owner, rowBytes + cellBytes + reserve))
      return null;
    if (producerId >= keyedProducerIdMin && table.evictKey(wall)) {
      // A load would restore every key since the last snapshot, including the evicted ones.
      table.snapshotDueAt = Math.min(table.snapshotDueAt, this.#env.now);
      return null;
    }
    const remedy = "reuse producers or lower producer.id.expiration.ms";
    return isFull
      ? `the partition has ${table.count} idempotent producers, and its limit is ${this.limits.partition}; ${remedy}`
      : `${owner} has used up its memory for idempotent producers of this topic; ${remedy}, or raise server.producer_state_size`;
  }

  /** Records a retriable rejection, so that the producer's later batches cannot overtake the retry. */
  onRejected(slot: Slot, producerId: number, epoch: number, sequence: number): void {
    const { budgets, wall } = this.#env;
    const table = this.#tableOf(slot);
    const isShort = this.#rejectionCount * rejections.poolBytesEach > budgets.producers.capacity;
    const countMax = isShort ? rejections.countMin : rejectedProducersMax;
    this.#rejectionCount -= table.rejectionCount;
    table.recordRejection(producerId, epoch, sequence, wall, countMax);
    this.#rejectionCount += table.rejectionCount;
  }

  /** Call after each append, once the table reflects it. Writes a snapshot when one is due. */
  onAppended(slot: Slot, bytes: number): void {
    const table = this.#tables.get(slot);
    if (table === undefined || !this.isLoaded(slot)) return;
    table.bytesSinceSnapshot += bytes;
    const { bytes: bytesMin, times } = this.snapshotInterval;
    if (table.bytesSinceSnapshot >= Math.max(bytesMin, times * table.snapshotBytesMax))
      this.#writeSnapshot(slot, table);
  }

  #writeSnapshot(slot: Slot, table: ProducerTable): void {
    table.bytesSinceSnapshot = 0;
    table.snapshotDueAt = Infinity;
    const [at, state] = [this.#logs.endOf(slot), table.snapshot()];
    const committed = (): void =>
      this.#loader.writeSnapshot(slot, this.#logs.epochOf(slot), at, state);
    if (at === this.#logs.highWatermarkOf(slot)) committed();
    else this.#logs.whenCommitted(slot, at, { committed, failed: () => {} });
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
    if (code === ErrorCode.UNKNOWN_TOPIC_OR_PARTITION) this.#removeTable(slot);
  }

  get #expirationMs(): number {
    return this.#env.image.configs.brokerNumber("producer.id.expiration.ms");
  }

  tick(): void {
    const { now } = this.#env;
    if (this.#expiring === null) {
      if (now < this.#expireAt) return;
      const intervalMs = Math.max(1000, this.#expirationMs * snapshotDelayRatio);
      this.#expireAt = now + Math.min(intervalMs, expiryIntervalMsMax);
      this.#expiring = this.#tables.entries();
      this.#rejectionCount = 0;
    }
    for (let visited = 0; visited < expiriesPerTick; ) {
      const next = this.#expiring.next();
      if (next.done === true) {
        this.#expiring = null;
        return;
      }
      const [slot, table] = next.value;
      visited += table.count + 100;
      this.#expire(slot, table);
      this.#rejectionCount += table.rejectionCount;
      this.#snapshotIfDue(slot, table);
      if (table.isEmpty) this.#removeTable(slot);
    }
  }

  #snapshotIfDue(slot: Slot, table: ProducerTable): void {
    if (table.bytesSinceSnapshot === 0 || !this.isLoaded(slot)) return;
    const { now } = this.#env;
    table.snapshotDueAt = Math.min(
      table.snapshotDueAt,
      now + this.#expirationMs * snapshotDelayRatio,
    );
    if (now >= table.snapshotDueAt || table.isEmpty) this.#writeSnapshot(slot, table);
  }

  #expire(slot: Slot, table: ProducerTable): void {
    table.pruneAborted(this.#env.image.tailStartOf(slot), this.abortedMax);
    table.expire(this.#env.wall - this.#expirationMs);
  }

  /** Rejected batches exist only in memory, so they carry over. */
  #replaceTable(slot: Slot, table: ProducerTable): void {
    const previous = this.#tables.get(slot);
    if (previous !== undefined) table.inheritRejections(previous);
    this.#removeTable(slot);
    if (!table.isEmpty) this.#addTable(slot, table);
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
    // Frequent failovers must not postpone the snapshot forever.
    if (table.bytesSinceSnapshot > 0) table.snapshotDueAt = this.#env.now;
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
