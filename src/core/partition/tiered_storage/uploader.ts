// Visits the tiered partitions that this node leads, about once a second. A visit applies retention,
// has the cleaner offload the chunks that are past local retention, uploads what is due, and folds old
// chunks into a manifest.

import { exponentialBackoffMs } from "../../../base/backoff.ts";
import type { RetentionLimits } from "../../../contracts/host/commands.ts";
import { storedFraction } from "../../../contracts/log/copyset.ts";
import { type Offset, offset, type Slot } from "../../../base/ids.ts";
import { compareIds, totalBytes } from "../../../contracts/log/prefix.ts";
import {
  type RemoteChunk,
  type RemoteLog,
  type RemoteLogChange,
} from "../../../contracts/log/remote_log.ts";
import type { RemoteSettings } from "../../../contracts/host/remote_tasks.ts";
import { nodeOwner } from "../../../limits/memory_plan.ts";
import { elementAt } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import { run, Signal, type Steps } from "../../../base/steps.ts";
import type { Cleaner } from "../compaction/cleaner.ts";
import { type Environment, logPartition } from "../environment.ts";
import type { PartitionFeature } from "../features.ts";
import { JobMemory } from "../job_memory.ts";
import { interrupted, type JobError, type LedPartition, Scheduler } from "../scheduler.ts";
import { Backlog } from "./backlog.ts";
import { DelayGate, type GatedLogs } from "./delay_gate.ts";
import { ManifestCursor } from "./manifest_cursor.ts";
import type { RemoteIo } from "./remote_io.ts";
import { expiredTo, localTime, recordTime } from "./retention.ts";
import { foldTaskOf, Upload, type UploadHost } from "./upload.ts";

type UploadedLogs = UploadHost["logs"] &
  Pick<GatedLogs, "partitionEnds"> & {
    readonly cleaner: Cleaner;
    isOpen(slot: Slot): boolean;
    highWatermarkOf(slot: Slot): Offset;
    expire(slot: Slot, logStart: Offset, limits: RetentionLimits): void;
  };

export interface UploadStatus {
  /** Committed offsets that are not uploaded, their estimated size, and how long they have waited. */
  readonly backlogRecords: number;
  readonly backlogBytes: number;
  readonly backlogMs: number;
  /** Why the last attempt failed, or null. */
  readonly error: string | null;
}

/** The state of a tiered partition. */
interface Tiered {
  readonly backlog: Backlog;
  readonly gate: DelayGate;
  /** An estimate for the part of the backlog that is not counted. */
  bytesPerOffset: number;
  running: Upload | null;
  /** The size of the producer snapshot in the last upload, which every chunk repeats. */
  snapshotBytes: number;
  /** When the last upload started, if it did not fill a chunk. Monotonic ms. */
  smallUploadAt: number;
  /** At the log start offset and at the local one. */
  readonly cursors: Readonly<Record<"log" | "local", ManifestCursor>>;
  /** An unreadable manifest must not hold up uploads, so it has its own backoff. Monotonic ms. */
  manifestRetryAt: number;
}
type Led = LedPartition & Tiered;

export const urlNotSet = "storage.remote.url is not set on this node";

const roundIntervalMsMax = 1_000;
/** A failing partition backs off for up to this many rounds. */
const backoffRoundsMax = 16;
/** In rounds. It exceeds the longest backoff of the partition. */
const manifestBackoffRounds = 2 * backoffRoundsMax;
/** After a small upload, a partition waits one round, and one more for this much of its snapshot. */
const snapshotBytesPerRound = 256 * 1024;
/** segment.bytes cannot make a chunk smaller than this multiple of its producer snapshot. */
const chunkToSnapshotRatio = 4;
/** Nor can it split a prefix into more chunks than this, because every pass uploads all of them. */
const prefixChunksMax = 256;
/** An upload waits for memory only if its reads and producers take this many times its chunk. */
const ordinaryChunkCount = 2;
/** A lower local retention can expire thousands at once, and the partition's uploads wait meanwhile. */
const chunksPerOffload = 64;

export class Uploader implements PartitionFeature, UploadHost {
  readonly env: Environment;
  readonly io: RemoteIo;
  readonly logs: UploadedLogs;
  readonly ticked = new Signal();
  readonly #scheduler: Scheduler<Tiered>;
  /** The uploads that hold memory. */
  #uploadCount = 0;
  #nextRoundAt = 0;

  constructor(env: Environment, io: RemoteIo, logs: UploadedLogs) {
    this.env = env;
    this.io = io;
    this.logs = logs;
    this.#scheduler = new Scheduler(env, logs);
  }

  /** The tiered partitions that this node leads. */
  slots(): Iterable<Slot> {
    return this.#scheduler.led.keys();
  }

  /** Null unless this node leads the partition and it is tiered. */
  describe(slot: Slot): UploadStatus | null {
    const { image, now, settings } = this.env;
    const led = this.#scheduler.led.get(slot);
    if (led === undefined || !image.isTiered(slot)) return null;
    const { countedBytes, countedFrom, since } = led.backlog;
    const end = image.remoteEndOf(slot);
    return {
      backlogRecords: this.logs.highWatermarkOf(slot) - end,
      backlogBytes: countedBytes + Math.round(Math.max(0, countedFrom - end) * led.bytesPerOffset),
      backlogMs: Math.max(0, now - since),
      error: settings.remote === undefined ? urlNotSet : led.error,
    };
  }

  /** The remote log without what its first manifest has below the log start offset, if that is known. */
  retainedChunks(slot: Slot): readonly RemoteChunk[] {
    const { image } = this.env;
    const log = image.remoteLogOf(slot);
    const cursor = this.#scheduler.led.get(slot)?.cursors.log;
    return cursor?.chunksFrom(log, image.logStartOf(slot)) ?? log.chunks;
  }

  /** Whether compaction should wait, so that the result of the last pass can be uploaded. */
  needsPrefix(slot: Slot): boolean {
    const led = this.#scheduler.led.get(slot);
    return led !== undefined && led.error === null && this.#isPrefixDue(led);
  }

  /** Has the partition's committed records uploaded now, however few they are. */
  makeDue(slot: Slot): void {
    const led = this.#scheduler.led.get(slot);
    if (led !== undefined) led.backlog.dueTo = this.logs.highWatermarkOf(slot);
  }

  onChange(slot: Slot): void {
    const { image } = this.env;
    const topic = image.slotTopic(slot);
    if (topic === undefined || !this.logs.isOpen(slot)) return this.#scheduler.remove(slot);
    if (this.#scheduler.led.has(slot) || !image.isTiered(slot)) return;
    const backlog = new Backlog(this.logs.highWatermarkOf(slot));
    const cursors = { log: new ManifestCursor(), local: new ManifestCursor() };
    const gate = new DelayGate(this.env, this.logs);
    const state = { backlog, gate, bytesPerOffset: 0, running: null, cursors, manifestRetryAt: 0 };
    this.#scheduler.add(slot, topic, { ...state, snapshotBytes: 0, smallUploadAt: -Infinity });
  }

  onCommitted(slot: Slot, bytes: number): void {
    const led = this.#scheduler.led.size > 0 ? this.#scheduler.led.get(slot) : undefined;
    if (led === undefined) return;
    const missingBytes = (this.env.settings.remote?.chunkBytes ?? 0) - led.backlog.countedBytes;
    led.backlog.append(bytes, this.env.now);
    // By the next round, a busy partition would be several chunks behind.
    if (missingBytes > 0 && bytes >= missingBytes) this.#scheduler.queue.add(led);
  }

  tick(): void {
    const { image, now } = this.env;
    const settings = this.env.settings.remote;
    if (settings === undefined || image.isLoadingSnapshot || image.isRestoring) return;
    this.ticked.notify();
    const scheduler = this.#scheduler;
    if (now >= this.#nextRoundAt) {
      this.#nextRoundAt = now + roundIntervalOf(settings);
      for (const led of scheduler.led.values()) scheduler.queue.add(led);
    }
    scheduler.tick();
    if (scheduler.queue.size === 0) return;
    const jobsMax = image.configs.brokerNumber("remote.log.manager.copier.thread.pool.size");
    // An upload is built in memory. One can always run, because the disks fill up in the meantime.
    const { background } = this.env.budgets;
    const hasMemory = () =>
      this.#uploadCount === 0 || background.canCharge(nodeOwner, settings.chunkBytes);
    while (scheduler.jobCount < jobsMax && hasMemory()) {
      const led = scheduler.next();
      if (led === undefined) return;
      if (now >= led.retryAt) this.#visit(led, settings);
    }
  }

  #visit(led: Led, settings: RemoteSettings): void {
    const { image } = this.env;
    const { slot, lastWritten } = led;
    const job = this.#dueJob(led, settings);
    if (job !== null)
      return this.#start(led, settings, this.io.isBucketVerified ? job : this.io.verifyBucket());
    const log = image.remoteLogOf(slot);
    const end = image.remoteEndOf(slot);
    // A new version turns the objects of a failed upload into garbage.
    if (lastWritten !== null && compareIds(lastWritten, log.version) > 0)
      return this.#start(led, settings, this.#commit(led, log, { from: end, to: end, chunks: [] }));
    if (image.isTiered(slot)) led.error = null;
    else this.#scheduler.remove(slot);
  }

  /** Applies retention. Returns the most urgent job that relies on the bucket, not started yet. */
  #dueJob(led: Led, settings: RemoteSettings): Steps<JobError> | null {
    const { slot, topic } = led;
    const wantedBytes = Math.max(topic.segmentBytes, chunkToSnapshotRatio * led.snapshotBytes);
    const chunkBytes = Math.min(settings.chunkBytes, wantedBytes);
    const end = this.env.image.remoteEndOf(slot);
    const uploadTo = this.#dueTo(led, settings, chunkBytes);
    const offloadTo = this.#applyRetention(led);
    const lostFrom = this.#lostFrom(slot);
    if (lostFrom < end) return this.#forgetLost(led, lostFrom);
    if (offloadTo > 0) return this.#offload(slot, offloadTo);
    const manifestJob = this.#dueManifestJob(led, settings);
    if (manifestJob !== null) return this.#withManifestBackoff(led, settings, manifestJob);
    if (this.env.now < led.smallUploadAt + smallUploadIntervalOf(led, settings)) return null;
    if (this.#isPrefixDue(led)) {
      const prefixEnd = this.env.image.prefixOf(slot).end;
      const isAllowed = prefixEnd <= led.gate.limitOf(slot, topic, prefixEnd);
      return isAllowed ? this.#uploadPrefix(led, settings, chunkBytes) : null;
    }
    if (uploadTo <= end || this.#isTailBlocked(slot)) return null;
    const limit = Math.min(uploadTo, led.gate.limitOf(slot, topic, end + 1));
    return limit > end ? this.#uploadTail(led, chunkBytes, limit) : null;
  }

  #dueManifestJob(led: Led, { manifests }: RemoteSettings): Steps<JobError> | null {
    const { image, now } = this.env;
    if (now < led.manifestRetryAt || !image.isTiered(led.slot)) return null;
    const { chunks } = image.remoteLogOf(led.slot);
    if (chunks.length > manifests.entriesMax) return this.#fold(led, manifests.fanout);
    for (const cursor of Object.values(led.cursors))
      if (cursor.neededAt !== null) return cursor.open(this.io, led.slot, cursor.neededAt);
    return null;
  }

  *#withManifestBackoff(led: Led, settings: RemoteSettings, job: Steps<JobError>): Steps<JobError> {
    const error = yield* job;
    if (error !== null)
      led.manifestRetryAt = this.env.now + manifestBackoffRounds * roundIntervalOf(settings);
    return error;
  }

  /** The last chunk stays in the metadata, because the next upload starts from its producer state. */
  *#fold(led: Led, fanout: number): Steps<JobError> {
    const { image } = this.env;
    const { slot } = led;
    const parent = image.remoteLogOf(slot);
    const chunks = parent.chunks.slice(0, Math.min(parent.chunks.length - 1, fanout + 1));
    const task = foldTaskOf(this, slot, image.remoteRangeOf(slot, 0, chunks), fanout);
    led.lastWritten = elementAt(task.ids, task.ids.length - 1);
    const result = yield* this.io.run({ ...task, keepsUnreadable: true });
    if (result.kind === "error")
      return yield* this.io.onManifestError(slot, elementAt(chunks, 0), result);
    const { manifest } = result;
    return yield* this.#commit(led, parent, { from: 0, to: manifest.end, chunks: [manifest] });
  }

  /** The start of the first unreadable chunk that can be uploaded again, or Infinity. */
  #lostFrom(slot: Slot): number {
    const { image } = this.env;
    if (this.io.lastUnreadable === null) return Infinity;
    const { chunks } = image.remoteLogOf(slot);
    const localStart = image.localStartOf(slot);
    const index = chunks.findIndex(
      (chunk) => chunk.end > localStart && this.io.unreadable.has(chunk),
    );
    return index < 0 ? Infinity : Math.max(chunks[index - 1]?.end ?? 0, localStart);
  }

  /** Returns the offset up to which the tail should be uploaded now. */
  #dueTo(led: Led, { uploadIntervalMs }: RemoteSettings, chunkBytes: number): number {
    const { image, effects, now } = this.env;
    const { slot, topic, backlog } = led;
    const end = image.remoteEndOf(slot);
    const highWatermark = this.logs.highWatermarkOf(slot);
    backlog.update(end, highWatermark, now);
    if (!image.isUploading(slot) || end >= highWatermark) return 0;
    if (end < backlog.countedFrom) {
      const tailBytes = effects.disk.bytesOf(slot) / storedFraction(image.placementOf(slot).table);
      // A coordinator-only leader stores nothing, so it goes by the records that it has counted.
      led.bytesPerOffset =
        tailBytes > 0
          ? tailBytes / Math.max(1, highWatermark - image.tailStartOf(slot))
          : backlog.countedBytes / Math.max(1, highWatermark - backlog.countedFrom);
    }
    const { ms, bytes } = topic.localRetention;
    const intervalMs =
      topic.backup === "immediate" ? 0 : Math.min(uploadIntervalMs, topic.configs.segmentMs);
    const isOld = now - backlog.since >= Math.min(intervalMs, ms < 0 ? Infinity : ms);
    const isLarge = backlog.countedBytes >= Math.min(chunkBytes, bytes < 0 ? Infinity : bytes);
    if (isOld || (isLarge && this.#isTailBlocked(slot))) backlog.dueTo = highWatermark;
    return isLarge || end < backlog.dueTo ? this.logs.transactions.lastStableOf(slot) : 0;
  }

  /** The tail cannot be uploaded until the compacted prefix before it is. */
  #isTailBlocked(slot: Slot): boolean {
    const { image } = this.env;
    const { isRemote, chunks, end, dirtyStart } = image.prefixOf(slot);
    if (isRemote || chunks.length === 0) return false;
    // Erasure markers never expire, so the old objects stay valid whatever follows them.
    if (image.slotTopic(slot)?.configs.isErasable === true) return end > image.remoteEndOf(slot);
    // The result of an incomplete pass is uploaded only if the bucket lacks its offsets.
    return end > (dirtyStart < 0 ? image.remoteLogOf(slot).compactedTo : image.remoteEndOf(slot));
  }

  /** Whether the bucket may have records that a complete pass has erased. */
  #hasErasedRecords(slot: Slot): boolean {
    const { image } = this.env;
    const { isRemote, chunks, dirtyStart, erasure } = image.prefixOf(slot);
    if (erasure === null || isRemote || chunks.length === 0 || dirtyStart >= 0) return false;
    return erasure.markedTo > Math.max(image.remoteLogOf(slot).compactedTo, image.logStartOf(slot));
  }

  /** With a backlog, the prefix waits until that is due, which may skip several passes. An erasure does not. */
  #isPrefixDue({ slot, backlog }: Led): boolean {
    const { image, settings } = this.env;
    if (settings.remote === undefined || !image.isUploading(slot)) return false;
    if (this.logs.cleaner.isCleaning(slot)) return false;
    if (this.#hasErasedRecords(slot)) return true;
    if (!this.#isTailBlocked(slot)) return false;
    return image.remoteEndOf(slot) < backlog.dueTo || backlog.since === Infinity;
  }

  /** Deletes expired chunks. Returns the offset up to which the local log has expired, or 0. */
  #applyRetention(led: Led): number {
    const { image } = this.env;
    const { slot, topic, cursors } = led;
    for (const cursor of Object.values(cursors)) cursor.neededAt = null;
    // The cleaner applies retention to a compacted or erasable partition, all of which stays local.
    if (topic.isCleaned) return 0;
    let logStart = 0;
    for (const limits of topic.deletes ? topic.retentionParts : []) {
      const to = this.#expiredTo(led, cursors.log, image.logStartOf(slot), limits, recordTime);
      this.logs.expire(slot, offset(to), limits);
      // What a queue holds must still leave the local disks.
      if (!topic.isHeldAgainst(limits)) logStart = Math.max(logStart, to);
    }
    if (!image.isUploading(slot) || !this.logs.cleaner.canOffload(slot)) return 0;
    const localStart = Math.max(logStart, image.localStartOf(slot));
    const end = this.#expiredTo(led, cursors.local, localStart, topic.localRetention, localTime);
    return end >= image.prefixOf(slot).end ? end : 0;
  }

  #expiredTo(
    { slot, backlog }: Led,
    cursor: ManifestCursor,
    from: number,
    retention: RetentionLimits,
    timeOf: (chunk: RemoteChunk) => number,
  ): number {
    const { image } = this.env;
    if (from === 0 && retention.ms < 0 && retention.bytes < 0) return 0;
    const chunks = cursor.chunksFrom(image.remoteLogOf(slot), from);
    const end = expiredTo(chunks, backlog.countedBytes, retention, this.logs.clock.time, timeOf);
    if (end === 0) cursor.shrink();
    return end;
  }

  #start(led: Led, settings: RemoteSettings, steps: Steps<JobError>): void {
    this.#scheduler.start(led, {
      steps,
      backoffMs: (failures) => {
        const roundMs = roundIntervalOf(settings);
        return exponentialBackoffMs(roundMs, failures - 1, backoffRoundsMax * roundMs);
      },
      onFailure: (because) => {
        this.io.stats.failedUploads += 1;
        if (led.failures === 1)
          logPartition(this.env, led.slot, "warn", "remote-upload-failed", { because });
      },
      onEnd: (error) => {
        this.#endUpload(led);
        if (error === null) this.#scheduler.queue.add(led);
      },
    });
  }

  #beginUpload(led: Led, chunkBytes: number, bytes: number): Upload {
    assert(led.running === null, "a partition has one upload at a time");
    assert(this.io.isBucketVerified, "an upload goes only to the cluster's own bucket");
    const memory = new JobMemory(this.env.budgets.background, {
      fixedBytes: bytes,
      ordinaryBytes: ordinaryChunkCount * chunkBytes,
    });
    this.#uploadCount += 1;
    led.running = new Upload(this, led.slot, chunkBytes, memory);
    return led.running;
  }

  #onUploaded(led: Led, { totals }: Upload, chunkBytes: number, startedAt: number): void {
    led.snapshotBytes = totals.snapshotBytes;
    if (totals.batchBytes < chunkBytes) led.smallUploadAt = startedAt;
  }

  #endUpload(led: Led): void {
    if (led.running === null) return;
    const upload = led.running;
    led.running = null;
    led.lastWritten = upload.lastWritten ?? led.lastWritten;
    run(this.io.run({ kind: "discard", upload: upload.id }), () => {
      upload.memory.release();
      assert(this.#uploadCount > 0, "an upload that ends was counted");
      this.#uploadCount -= 1;
    });
  }

  /** Removes the chunks from `from` on from the metadata, so that they are uploaded again. */
  *#forgetLost(led: Led, from: number): Steps<JobError> {
    const { image } = this.env;
    assert(from >= image.localStartOf(led.slot), "only chunks with local copies are forgotten");
    const log = image.remoteLogOf(led.slot);
    const to = image.remoteEndOf(led.slot);
    const compactedTo = from < log.compactedTo ? 0 : log.compactedTo;
    led.backlog.dueTo = Math.max(led.backlog.dueTo, to);
    return yield* this.#commit(led, { ...log, compactedTo }, { from, to, chunks: [] });
  }

  /**
   * Reads the end of every object that is about to be the only copy, so that a lost one is uploaded
   * again. The replicas keep the producer state of the last one, so failover needs no bucket.
   */
  *#offload(slot: Slot, limit: number): Steps<JobError> {
    const { image } = this.env;
    assert(this.io.isBucketVerified, "replicas are freed only for the cluster's own bucket");
    for (let end = image.localStartOf(slot), count = 1; ; count += 1) {
      const chunks = yield* this.io.open(slot, end);
      if (typeof chunks === "string") return chunks;
      end = chunks[0]?.end ?? Infinity;
      if (end > limit) return interrupted;
      const { status, bytes, message } = yield* this.io.read(slot, end - 1, { kind: "producers" });
      if (status !== "ok") return message ?? interrupted;
      if (end < limit && (count < chunksPerOffload || end < image.prefixOf(slot).end)) continue;
      this.logs.cleaner.offload(slot, { end, producers: bytes });
      return null;
    }
  }

  *#uploadTail(led: Led, chunkBytes: number, limit: number): Steps<JobError> {
    const { image, now: startedAt } = this.env;
    const { slot, backlog } = led;
    const parent = image.remoteLogOf(slot);
    const from = image.remoteEndOf(slot);
    assert(limit <= this.logs.highWatermarkOf(slot), "only committed records are uploaded");
    const { countedBytes } = backlog;
    const reserved = from < backlog.countedFrom ? chunkBytes : Math.min(chunkBytes, countedBytes);
    const upload = this.#beginUpload(led, chunkBytes, reserved);
    let bytes = 0;
    const count = (end: number, size: number): void => {
      if (end > backlog.countedFrom) bytes += size;
    };
    const error =
      (yield* upload.copyTail(from, limit, count)) ??
      (yield* this.#commit(led, parent, { from, to: from, chunks: upload.chunks }));
    if (error !== null) return error;
    assert(upload.chunks.length === 1, "an upload of the tail has one chunk");
    this.#onUploaded(led, upload, chunkBytes, startedAt);
    backlog.onUploaded(elementAt(upload.chunks, 0).end, bytes);
    // Assumes that the records arrived evenly.
    backlog.since += (startedAt - backlog.since) * (countedBytes === 0 ? 1 : bytes / countedBytes);
    return null;
  }

  *#uploadPrefix(led: Led, settings: RemoteSettings, chunkBytesMin: number): Steps<JobError> {
    const { image, now: startedAt } = this.env;
    const { chunks, end, dirtyStart } = image.prefixOf(led.slot);
    const wantedBytes = Math.max(chunkBytesMin, Math.ceil(totalBytes(chunks) / prefixChunksMax));
    const chunkBytes = Math.min(settings.chunkBytes, wantedBytes);
    const { fanout } = settings.manifests;
    const log = image.remoteLogOf(led.slot);
    const from = this.#prefixUploadStart(led, fanout * chunkBytes);
    const parent = from > 0 ? log : { ...log, compactedTo: dirtyStart < 0 ? end : 0 };
    const upload = this.#beginUpload(led, chunkBytes, chunkBytes);
    const rest = (yield* upload.copyPrefix(from, fanout)) ?? (yield* this.#uploadRest(led, end));
    if (typeof rest === "string") return rest;
    const to = rest[0]?.end ?? end;
    const error = yield* this.#commit(led, parent, {
      from,
      to,
      chunks: [...upload.chunks, ...rest],
    });
    if (error === null) this.#onUploaded(led, upload, chunkBytes, startedAt);
    return error;
  }

  /** An erasable partition without a new erasure uploads only what the bucket lacks, if that needs no manifest. */
  #prefixUploadStart({ slot, topic }: Led, bytesMax: number): number {
    const { image } = this.env;
    const { isErasable, wasCompacted } = topic.configs;
    // The old objects may have a value whose tombstone the prefix has lost.
    if (!isErasable || wasCompacted || this.#hasErasedRecords(slot)) return 0;
    const from = image.remoteEndOf(slot);
    const missing = image.prefixOf(slot).chunks.filter(({ end }) => end > from);
    return from > image.logStartOf(slot) && totalBytes(missing) <= bytesMax ? from : 0;
  }

  /**
   * An object in which the prefix ends would stay listed for its later offsets, and keep the erased records
   * before them. Uploads those offsets again, and returns the new chunk, none, or an error message.
   */
  *#uploadRest(led: Led, end: number): Steps<readonly RemoteChunk[] | string> {
    const { image } = this.env;
    const { slot, topic } = led;
    const owner = topic.delayTarget === null ? topic : image.topicByName(topic.delayTarget);
    if (owner?.configs.isErasable !== true || image.remoteEndOf(slot) <= end) return [];
    const chunks = yield* this.io.open(slot, end - 1);
    if (typeof chunks === "string") return chunks;
    const [old] = chunks;
    if (old === undefined || old.end <= end) return [];
    this.#endUpload(led);
    const upload = this.#beginUpload(led, 2 * old.bytes, old.bytes);
    const error = yield* upload.copyTail(end, old.end, () => {});
    return error ?? (upload.chunks[0]?.end === old.end ? upload.chunks : interrupted);
  }

  #commit(
    led: Led,
    parent: RemoteLog,
    splice: Pick<RemoteLogChange, "from" | "to" | "chunks">,
  ): Steps<JobError> {
    assert(splice.from <= splice.to, "a commit replaces a range of offsets");
    const command = { kind: "commit-upload", parent: parent.version } as const;
    return this.#scheduler.commit(
      led,
      (name, version) => ({ ...command, ...name, change: { ...parent, ...splice, version } }),
      () => this.env.image.remoteLogOf(led.slot).version,
    );
  }
}

/** Bounds the number of objects, and of producer snapshots, that topic configs can cause. */
function smallUploadIntervalOf({ snapshotBytes }: Led, settings: RemoteSettings): number {
  const rounds = 1 + Math.floor(snapshotBytes / snapshotBytesPerRound);
  return Math.min(settings.uploadIntervalMs, rounds * roundIntervalOf(settings));
}

function roundIntervalOf({ uploadIntervalMs }: RemoteSettings): number {
  return Math.min(roundIntervalMsMax, uploadIntervalMs / 2);
}
