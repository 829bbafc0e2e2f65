// Visits the tiered partitions that this node leads, about once a second. A visit applies retention,
// has the cleaner offload the chunks that are past local retention, and uploads what is due.

import type { ChunkId } from "../../../contracts/host/chunk_tasks.ts";
import { storedFraction } from "../../../contracts/log/copyset.ts";
import { type Offset, offset, type Slot } from "../../../base/ids.ts";
import { compareIds } from "../../../contracts/log/prefix.ts";
import {
  chunkIndexAt,
  type RemoteLog,
  type RemoteLogChange,
} from "../../../contracts/log/remote_log.ts";
import type { RemoteSettings } from "../../../contracts/host/remote_tasks.ts";
import { run, Signal, type Steps, waitFor } from "../../../base/steps.ts";
import type { Topic } from "../../metadata/metadata.ts";
import type { Cleaner } from "../compaction/cleaner.ts";
import { type Environment, logPartition } from "../environment.ts";
import { Backlog } from "./backlog.ts";
import type { RemoteIo } from "./remote_io.ts";
import { expiredTo, localTime, recordTime } from "./retention.ts";
import { interrupted, Upload, type UploadHost } from "./upload.ts";

export type UploadedLogs = UploadHost["logs"] & {
  readonly cleaner: Cleaner;
  isOpen(slot: Slot): boolean;
  highWatermarkOf(slot: Slot): Offset;
  trim(slot: Slot, logStart: Offset): void;
};

export interface UploadStatus {
  /** Committed offsets that are not uploaded, their estimated size, and how long they have waited. */
  readonly backlogRecords: number;
  readonly backlogBytes: number;
  readonly backlogMs: number;
  /** Why the last attempt failed, or null. */
  readonly error: string | null;
}

/** An open, tiered partition. Replaced when leadership changes. */
interface Led {
  readonly slot: Slot;
  readonly topic: Topic;
  readonly backlog: Backlog;
  /** An estimate for the part of the backlog that is not counted. */
  bytesPerOffset: number;
  isBusy: boolean;
  error: string | null;
  /** Consecutive failures, and the monotonic time before which nothing is tried because of them. */
  failures: number;
  retryAt: number;
  /** The last object that was written. It stays in the bucket until the version passes it. */
  lastWritten: ChunkId | null;
}

export const urlNotSet = "storage.remote.url is not set on this node";

const visitsPerTick = 256;
const roundIntervalMsMax = 1_000;
/** A failing partition backs off for up to 2^this rounds. */
const backoffExponentMax = 4;
const jobsMax = 16;
/** An upload is built in memory. Together they take at most this many times the chunk size. */
const bufferedChunksMax = 2;

export class Uploader implements UploadHost {
  readonly env: Environment;
  readonly io: RemoteIo;
  readonly logs: UploadedLogs;
  readonly ticked = new Signal();
  readonly #led = new Map<Slot, Led>();
  /** In the order of their next visit. */
  readonly #queue = new Set<Led>();
  #nextRoundAt = 0;
  #jobCount = 0;
  #bufferedBytes = 0;

  constructor(env: Environment, io: RemoteIo, logs: UploadedLogs) {
    this.env = env;
    this.io = io;
    this.logs = logs;
  }

  nextId(slot: Slot): ChunkId {
    return this.logs.cleaner.nextId(slot);
  }

  /** The tiered partitions that this node leads. */
  slots(): Iterable<Slot> {
    return this.#led.keys();
  }

  /** Null unless this node leads the partition and it is tiered. */
  describe(slot: Slot): UploadStatus | null {
    const { image, now, settings } = this.env;
    const led = this.#led.get(slot);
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

  /** Whether compaction should wait, so that the result of the last pass can be uploaded. */
  needsPrefix(slot: Slot): boolean {
    const led = this.#led.get(slot);
    return led !== undefined && led.error === null && this.#isPrefixDue(led);
  }

  /** Call after a stored partition's metadata or leadership has changed. */
  update(slot: Slot): void {
    const { image } = this.env;
    const topic = image.slotTopic(slot);
    if (topic === undefined || !this.logs.isOpen(slot)) return void this.#led.delete(slot);
    if (this.#led.has(slot) || !image.isTiered(slot)) return;
    const backlog = new Backlog(this.logs.highWatermarkOf(slot));
    const retries = { error: null, failures: 0, retryAt: 0, lastWritten: null };
    this.#led.set(slot, { slot, topic, backlog, bytesPerOffset: 0, isBusy: false, ...retries });
  }

  onCommitted(slot: Slot, bytes: number): void {
    const led = this.#led.size > 0 ? this.#led.get(slot) : undefined;
    if (led === undefined) return;
    const missingBytes = (this.env.settings.remote?.chunkBytes ?? 0) - led.backlog.countedBytes;
    led.backlog.append(bytes, this.env.now);
    // By the next round, a busy partition would be several chunks behind.
    if (missingBytes > 0 && bytes >= missingBytes) this.#queue.add(led);
  }

  tick(settings: RemoteSettings): void {
    const { now } = this.env;
    this.ticked.notify();
    if (now >= this.#nextRoundAt) {
      this.#nextRoundAt = now + roundIntervalOf(settings);
      for (const led of this.#led.values()) this.#queue.add(led);
    }
    for (const led of this.#queue.values().take(visitsPerTick)) {
      if (
        this.#jobCount === jobsMax ||
        this.#bufferedBytes > (bufferedChunksMax - 1) * settings.chunkBytes
      )
        return;
      this.#queue.delete(led);
      if (!led.isBusy && now >= led.retryAt && !this.#isSuperseded(led)) this.#visit(led, settings);
    }
  }

  #isSuperseded(led: Led): boolean {
    return this.#led.get(led.slot) !== led || this.env.image.slotTopic(led.slot) === undefined;
  }

  #visit(led: Led, settings: RemoteSettings): void {
    const { image } = this.env;
    const { slot, topic, backlog, lastWritten } = led;
    const chunkBytes = Math.min(settings.chunkBytes, topic.segmentBytes);
    const from = image.remoteEndOf(slot);
    const limit = this.#dueTo(led, settings, chunkBytes);
    const offloadTo = this.#applyRetention(led);
    const log = image.remoteLogOf(slot);
    const lostFrom = this.#lostFrom(slot);
    const isUploadDue = this.#isPrefixDue(led) || (limit > from && !this.#hasNewPrefix(slot));
    if (!this.io.isBucketVerified && (lostFrom < from || offloadTo > 0 || isUploadDue)) {
      this.#startJob(led, settings, this.io.verifyBucket());
    } else if (lostFrom < from) {
      const compactedTo = lostFrom < log.compactedTo ? 0 : log.compactedTo;
      this.#startJob(
        led,
        settings,
        this.#commit(led, { ...log, compactedTo }, { from: lostFrom, to: from, chunks: [] }),
      );
      backlog.dueTo = Math.max(backlog.dueTo, from);
    } else if (offloadTo > 0) {
      this.#startJob(led, settings, this.#offload(slot, offloadTo));
    } else if (isUploadDue) {
      const upload = new Upload(this, slot, chunkBytes);
      const isPrefix = this.#isPrefixDue(led);
      const bytes =
        isPrefix || from < backlog.countedFrom
          ? chunkBytes
          : Math.min(chunkBytes, backlog.countedBytes);
      this.#bufferedBytes += bytes;
      const job = isPrefix ? this.#uploadPrefix(led, upload) : this.#uploadTail(led, upload, limit);
      this.#startJob(led, settings, job, () => {
        led.lastWritten = upload.lastWritten ?? lastWritten;
        run(
          this.io.run({ kind: "discard", upload: upload.id }),
          () => (this.#bufferedBytes -= bytes),
        );
      });
    } else if (lastWritten !== null && compareIds(lastWritten, log.version) > 0) {
      // A new version turns the objects of a failed upload into garbage.
      this.#startJob(led, settings, this.#commit(led, log, { from, to: from, chunks: [] }));
    } else if (image.isTiered(slot)) led.error = null;
    else this.#led.delete(slot);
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
    return index < 0 ? Infinity : (chunks[index - 1]?.end ?? localStart);
  }

  /** Returns the offset up to which the tail should be uploaded now. */
  #dueTo(led: Led, { uploadIntervalMs }: RemoteSettings, chunkBytes: number): number {
    const { image, effects, now } = this.env;
    const { slot, topic, backlog } = led;
    const [end, highWatermark] = [image.remoteEndOf(slot), this.logs.highWatermarkOf(slot)];
    backlog.update(end, highWatermark, now);
    if (!image.isUploading(slot) || end >= highWatermark) return 0;
    if (end < backlog.countedFrom) {
      const tailBytes = effects.bytesOf(slot) / storedFraction(image.placementOf(slot).table);
      led.bytesPerOffset = tailBytes / Math.max(1, highWatermark - image.tailStartOf(slot));
    }
    const { ms, bytes } = topic.localRetention;
    // A record is useless without its schema.
    const intervalMs =
      topic.name === "_schemas" ? 0 : Math.min(uploadIntervalMs, topic.configs.segmentMs);
    const isOld = now - backlog.since >= Math.min(intervalMs, ms < 0 ? Infinity : ms);
    const isLarge = backlog.countedBytes >= Math.min(chunkBytes, bytes < 0 ? Infinity : bytes);
    if (isOld || (isLarge && this.#hasNewPrefix(slot))) backlog.dueTo = highWatermark;
    return isLarge || end < backlog.dueTo ? this.logs.transactions.lastStableOf(slot) : 0;
  }

  /** The tail cannot be uploaded until the compacted prefix before it is. */
  #hasNewPrefix(slot: Slot): boolean {
    const { image } = this.env;
    const { isRemote, chunks, end } = image.prefixOf(slot);
    return !isRemote && chunks.length > 0 && end > image.remoteLogOf(slot).compactedTo;
  }

  /** With a backlog, the prefix waits until that is due, which may skip several passes. */
  #isPrefixDue({ slot, backlog }: Led): boolean {
    const { image, settings } = this.env;
    if (settings.remote === undefined || !image.isUploading(slot) || !this.#hasNewPrefix(slot))
      return false;
    return image.remoteEndOf(slot) < backlog.dueTo || backlog.since === Infinity;
  }

  /** Deletes expired chunks. Returns the offset up to which the local log has expired, or 0. */
  #applyRetention({ slot, topic, backlog }: Led): number {
    const { image, wall } = this.env;
    // The cleaner applies retention to a compacted partition, all of which stays local.
    if (topic.compacts) return 0;
    const { chunks } = image.remoteLogOf(slot);
    const retention = { ms: topic.retentionMs, bytes: topic.retentionBytes };
    const logStart = topic.deletes
      ? expiredTo(chunks, backlog.countedBytes, retention, wall, recordTime)
      : 0;
    this.logs.trim(slot, offset(logStart));
    if (!image.isUploading(slot) || !this.logs.cleaner.canOffload(slot)) return 0;
    const local = chunks.slice(chunkIndexAt(chunks, Math.max(logStart, image.localStartOf(slot))));
    const end = expiredTo(local, backlog.countedBytes, topic.localRetention, wall, localTime);
    return end >= image.prefixOf(slot).end ? end : 0;
  }

  #startJob(
    led: Led,
    settings: RemoteSettings,
    job: Steps<string | null>,
    onEnd?: () => void,
  ): void {
    led.isBusy = true;
    this.#jobCount += 1;
    const finish = (error: string | null): void => {
      led.isBusy = false;
      this.#jobCount -= 1;
      onEnd?.();
      if (error === interrupted) return;
      led.error = error;
      led.failures = error === null ? 0 : led.failures + 1;
      if (error === null) return void this.#queue.add(led);
      led.retryAt =
        this.env.now +
        roundIntervalOf(settings) * 2 ** Math.min(led.failures - 1, backoffExponentMax);
      this.io.stats.failedUploads += 1;
      if (led.failures === 1)
        logPartition(this.env, led.slot, "warn", "remote-upload-failed", { because: error });
    };
    run(job, finish, () => (this.#isSuperseded(led) ? interrupted : undefined));
  }

  /** The replicas keep the producer state at the new local start, so failover needs no bucket. */
  *#offload(slot: Slot, end: number): Steps<string | null> {
    const { status, bytes, message } = yield* this.io.read(slot, end - 1, { kind: "producers" });
    if (status !== "ok") return message ?? interrupted;
    this.logs.cleaner.offload(slot, { end, producers: new Uint8Array(bytes) });
    return null;
  }

  *#uploadTail(led: Led, upload: Upload, limit: number): Steps<string | null> {
    const { image, now: startedAt } = this.env;
    const { slot, backlog } = led;
    const [parent, from] = [image.remoteLogOf(slot), image.remoteEndOf(slot)];
    const { countedBytes } = backlog;
    let bytes = 0;
    const count = (end: number, size: number): void => {
      if (end > backlog.countedFrom) bytes += size;
    };
    const error =
      (yield* upload.copyTail(from, limit, count)) ??
      (yield* this.#commit(led, parent, { from, to: from, chunks: upload.chunks }));
    if (error !== null) return error;
    backlog.onUploaded(upload.chunks[0]?.end ?? from, bytes);
    // Assumes that the records arrived evenly.
    backlog.since += (startedAt - backlog.since) * (countedBytes === 0 ? 1 : bytes / countedBytes);
    return null;
  }

  *#uploadPrefix(led: Led, upload: Upload): Steps<string | null> {
    const { image } = this.env;
    const [parent, { end }] = [image.remoteLogOf(led.slot), image.prefixOf(led.slot)];
    return (
      (yield* upload.copyPrefix()) ??
      (yield* this.#commit(
        led,
        { ...parent, compactedTo: end },
        { from: 0, to: end, chunks: upload.chunks },
      ))
    );
  }

  *#commit(
    { slot, topic }: Led,
    parent: RemoteLog,
    splice: Pick<RemoteLogChange, "from" | "to" | "chunks">,
  ): Steps<string | null> {
    const { image } = this.env;
    const change = { ...parent, ...splice, version: this.nextId(slot) };
    const name = { topic: topic.id, partition: image.slotPartition(slot) };
    yield* waitFor((done) =>
      this.env.propose({ kind: "commit-upload", ...name, parent: parent.version, change }, done),
    );
    const isCommitted = compareIds(image.remoteLogOf(slot).version, change.version) === 0;
    return isCommitted ? null : "the controller is unavailable, or the partition changed";
  }
}

function roundIntervalOf({ uploadIntervalMs }: RemoteSettings): number {
  return Math.min(roundIntervalMsMax, uploadIntervalMs / 2);
}
