// The partition logs of one node: the only data path, for one node or many (ADR 28). API handlers and
// coordinators use `Partitions` and never see replicas, epoch recovery or the store.
//
//   open     metadata -> stream_states -> replicator (recover, seal) -> open for clients (roles.ts)
//   append   offsets -> replicator -> write quorum -> high watermark -> `CommitWaiter`
//   read     local store -> recent batches -> other replicas (reads.ts)
//   compact  tail -> chunk files -> metadata -> every replica (compaction/cleaner.ts)
//   erase    marker -> a pass of the cleaner -> every node and the bucket confirm (erasure/erasures.ts)
//   tier     tail -> bucket -> metadata (tiered_storage/remote_storage.ts)
//   trim     retention or DeleteRecords -> metadata -> every replica (retention/retention.ts)
//
// Most other parts are a `PartitionFeature`, which registers for events and messages (features.ts).
// `tick` drives `StreamStates`, `DiskWatch`, `IsrReporter` and `UncleanElections` directly.
//
// A partition is *open* while this node leads it and has sealed the previous epoch. It is *local* if
// it involves no other node.
//
// Invariants: log start offset <= high watermark <= log end offset; only an open partition accepts
// appends; each append commits or fails exactly once, in offset order.

import { viewOf } from "../../base/arrays.ts";
import { assert } from "../../base/assert.ts";
import type { RetentionLimits } from "../../contracts/host/commands.ts";
import type { RecordedGap } from "../../contracts/log/epochs.ts";
import { ErrorCode } from "../../base/error_code.ts";
import {
  type LeaderEpoch,
  type NodeId,
  type Offset,
  offset,
  type PartitionIndex,
  type Slot,
  toLogPosition,
  type TopicId,
} from "../../base/ids.ts";
import { diskStallMs, producerSnapshotDelayMs, repairBytesPerMs } from "../../limits/limits.ts";
import type { PartitionInput } from "../../contracts/host/node_contract.ts";
import { crcOf, stampAppendTime } from "../../wire/batch.ts";
import { validateStaticBrokerConfig } from "../metadata/metadata.ts";
import type { Proposal, Replicator } from "../replication/replication.ts";
import { BatchBuffers } from "./batch_buffers.ts";
import { type CommitWaiter, CommitWaiters } from "./commit_waiters.ts";
import { ChunkReplicas } from "./compaction/chunk_replicas.ts";
import { Cleaner } from "./compaction/cleaner.ts";
import { PrefixReads } from "./compaction/prefix_reads.ts";
import { ReadLease } from "./compaction/read_lease.ts";
import { DeposedAppends } from "./deposed_appends.ts";
import { DiskCredit } from "./disk_credit.ts";
import { DiskWatch } from "./disk_watch.ts";
import type { Environment } from "./environment.ts";
import { Erasures } from "./erasure/erasures.ts";
import { MarkerSearch } from "./erasure/marker_search.ts";
import { ReplicaChecks } from "./erasure/replica_checks.ts";
import { type AppendExtras, Features } from "./features.ts";
import { type FetchWaiters, FollowerFetch } from "./reads/follower_fetch.ts";
import { nodeOwner } from "../../limits/memory_plan.ts";
import { IsrReporter } from "./isr_reporter.ts";
import { KeyIndexes } from "./keys/key_indexes.ts";
import { KeyPlacement } from "./keys/key_placement.ts";
import { PartitionEnds } from "./partition_ends.ts";
import { KeyVersions } from "./keys/key_versions.ts";
import { LogOffsets } from "./log_offsets.ts";
import { type AppendContext, PendingAppend } from "./pending_append.ts";
import { PeerChannel } from "./peers/peer_channel.ts";
import {
  type AnyMessage,
  isReplicationMessage,
  kindsWithoutReplica,
  type MessageOf,
} from "./peers/peer_messages.ts";
import { ProducerLoader } from "./producers/producer_loader.ts";
import { ProducerStates } from "./producers/producer_state.ts";
import { ProducerStateSource } from "./producers/producer_state_source.ts";
import type { RecentHeaders } from "./producers/recent_headers.ts";
import { SnapshotPulls } from "./producers/snapshot_pulls.ts";
import { TrimBarrier } from "./producers/trim_barrier.ts";
import { Reads } from "./reads/reads.ts";
import { RecordScans } from "./record_scan.ts";
import { ReplicaSizes } from "./replica_sizes.ts";
import { ReplicationHost } from "./replication_host.ts";
import { type PendingRequests, SlotRecycler } from "./slot_recycler.ts";
import { StoreBacklog } from "./store_backlog.ts";
import { StreamStates } from "./stream_states.ts";
import { BlockSizes } from "./striping/block_sizes.ts";
import { FullnessReporter } from "./striping/fullness.ts";
import { UnownedBatches } from "./striping/unowned_batches.ts";
import { UncleanElections } from "./unclean_elections.ts";
import { TimeLookups } from "./reads/time_lookups.ts";
import { ClusterClock } from "./cluster_clock.ts";
import { RetentionHolds } from "./retention/holds.ts";
import { Retention } from "./retention/retention.ts";
import { SpanReads } from "./retention/span_reads.ts";
import { TrimProposals } from "./retention/trim_proposals.ts";
import { PartitionTransactions } from "./transactions/transactions.ts";
import { RemoteIo } from "./tiered_storage/remote_io.ts";
import { RemoteStorage } from "./tiered_storage/remote_storage.ts";
import { Uploader } from "./tiered_storage/uploader.ts";
import { Conflicts } from "./conflicts.ts";
import { type OnReady, Roles } from "./roles.ts";
import { WriteWindow } from "./write_window.ts";

export { ClientLookups, lookupWeightMax } from "./reads/client_lookups.ts";
export { clockToleranceMs } from "./cluster_clock.ts";
export type { Holder } from "./retention/holds.ts";
export { KeyFetch } from "./keys/key_fetch.ts";
export type { CommitWaiter } from "./commit_waiters.ts";
export { type Environment, isOnline, logPartition } from "./environment.ts";
export type {
  AppendExtras,
  AppendRejection,
  ClientAppend,
  MessageHandlers,
  PartitionFeature,
} from "./features.ts";
export type { MessageOf } from "./peers/peer_messages.ts";
export { callLeader, serveLeaderCall } from "./peers/job_order_requests.ts";
export type { PeerChannel } from "./peers/peer_channel.ts";
export { type PeerRequest, PeerRequests } from "./peers/peer_requests.ts";
export type { SealWaiter } from "./deposed_appends.ts";
export { ProducerTable } from "./producers/producers.ts";
export { OversizedBatches, oversizedErrorCode } from "./reads/oversized_batches.ts";
export type { RecordScan } from "./record_scan.ts";
export { sampleSize } from "./sample_size.ts";
export type { StableRange } from "./transactions/transaction_index.ts";

/** The parts of the broker that every append and commit reaches. */
export interface PartitionListener {
  readonly fetches: FetchWaiters;
  onAppend(slot: Slot, records: number, bytes: number): void;
}

export class Partitions {
  readonly disk = new DiskCredit();
  readonly diskWatch = new DiskWatch();
  readonly writeWindow = new WriteWindow(this);
  readonly features = new Features();
  readonly peers: PeerChannel;
  readonly buffers: BatchBuffers;
  readonly streams: StreamStates;
  readonly roles: Roles;
  readonly producers: ProducerStates;
  readonly producerLoader: ProducerLoader;
  readonly trimBarrier: TrimBarrier;
  readonly recentHeaders: RecentHeaders;
  readonly transactions: PartitionTransactions;
  readonly reads: Reads;
  readonly timeLookups: TimeLookups;
  readonly followerFetch: FollowerFetch;
  readonly chunks: ChunkReplicas;
  readonly cleaner: Cleaner;
  readonly isr: IsrReporter;
  readonly unclean: UncleanElections;
  readonly remote: RemoteStorage;
  readonly sizes: ReplicaSizes;
  readonly blocks: BlockSizes;
  readonly spans: SpanReads;
  readonly clock: ClusterClock;
  readonly scans: RecordScans;
  readonly keyIndexes: KeyIndexes;
  readonly keyPlacement: KeyPlacement;
  readonly markers: MarkerSearch;
  readonly erasures: Erasures;
  readonly partitionEnds: PartitionEnds;
  /** Whether this boot has handled a peer's message or is registered, which clients wait for. */
  hasServed = false;
  readonly #env: Environment;
  readonly #listener: PartitionListener;
  readonly #offsets = new LogOffsets();
  readonly #appends: AppendContext;
  readonly #host: ReplicationHost;
  readonly #backlog: StoreBacklog;
  readonly #conflicts: Conflicts;
  readonly #source: ProducerStateSource;
  readonly #pulls: SnapshotPulls;
  #reservedSlots = 0;
  /** The metadata index at which the throttles were last configured. */
  #throttlesIndex = 0;
  #progress = { written: toLogPosition(0), durable: toLogPosition(0) };
  readonly holds: RetentionHolds;
  readonly #retention: Retention;
  readonly #trims: TrimProposals;

  constructor(env: Environment, listener: PartitionListener) {
    this.#env = env;
    this.#listener = listener;
    const unowned = this.features.register(new UnownedBatches(env, this));
    const peers = new PeerChannel(env, (slot) => unowned.ownedSince(slot));
    this.peers = peers;
    this.buffers = new BatchBuffers(peers);
    this.streams = new StreamStates(
      env,
      (slot, from) => this.chunks.canDropReplaced(slot) && !this.chunks.isLastCopy(slot, from),
    );
    this.unclean = new UncleanElections(env);
    this.isr = new IsrReporter(env, (slot, gap) => this.#hasClosed(slot, gap));
    this.#host = new ReplicationHost(env, peers, this.disk, this.streams, this.isr);
    this.#backlog = new StoreBacklog(env, this.disk);

    const { features } = this;
    const wake = (slot: Slot): void => listener.fetches.wake(slot, Number.MAX_SAFE_INTEGER);
    this.clock = features.register(new ClusterClock(env));
    const lease = features.register(new ReadLease(env));
    const bucket = features.register(new RemoteIo(env, lease));
    this.chunks = features.register(new ChunkReplicas(env, peers, lease, this));
    const prefix = new PrefixReads(env, this.chunks, lease, bucket);
    this.timeLookups = features.register(new TimeLookups(env, peers, prefix, this));
    // A former leader that is no longer a replica does not learn of a truncation.
    const committedTo = (slot: Slot): Offset =>
      this.isOpen(slot) || this.isStored(slot) ? this.highWatermarkOf(slot) : offset(0);
    this.reads = features.register(
      new Reads(env, peers, this.timeLookups, prefix, wake, committedTo),
    );
    this.spans = features.register(new SpanReads(env, peers, this.reads));
    this.recentHeaders = features.register(this.#host.recentHeaders);
    this.#source = features.register(new ProducerStateSource(env, peers, this, prefix));
    this.producerLoader = features.register(new ProducerLoader(env, peers, this.#source, prefix));
    this.#pulls = features.register(new SnapshotPulls(env, peers, this.#source));
    this.producers = features.register(new ProducerStates(env, this, this.producerLoader));
    this.trimBarrier = features.register(new TrimBarrier(env, this));
    this.#trims = new TrimProposals(env, this.trimBarrier);
    const uploader = features.register(new Uploader(env, bucket, this));
    this.sizes = features.register(new ReplicaSizes(env, peers, this));
    this.remote = features.register(new RemoteStorage(env, bucket, uploader, this.sizes));
    this.cleaner = features.register(new Cleaner(env, peers, this));
    this.followerFetch = features.register(new FollowerFetch(env, peers, this, listener));
    this.transactions = features.register(new PartitionTransactions(env, peers, this, wake));
    const deposed = features.register(new DeposedAppends(env));
    this.blocks = features.register(new BlockSizes(env, this));
    this.holds = features.register(new RetentionHolds(env, this, this.#trims));
    this.#retention = features.register(new Retention(env, this));
    this.#conflicts = features.register(new Conflicts(env, this.#host));
    this.scans = features.register(new RecordScans(env, this));
    this.keyIndexes = features.register(new KeyIndexes(env, this));
    this.keyPlacement = features.register(new KeyPlacement(env, this));
    this.partitionEnds = features.register(new PartitionEnds(env, this));
    features.register(new KeyVersions(env, this));
    this.markers = features.register(new MarkerSearch(env, this));
    const replicaChecks = features.register(new ReplicaChecks(env, this));
    this.erasures = features.register(new Erasures(env, this, replicaChecks));
    features.register(new FullnessReporter(env, this.disk));
    features.register(new SlotRecycler(env, this));
    const offsets = this.#offsets;
    const buffers = this.buffers;
    const conflicts = this.#conflicts;
    const { recent } = this.reads;
    this.#appends = { env, listener, offsets, features, buffers, recent, deposed };
    const parts = {
      offsets,
      conflicts,
      deposed,
      wakeFetches: wake,
      onStarted: () => this.#onStarted(),
    };
    this.roles = new Roles(env, this, this.#host, parts);
  }

  #onStarted(): void {
    this.hasServed = true;
    this.roles.started.onDiskProgress(this.#progress.written, this.#progress.durable, this.#host);
    this.#configureThrottles();
  }

  /** Whether the metadata names this node as the leader. The partition may not be open yet. */
  isLeader(slot: Slot): boolean {
    return this.#env.image.isLedBy(slot, this.#env.settings.nodeId);
  }
  /**
   * The partitions of a deleted topic close one at a time, and callbacks run in between. This and
   * `isStored` are already false for all of them, so either implies that the metadata has the slot.
   */
  isOpen(slot: Slot): boolean {
    return this.#offsets.isOpen(slot) && this.#env.image.slotTopic(slot) !== undefined;
  }
  isLocal(slot: Slot): boolean {
    return this.streams.isLocal(slot);
  }
  /** Whether the local store has returned the partition's stream, as leader or follower. */
  isStored(slot: Slot): boolean {
    return this.streams.isStored(slot) && this.#env.image.slotTopic(slot) !== undefined;
  }
  /** Whether the local replica may have lost batches. */
  isInLimbo(slot: Slot): boolean {
    return this.roles.started.member.limboEpochOf(slot) !== 0;
  }
  /** Whether the local replica is known to have every batch that it has ever acknowledged. */
  isProven(slot: Slot): boolean {
    return !this.isInLimbo(slot) && this.roles.started.catchUp.isProven(slot);
  }
  /** Whether the local replica may lack committed batches that it should store. */
  isRepairing(slot: Slot): boolean {
    return this.roles.started.repair.isPending(slot);
  }
  /** Whether the local replica has lately stored a batch from an idempotent producer. */
  hasActiveProducers(slot: Slot): boolean {
    const storedAt = this.#host.producerStoredAt.get(slot) ?? -Infinity;
    return this.#env.now < storedAt + 2 * producerSnapshotDelayMs;
  }
  /** Whether the appends to an open partition are stored only on this node's disk. */
  isSoleReplica(slot: Slot): boolean {
    return this.roles.leaderOf(slot)?.isSoleReplica ?? true;
  }
  isLagging(slot: Slot, node: NodeId): boolean {
    return this.roles.leaderOf(slot)?.isLagging(node) === true;
  }
  /** See `Leader.progressAt`. */
  commitProgressAt(slot: Slot): number {
    return this.roles.leaderOf(slot)?.progressAt ?? -Infinity;
  }
  /** Whether the partition's uncommitted batches can only wait for an offline replica. */
  isQuorumOffline(slot: Slot): boolean {
    return this.roles.started.isQuorumOffline(slot);
  }
  /** Whether ticks still have partitions to open, reconfigure or check, or producer state to replay. */
  get hasBacklog(): boolean {
    return (
      this.streams.hasBacklog ||
      this.producerLoader.hasBacklog ||
      this.#retention.hasBacklog ||
      this.roles.hasBacklog
    );
  }
  /** The leader epoch of an open partition. */
  epochOf(slot: Slot): LeaderEpoch {
    return this.#offsets.epochOf(slot);
  }
  logStartOf(slot: Slot): Offset {
    return this.#env.image.logStartOf(slot);
  }
  /** The log end offset of an open partition. */
  endOf(slot: Slot): Offset {
    return this.#offsets.endOf(slot);
  }
  /** Exact for an open partition; on a follower, the highest value received so far. */
  highWatermarkOf(slot: Slot): Offset {
    if (this.isOpen(slot) || !this.isStored(slot)) return this.#offsets.highWatermarkOf(slot);
    return this.roles.started.member.highWatermarkOf(slot);
  }

  /** The size of the local replica, in segments and chunks. */
  bytesOf(slot: Slot): number {
    return this.isStored(slot)
      ? this.#env.effects.disk.bytesOf(slot) + this.chunks.bytesOf(slot)
      : 0;
  }

  /** False if requests must not wait for the local disk, because it is full, impaired or stalled. */
  get canWaitForDisk(): boolean {
    const { image, settings } = this.#env;
    const isImpaired = image.nodeOf(settings.nodeId)?.isDiskImpaired === true;
    return this.disk.isWritable && !isImpaired && !this.diskWatch.isStalled;
  }

  /** Null until this boot is registered. */
  get replication(): Pick<
    Replicator,
    "catchUp" | "repair" | "repairSource" | "windows" | "blockedSlots"
  > | null {
    return this.roles.replicator;
  }

  /**
   * Calls `then` with NONE once the partition is open, synchronously if it already is. Fails with
   * UNKNOWN_TOPIC_OR_PARTITION, KAFKA_STORAGE_ERROR, or NOT_LEADER_OR_FOLLOWER, which is also the
   * result when epoch recovery takes longer than `openWaitMsMax`.
   */
  whenOpen(slot: Slot, then: OnReady): void {
    this.roles.whenOpen(slot, then);
  }

  /**
   * Returns NONE if `append` would accept a batch of `bytes` now. Otherwise NOT_LEADER_OR_FOLLOWER,
   * KAFKA_STORAGE_ERROR (the only replica has no space) or NOT_ENOUGH_REPLICAS (no quorum).
   */
  checkAppend(slot: Slot, bytes: number, canWaitForCredit = false): number {
    if (!this.isOpen(slot)) return ErrorCode.NOT_LEADER_OR_FOLLOWER;
    const hasSpace = (canWaitForCredit && this.canWaitForDisk) || this.disk.canStage(bytes);
    if (!hasSpace && this.isSoleReplica(slot)) return ErrorCode.KAFKA_STORAGE_ERROR;
    return this.isQuorumOffline(slot) ? ErrorCode.NOT_ENOUGH_REPLICAS : ErrorCode.NONE;
  }

  /**
   * Appends one validated batch of `count` offsets and returns its base offset. Requires `checkAppend`.
   * `batch` is neither modified nor retained. `logAppendTime` is Unix ms, or -1 to keep CreateTime.
   */
  append(
    slot: Slot,
    batch: Uint8Array,
    count: number,
    logAppendTime: number,
    waiter: CommitWaiter,
    recordCount = count,
    owner = nodeOwner,
    extras: AppendExtras | null = null,
  ): Offset {
    const replicator = this.roles.started;
    this.roles.applyConfigs(slot);
    const partition = this.roles.leadershipOf(slot);
    const base = this.#offsets.assign(slot, count);
    const end = offset(base + count);
    const bytes = batch.byteLength;
    this.features.onAppend(slot, batch, base, end, extras);
    this.#listener.onAppend(slot, recordCount, bytes);
    this.producers.schedule.onChange(slot, bytes, this.#env.now);
    const pending = new PendingAppend(this.#appends, partition, base, end, bytes, waiter, owner);
    if (logAppendTime !== -1) pending.copy = this.#withAppendTime(batch, logAppendTime);
    if (!replicator.produceInPlace(slot, count, pending.copy ?? batch, pending, this.#host)) {
      const copy = pending.retain(batch);
      const result = replicator.produce(slot, count, crcOf(copy), copy, pending, this.#host);
      assert(result === "accepted", "a checked append is accepted");
    }
    return base;
  }

  #withAppendTime(batch: Uint8Array, time: number): Uint8Array {
    const copy = this.buffers.copy(batch);
    stampAppendTime(copy, viewOf(copy), 0, time, (bytes, start, end) =>
      this.#env.effects.crc32c(bytes, start, end),
    );
    return copy;
  }

  /**
   * Notifies `waiter` when the high watermark reaches `end`, which must be above it now. Without a
   * quorum that can take forever, so the caller charges a client's waiter to its owner.
   */
  whenCommitted(slot: Slot, end: Offset, waiter: CommitWaiter): void {
    assert(end > this.highWatermarkOf(slot) && end <= this.endOf(slot), "the offset is in flight");
    (this.roles.leadershipOf(slot).commitWaiters ??= new CommitWaiters()).add(end, waiter);
  }

  /** Starts the epoch bump that makes an open partition transactional. Repeat it until that happens. */
  makeTransactional(slot: Slot): void {
    this.roles.leadershipOf(slot);
    this.#host.transactional.add(slot);
    this.roles.started.bump(slot, this.#host);
  }

  /** Proposes a log start offset, a batch boundary, below which everything has expired under `limits`. */
  expire(slot: Slot, logStart: Offset, limits: RetentionLimits): void {
    this.holds.expire(slot, offset(Math.min(logStart, this.highWatermarkOf(slot))), limits);
  }

  handle(input: PartitionInput): void {
    switch (input.kind) {
      case "appended":
        this.disk.credit = input.credit;
        this.disk.written = input.written;
        this.#watchSync(input.durable);
        this.#progress = input;
        this.#source.onDiskProgress(input.durable);
        this.roles.replicator?.onDiskProgress(input.written, input.durable, this.#host);
        return this.#backlog.drain(this.#receive);
      case "disk-state":
        this.disk.isWritable = input.isWritable;
        return this.#backlog.drain(this.#receive);
      case "disk-space":
        this.disk.totalBytes = input.totalBytes;
        this.disk.freeBytes = input.freeBytes;
        return;
      case "deleted-streams":
        this.disk.deletedStreamCount = input.count;
        return;
      case "opened":
        return this.roles.onStreamOpened(input.slot, input.partition);
      case "digest-read": {
        const { digest, isConclusive, hasReadError } = input.outcome;
        return this.roles.started.onDigest(
          input.request,
          digest,
          isConclusive,
          this.#host,
          hasReadError,
        );
      }
      case "batch-read":
        return this.roles.started.onBatchRead(input.request, input.outcome, this.#host);
      case "corrupt":
        // A local partition has no other replica to repair from.
        if (this.isLocal(input.slot)) return;
        this.roles.replicator?.onCorruption(input.slot);
        return this.isr.report(
          input.slot,
          { node: this.#env.settings.nodeId, from: 0, epoch: 0 },
          "corrupt",
        );
      case "peer":
        return this.peers.receive(input.from, input.message, this.#receiveOrDefer);
      case "end-of-turn":
        this.peers.endTurn();
        return this.buffers.endTurn(this.#env.budgets.replication.capacity / 4);
      default:
        return this.features.handle(input);
    }
  }

  #watchSync(durable: number): void {
    const before = this.#progress.durable;
    const awaited = this.#host.staged.durable;
    // The disk also syncs in the background, and those syncs have no known start.
    if (durable > before && awaited > before)
      this.diskWatch.onSynced(this.#env.now, durable - before, awaited > durable);
  }

  #sendReceipt(to: NodeId, probe: MessageOf<"window-probe">): void {
    if (this.roles.replicator === null) return;
    this.peers.send(to, { ...probe, kind: "window-receipt", syncMs: this.diskWatch.sync.ms });
  }

  readonly #receiveOrDefer = (from: NodeId, message: AnyMessage): void => {
    if (message.kind === "window-probe") this.#sendReceipt(from, message);
    if (!this.#backlog.defer(from, message)) this.#receive(from, message);
  };

  readonly #receive = (from: NodeId, message: AnyMessage): void => {
    this.roles.applyConfigs(message.slot);
    if (!this.isStored(message.slot)) {
      // The member keeps a batch until the stream is open. The senders of dropped messages retry.
      this.streams.openIfQueued(message.slot);
      if (!kindsWithoutReplica.has(message.kind)) return;
    }
    this.hasServed = true;
    if (message.kind === "stored") return this.roles.started.receive(from, message, this.#host);
    if (message.kind === "store") {
      this.roles.replicator?.receive(from, message, this.#host);
      return this.followerFetch.onLeaderMessage(message.slot, message.batch.byteLength);
    }
    if (!isReplicationMessage(message) || message.kind === "read-response") {
      this.features.receive(from, message);
      if ("request" in message) this.peers.requests.receive(from, message);
      return;
    }
    switch (message.kind) {
      case "release":
        if (this.followerFetch.respondToProbe(from, message))
          return this.roles.leaderOf(message.slot)?.addReader(from);
        this.roles.replicator?.receive(from, message, this.#host);
        return this.followerFetch.onLeaderMessage(message.slot, 0);
      case "window-probe":
      case "window-update":
      case "window-receipt":
        return this.roles.replicator?.receive(from, message, this.#host);
      case "read":
        this.roles.started.receive(from, message, this.#host);
        return this.followerFetch.wakeIfAdvanced(message.slot);
      default:
        return this.roles.started.receive(from, message, this.#host);
    }
  };

  tick(intervalMs: number | undefined): void {
    const { now, effects } = this.#env;
    this.roles.expireWaiters();
    this.peers.tick(intervalMs ?? Infinity);
    if (this.roles.replicator === null) return;
    this.diskWatch.tick(now, intervalMs ?? Infinity, {
      staged: this.#host.staged,
      progress: this.#progress,
      oldestRead: this.reads.local.oldestId || this.#source.pendingRead,
      readProgress: effects.disk.readProgress(),
      isWritable: this.disk.isWritable,
    });
    if (!this.canWaitForDisk) this.#expireDiskReads();
    this.streams.tick();
    this.roles.reconfigureSome();
    this.buffers.tick(now);
    for (const feature of this.features.ticking) feature.tick?.();
    const { capacity, used } = this.#env.budgets.replication;
    this.roles.replicator.tick(
      now,
      this.#host,
      intervalMs,
      Math.max(capacity / 2, capacity - used),
    );
    this.writeWindow.tick(now, this.roles.replicator);
    this.isr.tick();
    this.unclean.tick(this.roles.replicator);
    this.#configureThrottles();
    effects.disk.sweep(this.#isNeeded);
  }

  /** A read that fails locally goes on to the other replicas. */
  #expireDiskReads(): void {
    const timeoutMs = this.diskWatch.readMs >= diskStallMs ? 0 : diskStallMs;
    for (const { local } of [this.reads, this.timeLookups, this.spans, this.chunks.io])
      local.expire(this.#env.now, timeoutMs);
  }

  #configureThrottles(): void {
    const { index, configs } = this.#env.image;
    if (index === this.#throttlesIndex) return;
    this.#throttlesIndex = index;
    const rateOf = (name: string): number | null => {
      const text = configs.brokerValue(name);
      // A release that does not know a config stores any value for it.
      if (text === null || validateStaticBrokerConfig(name, text) !== null) return null;
      return Math.max(1, configs.brokerNumber(name) / 1000);
    };
    const { repair, repairSource } = this.roles.started;
    const repairs = rateOf("pyralog.repair.rate") ?? repairBytesPerMs;
    repair.throttle.setRates(repairs, rateOf("follower.replication.throttled.rate"));
    repairSource.throttle.setRates(repairs, rateOf("leader.replication.throttled.rate"));
  }

  #hasClosed(slot: Slot, gap: RecordedGap): boolean {
    if (!this.isStored(slot))
      return !(gap.conflictEpoch > 0 ? this.#keepsStream(slot) : this.streams.isAssigned(slot));
    const hasBatches = this.isLocal(slot)
      ? !this.isInLimbo(slot)
      : this.roles.started.catchUp.hasClosed(slot, gap);
    return hasBatches && this.chunks.isComplete(slot);
  }

  /** Whether the store must keep a stream that it has. */
  readonly #isNeeded = (topic: TopicId, partition: PartitionIndex): boolean => {
    const slot = this.#env.image.topicById(topic)?.slotOf(partition);
    return slot !== undefined && this.#keepsStream(slot);
  };

  #keepsStream(slot: Slot): boolean {
    return this.streams.isAssigned(slot) || this.#conflicts.has(slot) || this.streams.inspect(slot);
  }

  /** Must run at the end of every step. */
  flush(): void {
    do this.peers.drainLoopback(this.#receive);
    while (this.producerLoader.flush());
    this.#host.flushProposals(this.#canPropose);
    this.#trims.flush();
  }

  readonly #canPropose = (proposal: Proposal): boolean => {
    if (proposal.kind === "repaired") return !this.roles.hasPendingLimbo && this.chunks.isRepaired;
    if (proposal.kind !== "caught-up") return true;
    if (!this.chunks.isComplete(proposal.slot)) return false;
    return this.isStored(proposal.slot) && this.#pulls.pull(proposal.slot, proposal.since);
  };

  /** Makes every slot of the image addressable. A snapshot adds slots without reporting a change. */
  reserveSlots(): void {
    const { slotCount } = this.#env.image;
    if (slotCount === this.#reservedSlots) return;
    this.#reservedSlots = slotCount;
    this.#offsets.reserve(slotCount);
    this.streams.reserve(slotCount);
    this.writeWindow.reserveSlots(slotCount);
    this.roles.reserve(slotCount);
    for (const feature of this.features.all) feature.onSlotsAdded?.(slotCount);
  }

  /** All I/O whose callbacks may hold a slot. */
  pendingRequests(): readonly PendingRequests[] {
    const local = [this.reads, this.timeLookups, this.spans, this.chunks.io].map(
      (each) => each.local,
    );
    return [...local, this.remote.io.tasks, this.#env.proposals, this.roles.started.member];
  }

  /** Visits every pending acknowledgment, so call it once for many deleted partitions. */
  dropDeletedAcks(): void {
    this.roles.started.member.dropAcks((slot) => this.#env.image.slotTopic(slot) === undefined);
  }

  /** Clears the columns of a deleted partition. */
  resetSlot(slot: Slot): void {
    this.#offsets.reset(slot);
    this.roles.replicator?.reset(slot);
    this.isr.reset(slot);
  }
}
