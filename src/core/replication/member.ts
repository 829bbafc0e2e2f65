// The storage side of replication, for all partitions of one node: stores batches, enforces fences,
// and responds to seals. `member_reads.ts` serves what it has stored.
//
// Invariants: a fence never decreases and survives a restart once a seal is acknowledged; a batch
// counts toward the write quorum only if its epoch is at or above the fence when it is
// acknowledged; a high watermark is adopted only after all earlier epochs are known.

import { dropFirst, elementAt } from "../../base/arrays.ts";
import { assert } from "../../base/assert.ts";
import { hasMember, isSoleMember } from "../../contracts/log/copyset.ts";
import type { ReplicaBatch } from "../../contracts/log/replica_batch.ts";
import {
  epochAfter,
  epochContaining,
  epochRecord,
  type PartitionEpochs,
  unsealedEpoch,
} from "../../contracts/log/epochs.ts";
import {
  leaderEpoch,
  type LeaderEpoch,
  type NodeId,
  type Offset,
  offset,
  type Slot,
  type LogPosition,
} from "../../base/ids.ts";
import type { ReplicationEffects } from "./effects.ts";
import { type MessageOf, noDigest, type PeerMessage, type StoreMessage } from "./messages.ts";
import { Replica } from "./replica.ts";
import type { ReplicationLimits } from "./settings.ts";

/** The state of one partition when the store opens it. All of it is synced. */
export interface StoredStream {
  readonly slot: Slot;
  /** Highest fence frame; 0 = none. */
  readonly fence: number;
  /** Highest epoch of a stored batch; 0 = none. */
  readonly epoch: number;
  /** Highest high watermark stored with a batch. */
  readonly highWatermark: number;
  /** No batch ends above this. Infinity if corruption may hide one. */
  readonly end: number;
}

/** A seal that waits for its fence and for everything staged before it. */
interface PendingSeal {
  readonly from: NodeId;
  readonly message: MessageOf<"seal">;
  readonly logPosition: LogPosition;
}

type Request<Kind extends PeerMessage["kind"]> = {
  readonly kind: Kind;
  readonly from: NodeId;
  readonly message: MessageOf<Kind>;
};

/** A peer's request that is waiting for a disk read. */
type PendingRead =
  | Request<"seal">
  | Request<"batch-request">
  | (Request<"digest-request"> & { readonly isInLimbo: boolean; readonly isProven: boolean })
  | (Request<"read"> & {
      readonly epoch: number;
      readonly deadline: number;
      /** The size that a read which has waited expects for its response, otherwise 0. */
      readonly reservedBytes: number;
    });

/** An acknowledgment that waits for the disk to reach `logPosition`. */
interface Ack {
  readonly logPosition: LogPosition;
  kind: "stored" | "backfilled" | "recovery-stored";
  readonly slot: Slot;
  readonly to: NodeId;
  readonly epoch: LeaderEpoch;
  /** The recovering epoch for `recovery-stored`, otherwise 0. */
  readonly by: LeaderEpoch;
  readonly base: Offset;
  /** A `stored` grows to cover the following batches that reach the disk with it. */
  lastBase: Offset;
  end: number;
}

/** A probe that waits for the acknowledgments of the batches before it. */
interface PendingProbe {
  readonly from: NodeId;
  message: MessageOf<"window-probe">;
  readonly written: number;
  readonly durable: number;
}

const noRange = offset(0);

interface EarlyMessage {
  readonly from: NodeId;
  readonly message: PeerMessage;
}

export class Member {
  private readonly node: NodeId;
  private readonly incarnation: number;
  private readonly limits: ReplicationLimits;
  /** By slot. */
  readonly replicas: (Replica | undefined)[] = [];
  private syncAcks: Ack[] = [];
  private writeAcks: Ack[] = [];
  /** The log positions at which every `store` so far is acknowledged. */
  private readonly acksEnd = { written: 0, durable: 0 };
  private readonly probes: PendingProbe[] = [];
  private writtenPosition = 0;
  private durablePosition = 0;
  private readonly seals = new Map<Slot, PendingSeal>();
  /** The recovering epoch whose digest is being read. A repeated `seal` starts no second read. */
  private readonly sealDigests = new Map<Slot, number>();
  /** Messages from epochs that this node's metadata has not opened yet, oldest first. */
  private readonly early = new Map<Slot, EarlyMessage[]>();
  private earlyCount = 0;
  private earlyBytes = 0;
  private readonly pending = new Map<number, PendingRead>();
  private lastRequestId = 0;

  constructor(node: NodeId, incarnation: number, limits: ReplicationLimits) {
    this.node = node;
    this.incarnation = incarnation;
    this.limits = limits;
  }

  /** Creates it on first use. */
  replicaOf(slot: Slot): Replica {
    // A far index would make the array sparse, and slow.
    while (this.replicas.length <= slot) this.replicas.push(undefined);
    return (this.replicas[slot] ??= new Replica(slot));
  }

  /** Call once per stored partition, before applying its metadata. */
  restore({ slot, fence, epoch, highWatermark, end }: StoredStream): void {
    const replica = this.replicaOf(slot);
    replica.raiseFence(Math.max(fence, epoch));
    replica.storedFence = fence;
    replica.storedEpoch = epoch;
    replica.tailEpoch = epoch;
    replica.storedHighWatermark = highWatermark;
    replica.raiseStoredEnd(end);
    replica.raiseHighWatermark(highWatermark);
  }

  /**
   * Declares that this node, before its restart, led `epoch` as the sole replica and stored it up to
   * `end`. Such a log has no holes and no other writer, and the store has synced it, so all of it is
   * committed. Sealing it needs no disk access and so works on a full or corrupt disk.
   */
  recoverSoleEpoch(slot: Slot, epoch: LeaderEpoch, end: number): void {
    const replica = this.replicaOf(slot);
    replica.raiseHighWatermark(end);
    replica.soleEpoch = epoch;
  }

  /**
   * The store may have lost acknowledged batches. For epochs up to `current`, this member no longer
   * reports batches absent and no longer acknowledges writes.
   */
  enterLimbo(slot: Slot, current: number): void {
    const replica = this.replicaOf(slot);
    replica.limboEpoch = Math.max(replica.limboEpoch, current);
    replica.raiseFence(current + 1);
  }

  /** Corruption may have destroyed a stored fence, so epochs up to `current` are fenced. */
  onFenceLost(slot: Slot, current: number): void {
    this.replicaOf(slot).raiseFence(current + 1);
  }

  /** Call once repair has finished for every partition that `isUnrepaired` does not select. */
  leaveLimbo(isUnrepaired: (slot: Slot) => boolean): void {
    for (const replica of this.replicas)
      if (replica !== undefined && !isUnrepaired(replica.slot)) replica.limboEpoch = 0;
  }

  limboEpochOf(slot: Slot): number {
    return this.replicas[slot]?.limboEpoch ?? 0;
  }

  fenceOf(slot: Slot): number {
    return this.replicas[slot]?.fence ?? 0;
  }

  highWatermarkOf(slot: Slot): Offset {
    return offset(this.replicas[slot]?.highWatermark ?? 0);
  }

  epochsOf(slot: Slot): PartitionEpochs | undefined {
    return this.replicas[slot]?.epochs;
  }

  /** Whether a leader's batch that starts in [from, to) is staged, but not yet acknowledged. */
  isStoring(slot: Slot, from: number, to: number): boolean {
    const isMatch = (ack: Ack): boolean =>
      ack.slot === slot && ack.base >= from && ack.base < to && ack.kind !== "recovery-stored";
    return this.syncAcks.some(isMatch) || this.writeAcks.some(isMatch);
  }

  remove(slot: Slot): void {
    const replica = this.replicas[slot];
    if (replica === undefined) return;
    this.setEpochs(replica, undefined);
    replica.soleEpoch = null;
    replica.truncatedHighWatermark = 0;
    this.seals.delete(slot);
    this.sealDigests.delete(slot);
    this.takeEarly(slot);
  }

  /** An acknowledgment names only its slot, and would count for the next partition in it. */
  dropAcks(isDeleted: (slot: Slot) => boolean): void {
    const isKept = ({ slot }: Ack): boolean => !isDeleted(slot);
    this.syncAcks = this.syncAcks.filter(isKept);
    this.writeAcks = this.writeAcks.filter(isKept);
  }

  /** Prepares the slot of a removed partition for another one. */
  reset(slot: Slot): void {
    if (slot < this.replicas.length) this.replicas[slot] = undefined;
  }

  /** The id of the newest disk read. */
  get lastId(): number {
    return this.lastRequestId;
  }

  /** The id of the oldest pending disk read, or 0. */
  get oldestId(): number {
    return this.pending.keys().next().value ?? 0;
  }

  /** Applies a partition's metadata, in metadata log order. */
  applyEpochs(slot: Slot, epochs: PartitionEpochs, effects: ReplicationEffects): void {
    const replica = this.replicaOf(slot);
    const before = replica.epochs;
    assert(
      before === undefined || before.current <= epochs.current,
      "the current epoch never decreases",
    );
    this.setEpochs(replica, epochs);
    this.dropDivergence(replica, before, epochs, effects);
    const unsealed = unsealedEpoch(epochs);
    assert(unsealed !== undefined, "one epoch has a start and no end");
    const previous = before === undefined ? undefined : unsealedEpoch(before);
    if (previous !== undefined) {
      const { start } = epochRecord(epochs, previous.epoch) ?? previous;
      assert(start === previous.start, "an epoch's start is set once");
    }
    if (epochs.sealed.count > 0) replica.raiseHighWatermark(unsealed.start);
    if (unsealed.epoch !== previous?.epoch) replica.soleEnd = unsealed.start;
    // Stored batches from the next epoch's start on are orphans, even if their epoch is no longer listed.
    const next = epochAfter(epochs, Math.max(replica.tailEpoch, 1));
    if (next !== undefined) effects.truncate(slot, leaderEpoch(next.epoch - 1), offset(next.start));
    replica.tailEpoch = Math.max(replica.tailEpoch, unsealed.epoch);
    if (epochs.logStart > (before?.logStart ?? 0)) effects.trim(slot, epochs.logStart);
    replica.raiseHighWatermark(epochs.logStart);
    replica.raiseFence(epochs.current);
    this.replayEarly(slot, effects);
  }

  /** Derives what every batch needs, so that none has to search the epochs. */
  private setEpochs(replica: Replica, epochs: PartitionEpochs | undefined): void {
    const newest = epochs?.ranges.at(-1);
    replica.epochs = epochs;
    replica.knownEpoch = epochs === undefined ? -1 : knownEpochOf(epochs);
    replica.isSole = newest !== undefined && isSoleMember(newest.placement.table, this.node);
    replica.isAckedUnsynced = epochs?.durability === "os" && !epochs.isTransactional;
  }

  /**
   * After an unclean election, this member's high watermark can be above the end of its epoch, and
   * would pass for one of the next epoch. Lowering it in memory is not enough, because the store
   * keeps the highest one that it ever got:
   *
   * 1. Epoch 1 commits offset 120 here. The node fails, and an unclean election ends epoch 1 at 100.
   * 2. The node returns, truncates, and stores uncommitted batches of epoch 2 up to offset 130.
   * 3. It restarts, finds 120, and tells the next recovery that [100, 120) is committed.
   *
   * So in step 2 the member reports 120 and stores nothing until the metadata's `divergedTo` reaches
   * it. After a restart, it ignores a stored high watermark at or below `divergedTo`.
   */
  private dropDivergence(
    replica: Replica,
    before: PartitionEpochs | undefined,
    epochs: PartitionEpochs,
    effects: ReplicationEffects,
  ): void {
    const { divergedTo } = epochs;
    const unsealed = unsealedEpoch(epochs);
    if (divergedTo === undefined || unsealed === undefined || replica.soleEpoch !== null) return;
    const { highWatermark } = replica;
    const committed = Math.max(unsealed.start, epochs.logStart);
    const highWatermarkEpoch =
      before === undefined ? replica.storedEpoch : unsealedEpoch(before)?.epoch;
    const isFromSealedEpoch = (highWatermarkEpoch ?? 0) < unsealed.epoch;
    let { truncatedHighWatermark } = replica;
    if (isFromSealedEpoch && highWatermark > committed)
      truncatedHighWatermark = Math.max(truncatedHighWatermark, highWatermark);
    if (isFromSealedEpoch || (before === undefined && highWatermark <= divergedTo))
      replica.highWatermark = committed;
    const isRecorded = truncatedHighWatermark <= divergedTo;
    replica.truncatedHighWatermark = isRecorded ? 0 : truncatedHighWatermark;
    if (isRecorded) return;
    const gap = { node: this.node, from: committed, epoch: 0, divergedTo: truncatedHighWatermark };
    effects.reportGap(replica.slot, gap, "diverged");
  }

  /**
   * `written` is the log position that has reached the page cache, `durable` the one that is
   * synced.
   */
  onDiskProgress(written: LogPosition, durable: LogPosition, effects: ReplicationEffects): void {
    assert(durable >= this.durablePosition, "the durable position never decreases");
    this.writtenPosition = written;
    this.durablePosition = durable;
    this.releaseAcks(this.writeAcks, written, effects);
    this.releaseAcks(this.syncAcks, durable, effects);
    this.releaseProbes(effects);
    if (this.seals.size === 0) return;
    for (const [slot, { from, message, logPosition }] of this.seals) {
      if (logPosition > durable) break;
      this.seals.delete(slot);
      this.readTailDigest(from, message, effects);
    }
  }

  receive(from: NodeId, message: PeerMessage, effects: ReplicationEffects): void {
    switch (message.kind) {
      case "store":
        return void this.store(from, message, effects);
      case "release":
        if (message.epoch > this.replicaOf(message.slot).knownEpoch)
          return this.deferEarly(from, message, effects);
        return this.adoptHighWatermark(message.slot, message.epoch, message.highWatermark);
      case "window-probe":
        return this.onProbe(from, message, effects);
      case "seal":
        return this.seal(from, message, effects);
      case "recovery-store":
        return this.recoveryStore(from, message, effects);
      default:
        assert(false, "a member receives only requests");
    }
  }

  /** Returns whether the batch was staged. If not, the leader has to send it again. */
  store(from: NodeId, message: StoreMessage, effects: ReplicationEffects): boolean {
    const { slot, epoch, base, count } = message;
    const replica = this.replicaOf(slot);
    if (epoch > replica.knownEpoch) {
      this.deferEarly(from, message, effects);
      return false;
    }
    if (replica.truncatedHighWatermark > 0) return false;
    const highWatermark = capAtEnd(replica, epoch, message.highWatermark);
    if (replica.limboEpoch >= epoch) {
      effects.send(from, { kind: "in-limbo", slot, epoch });
      return false;
    }
    const { fence, soleEnd } = replica;
    // Epoch recovery never truncates below the high watermark, so a committed batch may pass the fence.
    const isCommitted = base + count <= highWatermark;
    if (epoch < fence && !isCommitted && !isSealedIn(replica, epoch, base + count)) {
      effects.send(from, { kind: "fenced-off", slot, epoch, fence: leaderEpoch(fence) });
      return false;
    }
    replica.raiseFence(epoch);
    // `recoverSoleEpoch` relies on a log without holes.
    const isSole = from === this.node && epoch === fence && replica.isSole;
    if (isSole && base > soleEnd) return false;
    replica.raiseStoredEnd(base + count);
    const logPosition = effects.append(slot, epoch, highWatermark, message);
    replica.raiseHighWatermark(highWatermark);
    if (logPosition === null) return false;
    if (isSole && base === soleEnd) replica.soleEnd = base + count;
    const kind = epoch >= fence ? "stored" : "backfilled";
    const by = leaderEpoch(0);
    const end = base + count;
    const ack: Ack = { logPosition, kind, slot, to: from, epoch, by, base, lastBase: noRange, end };
    this.ackWhenDurable(ack, replica.isAckedUnsynced, effects);
    return true;
  }

  /** Stages a batch that repair has pulled, which may pass the fence. Returns null if it cannot now. */
  storeCommitted(slot: Slot, batch: ReplicaBatch, effects: ReplicationEffects): LogPosition | null {
    const { epochs, highWatermark, truncatedHighWatermark } = this.replicaOf(slot);
    const record = epochs === undefined ? undefined : epochContaining(epochs, batch.base);
    assert(record !== undefined, "a committed batch has an epoch");
    if (record.end < 0 && truncatedHighWatermark > 0) return null;
    const committedTo = record.end < 0 ? highWatermark : record.end;
    assert(batch.base + batch.count <= committedTo, "repair stores only committed batches");
    this.replicaOf(slot).raiseStoredEnd(batch.base + batch.count);
    return effects.append(slot, record.epoch, offset(committedTo), batch);
  }

  private onProbe(
    from: NodeId,
    message: MessageOf<"window-probe">,
    effects: ReplicationEffects,
  ): void {
    const { written, durable } = this.acksEnd;
    // A leader repeats its probe for as long as the disk stalls.
    const last = this.probes.findLast((probe) => probe.from === from);
    if (last?.written === written && last.durable === durable) last.message = message;
    else this.probes.push({ from, message, written, durable });
    this.releaseProbes(effects);
  }

  private releaseProbes(effects: ReplicationEffects): void {
    for (let probe = this.probes[0]; probe !== undefined; probe = this.probes[0]) {
      if (probe.written > this.writtenPosition || probe.durable > this.durablePosition) return;
      this.probes.shift();
      effects.send(probe.from, { ...probe.message, kind: "window-update" });
    }
  }

  private recoveryStore(
    from: NodeId,
    message: MessageOf<"recovery-store">,
    effects: ReplicationEffects,
  ): void {
    const { slot, by, target, base } = message;
    if (this.rejectIfFenced(from, slot, by, effects)) return;
    const { epochs, truncatedHighWatermark } = this.replicaOf(slot);
    if (truncatedHighWatermark > 0) return;
    // After the epoch is sealed, a late batch would be an orphan that is never truncated. Before its
    // start is known, the batch would keep the store from truncating the previous epoch.
    const unsealed = epochs === undefined ? undefined : unsealedEpoch(epochs);
    if (unsealed?.epoch !== target) return;
    // Metadata that a spare has yet to apply could make it delete the partition with this batch.
    const isRecoveryKnown = epochs !== undefined && epochs.current >= by;
    if (!isRecoveryKnown && !hasMember(unsealed.placement.table, this.node)) return;
    this.replicaOf(slot).raiseStoredEnd(base + message.count);
    const logPosition =
      this.stageFence(slot, by, effects) === null
        ? null
        : effects.append(slot, target, offset(0), message);
    if (logPosition === null) return;
    const kind = "recovery-stored";
    const epoch = target;
    const end = base + message.count;
    const ack: Ack = { logPosition, kind, slot, to: from, epoch, by, base, lastBase: noRange, end };
    this.ackWhenDurable(ack, false, effects);
  }

  private seal(from: NodeId, message: MessageOf<"seal">, effects: ReplicationEffects): void {
    const { slot, by } = message;
    if (this.rejectIfFenced(from, slot, by, effects)) return;
    if (this.replicaOf(slot).soleEpoch === message.target)
      return this.sendSealed(from, message, noDigest, true, effects);
    const logPosition = this.stageFence(slot, by, effects);
    if (logPosition === null) return;
    if (logPosition <= this.durablePosition) return this.readTailDigest(from, message, effects);
    if (this.seals.get(slot)?.message.by === by) return;
    // Reinsert to keep the map ordered by log position.
    this.seals.delete(slot);
    this.seals.set(slot, { from, message, logPosition });
  }

  /**
   * The fence is durable, so a batch that this digest omits will never be acknowledged. An idle partition
   * has no batch above its high watermark, which needs no read.
   */
  private readTailDigest(
    from: NodeId,
    message: MessageOf<"seal">,
    effects: ReplicationEffects,
  ): void {
    const { slot, by, target } = message;
    if (this.rejectIfFenced(from, slot, by, effects) || this.sealDigests.get(slot) === by) return;
    const replica = this.replicaOf(slot);
    if (replica.storedEnd <= replica.highWatermark) {
      const isDurable = replica.storedFence === by && replica.fencePosition <= this.durablePosition;
      assert(isDurable, "an empty tail is reported only behind a durable fence");
      return this.sendSealed(from, message, noDigest, true, effects);
    }
    this.sealDigests.set(slot, by);
    const request = this.startRead({ kind: "seal", from, message });
    const end = offset(Number.MAX_SAFE_INTEGER);
    // Recovery counts these batches as replicas, so each is read and verified.
    effects.readDigest(request, slot, target, this.highWatermarkOf(slot), end, 0);
  }

  /** Completes `readTailDigest`; see `MemberReads.onDigest`. */
  onTailDigest(
    { from, message }: Request<"seal">,
    digest: Float64Array | null,
    isConclusive: boolean,
    effects: ReplicationEffects,
  ): void {
    const { slot, by } = message;
    if (this.sealDigests.get(slot) === by) this.sealDigests.delete(slot);
    if (this.rejectIfFenced(from, slot, by, effects)) return;
    if (digest !== null) this.sendSealed(from, message, digest, isConclusive, effects);
  }

  private sendSealed(
    to: NodeId,
    { slot, by, target }: MessageOf<"seal">,
    digest: Float64Array,
    isConclusive: boolean,
    effects: ReplicationEffects,
  ): void {
    assert(target < by, "an epoch is sealed by a later one");
    // An unclean election that this member has yet to learn of may have ended an earlier epoch.
    const epochs = this.epochsOf(slot);
    const isBehind = epochs !== undefined && (unsealedEpoch(epochs)?.epoch ?? 0) < target;
    effects.send(to, {
      kind: "sealed",
      slot,
      by,
      target,
      highWatermark: isBehind ? offset(0) : this.highWatermarkOf(slot),
      limbo: !isConclusive || this.limboEpochOf(slot) >= target,
      // Recovery looks only above the high watermark, so it needs no proof of the batches below.
      isProven: target > this.replicaOf(slot).unprovenEpoch,
      incarnation: this.incarnation,
      digest,
    });
  }

  private sendAck(ack: Ack, effects: ReplicationEffects): void {
    const { kind, slot, to, epoch, by, base, lastBase } = ack;
    const fence = this.fenceOf(slot);
    const incarnation = this.incarnation;
    switch (kind) {
      case "backfilled":
        effects.send(to, { kind, slot, epoch, base, incarnation });
        return;
      case "recovery-stored":
        if (this.rejectIfFenced(to, slot, by, effects)) return;
        effects.send(to, { kind, slot, by, target: epoch, base, incarnation });
        return;
      case "stored":
        // The fence may have been raised while the batch was being written.
        if (epoch < fence)
          effects.send(to, { kind: "fenced-off", slot, epoch, fence: leaderEpoch(fence) });
        else effects.send(to, { kind, slot, epoch, base, lastBase, incarnation });
    }
  }

  /** A retry of a batch that is already durable is acknowledged without waiting for the disk. */
  private ackWhenDurable(ack: Ack, isWritten: boolean, effects: ReplicationEffects): void {
    const queue = isWritten ? this.writeAcks : this.syncAcks;
    queue.push(ack);
    // No sync is requested for the batches of a recovery, so a probe must not wait for them.
    const { acksEnd } = this;
    if (isWritten) acksEnd.written = Math.max(acksEnd.written, ack.logPosition);
    else if (ack.kind !== "recovery-stored")
      acksEnd.durable = Math.max(acksEnd.durable, ack.logPosition);
    this.releaseAcks(queue, isWritten ? this.writtenPosition : this.durablePosition, effects);
  }

  /** Acknowledgments leave in arrival order, even if a resent batch has an older position. */
  private releaseAcks(queue: Ack[], reached: number, effects: ReplicationEffects): void {
    let count = 0;
    while (count < queue.length && elementAt(queue, count).logPosition <= reached) count += 1;
    if (count === 0) return;
    const acks: Ack[] = [];
    for (let index = 0; index < count; index += 1) {
      const ack = elementAt(queue, index);
      const replica = this.replicaOf(ack.slot);
      if (ack.kind === "stored" && isSealedIn(replica, ack.epoch, ack.end)) ack.kind = "backfilled";
      const isRange = ack.kind === "stored";
      const range = isRange && replica.rangeIndex >= 0 ? acks[replica.rangeIndex] : undefined;
      if (range?.end === ack.base && range.epoch === ack.epoch) {
        range.lastBase = ack.base;
        range.end = ack.end;
        continue;
      }
      if (isRange) replica.rangeIndex = acks.length;
      acks.push(ack);
    }
    dropFirst(queue, count);
    for (const ack of acks) {
      this.replicaOf(ack.slot).rangeIndex = -1;
      this.sendAck(ack, effects);
    }
  }

  /** Raises the fence to `by` and stages its frame, unless that is already done. */
  private stageFence(slot: Slot, by: number, effects: ReplicationEffects): LogPosition | null {
    const replica = this.replicaOf(slot);
    replica.raiseFence(by);
    if (replica.storedFence < by) {
      const logPosition = effects.fence(slot, leaderEpoch(by));
      if (logPosition === null) return null;
      replica.storedFence = by;
      replica.fencePosition = logPosition;
    }
    return replica.fencePosition as LogPosition; // proof: only written above
  }

  rejectIfFenced(to: NodeId, slot: Slot, by: number, effects: ReplicationEffects): boolean {
    const fence = this.fenceOf(slot);
    if (by >= fence) return false;
    const message = { kind: "preempted", slot, by: leaderEpoch(by) } as const;
    effects.send(to, { ...message, fence: leaderEpoch(fence) });
    return true;
  }

  /** Takes a high watermark that was reached in `epoch`. */
  adoptHighWatermark(slot: Slot, epoch: number, highWatermark: number): void {
    const replica = this.replicaOf(slot);
    if (epoch <= replica.knownEpoch)
      replica.raiseHighWatermark(capAtEnd(replica, epoch, highWatermark));
  }

  /**
   * Buffers a message whose epoch is not open in this node's metadata. Until then, orphans of older
   * epochs are not truncated, and the message's high watermark would expose them.
   */
  private deferEarly(from: NodeId, message: PeerMessage, effects: ReplicationEffects): void {
    // Over the limit the message is dropped, and the leader resends it.
    const bytes = this.earlyBytes + batchBytesOf(message);
    const { earlyMessagesMax, earlyBytesMax } = this.limits;
    if (this.earlyCount < earlyMessagesMax && bytes <= earlyBytesMax) {
      const messages = this.early.get(message.slot) ?? [];
      messages.push({ from, message: retained(message) });
      this.early.set(message.slot, messages);
      this.earlyCount += 1;
      this.earlyBytes = bytes;
    }
    effects.pullMetadata();
  }

  private replayEarly(slot: Slot, effects: ReplicationEffects): void {
    for (const { from, message } of this.takeEarly(slot)) this.receive(from, message, effects);
  }

  private takeEarly(slot: Slot): readonly EarlyMessage[] {
    const messages = this.early.get(slot);
    if (messages === undefined) return [];
    this.early.delete(slot);
    this.earlyCount -= messages.length;
    for (const { message } of messages) this.earlyBytes -= batchBytesOf(message);
    return messages;
  }

  /** Returns the id of the disk read. Seals and `MemberReads` share the ids. */
  startRead(read: PendingRead): number {
    this.lastRequestId = this.pending.size === 0 ? 1 : this.lastRequestId + 1;
    this.pending.set(this.lastRequestId, read);
    return this.lastRequestId;
  }

  finishRead(request: number): PendingRead {
    const pending = this.pending.get(request);
    assert(pending !== undefined, "a disk read completes once");
    this.pending.delete(request);
    return pending;
  }

  assertInvariants(slot: Slot): void {
    const replica = this.replicas[slot];
    if (replica?.epochs === undefined) return;
    const { epochs, fence } = replica;
    assert(fence >= epochs.current, "the fence covers the current epoch");
    assert(fence >= replica.storedFence, "the fence covers the stored one");
    assert(fence > replica.limboEpoch, "epochs in limbo are fenced");
    assert(replica.highWatermark >= epochs.logStart, "only committed batches are trimmed");
    assert(this.earlyCount > 0 || this.earlyBytes === 0, "early bytes belong to early messages");
  }
}

/** A recovering epoch does not count, because its start offset is not decided. */
function knownEpochOf(epochs: PartitionEpochs): number {
  const { current } = epochs;
  return epochRecord(epochs, current)?.state === "open" ? current : current - 1;
}

/** A deposed leader may still commit with abandoned nodes, beyond the end of its epoch. */
function capAtEnd({ epochs }: Replica, epoch: number, highWatermark: number): Offset {
  if (epochs?.divergedTo === undefined) return offset(highWatermark);
  const next = epochAfter(epochs, epoch);
  return offset(Math.min(highWatermark, next?.start ?? Infinity));
}

/**
 * Whether the epoch ended at or above `end`. A seal can overtake a committed batch in the network or
 * in the staging ring, and rejecting the batch would cause a resend.
 */
function isSealedIn({ epochs, fence }: Replica, epoch: LeaderEpoch, end: number): boolean {
  if (epoch >= fence) return false;
  const record = epochs === undefined ? undefined : epochRecord(epochs, epoch);
  return record?.lossPossible === false && end <= record.end;
}

/** Copies the payload, which is valid only during the step. */
function retained(message: PeerMessage): PeerMessage {
  return message.kind === "store" ? { ...message, batch: new Uint8Array(message.batch) } : message;
}

function batchBytesOf(message: PeerMessage): number {
  return "batch" in message ? message.batch.byteLength : 0;
}
