// One compaction pass of one partition, on its leader:
//
// 1. Map each key of the cleanable tail to its last offset. A full map ends the range early.
// 2. Filter the old chunks and that range into new chunks.
// 3. Offer the new chunks to their replicas.
//
// The cleaner then commits them all at once. So a record is dropped only in favor of one that is synced
// in the same prefix, and a pass that is interrupted anywhere leaves only garbage.

import { viewOf } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import { Codec } from "../../../contracts/log/batch_summary.ts";
import type {
  AbortedRange,
  ChunkId,
  ChunkResult,
  ChunkResultOf,
} from "../../../contracts/host/chunk_tasks.ts";
import type { ChunkAck } from "../../../contracts/host/commands.ts";
import { type NodeId, offset, type Slot } from "../../../base/ids.ts";
import { retryIntervalMs } from "../../../base/limits.ts";
import type { ReadOutcome } from "../../../contracts/host/node_contract.ts";
import {
  type Chunk,
  compareIds,
  isReplicated,
  type Prefix,
  replicasOf,
  totalBytes,
} from "../../../contracts/log/prefix.ts";
import { batchBaseOffset, batchesOf, hasProducer } from "../../../wire/batch.ts";
import type { Topic } from "../../metadata/metadata.ts";
import type { MessageOf } from "../peer_messages.ts";
import {
  type Environment,
  isOnline,
  isResponsive,
  isSynced,
  logPartition,
} from "../environment.ts";
import type { PeerChannel } from "../peer_channel.ts";
import { replayHeader } from "../producer_loader.ts";
import { ProducerTable } from "../producers.ts";
import type { Reads } from "../reads.ts";
import type { JobError } from "../scheduler.ts";
import type { ChunkReplicas } from "./chunk_replicas.ts";
import { run, Signal, type Steps, waitFor } from "../../../base/steps.ts";

/** What all passes of a node share. */
export interface PassHost {
  readonly env: Environment;
  readonly peers: PeerChannel;
  readonly reads: Reads;
  readonly chunks: ChunkReplicas;
  readonly limits: { readonly chunkBytes: number; readonly replicaTimeoutMs: number };
  readonly stats: { readBytes: number; writtenBytes: number; unreadableBatches: number };
}

export interface PassPlan {
  readonly slot: Slot;
  readonly topic: Topic;
  /** The end of the tail to compact: a batch boundary at or below the last stable offset. */
  readonly limit: number;
  readonly dirtyBytes: number;
  readonly expiredBelow: number;
  readonly aborted: readonly AbortedRange[];
}

/** Replaces the log below `end`, which is in the bucket, with the producer snapshot at that offset. */
export interface Offload {
  readonly end: number;
  readonly producers: Uint8Array;
}

/** The chunks of a large partition grow instead, so that their list fits in one metadata record. */
const chunksMax = 512;
/** Caps log.cleaner.io.buffer.size, because each read passes through the data thread. */
const readBytesMax = 4 * 1024 * 1024;

export class Pass {
  readonly plan: PassPlan;
  readonly parent: Prefix;
  readonly chunks: Chunk[] = [];
  /** The end of the new prefix. It advances while keys are mapped. */
  end: number;
  /** Keys are mapped in [mappedFrom, mappedTo). A range that came from the bucket precedes the tail. */
  readonly mappedFrom: number;
  mappedTo: number;
  /** The highest offset of a retained tombstone, or -1. */
  lastTombstone = -1;
  /** The last chunk that may exist on disk. */
  lastWritten: ChunkId | null = null;
  readonly #host: PassHost;
  readonly #tailStart: number;
  readonly #startedAt: number;
  readonly #acks = new Map<NodeId, ChunkAck>();
  readonly #offeredAt = new Map<NodeId, number>();
  /** The highest file position that each replica has requested of each chunk. */
  readonly #pulledTo = new Map<string, number>();
  readonly #changed = new Signal();
  #producers = new ProducerTable();
  #mappedBytes = 0;
  #readBytes = 0;
  #writtenBytes = 0;
  /** When a replica last requested or acknowledged data. */
  #progressAt = 0;

  constructor(host: PassHost, plan: PassPlan) {
    const { image, now } = host.env;
    this.#host = host;
    this.plan = plan;
    this.parent = image.prefixOf(plan.slot);
    this.#tailStart = image.tailStartOf(plan.slot);
    this.end = this.#tailStart;
    const { dirtyStart } = this.parent;
    this.mappedFrom =
      dirtyStart < 0
        ? this.end
        : Math.min(this.end, Math.max(dirtyStart, image.logStartOf(plan.slot)));
    this.mappedTo = this.mappedFrom;
    this.#startedAt = now;
  }

  get acks(): readonly ChunkAck[] {
    return [...this.#acks.values()];
  }

  get #parentBytes(): number {
    const { chunks } = this.parent.isRemote
      ? this.#host.env.image.remoteLogOf(this.plan.slot)
      : this.parent;
    return totalBytes(chunks);
  }

  /** From 0 to 1. The tail is read twice. */
  get progress(): number {
    const expected = this.#parentBytes + 2 * this.plan.dirtyBytes;
    return Math.min(1, this.#readBytes / Math.max(1, expected));
  }

  /** The caller must interrupt this when leadership or the prefix changes, and then run `end-pass`. */
  *run(): Steps<JobError> {
    return (
      (yield* this.#loadProducers()) ??
      (yield* this.#begin()) ??
      (yield* this.#mapKeys()) ??
      (yield* this.#rewrite()) ??
      (yield* this.#replicate())
    );
  }

  /** Runs instead of `run`, under the same rules. It writes one chunk without batches. */
  *offload({ end, producers }: Offload): Steps<JobError> {
    const table = ProducerTable.fromSnapshot(producers, end);
    if (table === null) return "the producer snapshot in the bucket has an unknown format";
    this.#producers = table;
    this.end = end;
    return (yield* this.#begin()) ?? (yield* this.#finishChunk(end)) ?? (yield* this.#replicate());
  }

  tick(): void {
    this.#changed.notify();
  }

  onMessage(node: NodeId, message: MessageOf<"chunk-request" | "chunk-stored">): void {
    if (message.slot !== this.plan.slot) return;
    if (!this.chunks.some((chunk) => compareIds(chunk, message.chunk) === 0)) return;
    if (message.kind === "chunk-request") return this.#onRequest(node, message);
    const { incarnation, chunk } = message;
    const previous = this.#acks.get(node);
    const sequences = previous?.incarnation === incarnation ? previous.sequences : [];
    if (sequences.includes(chunk.sequence)) return;
    this.#acks.set(node, { node, incarnation, sequences: [...sequences, chunk.sequence] });
    this.#progressAt = this.#host.env.now;
    this.#offeredAt.delete(node);
    this.#changed.notify();
  }

  /** A replica with a full disk starts over again and again, which is not progress. */
  #onRequest(node: NodeId, { chunk, query }: MessageOf<"chunk-request">): void {
    const key = `${node}/${chunk.sequence}`;
    if (query.kind !== "file" || query.from <= (this.#pulledTo.get(key) ?? -1)) return;
    this.#pulledTo.set(key, query.from);
    this.#progressAt = this.#host.env.now;
  }

  *#loadProducers(): Steps<JobError> {
    if (this.parent.chunks.length === 0) return null;
    const { status, bytes } = yield* this.#host.reads.prefix.readProducers(this.plan.slot);
    const table = ProducerTable.fromSnapshot(bytes, this.parent.end);
    if (table === null) return `the producer snapshot cannot be read (${status})`;
    this.#producers = table;
    return null;
  }

  *#begin(): Steps<JobError> {
    const { env, chunks } = this.#host;
    const { topic, limit, expiredBelow, aborted } = this.plan;
    const begun = yield* chunks.io.run({
      kind: "begin-pass",
      mapBytesMax: env.image.configs.brokerNumber("log.cleaner.dedupe.buffer.size"),
      recordsMax: limit - this.mappedFrom,
      expiredBelow,
      aborted,
      compressionLevels: Object.values(Codec).map((codec) => topic.compressionLevel(codec)),
    });
    return begun.kind === "error" ? begun.message : null;
  }

  *#mapKeys(): Steps<JobError> {
    const { chunks } = this.#host;
    const { limit } = this.plan;
    while (this.mappedTo < limit) {
      const isTail = this.mappedTo >= this.#tailStart;
      const read = yield* this.#read(this.mappedTo, isTail ? limit : this.#tailStart);
      if (typeof read === "string") return read;
      const batches = new Uint8Array(read.records);
      const bases = new Map<number, number>();
      for (const batch of batchesOf(batches))
        bases.set(batch.byteOffset, batchBaseOffset(viewOf(batch), 0));
      const result = yield* chunks.io.run({ kind: "map", batches });
      if (result.kind === "error") return result.message;
      if (isTail) this.#mappedBytes += result.mappedBytes;
      const firstUnmapped = bases.get(result.mappedBytes);
      this.mappedTo = firstUnmapped ?? read.nextOffset;
      this.end = Math.max(this.end, this.mappedTo);
      if (firstUnmapped !== undefined) break;
    }
    return null;
  }

  *#rewrite(): Steps<JobError> {
    const { env, chunks, limits } = this.#host;
    const { slot, topic } = this.plan;
    const chunkBytes = Math.max(
      Math.min(limits.chunkBytes, topic.segmentBytes),
      (this.#parentBytes + this.#mappedBytes) / chunksMax,
    );
    let tailBytes = 0;
    let finishedBytes = 0;
    for (let next = 0; next < this.end; ) {
      // Retention may overtake the pass. A skipped marker must not leave its transaction open.
      if (env.image.tailStartOf(slot) > Math.max(next, this.#tailStart))
        this.#producers = new ProducerTable();
      next = Math.max(next, env.image.logStartOf(slot));
      const isTail = next >= this.#tailStart;
      const read = yield* this.#read(next, isTail ? this.end : this.#tailStart);
      if (typeof read === "string") return read;
      if (isTail) {
        tailBytes += read.records.byteLength;
        for (const batch of batchesOf(read.records))
          if (hasProducer(batch)) replayHeader(this.#producers, viewOf(batch), env.wall);
      }
      this.#producers.pruneAborted(this.end);
      const result = yield* chunks.io.run({
        kind: "filter",
        batches: new Uint8Array(read.records),
      });
      if (result.kind === "error") return result.message;
      this.#onFiltered(result);
      next = read.nextOffset;
      if (next < this.end && this.#writtenBytes - finishedBytes < chunkBytes) continue;
      finishedBytes = this.#writtenBytes;
      const error = yield* this.#finishChunk(next);
      if (error !== null) return error;
    }
    if (isSynced(env, slot)) return null;
    // A power loss at durability "os" may have taken a record that replaced another.
    return tailBytes === this.#mappedBytes ? null : "the log changed during the pass";
  }

  #onFiltered(result: Extract<ChunkResult, { kind: "filter" }>): void {
    const { env, stats } = this.#host;
    this.lastTombstone = Math.max(this.lastTombstone, result.lastTombstone);
    this.#writtenBytes += result.retainedBytes;
    stats.writtenBytes += result.retainedBytes;
    stats.unreadableBatches += result.unreadable.length;
    for (const base of result.unreadable.slice(0, 1)) {
      const consequence = "the batch and all later tombstones are retained";
      logPartition(env, this.plan.slot, "error", "batch-not-compacted", {
        offset: base,
        consequence,
      });
    }
  }

  *#finishChunk(end: number): Steps<JobError> {
    const { env, chunks } = this.#host;
    const { slot } = this.plan;
    const id = chunks.nextId(slot);
    assert(end > (this.chunks.at(-1)?.end ?? -1), "chunks are written in offset order");
    assert(compareIds(id, this.parent.version) > 0, "a new chunk is newer than the prefix");
    this.lastWritten = id;
    const chunk = chunks.io.nameOf(slot, id);
    assert(chunk !== null, "a pass ends when its topic is deleted");
    this.#producers.expire(env.wall - env.image.configs.brokerNumber("producer.id.expiration.ms"));
    const producers = end === this.end ? this.#producers.snapshot() : new Uint8Array(0);
    const task = { kind: "finish-chunk", chunk, producers } as const;
    // The file must be tracked even if the pass is interrupted during this wait.
    const result = yield* waitFor<ChunkResultOf<typeof task>>((done) =>
      run(chunks.io.run(task), (written) => {
        chunks.adopt(slot, chunk, written.kind !== "error");
        done(written);
      }),
    );
    if (result.kind === "error") return result.message;
    this.chunks.push({ ...id, end, bytes: result.bytes, maxTimestamp: result.maxTimestamp });
    return null;
  }

  /** Returns at least one batch, valid until the next wait, or an error message. */
  *#read(from: number, limit: number): Steps<ReadOutcome | string> {
    const { env, reads, stats } = this.#host;
    const { configs } = env.image;
    const { slot } = this.plan;
    while (this.#isThrottled()) yield* this.#changed.wait();
    // The log may start inside the first batch.
    const start = Math.max(from, env.image.logStartOf(slot));
    if (start >= limit) return "the log changed during the pass";
    const bytesMax = Math.min(readBytesMax, configs.brokerNumber("log.cleaner.io.buffer.size"));
    const part = { slot, offset: offset(start), limit: offset(limit), bytesMax };
    const read = yield* reads.readOne(part);
    if (read.records.byteLength === 0) return `offset ${start} cannot be read (${read.status})`;
    this.#readBytes += read.records.byteLength;
    stats.readBytes += read.records.byteLength;
    return read;
  }

  #isThrottled(): boolean {
    const { image, now } = this.#host.env;
    const rate = image.configs.brokerNumber("log.cleaner.io.max.bytes.per.second");
    const dueMs = Math.floor((1000 * (this.#readBytes + this.#writtenBytes)) / rate);
    return now - this.#startedAt < dueMs;
  }

  /** Waits for every responsive replica while they make progress, and then settles for a quorum. */
  *#replicate(): Steps<JobError> {
    const { env, peers, limits } = this.#host;
    const { slot } = this.plan;
    this.#progressAt = env.now;
    for (;;) {
      const epochs = env.image.epochsOf(slot);
      const chunks = this.chunks.filter(({ end }) => end > env.image.logStartOf(slot));
      const nextOffers = new Map<NodeId, Chunk>();
      for (const chunk of chunks.toReversed())
        for (const node of replicasOf(epochs, chunk))
          if (isOnline(env, node) && !this.#isStored(node, chunk)) nextOffers.set(node, chunk);
      const isOver = nextOffers.size === 0 || env.now - this.#progressAt >= limits.replicaTimeoutMs;
      const canSettle = isOver || !nextOffers.keys().some((node) => isResponsive(env, node));
      const hasQuorum = (chunk: Chunk): boolean =>
        isReplicated(epochs, chunk, (node) => this.#isStored(node, chunk));
      if (canSettle && chunks.every(hasQuorum)) return null;
      if (isOver)
        return 'too few replicas stored the new chunks; check "pyralog cluster" and free disk space';
      for (const [node, chunk] of nextOffers) {
        if (env.now - (this.#offeredAt.get(node) ?? -Infinity) < retryIntervalMs) continue;
        this.#offeredAt.set(node, env.now);
        peers.send(node, { kind: "chunk-offer", slot, chunk, bytes: chunk.bytes });
      }
      yield* this.#changed.wait();
    }
  }

  #isStored(node: NodeId, { sequence }: Chunk): boolean {
    const ack = this.#acks.get(node);
    if (ack?.sequences.includes(sequence) !== true) return false;
    return ack.incarnation === this.#host.env.image.nodeOf(node)?.incarnation;
  }
}
