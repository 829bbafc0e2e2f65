// The replication state of one node: its member, its repair, and a leader or recovery for each
// partition that it leads. Dispatches messages, and starts and ends roles as the metadata changes.
//
// Invariants: a process leads only epochs assigned to its own incarnation and never assigns an
// offset twice in one epoch; every produced batch commits or fails exactly once; responses from a
// node's earlier incarnation are ignored.

import type { BatchOutcome } from "../../contracts/log/replica_batch.ts";
import { assert } from "../../base/assert.ts";
import { isOffline, type NodeState } from "../../contracts/host/commands.ts";
import {
  hasReplica,
  minCopysetOverlap,
  nodesetOf,
  samePlacement,
} from "../../contracts/log/copyset.ts";
import {
  epochRecord,
  type Gap,
  type PartitionEpochs,
  reassignmentNodes,
  unsealedEpoch,
} from "../../contracts/log/epochs.ts";
import { leaderEpoch, type NodeId, type Slot, type LogPosition } from "../../base/ids.ts";
import { tickLateMsMax } from "../../limits/limits.ts";
import type { AppendWaiter, ReplicationEffects } from "./effects.ts";
import { Leader } from "./leader.ts";
import { Member, type StoredStream } from "./member.ts";
import { MemberReads } from "./member_reads.ts";
import type { PeerMessage } from "./messages.ts";
import { EpochRecovery, type RecoveryMemory } from "./epoch_recovery.ts";
import { Repair } from "./repair.ts";
import { RepairSource } from "./repair_source.ts";
import { SendWindows } from "./send_windows.ts";
import type { ReplicationLimits } from "./settings.ts";

/** A node's registration in the metadata. */
export interface NodeRecord {
  readonly node: NodeId;
  /** Metadata index of its last registration. */
  readonly incarnation: number;
  readonly state: NodeState;
  /** The node may have lost batches and has not repaired them yet. */
  readonly isLimbo: boolean;
  /** In limbo, only topics with durability "os" are affected. Defaults to false. */
  readonly isSyncedDataIntact?: boolean;
}

interface ParkedBatch {
  readonly count: number;
  readonly checksum: number;
  readonly batch: Uint8Array;
  readonly waiter: AppendWaiter | null;
}

/** Batches of one partition that wait for an open epoch or for space in the leader's window. */
interface Parked {
  readonly batches: ParkedBatch[];
  bytes: number;
}

export type ProduceResult = "accepted" | "full" | "not-leader";

/** Limits epoch bumps per tick: a returning node has a gap in most of its partitions. */
const gapsPerTick = 16;
/**
 * Limits recovery retries per tick. When a node with thousands of partitions fails, unlimited
 * retries would keep the members from responding to the first requests.
 */
const recoveriesPerTick = 256;
/** Limits the partitions whose high watermark is sent in one tick of a round. */
const releasesPerTick = 1024;

export class Replicator {
  readonly member: Member;
  readonly reads: MemberReads;
  readonly repair: Repair;
  readonly repairSource: RepairSource;
  readonly windows: SendWindows;
  private readonly node: NodeId;
  private readonly incarnation: number;
  private readonly limits: ReplicationLimits;
  private readonly incarnations = new Map<NodeId, number>();
  private readonly offline = new Set<NodeId>();
  private readonly leaders = new Map<Slot, Leader>();
  /** Leaders that may have work in the next tick. */
  private readonly busy = new Set<Slot>();
  /** Leaders whose high watermark waits for the round at `releaseAt`. */
  private readonly unreleased = new Set<Slot>();
  private releaseAt = 0;
  private readonly recoveries = new Map<Slot, EpochRecovery>();
  private readonly recoveryMemory: RecoveryMemory = {
    bytes: 0,
    offsetBytes: 0,
    holders: new Set(),
  };
  private readonly parked = new Map<Slot, Parked>();
  /** The highest epoch that this process has led, and recovered. Neither is repeated. */
  private readonly leaderEpochs = new Map<Slot, number>();
  private readonly recoveryEpochs = new Map<Slot, number>();
  private isLimbo = false;
  private readonly isSyncedDataIntact: boolean;
  /**
   * The clock for all timeouts, in milliseconds. It excludes time in which this process was paused,
   * so that a local pause does not make peers look unresponsive.
   */
  private now = 0;
  private tickedAt = 0;
  private limboCheckedAt = -Infinity;
  /** The last value of `Repair.limboProgress`, and when it changed. */
  private limboProgress = { count: -1, at: 0 };
  /** The `limboEpoch` of this node's gaps in the metadata, until those epochs are repaired. */
  private readonly limboGaps = new Map<Slot, number>();
  /** Partitions being reassigned to this node for which it has not reported completion. */
  private readonly reassigning = new Set<Slot>();
  private caughtUpAt = -Infinity;

  /** Create it only once this boot's registration is applied. `streams` is what the store holds. */
  constructor(self: NodeRecord, limits: ReplicationLimits, streams: readonly StoredStream[]) {
    this.node = self.node;
    this.incarnation = self.incarnation;
    this.limits = limits;
    this.isLimbo = self.isLimbo;
    this.isSyncedDataIntact = self.isSyncedDataIntact ?? false;
    this.member = new Member(self.node, self.incarnation, limits);
    this.reads = new MemberReads(self.node, this.member);
    this.repair = new Repair(self.node, limits, this.member, this.offline);
    this.repairSource = new RepairSource(this.reads, limits.repairBytesPerMs);
    this.windows = new SendWindows(self.node, self.incarnation, limits);
    for (const stream of streams) this.member.restore(stream);
  }

  leaderOf(slot: Slot): Leader | undefined {
    return this.leaders.get(slot);
  }
  recoveryOf(slot: Slot): EpochRecovery | undefined {
    return this.recoveries.get(slot);
  }

  /**
   * Whether a new durability or desired placement can wait for the partition's next batch or message:
   * this node has no work in progress for it, and keeps its replica under any desired placement.
   */
  isIdle(slot: Slot): boolean {
    if (this.recoveries.has(slot) || this.leaders.get(slot)?.isIdle === false) return false;
    const known = this.member.epochsOf(slot);
    if (known === undefined) return true;
    if (known.reassignment !== null) return false;
    if (this.leaders.has(slot)) return true;
    return known.epochs.some(({ placement }) => hasReplica(placement, this.node));
  }

  recoveringSlots(): Iterable<Slot> {
    return this.recoveries.keys();
  }

  /** The partitions whose epoch this node has opened, and that cannot commit at the moment. */
  *blockedSlots(): Iterable<Slot> {
    for (const slot of this.busy) {
      const leader = this.leaders.get(slot);
      if (leader !== undefined && (!leader.isOpen || leader.isBelowQuorum(this.now))) yield slot;
    }
  }

  /**
   * Applies a partition's metadata as of this node's registration; must precede any later change. A
   * node in limbo may have lost batches of every epoch up to that point.
   */
  applyRegistration(slot: Slot, epochs: PartitionEpochs, effects: ReplicationEffects): void {
    const isIntact = this.isSyncedDataIntact && epochs.durability === "fsync";
    if (this.isLimbo && !isIntact) {
      this.member.enterLimbo(slot, epochs.current);
      this.repair.markSuspect(slot, epochs.current);
    }
    this.applyEpochs(slot, epochs, effects);
  }

  /** Call when the metadata records a gap of this node, and before `applyEpochs` for a new stream. */
  applyGap(slot: Slot, { limboEpoch = 0 }: Gap): void {
    if (limboEpoch === 0) return;
    this.limboGaps.set(slot, limboEpoch);
    if (this.member.epochsOf(slot) !== undefined) return;
    this.member.enterLimbo(slot, limboEpoch);
    this.repair.markSuspect(slot, leaderEpoch(limboEpoch));
  }

  /** Has the partition's leader continue in a new epoch. */
  bump(slot: Slot, effects: ReplicationEffects): void {
    this.busy.add(slot);
    this.leaders.get(slot)?.freeze(this.now, effects);
  }

  /** The store has found corruption, so the partition is compared with other replicas again. */
  onCorruption(slot: Slot): void {
    const epochs = this.member.epochsOf(slot);
    if (epochs === undefined) return;
    this.repair.markSuspect(slot, epochs.current);
    this.repair.applyEpochs(slot, epochs);
  }

  /** Call when any node registers or changes state. */
  applyNode(record: NodeRecord, effects: ReplicationEffects): void {
    const { node, incarnation, isLimbo, state } = record;
    const before = this.incarnations.get(node);
    this.incarnations.set(node, incarnation);
    if (isOffline(state)) this.offline.add(node);
    else this.offline.delete(node);
    this.repair.setRegistered(node, true);
    if (node === this.node) {
      if (incarnation !== this.incarnation || isLimbo || !this.isLimbo) return;
      this.isLimbo = false;
      this.member.leaveLimbo((slot) => this.limboGaps.has(slot));
      return;
    }
    if (before === undefined || before === incarnation) return;
    for (const leader of this.leaders.values()) leader.discardAcks(node);
    for (const recovery of this.recoveries.values()) recovery.discardResponses(node, effects);
  }

  removeNode(node: NodeId): void {
    this.repair.setRegistered(node, false);
  }

  applyEpochs(slot: Slot, epochs: PartitionEpochs, effects: ReplicationEffects): void {
    this.member.applyEpochs(slot, epochs, effects);
    this.repair.applyEpochs(slot, epochs);
    const { reassignment, placement } = epochs;
    const isTarget = reassignmentNodes(reassignment, placement).includes(this.node);
    if (isTarget && reassignment?.caughtUp.includes(this.node) === false)
      this.reassigning.add(slot);
    else this.reassigning.delete(slot);
    this.busy.add(slot);
    const leader = this.leaders.get(slot);
    if (leader !== undefined && !leader.applyEpochs(epochs, this.now, effects)) {
      leader.close();
      this.leaders.delete(slot);
      this.dropParked(slot);
    }
    const recovery = this.recoveries.get(slot);
    const current = epochRecord(epochs, epochs.current);
    assert(current !== undefined, "the newest epoch is in the chain");
    if (
      recovery !== undefined &&
      (recovery.epoch !== current.epoch || current.state !== "recovering")
    )
      this.dropRecovery(slot);
    else recovery?.applyEpochs(epochs, effects);
    if (recovery?.epoch === current.epoch && current.state === "open")
      this.reportOfflineMembers(slot, epochs, recovery.targetEpoch, effects);
    const isLocalLeader =
      current.leader === this.node && current.leaderIncarnation === this.incarnation;
    if (!isLocalLeader) this.dropParked(slot);
    else this.takeRole(slot, epochs, effects);
    this.appendParked(slot, effects);
    this.assertInvariants(slot);
  }

  /** The previous leader may have failed before it could report what these members missed. */
  private reportOfflineMembers(
    slot: Slot,
    epochs: PartitionEpochs,
    epoch: number,
    effects: ReplicationEffects,
  ): void {
    const sealed = epochRecord(epochs, epoch);
    if (sealed === undefined) return;
    const from = Math.max(sealed.start, sealed.end - this.limits.repairTailOffsets);
    for (const node of nodesetOf(sealed.placement.table))
      if (this.offline.has(node)) effects.reportGap(slot, { node, from, epoch });
  }

  /** Checks each role of the partition, and that the roles agree with each other. */
  private assertInvariants(slot: Slot): void {
    const leader = this.leaders.get(slot);
    const recovery = this.recoveries.get(slot);
    this.member.assertInvariants(slot);
    leader?.assertInvariants();
    recovery?.assertInvariants();
    assert(
      leader === undefined || recovery === undefined,
      "recovery ends before leadership starts",
    );
    const epoch = leader?.currentEpoch ?? recovery?.epoch;
    if (epoch === undefined) assert(!this.parked.has(slot), "batches wait only on a leader");
    else assert(epoch === this.member.epochsOf(slot)?.current, "a role is in the current epoch");
  }

  private takeRole(slot: Slot, epochs: PartitionEpochs, effects: ReplicationEffects): void {
    const current = epochRecord(epochs, epochs.current);
    assert(current !== undefined, "the newest epoch is in the chain");
    const leader = this.leaders.get(slot);
    if (leader !== undefined) {
      this.leaderEpochs.set(slot, leader.currentEpoch);
      return;
    }
    if (current.state === "open" && current.epoch > (this.leaderEpochs.get(slot) ?? 0)) {
      this.leaderEpochs.set(slot, current.epoch);
      const fresh = new Leader(this.node, slot, current, this.limits, this.windows, this.now);
      this.leaders.set(slot, fresh);
      fresh.applyEpochs(epochs, this.now, effects);
    }
    if (current.state === "recovering" && current.epoch > (this.recoveryEpochs.get(slot) ?? 0)) {
      const target = unsealedEpoch(epochs);
      assert(target !== undefined, "a recovering epoch has an unsealed predecessor");
      this.recoveryEpochs.set(slot, current.epoch);
      const recovery = new EpochRecovery(
        slot,
        current.epoch,
        target,
        epochs,
        this.limits,
        this.offline,
        this.recoveryMemory,
      );
      this.recoveries.set(slot, recovery);
      recovery.tick(this.now, effects);
    }
  }

  /**
   * Drops every role and fails pending batches. The caller may apply the same epoch again later
   * only if nothing was appended in it.
   */
  remove(slot: Slot): void {
    this.leaders.get(slot)?.close();
    this.leaders.delete(slot);
    this.dropRecovery(slot);
    this.dropParked(slot);
    this.busy.delete(slot);
    this.leaderEpochs.delete(slot);
    this.recoveryEpochs.delete(slot);
    this.reassigning.delete(slot);
    this.repair.remove(slot);
    this.member.remove(slot);
  }

  /** Prepares the slot of a removed partition for another one. */
  reset(slot: Slot): void {
    this.limboGaps.delete(slot);
    this.member.reset(slot);
  }

  receive(from: NodeId, message: PeerMessage, effects: ReplicationEffects): void {
    this.dispatch(from, message, effects);
    // These two arrive for every batch, and each changes only one role.
    if (message.kind === "store") this.member.assertInvariants(message.slot);
    else if (message.kind === "stored") this.leaders.get(message.slot)?.assertInvariants();
    else this.assertInvariants(message.slot);
  }

  private dispatch(from: NodeId, message: PeerMessage, effects: ReplicationEffects): void {
    switch (message.kind) {
      case "stored":
      case "backfilled":
        if (this.incarnations.get(from) !== message.incarnation) return;
        this.leaders.get(message.slot)?.receive(from, message, this.now, effects);
        return this.appendParked(message.slot, effects);
      case "window-update":
        return this.windows.onUpdate(from, message, this.now, (slot) =>
          this.leaders.get(slot)?.sendWaiting(from, this.now, effects),
        );
      case "fenced-off":
      case "in-limbo":
        this.busy.add(message.slot);
        return this.leaders.get(message.slot)?.receive(from, message, this.now, effects);
      case "sealed":
      case "recovery-stored":
        if (this.incarnations.get(from) !== message.incarnation) return;
        return this.recoveries.get(message.slot)?.receive(from, message, effects);
      case "preempted":
        return this.recoveries.get(message.slot)?.receive(from, message, effects);
      case "batch-request":
        if (message.by > 0) return this.reads.serveBatch(from, message, effects);
        return this.repairSource.receive(from, message, effects);
      case "digest-request":
        return this.repairSource.receive(from, message, effects);
      case "batch-response":
        if (message.by === 0) this.repair.onBatchResponse(from, message, effects);
        else this.recoveries.get(message.slot)?.receive(from, message, effects);
        return;
      case "digest-response":
        return this.repair.onDigestResponse(from, message, effects);
      case "read":
        return this.reads.read(from, message, true, effects);
      case "read-response":
        return assert(false, "read responses are handled outside the replicator");
      default:
        return this.member.receive(from, message, effects);
    }
  }

  /**
   * `intervalMs` is the scheduled time since the last tick. Anything beyond it counts as a pause.
   * `heldBytesMax` limits the committed batches that all leaders retain for slower members.
   */
  tick(
    time: number,
    effects: ReplicationEffects,
    intervalMs = Infinity,
    heldBytesMax = Infinity,
  ): void {
    const elapsedMs = Math.min(time - this.tickedAt, intervalMs + tickLateMsMax);
    const lastTick = this.now;
    this.now += elapsedMs;
    this.reads.tick(elapsedMs, effects);
    this.tickedAt = time;
    const { now } = this;
    const heldFraction = this.heldFraction(heldBytesMax);
    let gaps = 0;
    for (const slot of this.busy) {
      const leader = this.leaders.get(slot);
      if (leader?.isReleased === false) this.unreleased.add(slot);
      if (leader === undefined || leader.isIdle) {
        this.busy.delete(slot);
        continue;
      }
      leader.tick(now, effects, heldFraction);
      if (gaps < gapsPerTick && leader.hasGap(now, this.offline, effects)) {
        gaps += 1;
        leader.closeGap(now, effects);
      }
      this.appendParked(slot, effects);
      this.assertInvariants(slot);
      const wasOffline = leader.isQuorumOffline(lastTick);
      if (leader.isBelowQuorum(now)) leader.onStall(now, this.onlineSurplus(slot), effects);
      if (!wasOffline && leader.isQuorumOffline(now)) this.reportStall(slot, leader);
    }
    for (const node of this.offline) this.windows.clearWaiting(node);
    this.releaseRound(effects);
    this.recover(now, effects);
    this.repair.tick(now, effects);
    this.repairSource.tick(elapsedMs, effects);
    if (this.isLimbo) this.proposeRepaired(effects);
    else this.closeLimboGaps();
    this.proposeCaughtUp(effects);
  }

  /** Once per outage is enough, because `isFull` keeps new batches out while it lasts. */
  private reportStall(slot: Slot, leader: Leader): void {
    for (const waiter of leader.waiters()) waiter?.stalled?.();
    for (const { waiter } of this.parked.get(slot)?.batches ?? []) waiter?.stalled?.();
  }

  /** The online replicas of the weakest copyset, less the write quorum. */
  private onlineSurplus(slot: Slot): number {
    const placement = this.member.epochsOf(slot)?.placement;
    assert(placement !== undefined, "a leader has metadata");
    const online = nodesetOf(placement.table).filter((node) => !this.offline.has(node));
    return minCopysetOverlap(placement.table, online) - placement.writeQuorum;
  }

  /** All partitions at once, so that each follower is woken only once. */
  private releaseRound(effects: ReplicationEffects): void {
    if (this.now < this.releaseAt) return;
    for (const slot of this.unreleased.values().take(releasesPerTick)) {
      this.unreleased.delete(slot);
      this.leaders.get(slot)?.release(this.now, effects);
    }
    if (this.unreleased.size === 0) this.releaseAt = this.now + this.limits.highWatermarkRoundMs;
  }

  /** The committed bytes that each leader may retain. Unlimited while their sum is within `bytesMax`. */
  private heldFraction(bytesMax: number): number {
    let total = 0;
    let holders = 0;
    for (const slot of this.busy) {
      const bytes = this.leaders.get(slot)?.heldSize ?? 0;
      total += bytes;
      holders += Math.sign(bytes);
    }
    return total > bytesMax ? bytesMax / holders : Infinity;
  }

  /** Round robin: a recovery that has sent its requests moves to the back. */
  private recover(now: number, effects: ReplicationEffects): void {
    let sent = 0;
    for (const [slot, recovery] of this.recoveries) {
      if (sent === recoveriesPerTick) return;
      if (!recovery.tick(now, effects)) continue;
      sent += 1;
      this.recoveries.delete(slot);
      this.recoveries.set(slot, recovery);
    }
  }

  /**
   * A partition whose seal or repair is stuck must not keep the whole node in limbo. Its limbo moves
   * into a gap, which has to be in the metadata first, because it must survive a restart.
   */
  private proposeRepaired(effects: ReplicationEffects): void {
    const { now, node, limits } = this;
    const count = this.repair.limboProgress;
    if (count !== this.limboProgress.count) this.limboProgress = { count, at: now };
    if (now - this.limboCheckedAt < limits.retryIntervalMs) return;
    const isStalled = now - this.limboProgress.at >= limits.limboStallMs;
    let isRecorded = true;
    for (const [slot, epochs] of this.member.partitions) {
      const limboEpoch = this.member.limboEpochOf(slot);
      if (this.repair.isComplete(slot, limboEpoch, epochs)) continue;
      if ((this.limboGaps.get(slot) ?? 0) >= limboEpoch) continue;
      if (!isStalled || !effects.hasSparesAndLimboGaps) return;
      effects.reportGap(slot, { node, from: 0, epoch: limboEpoch, limboEpoch });
      isRecorded = false;
    }
    this.limboCheckedAt = now;
    if (isRecorded) effects.propose({ kind: "repaired", node, incarnation: this.incarnation });
  }

  private closeLimboGaps(): void {
    const { size } = this.limboGaps;
    if (size === 0 || this.now - this.limboCheckedAt < this.limits.retryIntervalMs) return;
    this.limboCheckedAt = this.now;
    for (const [slot, limboEpoch] of this.limboGaps) {
      const epochs = this.member.epochsOf(slot);
      if (epochs === undefined || this.repair.isComplete(slot, limboEpoch, epochs))
        this.limboGaps.delete(slot);
    }
    if (this.limboGaps.size < size) this.member.leaveLimbo((slot) => this.limboGaps.has(slot));
  }

  /** Waits until the open epoch uses the target placement, so that no later epoch needs to move. */
  private proposeCaughtUp(effects: ReplicationEffects): void {
    if (this.reassigning.size === 0 || this.isLimbo) return;
    if (this.now - this.caughtUpAt < this.limits.retryIntervalMs) return;
    this.caughtUpAt = this.now;
    const { node, incarnation } = this;
    for (const slot of this.reassigning) {
      const epochs = this.member.epochsOf(slot);
      const current = epochs === undefined ? undefined : epochRecord(epochs, epochs.current);
      if (epochs === undefined || current?.state !== "open" || this.repair.isPending(slot))
        continue;
      const { reassignment, placement } = epochs;
      if (this.limboGaps.has(slot)) continue;
      if (reassignment === null || !samePlacement(current.placement, placement)) continue;
      const { since } = reassignment;
      effects.propose({ kind: "caught-up", node, incarnation, slot, since });
    }
  }

  onDiskProgress(written: LogPosition, durable: LogPosition, effects: ReplicationEffects): void {
    this.repair.onDiskProgress(durable);
    this.member.onDiskProgress(written, durable, effects);
  }

  onDigest(
    request: number,
    digest: Float64Array | null,
    isConclusive: boolean,
    effects: ReplicationEffects,
  ): void {
    if (this.repair.onDigest(request, digest, isConclusive, effects)) return;
    this.reads.onDigest(request, digest, isConclusive, effects);
    this.repairSource.onRead(request, 0, effects);
  }

  onBatchRead(request: number, outcome: BatchOutcome, effects: ReplicationEffects): void {
    this.reads.onBatchRead(request, outcome, effects);
    const bytes = outcome.kind === "ok" ? outcome.replica.batch.byteLength : 0;
    this.repairSource.onRead(request, bytes, effects);
  }

  /** Whether the partition's uncommitted batches can only wait for an offline replica. */
  isQuorumOffline(slot: Slot): boolean {
    return this.offline.size > 0 && this.leaders.get(slot)?.isQuorumOffline(this.now) === true;
  }

  /**
   * Whether the partition's queue of waiting batches has no capacity for one of this size. It has
   * none while it waits for an offline replica, so that other partitions keep their memory.
   */
  isFull(slot: Slot, bytes: number): boolean {
    if (this.isQuorumOffline(slot)) return true;
    const queue = this.parked.get(slot);
    if (queue === undefined) return false;
    const { parkedBatchesMax, parkedBytesMax } = this.limits;
    return queue.batches.length >= parkedBatchesMax || queue.bytes + bytes > parkedBytesMax;
  }

  /**
   * Like `produce`, but does not retain `batch`. That is possible if this node is the sole replica and
   * stages the batch now, so that it never has to be resent. Otherwise returns false and does nothing.
   */
  produceInPlace(
    slot: Slot,
    count: number,
    batch: Uint8Array,
    waiter: AppendWaiter,
    effects: ReplicationEffects,
  ): boolean {
    const leader = this.leaders.get(slot);
    if (leader?.isOpen !== true || !leader.isSoleReplica || this.parked.has(slot)) return false;
    const { currentEpoch: epoch, committedTo: highWatermark, end: base } = leader;
    const checksum = 0; // Needed only on the wire.
    const store = {
      kind: "store",
      slot,
      epoch,
      highWatermark,
      base,
      count,
      checksum,
      batch,
    } as const;
    if (!this.member.store(this.node, store, effects)) return false;
    leader.append(count, checksum, null, waiter, this.now, effects);
    return true;
  }

  /**
   * Replicates a batch, retaining its bytes. If it is accepted, it gets the next offsets in call
   * order and `waiter` receives its outcome exactly once.
   */
  produce(
    slot: Slot,
    count: number,
    checksum: number,
    batch: Uint8Array,
    waiter: AppendWaiter | null,
    effects: ReplicationEffects,
  ): ProduceResult {
    if (!this.leaders.has(slot) && !this.recoveries.has(slot)) return "not-leader";
    if (this.isFull(slot, batch.byteLength)) return "full";
    const leader = this.leaders.get(slot);
    const parked = this.parked.get(slot);
    if (leader !== undefined && parked === undefined && leader.canAppend(batch.byteLength)) {
      this.busy.add(slot);
      leader.append(count, checksum, batch, waiter, this.now, effects);
      return "accepted";
    }
    const queue = parked ?? { batches: [], bytes: 0 };
    this.parked.set(slot, queue);
    queue.batches.push({ count, checksum, batch, waiter });
    queue.bytes += batch.byteLength;
    return "accepted";
  }

  private appendParked(slot: Slot, effects: ReplicationEffects): void {
    const queue = this.parked.get(slot);
    const leader = this.leaders.get(slot);
    if (queue === undefined || leader === undefined) return;
    let sent = 0;
    for (const { count, checksum, batch, waiter } of queue.batches) {
      if (!leader.canAppend(batch.byteLength)) break;
      this.busy.add(slot);
      leader.append(count, checksum, batch, waiter, this.now, effects);
      queue.bytes -= batch.byteLength;
      sent += 1;
    }
    queue.batches.splice(0, sent);
    if (queue.batches.length === 0) this.parked.delete(slot);
  }

  private dropRecovery(slot: Slot): void {
    this.recoveries.get(slot)?.close();
    this.recoveries.delete(slot);
  }

  private dropParked(slot: Slot): void {
    const queue = this.parked.get(slot);
    if (queue === undefined) return;
    this.parked.delete(slot);
    for (const { waiter } of queue.batches) waiter?.failed(slot, null);
  }
}
