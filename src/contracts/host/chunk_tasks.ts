// The work on chunk files that the core delegates to its host. A chunk is an immutable, checksummed
// file with the compacted batches of one offset range. Its format is private to the host. The runs of a
// key index (log/key_index.ts) are stored, copied and deleted by the same tasks.

import type { PartitionIndex, TopicId } from "../../base/ids.ts";

/** The writer's leader epoch and a counter. Within a partition, an id never gets other content. */
export interface ChunkId {
  readonly epoch: number;
  readonly sequence: number;
}

export interface ChunkName extends ChunkId {
  readonly topic: TopicId;
  readonly partition: PartitionIndex;
}

/**
 * Looks up keys in a run. `probes` has pairs of a digest and an offset. The result has pairs of a probe's
 * index and an offset, at most `countMax` for each probe: ascending from its offset on, or descending from
 * below it.
 */
export type KeyQuery = { readonly probes: Float64Array; readonly countMax: number } & (
  | { readonly kind: "keys-from" }
  | { readonly kind: "keys-before" }
);

/** Each returns pairs of float64s. */
export type RunQuery =
  | KeyQuery
  /** The digests and offsets in the whole pages from byte position `from` on, sorted. */
  | { readonly kind: "entries"; readonly from: number; readonly bytesMax: number };

/** Reads that a node also serves to its peers. Each returns bytes, which may be empty. */
export type ChunkQuery =
  /** Whole batches from the first that ends after `from`: at most `bytesMax`, but at least one. */
  | { readonly kind: "batches"; readonly from: number; readonly bytesMax: number }
  /** Like `Effects.lookup`: an uncompressed batch with the matching record at or above `from`. */
  | {
      readonly kind: "timestamp" | "max-timestamp";
      readonly from: number;
      readonly value: number;
      /** Owners are served in round robin. A peer gets its hash. Without one, the topic is the owner. */
      readonly owner?: string | undefined;
    }
  /** The producer snapshot that `finish-chunk` stored. */
  | { readonly kind: "producers" }
  /** Unverified file contents from byte position `from`, for an `import` on another node. */
  | { readonly kind: "file"; readonly from: number; readonly bytesMax: number };

/** The producer's transactional batches in [firstOffset, lastOffset] are aborted. */
export interface AbortedRange {
  readonly producerId: number;
  readonly firstOffset: number;
  readonly lastOffset: number;
}

/** The host owns a task's buffers, and may transfer them to another thread. */
export type ChunkTask =
  /** Lists the complete chunks, all durable, and removes temporary files. Precedes every write. */
  | { readonly kind: "list" }
  | { readonly kind: "read"; readonly chunk: ChunkName; readonly query: ChunkQuery | RunQuery }
  /** Checks every byte of the file. */
  | { readonly kind: "verify"; readonly chunk: ChunkName }
  /**
   * Writes the next part of a copy; position 0 starts over. The last part verifies the file, syncs
   * it and atomically replaces any existing one. Different chunks may be imported concurrently.
   */
  | {
      readonly kind: "import";
      readonly chunk: ChunkName;
      readonly position: number;
      readonly bytes: Uint8Array;
      readonly isLast: boolean;
    }
  /**
   * Appends to a new run at byte `position`. `entries` has float64 pairs of a digest and an offset, in any
   * order, which all sort after those of earlier tasks. The last task makes the run durable.
   */
  | {
      readonly kind: "write-run";
      readonly chunk: ChunkName;
      readonly position: number;
      readonly baseOffset: number;
      readonly entries: Uint8Array;
      readonly isLast: boolean;
    }
  /** Removes the chunk and any partial import of it. Succeeds if there is neither. */
  | { readonly kind: "delete"; readonly chunk: ChunkName }
  /** Fails unless `bytes` more fit on the disk beside the space that the log needs. */
  | { readonly kind: "check-space"; readonly bytes: number }
  | (CleanerTask & { readonly pass: number });

/** Each pass has a number, and runs one task at a time between begin-pass and end-pass. */
export type CleanerTask =
  | {
      readonly kind: "begin-pass";
      /** Memory for the key map (log.cleaner.dedupe.buffer.size). */
      readonly mapBytesMax: number;
      /** Keys below this offset are not mapped. It may be inside a batch. */
      readonly mapFrom: number;
      /** Upper bound on the number of records that will be mapped. */
      readonly recordsMax: number;
      /** Tombstones and control batches below this offset are removed. */
      readonly expiredBelow: number;
      /** These batches are neither mapped nor retained. */
      readonly aborted: readonly AbortedRange[];
      /** Only an erasure marker supersedes the earlier records of its key (ADR 415). */
      readonly mapsMarkersOnly?: boolean;
      /** Indexed by `Codec`. */
      readonly compressionLevels: readonly number[];
    }
  /** Maps each key to its highest offset. Only the first batch can be mapped in part. */
  | { readonly kind: "map"; readonly batches: Uint8Array }
  /** Checks whether `filter` would remove a record. */
  | { readonly kind: "scan"; readonly batches: Uint8Array }
  /** Appends the surviving records to the chunk being written, in offset order. */
  | { readonly kind: "filter"; readonly batches: Uint8Array }
  /** Makes the chunk being written, which may have no batches, durable under this name. */
  | { readonly kind: "finish-chunk"; readonly chunk: ChunkName; readonly producers: Uint8Array }
  /** Frees the key map and discards an unfinished chunk. */
  | { readonly kind: "end-pass" };

/** "absent" means that the file does not exist. An I/O error or a full disk is "failed". */
export interface ChunkError {
  readonly kind: "error";
  readonly status: "absent" | "corrupt" | "failed";
  /** The task failed because the disk cannot read the chunk file. */
  readonly isUnreadable?: boolean;
  readonly message: string;
}

/** The core owns a result's buffers. */
export type ChunkResult =
  | ChunkError
  /** `corrupt` has those of the chunks that have failed a read, even before a restart. */
  | {
      readonly kind: "list";
      readonly chunks: readonly ChunkName[];
      readonly corrupt?: readonly ChunkName[];
    }
  | { readonly kind: "read"; readonly bytes: Uint8Array }
  | { readonly kind: "verify" | "import" | "delete" | "check-space" | "begin-pass" | "end-pass" }
  /** The size of the run so far. */
  | { readonly kind: "write-run"; readonly bytes: number }
  /** Fewer bytes than were passed mean that the map is full. The first batch always counts. */
  | {
      readonly kind: "map";
      readonly mappedBytes: number;
      /** The first offset that is not mapped, if the map filled up inside the first batch. */
      readonly fullAt: number | null;
      /** The range of the tombstones and control batches that the pass has mapped so far. */
      readonly tombstones: { readonly start: number; readonly end: number };
      /** Base offsets of the batches that count as mapped, but could not be decompressed. */
      readonly unreadable: readonly number[];
    }
  | { readonly kind: "scan"; readonly isChanged: boolean; readonly unreadable: readonly number[] }
  | {
      readonly kind: "filter";
      /** Size of the batches that this task appended. */
      readonly retainedBytes: number;
      /** Base offsets of undecodable batches. They are retained, as are all later tombstones. */
      readonly unreadable: readonly number[];
    }
  /** The file's size, and its highest record timestamp or -1. */
  | { readonly kind: "finish-chunk"; readonly bytes: number; readonly maxTimestamp: number };

export type ChunkResultOf<T extends ChunkTask> = (ChunkResult & Pick<T, "kind">) | ChunkError;
