// One node in the replication explorer: the production replicator and a disk with no read latency.

import type { ReplicaBatch, BatchOutcome } from "../../../src/contracts/log/replica_batch.ts";
import type { LeaderEpoch, NodeId, Offset, Slot, LogPosition } from "../../../src/base/ids.ts";
import type { Proposal, ReplicationEffects } from "../../../src/core/replication/effects.ts";
import type { PeerMessage } from "../../../src/core/replication/messages.ts";
import type { Replicator } from "../../../src/core/replication/replicator.ts";
import { ModelStore } from "../component/replication/store.ts";
import type { Change } from "../component/replication/metadata.ts";

/** Interns messages and proposals: equal values get equal ids. */
export interface Registry {
  message(from: NodeId, to: NodeId, message: PeerMessage): number;
  proposal(proposal: Proposal): number;
}

/** A node's replicator, disk and position in the metadata log. */
export class Machine {
  replicator: Replicator;
  store = new ModelStore();
  applied = 0;
  appended = 0;
  ticks = 0;
  /** Base offsets of the first epoch that were lost with a disk. */
  lost: number[] = [];

  constructor(replicator: Replicator) {
    this.replicator = replicator;
  }
}

/** Records one step's effects: messages are interned and disk reads complete in the same step. */
export class Recorder implements ReplicationEffects {
  readonly repairsByOffsets = true;
  readonly #registry: Registry;
  readonly #node: NodeId;
  readonly #machine: Machine;
  readonly #later: (() => void)[] = [];
  readonly messages: number[] = [];
  readonly proposals: number[] = [];

  constructor(registry: Registry, node: NodeId, machine: Machine) {
    this.#registry = registry;
    this.#node = node;
    this.#machine = machine;
  }

  learn(change: Change): void {
    const { replicator } = this.#machine;
    this.#machine.applied += 1;
    if (change.kind === "node") replicator.applyNode(change.record, this);
    else replicator.applyEpochs(change.slot, change.epochs, this);
  }

  report(): void {
    const { written, durable } = this.#machine.store;
    this.#machine.replicator.onDiskProgress(written as LogPosition, durable as LogPosition, this);
  }

  runUntilIdle(): void {
    for (let next = this.#later.shift(); next !== undefined; next = this.#later.shift()) next();
  }

  canSend(): boolean {
    return true;
  }

  machineOf(node: NodeId): NodeId {
    return node;
  }

  /** A node's messages to itself also go through the network, so they can be reordered. */
  send(to: NodeId, message: PeerMessage): void {
    this.messages.push(this.#registry.message(this.#node, to, message));
  }

  append(
    of: Slot,
    epoch: LeaderEpoch,
    highWatermark: Offset,
    entry: ReplicaBatch,
  ): LogPosition | null {
    return this.#machine.store.append(of, epoch, highWatermark, entry);
  }

  fence(of: Slot, epoch: LeaderEpoch): LogPosition | null {
    return this.#machine.store.fence(of, epoch);
  }

  readDigest(request: number, of: Slot, epoch: LeaderEpoch, from: Offset, to: Offset): void {
    this.#later.push(() => {
      const { digest } = this.#machine.store.readDigest(of, epoch, from, to, "fsync");
      this.#machine.replicator.onDigest(request, digest, true, this);
    });
  }

  setVerified(): void {}

  readBatch(request: number, of: Slot, epoch: LeaderEpoch, base: Offset): void {
    this.#readLater(request, () => this.#machine.store.readBatch(of, epoch, base));
  }

  readBatches(request: number, of: Slot, at: Offset, limit: Offset): void {
    this.#readLater(request, () => this.#machine.store.readBatches(of, at, limit));
  }

  #readLater(request: number, read: () => BatchOutcome): void {
    this.#later.push(() => this.#machine.replicator.onBatchRead(request, read(), this));
  }

  truncate(of: Slot, epoch: LeaderEpoch, from: Offset): void {
    this.#machine.store.drop(of, epoch, from);
  }

  trim(): void {}

  propose(proposal: Proposal): void {
    this.proposals.push(this.#registry.proposal(proposal));
  }

  /** The model store reads one batch at a time. */
  splitBatches(_slot: Slot, run: ReplicaBatch): Iterable<ReplicaBatch> {
    return [run];
  }

  /** The protocol does not depend on the ISR, which the cluster simulator checks. */
  reportGap(): void {}

  isGapRecorded(): boolean {
    return true;
  }

  pullMetadata(): void {}
}
