// The part of a partition that is stored in the bucket, as the metadata describes it (ADR 43). It
// overlaps the tail by the local retention.
//
//   log start                 end of the prefix        remote end        high watermark
//       | chunk     | chunk     | chunk     | chunk      |                       bucket
//                               | tail                                    |      replicas

import { elementAt } from "../../base/arrays.ts";
import type { ChunkId } from "../host/chunk_tasks.ts";
import type { Chunk } from "./prefix.ts";

export interface RemoteChunk extends Chunk {
  /** The cluster that uploaded it: 0 for this one, or its position in `ancestors`, from 1. */
  readonly origin: number;
  /** The uploader's metadata index. If a snapshot from then on lacks the topic, it was deleted. */
  readonly metadataIndex: number;
  /** Unix ms. */
  readonly uploadedAt: number;
}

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

/** Replaces the chunks that end in (from, to] with `chunks`, and all other fields. */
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
  /** The metadata index of that cluster's snapshot. */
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
  let [low, high] = [0, chunks.length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (elementAt(chunks, middle).end > offset) high = middle;
    else low = middle + 1;
  }
  return low;
}

export function applyRemoteChange(log: RemoteLog, change: RemoteLogChange): RemoteLog {
  const { from, to, version, compactedTo, restoredEnds } = change;
  const before = log.chunks.slice(0, chunkIndexAt(log.chunks, from));
  const after = log.chunks.slice(chunkIndexAt(log.chunks, to));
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
