// Key compaction (ADR 34). The leader compacts a partition once, and its replicas adopt the result from the
// metadata, so a replica that was offline cannot bring a deleted key back.
//
//   cleaner.ts          decides when a partition is due, and which passes run
//   pass.ts             writes the chunks, and commits them in steps
//   chunk_offers.ts     replicates the chunks before each commit
//   chunk_replicas.ts   repairs and deletes chunk files, on every node
//   prefix_reads.ts     reads them
//
// Every log.cleaner.backoff.ms the cleaner visits the partitions that this node leads, one at a time.
// A visit applies retention, and may turn into a pass. Passes run beside the visits and each other, as
// many as their key maps allow, so a long pass delays only the passes that need a large map too.
// The passes of erasable topics (ADR 415) have a lane of their own, because they are long and map few keys.
// A visit whose retention needs many reads becomes a scan. Scans also run beside the visits, in round
// robin with one read each.
//
// Invariants: chunks and tail cover every retained offset; replaying them gives the same table as
// replaying the full log; a tombstone stays for delete.retention.ms plus the read lease after the
// commit that removed the key's older records.

import { viewOf } from "../../../base/arrays.ts";
import { exponentialBackoffMs } from "../../../base/backoff.ts";
import type { ChunkId } from "../../../contracts/host/chunk_tasks.ts";
import type { ChunkAck, RetentionLimits } from "../../../contracts/host/commands.ts";
import { type Offset, offset, type Slot } from "../../../base/ids.ts";
import { nodeOwner } from "../../../limits/memory_plan.ts";
import {
  compareIds,
  type ErasureProgress,
  localEndOf,
  type Prefix,
  type TombstoneAge,
  totalBytes,
} from "../../../contracts/log/prefix.ts";
import { batchEndOffset } from "../../../wire/batch.ts";
import { Throttle } from "../../replication/replication.ts";
import type { Topic } from "../../metadata/metadata.ts";
import { checkPrefix } from "../deletion_checks.ts";
import type { DiskCredit } from "../disk_credit.ts";
import { type Environment, erasureIntervalOf, logPartition } from "../environment.ts";
import type { MessageHandlers, PartitionFeature } from "../features.ts";
import { JobMemory } from "../job_memory.ts";
import type { PeerChannel } from "../peers/peer_channel.ts";
import type { ProducerStates } from "../producers/producer_state.ts";
import type { Reads } from "../reads/reads.ts";
import { sampleSize } from "../sample_size.ts";
import { interrupted, type JobError, type LedPartition, Scheduler } from "../scheduler.ts";
import type { RemoteIo } from "../tiered_storage/remote_io.ts";
import type { ClusterClock } from "../cluster_clock.ts";
import type { SpanReads } from "../retention/span_reads.ts";
import type { ChunkReplicas } from "./chunk_replicas.ts";
import { DirtyTail } from "./dirty_tail.ts";
import {
  dirtyStartOf,
  type Offload,
  Pass,
  type PassHost,
  type PassPlan,
  readBytesOf,
  unreadableMessageOf,
} from "./pass.ts";
import { retainedFrom } from "./retention.ts";
import { Signal, type Steps } from "../../../base/steps.ts";
import { expiredOf } from "./tombstones.ts";
import type { PartitionTransactions } from "../transactions/transactions.ts";

interface PartitionLogs {
  readonly reads: Reads;
  readonly spans: SpanReads;
  readonly clock: ClusterClock;
  readonly transactions: PartitionTransactions;
  readonly chunks: ChunkReplicas;
  readonly producers: ProducerStates;
  readonly disk: DiskCredit;
  readonly remote: {
    readonly io: RemoteIo;
    readonly uploader: { needsPrefix(slot: Slot): boolean };
  };
  readonly erasures: {
    onErasableChange(slot: Slot, topic: Topic): void;
    progressOf(slot: Slot, stored: ErasureProgress | null): ErasureProgress;
    hasUnstoredProgress(slot: Slot): boolean;
  };
  isOpen(slot: Slot): boolean;
  highWatermarkOf(slot: Slot): Offset;
  expire(slot: Slot, logStart: Offset, limits: RetentionLimits): void;
}

/** `producers` is null if the queue had no room for the snapshot, which is then read again. */
type QueuedOffload = Omit<Offload, "producers"> & { readonly producers: Uint8Array | null };

/** The state of a partition that is compacted, erasable, tiered or has chunks. */
interface Cleaned {
  readonly tail: Readonly<DirtyTail>;
  /** The offload that is queued or running. */
  offload: QueuedOffload | null;
  pass: Pass | null;
  /** When the first chunk was last known to hold no deleted batch that is due for erasure, in Unix ms. */
  erasedAt: number;
  /** A pass is overdue until it has reached this offset. Raised by `expedite`. */
  expeditedTo: number;
}
type Led = LedPartition & Cleaned;

/** The passes whose key maps have the same size, and the partitions that wait for one, in order. */
interface Lane {
  readonly running: Set<Slot>;
  readonly waiting: Set<Led>;
}

/** Passes with a small key map, and the fraction of the memory for key maps that each gets. */
const smallPassesMax = 4;
const smallMapFraction = 1 / 32;
/** They get a small map too. */
const erasurePassesMax = 2;
/** The rest of the `background` pool is for batches, producer state, uploads and searches. */
const mapPoolFraction = 15 / 32;
/** The most that the producer snapshots of queued offloads take of the pool. */
const offloadPoolFraction = 5 / 64;
/** A pass waits for memory only beyond this many times the size of a read. */
const ordinaryReadCount = 4;
const bytesPerKey = 30;
/** A pass holds each aborted transaction of its range on the data thread and on the worker. */
const bytesPerAborted = 256;

/** The pause between rounds while there is work. log.cleaner.backoff.ms applies when there is none. */
const busyBackoffMs = 2_000;
/** Tombstone ages are committed this often, which bounds what a restart loses. */
const ageCommitIntervalMs = 3_600_000;
/** A failing partition backs off for up to this many visits. */
const backoffVisitsMax = 32;

export class Cleaner implements PartitionFeature, PassHost {
  readonly messages: MessageHandlers = {
    "chunk-request": (from, message) =>
      this.#passes.get(message.slot)?.offers.onMessage(from, message),
    "chunk-stored": (from, message) =>
      this.#passes.get(message.slot)?.offers.onMessage(from, message),
  };
  /** The target size of a chunk, and how long a pass waits for a replica. Simulations lower both. */
  limits = { chunkBytes: 64 * 1024 * 1024, replicaTimeoutMs: 10_000 };
  /** Totals since this process started. */
  readonly stats = {
    passes: 0,
    failedPasses: 0,
    readBytes: 0,
    writtenBytes: 0,
    unreadableBatches: 0,
  };
  readonly env: Environment;
  readonly peers: PeerChannel;
  readonly reads: Reads;
  readonly chunks: ChunkReplicas;
  readonly producers: ProducerStates;
  readonly disk: DiskCredit;
  readonly clock: ClusterClock;
  /** Shared by all passes, as in Kafka. */
  readonly throttle = new Throttle(0);
  readonly ticked = new Signal();
  /** No pass starts for these partitions. */
  readonly paused = new Set<Slot>();
  readonly #logs: PartitionLogs;
  /** Its queue is the rest of the current round. */
  readonly #scheduler: Scheduler<Cleaned>;
  /** When this node first ticked with the current version of each prefix that has tombstones. */
  readonly #appliedAt = new WeakMap<ChunkId, number>();
  readonly #newVersions = new Set<ChunkId>();
  /** A second queue, in request order. */
  readonly #offloads = new Set<Led>();
  /** The size of their snapshots, and of the running offload's. */
  #offloadBytes = 0;
  #roundEndedAt = 0;
  /** This round has rolled or cleaned a partition, so the next one probably has work. */
  #hasMoreWork = false;
  /** The kind of the running job that `#isBusy` refers to, or else of the previous one. */
  #lastJob: "visit" | "offload" = "visit";
  #tickedAt = 0;
  /** Includes a running offload. */
  readonly #passes = new Map<Slot, Pass>();
  readonly #small: Lane = { running: new Set(), waiting: new Set() };
  readonly #large: Lane = { running: new Set(), waiting: new Set() };
  readonly #erasing: Lane = { running: new Set(), waiting: new Set() };
  readonly #lanes = [this.#large, this.#small, this.#erasing];
  /** The visits that have become scans, until they end or start a pass. One of them may read. */
  readonly #scans = new Set<Led>();
  #readingScan: Led | null = null;
  readonly #scanYielded = new Signal();

  constructor(env: Environment, peers: PeerChannel, logs: PartitionLogs) {
    this.env = env;
    this.peers = peers;
    this.reads = logs.reads;
    this.chunks = logs.chunks;
    this.producers = logs.producers;
    this.disk = logs.disk;
    this.clock = logs.clock;
    this.#logs = logs;
    this.#scheduler = new Scheduler(env, logs);
  }

  /**
   * Returns the end of the completed passes, the estimated size of the tail, the progress of a running
   * pass from 0 to 1, and why the last attempt failed or left a batch uncompacted. Null unless this
   * node leads the partition and it is compacted or erasable.
   */
  describe(slot: Slot): {
    firstDirtyOffset: number;
    dirtyBytes: number;
    progress: number | null;
    error: JobError;
  } | null {
    const led = this.#scheduler.led.get(slot);
    if (led?.topic.isCleaned !== true) return null;
    const dirtyBytes = Math.round(led.tail.cleanableBytes + led.tail.activeBytes);
    const progress = this.#passes.get(slot)?.progress ?? null;
    const { unreadableAt } = this.env.image.prefixOf(slot);
    const hasUnreadable = unreadableAt >= this.env.image.logStartOf(slot);
    return {
      firstDirtyOffset: dirtyStartOf(this.env, slot),
      dirtyBytes,
      progress,
      error: led.error ?? (hasUnreadable ? unreadableMessageOf(unreadableAt) : null),
    };
  }

  /** Of the least advanced pass, from 0 to 1; 0 if none is running. */
  get progress(): number {
    const all = [...this.#passes.values()].map(({ progress }) => progress);
    return all.length === 0 ? 0 : Math.min(...all);
  }

  isCleaning(slot: Slot): boolean {
    return this.#passes.has(slot);
  }

  highWatermarkOf(slot: Slot): Offset {
    return this.#logs.highWatermarkOf(slot);
  }

  /** Sums `describe` over all partitions. */
  backlog(): { dirtyBytes: number; uncleanablePartitions: number } {
    const all = [...this.#scheduler.led.keys()].flatMap((slot) => this.describe(slot) ?? []);
    return {
      dirtyBytes: all.reduce((sum, { dirtyBytes }) => sum + dirtyBytes, 0),
      uncleanablePartitions: all.filter(({ error }) => error !== null).length,
    };
  }

  /** How far the oldest uncompacted record is past max.compaction.lag.ms. Source: KIP-354. */
  get delayMs(): number {
    let delayMs = 0;
    for (const { topic, tail } of this.#scheduler.led.values())
      if (topic.compacts)
        delayMs = Math.max(
          delayMs,
          this.env.now - tail.dirtySince - topic.configs.maxCompactionLagMs,
        );
    return delayMs;
  }

  /** How long a record may wait for a pass. An erasure always has a deadline. */
  #lagMsOf({ slot, topic, expeditedTo }: Led): number {
    if (expeditedTo > dirtyStartOf(this.env, slot)) return 0;
    const { isErasable, maxCompactionLagMs } = topic.configs;
    return isErasable ? erasureIntervalOf(this.env, topic) : maxCompactionLagMs;
  }

  /** Compacts the partition up to `end` without waiting for its configs to call for that. */
  expedite(slot: Slot, end: number): void {
    const led = this.#scheduler.led.get(slot);
    if (led === undefined) return;
    led.expeditedTo = Math.max(led.expeditedTo, Math.min(end, this.highWatermarkOf(slot)));
  }

  onChange(slot: Slot): void {
    const { image } = this.env;
    const topic = image.slotTopic(slot);
    const led = this.#scheduler.led.get(slot);
    const { chunks, tombstones, version } = image.prefixOf(slot);
    if (tombstones.length > 0 && !this.#appliedAt.has(version)) this.#newVersions.add(version);
    if (topic === undefined || !this.#logs.isOpen(slot)) return this.#remove(led);
    if (!topic.isCleaned && chunks.length === 0 && !image.isTiered(slot) && !this.#hasGarbage(led))
      return this.#remove(led);
    if (topic.configs.isErasable) this.#logs.erasures.onErasableChange(slot, topic);
    const start = image.tailStartOf(slot);
    const highWatermark = this.#logs.highWatermarkOf(slot);
    if (led !== undefined) return led.tail.advanceTo(start, highWatermark);
    const tail = new DirtyTail(start, highWatermark);
    const erasedAt = this.env.wall;
    this.#scheduler.add(slot, topic, { tail, offload: null, pass: null, erasedAt, expeditedTo: 0 });
  }

  /** No queue moves once the last partition is gone. */
  #remove(led: Led | undefined): void {
    if (led === undefined) return;
    this.#setOffload(led, null);
    for (const { waiting } of this.#lanes) waiting.delete(led);
    this.#scheduler.remove(led.slot);
  }

  canOffload(slot: Slot): boolean {
    const led = this.#scheduler.led.get(slot);
    return led?.offload === null && this.env.now >= led.retryAt;
  }

  /**
   * Queues the removal of uploaded records from the nodes, and copies `producers`. The caller sees the
   * result in the metadata.
   */
  offload(slot: Slot, { end, producers }: Offload): void {
    const led = this.#scheduler.led.get(slot);
    if (led === undefined) return;
    const bytesMax = offloadPoolFraction * this.env.budgets.background.capacity;
    const hasRoom = this.#offloadBytes + producers.length <= bytesMax;
    this.#setOffload(led, { end, producers: hasRoom ? new Uint8Array(producers) : null });
  }

  #setOffload(led: Led, offload: QueuedOffload | null): void {
    const growth = (offload?.producers?.length ?? 0) - (led.offload?.producers?.length ?? 0);
    this.#offloadBytes += growth;
    this.env.budgets.background.charge(nodeOwner, growth);
    led.offload = offload;
    if (offload === null) this.#offloads.delete(led);
    else this.#offloads.add(led);
  }

  onCommitted(slot: Slot, bytes: number): void {
    if (this.#scheduler.led.size > 0)
      this.#scheduler.led.get(slot)?.tail.append(bytes, this.env.now);
  }

  tick(): void {
    const { now, image } = this.env;
    // Between ticks, `now` can be earlier than the commit.
    for (const version of this.#newVersions) this.#appliedAt.set(version, now);
    this.#newVersions.clear();
    if (this.#scheduler.led.size > 0) this.#tickThrottle();
    this.ticked.notify();
    for (const pass of this.#passes.values()) pass.offers.tick();
    if (this.#scheduler.led.size === 0 || !this.chunks.isListed || image.isLoadingSnapshot) return;
    this.#startRoundIfDue();
    this.#scheduler.tick();
    this.#startNextJob();
  }

  #tickThrottle(): void {
    const { now, image } = this.env;
    const rate = image.configs.brokerNumber("log.cleaner.io.max.bytes.per.second");
    this.throttle.bytesPerMs = Math.max(1, rate) / 1000;
    this.throttle.tick(now - this.#tickedAt);
    this.#tickedAt = now;
  }

  get #backoffMs(): number {
    return this.env.image.configs.brokerNumber("log.cleaner.backoff.ms");
  }

  /** A round visits every partition once. The pause counts from the end of its last visit. */
  #startRoundIfDue(): void {
    const { now } = this.env;
    const { queue } = this.#scheduler;
    const isRunning = queue.size > 0 || (this.#isBusy && this.#lastJob === "visit");
    if (isRunning) this.#roundEndedAt = now;
    const pauseMs = this.#hasMoreWork ? Math.min(this.#backoffMs, busyBackoffMs) : this.#backoffMs;
    if (isRunning || now - this.#roundEndedAt < pauseMs) return;
    this.#hasMoreWork = false;
    this.#roundEndedAt = now;
    // Internal topics go first, because their size determines coordinator failover time.
    for (const led of this.#scheduler.led.values()) if (led.topic.internal) queue.add(led);
    for (const led of this.#scheduler.led.values()) queue.add(led);
  }

  /** Whether a job is running that is neither in a lane nor a scan. */
  get #isBusy(): boolean {
    const passCount = this.#lanes.reduce((sum, { running }) => sum + running.size, 0);
    return this.#scheduler.jobCount > passCount + this.#scans.size;
  }

  get #threads(): number {
    return this.env.image.configs.brokerNumber("log.cleaner.threads");
  }

  #hasCapacity(lane: Lane): boolean {
    if (lane === this.#erasing) return lane.running.size < erasurePassesMax;
    return lane.running.size < (lane === this.#small ? smallPassesMax : this.#threads);
  }

  /** Runs one job at a time. Visits and offloads alternate, so that neither starves the other. */
  #startNextJob(): void {
    const scheduler = this.#scheduler;
    if (this.#isBusy) return;
    const lane = this.#lanes.find((each) => each.waiting.size > 0 && this.#hasCapacity(each));
    const prefersOffload = this.#lastJob === "visit" || (scheduler.queue.size === 0 && !lane);
    const offloaded = prefersOffload ? scheduler.next(this.#offloads) : undefined;
    if (offloaded?.offload) return this.#startOffload(offloaded, offloaded.offload);
    const waiting = lane && scheduler.next(lane.waiting);
    const visited = waiting ?? scheduler.next();
    // The rounds apply retention. A scan now would give the free place in the lane to the next partition.
    if (visited !== undefined) this.#startVisit(visited, waiting === undefined);
  }

  #startVisit(led: Led, appliesRetention: boolean): void {
    this.#lastJob = "visit";
    this.#scheduler.start(led, {
      steps: this.#visit(led, appliesRetention),
      isStale: () => led.pass !== null && (led.pass.isStale || !hasSameRule(led.topic, led.pass)),
      cleanup: this.#endVisit(led),
      backoffMs: (failures) =>
        exponentialBackoffMs(this.#backoffMs, failures - 1, backoffVisitsMax * this.#backoffMs),
      onFailure: (because) => {
        this.stats.failedPasses += 1;
        logPartition(this.env, led.slot, "warn", "compaction-failed", { because });
      },
      onEnd: () => {
        // The scheduler drops the partitions that are busy from a queue.
        if (led.offload !== null) this.#offloads.add(led);
        this.#startNextJob();
      },
    });
  }

  #startOffload(led: Led, offload: QueuedOffload): void {
    this.#lastJob = "offload";
    this.#scheduler.start(led, {
      steps: this.#offload(led, offload),
      isStale: () => led.pass?.isStale === true,
      cleanup: this.#endPass(led),
      // The disks fill up in the meantime, so the backoff is short.
      backoffMs: (failures) => Math.min(this.#backoffMs, busyBackoffMs * failures),
      onFailure: (because) =>
        logPartition(this.env, led.slot, "warn", "offload-failed", { because }),
      onEnd: () => {
        this.#setOffload(led, null);
        this.#startNextJob();
      },
    });
  }

  *#visit(led: Led, appliesRetention: boolean): Steps<JobError> {
    const { slot, topic } = led;
    this.reads.prefix.lease.renewIfDue(slot);
    if (this.#needsNewVersion(led)) {
      const prefix = this.env.image.prefixOf(slot);
      const error = yield* this.#commit(led, { ...prefix, tombstones: this.agesOf(prefix) }, []);
      if (error !== null) return error;
    }
    const { isRemote, chunks } = this.env.image.prefixOf(slot);
    if (!topic.isCleaned && (isRemote || chunks.length === 0)) return null;
    if (appliesRetention && topic.deletes && !isRemote) {
      yield* this.#measureForRetention(led);
      for (const retention of topic.retentionParts) {
        const logStart = yield* retainedFrom(
          this.env,
          this.clock.time,
          retention,
          this.reads.prefix,
          led,
          (bytes) => this.#paceScan(led, bytes),
        );
        this.#logs.expire(slot, logStart, retention);
      }
    }
    if (this.paused.has(slot)) return null;
    if (this.env.now < led.retryAt || this.#logs.remote.uploader.needsPrefix(slot)) return null;
    // The pass of a former leadership is still ending.
    if (this.isCleaning(slot)) return null;
    const plan = (yield* this.#measureInherited(led)) ?? (yield* this.#planPass(led));
    if (plan === null || typeof plan === "string") return plan;
    return yield* this.#runPass(led, plan);
  }

  /** Called between two reads for retention, with the size of the first. Lets other jobs run. */
  *#paceScan(led: Led, readBytes: number): Steps {
    this.throttle.take(readBytes);
    if (!this.#scans.has(led)) {
      this.#scans.add(led);
      this.#startNextJob();
    }
    this.#yieldScan(led);
    while (this.#readingScan !== null) yield* this.#scanYielded.wait();
    this.#readingScan = led;
    while (!this.throttle.hasCredit) yield* this.ticked.wait();
  }

  #yieldScan(led: Led): void {
    if (this.#readingScan !== led) return;
    this.#readingScan = null;
    this.#scanYielded.notify();
  }

  *#endVisit(led: Led): Steps {
    this.#yieldScan(led);
    yield* this.#endPass(led);
    this.#scans.delete(led);
  }

  /** Queues the partition instead if the lane for its key map is full. */
  *#runPass(led: Led, plan: PassPlan): Steps<JobError> {
    const { image, budgets, wall } = this.env;
    const { slot, topic, tail } = led;
    const poolBytes = budgets.background.capacity * mapPoolFraction;
    const abortedBytes = plan.aborted.length * bytesPerAborted;
    const mapBytesOf = (fraction: number): number =>
      Math.min(
        fraction * image.configs.brokerNumber("log.cleaner.dedupe.buffer.size"),
        Math.max((fraction * poolBytes) / 2, fraction * poolBytes - abortedBytes),
      );
    const smallBytes = mapBytesOf(smallMapFraction);
    const largeBytes = mapBytesOf((1 - smallPassesMax * smallMapFraction) / this.#threads);
    const keyBytes = Math.max(0, plan.limit - dirtyStartOf(this.env, slot) + 1) * bytesPerKey;
    // A full map means more passes, which cost little while the prefix is small.
    const { chunks, isRemote } = image.prefixOf(slot);
    const isSmall = !isRemote && totalBytes(chunks) <= this.limits.chunkBytes;
    const prefersSmall = keyBytes <= smallBytes || (isSmall && !this.#hasCapacity(this.#large));
    const hasFewAborted = abortedBytes <= (smallMapFraction * poolBytes) / 2;
    const compacting =
      prefersSmall && (hasFewAborted || topic.internal) ? this.#small : this.#large;
    const lane = topic.configs.isErasable && hasFewAborted ? this.#erasing : compacting;
    // The coordinators' topics must not wait behind the passes that a client causes.
    const isExtra = topic.internal && lane === this.#small && lane.running.size === smallPassesMax;
    if (!this.#hasCapacity(lane) && !isExtra) {
      lane.waiting.add(led);
      return null;
    }
    for (const each of this.#lanes) each.waiting.delete(led);
    lane.running.add(slot);
    this.#scans.delete(led);
    const mapBytes = lane === this.#large ? largeBytes : smallBytes;
    const memory = new JobMemory(budgets.background, {
      fixedBytes: Math.ceil(Math.min(mapBytes, keyBytes)) + abortedBytes,
      ordinaryBytes: ordinaryReadCount * readBytesOf(this.env),
    });
    const pass = this.#beginPass(led, plan, memory);
    this.#yieldScan(led);
    this.#startNextJob();
    const isExtended = plan.limit > tail.start;
    const error = yield* pass.run(mapBytes);
    if (error !== null) return error;

    this.stats.passes += 1;
    this.#hasMoreWork = true;
    if (plan.erasesFirst) led.erasedAt = wall;
    const prefix = image.prefixOf(slot);
    // Unless the key map filled up, the rest was too young to clean.
    const { minCompactionLagMs } = topic.configs;
    if (isExtended && prefix.end === plan.limit && minCompactionLagMs > 0)
      tail.postpone(this.env.now - minCompactionLagMs);
    const fields = {
      end: prefix.end,
      chunks: prefix.chunks.length,
      bytes: totalBytes(prefix.chunks),
    };
    logPartition(this.env, slot, "debug", "compacted", fields);
    return null;
  }

  *#offload(led: Led, offload: QueuedOffload): Steps<JobError> {
    const { image } = this.env;
    const { slot, topic } = led;
    const { end } = offload;
    const producers = offload.producers ?? (yield* this.#readProducers(slot, end));
    if (typeof producers === "string") return producers;
    if (end <= image.localStartOf(slot) || end < image.prefixOf(slot).end) return null;
    if (this.isCleaning(slot)) return null;
    const nothing = { configs: null, dirtyBytes: 0, expired: [], aborted: [], erasesFirst: false };
    // Only one runs at a time, and it must not wait for a pass while the disks fill up.
    const sizes = { fixedBytes: 0, ordinaryBytes: Infinity };
    const memory = new JobMemory(this.env.budgets.background, sizes);
    return yield* this.#beginPass(led, { slot, topic, limit: end, ...nothing }, memory).offload({
      end,
      producers,
    });
  }

  /** Returns the snapshot at `end` from the bucket, or an error message. */
  *#readProducers(slot: Slot, end: number): Steps<Uint8Array | string> {
    const read = yield* this.#logs.remote.io.read(slot, end - 1, { kind: "producers" });
    if (read.status === "ok") return new Uint8Array(read.bytes);
    if (read.message === undefined) return interrupted;
    // Each of these could delay the visits by a timeout. The uploader queues them again.
    for (const led of this.#offloads)
      if (led.offload?.producers === null) this.#setOffload(led, null);
    return read.message;
  }

  #beginPass(led: Led, plan: PassPlan, memory: JobMemory): Pass {
    led.pass = new Pass(this, plan, memory, (draft, acks) => this.#commit(led, draft, acks));
    this.#passes.set(led.slot, led.pass);
    return led.pass;
  }

  *#endPass(led: Led): Steps {
    const { slot, pass } = led;
    if (pass === null) return;
    led.lastWritten = pass.lastWritten ?? led.lastWritten;
    led.pass = null;
    yield* pass.end();
    this.#passes.delete(slot);
    for (const { running } of this.#lanes) running.delete(slot);
  }

  /** Committing the same chunks again frees those of a failed pass, and saves tombstone ages and erasures. */
  #needsNewVersion(led: Led): boolean {
    const { image, now } = this.env;
    const { version } = image.prefixOf(led.slot);
    if (this.#hasGarbage(led) || this.#logs.erasures.hasUnstoredProgress(led.slot)) return true;
    return now - (this.#appliedAt.get(version) ?? now) >= ageCommitIntervalMs;
  }

  #hasGarbage(led: Led | undefined): boolean {
    if (led === undefined) return false;
    const written = led.pass?.lastWritten ?? led.lastWritten;
    return written !== null && compareIds(written, this.env.image.prefixOf(led.slot).version) > 0;
  }

  agesOf({ version, tombstones }: Prefix): readonly TombstoneAge[] {
    const { now } = this.env;
    const elapsedMs = Math.floor(now - (this.#appliedAt.get(version) ?? now));
    return tombstones.map((age) => ({ ...age, ageMs: age.ageMs + elapsedMs }));
  }

  /** The leader of a striped partition may store none of it, so it extrapolates from samples. */
  *#measureInherited(led: Led): Steps<JobError> {
    const { image } = this.env;
    const { slot, tail } = led;
    const from = Math.max(tail.start, image.logStartOf(slot));
    const limit = offset(tail.inheritedTo);
    const { cleanedAt, dirtyStart } = image.prefixOf(slot);
    // A CreateTime may be far in the past, so the tail counts as no older than the last pass. But a
    // pass can leave older records, for which a deadline must hold and an incomplete pass must go on.
    const hasDeadline = this.#lagMsOf(led) < Number.MAX_SAFE_INTEGER;
    const sample = yield* sampleSize(this.reads, slot, from, limit, image.offsetGapsOf(slot));
    if (sample.kind !== "sampled") return sample.kind === "failed" ? sample.reason : null;
    const since = Math.max(hasDeadline || dirtyStart >= 0 ? 0 : cleanedAt, sample.firstTimestamp);
    let { bytes } = sample;
    // Samples miss a few large batches among many small records. The store's figure includes them, but
    // also what the last pass has trimmed, until the next retention check.
    const { now, wall, effects } = this.env;
    if (wall - cleanedAt > 2 * image.configs.brokerNumber("log.retention.check.interval.ms"))
      bytes = Math.max(bytes, effects.disk.bytesOf(slot) - tail.activeBytes);
    tail.inherit(bytes, now - Math.max(0, wall - since));
    return null;
  }

  /** Replaces an extrapolated tail size with the real one if it would make retention.bytes delete a chunk. */
  *#measureForRetention(led: Led): Steps {
    const { slot, topic, tail } = led;
    if (!tail.isExtrapolated || topic.retentionBytes < 0) return;
    const { start, rolledTo, cleanableBytes, activeBytes } = tail;
    const { chunks } = this.env.image.prefixOf(slot);
    const rest = totalBytes(chunks.slice(1)) + cleanableBytes + activeBytes;
    if (chunks.length === 0 || rest < topic.retentionBytes) return;
    const active = yield* this.#measure(led, rolledTo, this.#logs.highWatermarkOf(slot));
    const cleanable = yield* this.#measure(led, start, rolledTo);
    if (active === null || cleanable === null || tail.start !== start) return;
    tail.correct(cleanable, active - activeBytes);
  }

  /** Returns the size of [from, limit) in the replicas' indexes, or null if a part is unknown. */
  *#measure(led: Led, from: number, limit: number): Steps<number | null> {
    const range = { slot: led.slot, from: offset(from), limit: offset(limit), bytesMax: 2 ** 31 };
    const cursor = this.#logs.spans.open({ ...range, stopTimestamp: Number.MAX_SAFE_INTEGER });
    let bytes = 0;
    while (cursor.at < limit) {
      const part = yield* cursor.next();
      if (part.kind === "unknown") return null;
      if (part.kind === "stored") bytes += part.bytes;
      if (cursor.at < limit) yield* this.#paceScan(led, 0);
    }
    return bytes;
  }

  /** Returns null if no pass is due. Source: Kafka's LogCleanerManager. */
  *#planPass(led: Led): Steps<PassPlan | JobError> {
    const { image, now } = this.env;
    const { slot, topic, tail } = led;
    const { configs } = topic;
    if (!topic.isCleaned || this.#threads === 0) return null;
    // A pass records its markers there, and the next visit stores it.
    if (configs.isErasable && image.prefixOf(slot).erasure === null) return null;
    const erasesFirst = yield* this.#isErasureDue(led);
    // What rolls now is cleaned in the next round, which gives caught-up consumers time to read it.
    let limit = tail.rolledTo;
    tail.rollIfDue(topic, this.#logs.highWatermarkOf(slot), now, this.#lagMsOf(led));
    this.#hasMoreWork ||= tail.rolledTo > limit;
    // An interrupted pass had rolled this before.
    if (image.prefixOf(slot).dirtyStart >= 0) limit = tail.rolledTo;
    if (configs.minCompactionLagMs > 0 && limit > tail.start) {
      const young = yield* this.#findTime(
        slot,
        Math.max(0, this.clock.time - configs.minCompactionLagMs + 1),
        limit,
      );
      if (young === null)
        return "too few replicas responded to the lookup for min.compaction.lag.ms";
      limit = Math.min(limit, young);
    }
    const { transactions } = this.#logs;
    limit = Math.max(Math.min(limit, transactions.lastStableOf(slot)), tail.start);
    if (limit <= image.logStartOf(slot)) return null;

    const prefix = image.prefixOf(slot);
    const bytesBelow = (end: number): number => (end > tail.start ? tail.bytesBelow(end) : 0);
    const isDirty =
      prefix.dirtyStart >= 0 ||
      (configs.compacts &&
        bytesBelow(limit) >
          configs.minCleanableRatio * (bytesBelow(limit) + totalBytes(prefix.chunks)));
    const isOverdue = limit > tail.start && now - tail.cleanableSince >= this.#lagMsOf(led);
    const retentionMs = configs.deleteRetentionMs + this.reads.prefix.lease.leaseMsOf(slot);
    // Ages can remain from when an erasable topic was compacted.
    const ages = configs.isErasable ? [] : this.agesOf(prefix);
    const expired = expiredOf(ages, retentionMs, this.highWatermarkOf(slot));
    if (!isDirty && !isOverdue && expired.length === 0 && !erasesFirst) return null;
    if (image.localStartOf(slot) > image.logStartOf(slot)) {
      // What is downloaded is cleaned before more follows, and the tail comes last.
      const localEnd = localEndOf(prefix);
      limit = dirtyStartOf(this.env, slot) < localEnd ? localEnd : prefix.end;
      return { slot, topic, configs, limit, dirtyBytes: 0, expired, aborted: [], erasesFirst };
    }
    // New keys would make the pass read every chunk, including those that it has already cleaned.
    if ((!isDirty && !isOverdue) || prefix.cleanedTo > image.logStartOf(slot)) limit = tail.start;
    const stable = transactions.stableRange(slot, tail.start, limit);
    if (stable === null) return null;
    limit = Math.min(limit, stable.to);
    const aborted = stable.aborted.filter(({ firstOffset }) => firstOffset < limit);
    return {
      slot,
      topic,
      configs,
      limit,
      dirtyBytes: bytesBelow(limit),
      expired,
      aborted,
      erasesFirst,
      isOverdue,
    };
  }

  /** Retention and DeleteRecords can move the log start offset into the first chunk. */
  *#isErasureDue(led: Led): Steps<boolean> {
    const { image, wall } = this.env;
    const { slot } = led;
    const intervalMs = erasureIntervalOf(this.env, led.topic);
    if (Math.floor(wall / intervalMs) === Math.floor(led.erasedAt / intervalMs)) return false;
    const { chunks, end, isRemote } = image.prefixOf(slot);
    if (chunks.length > 0 && !isRemote && image.logStartOf(slot) > 0) {
      const part = { slot, offset: offset(0), limit: offset(end), bytesMax: 1 };
      const { status, bytes } = yield* this.reads.prefix.readBatches(part);
      if (status !== "ok") return false;
      if (bytes.byteLength > 0 && batchEndOffset(viewOf(bytes), 0) <= image.logStartOf(slot))
        return true;
    }
    led.erasedAt = wall;
    return false;
  }

  /** The start of the tail's first span that reaches the timestamp, or else `end`. Null on failure. */
  *#findTime(slot: Slot, stopTimestamp: number, end: number): Steps<number | null> {
    const from = this.env.image.tailStartOf(slot);
    const limit = offset(end);
    const cursor = this.#logs.spans.open({ slot, from, limit, stopTimestamp, bytesMax: 2 ** 31 });
    while (cursor.at < limit) {
      const part = yield* cursor.next();
      if (part.kind === "unknown") return null;
      if (part.kind === "stored" && part.timestamp >= stopTimestamp) return part.start;
    }
    return limit;
  }

  /** Commits `draft` under a new version. It still has the version of the prefix that it replaces. */
  *#commit(led: Led, draft: Prefix, acks: readonly ChunkAck[]): Steps<JobError> {
    const error = checkPrefix(this.env, led.slot, draft, this.highWatermarkOf(led.slot));
    if (error !== null) return error;
    const { deleteRetentionMs = -1, minCompactionLagMs = -1 } = led.pass?.plan.configs ?? {};
    const reasons = { deleteRetentionMs, minCompactionLagMs };
    // The progress tells the controller that a pass has followed the rule of an erasable topic.
    const { isErasable } = led.pass?.plan.configs ?? led.topic.configs;
    const erasure = isErasable ? this.#logs.erasures.progressOf(led.slot, draft.erasure) : null;
    const command = { kind: "commit-prefix", parent: draft.version, acks, ...reasons } as const;
    return yield* this.#scheduler.commit(
      led,
      (name, version) => ({ ...command, ...name, prefix: { ...draft, erasure, version } }),
      () => this.env.image.prefixOf(led.slot).version,
    );
  }
}

/** Whether the topic still removes records by the rule that the pass follows. */
function hasSameRule({ configs }: Led["topic"], { plan }: Pass): boolean {
  return plan.configs?.isErasable === true ? configs.isErasable : configs.compacts;
}
