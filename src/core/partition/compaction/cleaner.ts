// Key compaction (ADR 34). The leader compacts a partition once, and its replicas adopt the result from the
// metadata, so a replica that was offline cannot bring a deleted key back.
//
//   cleaner.ts          decides when a partition is due, and commits the new prefix
//   pass.ts             writes and replicates the chunks
//   chunk_replicas.ts   repairs and deletes chunk files, on every node
//   prefix_reads.ts     reads them
//
// Every log.cleaner.backoff.ms the cleaner visits the partitions that this node leads, one at a time.
//
// Invariants: chunks and tail cover every retained offset; replaying them gives the same table as
// replaying the full log; a tombstone stays for delete.retention.ms plus the read lease after the
// commit that removed the key's older records.

import { viewOf } from "../../../base/arrays.ts";
import type { ChunkId } from "../../../contracts/host/chunk_tasks.ts";
import type { ChunkAck } from "../../../contracts/host/commands.ts";
import { type Offset, offset, type Slot } from "../../../base/ids.ts";
import type { ReadOutcome } from "../../../contracts/host/node_contract.ts";
import {
  compareIds,
  type Prefix,
  type TombstoneAge,
  totalBytes,
} from "../../../contracts/log/prefix.ts";
import { batchBaseOffset, batchMaxTimestamp } from "../../../wire/batch.ts";
import { type Environment, logPartition } from "../environment.ts";
import type { MessageHandlers, PartitionFeature } from "../features.ts";
import type { PeerChannel } from "../peer_channel.ts";
import type { Reads } from "../reads.ts";
import { type JobError, type LedPartition, Scheduler } from "../scheduler.ts";
import type { TimeLookups } from "../time_lookups.ts";
import type { ChunkReplicas } from "./chunk_replicas.ts";
import { DirtyTail } from "./dirty_tail.ts";
import { type Offload, Pass, type PassHost, type PassPlan } from "./pass.ts";
import { retainedFrom } from "./retention.ts";
import { type Steps, waitFor } from "../../../base/steps.ts";
import { addTombstones, expiredBelow } from "./tombstones.ts";
import type { PartitionTransactions } from "../transactions/transactions.ts";

interface PartitionLogs {
  readonly reads: Reads;
  readonly timeLookups: TimeLookups;
  readonly transactions: PartitionTransactions;
  readonly chunks: ChunkReplicas;
  readonly remote: { readonly uploader: { needsPrefix(slot: Slot): boolean } };
  isOpen(slot: Slot): boolean;
  highWatermarkOf(slot: Slot): Offset;
  trim(slot: Slot, logStart: Offset): void;
}

/** The state of a partition that is compacted, tiered or has chunks. */
interface Cleaned {
  readonly tail: Readonly<DirtyTail>;
  /** The offload that is queued or running. */
  offload: Offload | null;
}
type Led = LedPartition & Cleaned;

/** The pause between rounds while there is work. log.cleaner.backoff.ms applies when there is none. */
const busyBackoffMs = 2_000;
/** How much of an inherited tail is read to estimate its size. */
const sampleBytes = 64 * 1024;
/** The size of each read when a whole tail is measured. */
const measureBytes = 512 * 1024;
/** Tombstone ages are committed this often, which bounds what a restart loses. */
const ageCommitIntervalMs = 3_600_000;
/** A failing partition backs off for up to 2^this visits. */
const backoffExponentMax = 5;

export class Cleaner implements PartitionFeature, PassHost {
  readonly messages: MessageHandlers = {
    "chunk-request": (from, message) => this.#pass?.onMessage(from, message),
    "chunk-stored": (from, message) => this.#pass?.onMessage(from, message),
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
  readonly #logs: PartitionLogs;
  /** Its queue is the rest of the current round. */
  readonly #scheduler: Scheduler<Cleaned>;
  /** When this node first ticked with the current version of each prefix that has tombstones. */
  readonly #appliedAt = new WeakMap<ChunkId, number>();
  readonly #newVersions = new Set<ChunkId>();
  /** A second queue, in request order. */
  readonly #offloads = new Set<Led>();
  #roundEndedAt = 0;
  /** This round has rolled or cleaned a partition, so the next one probably has work. */
  #hasMoreWork = false;
  /** The kind of the running job, or else of the previous one. */
  #lastJob: "visit" | "offload" = "visit";
  #pass: Pass | null = null;

  constructor(env: Environment, peers: PeerChannel, logs: PartitionLogs) {
    this.env = env;
    this.peers = peers;
    this.reads = logs.reads;
    this.chunks = logs.chunks;
    this.#logs = logs;
    this.#scheduler = new Scheduler(env, logs);
  }

  /**
   * Returns the estimated uncompacted bytes, the progress of a running pass from 0 to 1, and why the
   * last attempt failed. Null unless this node leads the partition and it is compacted.
   */
  describe(slot: Slot): { dirtyBytes: number; progress: number | null; error: JobError } | null {
    const led = this.#scheduler.led.get(slot);
    if (led?.topic.compacts !== true) return null;
    const dirtyBytes = Math.round(led.tail.cleanableBytes + led.tail.activeBytes);
    const progress = this.#pass?.plan.slot === slot ? this.#pass.progress : null;
    return { dirtyBytes, progress, error: led.error };
  }

  /** From 0 to 1; 0 if no pass is running. */
  get progress(): number {
    return this.#pass?.progress ?? 0;
  }

  /** Sums `describe` over all partitions. */
  backlog(): { dirtyBytes: number; uncleanablePartitions: number } {
    const all = [...this.#scheduler.led.keys()].flatMap((slot) => this.describe(slot) ?? []);
    return {
      dirtyBytes: all.reduce((sum, { dirtyBytes }) => sum + dirtyBytes, 0),
      uncleanablePartitions: all.filter(({ error }) => error !== null).length,
    };
  }

  onChange(slot: Slot): void {
    const { image } = this.env;
    const topic = image.slotTopic(slot);
    const led = this.#scheduler.led.get(slot);
    const { chunks, tombstones, version } = image.prefixOf(slot);
    if (tombstones.length > 0 && !this.#appliedAt.has(version)) this.#newVersions.add(version);
    if (topic === undefined || !this.#logs.isOpen(slot))
      return void this.#scheduler.led.delete(slot);
    if (!topic.compacts && chunks.length === 0 && !image.isTiered(slot) && !this.#hasGarbage(led))
      return void this.#scheduler.led.delete(slot);
    const [start, highWatermark] = [image.tailStartOf(slot), this.#logs.highWatermarkOf(slot)];
    if (led !== undefined) return led.tail.advanceTo(start, highWatermark);
    this.#scheduler.add(slot, topic, { tail: new DirtyTail(start, highWatermark), offload: null });
  }

  canOffload(slot: Slot): boolean {
    const led = this.#scheduler.led.get(slot);
    return led?.offload === null && this.env.now >= led.retryAt;
  }

  /** Queues the removal of uploaded records from the nodes. The caller sees the result in the metadata. */
  offload(slot: Slot, offload: Offload): void {
    const led = this.#scheduler.led.get(slot);
    if (led === undefined) return;
    led.offload = offload;
    this.#offloads.add(led);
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
    this.#pass?.tick();
    if (this.#scheduler.led.size === 0 || !this.chunks.isListed || image.isLoadingSnapshot) return;
    this.#startRoundIfDue();
    this.#scheduler.tick();
    this.#startNextJob();
  }

  get #backoffMs(): number {
    return this.env.image.configs.brokerNumber("log.cleaner.backoff.ms");
  }

  /** A round visits every partition once. The pause counts from the end of its last visit. */
  #startRoundIfDue(): void {
    const { now } = this.env;
    const { queue, jobCount } = this.#scheduler;
    const isRunning = queue.size > 0 || (jobCount > 0 && this.#lastJob === "visit");
    if (isRunning) this.#roundEndedAt = now;
    const pauseMs = this.#hasMoreWork ? Math.min(this.#backoffMs, busyBackoffMs) : this.#backoffMs;
    if (isRunning || now - this.#roundEndedAt < pauseMs) return;
    this.#hasMoreWork = false;
    this.#roundEndedAt = now;
    // Internal topics go first, because their size determines coordinator failover time.
    for (const led of this.#scheduler.led.values()) if (led.topic.internal) queue.add(led);
    for (const led of this.#scheduler.led.values()) queue.add(led);
  }

  /** Runs one job at a time. Visits and offloads alternate, so that neither starves the other. */
  #startNextJob(): void {
    const { queue, jobCount } = this.#scheduler;
    if (jobCount > 0) return;
    const isOffloadTurn = this.#lastJob === "visit" || queue.size === 0;
    const offloaded = isOffloadTurn ? this.#scheduler.next(this.#offloads) : undefined;
    if (offloaded?.offload) return this.#startOffload(offloaded, offloaded.offload);
    const visited = this.#scheduler.next();
    if (visited !== undefined) this.#startVisit(visited);
  }

  #startVisit(led: Led): void {
    this.#lastJob = "visit";
    this.#scheduler.start(led, {
      steps: this.#visit(led),
      isStale: this.#hasPrefixChanged,
      cleanup: this.#endPass(led),
      backoffMs: (failures) => this.#backoffMs * 2 ** Math.min(failures - 1, backoffExponentMax),
      onFailure: (because) => {
        this.stats.failedPasses += 1;
        logPartition(this.env, led.slot, "warn", "compaction-failed", { because });
      },
      onEnd: () => this.#startNextJob(),
    });
  }

  #startOffload(led: Led, offload: Offload): void {
    this.#lastJob = "offload";
    this.#scheduler.start(led, {
      steps: this.#offload(led, offload),
      isStale: this.#hasPrefixChanged,
      cleanup: this.#endPass(led),
      // The disks fill up in the meantime, so the backoff is short.
      backoffMs: (failures) => Math.min(this.#backoffMs, busyBackoffMs * failures),
      onFailure: (because) =>
        logPartition(this.env, led.slot, "warn", "offload-failed", { because }),
      onEnd: () => {
        led.offload = null;
        this.#startNextJob();
      },
    });
  }

  readonly #hasPrefixChanged = (): boolean => {
    if (this.#pass === null) return false;
    const { parent, plan } = this.#pass;
    return compareIds(parent.version, this.env.image.prefixOf(plan.slot).version) !== 0;
  };

  *#visit(led: Led): Steps<JobError> {
    const { slot, topic } = led;
    this.reads.prefix.lease.renewIfDue(slot);
    if (this.#needsNewVersion(led)) {
      const prefix = this.env.image.prefixOf(slot);
      const error = yield* this.#commit(led, { ...prefix, tombstones: this.#agesOf(prefix) }, []);
      if (error !== null) return error;
    }
    const { isRemote, chunks } = this.env.image.prefixOf(slot);
    if (!topic.compacts && (isRemote || chunks.length === 0)) return null;
    if (topic.deletes && !isRemote) {
      yield* this.#measureForRetention(led);
      const logStart = yield* retainedFrom(this.env, this.reads.prefix, led);
      if (topic.deletes) this.#logs.trim(slot, logStart);
    }
    if (this.env.now < led.retryAt || this.#logs.remote.uploader.needsPrefix(slot)) return null;
    const plan = (yield* this.#measureInherited(led)) ?? (yield* this.#planPass(led));
    if (plan === null || typeof plan === "string") return plan;
    const pass = new Pass(this, plan);
    this.#pass = pass;
    return (yield* pass.run()) ?? (yield* this.#commitPass(led, pass));
  }

  *#offload(led: Led, offload: Offload): Steps<JobError> {
    const { image } = this.env;
    const { slot, topic } = led;
    const { end } = offload;
    if (end <= image.localStartOf(slot) || end < image.prefixOf(slot).end) return null;
    const pass = new Pass(this, {
      slot,
      topic,
      limit: end,
      dirtyBytes: 0,
      expiredBelow: 0,
      aborted: [],
    });
    this.#pass = pass;
    const error = yield* pass.offload(offload);
    yield* this.#endPass(led);
    const prefix = {
      ...pass.parent,
      end,
      chunks: pass.chunks,
      tombstones: [],
      isRemote: true,
      dirtyStart: 0,
    };
    return error ?? (yield* this.#commit(led, prefix, pass.acks));
  }

  *#endPass(led: Led): Steps {
    if (this.#pass === null) return;
    led.lastWritten = this.#pass.lastWritten;
    this.#pass = null;
    yield* this.chunks.io.run({ kind: "end-pass" });
  }

  /** Committing the same chunks again frees those of a failed pass and saves the tombstone ages. */
  #needsNewVersion(led: Led): boolean {
    const { image, now } = this.env;
    const { version } = image.prefixOf(led.slot);
    if (this.#hasGarbage(led)) return true;
    return now - (this.#appliedAt.get(version) ?? now) >= ageCommitIntervalMs;
  }

  #hasGarbage(led: Led | undefined): boolean {
    if (led === undefined) return false;
    const written = this.#pass?.plan.slot === led.slot ? this.#pass.lastWritten : led.lastWritten;
    return written !== null && compareIds(written, this.env.image.prefixOf(led.slot).version) > 0;
  }

  #agesOf({ version, tombstones }: Prefix): readonly TombstoneAge[] {
    const { now } = this.env;
    const elapsedMs = Math.floor(now - (this.#appliedAt.get(version) ?? now));
    return tombstones.map(({ end, ageMs }) => ({ end, ageMs: ageMs + elapsedMs }));
  }

  /** The leader of a striped partition may store none of it, so it extrapolates from a sample. */
  *#measureInherited({ slot, tail }: Led): Steps<JobError> {
    const { image } = this.env;
    const from = offset(Math.max(tail.start, image.logStartOf(slot)));
    if (tail.inheritedTo <= from) return null;
    const part = { slot, offset: from, limit: offset(tail.inheritedTo), bytesMax: sampleBytes };
    const { status, records, nextOffset } = yield* this.reads.readOne(part);
    if (status !== "ok") return `offset ${from} cannot be read (${status})`;
    if (records.byteLength === 0) return null;
    const first = viewOf(records);
    const base = batchBaseOffset(first, 0);
    const bytes = (records.byteLength * (part.limit - base)) / (nextOffset - base);
    // A CreateTime may be far in the past or in the future.
    const since = Math.max(batchMaxTimestamp(first, 0), image.prefixOf(slot).cleanedAt);
    tail.inherit(bytes, this.env.now - Math.max(0, this.env.wall - since));
    return null;
  }

  /** Replaces an extrapolated tail size with the real one if it would make retention.bytes delete a chunk. */
  *#measureForRetention({ slot, topic, tail }: Led): Steps {
    if (!tail.isExtrapolated || topic.retentionBytes < 0) return;
    const { start, rolledTo, cleanableBytes, activeBytes } = tail;
    const { chunks } = this.env.image.prefixOf(slot);
    const rest = totalBytes(chunks.slice(1)) + cleanableBytes + activeBytes;
    if (chunks.length === 0 || rest < topic.retentionBytes) return;
    const active = yield* this.#measure(slot, rolledTo, this.#logs.highWatermarkOf(slot));
    const cleanable = yield* this.#measure(slot, start, rolledTo);
    if (active === null || cleanable === null || tail.start !== start) return;
    tail.correct(cleanable, active - activeBytes);
  }

  /** Returns the size of the batches in [from, limit), or null if one cannot be read. */
  *#measure(slot: Slot, from: number, limit: number): Steps<number | null> {
    let bytes = 0;
    for (let next = offset(from); next < limit; ) {
      const part = { slot, offset: next, limit: offset(limit), bytesMax: measureBytes };
      const { records, nextOffset } = yield* this.reads.readOne(part);
      if (records.byteLength === 0) return null;
      bytes += records.byteLength;
      next = nextOffset;
    }
    return bytes;
  }

  /** Returns null if no pass is due. Source: Kafka's LogCleanerManager. */
  *#planPass({ slot, topic, tail }: Led): Steps<PassPlan | JobError> {
    const { image, now, wall } = this.env;
    const { configs } = topic;
    if (!configs.compacts) return null;
    // What rolls now is cleaned in the next round, which gives caught-up consumers time to read it.
    let limit = tail.rolledTo;
    tail.rollIfDue(topic, this.#logs.highWatermarkOf(slot), now);
    this.#hasMoreWork ||= tail.rolledTo > limit;
    if (configs.minCompactionLagMs > 0 && limit > tail.start) {
      const young = yield* this.#findTime(
        slot,
        Math.floor(wall) - configs.minCompactionLagMs + 1,
        tail.start,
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
    const dirtyBytes = limit > tail.start ? tail.bytesBelow(limit) : 0;
    const isDirty =
      prefix.dirtyStart >= 0 ||
      dirtyBytes > configs.minCleanableRatio * (dirtyBytes + totalBytes(prefix.chunks));
    const isOverdue = limit > tail.start && now - tail.cleanableSince >= configs.maxCompactionLagMs;
    const retentionMs = configs.deleteRetentionMs + this.reads.prefix.lease.leaseMsOf(slot);
    const expired = expiredBelow(this.#agesOf(prefix), retentionMs);
    if (!isDirty && !isOverdue && expired === 0) return null;
    const stable = transactions.stableRange(slot, tail.start, limit);
    if (stable === null) return null;
    limit = Math.min(limit, stable.to);
    return { slot, topic, limit, dirtyBytes, expiredBelow: expired, aborted: stable.aborted };
  }

  /** The base offset of the first batch that reaches `timestamp`, or else `limit`. Null on failure. */
  *#findTime(slot: Slot, timestamp: number, from: number, limit: number): Steps<number | null> {
    const { status, records } = yield* waitFor<ReadOutcome>((done) =>
      this.#logs.timeLookups.find(slot, "timestamp", timestamp, offset(from), offset(limit), done),
    );
    if (status !== "ok") return null;
    return records.byteLength === 0 ? limit : batchBaseOffset(viewOf(records), 0);
  }

  *#commitPass(led: Led, pass: Pass): Steps<JobError> {
    const { plan, parent, end, chunks, lastTombstone, mappedFrom, mappedTo } = pass;
    const ages = this.#agesOf(parent).filter((age) => age.end > plan.expiredBelow);
    const tombstones =
      lastTombstone < mappedFrom
        ? ages
        : addTombstones(ages, Math.min(lastTombstone + 1, mappedTo));
    yield* this.#endPass(led);
    const prefix = {
      ...parent,
      end,
      chunks,
      tombstones,
      cleanedAt: Math.floor(this.env.wall),
      isRemote: false,
      dirtyStart: mappedTo < end ? mappedTo : -1,
    };
    const error = yield* this.#commit(led, prefix, pass.acks);
    if (error !== null) return error;
    this.stats.passes += 1;
    this.#hasMoreWork = true;
    const { tail, topic } = led;
    // Unless the key map filled up, the rest was too young to clean.
    const youngSince = this.env.now - topic.configs.minCompactionLagMs;
    if (end === plan.limit && topic.configs.minCompactionLagMs > 0) tail.postpone(youngSince);
    const fields = { end, chunks: chunks.length, bytes: totalBytes(chunks) };
    logPartition(this.env, led.slot, "debug", "compacted", fields);
    return null;
  }

  /** Commits `draft` under a new version. It still has the version of the prefix that it replaces. */
  #commit(led: Led, draft: Prefix, acks: readonly ChunkAck[]): Steps<JobError> {
    const command = { kind: "commit-prefix", parent: draft.version, acks } as const;
    return this.#scheduler.commit(
      led,
      (name, version) => ({ ...command, ...name, prefix: { ...draft, version } }),
      () => this.env.image.prefixOf(led.slot).version,
    );
  }
}
