// One upload of one partition, on its leader. It reads through the ordinary read path, so it works in
// every copyset strategy. The objects are garbage unless the uploader commits the result.

import { elementAt, noBytes, viewOf } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import { Attribute } from "../../../contracts/log/batch_summary.ts";
import type { AbortedRange, ChunkId } from "../../../contracts/host/chunk_tasks.ts";
import { offset, type Slot } from "../../../base/ids.ts";
import type { ReadOutcome, ReadPart } from "../../../contracts/host/node_contract.ts";
import { compareIds } from "../../../contracts/log/prefix.ts";
import { objectOf, type RemoteRange } from "../../../contracts/host/remote_tasks.ts";
import { type RemoteChunk, singleChunk } from "../../../contracts/log/remote_log.ts";
import { run, type Signal, type Steps, waitFor } from "../../../base/steps.ts";
import {
  batchAttributes,
  batchBaseOffset,
  batchEndOffset,
  batchesOf,
} from "../../../wire/batch.ts";
import { BatchFilter } from "../../../wire/markers.ts";
import { checkTailRead } from "../deletion_checks.ts";
import type { Environment } from "../environment.ts";
import type { JobMemory } from "../job_memory.ts";
import { replayRuns } from "../producers/header_replay.ts";
import type { ProducerStates } from "../producers/producer_state.ts";
import { ProducerTable } from "../producers/producers.ts";
import type { ClusterClock } from "../cluster_clock.ts";
import type { Reads } from "../reads/reads.ts";
import type { StableRange } from "../transactions/transaction_index.ts";
import type { ChunkReplicas } from "../compaction/chunk_replicas.ts";
import { interrupted, type JobError } from "../scheduler.ts";
import type { PartitionTransactions } from "../transactions/transactions.ts";
import type { RemoteIo, RemoteRead } from "./remote_io.ts";

/** What all uploads of a node share. */
export interface UploadHost {
  readonly env: Environment;
  readonly io: RemoteIo;
  readonly logs: {
    readonly chunks: ChunkReplicas;
    readonly producers: Pick<ProducerStates, "pruneReplayed" | "expiredBefore">;
    readonly reads: Reads;
    readonly clock: ClusterClock;
    readonly transactions: PartitionTransactions;
  };
  readonly ticked: Signal;
  describe(slot: Slot): { readonly backlogBytes: number } | null;
}

/**
 * Each read delays the data thread's requests, so reads are small. But a busy thread completes few of
 * them per second, and the store returns at most 1 MiB from disk. So a partition whose backlog has
 * grown reads several parts at once, at estimated offsets.
 */
const readSizes = {
  normal: { parts: 1, partBytes: 512 * 1024 },
  catchUp: { parts: 8, partBytes: 1024 * 1024 },
};
/** The parts overlap, because everything after a gap must be read again. */
const strideRatio = 0.8;
const catchUpBacklogChunks = 1.5;
const transactionsTimeoutMs = 10_000;
/** One fold writes at most this many manifests. */
const manifestsPerFoldMax = 4;

/** Consecutive runs of whole batches. */
interface Runs {
  readonly runs: readonly Uint8Array[];
  readonly nextOffset: number;
}

export class Upload {
  readonly id: number;
  /** The entries to commit. The first can be a manifest, but the last is always a chunk. */
  readonly chunks: RemoteChunk[] = [];
  /** The last object that may exist in the bucket. */
  lastWritten: ChunkId | null = null;
  /** The size of the uploaded batches, and of the producer snapshot that was stored with them. */
  readonly totals = { batchBytes: 0, snapshotBytes: 0 };
  readonly memory: JobMemory;
  readonly #host: UploadHost;
  readonly #slot: Slot;
  readonly #chunkBytes: number;
  /** The size of the chunk in memory, and its runs of aborted batches. */
  #bytes = 0;
  readonly #aborted: number[] = [];
  /** The estimated number of offsets between two parts of a read. */
  #stride = 0;

  constructor(host: UploadHost, slot: Slot, chunkBytes: number, memory: JobMemory) {
    this.id = host.logs.chunks.nextId(slot).sequence;
    this.memory = memory;
    this.#host = host;
    this.#slot = slot;
    this.#chunkBytes = chunkBytes;
  }

  /**
   * Uploads one chunk of the tail, from the remote end toward `limit`, which is at or below the last
   * stable offset. Returns an error message or null.
   */
  *copyTail(
    from: number,
    limit: number,
    onBatch: (end: number, bytes: number) => void,
  ): Steps<JobError> {
    const { env } = this.#host;
    assert(from < limit, "an upload of the tail has records");
    assert(this.lastWritten === null && this.#bytes === 0, "an upload runs once");
    const producers = yield* this.#loadProducers(from);
    if (typeof producers === "string") return producers;
    let next = from;
    while (next < limit && this.#bytes < this.#chunkBytes) {
      const stable = yield* this.#stableRange(next);
      if (stable === null) return `the outcome of the transactions at offset ${next} is not known`;
      const read = yield* this.#read(next, Math.min(limit, stable.to));
      // Compaction may have removed a tombstone whose older value is already uploaded.
      if (next < env.image.tailStartOf(this.#slot)) return interrupted;
      if (typeof read === "string") return read;
      const batches = read.runs.flatMap((records) => [...batchesOf(records)]);
      this.#findAborted(batches, stable.aborted);
      for (const batch of batches) onBatch(batchEndOffset(viewOf(batch), 0), batch.byteLength);
      const runs = yield* replayRuns(producers, read.runs, env.wall, this.#host.ticked);
      next = read.nextOffset;
      producers.pruneAborted(next);
      this.#host.logs.producers.pruneReplayed(this.#slot, producers);
      const error = yield* this.#append(runs);
      if (error !== null) return error;
      yield* this.memory.resize("producers", producers.snapshotBytesMax, this.#host.ticked);
    }
    producers.expire(this.#host.logs.producers.expiredBefore);
    return yield* this.#put(next, producers.snapshot());
  }

  /** Uploads the result of the last compaction pass from this offset on. Returns an error message or null. */
  *copyPrefix(from: number, fanout: number): Steps<JobError> {
    const { env } = this.#host;
    const slot = this.#slot;
    assert(this.lastWritten === null && this.#bytes === 0, "an upload runs once");
    const { end, chunks, version } = env.image.prefixOf(slot);
    const isReplaced = (): boolean => {
      const current = env.image.prefixOf(slot);
      const retained = chunks.filter((chunk) => chunk.end > env.image.logStartOf(slot));
      if (retained.length === 0 || current.chunks.length !== retained.length) return true;
      return current.chunks.some((chunk) => compareIds(chunk, version) > 0);
    };
    // Only the last chunk stores it, but an unreadable one must fail the upload before the first.
    const producers = yield* this.#readSnapshot(isReplaced);
    if (typeof producers === "string") return producers;
    for (let next = from; next < end;) {
      const read = yield* this.#read(Math.max(next, env.image.logStartOf(slot)), end);
      if (isReplaced()) return interrupted;
      if (typeof read === "string") return read;
      next = read.nextOffset;
      let error = yield* this.#append(read.runs);
      if (next === end) error ??= yield* this.#put(next, producers);
      else if (this.#bytes >= this.#chunkBytes) error ??= yield* this.#put(next, noBytes);
      error ??= yield* this.#fold(fanout);
      if (error !== null) return error;
    }
    return null;
  }

  /** Returns the prefix's producer snapshot, or an error message. */
  *#readSnapshot(isReplaced: () => boolean): Steps<Uint8Array | string> {
    const { status, bytes } = yield* this.memory.read(
      "producers",
      () => this.#host.logs.reads.prefix.readProducers(this.#slot),
      (read) => read.bytes.byteLength,
      this.#host.ticked,
    );
    if (isReplaced()) return interrupted;
    if (status !== "ok") return `the producer snapshot cannot be read (${status})`;
    return new Uint8Array(bytes);
  }

  /**
   * Keeps the list short, because it stays in memory and must fit in one metadata entry. Each fold
   * replaces the previous manifest, which becomes garbage with the commit.
   */
  *#fold(fanout: number): Steps<JobError> {
    const { env, io } = this.#host;
    while (this.chunks.length > fanout + 1) {
      const chunks = this.chunks.slice(0, fanout + 1);
      // The log start offset may have passed some of them.
      const range = { ...env.image.remoteRangeOf(this.#slot, 0, chunks), from: 0 };
      const task = foldTaskOf(this.#host, this.#slot, range, fanout);
      this.lastWritten = elementAt(task.ids, task.ids.length - 1);
      const result = yield* io.run({ ...task, keepsUnreadable: false });
      if (result.kind === "error") return result.message;
      this.chunks.splice(0, chunks.length, result.manifest);
    }
    return null;
  }

  /** Returns the producer state at offset `at`, or an error message. */
  *#loadProducers(at: number): Steps<ProducerTable | string> {
    const { env, io, logs } = this.#host;
    const slot = this.#slot;
    if (at === env.image.logStartOf(slot)) return new ProducerTable();
    const { status, bytes, message } = yield* this.memory.read<RemoteRead>(
      "producers",
      () =>
        at === env.image.prefixOf(slot).end
          ? logs.reads.prefix.readProducers(slot)
          : io.read(slot, at - 1, { kind: "producers" }),
      (read) => read.bytes.byteLength,
      this.#host.ticked,
    );
    // Like the leader itself, continue without a snapshot that every replica has lost.
    if (message === undefined && (status === "absent" || status === "corrupt"))
      return new ProducerTable();
    const snapshot = new Uint8Array(bytes);
    const table = yield* ProducerTable.load(snapshot, at, this.#host.ticked);
    return table ?? message ?? "the producer snapshot cannot be read";
  }

  *#stableRange(from: number): Steps<StableRange | null> {
    const { env, logs, ticked } = this.#host;
    for (
      const deadline = env.now + transactionsTimeoutMs;
      env.now < deadline;
      yield* ticked.wait()
    ) {
      const range = logs.transactions.stableRange(this.#slot, from);
      if (range !== null) return range;
    }
    return null;
  }

  /** The marker may be in a later chunk, or never be uploaded, so each chunk records the outcomes. */
  #findAborted(batches: readonly Uint8Array[], transactions: readonly AbortedRange[]): void {
    if (transactions.length === 0) return;
    const filter = new BatchFilter(transactions);
    for (const batch of batches) {
      const header = viewOf(batch);
      if (filter.accept(header, 0) || (batchAttributes(header, 0) & Attribute.control) !== 0)
        continue;
      const base = batchBaseOffset(header, 0);
      if (this.#aborted.at(-1) === base) this.#aborted.pop();
      else this.#aborted.push(base);
      this.#aborted.push(batchEndOffset(header, 0));
    }
  }

  /** Returns at least one batch, valid until the next wait, or an error message. */
  *#read(from: number, limit: number): Steps<Runs | string> {
    const { env } = this.#host;
    if (from >= limit) return interrupted;
    assert(this.#bytes < this.#chunkBytes, "a full chunk is stored before the next read");
    const parts = this.#planRead(from, limit);
    const bytesMax = parts.length * elementAt(parts, 0).bytesMax;
    const outcomes = yield* this.memory.read(
      "batches",
      () => this.#readParts(parts, bytesMax),
      // Only the first batch of a part can exceed its limit.
      (all) => Math.max(...all.map(({ records }) => records.byteLength)),
      this.#host.ticked,
    );
    if (from < env.image.logStartOf(this.#slot)) return interrupted;
    const { records, status, nextOffset } = elementAt(outcomes, 0);
    if (records.byteLength === 0) return `offset ${from} cannot be read (${status})`;
    this.#stride = Math.ceil(strideRatio * (nextOffset - from));
    const joined = joinParts(outcomes);
    return checkTailRead(env, this.#slot, from, joined.runs, joined.nextOffset) ?? joined;
  }

  *#readParts(parts: readonly ReadPart[], bytesMax: number): Steps<readonly ReadOutcome[]> {
    const { logs, ticked } = this.#host;
    for (let tried = parts; ; tried = parts.slice(0, 1)) {
      const outcomes = yield* waitFor<readonly ReadOutcome[]>((done) =>
        logs.reads.read(tried, bytesMax, done),
      );
      if (elementAt(outcomes, 0).isDeferred !== true) return outcomes;
      yield* ticked.wait();
    }
  }

  #planRead(from: number, limit: number): ReadPart[] {
    const slot = this.#slot;
    const backlogBytes = this.#host.describe(slot)?.backlogBytes ?? 0;
    // Compaction leaves gaps, so the parts of a prefix could not be joined.
    const isTail = from >= this.#host.env.image.tailStartOf(slot);
    const isBehind = backlogBytes > catchUpBacklogChunks * this.#chunkBytes;
    const { parts, partBytes } =
      isTail && isBehind && this.#stride > 0 ? readSizes.catchUp : readSizes.normal;
    const bytesMax = Math.min(partBytes, Math.ceil(this.#chunkBytes / 4));
    const length = Math.min(parts, Math.ceil((this.#chunkBytes - this.#bytes) / bytesMax));
    return Array.from({ length }, (_, i) => from + i * this.#stride)
      .filter((at) => at < limit)
      .map((at) => ({
        slot,
        offset: offset(at),
        limit: offset(limit),
        bytesMax,
        priority: "background",
      }));
  }

  /** Starts all appends before it waits, while the runs are valid. */
  *#append(runs: readonly Uint8Array[]): Steps<JobError> {
    assert(runs.length > 0, "an append without runs would never finish");
    return yield* waitFor<JobError>((done) => {
      let pending = runs.length;
      let error: string | null = null;
      for (const batches of runs) {
        const isFirst = this.#bytes === 0;
        this.#bytes += batches.byteLength;
        run(this.#host.io.run({ kind: "append", upload: this.id, isFirst, batches }), (result) => {
          if (result.kind === "error") error ??= result.message;
          pending -= 1;
          if (pending === 0) done(error);
        });
      }
    });
  }

  *#put(end: number, producers: Uint8Array): Steps<JobError> {
    const { env, io } = this.#host;
    assert(this.#bytes > 0, "a chunk has at least one batch");
    const id = this.#host.logs.chunks.nextId(this.#slot);
    assert(id.sequence > (this.lastWritten?.sequence ?? this.id), "no object is overwritten");
    this.lastWritten = id;
    const draft = {
      ...id,
      end,
      bytes: 0,
      overheadBytes: 0,
      maxTimestamp: -1,
      uploadedAt: 0,
      ...singleChunk,
      origin: 0,
      metadataIndex: env.image.index,
    };
    const name = objectOf(env.image.remoteRangeOf(this.#slot), draft);
    const result = yield* io.run({
      kind: "put",
      upload: this.id,
      name,
      producers,
      aborted: this.#aborted,
    });
    if (result.kind === "error") return result.message;
    const { bytes, maxTimestamp } = result;
    const overheadBytes = bytes - this.#bytes;
    const uploadedAt = this.#host.logs.clock.stamp;
    this.chunks.push({ ...draft, bytes, overheadBytes, maxTimestamp, uploadedAt });
    this.totals.batchBytes += this.#bytes;
    this.totals.snapshotBytes = producers.byteLength;
    this.#bytes = 0;
    io.stats.uploadedBytes += bytes;
    return null;
  }
}

/** Takes new IDs for the manifests. */
export function foldTaskOf(host: UploadHost, slot: Slot, range: RemoteRange, fanout: number) {
  const ids = Array.from({ length: manifestsPerFoldMax }, () => host.logs.chunks.nextId(slot));
  return { kind: "fold", range, ids, metadataIndex: host.env.image.index, fanout } as const;
}

/** Returns the first part, and the batches of later parts that continue it without a gap. */
export function joinParts(parts: readonly ReadOutcome[]): Runs {
  const first = elementAt(parts, 0);
  const runs = [first.records];
  let { nextOffset } = first;
  for (const part of parts.slice(1)) {
    const batch = [...batchesOf(part.records)].find(
      (each) => batchBaseOffset(viewOf(each), 0) === nextOffset,
    );
    if (batch === undefined) continue;
    runs.push(part.records.subarray(batch.byteOffset - part.records.byteOffset));
    nextOffset = part.nextOffset;
  }
  return { runs, nextOffset };
}
