// One compaction pass of one partition, on its leader (ADR 34):
//
// 1. Map each key of the cleanable tail to its last offset. A full map ends the range early,
//    even inside a batch. That batch joins the prefix, and the next pass maps the rest of it.
// 2. Extend the prefix with the records of that range that survive.
// 3. Rewrite the older chunks that lose a record, join the small ones, and keep the others.
//
// A pass commits in steps of a few chunks, so it needs little free space. Until the last step,
// `dirtyStart` tells the next leader which keys to map again, and `cleanedTo` where to continue.
//
// If the prefix is remote, the part that is only in the bucket takes the place of the tail (ADR 34).
//
// A batch that this node cannot decode stays whole, and no tombstone from there on ages. The prefix
// records it in `unreadableAt`, because another leader may have the memory to decode it:
//
// 1. This pass keeps a value in the batch, although it has mapped a later tombstone for that key. Or it
//    keeps an earlier value, whose tombstone is in the batch.
// 2. The next leader decodes the batch. If it let that tombstone expire, the value would be back.
// 3. So it moves `dirtyStart` back to the batch, and those tombstones age once they are mapped again.
//
// The pass of an erasable topic maps only its erasure markers, which never expire (ADR 415). Without one,
// it moves the tail into chunks and leaves the older chunks alone.
//
// Invariants: every step leaves a log that replays to the same table; a record is dropped only in
// favor of one that is synced on a write quorum; a tombstone starts to age only after the last step,
// when its key has no older record.

import { elementAt, viewOf } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import { offset, type Slot } from "../../../base/ids.ts";
import { retryIntervalMs } from "../../../limits/limits.ts";
import { run, type Signal, type Steps, waitFor } from "../../../base/steps.ts";
import type { AbortedRange, ChunkId, ChunkResultOf } from "../../../contracts/host/chunk_tasks.ts";
import type { ChunkAck } from "../../../contracts/host/commands.ts";
import type { ReadOutcome } from "../../../contracts/host/node_contract.ts";
import { Codec } from "../../../contracts/log/batch_summary.ts";
import {
  type Chunk,
  compareIds,
  localPartOf,
  type Prefix,
  type TombstoneAge,
  totalBytes,
  withLocalPart,
} from "../../../contracts/log/prefix.ts";
import { release11Level } from "../../../contracts/operations/features.ts";
import { batchBaseOffset, batchesOf } from "../../../wire/batch.ts";
import { hasTooManyChunks, hasTooManyRanges, type Topic } from "../../metadata/metadata.ts";
import type { Throttle } from "../../replication/replication.ts";
import { checkTailRead } from "../deletion_checks.ts";
import type { DiskCredit } from "../disk_credit.ts";
import { type Environment, isSynced, logPartition } from "../environment.ts";
import type { PeerChannel } from "../peers/peer_channel.ts";
import { replayRuns } from "../producers/header_replay.ts";
import type { ProducerStates } from "../producers/producer_state.ts";
import { ProducerTable } from "../producers/producers.ts";
import type { ClusterClock } from "../cluster_clock.ts";
import type { Reads } from "../reads/reads.ts";
import type { JobError } from "../scheduler.ts";
import type { JobMemory } from "../job_memory.ts";
import { absorbedCount, joinedCount } from "./chunk_joins.ts";
import { ChunkOffers } from "./chunk_offers.ts";
import type { ChunkReplicas } from "./chunk_replicas.ts";
import { addTombstones, agesBelow } from "./tombstones.ts";

/** What all passes of a node share. */
export interface PassHost {
  readonly env: Environment;
  readonly peers: PeerChannel;
  readonly reads: Reads;
  readonly clock: ClusterClock;
  readonly chunks: ChunkReplicas;
  readonly producers: Pick<
    ProducerStates,
    "isLoaded" | "tableOf" | "pruneReplayed" | "expiredBefore"
  >;
  readonly disk: Readonly<DiskCredit>;
  readonly throttle: Throttle;
  readonly ticked: Signal;
  readonly limits: { readonly chunkBytes: number; readonly replicaTimeoutMs: number };
  readonly stats: { readBytes: number; writtenBytes: number; unreadableBatches: number };
  /** The prefix's tombstones with their ages as of now. */
  agesOf(prefix: Prefix): readonly TombstoneAge[];
  highWatermarkOf(slot: Slot): number;
}

export interface PassPlan {
  readonly slot: Slot;
  readonly topic: Topic;
  /** The configs that `limit` and `expired` follow from. Null for an offload. */
  readonly configs: Topic["configs"] | null;
  /** The end of the tail to compact: a batch boundary at or below the last stable offset. */
  readonly limit: number;
  readonly dirtyBytes: number;
  /** The tombstones to remove, in offset order. */
  readonly expired: readonly TombstoneAge[];
  readonly aborted: readonly AbortedRange[];
  /** The first chunk has batches below the log start offset, which must leave the disk. */
  readonly erasesFirst: boolean;
  /** The tail is past max.compaction.lag.ms. */
  readonly isOverdue?: boolean;
}

/** Replaces the log below `end`, which is in the bucket, with the producer snapshot at that offset. */
export interface Offload {
  readonly end: number;
  readonly producers: Uint8Array;
}

/** Commits `draft`, which still has the version of the prefix that it replaces. */
type Commit = (draft: Prefix, acks: readonly ChunkAck[]) => Steps<JobError>;

/** The chunks of a large partition grow instead, so that their list stays short. */
const chunksMax = 256;
/** A pass without erasure markers reads old chunks only to join this many small ones. */
const absorbedChunksMin = 16;
const chunksPerStep = 4;
/** A step also ends after it has read this many times its size, which an interruption would repeat. */
const readsPerStep = 4;
/** A step takes at most this share of the disk, unless one chunk is larger. */
const diskFraction = 0.01;
/** One pass downloads this many steps, or as much as the earlier ones have kept if that is more. */
const stepsPerDownloadMin = 4;
/** The log returns the space of earlier steps after a checkpoint, and often after a merge. */
const spaceTimeoutFactor = 6;

export class Pass {
  readonly plan: PassPlan;
  /** The chunks that are written and not committed yet. */
  readonly offers: ChunkOffers<Chunk>;
  /** The last chunk that may exist on disk. */
  lastWritten: ChunkId | null = null;
  readonly #host: PassHost;
  readonly #id: number;
  readonly #commit: Commit;
  readonly #memory: JobMemory;
  /** The local parts of the committed prefix, and of the one that the next step commits. */
  #parent: Prefix;
  #draft: Prefix;
  /** The pass extends the local part from the bucket, and leaves the tail alone. */
  readonly #isDownload: boolean;
  #isCommitting = false;
  /** Keys are mapped in [mappedFrom, mappedTo). */
  readonly #mappedFrom: number;
  #mappedTo: number;
  /** `#mappedTo`, or the end of the batch that it is inside of. */
  #mappedBatchesTo: number;
  #isMapFull = false;
  /** Offsets from here on are in the tail, as of the draft. */
  #tailStart: number;
  /** The size of the tail's mapped batches that the draft does not cover yet. */
  #mappedBytes = 0;
  /** The range of the mapped tombstones and markers; empty if there are none. */
  readonly #tombstones = { start: Infinity, end: 0 };
  #firstUnreadable = Infinity;
  /** The producer state at the end of the draft, or of the remote prefix. */
  #producers = new ProducerTable();
  /** The size of the producer snapshot in the last chunk. */
  #snapshotBytes = 0;
  readonly #expectedBytes: number;
  #readBytes = 0;
  #committedReadBytes = 0;

  constructor(host: PassHost, plan: PassPlan, memory: JobMemory, commit: Commit) {
    const { image } = host.env;
    this.#host = host;
    this.#id = host.chunks.nextId(plan.slot).sequence;
    this.#commit = commit;
    this.#memory = memory;
    this.plan = plan;
    this.offers = new ChunkOffers(host, plan.slot);
    this.#parent = localPartOf(image.prefixOf(plan.slot));
    this.#draft = this.#parent;
    this.#isDownload = image.localStartOf(plan.slot) > image.logStartOf(plan.slot);
    this.#tailStart = this.#isDownload ? this.#parent.end : image.tailStartOf(plan.slot);
    this.#mappedFrom = dirtyStartOf(host.env, plan.slot);
    this.#mappedTo = this.#mappedFrom;
    this.#mappedBatchesTo = this.#mappedFrom;
    const dirtyBytes = this.#isDownload ? this.#downloadBytes : plan.dirtyBytes;
    this.#expectedBytes = totalBytes(this.#parent.chunks) + 2 * dirtyBytes;
  }

  /** From 0 to 1. The tail is read twice. */
  get progress(): number {
    return Math.min(1, this.#readBytes / Math.max(1, this.#expectedBytes));
  }

  /** Whether something other than this pass has changed the prefix. */
  get isStale(): boolean {
    const { version } = this.#host.env.image.prefixOf(this.plan.slot);
    return !this.#isCommitting && compareIds(this.#parent.version, version) !== 0;
  }

  /** The caller must interrupt this when it `isStale` or leadership changes, and then run `end`. */
  *run(mapBytesMax: number): Steps<JobError> {
    const error = (yield* this.#loadProducers()) ?? (yield* this.#begin(mapBytesMax));
    if (error !== null) return error;
    const filteredFrom = yield* this.#isDownload ? this.#download() : this.#extend();
    if (typeof filteredFrom === "string") return filteredFrom;
    return (yield* this.#rewrite(filteredFrom)) ?? (yield* this.#complete());
  }

  /** Runs instead of `run`, under the same rules. It writes one chunk without batches. */
  *offload({ end, producers }: Offload): Steps<JobError> {
    yield* this.#memory.resize("producers", producers.byteLength, this.#host.ticked);
    const table = yield* ProducerTable.load(producers, end, this.#host.ticked);
    if (table === null) return "the producer snapshot in the bucket has an unknown format";
    this.#producers = table;
    const remote = { isRemote: true, dirtyStart: 0, cleanedTo: 0, unreadableAt: -1 };
    const chunk = (yield* this.#begin(0)) ?? (yield* this.#finishChunk(end, 0, true));
    if (typeof chunk === "string") return chunk;
    return yield* this.#commitStep({ ...remote, end, chunks: [chunk], tombstones: [] });
  }

  *end(): Steps {
    yield* this.#host.chunks.io.run({ kind: "end-pass", pass: this.#id });
    this.#memory.release();
  }

  get #erases(): boolean {
    return this.plan.configs?.isErasable === true;
  }

  /** Whether the map may remove a record from the older chunks. */
  get #hasKeys(): boolean {
    const needsMarker = this.#erases && this.#parent.unreadableAt < 0;
    return needsMarker ? this.#tombstones.end > 0 : this.#mappedTo > this.#mappedFrom;
  }

  get #logStart(): number {
    return this.#host.env.image.logStartOf(this.plan.slot);
  }

  get #chunkBytes(): number {
    const { env, limits } = this.#host;
    const { chunks } = this.#draft;
    const segmentBytes = hasTooManyChunks(env.image) ? Infinity : this.plan.topic.segmentBytes;
    return Math.max(
      Math.min(limits.chunkBytes, segmentBytes, this.#diskShareBytes),
      (totalBytes(chunks) + this.#mappedBytes) / chunksMax,
      // Every step writes a snapshot.
      this.#snapshotBytes,
    );
  }

  get #stepBytes(): number {
    const chunkBytes = this.#chunkBytes;
    return Math.max(chunkBytes, Math.min(chunksPerStep * chunkBytes, this.#diskShareBytes));
  }

  /** Bounds what an interruption repeats. The bucket may hold far more than the table or the disk. */
  get #downloadBytes(): number {
    return Math.max(stepsPerDownloadMin * this.#stepBytes, totalBytes(this.#parent.chunks));
  }

  get #diskShareBytes(): number {
    const { totalBytes: size } = this.#host.disk;
    return size > 0 ? size * diskFraction : Infinity;
  }

  *#loadProducers(): Steps<JobError> {
    const { chunks, end } = this.#host.env.image.prefixOf(this.plan.slot);
    if (chunks.length === 0) return null;
    const { status, bytes } = yield* this.#memory.read(
      "producers",
      () => this.#host.reads.prefix.readProducers(this.plan.slot),
      (read) => read.bytes.byteLength,
      this.#host.ticked,
    );
    const snapshotBytes = bytes.byteLength;
    const table = yield* ProducerTable.load(bytes, end, this.#host.ticked);
    if (table === null) return `the producer snapshot cannot be read (${status})`;
    this.#producers = table;
    this.#snapshotBytes = snapshotBytes;
    return null;
  }

  *#begin(mapBytesMax: number): Steps<JobError> {
    const { topic, limit, expired, aborted } = this.plan;
    const begun = yield* this.#host.chunks.io.run({
      kind: "begin-pass",
      pass: this.#id,
      mapBytesMax,
      mapFrom: this.#mappedFrom,
      recordsMax: limit - this.#mappedFrom,
      expiredBelow: expired.at(-1)?.end ?? 0,
      aborted,
      mapsMarkersOnly: this.#erases,
      compressionLevels: Object.values(Codec).map((codec) => topic.compressionLevel(codec)),
    });
    return begun.kind === "error" ? begun.message : null;
  }

  /**
   * Maps the keys and moves the tail into the prefix. Returns the offset from which the chunks have
   * been filtered with the whole map, or an error message.
   *
   * If the whole range is mapped first, each survivor is written once, but a step may drop a record in
   * favor of one that is still in the tail. A power loss can take that one at durability "os", and a
   * restore from the bucket can lack it. Such a partition maps only as much as one step commits.
   */
  *#extend(): Steps<number | string> {
    const { env } = this.#host;
    const { slot, limit } = this.plan;
    const isTailSafe = isSynced(env, slot) && !env.image.isUploading(slot);
    let filteredFrom = Infinity;
    for (;;) {
      let error = yield* this.#mapKeys(isTailSafe ? Infinity : this.#stepBytes);
      if (error !== null) return error;
      if (this.#mappedTo <= this.#tailStart) return filteredFrom;
      filteredFrom = this.#absorbedFrom;
      error = yield* this.#write(filteredFrom, this.#mappedBatchesTo, isTailSafe);
      if (error !== null) return error;
      // A power loss at durability "os" may have taken a record that replaced another.
      if (this.#mappedBytes !== 0 && !isSynced(env, slot)) return "the log changed during the pass";
      this.#mappedBytes = 0;
      if (this.#isMapFull || this.#mappedTo >= limit) return filteredFrom;
      error = yield* this.#commitStep();
      if (error !== null) return error;
    }
  }

  /** Like `#extend`. Neither a power loss nor a restore can take a record from the bucket. */
  *#download(): Steps<number | string> {
    let error = yield* this.#mapKeys(this.#downloadBytes);
    if (error !== null) return error;
    const end = this.#mappedBatchesTo;
    if (end <= this.#tailStart) return Infinity;
    const from = this.#absorbedFrom;
    error = yield* this.#write(from, end, true);
    this.#mappedBytes = 0;
    return error ?? from;
  }

  /** The start of the last chunks, which are rewritten together with the mapped tail. */
  get #absorbedFrom(): number {
    const { chunks } = this.#draft;
    const count = absorbedCount(chunks, this.#mappedBytes, this.#chunkBytes, this.#snapshotBytes);
    const keepsAll =
      this.#erases && !this.#hasKeys && count < absorbedChunksMin && chunks.length < chunksMax;
    return chunks.at(keepsAll ? -1 : -count - 1)?.end ?? 0;
  }

  /** Maps up to `tailBytesMax` of the tail, and the dirty part of the prefix before it. */
  *#mapKeys(tailBytesMax: number): Steps<JobError> {
    const { chunks } = this.#host;
    const { limit } = this.plan;
    while (this.#mappedTo < limit && this.#mappedBytes < tailBytesMax && !this.#isMapFull) {
      const isTail = this.#mappedTo >= this.#tailStart;
      const read = yield* this.#read(this.#mappedTo, isTail ? limit : this.#tailStart);
      if (typeof read === "string") return read;
      const batches = new Uint8Array(read.records);
      const bases = new Map<number, number>();
      for (const batch of batchesOf(batches))
        bases.set(batch.byteOffset, batchBaseOffset(viewOf(batch), 0));
      const result = yield* chunks.io.run({ kind: "map", pass: this.#id, batches });
      if (result.kind === "error") return result.message;
      this.#onUnreadable(result.unreadable);
      if (isTail) this.#mappedBytes += result.mappedBytes;
      Object.assign(this.#tombstones, result.tombstones);
      const firstUnmapped = bases.get(result.mappedBytes);
      this.#mappedBatchesTo = firstUnmapped ?? read.nextOffset;
      this.#mappedTo = result.fullAt ?? this.#mappedBatchesTo;
      this.#isMapFull = firstUnmapped !== undefined || result.fullAt !== null;
    }
    return null;
  }

  /** Visits the chunks below `filteredFrom` in offset order. */
  *#rewrite(filteredFrom: number): Steps<JobError> {
    const { expired } = this.plan;
    const hasKeys = this.#hasKeys;
    // No read returns the batches below the log start offset, and they may have an erased key.
    const erasesFirst = this.plan.erasesFirst || (this.#erases && hasKeys && this.#logStart > 0);
    const { cleanedTo } = this.#draft;
    for (let from = 0; ;) {
      const start = Math.max(from, this.#logStart);
      const rest = this.#draft.chunks.filter(({ end }) => end > start && end <= filteredFrom);
      if (rest.length === 0) return null;
      const { end } = elementAt(rest, 0);
      const isDirty = hasKeys && end > cleanedTo && from < this.#mappedTo;
      const count = isDirty ? joinedCount(rest, this.#chunkBytes) : 1;
      const to = elementAt(rest, count - 1).end;
      let isChanged: boolean | string = count > 1 || (erasesFirst && from === 0);
      if (!isChanged && (isDirty || expired.some((age) => age.start < end && age.end > from)))
        isChanged = yield* this.#scan(from, to);
      if (typeof isChanged === "string") return isChanged;
      let error = isChanged ? yield* this.#write(from, to, false) : null;
      if (error !== null) return error;
      if (hasKeys) this.#advanceCleanedTo(to);
      const hasReadMuch =
        this.#readBytes - this.#committedReadBytes >= readsPerStep * this.#stepBytes;
      const isStepFull = totalBytes(this.offers.chunks) >= this.#stepBytes;
      if (rest.length > count && (isStepFull || (hasReadMuch && this.#draft !== this.#parent)))
        error = yield* this.#commitStep();
      if (error !== null) return error;
      from = to;
    }
  }

  #advanceCleanedTo(end: number): void {
    // The next leader may map more keys, and must find an unreadable batch again.
    if (this.#mappedTo < this.#draft.end || this.#firstUnreadable < end) return;
    if (end > this.#draft.cleanedTo) this.#draft = { ...this.#draft, cleanedTo: end };
  }

  /** Returns whether [from, to) loses a record, or an error message. */
  *#scan(from: number, to: number): Steps<boolean | string> {
    for (let next = from; Math.max(next, this.#logStart) < to;) {
      const read = yield* this.#read(next, to);
      if (typeof read === "string") return read;
      next = read.nextOffset;
      const batches = new Uint8Array(read.records);
      const result = yield* this.#host.chunks.io.run({ kind: "scan", pass: this.#id, batches });
      if (result.kind === "error") return result.message;
      this.#onUnreadable(result.unreadable);
      if (result.isChanged) return true;
    }
    return false;
  }

  /** Replaces [from, to) in the draft with its survivors. `from` is the end of a chunk, or 0. */
  *#write(from: number, to: number, canCommit: boolean): Steps<JobError> {
    const { chunks, stats, throttle, ticked } = this.#host;
    const isExtension = to > this.#tailStart;
    // Splitting a chunk that has hardly shrunk would leave a tiny one.
    const chunkBytes = this.#chunkBytes * (isExtension ? 1 : 2);
    const replaced = this.#draft.chunks.filter(({ end }) => end > from && end <= to);
    let error = yield* this.#awaitSpace(totalBytes(replaced) + this.#mappedBytes);
    const written: Chunk[] = [];
    let pendingBytes = 0;
    for (let next = from; next < to && error === null;) {
      const read = yield* this.#readToFilter(next, to);
      if (typeof read === "string") return read;
      next = read.nextOffset;
      const batches = new Uint8Array(read.records);
      const result = yield* chunks.io.run({ kind: "filter", pass: this.#id, batches });
      if (result.kind === "error") return result.message;
      this.#onUnreadable(result.unreadable);
      yield* this.#memory.resize("producers", this.#producers.snapshotBytesMax, ticked);
      pendingBytes += result.retainedBytes;
      stats.writtenBytes += result.retainedBytes;
      throttle.take(result.retainedBytes);
      if (next < to && pendingBytes < chunkBytes) continue;

      const isAtEnd = next >= Math.max(this.#draft.end, this.#tailStart);
      const isStepFull = totalBytes(this.offers.chunks) + pendingBytes >= this.#stepBytes;
      const endsStep = next < to && isAtEnd && canCommit && isStepFull;
      const hasProducers = isAtEnd && (endsStep || next >= to);
      // The range of a chunk without batches passes to the next chunk.
      if (pendingBytes > 0 || hasProducers) {
        const chunk = yield* this.#finishChunk(next, pendingBytes, hasProducers);
        if (typeof chunk === "string") return chunk;
        written.push(chunk);
        if (hasProducers) throttle.take(this.#snapshotBytes);
      }
      pendingBytes = 0;
      if (next < to && !endsStep) continue;
      this.#replace(from, next, written.splice(0));
      from = next;
      if (endsStep)
        error = (yield* this.#commitStep()) ?? (yield* this.#awaitSpace(this.#mappedBytes));
    }
    return error;
  }

  /** Like `#read`, and keeps the producer state up to date. */
  *#readToFilter(from: number, to: number): Steps<ReadOutcome | string> {
    const { env } = this.#host;
    const isTail = Math.max(from, this.#logStart) >= this.#tailStart;
    const read = yield* this.#read(from, isTail ? to : Math.min(to, this.#tailStart));
    if (typeof read === "string" || !isTail) return read;
    this.#mappedBytes -= read.records.byteLength;
    // The state was loaded as of the end of the remote prefix.
    if (this.#isDownload) return read;
    // Retention may overtake the pass during any wait, even that of the read. A skipped marker must
    // not leave its transaction open.
    if (env.image.tailStartOf(this.plan.slot) > Math.max(from, this.#tailStart))
      this.#producers = new ProducerTable();
    const runs = yield* replayRuns(this.#producers, [read.records], env.wall, this.#host.ticked);
    this.#producers.pruneAborted(read.nextOffset);
    this.#host.producers.pruneReplayed(this.plan.slot, this.#producers);
    return { ...read, records: elementAt(runs, 0) };
  }

  #replace(from: number, to: number, written: readonly Chunk[]): void {
    const { chunks, end } = this.#draft;
    const before = chunks.filter((chunk) => chunk.end <= from);
    const after = chunks.filter((chunk) => chunk.end > to);
    this.#draft = { ...this.#draft, chunks: [...before, ...written, ...after] };
    if (to <= end) return;
    this.#tailStart = to;
    const cleanedAt = this.#host.clock.stamp;
    const progress = { dirtyStart: this.#mappedFrom, cleanedTo: 0, cleanedAt };
    this.#draft = { ...this.#draft, ...progress, end: to };
  }

  #onUnreadable(offsets: readonly number[]): void {
    const { env, stats } = this.#host;
    const [first] = offsets;
    stats.unreadableBatches += offsets.length;
    if (first === undefined || first >= this.#firstUnreadable) return;
    this.#firstUnreadable = first;
    const fields = { offset: first, because: unreadableMessageOf(first) };
    logPartition(env, this.plan.slot, "error", "batch-not-compacted", fields);
  }

  /** Waits until `bytes`, or a whole step, fit on the disk beside what the log needs. */
  *#awaitSpace(bytes: number): Steps<JobError> {
    const { env, chunks, limits, ticked } = this.#host;
    const task = { kind: "check-space", bytes: Math.min(bytes, this.#stepBytes) } as const;
    for (const deadline = env.now + spaceTimeoutFactor * limits.replicaTimeoutMs; ;) {
      const result = yield* chunks.io.run(task);
      if (result.kind !== "error") return null;
      if (env.now >= deadline) return result.message;
      // The commit frees the chunks that the draft has replaced.
      const error = this.#draft.chunks === this.#parent.chunks ? null : yield* this.#commitStep();
      if (error !== null) return error;
      for (const retryAt = env.now + retryIntervalMs; env.now < retryAt;) yield* ticked.wait();
    }
  }

  /** Returns the new chunk, or an error message. */
  *#finishChunk(end: number, batchBytes: number, hasProducers: boolean): Steps<Chunk | string> {
    const { chunks } = this.#host;
    const { slot } = this.plan;
    const id = chunks.nextId(slot);
    assert(compareIds(id, this.#parent.version) > 0, "a new chunk is newer than the prefix");
    this.lastWritten = id;
    const chunk = chunks.io.nameOf(slot, id);
    assert(chunk !== null, "a pass ends when its topic is deleted");
    this.#expireProducers();
    const producers = hasProducers ? this.#producers.snapshot() : new Uint8Array(0);
    if (hasProducers) this.#snapshotBytes = producers.byteLength;
    const task = { kind: "finish-chunk", pass: this.#id, chunk, producers } as const;
    // The file must be tracked even if the pass is interrupted during this wait.
    const result = yield* waitFor<ChunkResultOf<typeof task>>((done) =>
      run(chunks.io.run(task), (written) => {
        chunks.adopt(slot, chunk, written.kind !== "error");
        done(written);
      }),
    );
    if (result.kind === "error") return result.message;
    const { bytes, maxTimestamp } = result;
    const overheadBytes = bytes - batchBytes;
    const finished = { ...id, end, bytes, overheadBytes, maxTimestamp };
    this.offers.chunks.push(finished);
    return finished;
  }

  /** The log does not say when a producer was last active, but the leader's own table does. */
  #expireProducers(): void {
    const { producers } = this.#host;
    const { slot } = this.plan;
    if (producers.isLoaded(slot)) this.#producers.limitActivity(producers.tableOf(slot));
    this.#producers.expire(producers.expiredBefore);
  }

  /** Returns at least one batch, valid until the next wait, or an error message. */
  *#read(from: number, limit: number): Steps<ReadOutcome | string> {
    const { env, reads, stats, throttle, ticked } = this.#host;
    for (;;) {
      while (!throttle.hasCredit) yield* ticked.wait();
      // The log may start inside the first batch.
      const start = Math.max(from, this.#logStart);
      if (start >= limit) return "the log changed during the pass";
      const bytesMax = readBytesOf(env);
      const part = { slot: this.plan.slot, offset: offset(start), limit: offset(limit), bytesMax };
      const read = yield* this.#memory.read(
        "batches",
        () => reads.readOne({ ...part, priority: this.plan.isOverdue ? "overdue" : "background" }),
        ({ records }) => records.byteLength,
        ticked,
      );
      if (read.isDeferred) {
        yield* ticked.wait();
        continue;
      }
      // Retention has overtaken the read, which may have waited long for memory.
      if (start < this.#logStart) continue;
      if (read.records.byteLength === 0) return `offset ${start} cannot be read (${read.status})`;
      this.#readBytes += read.records.byteLength;
      stats.readBytes += read.records.byteLength;
      throttle.take(read.records.byteLength);
      return checkTailRead(env, part.slot, start, [read.records], read.nextOffset) ?? read;
    }
  }

  /** Commits the last step, from which the mapped tombstones age. */
  *#complete(): Steps<JobError> {
    const host = this.#host;
    const { slot, expired } = this.plan;
    const expiredBelow = expired.at(-1)?.end ?? 0;
    const ages = host.agesOf(this.#parent).filter(({ end }) => end > expiredBelow);
    const { unreadableAt } = this.#parent;
    const end = Math.min(this.#tombstones.end, this.#firstUnreadable, orInfinity(unreadableAt));
    const highWatermark = host.highWatermarkOf(slot);
    const isFull = hasTooManyRanges(host.env.image);
    const added = addTombstones(ages, this.#tombstones.start, end, highWatermark, isFull);
    // A pass with keys has visited every chunk below `mappedTo`, so that batch is readable or gone.
    const isResolved =
      this.#hasKeys && orInfinity(unreadableAt) < Math.min(this.#mappedTo, this.#firstUnreadable);
    const dirtyStart = isResolved ? unreadableAt : this.#mappedTo;
    const isRecorded = host.env.image.featureLevel >= release11Level;
    const { erasure, expiredTo } = this.#parent;
    const markedTo = Math.max(erasure?.markedTo ?? 0, this.#tombstones.end);
    return yield* this.#commitStep({
      tombstones: this.#erases ? [] : added,
      erasure: erasure && { ...erasure, markedTo },
      expiredTo: isRecorded ? Math.max(expiredTo, expiredBelow) : expiredTo,
      dirtyStart: dirtyStart < this.#draft.end ? dirtyStart : -1,
      cleanedTo: 0,
      unreadableAt: isResolved ? -1 : unreadableAt,
    });
  }

  *#commitStep(changes: Partial<Prefix> = {}): Steps<JobError> {
    const host = this.#host;
    const acks = yield* this.offers.replicate();
    if (typeof acks === "string") return acks;
    const tombstones = host.agesOf(this.#parent);
    this.#isCommitting = true;
    const { image } = host.env;
    const local = this.#withUnreadable({ ...this.#draft, tombstones, ...changes });
    const error = yield* this.#commit(withLocalPart(image.prefixOf(this.plan.slot), local), acks);
    this.#isCommitting = false;
    if (error !== null) return error;
    this.#parent = localPartOf(image.prefixOf(this.plan.slot));
    this.#draft = this.#parent;
    this.#committedReadBytes = this.#readBytes;
    return null;
  }

  /** Every step records the batch, because the next leader trusts the step's `cleanedTo`. */
  #withUnreadable(prefix: Prefix): Prefix {
    const unreadableAt = Math.min(orInfinity(prefix.unreadableAt), this.#firstUnreadable);
    if (unreadableAt >= prefix.end) return prefix;
    return { ...prefix, unreadableAt, tombstones: agesBelow(prefix.tombstones, unreadableAt) };
  }
}

function orInfinity(offsetOrNone: number): number {
  return offsetOrNone < 0 ? Infinity : offsetOrNone;
}

/** Caps log.cleaner.io.buffer.size, because each read passes through the data thread. */
const readBytesMax = 4 * 1024 * 1024;

export function readBytesOf({ image }: Environment): number {
  return Math.min(readBytesMax, image.configs.brokerNumber("log.cleaner.io.buffer.size"));
}

export function unreadableMessageOf(baseOffset: number): string {
  return `the batch at offset ${baseOffset} is malformed or decompresses to more than server.memory_limit allows, so it and all later tombstones are retained; raise that limit, or remove the batch with "pyralog topic trim"`;
}

/** The first offset whose key no completed pass has mapped. */
export function dirtyStartOf({ image }: Environment, slot: Slot): number {
  const { dirtyStart } = image.prefixOf(slot);
  const tailStart = image.tailStartOf(slot);
  if (dirtyStart < 0) return tailStart;
  return Math.min(tailStart, Math.max(dirtyStart, image.logStartOf(slot)));
}
