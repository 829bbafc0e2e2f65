// The part of a partition that is stored in the bucket, as the metadata describes it (ADR 43). It
// overlaps the tail by the local retention.
//
//   log start                 end of the prefix        remote end        high watermark
//       | chunk     | chunk     | chunk     | chunk      |                       bucket
//                               | tail                                    |      replicas
//
// An entry can also be a manifest, which stands for a run of chunks and lists them in the bucket
// (ADR 43). Only the remote worker looks inside.

import { countLeading, elementAt } from "../../base/arrays.ts";
import type { ChunkId } from "../host/chunk_tasks.ts";
import { type Chunk, totalBatchBytes, totalBytes } from "./prefix.ts";

/** A manifest has the sums and maxima of its chunks, which may include some that it no longer covers. */
export interface RemoteChunk extends Chunk {
  /** The cluster that uploaded it: 0 for this one, or its position in `ancestors`, from 1. */
  readonly origin: number;
  /** The uploader's metadata index. If a snapshot from then on lacks the topic, it was deleted. */
  readonly metadataIndex: number;
  /** Unix ms. */
  readonly uploadedAt: number;
  /** 0 for a chunk. A manifest is one level above the highest entry that it lists. */
  readonly level: number;
  /** The number of chunks. */
  readonly count: number;
  /** The size of a manifest's own object. */
  readonly manifestBytes: number;
}

/** The fields that make an entry a single chunk. */
export const singleChunk = { level: 0, count: 1, manifestBytes: 0 } as const;

export interface RemoteLog {
  /** Increases with each commit. No chunk with a lower id can be added afterward. */
  readonly version: ChunkId;
  /** In offset order, from the log start offset on. They end at or below the last stable offset. */
  readonly chunks: readonly RemoteChunk[];
  /** The end of the last compacted prefix that was uploaded. */
  readonly compactedTo: number;
  /** The log end offset after the restore from each ancestor. A missing element is 0. */
  readonly restoredEnds: readonly number[];
}

/**
 * Replaces the entries that end in (from, to] with `chunks`, and all other fields. What a manifest
 * has below `from` stays.
 */
export interface RemoteLogChange extends RemoteLog {
  readonly from: number;
  readonly to: number;
}

export const emptyRemoteLog: RemoteLog = {
  version: { epoch: 0, sequence: 0 },
  chunks: [],
  compactedTo: 0,
  restoredEnds: [],
};

/** Where this cluster's data came from (ADR 44). */
export interface RestoreState {
  /** Cluster IDs, oldest first. This cluster was restored from the last one. */
  readonly ancestors: readonly string[];
  /** The metadata index of that cluster's snapshot, or 0 if a recovery dropped some of its chunks. */
  readonly snapshot: number;
  /** A restore consists of `stepCount` metadata entries, of which `step` are committed. */
  readonly step: number;
  readonly stepCount: number;
}

export const neverRestored: RestoreState = { ancestors: [], snapshot: 0, step: 0, stepCount: 0 };

/** Bounds the size of a metadata record. */
const chunksPerChange = 4096;

/** Returns the index of the first chunk that ends above `offset`, or the number of chunks. */
export function chunkIndexAt(chunks: readonly Chunk[], offset: number): number {
  return countLeading(chunks.length, (i) => elementAt(chunks, i).end <= offset);
}

export function isManifest({ level }: RemoteChunk): boolean {
  return level > 0;
}

export function chunksFrom(chunks: readonly RemoteChunk[], offset: number): readonly RemoteChunk[] {
  return chunks.slice(chunkIndexAt(chunks, offset));
}

/**
 * Returns the entries up to `end`. A manifest that contains `end` is cut there, so `end` must then be
 * the end of a chunk. `start` is where the first entry begins.
 */
export function chunksBelow(chunks: readonly RemoteChunk[], end: number, start = 0): RemoteChunk[] {
  const index = chunkIndexAt(chunks, end);
  const below = chunks.slice(0, index);
  const next = chunks[index];
  const isCut = next !== undefined && isManifest(next) && end > (below.at(-1)?.end ?? start);
  return isCut ? [...below, { ...next, end }] : below;
}

/** The entry of a manifest that lists `chunks`, apart from its name and size. */
export function summarize(chunks: readonly RemoteChunk[]): RemoteChunk {
  const maxOf = (field: keyof RemoteChunk): number =>
    chunks.reduce((max, chunk) => Math.max(max, chunk[field]), -1);
  return {
    ...elementAt(chunks, chunks.length - 1),
    bytes: totalBytes(chunks),
    overheadBytes: totalBytes(chunks) - totalBatchBytes(chunks),
    maxTimestamp: maxOf("maxTimestamp"),
    uploadedAt: maxOf("uploadedAt"),
    level: maxOf("level") + 1,
    count: chunkCount(chunks),
  };
}

export function chunkCount(chunks: readonly RemoteChunk[]): number {
  return chunks.reduce((sum, { count }) => sum + count, 0);
}

export function applyRemoteChange(log: RemoteLog, change: RemoteLogChange): RemoteLog {
  const { from, to, version, compactedTo, restoredEnds } = change;
  const before = chunksBelow(log.chunks, from);
  const after = chunksFrom(log.chunks, to);
  return { version, chunks: before.concat(change.chunks, after), compactedTo, restoredEnds };
}

/** Yields changes that build `log` from an empty one. */
export function* remoteChangesOf(log: RemoteLog): Generator<RemoteLogChange> {
  for (let at = 0; at === 0 || at < log.chunks.length; at += chunksPerChange) {
    const from = log.chunks[at - 1]?.end ?? 0;
    yield { ...log, chunks: log.chunks.slice(at, at + chunksPerChange), from, to: from };
  }
}

/** Returns `log` as it continues at offset `end` in a new cluster, which has `origin` ancestors. */
export function inheritRemoteLog(log: RemoteLog, origin: number, end: number): RemoteLog {
  const earlierEnds = Array.from({ length: origin - 1 }, (_, i) => log.restoredEnds[i] ?? 0);
  const chunks = log.chunks.map((chunk) => (chunk.origin === 0 ? { ...chunk, origin } : chunk));
  return { version: log.version, chunks, compactedTo: 0, restoredEnds: [...earlierEnds, end] };
}
