// The storage side of replication, for all partitions of one node: stores batches, enforces fences,
// and serves seals, digests and reads.
//
// Invariants: a fence never decreases and survives a restart once a seal is acknowledged; a batch
// counts toward the write quorum only if its epoch is at or above the fence when it is
// acknowledged; a batch that may have been lost is never reported absent; a high watermark is
// adopted only after all earlier epochs are known.

import { elementAt, f64At, grown, i32At } from "../../base/arrays.ts";
import type { CopyOutcome } from "../../base/replica_batch.ts";
import { assert } from "../../base/assert.ts";
import { isSoleMember, positionOf, rowOf } from "../../base/copyset.ts";
import { epochRecord, ownerOf, type PartitionEpochs, unsealedEpoch } from "../../base/epochs.ts";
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
import {
  type MessageOf,
  noDigest,
  type PeerMessage,
  type ReadAnswer,
  type StoreMessage,
} from "./messages.ts";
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

/** A peer's request that is waiting for a disk read. */
type Asked =
  | { readonly kind: "seal"; readonly from: NodeId; readonly message: PendingSeal["message"] }
  | {
      readonly kind: "copy-out";
      readonly from: NodeId;
      readonly message: MessageOf<"copy-out">;
    }
  | {
      readonly kind: "list";
      readonly from: NodeId;
      readonly message: MessageOf<"list">;
    }
  | {
      readonly kind: "read";
      readonly from: NodeId;
      readonly message: MessageOf<"read">;
      readonly epoch: number;
    };

/** An acknowledgment that waits for the disk to reach `logPosition`. */
interface Ack {
  readonly logPosition: LogPosition;
  readonly kind: "stored" | "backfilled" | "recovery-stored";
  readonly slot: Slot;
  readonly to: NodeId;
  readonly epoch: LeaderEpoch;
  /** The recovering epoch for `recovery-stored`, otherwise 0. */
  readonly by: LeaderEpoch;
  readonly base: Offset;
}

const slotsAtStart = 4;

interface EarlyMessage {
  readonly from: NodeId;
  readonly message: PeerMessage;
}

export class Member {
  private readonly node: NodeId;
  private readonly incarnation: number;
  private readonly limits: ReplicationLimits;
  /** Epochs below the fence get no acknowledgments. Raised by `seal` and by new metadata. */
  private fences = new Int32Array(slotsAtStart);
  /** The highest fence written to the store, and the log position after its frame. */
  private fenceFrames = new Int32Array(slotsAtStart);
  private fencePositions = new Float64Array(slotsAtStart);
  private highWatermarks = new Float64Array(slotsAtStart);
  /** Batches of epochs up to this one may have been lost; 0 = not in limbo. */
  private limbos = new Int32Array(slotsAtStart);
  /** While this node leads as the sole replica: the offset up to which it has staged every batch. */
  private soleEnds = new Float64Array(slotsAtStart);
  /** Unsealed epochs that are known to end at the high watermark; see `recoverSoleEpoch`. */
  private readonly soleEpochs = new Map<Slot, LeaderEpoch>();
  private readonly known = new Map<Slot, PartitionEpochs>();
  private readonly synced: Ack[] = [];
  private readonly written: Ack[] = [];
  private writtenPosition = 0;
  private durablePosition = 0;
  private readonly seals = new Map<Slot, PendingSeal>();
  /** The recovering epoch whose digest is being read. A repeated `seal` starts no second read. */
  private readonly listing = new Map<Slot, number>();
  /** Messages from epochs that this node's metadata has not opened yet. */
  private early: EarlyMessage[] = [];
  private earlyBytes = 0;
  private readonly asked = new Map<number, Asked>();
  private requests = 0;

  constructor(node: NodeId, incarnation: number, limits: ReplicationLimits) {
    this.node = node;
    this.incarnation = incarnation;
    this.limits = limits;
  }

  /** Call once per stored partition, before applying its metadata. */
  recovered({ slot, fence, epoch, highWatermark }: StoredStream): void {
    this.grow(slot);
    this.raise(slot, Math.max(fence, epoch));
    this.fenceFrames[slot] = fence;
    this.adopt(slot, highWatermark);
  }

  /**
   * Declares that this node, before its restart, led `epoch` as the sole replica and stored it up to
   * `end`. Such a log has no holes and no other writer, and the store has synced it, so all of it is
   * committed. Sealing it needs no disk access and so works on a full or corrupt disk.
   */
  recoverSoleEpoch(slot: Slot, epoch: LeaderEpoch, end: number): void {
    this.adopt(slot, end);
    this.soleEpochs.set(slot, epoch);
  }

  /**
   * The store may have lost acknowledged batches. For epochs up to `current`, this member no longer
   * reports batches absent and no longer acknowledges writes.
   */
  enterLimbo(slot: Slot, current: number): void {
    this.grow(slot);
    this.limbos[slot] = Math.max(this.inLimbo(slot), current);
    this.raise(slot, current + 1);
  }

  /** Corruption may have destroyed a stored fence, so epochs up to `current` are fenced. */
  fenceLost(slot: Slot, current: number): void {
    this.grow(slot);
    this.raise(slot, current + 1);
  }

  /** Call once the metadata records that repair has finished. */
  leaveLimbo(): void {
    this.limbos.fill(0);
  }

  inLimbo(slot: Slot): number {
    return i32At(this.limbos, slot);
  }

  fenceOf(slot: Slot): number {
    return i32At(this.fences, slot);
  }

  highWatermarkOf(slot: Slot): Offset {
    return offset(f64At(this.highWatermarks, slot));
  }

  epochsOf(slot: Slot): PartitionEpochs | undefined {
    return this.known.get(slot);
  }

  removed(slot: Slot): void {
    this.known.delete(slot);
    this.soleEpochs.delete(slot);
    this.seals.delete(slot);
    this.listing.delete(slot);
    this.takeEarly(slot);
  }

  slots(): IterableIterator<Slot> {
    return this.known.keys();
  }

  /** Applies a partition's metadata, in metadata log order. */
  applied(slot: Slot, epochs: PartitionEpochs, effects: ReplicationEffects): void {
    this.grow(slot);
    const before = this.known.get(slot);
    assert(before === undefined || before.current <= epochs.current, "metadata never goes back");
    this.known.set(slot, epochs);
    for (const { epoch, start, end } of epochs.epochs) {
      if (end >= 0) this.adopt(slot, end);
      const had = before === undefined ? undefined : epochRecord(before, epoch);
      assert(had === undefined || had.end < 0 || had.end === end, "an epoch's end is set once");
      if (start < 0 || epoch === 1 || (had !== undefined && had.start >= 0)) continue;
      this.soleEnds[slot] = start;
      // Older epochs' batches from this offset on are orphans, even if those epochs are no longer
      // listed.
      effects.drop(slot, leaderEpoch(epoch - 1), offset(start));
    }
    if (epochs.logStart > (before?.logStart ?? 0)) effects.trim(slot, epochs.logStart);
    this.adopt(slot, epochs.logStart);
    this.raise(slot, epochs.current);
    this.readmit(slot, effects);
  }

  /**
   * `written` is the log position that has reached the page cache, `durable` the one that is
   * synced.
   */
  appended(written: LogPosition, durable: LogPosition, effects: ReplicationEffects): void {
    assert(durable >= this.durablePosition, "the durable position never decreases");
    this.writtenPosition = written;
    this.durablePosition = durable;
    this.releaseAcks(this.written, written, effects);
    this.releaseAcks(this.synced, durable, effects);
    for (const [slot, { from, message, logPosition }] of this.seals) {
      if (logPosition > durable) break;
      this.seals.delete(slot);
      this.surveyTail(from, message, effects);
    }
  }

  receive(from: NodeId, message: PeerMessage, effects: ReplicationEffects): void {
    switch (message.kind) {
      case "store":
        return void this.store(from, message, effects);
      case "release":
        if (this.isEarly(from, message, message.epoch, effects)) return;
        return this.adopt(message.slot, message.highWatermark);
      case "seal":
        return this.seal(from, message, effects);
      case "recovery-store":
        return this.recoveryStore(from, message, effects);
      case "copy-out":
        return this.copyOut(from, message, effects);
      case "list":
        return this.list(from, message, effects);
      case "read":
        return this.read(from, message, true, effects);
      default:
        assert(false, "a member receives only requests");
    }
  }

  /** Returns whether the batch was staged. If not, the leader has to send it again. */
  store(from: NodeId, message: StoreMessage, effects: ReplicationEffects): boolean {
    const { slot, epoch, base, count, highWatermark } = message;
    if (this.isEarly(from, message, epoch, effects)) return false;
    if (this.inLimbo(slot) >= epoch) {
      effects.send(from, { kind: "in-limbo", slot, epoch });
      return false;
    }
    const fence = this.fenceOf(slot);
    // Recovery never truncates below the high watermark, so a committed batch may pass the fence.
    const isCommitted = base + count <= highWatermark;
    if (epoch < fence && !isCommitted) {
      effects.send(from, { kind: "fenced-off", slot, epoch, fence: leaderEpoch(fence) });
      return false;
    }
    this.raise(slot, epoch);
    // `recoverSoleEpoch` relies on a log without holes.
    const isSole = from === this.node && epoch === fence && this.isSoleReplica(slot);
    const soleEnd = f64At(this.soleEnds, slot);
    if (isSole && base > soleEnd) return false;
    const logPosition = effects.append(slot, epoch, highWatermark, message);
    this.adopt(slot, highWatermark);
    if (logPosition === null) return false;
    if (isSole && base === soleEnd) this.soleEnds[slot] = base + count;
    const kind = epoch >= fence ? "stored" : "backfilled";
    const ack = { logPosition, kind, slot, to: from, epoch, by: leaderEpoch(0), base } as const;
    this.answerWhenDurable(ack, effects);
    return true;
  }

  private isSoleReplica(slot: Slot): boolean {
    const current = this.known.get(slot)?.epochs.at(-1);
    return current !== undefined && isSoleMember(current.placement.table, this.node);
  }

  private recoveryStore(
    from: NodeId,
    message: MessageOf<"recovery-store">,
    effects: ReplicationEffects,
  ): void {
    const { slot, by, target, base } = message;
    this.grow(slot);
    if (this.isPreempted(from, slot, by, effects)) return;
    // After the epoch is sealed, a late batch would be an orphan that is never truncated.
    const epochs = this.known.get(slot);
    const isOver = epochs !== undefined && epochs.current >= by;
    if (isOver && unsealedEpoch(epochs)?.epoch !== target) return;
    const logPosition =
      this.stageFence(slot, by, effects) === null
        ? null
        : effects.append(slot, target, offset(0), message);
    if (logPosition === null) return;
    const kind = "recovery-stored";
    const ack = { logPosition, kind, slot, to: from, epoch: target, by, base } as const;
    this.answerWhenDurable(ack, effects);
  }

  private seal(from: NodeId, message: MessageOf<"seal">, effects: ReplicationEffects): void {
    const { slot, by } = message;
    this.grow(slot);
    if (this.isPreempted(from, slot, by, effects)) return;
    if (this.soleEpochs.get(slot) === message.target)
      return this.sendSealed(from, message, noDigest, true, effects);
    const logPosition = this.stageFence(slot, by, effects);
    if (logPosition === null) return;
    if (logPosition <= this.durablePosition) return this.surveyTail(from, message, effects);
    if (this.seals.get(slot)?.message.by === by) return;
    // Reinsert to keep the map ordered by log position.
    this.seals.delete(slot);
    this.seals.set(slot, { from, message, logPosition });
  }

  /** The fence is durable, so a batch that this digest omits will never be acknowledged. */
  private surveyTail(from: NodeId, message: MessageOf<"seal">, effects: ReplicationEffects): void {
    const { slot, by, target } = message;
    if (this.isPreempted(from, slot, by, effects) || this.listing.get(slot) === by) return;
    this.listing.set(slot, by);
    const request = this.ask({ kind: "seal", from, message });
    effects.survey(
      request,
      slot,
      target,
      this.highWatermarkOf(slot),
      offset(Number.MAX_SAFE_INTEGER),
    );
  }

  /** `isCertain` is false if any batch in the range is corrupt or unreadable. */
  surveyed(
    request: number,
    digest: Float64Array,
    isCertain: boolean,
    effects: ReplicationEffects,
  ): void {
    const asked = this.asked.get(request);
    if (asked === undefined) return;
    this.asked.delete(request);
    if (asked.kind === "list") {
      const { slot, epoch, from, to } = asked.message;
      if (!this.known.has(slot)) return; // The replica was removed during the read.
      const limbo = !isCertain || this.inLimbo(slot) >= epoch;
      effects.send(asked.from, { kind: "listed", slot, epoch, from, to, limbo, digest });
      return;
    }
    assert(asked.kind === "seal", "only seals and repairs read digests");
    const { slot, by } = asked.message;
    if (this.listing.get(slot) === by) this.listing.delete(slot);
    if (this.isPreempted(asked.from, slot, by, effects)) return;
    this.sendSealed(asked.from, asked.message, digest, isCertain, effects);
  }

  private sendSealed(
    to: NodeId,
    { slot, by, target }: MessageOf<"seal">,
    digest: Float64Array,
    isCertain: boolean,
    effects: ReplicationEffects,
  ): void {
    assert(target < by, "an epoch is sealed by a later one");
    effects.send(to, {
      kind: "sealed",
      slot,
      by,
      target,
      highWatermark: this.highWatermarkOf(slot),
      limbo: !isCertain || this.inLimbo(slot) >= target,
      incarnation: this.incarnation,
      digest,
    });
  }

  private copyOut(from: NodeId, message: MessageOf<"copy-out">, effects: ReplicationEffects): void {
    const { slot, epoch, base, by } = message;
    this.grow(slot);
    if (by > 0 && this.isPreempted(from, slot, by, effects)) return;
    const request = this.ask({ kind: "copy-out", from, message });
    effects.readCopy(request, slot, epoch, base);
  }

  /**
   * Serves repair, for sealed epochs only: without the end offset, the digest could list orphans.
   */
  private list(from: NodeId, message: MessageOf<"list">, effects: ReplicationEffects): void {
    const { slot, epoch } = message;
    const epochs = this.known.get(slot);
    const record = epochs === undefined ? undefined : epochRecord(epochs, epoch);
    if (epochs === undefined || record === undefined || record.end < 0) {
      effects.pullMetadata();
      return;
    }
    const request = this.ask({ kind: "list", from, message });
    const start = Math.max(record.start, epochs.logStart, message.from);
    const end = Math.min(record.end, message.to);
    effects.survey(request, slot, epoch, offset(start), offset(Math.max(start, end)));
  }

  /** `isTrusted` is true for a peer. A client's high watermark is never adopted. */
  read(
    from: NodeId,
    message: MessageOf<"read">,
    isTrusted: boolean,
    effects: ReplicationEffects,
  ): void {
    const { slot, offset: at, request, highWatermark, highWatermarkEpoch } = message;
    this.grow(slot);
    if (isTrusted && this.isLearned(slot, highWatermarkEpoch)) this.adopt(slot, highWatermark);
    const epochs = this.known.get(slot);
    // The requester returns these records with its own high watermark, so they must not exceed it.
    const committed = Math.min(this.highWatermarkOf(slot), highWatermark);
    const answer = this.answerAtOnce(at, committed, epochs);
    if (answer !== null) {
      effects.send(from, { kind: "read-answer", request, slot, answer });
      return;
    }
    const owner = epochs === undefined ? undefined : ownerOf(epochs, at);
    assert(owner !== undefined, "an offset below the high watermark has an owner");
    const ask = this.ask({ kind: "read", from, message, epoch: owner.epoch });
    const end = owner.end < 0 ? Number.MAX_SAFE_INTEGER : owner.end;
    effects.readRun(ask, slot, at, offset(Math.min(end, committed)), message.bytesMax);
  }

  /** Returns null if the response needs a disk read. */
  private answerAtOnce(
    at: Offset,
    committed: number,
    epochs: PartitionEpochs | undefined,
  ): ReadAnswer | null {
    if (epochs === undefined) return { kind: "behind" };
    if (at < epochs.logStart) return { kind: "trimmed", logStart: epochs.logStart };
    if (at >= committed) return { kind: "behind" };
    return ownerOf(epochs, at) === undefined ? { kind: "unknown" } : null;
  }

  copyRead(request: number, outcome: CopyOutcome, effects: ReplicationEffects): void {
    const asked = this.asked.get(request);
    if (asked === undefined) return;
    this.asked.delete(request);
    const copy = outcome.kind === "ok" ? outcome.copy : null;
    if (asked.kind === "copy-out") {
      const { slot, epoch, base, by } = asked.message;
      effects.send(asked.from, { kind: "copied", slot, epoch, base, by, copy });
      return;
    }
    assert(asked.kind === "read", "only batch requests and reads read batches");
    const { slot } = asked.message;
    const answer = this.judgeRead(slot, asked.epoch, asked.message.offset, outcome);
    effects.send(asked.from, { kind: "read-answer", request: asked.message.request, slot, answer });
  }

  private judgeRead(slot: Slot, epoch: number, at: Offset, outcome: CopyOutcome): ReadAnswer {
    const epochs = this.known.get(slot);
    // The replica was removed during the read.
    if (epochs === undefined) return { kind: "unknown" };
    // The offset may have been trimmed during the read.
    if (at < epochs.logStart) return { kind: "trimmed", logStart: epochs.logStart };
    if (outcome.kind === "ok")
      return { kind: "present", epoch: leaderEpoch(epoch), copy: outcome.copy };
    if (outcome.kind === "absent" && !this.isInRow(epochs, at)) return { kind: "elsewhere" };
    const mayBeLost = this.inLimbo(slot) >= epoch;
    return { kind: outcome.kind === "absent" && !mayBeLost ? "absent" : "unknown" };
  }

  /** A non-member may still have the offset, if its batch starts in the previous block. */
  private isInRow(epochs: PartitionEpochs, at: Offset): boolean {
    const placement = ownerOf(epochs, at)?.placement;
    if (placement === undefined) return false;
    return positionOf(placement.table, rowOf(placement, at), this.node) >= 0;
  }

  private answerStored(ack: Ack, effects: ReplicationEffects): void {
    const { kind, slot, to, epoch, by, base } = ack;
    const fence = this.fenceOf(slot);
    const incarnation = this.incarnation;
    switch (kind) {
      case "backfilled":
        effects.send(to, { kind, slot, epoch, base, incarnation });
        return;
      case "recovery-stored":
        if (this.isPreempted(to, slot, by, effects)) return;
        effects.send(to, { kind, slot, by, target: epoch, base, incarnation });
        return;
      case "stored":
        // The fence may have been raised while the batch was being written.
        if (epoch < fence)
          effects.send(to, { kind: "fenced-off", slot, epoch, fence: leaderEpoch(fence) });
        else effects.send(to, { kind, slot, epoch, base, incarnation });
    }
  }

  /** A retry of a batch that is already durable is acknowledged without waiting for the disk. */
  private answerWhenDurable(ack: Ack, effects: ReplicationEffects): void {
    const isWritten =
      ack.kind !== "recovery-stored" && this.known.get(ack.slot)?.durability === "os";
    const queue = isWritten ? this.written : this.synced;
    queue.push(ack);
    this.releaseAcks(queue, isWritten ? this.writtenPosition : this.durablePosition, effects);
  }

  /** Acknowledgments leave in arrival order, even if a resent batch has an older position. */
  private releaseAcks(queue: Ack[], reached: number, effects: ReplicationEffects): void {
    let count = 0;
    while (count < queue.length && elementAt(queue, count).logPosition <= reached) count += 1;
    if (count > 0) for (const ack of queue.splice(0, count)) this.answerStored(ack, effects);
  }

  /** Raises the fence to `by` and stages its frame, unless that is already done. */
  private stageFence(slot: Slot, by: number, effects: ReplicationEffects): LogPosition | null {
    this.raise(slot, by);
    if (i32At(this.fenceFrames, slot) < by) {
      const logPosition = effects.fence(slot, leaderEpoch(by));
      if (logPosition === null) return null;
      this.fenceFrames[slot] = by;
      this.fencePositions[slot] = logPosition;
    }
    return f64At(this.fencePositions, slot) as LogPosition; // proof: only written above
  }

  private isPreempted(to: NodeId, slot: Slot, by: number, effects: ReplicationEffects): boolean {
    const fence = this.fenceOf(slot);
    if (by >= fence) return false;
    const message = { kind: "preempted", slot, by: leaderEpoch(by) } as const;
    effects.send(to, { ...message, fence: leaderEpoch(fence) });
    return true;
  }

  /** A recovering epoch does not count, because its start offset is not decided. */
  private isLearned(slot: Slot, epoch: number): boolean {
    const epochs = this.known.get(slot);
    if (epochs === undefined || epoch > epochs.current) return false;
    return epoch < epochs.current || epochRecord(epochs, epoch)?.state === "open";
  }

  /**
   * Buffers the message and returns true if its epoch is not open in this node's metadata. Until
   * then, orphans of older epochs are not truncated, and the message's high watermark would expose
   * them.
   */
  private isEarly(
    from: NodeId,
    message: PeerMessage,
    epoch: number,
    effects: ReplicationEffects,
  ): boolean {
    this.grow(message.slot);
    if (this.isLearned(message.slot, epoch)) return false;
    // Over the limit the message is dropped, and the leader resends it.
    const bytes = this.earlyBytes + batchBytesOf(message);
    const { earlyMessagesMax, earlyBytesMax } = this.limits;
    if (this.early.length < earlyMessagesMax && bytes <= earlyBytesMax) {
      this.early.push({ from, message: kept(message) });
      this.earlyBytes = bytes;
    }
    effects.pullMetadata();
    return true;
  }

  private readmit(slot: Slot, effects: ReplicationEffects): void {
    for (const { from, message } of this.takeEarly(slot)) this.receive(from, message, effects);
  }

  private takeEarly(slot: Slot): readonly EarlyMessage[] {
    const taken = this.early.filter(({ message }) => message.slot === slot);
    if (taken.length === 0) return taken;
    this.early = this.early.filter(({ message }) => message.slot !== slot);
    for (const { message } of taken) this.earlyBytes -= batchBytesOf(message);
    return taken;
  }

  private ask(question: Asked): number {
    this.requests = this.asked.size === 0 ? 1 : this.requests + 1;
    this.asked.set(this.requests, question);
    return this.requests;
  }

  assertInvariants(slot: Slot): void {
    const epochs = this.known.get(slot);
    if (epochs === undefined) return;
    assert(this.fenceOf(slot) >= epochs.current, "the fence covers the current epoch");
    assert(this.fenceOf(slot) >= i32At(this.fenceFrames, slot), "the fence covers the stored one");
    assert(this.fenceOf(slot) > this.inLimbo(slot), "epochs in limbo are fenced");
    assert(this.highWatermarkOf(slot) >= epochs.logStart, "only committed batches are trimmed");
    assert(this.early.length > 0 || this.earlyBytes === 0, "early bytes belong to early messages");
  }

  private raise(slot: Slot, epoch: number): void {
    if (epoch > this.fenceOf(slot)) this.fences[slot] = epoch;
  }

  private adopt(slot: Slot, highWatermark: number): void {
    if (highWatermark > f64At(this.highWatermarks, slot)) this.highWatermarks[slot] = highWatermark;
  }

  private grow(slot: Slot): void {
    if (slot < this.fences.length) return;
    this.soleEnds = grown(this.soleEnds, slot + 1);
    this.fences = grown(this.fences, slot + 1);
    this.fenceFrames = grown(this.fenceFrames, slot + 1);
    this.fencePositions = grown(this.fencePositions, slot + 1);
    this.highWatermarks = grown(this.highWatermarks, slot + 1);
    this.limbos = grown(this.limbos, slot + 1);
  }
}

/** Copies the payload, which is valid only during the step. */
function kept(message: PeerMessage): PeerMessage {
  return message.kind === "store" ? { ...message, batch: new Uint8Array(message.batch) } : message;
}

function batchBytesOf(message: PeerMessage): number {
  return "batch" in message ? message.batch.byteLength : 0;
}
