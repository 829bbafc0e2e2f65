// One node of the replication simulation: the production replicator on a simulated disk and
// network. After a crash, the next process starts when its registration is applied.

import type { ReplicaBatch, BatchOutcome } from "../../../../src/contracts/log/replica_batch.ts";
import {
  type Gap,
  isAssignedTo,
  type PartitionEpochs,
  type RecordedGap,
  unsealedEpoch,
} from "../../../../src/contracts/log/epochs.ts";
import type { LeaderEpoch, NodeId, Offset, Slot, LogPosition } from "../../../../src/base/ids.ts";
import type { Proposal, ReplicationEffects } from "../../../../src/core/replication/effects.ts";
import type { StoredStream } from "../../../../src/core/replication/member.ts";
import type { PeerMessage } from "../../../../src/core/replication/messages.ts";
import { type NodeRecord, Replicator } from "../../../../src/core/replication/replicator.ts";
import type { ReplicationLimits } from "../../../../src/core/replication/settings.ts";
import { joinRanges } from "../../digest_ranges.ts";
import { Disk, type DiskLatency } from "../../disk.ts";
import type { ModelStore } from "./store.ts";
import type { Change } from "./metadata.ts";

/** The services that the simulation provides to a node. */
export interface Environment {
  readonly limits: ReplicationLimits;
  /** Schedules `run`, which is skipped if the node crashes first. */
  schedule(host: Host, delay: number, run: () => void): void;
  send(from: Host, to: NodeId, message: PeerMessage): void;
  propose(from: Host, proposal: Proposal): void;
  /** Reports a gap, or closes a version of the host's own. */
  alterIsr(from: Host, slot: Slot, change: Gap | number): void;
  /** Undefined while the host has metadata to apply. */
  gapOf(host: Host, slot: Slot, node: NodeId): RecordedGap | undefined;
  pull(host: Host): void;
  diskDelay(host: Host): DiskLatency;
  readDelay(): number;
  coin(): boolean;
}

export class Host implements ReplicationEffects {
  readonly node: NodeId;
  readonly store: ModelStore;
  readonly #environment: Environment;
  replicator: Replicator | null = null;
  /** Incremented by every crash. */
  bootCount = 0;
  isUp = false;
  isPaused = false;
  /** Clock skew in milliseconds. */
  clockAhead = 0;
  /** Metadata entries that this process has applied. */
  applied = 0;
  /** Partitions that may be on disk but are no longer assigned here. Ticks delete them. */
  #staleSlots = new Set<Slot>();
  #sendChecks = 0;
  readonly #disk: Disk;

  constructor(node: NodeId, environment: Environment, store: ModelStore) {
    this.node = node;
    this.store = store;
    this.#environment = environment;
    this.#disk = new Disk(store, {
      latency: () => environment.diskDelay(this),
      schedule: (delay, run) => environment.schedule(this, delay, run),
      onProgress: () => this.#reportProgress(),
    });
  }

  /** Starts a process whose registration has been applied. */
  start(
    self: NodeRecord,
    streams: readonly StoredStream[],
    nodes: Iterable<NodeRecord>,
    partitions: readonly PartitionEpochs[],
    applied: number,
  ): void {
    const replicator = new Replicator(self, this.#environment.limits, streams);
    this.replicator = replicator;
    this.applied = applied;
    this.isUp = true;
    this.#staleSlots = new Set(streams.map(({ slot }) => slot));
    const { written, durable } = this.store;
    replicator.onDiskProgress(written as LogPosition, durable as LogPosition, this);
    for (const record of nodes) replicator.applyNode(record, this);
    partitions.forEach((epochs, slot) => {
      if (!isAssignedTo(epochs, this.node)) return;
      if (this.bootCount > 0)
        replicator.catchUp.requireProof(slot as Slot, unsealedEpoch(epochs)?.epoch ?? 0);
      replicator.applyRegistration(slot as Slot, epochs, this);
    });
  }

  stop(): void {
    this.isUp = false;
    this.isPaused = false;
    this.replicator = null;
    this.bootCount += 1;
    this.#disk.reset();
  }

  learn(change: Change): void {
    this.applied += 1;
    if (change.kind === "node") this.replicator?.applyNode(change.record, this);
    else this.#applyEpochs(change.slot, change.epochs);
  }

  /** Like a production node, deletes a partition once no epoch places it here. */
  #applyEpochs(slot: Slot, epochs: PartitionEpochs): void {
    if (isAssignedTo(epochs, this.node)) return this.replicator?.applyEpochs(slot, epochs, this);
    if (this.replicator?.member.epochsOf(slot) === undefined) return;
    this.replicator.remove(slot);
    if (!this.store.remove(slot)) this.#staleSlots.add(slot);
  }

  receive(from: NodeId, message: PeerMessage): void {
    this.replicator?.receive(from, message, this);
  }

  tick(now: number): void {
    const { replicator } = this;
    if (replicator === null) return;
    replicator.tick(now + this.clockAhead, this);
    for (const slot of replicator.repair.tasks.keys()) {
      const gap = this.#environment.gapOf(this, slot, this.node);
      if (gap === undefined) continue;
      replicator.catchUp.applyGap(slot, gap);
      if (replicator.catchUp.hasClosed(slot, gap))
        this.#environment.alterIsr(this, slot, gap.version);
    }
    for (const slot of this.#staleSlots)
      if (replicator.member.epochsOf(slot) !== undefined || this.store.remove(slot))
        this.#staleSlots.delete(slot);
  }

  /** The send buffer is full for every eighth batch. */
  canSend(): boolean {
    this.#sendChecks += 1;
    return this.#sendChecks % 8 !== 0;
  }

  /** Datagrams take no time for their size, and have no order that a probe could rely on. */
  watch(): null {
    return null;
  }

  machineOf(node: NodeId): NodeId {
    return node;
  }

  send(to: NodeId, message: PeerMessage): void {
    this.#environment.send(this, to, message);
  }

  append(
    slot: Slot,
    epoch: LeaderEpoch,
    highWatermark: Offset,
    entry: ReplicaBatch,
  ): LogPosition | null {
    const logPosition = this.store.append(slot, epoch, highWatermark, entry);
    this.#disk.flush();
    return logPosition;
  }

  fence(slot: Slot, epoch: LeaderEpoch): LogPosition | null {
    const logPosition = this.store.fence(slot, epoch);
    this.#disk.flush();
    return logPosition;
  }

  #reportProgress(): void {
    const { written, durable } = this.store;
    this.replicator?.onDiskProgress(written as LogPosition, durable as LogPosition, this);
  }

  /** The digest reflects the disk either at the request or at the response. */
  readDigest(
    request: number,
    slot: Slot,
    epoch: LeaderEpoch,
    from: Offset,
    to: Offset,
    shift: number,
  ): void {
    const level = this.replicator?.member.epochsOf(slot)?.durability ?? "fsync";
    const scan = (): ReturnType<ModelStore["readDigest"]> =>
      this.store.readDigest(slot, epoch, from, to, level);
    const early = this.#environment.coin() ? scan() : null;
    this.#environment.schedule(this, this.#environment.readDelay(), () => {
      const { digest, isConclusive } = early ?? scan();
      this.replicator?.onDigest(
        request,
        joinRanges(digest, shift, 2 + this.node),
        isConclusive,
        this,
      );
    });
  }

  readBatch(request: number, slot: Slot, epoch: LeaderEpoch, base: Offset): void {
    this.#readLater(request, () => this.store.readBatch(slot, epoch, base));
  }

  readBatches(request: number, slot: Slot, at: Offset, limit: Offset): void {
    this.#readLater(request, () => this.store.readBatches(slot, at, limit));
  }

  #readLater(request: number, read: () => BatchOutcome): void {
    this.#environment.schedule(this, this.#environment.readDelay(), () => {
      this.replicator?.onBatchRead(request, read(), this);
    });
  }

  truncate(slot: Slot, epoch: LeaderEpoch, from: Offset): void {
    this.store.drop(slot, epoch, from);
  }

  trim(slot: Slot, logStart: Offset): void {
    this.store.trim(slot, logStart);
  }

  propose(proposal: Proposal): void {
    this.#environment.propose(this, proposal);
  }

  /** The model store reads one batch at a time. */
  splitBatches(_slot: Slot, run: ReplicaBatch): Iterable<ReplicaBatch> {
    return [run];
  }

  reportGap(slot: Slot, gap: Gap): void {
    this.#environment.alterIsr(this, slot, gap);
  }

  /** The cluster simulator stores it. Here a restart compares everything. */
  setVerified(): void {}

  isGapRecorded(slot: Slot, node: NodeId): boolean {
    return this.#environment.gapOf(this, slot, node) !== undefined;
  }

  pullMetadata(): void {
    this.#environment.pull(this);
  }
}
