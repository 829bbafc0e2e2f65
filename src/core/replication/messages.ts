// Messages between nodes about partitions. The decoder checks ranges; the receiving state machine
// checks epochs and fences.
//
// `slot` is local to a process. On the wire a partition is its topic id and index.

import type {
  AbortedRange,
  ChunkError,
  ChunkId,
  ChunkQuery,
} from "../../contracts/host/chunk_tasks.ts";
import type { ReplicaBatch } from "../../contracts/log/replica_batch.ts";
import type { LeaderEpoch, Offset, Slot } from "../../base/ids.ts";
import type { LookupBy } from "../../contracts/host/node_contract.ts";

/** Numbers per batch in a digest: base offset, count, checksum. */
export const digestStride = 3;
export const noDigest = new Float64Array(0);

/** Leader to member: store this batch. */
export interface StoreMessage extends ReplicaBatch {
  readonly kind: "store";
  readonly slot: Slot;
  readonly epoch: LeaderEpoch;
  readonly highWatermark: Offset;
}

export type PeerMessage =
  | StoreMessage
  /** Acknowledges `store`: durable at the topic's level, and counts toward the write quorum. */
  | {
      readonly kind: "stored";
      readonly slot: Slot;
      readonly epoch: LeaderEpoch;
      readonly base: Offset;
      readonly incarnation: number;
    }
  /** Acknowledges a committed batch of a fenced epoch. Does not count toward the write quorum. */
  | {
      readonly kind: "backfilled";
      readonly slot: Slot;
      readonly epoch: LeaderEpoch;
      readonly base: Offset;
      readonly incarnation: number;
    }
  /** Rejects `store`: the epoch is below the member's fence. */
  | {
      readonly kind: "fenced-off";
      readonly slot: Slot;
      readonly epoch: LeaderEpoch;
      readonly fence: LeaderEpoch;
    }
  /** The member may have lost batches of this epoch, and needs the leader to start a new one. */
  | { readonly kind: "in-limbo"; readonly slot: Slot; readonly epoch: LeaderEpoch }
  /** Leader to member: the high watermark has advanced. */
  | {
      readonly kind: "release";
      readonly slot: Slot;
      readonly epoch: LeaderEpoch;
      readonly highWatermark: Offset;
    }
  /** New leader to member: fence the `target` epoch and report its tail. */
  | {
      readonly kind: "seal";
      readonly slot: Slot;
      /** The recovering epoch. */
      readonly by: LeaderEpoch;
      readonly target: LeaderEpoch;
    }
  | {
      readonly kind: "sealed";
      readonly slot: Slot;
      readonly by: LeaderEpoch;
      readonly target: LeaderEpoch;
      readonly highWatermark: Offset;
      /** If true, a batch missing from the digest may have been lost rather than never stored. */
      readonly limbo: boolean;
      readonly incarnation: number;
      /** Durable batches of the target from the member's high watermark on. */
      readonly digest: Float64Array;
    }
  /** Rejects a recovery request whose epoch is below the member's fence. */
  | {
      readonly kind: "preempted";
      readonly slot: Slot;
      readonly by: LeaderEpoch;
      readonly fence: LeaderEpoch;
    }
  | (ReplicaBatch & {
      readonly kind: "recovery-store";
      readonly slot: Slot;
      readonly by: LeaderEpoch;
      readonly target: LeaderEpoch;
    })
  | {
      readonly kind: "recovery-stored";
      readonly slot: Slot;
      readonly by: LeaderEpoch;
      readonly target: LeaderEpoch;
      readonly base: Offset;
      readonly incarnation: number;
    }
  /**
   * Requests the batches in [base, end). The response may have only the first few. `by` is the
   * recovering epoch, or 0 for repair.
   */
  | {
      readonly kind: "batch-request";
      readonly slot: Slot;
      readonly epoch: LeaderEpoch;
      readonly base: Offset;
      readonly end: Offset;
      readonly by: LeaderEpoch;
    }
  | {
      readonly kind: "batch-response";
      readonly slot: Slot;
      readonly epoch: LeaderEpoch;
      readonly base: Offset;
      readonly by: LeaderEpoch;
      /** Null if the member has lost the batch or cannot read it. */
      readonly replica: ReplicaBatch | null;
    }
  /** Requests the digest of a sealed epoch's batches with base offsets in [from, to). */
  | {
      readonly kind: "digest-request";
      readonly slot: Slot;
      readonly epoch: LeaderEpoch;
      readonly from: Offset;
      readonly to: Offset;
    }
  | {
      readonly kind: "digest-response";
      readonly slot: Slot;
      readonly epoch: LeaderEpoch;
      readonly from: Offset;
      readonly to: Offset;
      /** If true, the digest may be incomplete. */
      readonly limbo: boolean;
      readonly digest: Float64Array;
    }
  | {
      readonly kind: "read";
      readonly request: number;
      readonly slot: Slot;
      readonly offset: Offset;
      /** A soft limit: at least one batch is returned. */
      readonly bytesMax: number;
      readonly highWatermarkEpoch: LeaderEpoch;
      readonly highWatermark: Offset;
    }
  | {
      readonly kind: "read-response";
      readonly request: number;
      readonly slot: Slot;
      readonly result: ReadResult;
    };

/** Stores and loads idempotent producer state; see `partition/producer_loader.ts`. */
type ProducerMessage =
  /** The producer state after all batches below `at`, written by the leader of `epoch`. */
  | {
      readonly kind: "producer-snapshot";
      readonly slot: Slot;
      readonly epoch: LeaderEpoch;
      readonly at: Offset;
      readonly state: Uint8Array;
    }
  /** Requests the newest producer snapshot. */
  | { readonly kind: "snapshot-request"; readonly slot: Slot; readonly request: number }
  /** `at` is 0 if there is none. Unless `isConclusive`, the member may have lost a newer one. */
  | {
      readonly kind: "snapshot-response";
      readonly slot: Slot;
      readonly request: number;
      readonly isConclusive: boolean;
      readonly epoch: LeaderEpoch;
      readonly at: Offset;
      readonly state: Uint8Array;
    }
  /** Requests the headers of the batches with base offsets in [from, limit). */
  | {
      readonly kind: "headers-request";
      readonly slot: Slot;
      readonly request: number;
      readonly from: Offset;
      readonly limit: Offset;
    }
  /**
   * One page, as in `HeadersOutcome`. The next starts at `next`, which is 0 after an I/O
   * error.
   */
  | {
      readonly kind: "headers-response";
      readonly slot: Slot;
      readonly request: number;
      readonly isConclusive: boolean;
      readonly next: Offset;
      readonly headers: Uint8Array;
    };

/** Timestamp lookup. Each member searches the batches that it stores. */
type LookupMessage =
  | {
      readonly kind: "lookup-request";
      readonly slot: Slot;
      readonly request: number;
      readonly by: LookupBy;
      readonly value: number;
      readonly from: Offset;
      readonly limit: Offset;
    }
  /** `batch` is decompressed, or empty if nothing matches. */
  | {
      readonly kind: "lookup-response";
      readonly slot: Slot;
      readonly request: number;
      readonly isConclusive: boolean;
      readonly batch: Uint8Array;
    };

/** Reads and replicates compacted data; see `partition/compaction`. */
type ChunkMessage =
  | {
      readonly kind: "chunk-request";
      readonly slot: Slot;
      readonly request: number;
      readonly chunk: ChunkId;
      readonly query: ChunkQuery;
    }
  | {
      readonly kind: "chunk-response";
      readonly slot: Slot;
      readonly request: number;
      readonly status: "ok" | ChunkError["status"];
      readonly bytes: Uint8Array;
    }
  /** Leader to replica: pull this uncommitted file of `bytes` from the sender. */
  | {
      readonly kind: "chunk-offer";
      readonly slot: Slot;
      readonly chunk: ChunkId;
      readonly bytes: number;
    }
  /** Acknowledges `chunk-offer`: the file is verified and synced. */
  | {
      readonly kind: "chunk-stored";
      readonly slot: Slot;
      readonly chunk: ChunkId;
      readonly incarnation: number;
    };

/** A follower's read_committed fetches; see `StableRange` in `partition/transactions`. */
type StableMessage =
  | { readonly kind: "stable-request"; readonly slot: Slot; readonly from: Offset }
  | {
      readonly kind: "stable-response";
      readonly slot: Slot;
      readonly from: number;
      readonly to: number;
      readonly lastStable: number;
      readonly highWatermark: Offset;
      readonly aborted: readonly AbortedRange[];
    };

/** Checks that a partition leader is reachable. */
type PingMessage =
  | { readonly kind: "ping"; readonly slot: Slot; readonly request: number }
  | { readonly kind: "pong"; readonly slot: Slot; readonly request: number };

/** Lists all replica sizes of a node, in pages. `slot` is any partition that both nodes know. */
type SizesMessage =
  | {
      readonly kind: "sizes-request";
      readonly slot: Slot;
      readonly request: number;
      readonly cursor: number;
    }
  /** `cursor` is 0 after the last page. `partition/replica_sizes.ts` has the format of `sizes`. */
  | {
      readonly kind: "sizes-response";
      readonly slot: Slot;
      readonly request: number;
      readonly cursor: number;
      readonly spareBytes: number;
      readonly sizes: Uint8Array;
    };

/** To or from the transaction coordinator of `slot`; see proto/records/transaction_messages.ts. */
interface CoordinatorMessage {
  readonly kind: "transaction";
  readonly slot: Slot;
  readonly body: Uint8Array;
}

export type AnyMessage =
  | CoordinatorMessage
  | PeerMessage
  | ProducerMessage
  | LookupMessage
  | StableMessage
  | ChunkMessage
  | SizesMessage
  | PingMessage;

export type MessageOf<K extends AnyMessage["kind"]> = Extract<AnyMessage, { kind: K }>;

/**
 * `absent`: the member is certain that it never stored the batch.
 * `unknown`: it may have lost the batch or cannot read it.
 * `behind`: its high watermark has not reached the offset.
 * `elsewhere`: it has no such batch and is not in the offset's copyset.
 */
export type ReadResult =
  | { readonly kind: "present"; readonly epoch: LeaderEpoch; readonly replica: ReplicaBatch }
  | { readonly kind: "absent" | "unknown" | "behind" | "elsewhere" }
  | { readonly kind: "trimmed"; readonly logStart: Offset };
