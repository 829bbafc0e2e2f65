// One node in the replication explorer: the production replicator and a disk with no read latency.

import type { ReplicaBatch, BatchOutcome } from "../../../src/contracts/log/replica_batch.ts";
import { replicationLimits } from "../../../src/core/replication/settings.ts";
import { fail } from "../violation.ts";
import {
  type Gap,
  mergeGaps,
  type PartitionEpochs,
  type RecordedGap,
  unsealedEpoch,
} from "../../../src/contracts/log/epochs.ts";
import type { LeaderEpoch, NodeId, Offset, Slot, LogPosition } from "../../../src/base/ids.ts";
import type { Proposal, ReplicationEffects } from "../../../src/core/replication/effects.ts";
import type { PeerMessage } from "../../../src/core/replication/messages.ts";
import { type NodeRecord, Replicator } from "../../../src/core/replication/replicator.ts";
import { ModelStore } from "../component/replication/store.ts";
import type { Change } from "../component/replication/metadata.ts";

export const slot = 0 as Slot;
/** Empty, so that no throttle is charged. */
export const payload = new Uint8Array(0);
const timeoutMs = 1000;

/**
 * Send windows would multiply the states. An early message acts like one that the network delays, and work
 * that waits for a failover like a late tick.
 */
export const limits = {
  ...replicationLimits,
  earlyMessagesMax: 0,
  failoverHoldMsMax: 0,
  sendWindowBytes: Infinity,
  repairBatchCostMin: 0,
};

/** An entry of the metadata log. */
export type Entry = Change | { readonly kind: "gap"; readonly gap: RecordedGap };

interface Delivery {
  readonly kind: "message";
  readonly from: NodeId;
  readonly to: NodeId;
  readonly message: PeerMessage;
}

/** What a node sends to a peer or to the controller. */
export type Output = Delivery | Proposal | { readonly kind: "report"; readonly gap: Gap };

export type Input =
  | Delivery
  | Entry
  | { readonly kind: "sync" | "append" | "timeout" }
  /** The disk keeps its first `keptCount` writes. `log` has the node's registration. */
  | { readonly kind: "start"; readonly keptCount: number; readonly log: readonly Entry[] };

class RestorableStore extends ModelStore {
  /** The base offsets of synced batches that the disk has lost. */
  readonly lost: number[] = [];

  restore(keptCount: number): void {
    this.keep(
      (position) => position <= keptCount,
      ({ logPosition, replica }) => {
        if (logPosition <= this.durable) this.lost.push(replica.base);
      },
    );
    this.last = keptCount;
  }

  isDurable(base: number): boolean {
    return (this.find(slot, 1, base)?.logPosition ?? Infinity) <= this.durable;
  }
}

export function firstRecordOf(node: NodeId): NodeRecord {
  return { node, incarnation: node + 1, state: "active", isLimbo: false };
}

/** A node's replicator, disk and position in the metadata log. */
export class Machine {
  readonly node: NodeId;
  readonly store = new RestorableStore();
  replicator: Replicator;
  applied = 0;
  appended = 0;
  timeouts = 0;
  gap: RecordedGap | null = null;
  hasClosedGap = false;
  isProven = true;
  /** What it has committed as the first epoch's leader, and had when it applied a peer's restart. */
  committedTo = 0;
  committedAtRestart: number | null = null;

  constructor(node: NodeId) {
    this.node = node;
    this.replicator = new Replicator(firstRecordOf(node), limits, []);
  }
}

/** Performs one step and records its outputs. Reads and messages to itself complete within it. */
export class Recorder implements ReplicationEffects {
  readonly outputs: Output[] = [];
  readonly #machine: Machine;
  readonly #later: (() => void)[] = [];

  constructor(machine: Machine) {
    this.#machine = machine;
  }

  step(input: Input, { syncsAtOnce, hasTicks }: Record<"syncsAtOnce" | "hasTicks", boolean>): void {
    const machine = this.#machine;
    this.#perform(input);
    if (hasTicks) machine.replicator.tick((machine.timeouts + 1) * timeoutMs, this);
    do {
      this.#later.shift()?.();
      if (syncsAtOnce) this.#sync();
    } while (this.#later.length > 0);
    const leader = machine.replicator.leaderOf(slot);
    if (leader?.currentEpoch === 1) machine.committedTo = leader.committedTo;
  }

  #perform(input: Input): void {
    const machine = this.#machine;
    const { replicator } = machine;
    switch (input.kind) {
      case "message":
        return replicator.receive(input.from, input.message, this);
      case "sync":
        return this.#sync();
      case "append":
        machine.appended += 1;
        return void replicator.produce(slot, 1, machine.appended, payload, null, this);
      case "timeout":
        machine.timeouts += 1;
        return;
      case "start":
        return this.#start(input.keptCount, input.log);
      case "node":
        machine.applied += 1;
        machine.committedAtRestart = machine.committedTo;
        return replicator.applyNode(input.record, this);
      case "partition":
        machine.applied += 1;
        return replicator.applyEpochs(slot, input.epochs, this);
      case "gap":
        machine.applied += 1;
        return this.#applyGap(input.gap);
    }
  }

  #start(keptCount: number, log: readonly Entry[]): void {
    const machine = this.#machine;
    const records = log.flatMap((entry) => (entry.kind === "node" ? entry.record : []));
    const self = records.findLast(({ node }) => node === machine.node) ?? fail("not registered");
    const epochs = latestEpochs(log);
    machine.store.restore(keptCount);
    machine.applied = log.length;
    const replicator = (machine.replicator = new Replicator(self, limits, machine.store.recover()));
    this.#sync();
    for (const record of records) replicator.applyNode(record, this);
    if (self.isUnproven) replicator.catchUp.requireProof(slot, unsealedEpoch(epochs)?.epoch ?? 0);
    replicator.applyRegistration(slot, epochs, this);
    for (const entry of log) if (entry.kind === "gap") this.#applyGap(entry.gap);
  }

  #applyGap(gap: RecordedGap): void {
    const machine = this.#machine;
    if (gap.node !== machine.node) return;
    machine.gap = { ...mergeGaps(machine.gap ?? gap, gap), version: gap.version };
    machine.replicator.catchUp.applyGap(slot, machine.gap);
  }

  #sync(): void {
    const { store, replicator } = this.#machine;
    store.write();
    store.sync(store.written);
    replicator.onDiskProgress(store.written as LogPosition, store.durable as LogPosition, this);
  }

  watch(): null {
    return null;
  }

  canSend(): boolean {
    return true;
  }

  machineOf(node: NodeId): NodeId {
    return node;
  }

  send(to: NodeId, message: PeerMessage): void {
    const { node: from, replicator } = this.#machine;
    if (to === from) this.#later.push(() => replicator.receive(from, message, this));
    else this.outputs.push({ kind: "message", from, to, message });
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
    if (proposal.kind === "commit-seal") this.outputs.push(proposal);
  }

  /** The model store reads one batch at a time. */
  splitBatches(_slot: Slot, run: ReplicaBatch): Iterable<ReplicaBatch> {
    return [run];
  }

  reportGap(_slot: Slot, gap: Gap): void {
    this.outputs.push({ kind: "report", gap });
  }

  isGapRecorded(): boolean {
    return this.#machine.gap !== null;
  }

  pullMetadata(): void {}
}

export function latestEpochs(log: readonly Entry[]): PartitionEpochs {
  return log.findLast((entry) => entry.kind === "partition")?.epochs ?? fail("no partition");
}
