// Checks the replication invariants against a model of what was acknowledged. The checker sees
// every effect of every node, and draws no random numbers so that it cannot influence a run.

import {
  copysetIndex,
  hasMember,
  positionOf,
  replicasAt,
} from "../../../../src/contracts/log/copyset.ts";
import { type EpochRecord, epochContaining } from "../../../../src/contracts/log/epochs.ts";
import type { PartitionEpochs } from "../../../../src/contracts/log/epochs.ts";
import type { NodeId, Slot } from "../../../../src/base/ids.ts";
import type {
  PeerMessage,
  ReadResult,
  StoreMessage,
} from "../../../../src/core/replication/messages.ts";
import { Violation } from "../../violation.ts";
import type { Metadata } from "./metadata.ts";
import { type ModelStore, keyOf, type StoredBatch } from "./store.ts";

/** `code` is the invariant's number in src/core/replication/README.md. */
function fail(code: string, message: string): never {
  throw new Violation(`${code}: ${message}`);
}

interface Acked {
  readonly epoch: number;
  readonly base: number;
  readonly end: number;
  readonly value: number;
}

/** A node that lost a batch, and the metadata index at which it registered the loss. */
interface Loss {
  readonly node: NodeId;
  readonly registeredAt: () => number;
}

class PartitionModel {
  /** The single value ever written at each epoch and base offset. */
  readonly values = new Map<number, { readonly value: number; readonly count: number }>();
  readonly visible = new Map<number, { readonly value: number; readonly count: number }>();
  acked: Acked[] = [];
  readonly lost = new Map<number, Loss[]>();
  logStart = 0;
}

export interface CheckedNode {
  readonly store: ModelStore;
  /** Metadata entries that it has applied. */
  readonly applied: number;
}

export class Checker {
  readonly #partitions: PartitionModel[] = [];
  readonly #metadata: () => Metadata;
  readonly #nodes: () => readonly CheckedNode[];
  /** The highest epoch that each node has responded in, by node and slot. */
  readonly #fences = new Map<string, number>();
  /** By leader and member: the batches that were sent since the member's last window update. */
  readonly #sentSinceUpdate = new Map<string, Set<string>>();
  ackedCount = 0;
  reads = 0;
  /** Single-node failures that lost data. Cluster-wide power failures are counted separately. */
  lossyFailures = 0;
  clusterPowerCuts = 0;

  constructor(metadata: () => Metadata, nodes: () => readonly CheckedNode[]) {
    this.#metadata = metadata;
    this.#nodes = nodes;
  }

  #of(slot: Slot): PartitionModel {
    let model = this.#partitions[slot];
    if (model === undefined) {
      model = new PartitionModel();
      this.#partitions[slot] = model;
    }
    return model;
  }

  ackedOf(slot: Slot): readonly Acked[] {
    return this.#of(slot).acked;
  }

  /** Called for every message that a node sends. */
  sent(node: NodeId, to: NodeId, message: PeerMessage): void {
    switch (message.kind) {
      case "store":
        this.#checkValue(
          message.slot,
          message.epoch,
          message.base,
          message.count,
          message.checksum,
        );
        if (to !== node) this.#checkResend(node, to, message);
        return this.#checkPlacement(message.slot, message.epoch, message.base, to);
      case "window-update":
        return void this.#sentSinceUpdate.delete(`${to}:${node}`);
      case "recovery-store":
        this.#checkValue(
          message.slot,
          message.target,
          message.base,
          message.count,
          message.checksum,
        );
        if (this.#canBeSpare(message.slot, message.by, to)) return;
        return this.#checkPlacement(message.slot, message.target, message.base, to);
      case "stored":
        return this.#checkFence(node, message.slot, message.epoch);
      case "recovery-stored":
      case "sealed":
        return this.#checkFence(node, message.slot, message.by);
      default:
    }
  }

  /** Invariant 1: one value for each epoch and offset. */
  #checkValue(slot: Slot, epoch: number, base: number, count: number, value: number): void {
    const { values } = this.#of(slot);
    const key = keyOf(epoch, base);
    const previous = values.get(key);
    if (previous === undefined) values.set(key, { value, count });
    else if (previous.value !== value || previous.count !== count)
      fail(
        "I1",
        `slot ${slot} epoch ${epoch} offset ${base} has values ${previous.value} and ${value}`,
      );
  }

  /** Invariant 21: only a member's window update causes a batch to be sent to it again. */
  #checkResend(leader: NodeId, to: NodeId, { slot, epoch, base }: StoreMessage): void {
    const batch = `slot ${slot} epoch ${epoch} offset ${base}`;
    const sent = this.#sentSinceUpdate.get(`${leader}:${to}`) ?? new Set();
    if (sent.has(batch)) fail("I21", `${batch} is resent to node ${to}, which may only be slow`);
    this.#sentSinceUpdate.set(`${leader}:${to}`, sent.add(batch));
  }

  #canBeSpare(slot: Slot, by: number, node: NodeId): boolean {
    const placement = this.#metadata().opened[slot]?.get(by);
    return placement !== undefined && hasMember(placement.table, node);
  }

  /** Invariant 11: a batch is sent only to its copyset, or to a node of the epoch that seals it. */
  #checkPlacement(slot: Slot, epoch: number, base: number, to: NodeId): void {
    const placement = this.#metadata().opened[slot]?.get(epoch);
    if (placement === undefined) fail("I11", `epoch ${epoch} was never opened`);
    const copyset = copysetIndex(placement, base);
    if (positionOf(placement.table, copyset, to) < 0)
      fail(
        "I11",
        `slot ${slot} epoch ${epoch} offset ${base} is sent to ${to}, outside copyset ${copyset}`,
      );
  }

  /** Invariants 8 and 9: a node never responds below its fence, even after a restart. */
  #checkFence(node: NodeId, slot: Slot, epoch: number): void {
    const key = `${node}:${slot}`;
    const fence = this.#fences.get(key) ?? 0;
    if (epoch < fence)
      fail(
        "I8",
        `node ${node} responded in epoch ${epoch} of slot ${slot} below its fence ${fence}`,
      );
    this.#fences.set(key, epoch);
  }

  /** Counts durable replicas of a batch, plus those whose loss the leader cannot know about yet. */
  #countReplicas(slot: Slot, record: EpochRecord, base: number, learned: number): number {
    const value = this.#of(slot).values.get(keyOf(record.epoch, base))?.value;
    const isOs = this.#metadata().rules.durability === "os";
    const losses = this.#of(slot).lost.get(keyOf(record.epoch, base));
    let replicas = 0;
    for (const node of replicasAt(record.placement, base)) {
      const host = this.#nodes()[node];
      const entry = host?.store.find(slot, record.epoch, base);
      const limit = isOs ? (host?.store.written ?? 0) : (host?.store.durable ?? 0);
      const isHeld =
        entry !== undefined && entry.replica.checksum === value && entry.logPosition <= limit;
      const isLost = losses?.some((loss) => loss.node === node && loss.registeredAt() > learned);
      if ((isHeld && !entry.isCorrupt) || isLost === true) replicas += 1;
    }
    return replicas;
  }

  /** Records the loss of a durable batch. */
  lost(node: NodeId, entry: StoredBatch, registeredAt: () => number): void {
    const key = keyOf(entry.epoch, entry.replica.base);
    const { lost } = this.#of(entry.slot);
    const losses = lost.get(key) ?? [];
    losses.push({ node, registeredAt });
    lost.set(key, losses);
  }

  /** Invariants 2, 3, 4 and 7. `learned` is the metadata index that the leader has applied. */
  acked(slot: Slot, epoch: number, base: number, end: number, learned: number): void {
    const record = this.#metadata().history[slot]?.get(epoch);
    const value = this.#of(slot).values.get(keyOf(epoch, base));
    if (record === undefined || value === undefined) fail("I1", "an unknown batch is acknowledged");
    if (record.end >= 0 && base >= record.end)
      fail("I3", `slot ${slot} epoch ${epoch} offset ${base} acknowledged, end is ${record.end}`);
    const replicas = this.#countReplicas(slot, record, base, learned);
    if (replicas < record.placement.writeQuorum)
      fail(
        "I4",
        `slot ${slot} epoch ${epoch} offset ${base} acknowledged with ${replicas} replicas`,
      );
    this.#of(slot).acked.push({ epoch, base, end, value: value.value });
    this.ackedCount += 1;
    this.#observe(slot, base, value.value, value.count, "acknowledged");
  }

  /** Invariant 7: an offset never changes its value. */
  #observe(slot: Slot, base: number, value: number, count: number, how: string): void {
    const { visible } = this.#of(slot);
    const previous = visible.get(base);
    if (previous === undefined) visible.set(base, { value, count });
    else if (previous.value !== value)
      fail("I7", `slot ${slot} offset ${base} was ${previous.value}, is ${value} (${how})`);
  }

  /** Invariants 2, 5, 6 and 13, checked when an epoch's end offset is decided. */
  onSealed(slot: Slot, record: EpochRecord, partition: PartitionEpochs): void {
    const model = this.#of(slot);
    const { epoch, start, end, lossPossible, placement } = record;
    if (lossPossible && this.clusterPowerCuts === 0 && this.lossyFailures < placement.writeQuorum)
      fail("I2", `a loss is flagged after ${this.lossyFailures} lossy failures`);
    const opened = this.#metadata().opened[slot]?.get(epoch) ?? placement;
    if (placement.writeQuorum < Math.min(opened.writeQuorum, partition.placement.writeQuorum))
      fail("I13", `slot ${slot} epoch ${epoch} is sealed with a quorum below the topic's`);
    if (lossPossible) {
      for (const base of [...model.visible.keys()]) if (base >= end) model.visible.delete(base);
      model.acked = model.acked.filter((acked) => acked.epoch !== epoch || acked.base < end);
    }
    for (let i = model.acked.length - 1; i >= 0; i -= 1) {
      const acked = model.acked[i];
      if (acked === undefined || acked.epoch < epoch) break;
      if (acked.epoch === epoch && acked.base >= end)
        fail(
          "I2",
          `slot ${slot} epoch ${epoch}: offset ${acked.base} was acknowledged, end is ${end}`,
        );
    }
    for (let at = Math.max(start, partition.logStart); at < end;) {
      const value = model.values.get(keyOf(epoch, at));
      if (value === undefined)
        fail("I6", `slot ${slot} epoch ${epoch}: a hole at ${at} below ${end}`);
      const isNew = !model.visible.has(at);
      this.#observe(slot, at, value.value, value.count, "sealed");
      const replicas = isNew ? this.#countReplicas(slot, record, at, 0) : placement.writeQuorum;
      if (replicas < placement.writeQuorum && !lossPossible && this.clusterPowerCuts === 0)
        fail("I13", `slot ${slot} epoch ${epoch} offset ${at} is sealed with ${replicas} replicas`);
      at += value.count;
    }
  }

  /** Invariant 14: a reassignment completes only when every new replica stores the epoch. */
  onReassigned(slot: Slot, { ...record }: EpochRecord, partition: PartitionEpochs): void {
    const { epoch, start, end, placement } = record;
    const model = this.#of(slot);
    // A cluster-wide power failure may have destroyed every replica of a batch.
    if (this.clusterPowerCuts > 0 && this.#metadata().rules.durability === "os") return;
    for (let at = Math.max(start, partition.logStart); at < end;) {
      const value = model.values.get(keyOf(epoch, at));
      if (value === undefined) fail("I6", `slot ${slot} epoch ${epoch}: a hole at ${at}`);
      const replicas = this.#countReplicas(slot, record, at, this.#metadata().log.length);
      if (replicas < placement.table.width)
        fail(
          "I14",
          `slot ${slot} epoch ${epoch} offset ${at} is reassigned with ${replicas} replicas`,
        );
      at += value.count;
    }
  }

  trimmed(slot: Slot, logStart: number): void {
    this.#of(slot).logStart = Math.max(this.#of(slot).logStart, logStart);
  }

  /** Invariants 7, 10, 12 and 17, checked on a replica's response to a read. */
  read(slot: Slot, node: NodeId, at: number, result: ReadResult, learned: PartitionEpochs): void {
    const model = this.#of(slot);
    this.reads += 1;
    if (result.kind === "trimmed" && model.logStart <= at)
      fail(
        "I17",
        `slot ${slot} offset ${at} is reported as trimmed, log start is ${model.logStart}`,
      );
    if (result.kind === "absent") {
      const epoch = epochContaining(learned, at)?.epoch ?? 0;
      const losses = model.lost.get(keyOf(epoch, at)) ?? [];
      const stored = this.#nodes()[node]?.store.find(slot, epoch, at);
      const hasLost = stored === undefined && losses.some((loss) => loss.node === node);
      // A batch that no node stores may be reported as absent.
      const existsElsewhere = this.#nodes().some(
        ({ store }) => store.find(slot, epoch, at)?.isCorrupt === false,
      );
      if (hasLost && existsElsewhere && model.logStart <= at)
        fail("I10", `node ${node} lost slot ${slot} offset ${at} and reported it as absent`);
      if (stored?.isCorrupt === true)
        fail("I10", `node ${node} reported a corrupt batch as absent`);
    }
    if (result.kind === "absent" && at < learned.logStart)
      fail("I10", `node ${node} reported a trimmed offset as absent`);
    this.checkBatch(slot, node, result);
  }

  /** Checks a returned batch, including for untracked reads. */
  checkBatch(slot: Slot, node: NodeId, result: ReadResult): void {
    if (result.kind !== "present") return;
    const at = result.replica.base;
    const owner = this.#metadata().history[slot]?.get(result.epoch);
    const isOrphan = owner === undefined || (owner.end >= 0 && at >= owner.end);
    if (isOrphan) fail("I12", `node ${node} returned an orphan of epoch ${result.epoch} at ${at}`);
    this.#observe(slot, at, result.replica.checksum, result.replica.count, `read at node ${node}`);
  }

  /** Describes an acknowledged batch that is under-replicated, or returns null. */
  findUnderReplicated(slot: Slot): string | null {
    const model = this.#of(slot);
    const partition = this.#metadata().partition(slot);
    for (const acked of model.acked) {
      if (acked.end <= partition.logStart) continue;
      const record = this.#metadata().history[slot]?.get(acked.epoch);
      if (record === undefined || (record.end >= 0 && acked.base >= record.end))
        fail("I2", `slot ${slot} epoch ${acked.epoch}: offset ${acked.base} was truncated`);
      if (this.clusterPowerCuts > 0 && this.#metadata().rules.durability === "os") continue;
      const { writeQuorum } = record.placement;
      const needed = replicasAt(record.placement, acked.base).length;
      const replicas = this.#countReplicas(slot, record, acked.base, Number.MAX_SAFE_INTEGER);
      if (replicas >= needed) continue;
      const lost = model.lost.get(keyOf(acked.epoch, acked.base))?.length ?? 0;
      if (lost >= writeQuorum) continue;
      return `slot ${slot} offset ${acked.base} of epoch ${acked.epoch} has ${replicas} replicas`;
    }
    return null;
  }
}
