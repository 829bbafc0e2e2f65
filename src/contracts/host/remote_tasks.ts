// The work on the bucket that the core delegates to its host.

import { elementAt } from "../../base/arrays.ts";
import { isManifest, type RemoteChunk } from "../log/remote_log.ts";
import type { ChunkError, ChunkId, ChunkName, ChunkQuery } from "./chunk_tasks.ts";

export interface RemoteSettings {
  /** The target size of an object. */
  readonly chunkBytes: number;
  readonly cacheBytes: number;
  readonly manifests: ManifestLimits;
  readonly uploadIntervalMs: number;
  readonly snapshotIntervalMs: number;
  readonly snapshotRetentionMs: number;
  readonly cleanupIntervalMs: number;
  /** The IDs of the clusters that the operator has declared gone for good. */
  readonly retiredClusters: readonly string[];
}

interface ManifestLimits {
  /** A partition with more entries than this in the metadata folds them. At least 2. */
  readonly entriesMax: number;
  /** The number of entries in a full manifest. */
  readonly fanout: number;
}

export const manifestLimits: ManifestLimits = { entriesMax: 9, fanout: 256 };

/** Divides the cache between the worker's object ranges and the results that the core holds. */
export function cacheSizesOf(cacheBytes: number) {
  return {
    rangeBytes: Math.ceil((2 * cacheBytes) / 3),
    fetchBytes: Math.ceil(cacheBytes / 3),
    /** One read, unless its first batch is larger. */
    readBytesMax: Math.min(4 * 1024 * 1024, Math.ceil(cacheBytes / 12)),
  };
}

/** Identifies a chunk in the bucket. A name never gets other content. */
export interface ObjectName extends ChunkName {
  readonly cluster: string;
  readonly metadataIndex: number;
}

export interface RemoteObject extends ObjectName {
  readonly bytes: number;
}

/** Consecutive entries of a remote log. The first one counts from offset `from`. */
export interface RemoteRange extends Pick<ChunkName, "topic" | "partition"> {
  /** The cluster IDs, indexed by `RemoteChunk.origin`. */
  readonly clusters: readonly string[];
  readonly from: number;
  readonly chunks: readonly RemoteChunk[];
}

export function objectOf(
  { clusters, topic, partition }: RemoteRange,
  chunk: RemoteChunk,
): RemoteObject {
  const { origin, epoch, sequence, metadataIndex } = chunk;
  const bytes = isManifest(chunk) ? chunk.manifestBytes : chunk.bytes;
  const cluster = elementAt(clusters, origin);
  return { cluster, topic, partition, epoch, sequence, metadataIndex, bytes };
}

/** The key below the path of storage.remote.url. */
export function objectKey(name: ObjectName): string {
  const { cluster, topic, partition, epoch, sequence, metadataIndex } = name;
  return `chunks/${cluster}/${topic}/${partition}/${epoch}-${sequence}-${metadataIndex}`;
}

export interface RestoreOptions {
  /** The ID of the old cluster. Required if the bucket has several. */
  readonly from?: string;
  /** The metadata index of a snapshot. Defaults to the newest. */
  readonly snapshot?: number;
  /** Caps the replication factor of the restored topics. */
  readonly replicationFactor?: number;
  /** Continues if objects are missing. Reading their offsets then fails. */
  readonly allowMissing?: boolean;
  readonly dryRun?: boolean;
}

export interface RestoreReport {
  readonly from: string;
  readonly snapshot: number;
  /** When the snapshot was taken, in Unix ms. */
  readonly takenAt: number;
  readonly missingObjects: number;
  /** Offsets [startOffset, endOffset) are restored, from `bytes` of objects. */
  readonly partitions: {
    readonly topic: string;
    readonly partition: number;
    readonly startOffset: number;
    readonly endOffset: number;
    readonly bytes: number;
  }[];
}

export type RestoreStatus =
  | { readonly state: "idle" }
  /** Counts objects while checking, and then metadata entries. */
  | { readonly state: "checking" | "committing"; readonly done: number; readonly total: number }
  | { readonly state: "completed"; readonly report: RestoreReport }
  | { readonly state: "failed"; readonly error: string };

/**
 * The host starts tasks in order, and copies the buffers that it needs after the call. `upload`
 * identifies one of several concurrent uploads.
 */
export type RemoteTask =
  /** Adds batches to the chunk in memory. Without `isFirst`, fails if there is no such chunk. */
  | {
      readonly kind: "append";
      readonly upload: number;
      readonly isFirst: boolean;
      readonly batches: Uint8Array;
    }
  /** Stores that chunk in the bucket. After a failure the object may exist, or appear later. */
  | {
      readonly kind: "put";
      readonly upload: number;
      readonly name: ObjectName;
      readonly producers: Uint8Array;
      /** The start and end offset of each run of aborted batches, in order. */
      readonly aborted: readonly number[];
    }
  | { readonly kind: "discard"; readonly upload: number }
  /** Queries the range's first entry. The others are for read-ahead. */
  | {
      readonly kind: "read";
      readonly range: RemoteRange;
      readonly query: RemoteQuery;
      readonly skipsAborted: boolean;
      /** Returns no batches if the first few chunks of a manifest have none. */
      readonly isBrief?: boolean;
      /** In round robin, owners read large batches. Without one, the topic is the owner. */
      readonly owner?: string | undefined;
    }
  /** Opens the range's manifests until its first entry is a chunk. */
  | { readonly kind: "open"; readonly range: RemoteRange }
  /** Stores a manifest for the range. It takes one or more of the unused `ids`. */
  | {
      readonly kind: "fold";
      readonly range: RemoteRange;
      readonly ids: readonly ChunkId[];
      readonly metadataIndex: number;
      readonly fanout: number;
      /** Lists a missing or corrupt manifest of the range as it is, instead of failing. */
      readonly keepsUnreadable: boolean;
    }
  /**
   * Looks for an object of the partition that its whole remote log `range` does not list, and that an
   * ancestor uploaded, or this cluster before `metadataIndex`.
   */
  | { readonly kind: "find-replaced"; readonly range: RemoteRange; readonly metadataIndex: number }
  /** Lists the markers and claims. "absent": `marker` is not empty, and is missing. */
  | { readonly kind: "probe"; readonly marker: string }
  /** Stores a marker or a claim, and then deletes the `replaced` ones. */
  | { readonly kind: "put-marker"; readonly marker: string; readonly replaced: readonly string[] }
  /** Writes, reads, lists and deletes `prefix + name`. Deletes the other objects in `prefix` too. */
  | { readonly kind: "check"; readonly prefix: string; readonly name: string }
  /** Uploads the metadata, or deletes old snapshots and garbage. `wall` is Unix ms. */
  | { readonly kind: "snapshot" | "cleanup"; readonly wall: number }
  /** A restore is one open-restore, check-restore until it is done, and one plan-restore. */
  | { readonly kind: "open-restore"; readonly options: RestoreOptions }
  | { readonly kind: "check-restore" | "plan-restore" };

/** The tasks that need a current metadata image. */
export const metadataTasks: readonly RemoteTask["kind"][] = ["snapshot", "cleanup", "open-restore"];

export type RemoteQuery = Exclude<ChunkQuery, { kind: "file" }>;

/** A retired cluster whose newest snapshot may have records that this cluster's snapshots lack. */
export interface UncoveredCluster {
  readonly cluster: string;
  /** One such partition, as `topic/partition`. */
  readonly partition: string;
}

export interface BucketProblem {
  readonly message: string;
  readonly remedy: string;
}

export type RemoteResult =
  | ChunkError
  | { readonly kind: "append" | "discard" | "put-marker" | "snapshot" | "open-restore" }
  /** `uncovered` explains why the objects of the retired clusters were kept. */
  | { readonly kind: "cleanup"; readonly uncovered: UncoveredCluster | null }
  /** The cluster that uploaded such an object, or null. */
  | { readonly kind: "find-replaced"; readonly cluster: string | null }
  | { readonly kind: "probe"; readonly markers: readonly string[] }
  | { readonly kind: "check"; readonly problem: BucketProblem | null }
  | { readonly kind: "put"; readonly bytes: number; readonly maxTimestamp: number }
  /** `bytes` is valid only during the step. */
  | { readonly kind: "read"; readonly bytes: Uint8Array }
  | { readonly kind: "open"; readonly chunks: readonly RemoteChunk[] }
  | { readonly kind: "fold"; readonly manifest: RemoteChunk }
  /** Counts objects. */
  | {
      readonly kind: "check-restore";
      readonly found: number;
      readonly total: number;
      readonly isDone: boolean;
    }
  /** Each entry is a batch of metadata records for a `restore` command. */
  | {
      readonly kind: "plan-restore";
      readonly entries: readonly Uint8Array[];
      readonly report: RestoreReport;
    };

export type RemoteResultOf<T extends RemoteTask> = (RemoteResult & Pick<T, "kind">) | ChunkError;
