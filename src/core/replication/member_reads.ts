// Serves a member's batches and digests to readers, to repair and to epoch recovery.
//
// Invariants: a read returns only committed batches; a batch that may have been lost is never reported
// absent.
//
// A reader waits seconds for a lost response. So if the send buffer has no room for one, the member
// discards the batches and reads them again later. While such reads wait for a node, its new ones wait
// too, and partitions are served in round robin.

import { assert } from "../../base/assert.ts";
import { FairQueue } from "../../limits/fair_queue.ts";
import { leaderEpoch, type NodeId, type Offset, offset, type Slot } from "../../base/ids.ts";
import { isIdleFor, type PeerWait } from "../../base/link_progress.ts";
import { diskRequestsQueuedMax, peerRequestMsMax, retryIntervalMs } from "../../limits/limits.ts";
import { isReplicaAt } from "../../contracts/log/copyset.ts";
import { epochContaining, type PartitionEpochs } from "../../contracts/log/epochs.ts";
import type { BatchOutcome } from "../../contracts/log/replica_batch.ts";
import type { ReplicationEffects } from "./effects.ts";
import type { Member } from "./member.ts";
import { anyEpoch, type MessageOf, oneBlockShift, type ReadResult } from "./messages.ts";
import { placementHashOf } from "./repair_window.ts";

/** A read from disk returns at most about this much, unless its first batch is larger. */
const expectedBytesMax = 1024 * 1024;
/** No further waiting read starts while those on the disk expect this much for the same node. */
const reservedBytesMax = 8 * expectedBytesMax;

interface Proofs {
  isProven(slot: Slot): boolean;
}

interface Read {
  readonly from: NodeId;
  readonly message: MessageOf<"read">;
  /** When the reader stops waiting. */
  readonly deadline: number;
}

interface WaitingRead {
  readonly read: Read;
  /** It stays among the member's pending reads, so that no other partition gets its slot. */
  readonly request: number;
  readonly bytes: number;
}

/** The reads that wait for room in the send buffer to one node. */
interface Backlog {
  readonly queue: FairQueue<Slot, WaitingRead>;
  reservedBytes: number;
}

export class MemberReads {
  private readonly node: NodeId;
  private readonly member: Member;
  private readonly proofs: Proofs;
  /**
   * The batches that are being read or sent, by `transferKey`. A retry can cross the response, so it
   * is ignored until the response has arrived, and everything that the requester had sent by then.
   */
  private readonly transfers = new Map<string, PeerWait | "reading">();
  private readonly backlogs = new Map<NodeId, Backlog>();
  private now = 0;

  constructor(node: NodeId, member: Member, proofs: Proofs) {
    this.proofs = proofs;
    this.node = node;
    this.member = member;
  }

  tick(elapsedMs: number, effects: ReplicationEffects): void {
    this.now += elapsedMs;
    for (const [key, wait] of this.transfers)
      if (wait !== "reading" && isIdleFor(wait, retryIntervalMs)) this.transfers.delete(key);
    for (const to of this.backlogs.keys()) this.startWaiting(to, effects);
  }

  isServing(from: NodeId, message: MessageOf<"batch-request">): boolean {
    return this.transfers.has(transferKey(from, message));
  }

  /** Serves one batch to an epoch recovery. */
  serveBatch(from: NodeId, message: MessageOf<"batch-request">, effects: ReplicationEffects): void {
    const { slot, epoch, base, by } = message;
    if (this.member.rejectIfFenced(from, slot, by, effects)) return;
    if (this.isServing(from, message)) return;
    this.transfers.set(transferKey(from, message), "reading");
    const request = this.member.startRead({ kind: "batch-request", from, message });
    effects.readBatch(request, slot, epoch, base);
  }

  /** Serves consecutive batches to repair. Returns the id of the disk read. */
  serveRun(
    from: NodeId,
    message: MessageOf<"batch-request">,
    bytesMax: number,
    effects: ReplicationEffects,
  ): number | null {
    const { slot, epoch, base, end, by } = message;
    if (end <= base || !this.hasSameLog(slot, epoch, end)) {
      effects.send(from, { kind: "batch-response", slot, epoch, base, by, replica: null });
      return null;
    }
    const request = this.member.startRead({ kind: "batch-request", from, message });
    effects.readBatches(request, slot, base, end, bytesMax, "repair");
    return request;
  }

  /**
   * Whether this node's metadata also has the offset before `end` in `epoch`. Its store then has no orphan
   * below `end`: those of earlier epochs are truncated, and the requester knows the rest to be committed.
   */
  private hasSameLog(slot: Slot, epoch: number, end: number): boolean {
    const epochs = this.member.epochsOf(slot);
    return epochs !== undefined && epochContaining(epochs, end - 1)?.epoch === epoch;
  }

  /** Under another placement, this node may lack batches that the requester expects it to have. */
  private hasSamePlacement({ slot, to, placementHash }: MessageOf<"digest-request">): boolean {
    const epochs = this.member.epochsOf(slot);
    const placement = epochs && epochContaining(epochs, to - 1)?.placement;
    return placementHash === (placement && placementHashOf(placement));
  }

  /** Serves repair. Returns the id of the disk read. */
  serveDigest(
    from: NodeId,
    message: MessageOf<"digest-request">,
    effects: ReplicationEffects,
  ): number | null {
    const { slot, epoch, to } = message;
    const epochs = this.member.epochsOf(slot);
    const isCurrent = this.hasSameLog(slot, epoch, to) && this.hasSamePlacement(message);
    if (epochs === undefined || !isCurrent) {
      effects.pullMetadata();
      return null;
    }
    const start = offset(Math.min(Math.max(epochs.logStart, message.from), to));
    const firstEpoch = epochContaining(epochs, start)?.epoch ?? epoch;
    // Repair may finish during the read, with batches that the digest has passed.
    const isInLimbo = this.member.limboEpochOf(slot) >= firstEpoch;
    const isProven = this.proofs.isProven(slot);
    const request = this.member.startRead({
      kind: "digest-request",
      from,
      message,
      isInLimbo,
      isProven,
    });
    const shift = Math.min(message.shift, oneBlockShift);
    effects.readDigest(request, slot, firstEpoch === epoch ? epoch : anyEpoch, start, to, shift);
    return request;
  }

  /**
   * `isConclusive` is false if any batch in the range is corrupt. `digest` is null if the read
   * failed. The requester then gets no response and retries: it would take even an inconclusive
   * digest for everything that this member still has.
   */
  onDigest(
    request: number,
    digest: Float64Array | null,
    isConclusive: boolean,
    effects: ReplicationEffects,
    hasReadError: boolean,
  ): void {
    const pending = this.member.finishRead(request);
    if (pending.kind === "digest-request") {
      const { slot, epoch, from, to, placementHash } = pending.message;
      if (this.member.epochsOf(slot) === undefined) return; // The replica was removed during the read.
      if (digest === null) return;
      const result = {
        placementHash,
        limbo: !isConclusive || pending.isInLimbo,
        isProven: pending.isProven,
        hasReadError,
        digest,
      };
      effects.send(pending.from, { kind: "digest-response", slot, epoch, from, to, ...result });
      return;
    }
    assert(pending.kind === "seal", "only seals and repairs read digests");
    this.member.onTailDigest(pending, hasReadError ? null : digest, isConclusive, effects);
  }

  /** `isTrusted` is true for a peer. A client's high watermark is never adopted. */
  read(
    from: NodeId,
    message: MessageOf<"read">,
    isTrusted: boolean,
    effects: ReplicationEffects,
  ): void {
    const { slot, highWatermark, highWatermarkEpoch, bytesMax } = message;
    this.member.adoptHighWatermark(slot, highWatermarkEpoch, isTrusted ? highWatermark : 0);
    const read = { from, message, deadline: this.now + peerRequestMsMax };
    if ((this.backlogs.get(from)?.queue.size ?? 0) === 0) return this.startRead(read, 0, effects);
    this.wait(read, Math.min(bytesMax, expectedBytesMax));
    this.startWaiting(from, effects);
  }

  private wait(read: Read, bytes: number): void {
    const backlog = this.backlogs.get(read.from) ?? { queue: new FairQueue(), reservedBytes: 0 };
    this.backlogs.set(read.from, backlog);
    if (backlog.queue.size >= diskRequestsQueuedMax) return;
    const request = this.member.startRead({ ...read, kind: "read", epoch: 0, reservedBytes: 0 });
    backlog.queue.add(read.message.slot, { request, read, bytes });
  }

  private startWaiting(to: NodeId, effects: ReplicationEffects): void {
    const backlog = this.backlogs.get(to);
    if (backlog === undefined) return;
    const { queue } = backlog;
    for (let next = queue.first; next !== undefined; next = queue.first) {
      const { request, read, bytes } = next;
      const isExpired = this.now >= read.deadline;
      const { reservedBytes } = backlog;
      const hasRoom =
        reservedBytes < reservedBytesMax && effects.canSend(to, reservedBytes + bytes);
      if (!isExpired && !hasRoom) return;
      this.member.finishRead(request);
      if (isExpired) queue.cancel(next);
      else {
        queue.take(next);
        this.startRead(read, bytes, effects);
      }
    }
    if (backlog.reservedBytes === 0) this.backlogs.delete(to);
  }

  private reserve(to: NodeId, bytes: number): void {
    if (bytes === 0) return;
    const backlog = this.backlogs.get(to);
    assert(backlog !== undefined, "a backlog outlives its reservations");
    backlog.reservedBytes += bytes;
  }

  private startRead(read: Read, reservedBytes: number, effects: ReplicationEffects): void {
    const { from, message } = read;
    const { slot, offset: at, request, highWatermark } = message;
    const known = this.member.highWatermarkOf(slot);
    const epochs = this.member.epochsOf(slot);
    // The requester returns these records with its own high watermark, so they must not exceed it.
    const committed = Math.min(known, highWatermark);
    const result = this.resultFromMetadata(at, committed, epochs);
    if (result !== null) {
      effects.send(from, { kind: "read-response", request, slot, result });
      return;
    }
    const containing = epochs === undefined ? undefined : epochContaining(epochs, at);
    assert(containing !== undefined, "an offset below the high watermark has an epoch");
    const id = this.member.startRead({
      ...read,
      kind: "read",
      epoch: containing.epoch,
      reservedBytes,
    });
    this.reserve(from, reservedBytes);
    const end = containing.end < 0 ? Number.MAX_SAFE_INTEGER : containing.end;
    effects.readBatches(id, slot, at, offset(Math.min(end, committed)), message.bytesMax, "fetch");
  }

  /** Returns null if the response needs a disk read. */
  private resultFromMetadata(
    at: Offset,
    committed: number,
    epochs: PartitionEpochs | undefined,
  ): ReadResult | null {
    if (epochs === undefined) return { kind: "behind" };
    if (at < epochs.logStart) return { kind: "trimmed", logStart: epochs.logStart };
    if (at >= committed) return { kind: "behind" };
    return epochContaining(epochs, at) === undefined ? { kind: "unknown" } : null;
  }

  onBatchRead(request: number, outcome: BatchOutcome, effects: ReplicationEffects): void {
    const pending = this.member.finishRead(request);
    const replica = outcome.kind === "ok" ? outcome.replica : null;
    if (pending.kind === "batch-request") {
      const { slot, epoch, base, by } = pending.message;
      effects.send(pending.from, { kind: "batch-response", slot, epoch, base, by, replica });
      const key = transferKey(pending.from, pending.message);
      const wait = replica === null ? null : effects.watch(pending.from);
      if (wait === null) this.transfers.delete(key);
      else this.transfers.set(key, wait);
      return;
    }
    assert(pending.kind === "read", "only batch requests and reads read batches");
    const { from, message } = pending;
    const { slot } = message;
    const result = this.resultFromDisk(slot, pending.epoch, message.offset, outcome);
    const bytes = result.kind === "present" ? result.replica.batch.byteLength : 0;
    this.reserve(from, -pending.reservedBytes);
    if (bytes > 0 && !effects.canSend(from, bytes)) return this.wait(pending, bytes);
    effects.send(from, { kind: "read-response", request: message.request, slot, result });
    this.startWaiting(from, effects);
  }

  private resultFromDisk(slot: Slot, epoch: number, at: Offset, outcome: BatchOutcome): ReadResult {
    const epochs = this.member.epochsOf(slot);
    // The replica was removed during the read.
    if (epochs === undefined) return { kind: "unknown" };
    // The offset may have been trimmed during the read.
    if (at < epochs.logStart) return { kind: "trimmed", logStart: epochs.logStart };
    if (outcome.kind === "ok")
      return { kind: "present", epoch: leaderEpoch(epoch), replica: outcome.replica };
    if (outcome.kind === "absent" && !this.isInCopyset(epochs, at)) return { kind: "elsewhere" };
    const mayBeLost = this.member.limboEpochOf(slot) >= epoch;
    return { kind: outcome.kind === "absent" && !mayBeLost ? "absent" : "unknown" };
  }

  /** A non-member may still have the offset, if its batch starts in the previous block. */
  private isInCopyset(epochs: PartitionEpochs, at: Offset): boolean {
    const placement = epochContaining(epochs, at)?.placement;
    assert(placement !== undefined, "an offset keeps an epoch until it is trimmed");
    return isReplicaAt(placement, at, this.node);
  }
}

function transferKey(to: NodeId, { slot, epoch, base, by }: MessageOf<"batch-request">): string {
  return `${to}/${slot}/${epoch}/${base}/${by}`;
}
