// The storage side of replication, for all partitions of one node: stores batches, enforces fences,
// and responds to seals. `member_reads.ts` serves what it has stored.
//
// Invariants: a fence never decreases and survives a restart once a seal is acknowledged; a batch
// counts toward the write quorum only if its epoch is at or above the fence when it is
// acknowledged; a high watermark is adopted only after all earlier epochs are known.

import { elementAt, f64At, ensureCapacity, i32At } from "../../base/arrays.ts";
import { assert } from "../../base/assert.ts";
import { hasMember, isSoleMember } from "../../contracts/log/copyset.ts";
import { epochRecord, type PartitionEpochs, unsealedEpoch } from "../../contracts/log/epochs.ts";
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
  | Request<"digest-request">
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

const initialSlots = 4;

interface EarlyMessage {
  readonly from: NodeId;
  readonly message: PeerMessage;
}

export class Member {
  private readonly node: NodeId;
  private readonly incarnation: number;
  private readonly limits: ReplicationLimits;
  /** Epochs below the fence get no acknowledgments. Raised by `seal` and by new metadata. */
  private fences = new Int32Array(initialSlots);
  /** The highest fence written to the store, and the log position after its frame. */
  private readonly fenceFrames = new Map<Slot, number>();
  private readonly fencePositions = new Map<Slot, number>();
  private highWatermarks = new Float64Array(initialSlots);
  /** Batches of epochs up to this one may have been lost. Only partitions in limbo. */
  private readonly limboEpochs = new Map<Slot, number>();
  /** While this node leads as the sole replica: the offset up to which it has staged every batch. */
  private soleEnds = new Float64Array(initialSlots);
  /** Unsealed epochs that are known to end at the high watermark; see `recoverSoleEpoch`. */
  private readonly soleEpochs = new Map<Slot, LeaderEpoch>();
  /** The highest epoch of a batch that was on disk when the partition opened. */
  private readonly storedEpochs = new Map<Slot, number>();
  /** High watermarks of truncated records, until the metadata has them; see `dropDivergence`. */
  private readonly diverged = new Map<Slot, number>();
  private readonly metadata = new Map<Slot, PartitionEpochs>();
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
  /** Messages from epochs that this node's metadata has not opened yet. */
  private early: EarlyMessage[] = [];
  private earlyBytes = 0;
  private readonly pending = new Map<number, PendingRead>();
  private lastRequestId = 0;

  constructor(node: NodeId, incarnation: number, limits: ReplicationLimits) {
    this.node = node;
    this.incarnation = incarnation;
    this.limits = limits;
  }

  /** Call once per stored partition, before applying its metadata. */
  restore({ slot, fence, epoch, highWatermark }: StoredStream): void {
    this.grow(slot);
    this.raiseFence(slot, Math.max(fence, epoch));
    if (fence > 0) this.fenceFrames.set(slot, fence);
    else this.fenceFrames.delete(slot);
    if (epoch > 0) this.storedEpochs.set(slot, epoch);
    else this.storedEpochs.delete(slot);
    this.raiseHighWatermark(slot, highWatermark);
  }

  /**
   * Declares that this node, before its restart, led `epoch` as the sole replica and stored it up to
   * `end`. Such a log has no holes and no other writer, and the store has synced it, so all of it is
   * committed. Sealing it needs no disk access and so works on a full or corrupt disk.
   */
  recoverSoleEpoch(slot: Slot, epoch: LeaderEpoch, end: number): void {
    this.raiseHighWatermark(slot, end);
    this.soleEpochs.set(slot, epoch);
  }

  /**
   * The store may have lost acknowledged batches. For epochs up to `current`, this member no longer
   * reports batches absent and no longer acknowledges writes.
   */
  enterLimbo(slot: Slot, current: number): void {
    this.grow(slot);
    this.limboEpochs.set(slot, Math.max(this.limboEpochOf(slot), current));
    this.raiseFence(slot, current + 1);
  }

  /** Corruption may have destroyed a stored fence, so epochs up to `current` are fenced. */
  onFenceLost(slot: Slot, current: number): void {
    this.grow(slot);
    this.raiseFence(slot, current + 1);
  }

  /** Call once repair has finished for every partition that `isUnrepaired` does not select. */
  leaveLimbo(isUnrepaired: (slot: Slot) => boolean): void {
    for (const slot of this.limboEpochs.keys())
      if (!isUnrepaired(slot)) this.limboEpochs.delete(slot);
  }

  limboEpochOf(slot: Slot): number {
    return this.limboEpochs.get(slot) ?? 0;
  }

  fenceOf(slot: Slot): number {
    return i32At(this.fences, slot);
  }

  highWatermarkOf(slot: Slot): Offset {
    return offset(f64At(this.highWatermarks, slot));
  }

  epochsOf(slot: Slot): PartitionEpochs | undefined {
    return this.metadata.get(slot);
  }

  /** Whether a batch from the epoch's leader is staged, but not yet acknowledged. */
  isStoring(slot: Slot, epoch: LeaderEpoch): boolean {
    const isMatch = (ack: Ack): boolean =>
      ack.slot === slot && ack.epoch === epoch && ack.kind !== "recovery-stored";
    return this.syncAcks.some(isMatch) || this.writeAcks.some(isMatch);
  }

  remove(slot: Slot): void {
    this.metadata.delete(slot);
    this.soleEpochs.delete(slot);
    this.diverged.delete(slot);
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
    for (const column of [this.fences, this.highWatermarks, this.soleEnds])
      column.fill(0, slot, slot + 1);
    for (const map of [this.fenceFrames, this.fencePositions, this.limboEpochs, this.storedEpochs])
      map.delete(slot);
  }

  /** The id of the newest disk read. */
  get lastId(): number {
    return this.lastRequestId;
  }

  /** The id of the oldest pending disk read, or 0. */
  get oldestId(): number {
    return this.pending.keys().next().value ?? 0;
  }

  get partitions(): ReadonlyMap<Slot, PartitionEpochs> {
    return this.metadata;
  }

  /** Applies a partition's metadata, in metadata log order. */
  applyEpochs(slot: Slot, epochs: PartitionEpochs, effects: ReplicationEffects): void {
    this.grow(slot);
    const before = this.metadata.get(slot);
    assert(
      before === undefined || before.current <= epochs.current,
      "the current epoch never decreases",
    );
    this.metadata.set(slot, epochs);
    this.dropDivergence(slot, before, epochs, effects);
    for (const { epoch, start, end } of epochs.epochs) {
      if (end >= 0) this.raiseHighWatermark(slot, end);
      const previous = before === undefined ? undefined : epochRecord(before, epoch);
      assert(
        previous === undefined || previous.end < 0 || previous.end === end,
        "an epoch's end is set once",
      );
      if (start < 0 || epoch === 1 || (previous !== undefined && previous.start >= 0)) continue;
      this.soleEnds[slot] = start;
      // Older epochs' batches from this offset on are orphans, even if those epochs are no longer
      // listed.
      effects.truncate(slot, leaderEpoch(epoch - 1), offset(start));
    }
    if (epochs.logStart > (before?.logStart ?? 0)) effects.trim(slot, epochs.logStart);
    this.raiseHighWatermark(slot, epochs.logStart);
    this.raiseFence(slot, epochs.current);
    this.replayEarly(slot, effects);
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
    slot: Slot,
    before: PartitionEpochs | undefined,
    epochs: PartitionEpochs,
    effects: ReplicationEffects,
  ): void {
    const { divergedTo } = epochs;
    const unsealed = unsealedEpoch(epochs);
    if (divergedTo === undefined || unsealed === undefined || this.soleEpochs.has(slot)) return;
    const highWatermark = this.highWatermarkOf(slot);
    const committed = Math.max(unsealed.start, epochs.logStart);
    const highWatermarkEpoch =
      before === undefined ? (this.storedEpochs.get(slot) ?? 0) : unsealedEpoch(before)?.epoch;
    const isFromSealedEpoch = (highWatermarkEpoch ?? 0) < unsealed.epoch;
    let truncatedHighWatermark = this.diverged.get(slot) ?? 0;
    if (isFromSealedEpoch && highWatermark > committed)
      truncatedHighWatermark = Math.max(truncatedHighWatermark, highWatermark);
    if (isFromSealedEpoch || (before === undefined && highWatermark <= divergedTo))
      this.highWatermarks[slot] = committed;
    if (truncatedHighWatermark <= divergedTo) return void this.diverged.delete(slot);
    this.diverged.set(slot, truncatedHighWatermark);
    effects.reportGap(slot, {
      node: this.node,
      from: committed,
      epoch: 0,
      divergedTo: truncatedHighWatermark,
    });
  }

  /** A deposed leader may still commit with abandoned nodes, beyond the end of its epoch. */
  private capAtEnd(slot: Slot, epoch: number, highWatermark: number): Offset {
    const epochs = this.metadata.get(slot);
    if (epochs?.divergedTo === undefined) return offset(highWatermark);
    const next = epochs.epochs.find((each) => each.epoch > epoch && each.start >= 0);
    return offset(Math.min(highWatermark, next?.start ?? Infinity));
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
        if (this.deferIfEarly(from, message, message.epoch, effects)) return;
        return this.raiseHighWatermark(
          message.slot,
          this.capAtEnd(message.slot, message.epoch, message.highWatermark),
        );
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
    if (this.deferIfEarly(from, message, epoch, effects)) return false;
    if (this.diverged.has(slot)) return false;
    const highWatermark = this.capAtEnd(slot, epoch, message.highWatermark);
    if (this.limboEpochOf(slot) >= epoch) {
      effects.send(from, { kind: "in-limbo", slot, epoch });
      return false;
    }
    const fence = this.fenceOf(slot);
    // Epoch recovery never truncates below the high watermark, so a committed batch may pass the fence.
    const isCommitted = base + count <= highWatermark;
    if (epoch < fence && !isCommitted && !this.isSealedIn(slot, epoch, base + count)) {
      effects.send(from, { kind: "fenced-off", slot, epoch, fence: leaderEpoch(fence) });
      return false;
    }
    this.raiseFence(slot, epoch);
    // `recoverSoleEpoch` relies on a log without holes.
    const isSole = from === this.node && epoch === fence && this.isSoleReplica(slot);
    const soleEnd = f64At(this.soleEnds, slot);
    if (isSole && base > soleEnd) return false;
    const logPosition = effects.append(slot, epoch, highWatermark, message);
    this.raiseHighWatermark(slot, highWatermark);
    if (logPosition === null) return false;
    if (isSole && base === soleEnd) this.soleEnds[slot] = base + count;
    const kind = epoch >= fence ? "stored" : "backfilled";
    const by = leaderEpoch(0);
    this.ackWhenDurable(
      {
        logPosition,
        kind,
        slot,
        to: from,
        epoch,
        by,
        base,
        lastBase: offset(0),
        end: base + count,
      },
      effects,
    );
    return true;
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

  private isSoleReplica(slot: Slot): boolean {
    const current = this.metadata.get(slot)?.epochs.at(-1);
    return current !== undefined && isSoleMember(current.placement.table, this.node);
  }

  private recoveryStore(
    from: NodeId,
    message: MessageOf<"recovery-store">,
    effects: ReplicationEffects,
  ): void {
    const { slot, by, target, base } = message;
    if (this.rejectIfFenced(from, slot, by, effects)) return;
    if (this.diverged.has(slot)) return;
    // After the epoch is sealed, a late batch would be an orphan that is never truncated.
    const epochs = this.metadata.get(slot);
    const isRecoveryKnown = epochs !== undefined && epochs.current >= by;
    if (isRecoveryKnown && unsealedEpoch(epochs)?.epoch !== target) return;
    // Metadata that a spare has yet to apply could make it delete the partition with this batch.
    const table = epochs === undefined ? undefined : epochRecord(epochs, target)?.placement.table;
    if (!isRecoveryKnown && (table === undefined || !hasMember(table, this.node))) return;
    const logPosition =
      this.stageFence(slot, by, effects) === null
        ? null
        : effects.append(slot, target, offset(0), message);
    if (logPosition === null) return;
    const kind = "recovery-stored";
    const [epoch, lastBase, end] = [target, offset(0), base + message.count];
    this.ackWhenDurable(
      { logPosition, kind, slot, to: from, epoch, by, base, lastBase, end },
      effects,
    );
  }

  private seal(from: NodeId, message: MessageOf<"seal">, effects: ReplicationEffects): void {
    const { slot, by } = message;
    if (this.rejectIfFenced(from, slot, by, effects)) return;
    if (this.soleEpochs.get(slot) === message.target)
      return this.sendSealed(from, message, noDigest, true, effects);
    const logPosition = this.stageFence(slot, by, effects);
    if (logPosition === null) return;
    if (logPosition <= this.durablePosition) return this.readTailDigest(from, message, effects);
    if (this.seals.get(slot)?.message.by === by) return;
    // Reinsert to keep the map ordered by log position.
    this.seals.delete(slot);
    this.seals.set(slot, { from, message, logPosition });
  }

  /** The fence is durable, so a batch that this digest omits will never be acknowledged. */
  private readTailDigest(
    from: NodeId,
    message: MessageOf<"seal">,
    effects: ReplicationEffects,
  ): void {
    const { slot, by, target } = message;
    if (this.rejectIfFenced(from, slot, by, effects) || this.sealDigests.get(slot) === by) return;
    this.sealDigests.set(slot, by);
    const request = this.startRead({ kind: "seal", from, message });
    effects.readDigest(
      request,
      slot,
      target,
      this.highWatermarkOf(slot),
      offset(Number.MAX_SAFE_INTEGER),
    );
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
    const epochs = this.metadata.get(slot);
    const isBehind = epochs !== undefined && (unsealedEpoch(epochs)?.epoch ?? 0) < target;
    effects.send(to, {
      kind: "sealed",
      slot,
      by,
      target,
      highWatermark: isBehind ? offset(0) : this.highWatermarkOf(slot),
      limbo: !isConclusive || this.limboEpochOf(slot) >= target,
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
  private ackWhenDurable(ack: Ack, effects: ReplicationEffects): void {
    const epochs = this.metadata.get(ack.slot);
    const isWritten =
      ack.kind !== "recovery-stored" && epochs?.durability === "os" && !epochs.isTransactional;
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
    const acks = queue.splice(0, count);
    for (const ack of acks)
      if (ack.kind === "stored" && this.isSealedIn(ack.slot, ack.epoch, ack.end))
        ack.kind = "backfilled";
    const canMerge = count > 1 && effects.hasWindowsAndRanges;
    for (const ack of canMerge ? mergeRanges(acks) : acks) this.sendAck(ack, effects);
  }

  /**
   * Whether the epoch ended at or above `end`. A seal can overtake a committed batch in the network or
   * in the staging ring, and rejecting the batch would cause a resend.
   */
  private isSealedIn(slot: Slot, epoch: LeaderEpoch, end: number): boolean {
    if (epoch >= this.fenceOf(slot)) return false;
    const epochs = this.metadata.get(slot);
    const record = epochs === undefined ? undefined : epochRecord(epochs, epoch);
    return record?.lossPossible === false && end <= record.end;
  }

  /** Raises the fence to `by` and stages its frame, unless that is already done. */
  private stageFence(slot: Slot, by: number, effects: ReplicationEffects): LogPosition | null {
    this.raiseFence(slot, by);
    if ((this.fenceFrames.get(slot) ?? 0) < by) {
      const logPosition = effects.fence(slot, leaderEpoch(by));
      if (logPosition === null) return null;
      this.fenceFrames.set(slot, by);
      this.fencePositions.set(slot, logPosition);
    }
    return (this.fencePositions.get(slot) ?? 0) as LogPosition; // proof: only written above
  }

  rejectIfFenced(to: NodeId, slot: Slot, by: number, effects: ReplicationEffects): boolean {
    this.grow(slot);
    const fence = this.fenceOf(slot);
    if (by >= fence) return false;
    const message = { kind: "preempted", slot, by: leaderEpoch(by) } as const;
    effects.send(to, { ...message, fence: leaderEpoch(fence) });
    return true;
  }

  /** Takes a high watermark that was reached in `epoch`. */
  adoptHighWatermark(slot: Slot, epoch: number, highWatermark: number): void {
    this.grow(slot);
    if (this.isEpochKnown(slot, epoch))
      this.raiseHighWatermark(slot, this.capAtEnd(slot, epoch, highWatermark));
  }

  /** A recovering epoch does not count, because its start offset is not decided. */
  private isEpochKnown(slot: Slot, epoch: number): boolean {
    const epochs = this.metadata.get(slot);
    if (epochs === undefined || epoch > epochs.current) return false;
    return epoch < epochs.current || epochRecord(epochs, epoch)?.state === "open";
  }

  /**
   * Buffers the message and returns true if its epoch is not open in this node's metadata. Until
   * then, orphans of older epochs are not truncated, and the message's high watermark would expose
   * them.
   */
  private deferIfEarly(
    from: NodeId,
    message: PeerMessage,
    epoch: number,
    effects: ReplicationEffects,
  ): boolean {
    this.grow(message.slot);
    if (this.isEpochKnown(message.slot, epoch)) return false;
    // Over the limit the message is dropped, and the leader resends it.
    const bytes = this.earlyBytes + batchBytesOf(message);
    const { earlyMessagesMax, earlyBytesMax } = this.limits;
    if (this.early.length < earlyMessagesMax && bytes <= earlyBytesMax) {
      this.early.push({ from, message: retained(message) });
      this.earlyBytes = bytes;
    }
    effects.pullMetadata();
    return true;
  }

  private replayEarly(slot: Slot, effects: ReplicationEffects): void {
    for (const { from, message } of this.takeEarly(slot)) this.receive(from, message, effects);
  }

  private takeEarly(slot: Slot): readonly EarlyMessage[] {
    const messages = this.early.filter(({ message }) => message.slot === slot);
    if (messages.length === 0) return messages;
    this.early = this.early.filter(({ message }) => message.slot !== slot);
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
    const epochs = this.metadata.get(slot);
    if (epochs === undefined) return;
    assert(this.fenceOf(slot) >= epochs.current, "the fence covers the current epoch");
    assert(
      this.fenceOf(slot) >= (this.fenceFrames.get(slot) ?? 0),
      "the fence covers the stored one",
    );
    assert(this.fenceOf(slot) > this.limboEpochOf(slot), "epochs in limbo are fenced");
    assert(this.highWatermarkOf(slot) >= epochs.logStart, "only committed batches are trimmed");
    assert(this.early.length > 0 || this.earlyBytes === 0, "early bytes belong to early messages");
  }

  private raiseFence(slot: Slot, epoch: number): void {
    if (epoch > this.fenceOf(slot)) this.fences[slot] = epoch;
  }

  private raiseHighWatermark(slot: Slot, highWatermark: number): void {
    if (highWatermark > f64At(this.highWatermarks, slot)) this.highWatermarks[slot] = highWatermark;
  }

  private grow(slot: Slot): void {
    if (slot < this.fences.length) return;
    this.soleEnds = ensureCapacity(this.soleEnds, slot + 1);
    this.fences = ensureCapacity(this.fences, slot + 1);
    this.highWatermarks = ensureCapacity(this.highWatermarks, slot + 1);
  }
}

/** Merges the `stored` acknowledgments of consecutive batches. */
function mergeRanges(acks: readonly Ack[]): Ack[] {
  const merged: Ack[] = [];
  const ranges = new Map<Slot, Ack>();
  for (const ack of acks) {
    const range = ack.kind === "stored" ? ranges.get(ack.slot) : undefined;
    if (range?.end === ack.base && range.epoch === ack.epoch) {
      range.lastBase = ack.base;
      range.end = ack.end;
      continue;
    }
    if (ack.kind === "stored") ranges.set(ack.slot, ack);
    merged.push(ack);
  }
  return merged;
}

/** Copies the payload, which is valid only during the step. */
function retained(message: PeerMessage): PeerMessage {
  return message.kind === "store" ? { ...message, batch: new Uint8Array(message.batch) } : message;
}

function batchBytesOf(message: PeerMessage): number {
  return "batch" in message ? message.batch.byteLength : 0;
}
