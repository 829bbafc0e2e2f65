// Producer state of the partitions that this node leads. It is loaded for the first idempotent batch,
// so startup reads no log, and saved in snapshots, so a load replays little (ADR 14). A partition
// without idempotent producers gets snapshots too, or the first such producer would replay its log.
//
// A producer is charged to the client that wrote its first batch, and a loaded one to the node. A load
// is never rejected for lack of memory.
//
// No batch overtakes another. During a load, idempotent batches wait, and so does every batch that
// arrives after one. All are released in arrival order within one step.

import { ensureCapacity, f64At, u8At } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import { Budget, type Reservation } from "../../../limits/budget.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import {
  keyedProducerIdMin,
  type LeaderEpoch,
  type None,
  none,
  type Offset,
  offset,
  type Slot,
  type TopicId,
} from "../../../base/ids.ts";
import {
  abortedPerPartitionMax,
  producerLoadRetryMs,
  producersPerPartitionMax,
  producerSnapshotIntervalBytes,
  producerSnapshotIntervalRatio,
} from "../../../limits/limits.ts";
import { portionOf } from "../../../limits/portions.ts";
import type { Environment } from "../environment.ts";
import type { PartitionFeature } from "../features.ts";
import type { PeerChannel } from "../peers/peer_channel.ts";
import type { ProducerLoader } from "./producer_loader.ts";
import { cellBytes, rowBytes } from "./producer_rows.ts";
import type { Snapshot } from "./producer_state_source.ts";
import { ProducerTable } from "./producers.ts";
import { clientBackoffMsMax, RejectedBatches } from "./rejected_batches.ts";
import { SnapshotSchedule } from "./snapshot_schedule.ts";
import { copysetAt } from "../../../contracts/log/copyset.ts";

interface PartitionLogs {
  readonly peers: PeerChannel;
  readonly clock: { timeBefore(periodMs: number): number };
  readonly transactions: { onChange(slot: Slot): void };
  hasActiveProducers(slot: Slot): boolean;
  isStored(slot: Slot): boolean;
  isOpen(slot: Slot): boolean;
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

interface Load {
  readonly waiters: Waiter[];
  /** False while only the next snapshot waits for it. No client then notices a failure. */
  isNeeded: boolean;
  /** Its place among the running loads. It starts once that is granted. */
  readonly place: Reservation;
}

/** Kafka's default for producer.id.expiration.check.interval.ms. */
const expiryIntervalMsMax = 600_000;
/** Producers that the expiry visits per tick. A table counts as 100 more. */
const expiriesPerTick = 50_000;
/** The expiry runs after this part of producer.id.expiration.ms, if that is sooner. */
const expiryIntervalRatio = 1 / 24;
/**
 * A topic takes no new producers once a client's room is below this part of the topic's state. A job
 * that leaks producers then leaves room for the same client's other topics and groups.
 */
const topicReserve = 1 / 16;
/** Aborted transactions are an uncharged cache, which takes about a sixteenth of the pool's size. */
const poolBytesPerAborted = 1024;
/**
 * A request to the previous leader can hang for request.timeout.ms, which is 30 s in the Java producer
 * and a few minutes in some applications. A producer's first batch after this time frees them.
 */
const loadedBatchesKeptMs = 600_000;
/** A smaller table is not worth pruning. */
const replayedProducersMin = 1000;
/** Once the number of tables has grown by this factor, all are cut to their new `abortedMax`. */
const tableGrowthMax = 1.25;

export class ProducerStates implements PartitionFeature {
  readonly schedule = new SnapshotSchedule();
  /** A snapshot is also due after `bytes` of appends, and `times` its own size. Simulations lower both. */
  snapshotInterval = { bytes: producerSnapshotIntervalBytes, times: producerSnapshotIntervalRatio };
  /** Unexpired producers. Tests lower it. */
  limits = { partition: producersPerPartitionMax };
  /** The memory of each topic's tables. */
  readonly #topicBytes = new Map<TopicId, number>();
  readonly #rejected: RejectedBatches;
  readonly #env: Environment;
  readonly #logs: PartitionLogs;
  readonly #loader: ProducerLoader;
  /** Set by a load or for an empty log, and cleared when the leadership ends. */
  #isLoaded = new Uint8Array(0);
  /** The log end offset when the leadership began. Until a load ends, no later batch has a producer. */
  #ledFrom = new Float64Array(0);
  /** Only loaded partitions have a table. */
  readonly #tables = new Map<Slot, ProducerTable>();
  /** No table has more aborted transactions than `abortedMax` was with this many tables. */
  #prunedTableCount = 0;
  /** Running and queued loads. */
  readonly #loads = new Map<Slot, Load>();
  /** Counts running loads by topic, so that a topic with unreachable replicas cannot take them all. */
  readonly #running = new Budget(0);
  /** When a failed load may be retried. */
  readonly #retryAt = new Map<Slot, number>();
  #expireAt = 0;
  /** The tables that the running expiry has not visited yet. */
  #expiring: Iterator<[Slot, ProducerTable]> | null = null;

  constructor(env: Environment, logs: PartitionLogs, loader: ProducerLoader) {
    this.#env = env;
    this.#logs = logs;
    this.#loader = loader;
    this.#rejected = new RejectedBatches(() => env.budgets.state.capacity);
  }

  onSlotsAdded(count: number): void {
    // The settings do not exist yet when the constructor runs.
    this.#running.capacity = portionOf(this.#env.settings, "producerLoads");
    this.#isLoaded = ensureCapacity(this.#isLoaded, count);
    this.#ledFrom = ensureCapacity(this.#ledFrom, count);
    this.#rejected.onSlotsAdded(count);
  }

  isLoaded(slot: Slot): boolean {
    return u8At(this.#isLoaded, slot) === 1;
  }

  /** Whether a batch may be appended to the open partition without waiting. */
  isReady(slot: Slot, isIdempotent: boolean): boolean {
    const waiters = this.#loads.size > 0 ? this.#loads.get(slot)?.waiters : undefined;
    if (waiters !== undefined && waiters.length > 0) return false;
    return !isIdempotent || this.isLoaded(slot);
  }

  /**
   * Calls `then` with NONE once the partition is open and no earlier batch waits. Fails like
   * `Partitions.whenOpen`, or with KAFKA_STORAGE_ERROR if producer state cannot be loaded.
   */
  whenReady(slot: Slot, isIdempotent: boolean, then: Waiter["then"]): void {
    this.#logs.whenOpen(slot, (code) => {
      if (code !== ErrorCode.NONE || this.isReady(slot, isIdempotent)) return then(code);
      const { now } = this.#env;
      if (now < (this.#retryAt.get(slot) ?? now)) return then(ErrorCode.KAFKA_STORAGE_ERROR);
      this.#load(slot).waiters.push({ isIdempotent, then });
    });
  }

  /** Loads an open partition's state without delaying batches. Returns false after a recent failure. */
  preload(slot: Slot): boolean {
    if (this.isLoaded(slot)) return true;
    if (this.#env.now < (this.#retryAt.get(slot) ?? 0)) return false;
    this.#load(slot);
    return true;
  }

  /** The partitions whose state is being loaded, or has just failed to load. */
  *blockedSlots(): Iterable<Slot> {
    for (const [slot, { isNeeded }] of this.#loads) if (isNeeded) yield slot;
    // A failed load blocks until its clients have had time to retry.
    for (const [slot, retryAt] of this.#retryAt)
      if (this.#env.now < retryAt + clientBackoffMsMax) yield slot;
  }

  /** The aborted transactions that each partition may index. `AbortScans` finds the others. */
  get abortedMax(): number {
    const count = this.#env.budgets.state.capacity / poolBytesPerAborted / this.#tables.size;
    return Math.min(abortedPerPartitionMax, Math.max(1, Math.floor(count)));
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
    table.expire(this.expiredBefore);
  }

  #tableOf(slot: Slot): ProducerTable {
    return this.#tables.get(slot) ?? this.#addTable(slot, new ProducerTable());
  }

  #addTable(slot: Slot, table: ProducerTable): ProducerTable {
    const topic = this.#env.image.slotTopic(slot)?.id;
    if (topic === undefined) return table;
    table.chargeTo((owner, bytes) => {
      this.#env.budgets.state.charge(owner, bytes);
      const total = (this.#topicBytes.get(topic) ?? 0) + bytes;
      if (total === 0) this.#topicBytes.delete(topic);
      else this.#topicBytes.set(topic, total);
    });
    this.#tables.set(slot, table);
    if (this.#tables.size > tableGrowthMax * this.#prunedTableCount) {
      this.#prunedTableCount = this.#tables.size;
      const { abortedMax } = this;
      for (const each of this.#tables.values()) each.pruneAborted(0, abortedMax);
    }
    return table;
  }

  #removeTable(slot: Slot): void {
    this.#tables.get(slot)?.chargeTo(null);
    this.#tables.delete(slot);
    this.#prunedTableCount = Math.min(this.#prunedTableCount, this.#tables.size);
  }

  /**
   * Returns null if `owner` may append a batch of this producer, or else an error message. Evicting
   * another producer instead would let its retries be stored twice.
   */
  admit(slot: Slot, producerId: number, owner: string): string | null {
    const table = this.tableOf(slot);
    if (table.has(producerId)) return null;
    const { budgets, wall } = this.#env;
    const isFull = this.#isFullFor(owner, slot, table);
    const bytes = rowBytes + cellBytes + topicReserve * this.#topicBytesOf(slot);
    if (!isFull && budgets.state.canCharge(owner, bytes)) return null;
    if (producerId >= keyedProducerIdMin && table.evictKey(wall)) return null;
    const remedy = "reuse producers or lower producer.id.expiration.ms";
    if (isFull)
      return `the partition has ${table.count} idempotent producers, and its limit is ${this.limits.partition}; ${remedy}`;
    budgets.state.recordRejection(owner);
    return `${owner} has no memory left on this node for another idempotent producer; ${remedy}, or raise server.memory_limit`;
  }

  /** The last eighth of a partition's limit is for the clients that have not filled it. */
  #isFullFor(owner: string, slot: Slot, table: ProducerTable): boolean {
    const free = this.limits.partition - table.count;
    if (free > this.limits.partition / 8) return false;
    // Every user commits offsets to the same topic, so only a client's own producers count there.
    const isInternal = this.#env.image.slotTopic(slot)?.internal === true;
    return (free <= 0 && !isInternal) || table.isDominatedBy(owner);
  }

  #topicBytesOf(slot: Slot): number {
    const topic = this.#env.image.slotTopic(slot);
    return topic === undefined || topic.internal ? 0 : (this.#topicBytes.get(topic.id) ?? 0);
  }

  /** Records a retriable rejection, so that the producer's later batches cannot overtake the retry. */
  onRejected(slot: Slot | None, producerId: number, epoch: number, sequence: number): void {
    if (producerId < 0) return;
    // The partitions of a deleted topic reject their pending batches.
    if (slot !== none && this.#env.image.slotTopic(slot) === undefined) return;
    this.#rejected.record(slot, producerId, epoch, sequence, this.#env.wall);
  }

  /**
   * Returns true if a batch must get a retriable error, because it may be ahead of the retry of an
   * earlier one. `isValid` is the table's verdict on its sequence. Requires `isLoaded`.
   */
  defer(
    slot: Slot,
    producerId: number,
    epoch: number,
    sequence: number,
    isValid: boolean,
  ): boolean {
    if (!this.#rejected.mayOvertake(slot, producerId, epoch, sequence)) return false;
    // An idempotency key has only one batch.
    if (producerId >= keyedProducerIdMin) return false;
    if (isValid && this.tableOf(slot).hasLastBatch(producerId)) return false;
    this.#rejected.recordOvertaking(slot, producerId, epoch, sequence, this.#env.wall);
    return true;
  }

  /** Call after appending a client's idempotent batch. */
  onAccepted(slot: Slot, producerId: number, epoch: number, sequence: number): void {
    this.#rejected.onAccepted(slot, producerId, epoch, sequence);
  }

  /** Call after each append, once the table reflects it. Writes a snapshot when one is due. */
  onAppended(slot: Slot, bytes: number): void {
    const table = this.#tables.get(slot);
    if (table === undefined || !this.isLoaded(slot)) return;
    table.bytesSinceSnapshot += bytes;
    const { bytes: bytesMin, times } = this.snapshotInterval;
    if (table.bytesSinceSnapshot >= Math.max(bytesMin, times * table.snapshotBytesMax))
      this.writeSnapshot(slot);
  }

  /** Best effort. Requires `isLoaded`. */
  writeSnapshot(slot: Slot): void {
    this.takeSnapshot(slot, (snapshot) => this.sendSnapshot(slot, snapshot));
  }

  /** `then` gets the state at the current log end, if and when that is committed. Requires `isLoaded`. */
  takeSnapshot(slot: Slot, then: (snapshot: Snapshot) => void): void {
    const table = this.#tables.get(slot) ?? new ProducerTable();
    table.bytesSinceSnapshot = 0;
    const at = this.#logs.endOf(slot);
    const state = table.snapshot();
    this.schedule.onSnapshot(slot, state.byteLength);
    const committed = (): void => then({ epoch: this.#logs.epochOf(slot), at, state });
    if (at === this.#logs.highWatermarkOf(slot)) committed();
    else if (this.#logs.isOpen(slot))
      this.#logs.whenCommitted(slot, at, { committed, failed: () => {} });
  }

  sendSnapshot(slot: Slot, snapshot: Snapshot): void {
    for (const to of copysetAt(this.#env.image.placementOf(slot), snapshot.at))
      this.#logs.peers.send(to, { kind: "producer-snapshot", slot, ...snapshot });
  }

  readonly #onSnapshotDue = (slot: Slot): void => {
    if (this.isLoaded(slot)) return this.writeSnapshot(slot);
    this.schedule.onSnapshot(slot, 0);
    this.loadIfCheap(slot);
  };

  /** Loads the state, unless that would replay a long log. Returns false while too many loads run. */
  loadIfCheap(slot: Slot): boolean {
    if (this.isLoaded(slot)) return true;
    if (this.#canPreload) this.#load(slot, false);
    return this.isLoading(slot);
  }

  isLoading(slot: Slot): boolean {
    return this.#loads.has(slot);
  }

  /** Call before a clean stop, so that the next load has nothing to replay. */
  writeSnapshots(): void {
    for (const slot of this.schedule.changedAt.keys())
      if (this.isLoaded(slot)) this.writeSnapshot(slot);
  }

  /** Preloads may wait for offline replicas, so they use at most half of the concurrent loads. */
  get #canPreload(): boolean {
    return this.#running.used < this.#running.capacity / 2;
  }

  /** If producer state is likely to be needed, the load runs while clients are still failing over. */
  onLeadershipGained(slot: Slot): void {
    this.#ledFrom[slot] = this.#logs.endOf(slot);
    const preload = this.#logs.hasActiveProducers(slot) || this.#env.image.isTransactional(slot);
    if (this.#logs.endOf(slot) === 0) this.#isLoaded[slot] = 1;
    else if (preload && this.#canPreload) this.#load(slot);
  }

  onLeadershipLost(slot: Slot, code: number): void {
    const hasChanged = this.schedule.changedAt.delete(slot);
    // A replica in conflict is no longer stored, and its state describes another log.
    if (hasChanged && this.isLoaded(slot) && this.#logs.isStored(slot)) this.writeSnapshot(slot);
    this.#isLoaded[slot] = 0;
    this.#retryAt.delete(slot);
    this.#removeTable(slot);
    this.#loader.cancel(slot);
    this.#release(slot, code, code);
  }

  onRemoved(slot: Slot, code: number): void {
    if (code === ErrorCode.UNKNOWN_TOPIC_OR_PARTITION) this.#rejected.clear(slot);
  }

  /** The producers that were last active before this Unix ms have expired. */
  get expiredBefore(): number {
    return this.#logs.clock.timeBefore(this.#expirationMs);
  }

  get #expirationMs(): number {
    return this.#env.image.configs.brokerNumber("producer.id.expiration.ms");
  }

  tick(): void {
    const { now } = this.#env;
    this.#running.grantWaiting();
    this.schedule.tick(now, this.#onSnapshotDue, this.#env.settings);
    if (this.#expiring === null) {
      if (now < this.#expireAt) return;
      const intervalMs = Math.max(1000, this.#expirationMs * expiryIntervalRatio);
      this.#expireAt = now + Math.min(intervalMs, expiryIntervalMsMax);
      this.#expiring = this.#tables.entries();
      this.#rejected.expire(this.expiredBefore);
    }
    for (let visited = 0; visited < expiriesPerTick;) {
      const next = this.#expiring.next();
      if (next.done === true) {
        this.#expiring = null;
        return;
      }
      const [slot, table] = next.value;
      visited += table.count + 100;
      this.#expire(slot, table);
      if (table.isEmpty) this.#removeTable(slot);
    }
  }

  #expire(slot: Slot, table: ProducerTable): void {
    table.pruneAborted(this.#env.image.tailStartOf(slot), this.abortedMax);
    table.expire(this.expiredBefore);
  }

  /** Returns the partition's load, which it queues if there is none. */
  #load(slot: Slot, isNeeded = true): Load {
    const known = this.#loads.get(slot);
    if (known !== undefined) {
      known.isNeeded ||= isNeeded;
      return known;
    }
    const topic = this.#env.image.slotTopic(slot)?.id ?? "";
    const place = this.#running.reserve(topic, 1, () => this.#start(slot));
    const load = { waiters: [], isNeeded, place };
    this.#loads.set(slot, load);
    if (isNeeded) this.#retryAt.delete(slot);
    if (place.isGranted) this.#start(slot);
    else this.#env.settings.portions?.onLimit?.("producerLoads");
    return load;
  }

  #start(slot: Slot): void {
    // The partitions of a deleted topic are closed one by one.
    if (this.#env.image.slotTopic(slot) === undefined) return;
    this.#loader.load(slot, offset(f64At(this.#ledFrom, slot)), {
      isNeeded: () => this.#isNeeded(slot),
      done: (table) => {
        this.#onLoaded(slot, table);
        this.#logs.transactions.onChange(slot);
      },
    });
  }

  #isNeeded(slot: Slot): boolean {
    return this.#loads.get(slot)?.isNeeded === true;
  }

  #onLoaded(slot: Slot, table: ProducerTable | null): void {
    assert(this.#loads.get(slot)?.place.isGranted === true, "only a running load completes");
    assert(!this.isLoaded(slot), "producer state is loaded once per leadership");
    if (table === null) {
      if (this.#isNeeded(slot)) this.#retryAt.set(slot, this.#env.now + producerLoadRetryMs);
      return this.#release(slot, ErrorCode.KAFKA_STORAGE_ERROR, ErrorCode.NONE);
    }
    this.#expire(slot, table);
    table.keepLoadedBatches(this.#logs.endOf(slot), this.#env.wall + loadedBatchesKeptMs);
    this.#retryAt.delete(slot);
    // The snapshot saves the next load this replay, and reaches replicas that missed the last one.
    this.schedule.onChange(slot, 0, this.#env.now);
    if (!table.isEmpty) this.#addTable(slot, table);
    this.#isLoaded[slot] = 1;
    this.#release(slot, ErrorCode.NONE, ErrorCode.NONE);
  }

  #release(slot: Slot, idempotentCode: number, plainCode: number): void {
    const load = this.#loads.get(slot);
    if (load === undefined) return;
    for (const { isIdempotent, then } of load.waiters)
      then(isIdempotent ? idempotentCode : plainCode);
    this.#loads.delete(slot);
    load.place.release();
    // Granting visits every topic that waits, so it is left to ticks while most places are taken.
    if (this.#running.used < this.#running.capacity / 2) this.#running.grantWaiting();
  }
}
