// The partition logs of one node: the only data path, for one node or many (ADR 28). API handlers and
// coordinators use `Partitions` and never see replicas, epoch recovery or the store.
//
//   open     metadata -> stream_states -> replicator (recover, seal) -> open for clients
//   append   offsets -> replicator -> write quorum -> high watermark -> `CommitWaiter`
//   read     local store -> recent batches -> other replicas (reads.ts)
//   compact  tail -> chunk files -> metadata -> every replica (compaction/cleaner.ts)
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
import { hasMember, isSoleMember } from "../../contracts/log/copyset.ts";
import { type Gap, type PartitionEpochs, unsealedEpoch } from "../../contracts/log/epochs.ts";
import { ErrorCode } from "../../base/error_code.ts";
import {
  type LeaderEpoch,
  type NodeId,
  type Offset,
  offset,
  type PartitionIndex,
  type Slot,
  slot as slotOf,
  toLogPosition,
  type TopicId,
} from "../../base/ids.ts";
import { diskStallMs, openWaitMsMax, repairBytesPerMs } from "../../limits/limits.ts";
import type { OpenedPartition, PartitionInput } from "../../contracts/host/node_contract.ts";
import { crcOf, stampAppendTime } from "../../wire/batch.ts";
import type { MetadataChange } from "../metadata/metadata.ts";
import { type Proposal, replicationLimitsOf, Replicator } from "../replication/replication.ts";
import { BatchBuffers } from "./batch_buffers.ts";
import { type CommitWaiter, CommitWaiters } from "./commit_waiters.ts";
import { ChunkReplicas } from "./compaction/chunk_replicas.ts";
import { Cleaner } from "./compaction/cleaner.ts";
import { PrefixReads } from "./compaction/prefix_reads.ts";
import { ReadLease } from "./compaction/read_lease.ts";
import { DeposedAppends } from "./deposed_appends.ts";
import { DiskCredit } from "./disk_credit.ts";
import { DiskWatch } from "./disk_watch.ts";
import { type Environment, erasureIntervalOf, logPartition } from "./environment.ts";
import { Features } from "./features.ts";
import { type FetchWaiters, FollowerFetch } from "./reads/follower_fetch.ts";
import { nodeOwner } from "../../limits/memory_plan.ts";
import { IsrReporter } from "./isr_reporter.ts";
import { LogOffsets } from "./log_offsets.ts";
import { type AppendContext, type OpenPartition, PendingAppend } from "./pending_append.ts";
import { PeerChannel } from "./peer_channel.ts";
import { type AnyMessage, isReplicationMessage, kindsWithoutReplica } from "./peer_messages.ts";
import { ProducerLoader } from "./producers/producer_loader.ts";
import { ProducerStates } from "./producers/producer_state.ts";
import { ProducerStateSource } from "./producers/producer_state_source.ts";
import { Reads } from "./reads/reads.ts";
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
import { ClusterClock } from "./retention/cluster_clock.ts";
import { Retention } from "./retention/retention.ts";
import { SpanReads } from "./retention/span_reads.ts";
import { TrimProposals } from "./retention/trim_proposals.ts";
import { PartitionTransactions } from "./transactions/transactions.ts";
import { RemoteIo } from "./tiered_storage/remote_io.ts";
import { RemoteStorage } from "./tiered_storage/remote_storage.ts";
import { Uploader } from "./tiered_storage/uploader.ts";
import { Conflicts } from "./conflicts.ts";

export { ClientLookups, lookupWeightMax } from "./reads/client_lookups.ts";
export type { CommitWaiter } from "./commit_waiters.ts";
export { type Environment, isOnline, logPartition } from "./environment.ts";
export type { MessageHandlers, PartitionFeature } from "./features.ts";
export type { PeerChannel } from "./peer_channel.ts";
export { type PeerRequest, PeerRequests } from "./peer_requests.ts";
export type { SealWaiter } from "./deposed_appends.ts";
export { ProducerTable } from "./producers/producers.ts";
export {
  type Acknowledgment,
  type AcquiredRange,
  Delivery,
  type DeliveryRules,
  SharePartition,
} from "./share/share_partition.ts";
export { sampleSize } from "./sample_size.ts";
export type { StableRange } from "./transactions/transaction_index.ts";

/** The parts of the broker that every append and commit reaches. */
export interface PartitionListener {
  readonly fetches: FetchWaiters;
  onAppend(slot: Slot, records: number, bytes: number): void;
}

/** Receives a Kafka error code. */
type OnReady = (code: number) => void;

/** A listener charges its requests after it has submitted those of one socket read. */
const unchargedRequestBytesMax = 1024 * 1024;
/**
 * The `#reconfigured` partitions that a tick visits. Each may propose an epoch bump, which every node
 * has to apply, so there are fewer while the controller has yet to commit earlier proposals.
 */
export const reconfiguredPerTick = { normal: 256, proposing: 8 } as const;

export class Partitions {
  readonly disk = new DiskCredit();
  readonly diskWatch = new DiskWatch();
  readonly features = new Features();
  readonly peers: PeerChannel;
  readonly buffers: BatchBuffers;
  readonly streams: StreamStates;
  readonly producers: ProducerStates;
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
  /** Times that this process has taken over a partition from a previous leader. */
  electionCount = 0;
  /** Whether this boot has handled a peer's message or is registered, which clients wait for. */
  hasServed = false;
  readonly #env: Environment;
  readonly #listener: PartitionListener;
  readonly #deposed: DeposedAppends;
  readonly #offsets = new LogOffsets();
  readonly #appends: AppendContext;
  readonly #host: ReplicationHost;
  readonly #backlog: StoreBacklog;
  readonly #conflicts: Conflicts;
  readonly #loader: ProducerLoader;
  /** Null until this boot is registered: earlier metadata describes the previous process. */
  #replicator: Replicator | null = null;
  #reservedSlots = 0;
  /** The metadata index at which the throttles were last configured. */
  #throttlesIndex = 0;
  #progress = { written: toLogPosition(0), durable: toLogPosition(0) };
  /** By slot. */
  readonly #open: (OpenPartition | undefined)[] = [];
  /** For a node in limbo: the epochs at registration of partitions whose stream is not open yet. */
  readonly #epochsAtRegistration = new Map<Slot, PartitionEpochs>();
  /**
   * Idle partitions whose new durability or desired placement the replicator has not seen, because one
   * config can change those of every partition. It sees them before any append or peer message.
   */
  readonly #reconfigured = new Set<Slot>();
  readonly #openWaiters = new Map<Slot, { readonly since: number; readonly waiters: OnReady[] }>();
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
    this.#trims = new TrimProposals(env);
    this.#backlog = new StoreBacklog(env, this.disk);

    const { features } = this;
    const wake = (slot: Slot): void => listener.fetches.wake(slot, Number.MAX_SAFE_INTEGER);
    this.clock = features.register(new ClusterClock(env));
    const lease = features.register(new ReadLease(env));
    const bucket = features.register(new RemoteIo(env, lease));
    this.chunks = features.register(new ChunkReplicas(env, peers, lease, this));
    const prefix = new PrefixReads(env, this.chunks, lease, bucket);
    this.timeLookups = features.register(new TimeLookups(env, peers, prefix));
    // A former leader that is no longer a replica does not learn of a truncation.
    const committedTo = (slot: Slot): Offset =>
      this.isOpen(slot) || this.isStored(slot) ? this.highWatermarkOf(slot) : offset(0);
    this.reads = features.register(
      new Reads(env, peers, this.timeLookups, prefix, wake, committedTo),
    );
    this.spans = features.register(new SpanReads(env, peers, this.reads));
    const source = features.register(new ProducerStateSource(env, peers, this, prefix));
    this.#loader = features.register(new ProducerLoader(env, peers, source, prefix));
    this.producers = features.register(new ProducerStates(env, this, this.#loader));
    const uploader = features.register(new Uploader(env, bucket, this));
    this.sizes = features.register(new ReplicaSizes(env, peers, this));
    this.remote = features.register(new RemoteStorage(env, bucket, uploader, this.sizes));
    this.cleaner = features.register(new Cleaner(env, peers, this));
    this.followerFetch = features.register(new FollowerFetch(env, peers, this, listener));
    this.transactions = features.register(new PartitionTransactions(env, peers, this, wake));
    this.#deposed = features.register(new DeposedAppends(env));
    this.blocks = features.register(new BlockSizes(env, this));
    this.#retention = features.register(new Retention(env, this));
    this.#conflicts = features.register(new Conflicts(env, this.#host));
    features.register(new FullnessReporter(env, this.disk));
    features.register(new SlotRecycler(env, this));
    const [offsets, buffers, deposed] = [this.#offsets, this.buffers, this.#deposed];
    const { recent } = this.reads;
    this.#appends = { env, listener, offsets, features, buffers, recent, deposed };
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
  /** Whether the local store has the partition's stream open, as leader or follower. */
  isStored(slot: Slot): boolean {
    return this.streams.isOpen(slot) && this.#env.image.slotTopic(slot) !== undefined;
  }
  /** Whether the local replica may have lost batches. */
  isInLimbo(slot: Slot): boolean {
    return this.#started.member.limboEpochOf(slot) !== 0;
  }
  /** Whether this process has stored a batch of the partition from an idempotent producer. */
  hasStoredProducers(slot: Slot): boolean {
    return this.#host.idempotent.has(slot);
  }
  /** Whether the appends to an open partition are stored only on this node's disk. */
  isSoleReplica(slot: Slot): boolean {
    return this.#open[slot]?.leader.isSoleReplica ?? true;
  }
  isLagging(slot: Slot, node: NodeId): boolean {
    return this.#open[slot]?.leader.isLagging(node) === true;
  }
  /** Whether the partition's uncommitted batches can only wait for an offline replica. */
  isQuorumOffline(slot: Slot): boolean {
    return this.#started.isQuorumOffline(slot);
  }
  /** Whether ticks still have partitions to open, reconfigure or check, or producer state to replay. */
  get hasBacklog(): boolean {
    return (
      this.streams.hasBacklog ||
      this.#loader.hasBacklog ||
      this.#retention.hasBacklog ||
      this.#reconfigured.size > 0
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
    return this.#started.member.highWatermarkOf(slot);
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
    "repair" | "repairSource" | "windows" | "blockedSlots"
  > | null {
    return this.#replicator;
  }

  get #started(): Replicator {
    assert(this.#replicator !== null, "the node is registered");
    return this.#replicator;
  }

  /**
   * Calls `then` with NONE once the partition is open, synchronously if it already is. Fails with
   * UNKNOWN_TOPIC_OR_PARTITION, KAFKA_STORAGE_ERROR, or NOT_LEADER_OR_FOLLOWER, which is also the
   * result when epoch recovery takes longer than `openWaitMsMax`.
   */
  whenOpen(slot: Slot, then: OnReady): void {
    const { image, now } = this.#env;
    if (image.slotTopic(slot) === undefined) return then(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION);
    if (this.isOpen(slot)) return then(ErrorCode.NONE);
    if (!this.isLeader(slot)) return then(ErrorCode.NOT_LEADER_OR_FOLLOWER);
    const pending = this.#openWaiters.get(slot);
    if (pending === undefined) this.#openWaiters.set(slot, { since: now, waiters: [then] });
    else pending.waiters.push(then);
    if (this.#replicator !== null) this.streams.open(slot);
  }

  /**
   * Returns NONE if `append` would accept a batch of `bytes` now. Otherwise NOT_LEADER_OR_FOLLOWER,
   * KAFKA_STORAGE_ERROR (the only replica has no space) or NOT_ENOUGH_REPLICAS (replication backlog).
   */
  checkAppend(slot: Slot, bytes: number, canWaitForCredit = false): number {
    if (!this.isOpen(slot)) return ErrorCode.NOT_LEADER_OR_FOLLOWER;
    const hasSpace = (canWaitForCredit && this.canWaitForDisk) || this.disk.canStage(bytes);
    if (!hasSpace && this.isSoleReplica(slot)) return ErrorCode.KAFKA_STORAGE_ERROR;
    return this.#started.isFull(slot, bytes) ? ErrorCode.NOT_ENOUGH_REPLICAS : ErrorCode.NONE;
  }

  /**
   * Whether the leader has the memory to keep a client's batch until it commits. The requests pool
   * slows clients down without errors, so this rejects only an owner whose batches outlive their
   * requests, and only in partitions that have a backlog (ADR 78). `slot` is null for a batch that
   * is not appended now, and for a callback that waits.
   */
  canRetain(slot: Slot | null, bytes: number, owner: string): boolean {
    const { replication, requests } = this.#env.budgets;
    if (replication.canCharge(owner, bytes)) return true;
    if (replication.heldBy(owner) <= requests.heldBy(owner) + unchargedRequestBytesMax) return true;
    const hasBacklog = slot === null || this.endOf(slot) > this.highWatermarkOf(slot);
    return !hasBacklog && replication.used <= replication.limit + requests.capacity;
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
  ): Offset {
    const replicator = this.#started;
    this.#applyConfigs(slot);
    const partition = this.#openPartitionOf(slot);
    const base = this.#offsets.assign(slot, count);
    const [end, bytes] = [offset(base + count), batch.byteLength];
    this.#listener.onAppend(slot, recordCount, bytes);
    const pending = new PendingAppend(this.#appends, partition, base, end, bytes, waiter, owner);
    if (logAppendTime !== -1) pending.copy = this.#withAppendTime(batch, logAppendTime);
    if (!replicator.produceInPlace(slot, count, pending.copy ?? batch, pending, this.#host)) {
      const copy = pending.retain(batch);
      const result = replicator.produce(slot, count, crcOf(copy), copy, pending, this.#host);
      assert(result === "accepted", "a checked append is accepted");
    }
    return base;
  }

  #openPartitionOf(slot: Slot): OpenPartition {
    if (this.#open[slot] === undefined) this.#applyEpochs(slot);
    const partition = this.#open[slot];
    assert(partition !== undefined, "an open partition has a leader");
    return partition;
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
    (this.#openPartitionOf(slot).commitWaiters ??= new CommitWaiters()).add(end, waiter);
  }

  /** Starts the epoch bump that makes an open partition transactional. Repeat it until that happens. */
  makeTransactional(slot: Slot): void {
    if (this.#open[slot] === undefined) this.#applyEpochs(slot);
    this.#host.transactional.add(slot);
    this.#started.bump(slot, this.#host);
  }

  /** Proposes a log start offset, a batch boundary, below which everything has expired under `limits`. */
  expire(slot: Slot, logStart: Offset, limits: RetentionLimits): void {
    this.#trims.add(slot, offset(Math.min(logStart, this.highWatermarkOf(slot))), limits);
  }

  handle(input: PartitionInput): void {
    switch (input.kind) {
      case "appended":
        this.disk.credit = input.credit;
        this.disk.written = input.written;
        this.#progress = input;
        this.#replicator?.onDiskProgress(input.written, input.durable, this.#host);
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
        return this.#onStreamOpened(input.slot, input.partition);
      case "digest-read": {
        const { digest, isConclusive } = input.outcome;
        return this.#started.onDigest(input.request, digest, isConclusive, this.#host);
      }
      case "batch-read":
        return this.#started.onBatchRead(input.request, input.outcome, this.#host);
      case "corrupt":
        // A local partition has no other replica to repair from.
        if (this.isLocal(input.slot)) return;
        this.#replicator?.onCorruption(input.slot);
        return this.isr.report(input.slot, { node: this.#env.settings.nodeId, from: 0, epoch: 0 });
      case "peer":
        return this.peers.receive(input.from, input.message, this.#receiveOrDefer);
      case "end-of-turn":
        this.peers.endTurn();
        return this.buffers.endTurn(this.#env.budgets.replication.capacity / 4);
      default:
        return this.features.handle(input);
    }
  }

  readonly #receiveOrDefer = (from: NodeId, message: AnyMessage): void => {
    if (!this.#backlog.defer(from, message)) this.#receive(from, message);
  };

  readonly #receive = (from: NodeId, message: AnyMessage): void => {
    this.#applyConfigs(message.slot);
    if (!this.isStored(message.slot)) {
      // The member keeps a batch until the stream is open. The senders of dropped messages retry.
      this.streams.openIfQueued(message.slot);
      if (!kindsWithoutReplica.has(message.kind)) return;
    }
    this.hasServed = true;
    if (message.kind === "stored") return this.#started.receive(from, message, this.#host);
    if (message.kind === "store") {
      this.#replicator?.receive(from, message, this.#host);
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
          return this.#open[message.slot]?.leader.addReader(from);
        this.#replicator?.receive(from, message, this.#host);
        return this.followerFetch.onLeaderMessage(message.slot, 0);
      case "window-probe":
      case "window-update":
        return this.#replicator?.receive(from, message, this.#host);
      case "read":
        this.#started.receive(from, message, this.#host);
        return this.followerFetch.wakeIfAdvanced(message.slot);
      default:
        return this.#started.receive(from, message, this.#host);
    }
  };

  tick(intervalMs: number | undefined): void {
    const { now, effects } = this.#env;
    for (const [slot, { since }] of this.#openWaiters)
      if (now - since >= openWaitMsMax) this.#finishOpen(slot, ErrorCode.NOT_LEADER_OR_FOLLOWER);
    this.peers.requests.tick();
    if (this.#replicator === null) return;
    this.diskWatch.tick(now, intervalMs ?? Infinity, {
      staged: this.#host.staged,
      progress: this.#progress,
      oldestRead: this.reads.local.oldestId,
      readProgress: effects.disk.readProgress(),
      isWritable: this.disk.isWritable,
    });
    if (!this.canWaitForDisk) this.#expireDiskReads();
    this.streams.tick();
    if (this.#reconfigured.size > 0) {
      const count = reconfiguredPerTick[this.#host.isProposing ? "proposing" : "normal"];
      for (const slot of this.#reconfigured.values().take(count)) this.#applyConfigs(slot);
    }
    this.buffers.tick(now);
    for (const feature of this.features.all) feature.tick?.();
    const { capacity, used } = this.#env.budgets.replication;
    this.#replicator.tick(now, this.#host, intervalMs, Math.max(capacity / 2, capacity - used));
    this.isr.tick();
    this.unclean.tick(this.#replicator);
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
    const rateOf = (name: string): number =>
      configs.brokerValue(name) === null
        ? repairBytesPerMs
        : Math.max(1, configs.brokerNumber(name) / 1000);
    this.#started.repair.throttle.bytesPerMs = rateOf("follower.replication.throttled.rate");
    this.#started.repairSource.throttle.bytesPerMs = rateOf("leader.replication.throttled.rate");
  }

  #hasClosed(slot: Slot, gap: Gap): boolean {
    if (!this.isStored(slot))
      return !((gap.conflictEpoch ?? 0) > 0
        ? this.#keepsStream(slot)
        : this.streams.isAssigned(slot));
    const hasBatches = this.isLocal(slot)
      ? !this.isInLimbo(slot)
      : this.#started.repair.hasClosed(slot, gap);
    return hasBatches && this.chunks.isComplete(slot);
  }

  #applyGap(slot: Slot): void {
    const gap = this.#env.image.gaps.find(slot, this.#env.settings.nodeId);
    if (gap !== undefined) this.#started.applyGap(slot, gap);
  }

  #prioritizeGap(slot: Slot): void {
    const gap = this.#env.image.gaps.find(slot, this.#env.settings.nodeId);
    if (gap !== undefined) this.#replicator?.repair.prioritize(slot, gap.from);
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
    this.peers.drainLoopback(this.#receive);
    this.#host.flushProposals(this.#canPropose);
    this.#trims.flush();
  }

  readonly #canPropose = (proposal: Proposal): boolean => {
    if (proposal.kind === "repaired")
      return this.#epochsAtRegistration.size === 0 && this.chunks.isRepaired;
    if (proposal.kind !== "caught-up") return true;
    if (!this.chunks.isComplete(proposal.slot)) return false;
    return this.isStored(proposal.slot) && this.#loader.pullSnapshot(proposal.slot, proposal.since);
  };

  /** Makes every slot of the image addressable. A snapshot adds slots without reporting a change. */
  reserveSlots(): void {
    const { slotCount } = this.#env.image;
    if (slotCount === this.#reservedSlots) return;
    this.#reservedSlots = slotCount;
    this.#offsets.reserve(slotCount);
    this.streams.reserve(slotCount);
    while (this.#open.length < slotCount) this.#open.push(undefined);
    for (const feature of this.features.all) feature.onSlotsAdded?.(slotCount);
  }

  /** All I/O whose callbacks may hold a slot. */
  pendingRequests(): readonly PendingRequests[] {
    const local = [this.reads, this.timeLookups, this.spans, this.chunks.io].map(
      (each) => each.local,
    );
    return [...local, this.remote.io.tasks, this.#env.proposals, this.#started.member];
  }

  /** Visits every pending acknowledgment, so call it once for many deleted partitions. */
  dropDeletedAcks(): void {
    this.#started.member.dropAcks((slot) => this.#env.image.slotTopic(slot) === undefined);
  }

  /** Clears the columns of a deleted partition. */
  resetSlot(slot: Slot): void {
    this.#offsets.reset(slot);
    this.#replicator?.reset(slot);
    this.isr.reset(slot);
  }

  /** `keepsEpochs` means that the record changes only configs or desired placements. */
  onMetadataChange(change: MetadataChange, keepsEpochs: boolean): void {
    this.reserveSlots();
    if (change.kind === "node-changed") return this.#onNodeChanged(change.node);
    if (change.kind === "isr-changed") {
      this.isr.onIsrChange(change.slot);
      if (this.isStored(change.slot)) this.#applyGap(change.slot);
      return this.#prioritizeGap(change.slot);
    }
    if (keepsEpochs && "slot" in change && this.#isIdle(change.slot)) {
      this.#reconfigured.add(change.slot);
      return this.#reportChange(change.slot);
    }
    if ("slot" in change) return this.#reconcile(change.slot);
    for (const each of change.slots) {
      const slot = slotOf(each);
      if (change.kind === "topic-deleted") this.#remove(slot, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION);
      else if (this.isStored(slot)) this.#configureRetention(slot);
      this.#reportChange(slot);
    }
  }

  /** Starts replication if the snapshot includes this boot's registration. */
  onSnapshotLoaded(): void {
    this.reserveSlots();
    if (this.#replicator === null) this.#onNodeChanged(this.#env.settings.nodeId);
  }

  #onNodeChanged(node: NodeId): void {
    const { image, settings, now } = this.#env;
    const record = image.nodeOf(node);
    if (record === undefined) return this.#replicator?.removeNode(node);
    if (this.#replicator !== null)
      return this.#replicator.applyNode(record, this.#host, image.isLoadingSnapshot);
    if (node !== settings.nodeId || record.bootId !== settings.bootId) return;
    // A snapshot lists the nodes before the partitions, which must all be known to enter limbo.
    if (image.isLoadingSnapshot) return;
    const replicator = new Replicator(record, replicationLimitsOf(settings.memory), []);
    this.#replicator = replicator;
    this.hasServed = true;
    replicator.onDiskProgress(this.#progress.written, this.#progress.durable, this.#host);
    for (const each of image.nodes()) replicator.applyNode(each, this.#host);
    for (let index = 0; index < image.slotCount; index += 1) {
      const slot = slotOf(index);
      if (record.isLimbo && this.streams.isAssigned(slot))
        this.#epochsAtRegistration.set(slot, image.epochsOf(slot));
      this.streams.openEventually(slot, Infinity);
    }
    for (const feature of this.features.all) feature.onNodeRegistered?.();
    this.#configureThrottles();
    replicator.tick(now, this.#host);
  }

  #onStreamOpened(slot: Slot, stored: OpenedPartition | null): void {
    const { image, settings } = this.#env;
    if (image.slotTopic(slot) === undefined) return;
    this.streams.onOpened(slot, stored);
    if (stored === null) return this.#finishOpen(slot, ErrorCode.KAFKA_STORAGE_ERROR);
    const { member } = this.#started;
    member.restore({
      slot,
      fence: stored.fence,
      epoch: stored.epoch,
      highWatermark: stored.highWatermark,
    });
    const epochs = image.epochsOf(slot);
    if (this.#conflicts.detectStored(slot, epochs, stored)) return this.#hold(slot);
    const last = unsealedEpoch(epochs);
    assert(last !== undefined, "a partition has an unsealed epoch");
    const wasSoleReplica =
      last.leader === settings.nodeId && isSoleMember(last.placement.table, last.leader);
    if (wasSoleReplica && last.epoch < epochs.current) {
      // Batches of older epochs beyond `start` are orphans. A corrupt frame's epoch is unknown.
      const hasBatches = stored.epoch >= last.epoch || stored.isCorrupt;
      member.recoverSoleEpoch(slot, last.epoch, hasBatches ? stored.end : last.start);
    } else if (stored.isCorrupt) member.onFenceLost(slot, epochs.current);
    this.#applyGap(slot);
    const registered = this.#epochsAtRegistration.get(slot);
    if (registered !== undefined) this.#started.applyRegistration(slot, registered, this.#host);
    this.#epochsAtRegistration.delete(slot);
    this.#configureRetention(slot);
    this.#reconcile(slot);
  }

  #isIdle(slot: Slot): boolean {
    return this.isStored(slot) && this.#started.isIdle(slot);
  }

  #applyConfigs(slot: Slot): void {
    if (this.#reconfigured.size > 0 && this.#reconfigured.has(slot)) this.#applyRole(slot);
  }

  #reconcile(slot: Slot): void {
    this.#applyRole(slot);
    this.#reportChange(slot);
  }

  #reportChange(slot: Slot): void {
    for (const feature of this.features.all) feature.onChange?.(slot);
  }

  /** Brings this node's role in line with the metadata. */
  #applyRole(slot: Slot): void {
    this.#reconfigured.delete(slot);
    this.#deposed.resolve(slot);
    if (this.#replicator === null) return;
    if (this.#conflicts.has(slot)) {
      if (!this.#conflicts.release(slot)) return;
      if (this.streams.isAssigned(slot)) return this.streams.reopen(slot);
      return this.#remove(slot, ErrorCode.NOT_LEADER_OR_FOLLOWER);
    }
    if (!this.isStored(slot)) {
      if (this.#epochsAtRegistration.has(slot) && !this.streams.isAssigned(slot))
        this.#epochsAtRegistration.delete(slot);
      return this.streams.openEventually(slot);
    }
    // Before the assignment, which a seal ends if it leaves this node's epoch empty.
    if (this.#conflicts.detectOpen(slot, this.#replicator)) return this.#hold(slot);
    if (!this.streams.isAssigned(slot)) return this.#remove(slot, ErrorCode.NOT_LEADER_OR_FOLLOWER);
    this.#applyEpochs(slot);
    // Until a local partition's first append in an epoch, its replication state follows from the
    // metadata. Dropping it leaves an idle partition only its `Replica`.
    const isUnwritten = this.endOf(slot) === this.#env.image.targetStartOf(slot);
    if (isUnwritten && this.isLocal(slot) && this.#open[slot]?.leader.isOpen === true) {
      this.#open[slot] = undefined;
      this.#replicator.remove(slot);
    }
  }

  #applyEpochs(slot: Slot): void {
    const epochs = this.#env.image.epochsOf(slot);
    const previous = this.#open[slot]?.leader;

    this.#started.applyEpochs(slot, epochs, this.#host);
    this.#prioritizeGap(slot);
    const leader = this.#started.leaderOf(slot);
    const isSame =
      previous === undefined ? leader?.currentEpoch === this.epochOf(slot) : leader === previous;
    if (!isSame) this.#stepDown(slot, ErrorCode.NOT_LEADER_OR_FOLLOWER);
    if (!this.isLeader(slot)) this.#finishOpen(slot, ErrorCode.NOT_LEADER_OR_FOLLOWER);
    if (leader === undefined) return;
    assert(this.logStartOf(slot) <= leader.committedTo, "only committed records are trimmed");
    const partition = (this.#open[slot] ??= {
      leader,
      isStoredElsewhere: false,
      commitWaiters: null,
    });
    assert(partition.leader === leader, "a partition closes when its leader ends");
    const { table } = epochs.epochs.at(-1)?.placement ?? epochs.placement;
    const isMember = hasMember(table, this.#env.settings.nodeId);
    if (isMember && partition.isStoredElsewhere) this.reads.recent.drop(slot);
    partition.isStoredElsewhere = !isMember;
    if (isSame) this.#offsets.bump(slot, epochs.current);
    else this.#becomeLeader(slot, epochs, leader.end);
    assert(
      this.highWatermarkOf(slot) === leader.committedTo,
      "clients see the leader's high watermark",
    );
    assert(this.endOf(slot) >= leader.end, "every replicated offset was assigned");
  }

  #becomeLeader(slot: Slot, { current, epochs }: PartitionEpochs, end: Offset): void {
    const sealed = epochs.at(-2);
    if (sealed?.lossPossible === true) {
      const because =
        sealed.abandoned === undefined
          ? "every replica that stored them lost its unsynced data"
          : "of an unclean election";
      const fields = { fromOffset: sealed.end, epoch: sealed.epoch, because };
      logPartition(this.#env, slot, "error", "records-may-be-lost", fields);
    }
    this.#offsets.open(slot, current, end);
    if (current > 1) this.electionCount += 1;
    for (const feature of this.features.all) feature.onLeadershipGained?.(slot);
    this.#finishOpen(slot, ErrorCode.NONE);
    this.#listener.fetches.wake(slot, Number.MAX_SAFE_INTEGER);
  }

  #stepDown(slot: Slot, code: number): void {
    if (!this.#offsets.isOpen(slot)) return;
    this.#offsets.close(slot);
    const commitWaiters = this.#open[slot]?.commitWaiters;
    this.#open[slot] = undefined;
    commitWaiters?.fail(slot);
    for (const feature of this.features.all) feature.onLeadershipLost?.(slot, code);
    this.#host.transactional.delete(slot);
    this.#reportChange(slot);
    this.#listener.fetches.wake(slot, Number.MAX_SAFE_INTEGER);
  }

  /** Deletes the local replica and fails waiting requests with `code`. */
  #remove(slot: Slot, code: number): void {
    this.#conflicts.remove(slot);
    this.streams.remove(slot);
    this.#closeReplica(slot, code);
  }

  /** Leaves a conflicting replica on disk as it is. */
  #hold(slot: Slot): void {
    this.streams.hold(slot);
    this.#closeReplica(slot, ErrorCode.NOT_LEADER_OR_FOLLOWER);
  }

  #closeReplica(slot: Slot, code: number): void {
    this.#reconfigured.delete(slot);
    this.#epochsAtRegistration.delete(slot);
    this.#host.idempotent.delete(slot);
    this.#replicator?.remove(slot);
    this.#stepDown(slot, code);
    for (const feature of this.features.all) feature.onRemoved?.(slot, code);
    this.#finishOpen(slot, code);
    this.#listener.fetches.wake(slot, Number.MAX_SAFE_INTEGER);
  }

  #finishOpen(slot: Slot, code: number): void {
    const pending = this.#openWaiters.get(slot);
    this.#openWaiters.delete(slot);
    for (const then of pending?.waiters ?? []) then(code);
  }

  #configureRetention(slot: Slot): void {
    const { image, effects } = this.#env;
    const topic = image.slotTopic(slot);
    assert(topic !== undefined, "a stored partition has a topic");
    const { retentionMs, retentionBytes } = topic;
    effects.disk.setRetention(
      slot,
      retentionMs,
      retentionBytes,
      erasureIntervalOf(this.#env, topic),
    );
  }
}
