// The compacted part of a partition, as the metadata describes it. Offsets below `end` are stored in
// chunk files, and the rest (the tail) in the replicated log. Replication never sees a gap.
//
//   log start                                  end                     high watermark
//       | chunk         | chunk      | chunk    | tail                  |

import { assert } from "../../base/assert.ts";
import type { ChunkId } from "../host/chunk_tasks.ts";
import { copysetAt, replicasAt } from "./copyset.ts";
import { epochContaining, type PartitionEpochs, reassignedPlacement } from "./epochs.ts";
import type { NodeId } from "../../base/ids.ts";

/** Covers the offsets from the previous chunk's end. A missing offset was removed on purpose. */
export interface Chunk extends ChunkId {
  readonly end: number;
  /** Size of the file. */
  readonly bytes: number;
  /** The part of `bytes` that is index and producer state. 0 if it was not recorded. */
  readonly overheadBytes: number;
  /** Unix ms, or -1 if no record has a timestamp. */
  readonly maxTimestamp: number;
}

/** What placing and copying need of a chunk, or of a run of the key index. */
export type PlacedFile = Pick<Chunk, "epoch" | "sequence" | "end" | "bytes">;

/** When the prefix was committed, tombstones below `end` had been in it for at least `ageMs`. */
export interface TombstoneAge {
  /** The offset of the first of them that no earlier entry covers, or 0 if that is unknown. */
  readonly start: number;
  readonly end: number;
  readonly ageMs: number;
}

/** Every node has deleted what the markers below `end` erase. The bytes may still be in files and objects. */
export interface ErasureStep {
  readonly end: number;
  /** When every node's store must have removed those bytes from its files, in Unix ms. */
  readonly dueAt: number;
  /** An object that was uploaded from this metadata index on has none of them. */
  readonly metadataIndex: number;
}

/** How far the erasures of a partition have come (ADR 416). */
export interface ErasureProgress {
  /** When this cluster began to erase in the partition, in Unix ms. */
  readonly startedAt: number;
  /** The end of the last marker that a complete pass has applied, or 0. */
  readonly markedTo: number;
  /** No file and no object has a record that a marker below this offset erases. At most `markedTo`. */
  readonly erasedTo: number;
  /** In offset order. Each ends above `erasedTo`, and at or below `markedTo`. */
  readonly steps: readonly ErasureStep[];
}

export interface Prefix {
  /** Increases with each commit. No chunk with a lower id can be added afterward. */
  readonly version: ChunkId;
  /** A batch boundary at or below the last stable offset. Never decreases. */
  readonly end: number;
  /** In offset order, without those below the log start. The last has the producer state at `end`. */
  readonly chunks: readonly Chunk[];
  /** In offset order, and so oldest first. */
  readonly tombstones: readonly TombstoneAge[];
  /** When a pass last extended it, in Unix ms; 0 before the first. */
  readonly cleanedAt: number;
  /**
   * The batches from `localEndOf` on are only in the bucket; see remote_log.ts. The chunk at `end` then
   * holds nothing but the producer state, and after a restore there is none. Earlier chunks are what
   * the cleaner has downloaded (ADR 34).
   */
  readonly isRemote: boolean;
  /**
   * The first offset whose key may have older records in the prefix, or -1. It came from the bucket,
   * or from a pass that is not complete.
   */
  readonly dirtyStart: number;
  /** No record below this offset is superseded by one in [dirtyStart, localEndOf). */
  readonly cleanedTo: number;
  /**
   * The base offset of the first batch that a pass kept without decoding it, or -1. The two fields
   * above say nothing about the keys from there on, and no entry of `tombstones` ends after it.
   */
  readonly unreadableAt: number;
  /** The end of the last tombstone that a complete pass has removed, or 0 if that was not recorded. */
  readonly expiredTo: number;
  /** Null unless the topic is erasable, and until the cleaner's first visit. */
  readonly erasure: ErasureProgress | null;
}

export const emptyPrefix: Prefix = {
  version: { epoch: 0, sequence: 0 },
  end: 0,
  chunks: [],
  tombstones: [],
  cleanedAt: 0,
  isRemote: false,
  dirtyStart: -1,
  cleanedTo: 0,
  unreadableAt: -1,
  expiredTo: 0,
  erasure: null,
};

/** The prefix of a new cluster whose offsets below `end` are only in the bucket. */
export function restoredPrefix(end: number): Prefix {
  return { ...emptyPrefix, end, isRemote: true, dirtyStart: 0 };
}

/** The end of the chunks that hold batches. */
export function localEndOf({ isRemote, chunks, end }: Prefix): number {
  return isRemote ? (chunks.findLast((chunk) => chunk.end < end)?.end ?? 0) : end;
}

/** What the cleaner has downloaded of a remote prefix, as a prefix of its own. A local one is whole. */
export function localPartOf(prefix: Prefix): Prefix {
  if (!prefix.isRemote) return prefix;
  const end = localEndOf(prefix);
  const chunks = prefix.chunks.filter((chunk) => chunk.end <= end);
  return { ...prefix, end, chunks, isRemote: false };
}

/** Replaces the local part of `prefix`. The result is remote until that part reaches its end. */
export function withLocalPart(prefix: Prefix, local: Prefix): Prefix {
  const { end } = prefix;
  if (local.end >= end) return local;
  const chunks = [...local.chunks, ...prefix.chunks.filter((chunk) => chunk.end === end)];
  const dirtyStart = local.dirtyStart < 0 ? local.end : local.dirtyStart;
  return { ...local, end, chunks, isRemote: true, dirtyStart };
}

/** Whether the prefix has a batch from `logStart` on that a pass could not decode, and that starts below `end`. */
export function hasUnreadableBelow(
  { unreadableAt }: Prefix,
  logStart: number,
  end: number,
): boolean {
  return unreadableAt >= logStart && unreadableAt < end;
}

export function compareIds(a: ChunkId, b: ChunkId): number {
  return a.epoch - b.epoch || a.sequence - b.sequence;
}

export function totalBytes(chunks: readonly Chunk[]): number {
  return chunks.reduce((sum, { bytes }) => sum + bytes, 0);
}

/** The size that counts for retention. */
export function totalBatchBytes(chunks: readonly Chunk[]): number {
  return chunks.reduce((sum, { bytes, overheadBytes }) => sum + bytes - overheadBytes, 0);
}

/**
 * A chunk is stored on the copyset of its last offset, so it moves together with that offset's epoch.
 * `targets` is its copyset after the reassignment in progress, and empty if there is none.
 */
function placeChunk(epochs: PartitionEpochs, { end }: PlacedFile) {
  // The epochs of offsets that were once remote are gone.
  const placement = (epochContaining(epochs, end - 1) ?? epochs.ranges[0])?.placement;
  assert(placement !== undefined, "a partition has an epoch");
  const target = reassignedPlacement(epochs, placement);
  return {
    copyset: replicasAt(placement, end - 1),
    quorum: Math.max(placement.writeQuorum, Math.floor(placement.table.width / 2) + 1),
    targets: target === null ? [] : copysetAt(target, end - 1),
  };
}

/** The nodes that should store a chunk, which must end above the log start offset. */
export function replicasOf(epochs: PartitionEpochs, chunk: PlacedFile): readonly NodeId[] {
  const { copyset, targets } = placeChunk(epochs, chunk);
  return [...new Set([...copyset, ...targets])];
}

/**
 * Whether a new chunk may be committed: a write quorum and a majority store it. So must every target
 * of a reassignment, because a target may already have reported that it caught up.
 */
export function isReplicated(
  epochs: PartitionEpochs,
  chunk: PlacedFile,
  isStoredOn: (node: NodeId) => boolean,
): boolean {
  const { copyset, quorum, targets } = placeChunk(epochs, chunk);
  return copyset.filter(isStoredOn).length >= quorum && targets.every(isStoredOn);
}
