// The inputs and effects of the data node: the contract between the pure core and its host, which
// is the server or the simulator.
//
// Effects are method calls rather than objects, which avoids an allocation for each. The host
// performs or queues them, and never calls back into the node during a step.

import type { DeadJobsApi } from "../operations/dead_jobs.ts";
import type { PeerLink } from "../operations/health.ts";
import { internalPrincipal } from "../../base/principals.ts";
import type { Calendar } from "../log/delays.ts";
import type { VerifiedOffset } from "../log/epochs.ts";
import type { RecentActivity } from "../operations/recent_activity.ts";
import type { BatchRejection, KeyDigests, KeyHashKind } from "../log/batch_summary.ts";
import type { ChunkResult, ChunkTask } from "./chunk_tasks.ts";
import type { Command, Outcome } from "./commands.ts";
import type { BatchOutcome, ReadPurpose } from "../log/replica_batch.ts";
import type { SpanPage, SpanQuery } from "../log/spans.ts";
import type {
  LeaderEpoch,
  MemberId,
  NodeId,
  None,
  Offset,
  PartitionIndex,
  Slot,
  LogPosition,
  TopicId,
} from "../../base/ids.ts";
import type { LinkMeter } from "../../base/link_progress.ts";
import type { Reservation } from "../../limits/budget.ts";
import type { ScramKeys, ScramMechanism } from "../access/sasl.ts";
import type { RemoteResult, RemoteTask } from "./remote_tasks.ts";

/** The client behind a request. A forwarded request keeps its original caller. */
export interface Caller {
  /** In Kafka's `type:name` form. */
  readonly principal: string;
  /** IP address, without brackets or port. */
  readonly clientAddress: string;
  /** The W3C trace context of the request, if it has one. Not validated. */
  readonly traceparent?: string | null;
}

/** Follows produced batches through replication. It never influences the core. */
export interface BatchTracer {
  /** The leader is about to append a batch of this request at `base`. */
  onAppend(call: Call, slot: Slot, base: Offset): void;
  isTraced(slot: Slot, base: Offset): boolean;
  /** The next message to this follower is that batch. */
  onSend(to: NodeId, slot: Slot, base: Offset): void;
  /** The message that a follower is handling has this batch, which it may stage in a later step. */
  onReceive(slot: Slot, base: Offset): void;
  onAcknowledged(from: NodeId, slot: Slot, base: Offset, lastBase: Offset): void;
}

/** The server itself: a super user without quotas. */
export const internalCaller: Caller = { principal: internalPrincipal, clientAddress: "" };

export type AuditEvent =
  | "authentication-failed"
  | "authorization-denied"
  | "admin-change"
  | "admin-change-failed"
  | "offsets-reset"
  | "topic-read"
  | "topic-write";

/** One client request, from any listener. A handler may drop parts of it before a long wait. */
export interface Call<Q = unknown, R = unknown> extends Caller {
  /** Connection id, unique within the process. */
  readonly connection: number;
  /** Sequence number on the connection. Responses are sent in this order. */
  readonly order: number;
  readonly apiKey: number;
  readonly version: number;
  readonly correlationId: number;
  readonly clientId: string | null;
  /** This node's address as Metadata should advertise it to the client. */
  readonly host: string;
  readonly port: number;
  /** The named listener that the client uses. Undefined for the default Kafka listener and HTTP. */
  readonly listener?: string | undefined;
  readonly request: Q;
  /**
   * Summaries of a Produce request's batches, in wire order (see batch_summary.ts); empty for other
   * APIs. Valid only during the step.
   */
  readonly summaries: Float64Array;
  /**
   * Results for the batches whose records the host validated, keyed by the start of their summary;
   * null means valid. The core cannot decompress, so it rejects a compressed batch without one.
   */
  readonly validationResults?: ReadonlyMap<number, BatchRejection | null>;
  /** Likewise, the key digests of the compressed batches for keyed topics. */
  readonly keyDigests?: ReadonlyMap<number, Float64Array> | undefined;
  /**
   * Produce only: fail with OFFSET_OUT_OF_RANGE unless this is the log end offset. -1 disables it.
   */
  readonly expectedEnd?: Offset | None;
  /**
   * Produce only. Kafka returns NOT_LEADER_OR_FOLLOWER even for a batch that was appended and may
   * still commit. With this flag such a batch gets REQUEST_TIMED_OUT instead, so the caller can
   * resend after NOT_LEADER_OR_FOLLOWER without creating duplicates. It also replaces
   * NOT_ENOUGH_REPLICAS_AFTER_APPEND.
   */
  readonly atMostOnce?: boolean;
  /** Produce only. The gateway sets it, because it alone derives producer ids from idempotency keys. */
  readonly allowsKeyedProducers?: boolean;
  /** The request's memory. The response releases it, even if the client has disconnected. */
  readonly reservation?: Reservation | null;
  /** Produce only, without a `reservation`: what the listener has charged until the response. */
  readonly chargedBytes?: number;
  /** Produce only: what its batches have grown by in their topics' compression.type. The core releases it. */
  readonly conversions?: Reservation | null;
  /** Reserves memory for the records that a ShareFetch is about to acquire. If false, it waits. */
  readonly reserveRecords?: ((bytes: number) => boolean) | undefined;
  /** Fetch and ShareFetch only: the most that the client's quota allows. With 0, the response is empty. */
  readonly quotaBytes?: number;
  /** False for the gateway, which waits for response memory and reports an oversized batch itself. */
  readonly isKafkaConnection?: boolean;
  /** The client's login, if this node has checked it. It ends when its user is deleted or its token expires. */
  readonly identity?: { isValid(): boolean } | null | undefined;
  /** Never set; ties the call to the type of its response. */
  readonly response?: R;
}

/** Finds the first batch at or after a timestamp, or the first batch with the highest timestamp. */
export type LookupBy = "timestamp" | "max-timestamp";

/** Finds one batch in offsets [from, limit). */
export interface LookupQuery {
  readonly slot: Slot;
  readonly by: LookupBy;
  readonly value: number;
  readonly from: Offset;
  readonly limit: Offset;
  /** The owner that is charged for the worker time, by default the node. */
  readonly owner?: string | undefined;
  /** The lookup fails if it cannot start within this time. */
  readonly timeoutMs?: number;
}

export interface ReadPart {
  readonly slot: Slot;
  /** The batch that contains this offset is returned whole. */
  readonly offset: Offset;
  /** Exclusive: no batch at or above it is returned (the high watermark, or the LSO). */
  readonly limit: Offset;
  readonly bytesMax: number;
  /** For read_committed: batches from the bucket come without the aborted ones. */
  readonly skipsAborted?: boolean;
  /** A slow read from the bucket may return nothing, because the fetch has other partitions. */
  readonly canDefer?: boolean;
  /** The read yields to clients, and unless it is overdue, to the sort of its segment (ADR 124). */
  readonly priority?: "background" | "overdue";
}

export type ReadStatus =
  | "ok"
  /** Nothing is stored between offset and limit. */
  | "absent"
  | "out-of-range"
  /** The stored bytes fail their checksum. Never to be treated as missing data. */
  | "corrupt"
  /** An I/O error or overload; retriable. */
  | "failed";

export interface ReadOutcome {
  readonly status: ReadStatus;
  /** Whole, consecutive batches. Valid only during the step. */
  readonly records: Uint8Array;
  /** Where the next read starts. Equals the requested offset if `records` is empty. */
  readonly nextOffset: Offset;
  /** A part with a `priority` has yielded. It is "ok" without records, and must be repeated later. */
  readonly isDeferred?: boolean;
}

/** The stored state of a partition when its stream opens. */
export interface OpenedPartition {
  readonly logStart: Offset;
  /** Log end offset. */
  readonly end: Offset;
  /** Highest epoch among the stored frames; -1 when there are none. */
  readonly epoch: number;
  /** The highest stored fence epoch, or 0 if there is none. */
  readonly fence: number;
  /** Highest high watermark stored with a batch or by `setVerified`; 0 when there is none. */
  readonly highWatermark: Offset;
  readonly verified: VerifiedOffset;
  /** Some of its frames, batches or fences, are unreadable. */
  readonly isCorrupt: boolean;
  /** It is not corrupt, and no unreadable part of the log can have held one of its frames. */
  readonly isIntact: boolean;
  readonly maxTimestamp: number;
}

/**
 * The newest producer snapshot of a partition. Without one, state is rebuilt from batch headers.
 */
export interface ProducerSnapshotOutcome {
  readonly status: ReadStatus;
  /** The snapshot covers the batches below this offset. Valid only with status "ok". */
  readonly at: Offset;
  readonly state: Uint8Array;
}

/** A page of batch headers. */
export interface HeadersOutcome {
  readonly status: ReadStatus;
  /** In offset order: 61 bytes each, or a whole marker. */
  readonly headers: Uint8Array;
  /** Where the next page starts. Equals the limit after the last page. */
  readonly nextOffset: Offset;
}

/** The stored batches of one epoch. */
export interface DigestOutcome {
  /** Base offset, count and checksum of each batch or range, in offset order. Null if a read failed. */
  readonly digest: Float64Array | null;
  /** False if a read failed, or if corruption may have hidden batches. */
  readonly isConclusive: boolean;
  /** It omits batches because of an I/O error, so they may be intact. */
  readonly hasReadError?: boolean;
}

/** Space in the node's segments: retained data, and what a merge can free. */
export interface SegmentUsage {
  readonly liveBytes: number;
  readonly reclaimableBytes: number;
}

/** The metadata quorum, as this node's control thread sees it. */
export interface QuorumState {
  /** Null during an election. */
  readonly controller: NodeId | null;
  readonly term: number;
  readonly voters: readonly MemberId[];
  /** The size of this node's metadata snapshot, or 0. */
  readonly snapshotBytes: number;
  /** The registered nodes to which the control thread has no connection. */
  readonly disconnected: readonly NodeId[];
}

export interface ControllerState {
  /** False once an election is impossible or has taken too long. */
  readonly hasController: boolean;
  /** The nodes whose registered process has exited. Empty while there is a controller. */
  readonly stopped: readonly NodeId[];
  /** The nodes that may be running, even with a controller. Empty while this node has one. */
  readonly unreachable: readonly NodeId[];
}

export type Input =
  /**
   * About every 10 ms. `now` is monotonic ms; `wall` is Unix ms, used only for timestamps and expiry.
   * `intervalMs` is the scheduled time since the last tick, and lets the node detect its own pauses.
   */
  | {
      readonly kind: "tick";
      readonly now: number;
      readonly wall: number;
      readonly intervalMs?: number;
    }
  | { readonly kind: "request"; readonly call: Call }
  /** The client connection has closed. */
  | { readonly kind: "closed"; readonly connection: number }
  | { readonly kind: "controller-state"; readonly state: ControllerState }
  | { readonly kind: "quorum-state"; readonly quorum: QuorumState }
  /** The node has begun a clean shutdown. It repeats this once no write of a client is left. */
  | { readonly kind: "stopping"; readonly hasFinishedWrites: boolean }
  /** The node is about to stop, and transfers its partitions to other leaders. */
  | { readonly kind: "hand-over" }
  /** The node exits next. It fails the pending admin requests, so that the audit log has them. */
  | { readonly kind: "stop" }
  /** Reloaded broker configs, by Kafka name. Null restores the default. */
  | { readonly kind: "configured"; readonly configs: ReadonlyMap<string, string | null> }
  /** The node has loaded its TLS certificates, and the first of them expires at this Unix time. */
  | { readonly kind: "certificates"; readonly expiresAt: number }
  /** The latest measurements of the connected peers' links. Only reports use them. */
  | { readonly kind: "links"; readonly links: readonly PeerLink[] }
  /** The outcome of a proposal, delivered after this node has applied its metadata entry. */
  | { readonly kind: "proposed"; readonly request: number; readonly outcome: Outcome }
  /** Committed metadata, to be applied in order: one Kafka record batch per index range. */
  | { readonly kind: "metadata"; readonly batches: Uint8Array }
  | PartitionInput;

/** Inputs from the local store and from peers. */
export type PartitionInput =
  /**
   * Disk progress: the log positions that are written and synced, and the bytes that can be staged.
   */
  | {
      readonly kind: "appended";
      readonly written: LogPosition;
      readonly durable: LogPosition;
      readonly credit: number;
    }
  | { readonly kind: "opened"; readonly slot: Slot; readonly partition: OpenedPartition | null }
  | { readonly kind: "read-done"; readonly request: number; readonly parts: readonly ReadOutcome[] }
  | { readonly kind: "looked-up"; readonly request: number; readonly outcome: ReadOutcome }
  | {
      readonly kind: "producer-snapshot-read";
      readonly slot: Slot;
      readonly outcome: ProducerSnapshotOutcome;
    }
  | { readonly kind: "headers-read"; readonly slot: Slot; readonly outcome: HeadersOutcome }
  /** The disk has filled up, or has space again. */
  | { readonly kind: "disk-state"; readonly isWritable: boolean }
  /** The size and free space of the file system, every few seconds; -1 if unknown. */
  | { readonly kind: "disk-space"; readonly totalBytes: number; readonly freeBytes: number }
  /** The number of deleted streams whose IDs the store cannot reuse yet, every few seconds. */
  | { readonly kind: "deleted-streams"; readonly count: number }
  /** The store has found corruption in the partition. */
  | { readonly kind: "corrupt"; readonly slot: Slot }
  | { readonly kind: "spans-read"; readonly request: number; readonly page: SpanPage }
  /** A message from another node, in send order. The bytes are valid only during the step. */
  | { readonly kind: "peer"; readonly from: NodeId; readonly message: Uint8Array }
  /** A turn of the event loop ends. The host must send it soon after `DataNode.isTurnOpen` is set. */
  | { readonly kind: "end-of-turn" }
  /** The connection from that node has closed, so some of its messages may be lost. */
  | { readonly kind: "peer-closed"; readonly from: NodeId }
  | { readonly kind: "chunk-task-done"; readonly request: number; readonly result: ChunkResult }
  | { readonly kind: "remote-task-done"; readonly request: number; readonly result: RemoteResult }
  | { readonly kind: "digest-read"; readonly request: number; readonly outcome: DigestOutcome }
  /** A batch of the page, which the node may keep. Null if the records cannot be decoded. */
  | { readonly kind: "page-read"; readonly request: number; readonly batch: Uint8Array | null }
  | { readonly kind: "keys-read"; readonly request: number; readonly keys: KeyDigests | null }
  | { readonly kind: "batch-read"; readonly request: number; readonly outcome: BatchOutcome };

/** The records of a batch from offset `from` on. The first may exceed `bytesMax`. */
export interface PageBounds {
  readonly from: number;
  readonly countMax: number;
  readonly bytesMax: number;
  /** The records stay as they are, however many headers they have, because they will not be decoded. */
  readonly keepsHeaders?: boolean;
  /** The page is compressed with zstd. */
  readonly compresses?: boolean;
}

/** A page of all records of a batch that is too large without compression. */
export const compressedWhole: PageBounds = {
  from: 0,
  countMax: Infinity,
  bytesMax: Infinity,
  keepsHeaders: true,
  compresses: true,
};

/** Selects the batches with base offsets in [start, end) whose copysets lack this node. */
export interface UnownedRule {
  readonly start: number;
  readonly end: number;
  /** As in `CopysetLayout`. */
  readonly salt: number;
  readonly shift: number;
  /** For each copyset of the table, 1 if it lacks this node. */
  readonly isForeign: Uint8Array;
}

/** Operations on the log store that the host passes on unchanged. */
export interface DiskEffects {
  readonly replicas: ReplicaEffects;
  /**
   * Stages the producer state after all batches below `at`. Uses disk credit but no offset, and
   * does not trigger a sync. Returns false if there is no space.
   */
  appendProducerSnapshot(slot: Slot, at: Offset, state: Uint8Array): boolean;
  /** Completed by `producer-snapshot-read`. At most one per partition may be in flight. */
  readProducerSnapshot(slot: Slot): void;
  /**
   * Reads one page of batch headers, starting at `from`. Completed by
   * `headers-read`. At most one per partition may be in flight.
   */
  readHeaders(slot: Slot, from: Offset, limit: Offset): void;
  /** Completed by `spans-read`. */
  readSpans(request: number, query: SpanQuery): void;
  /** Completed by `looked-up`. */
  lookup(request: number, query: LookupQuery): void;
  /** Deletes everything below `offset`. */
  trim(slot: Slot, offset: Offset): void;
  /** For the timing of merges: the retention limits, or -1, and the erasure interval. */
  setRetention(slot: Slot, retentionMs: number, retentionBytes: number, erasureMs: number): void;
  /** Lets the store drop these batches at any time, until `ownAll` or the next `open`. */
  disown(slot: Slot, rule: UnownedRule): void;
  /** Revokes the partition's rules at once: the batches that are still stored stay. */
  ownAll(slot: Slot): void;
  /** Deletes the local replica. */
  remove(slot: Slot): void;
  /**
   * Checks a bounded number of stored partitions and deletes those for which `owns` is false. This
   * finishes deletions that a full disk or a crash interrupted. A deletion that still
   * cannot be logged frees its batches and marks the replica as deleted.
   */
  sweep(owns: (topic: TopicId, partition: PartitionIndex) => boolean): void;
  segmentUsage(): SegmentUsage;
  /** The time since the earliest erasure deadline that a segment file has not met, or 0 (ADR 83). */
  erasureOverdueMs(): number;
  /** Whether the data directory still has the old data that `pyralog recover` has set aside. */
  hasDataBeforeRecovery(): boolean;
  /** Changes when the disk completes its oldest request, which a read may be queued after. */
  readProgress(): number;
  /** Disk usage of an open stream, in bytes. Reflects a trim after a delay. */
  bytesOf(slot: Slot): number;
}

export interface ReplicaEffects {
  /** Stages a fence against epochs below `epoch`. Returns null if there is no space. */
  fence(slot: Slot, epoch: LeaderEpoch): LogPosition | null;
  /**
   * Lists the epoch's batches with base offsets in [from, to) that are written ("os") or synced
   * ("fsync"), joined within blocks of 2^`shift` offsets. Completed by `digest-read`.
   */
  readDigest(
    request: number,
    slot: Slot,
    epoch: LeaderEpoch,
    from: Offset,
    to: Offset,
    level: "os" | "fsync",
    shift: number,
  ): void;
  /** Durable with the next checkpoint. Also raises the high watermark, if `epoch` has the last batch. */
  setVerified(slot: Slot, epoch: LeaderEpoch, verified: VerifiedOffset): void;
  /** Reads one batch. Completed by `batch-read`. */
  readBatch(request: number, slot: Slot, epoch: LeaderEpoch, base: Offset): void;
  /**
   * Reads consecutive batches from the one containing `at` up to `limit`: about `bytesMax`, and at
   * least one. Completed by `batch-read`.
   */
  readBatches(
    request: number,
    slot: Slot,
    at: Offset,
    limit: Offset,
    bytesMax: number,
    purpose: ReadPurpose,
  ): void;
}

export interface Effects {
  readonly disk: DiskEffects;
  readonly tracer?: BatchTracer | null;
  /**
   * Copies a batch into the log, stamps `base` and `epoch` into it, and returns the log position
   * after it. A batch that is already stored returns its existing position. Returns null if there
   * is no space.
   */
  append(
    slot: Slot,
    epoch: LeaderEpoch,
    base: Offset,
    count: number,
    highWatermark: Offset,
    sync: boolean,
    batch: Uint8Array,
  ): LogPosition | null;
  /** The unsigned CRC-32C of `bytes[start..end)`, with hardware support where the host has it. */
  crc32c(bytes: Uint8Array, start: number, end: number): number;
  /** Derives the keys that are stored for a password (RFC 5802, section 3). */
  scramKeys(mechanism: ScramMechanism, saltedPassword: Uint8Array): ScramKeys;
  readonly calendar: Calendar;
  /** How far the core's clocks are behind, because only a tick advances them. */
  clockLagMs(): number;
  /** Permanently discards batches at or above `from` that belong to `epoch` or an older one. */
  truncate(slot: Slot, epoch: LeaderEpoch, from: Offset): void;
  /** Sends the parts to another node as one frame, best effort. They are not used after the call. */
  transmit(to: NodeId, parts: readonly Uint8Array[]): void;
  /** False if the send buffer for the node has no room for a message of this size. */
  canTransmit(to: NodeId, bytes: number): boolean;
  /** Counts the bytes of `transmit` and of `peer` inputs. */
  readonly linkMeter: LinkMeter;
  /** Opens or creates the partition's stream, in constant time. Completed by `opened`. */
  open(slot: Slot, topic: TopicId, partition: PartitionIndex): void;
  /**
   * Reads whole batches. Completed by one `read-done` with the parts in the same order.
   * `connection` is the client that will receive them, or 0.
   */
  read(request: number, parts: readonly ReadPart[], bytesMax: number, connection: number): void;
  /** Decompresses a part of a batch, which the host may keep. Completed by `page-read`. */
  readPage(request: number, batch: Uint8Array, bounds: PageBounds, owner: string): void;
  /** Decompresses a batch for its keys. It must not change until `keys-read` completes the call. */
  readKeys(request: number, batch: Uint8Array, by: KeyHashKind): void;
  /** Completed by `chunk-task-done`. */
  runChunkTask(request: number, task: ChunkTask): void;
  /** Completed by `remote-task-done`. */
  runRemoteTask(request: number, task: RemoteTask): void;
  /** Sends a command to the control thread. Completed by `proposed`. */
  propose(request: number, command: Command): void;
  /**
   * `waited` marks a long poll, which is excluded from latency metrics. `audited` replaces the
   * response in the audit log.
   */
  reply(call: Call, response: unknown, waited?: boolean, audited?: unknown): void;
  /** Has the API layer serve an authorized call and reply. Returns false if that cannot run yet. */
  delegate?(api: DeadJobsApi, call: Call, request: unknown): boolean;
  /** Starts a graceful shutdown of this node. */
  shutDown(): void;
  /** The durations of all Produce requests since startup. */
  produceLatency(): LatencyHistogram;
  recentActivity(): RecentActivity;
  /** Closes the connection without a response. If `call` is a piece of a request, the others run first. */
  close(connection: number, reason: string, call?: Call): void;
  /** Writes to the audit log, which limits its own rate. */
  recordAudit(event: AuditEvent, caller: Caller, fields: Readonly<Record<string, string>>): void;
  /** The size of the caller's owner's changes that the audit log has yet to write, or Infinity if it has no room. */
  auditBacklogOf(caller: Caller): number;
  /** Counts created or deleted partitions toward the client's `controller_mutation_rate` (KIP-599). */
  chargeMutations(call: Call, partitionCount: number): void;
  isOverMutationQuota(call: Call): boolean;
  /** `event` is a literal; fields are flat. */
  log(
    level: "debug" | "info" | "warn" | "error",
    event: string,
    fields: Readonly<Record<string, string | number>>,
  ): void;
}

export interface LatencyHistogram {
  readonly count: number;
  /** Cumulative and ascending: `count` requests took at most `ms`. */
  readonly buckets: readonly { readonly ms: number; readonly count: number }[];
}

/** Where clients reach a node's HTTP API. */
export interface HttpEndpoint {
  readonly scheme: "http" | "https";
  /** Null if it is the host at which the client reaches the node's Kafka listener. */
  readonly host: string | null;
  readonly port: number;
}
