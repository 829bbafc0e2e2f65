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
import { type NodeId, type Slot, type LogPosition } from "../../base/ids.ts";
import { diskStallMs, tickLateMsMax } from "../../limits/limits.ts";
import { isPortionFull, portionOf } from "../../limits/portions.ts";
import type { AppendWaiter, ReplicationEffects } from "./effects.ts";
import { CatchUp } from "./catch_up.ts";
import { FailoverPace } from "./failover_pace.ts";
import { type LagObserver, Leader } from "./leader.ts";
import { Member, type StoredStream } from "./member.ts";
import { MemberReads } from "./member_reads.ts";
import type { MessageOf, PeerMessage } from "./messages.ts";
import { EpochRecovery, type RecoveryMemory } from "./epoch_recovery.ts";
import { Repair } from "./repair.ts";
import { RepairSource } from "./repair_source.ts";
import type { Replica } from "./replica.ts";
import { type Delays, SendWindows } from "./send_windows.ts";
import type { ReplicationLimits } from "./settings.ts";
import { Restarts } from "./restarts.ts";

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
  /** The node has restarted, and is outside the ISR until it has proven its replicas. */
  readonly isUnproven?: boolean;
  /** How often its data directory was opened. Defaults to 1. */
  readonly bootCount?: number;
  readonly isDiskImpaired?: boolean;
  readonly isIsolated?: boolean;
}

/** An epoch that this node has sealed, and the metadata in which that committed. */
interface Seal {
  readonly slot: Slot;
  readonly epoch: number;
  readonly epochs: PartitionEpochs;
}

export type ProduceResult = "accepted" | "no-quorum" | "not-leader";

export class Replicator {
  readonly member: Member;
  readonly reads: MemberReads;
  readonly repair: Repair;
  readonly catchUp: CatchUp;
  readonly repairSource: RepairSource;
  readonly windows: SendWindows;
  private readonly node: NodeId;
  private readonly incarnation: number;
  private readonly limits: ReplicationLimits;
  private readonly incarnations = new Map<NodeId, number>();
  private readonly offline = new Set<NodeId>();
  private readonly restarts: Restarts;
  private readonly pace: FailoverPace;
  /** The partitions whose leader may have work in the next tick. */
  private busy: Slot[] = [];
  /** Leaders whose high watermark waits for the round at `releaseAt`. */
  private readonly unreleased = new Set<Slot>();
  private releaseAt = 0;
  /** Seals whose offline members have yet to be reported. No node has changed since. */
  private unreportedSeals: Seal[] = [];
  private readonly recoveries = new Map<Slot, EpochRecovery>();
  private readonly recoveryMemory: RecoveryMemory = {
    bytes: 0,
    offsetBytes: 0,
    holders: new Set(),
  };
  private isLimbo = false;
  private isUnproven: boolean;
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
  /** The number of unproven replicas without a gap, and when it changed. */
  private proofProgress = { count: -1, at: 0 };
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
    this.isUnproven = self.isUnproven ?? false;
    this.isSyncedDataIntact = self.isSyncedDataIntact ?? false;
    this.member = new Member(self.node, self.incarnation, limits);
    this.restarts = new Restarts(limits);
    this.pace = new FailoverPace(limits);
    this.repair = new Repair(self.node, limits, this.member, this.offline, this.restarts);
    this.catchUp = new CatchUp(self.node, self.incarnation, limits, this.member, this.repair);
    this.reads = new MemberReads(self.node, this.member, this.catchUp);
    this.repairSource = new RepairSource(this.reads, this.repair.tasks, limits.repairBytesPerMs);
    this.windows = new SendWindows(self.node, self.incarnation, limits);
    for (const stream of streams) this.member.restore(stream);
  }

  leaderOf(slot: Slot): Leader | undefined {
    return this.member.replicas[slot]?.leader;
  }
  recoveryOf(slot: Slot): EpochRecovery | undefined {
    return this.recoveries.get(slot);
  }

  /**
   * Whether a new durability or desired placement can wait for the partition's next batch or message:
   * this node has no work in progress for it, and keeps its replica under any desired placement.
   */
  isIdle(slot: Slot): boolean {
    if (this.recoveries.has(slot) || this.leaderOf(slot)?.isIdle === false) return false;
    const known = this.member.epochsOf(slot);
    if (known === undefined) return true;
    if (known.reassignment !== null) return false;
    if (this.leaderOf(slot) !== undefined) return true;
    return known.ranges.some(({ placement }) => hasReplica(placement, this.node));
  }

  get isFailingOver(): boolean {
    return !this.pace.canRunBackground(this.now);
  }

  recoveringSlots(): Iterable<Slot> {
    return this.recoveries.keys();
  }

  /** The partitions whose epoch this node has opened, and that cannot commit at the moment. */
  *blockedSlots(): Iterable<Slot> {
    for (const slot of this.busy) {
      const leader = this.leaderOf(slot);
      if (leader !== undefined && (!leader.isAppending || leader.isBelowQuorum(this.now)))
        yield slot;
    }
  }

  reportLags(ageMsMin: number, observer: LagObserver): void {
    for (const slot of this.busy) this.leaderOf(slot)?.reportLags(this.now, ageMsMin, observer);
  }

  /** The longest fixed delays of the healthy nodes that this node sends batches to. */
  longestDelays(): Delays {
    return this.windows.longestDelays((node) => this.restarts.isResponsive(node));
  }

  /** Whether a healthy peer has yet to confirm a probe. */
  isAwaitingPeer(): boolean {
    return this.windows
      .peers()
      .some((node) => this.restarts.isResponsive(node) && this.windows.isAwaited(node, this.now));
  }

  /** Whether the disks of all healthy peers have just stopped together, which soon passes as a rule. */
  areAllPeersStalling(): boolean {
    const peers = this.windows.peers().filter((node) => this.restarts.isResponsive(node));
    const stalledMs = Math.min(...peers.map((node) => this.windows.stalledMs(node, this.now)));
    return stalledMs >= this.limits.laggingMs / 2 && stalledMs < diskStallMs;
  }

  /** Returns a test of whether a partition has a write quorum of healthy nodes. It holds for one step. */
  quorumCheck(): (slot: Slot) => boolean {
    const isHealthy = (node: NodeId): boolean =>
      this.restarts.isResponsive(node) &&
      this.windows.stalledMs(node, this.now) < this.limits.laggingMs;
    if (this.incarnations.keys().every(isHealthy)) return () => true;
    return (slot) => {
      const placement = this.member.epochsOf(slot)?.ranges.at(-1)?.placement;
      if (placement === undefined) return true;
      const { table, writeQuorum } = placement;
      return minCopysetOverlap(table, nodesetOf(table).filter(isHealthy)) >= writeQuorum;
    };
  }

  /**
   * Applies a partition's metadata as of this node's registration; must precede any later change. A
   * node in limbo may have lost batches of every epoch up to that point.
   */
  applyRegistration(slot: Slot, epochs: PartitionEpochs, effects: ReplicationEffects): void {
    const isIntact = this.isSyncedDataIntact && epochs.durability === "fsync";
    if (this.isLimbo && !isIntact) {
      this.member.enterLimbo(slot, epochs.current);
      this.catchUp.markSuspect(slot, epochs.current);
    }
    this.applyEpochs(slot, epochs, effects);
  }

  /** Call when the metadata records a gap of this node, and before `applyEpochs` for a new stream. */
  applyGap(slot: Slot, { limboEpoch = 0 }: Gap): void {
    if (limboEpoch === 0) return;
    this.limboGaps.set(slot, limboEpoch);
    if (this.member.epochsOf(slot) !== undefined) return;
    this.member.enterLimbo(slot, limboEpoch);
    this.catchUp.markSuspect(slot, limboEpoch);
  }

  /** Has the partition's leader continue in a new epoch. */
  bump(slot: Slot, effects: ReplicationEffects): void {
    this.markBusy(this.member.replicaOf(slot));
    this.leaderOf(slot)?.freeze(this.now, effects);
  }

  private markBusy(replica: Replica): void {
    if (!replica.isBusy) this.busy.push(replica.slot);
    replica.isBusy = true;
  }

  /** The store has found corruption, so the partition is compared with other replicas again. */
  onCorruption(slot: Slot): void {
    this.member.replicaOf(slot).raiseStoredEnd(Infinity);
    const epochs = this.member.epochsOf(slot);
    if (epochs === undefined) return;
    this.catchUp.markSuspect(slot, epochs.current);
    this.repair.applyEpochs(slot, epochs);
  }

  /** Call when any node registers or changes state. */
  applyNode(record: NodeRecord, effects: ReplicationEffects): void {
    const { node, incarnation, isLimbo, state } = record;
    const before = this.incarnations.get(node);
    this.incarnations.set(node, incarnation);
    this.reportSeals(effects);
    if (isOffline(state) && this.offline.size === 0 && before === incarnation)
      this.pace.onFirstFence(this.now);
    if (isOffline(state)) this.offline.add(node);
    else this.offline.delete(node);
    this.repair.setNodeState(node, state);
    const isImpaired = record.isDiskImpaired === true || record.isIsolated === true;
    this.restarts.setResponsive(node, !isOffline(state) && !isImpaired);
    // A process that is starting cannot tell how long ago the others did.
    const hasRestarted = before !== incarnation && (record.bootCount ?? 1) > 1;
    if (hasRestarted) this.restarts.add(node);
    if (node === this.node) {
      if (incarnation !== this.incarnation) return;
      this.isUnproven = record.isUnproven ?? false;
      if (isLimbo || !this.isLimbo) return;
      this.isLimbo = false;
      this.member.leaveLimbo((slot) => this.limboGaps.has(slot));
      return;
    }
    if (before === undefined || before === incarnation) return;
    for (const replica of this.member.replicas) {
      replica?.leader?.discardAcks(node);
      if (hasRestarted) replica?.leader?.onRestart(node);
    }
    for (const recovery of this.recoveries.values()) recovery.discardResponses(node, effects);
  }

  removeNode(node: NodeId): void {
    this.repair.setNodeState(node, null);
  }

  applyEpochs(slot: Slot, epochs: PartitionEpochs, effects: ReplicationEffects): void {
    const known = this.member.epochsOf(slot);
    if (known !== undefined && known.unsealed.length !== epochs.unsealed.length)
      this.pace.onProgress(this.now);
    this.member.applyEpochs(slot, epochs, effects);
    this.repair.applyEpochs(slot, epochs);
    const { reassignment, placement } = epochs;
    const isTarget = reassignmentNodes(reassignment, placement).includes(this.node);
    if (isTarget && reassignment?.caughtUp.includes(this.node) === false)
      this.reassigning.add(slot);
    else this.reassigning.delete(slot);
    const replica = this.member.replicaOf(slot);
    const { leader } = replica;
    if (leader !== undefined && !leader.applyEpochs(epochs, this.now, effects)) {
      leader.close();
      replica.leader = undefined;
      this.dropParked(replica);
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
      this.onSealed({ slot, epochs, epoch: recovery.targetEpoch }, effects);
    const isLocalLeader =
      current.leader === this.node && current.leaderIncarnation === this.incarnation;
    if (!isLocalLeader) this.dropParked(replica);
    else this.takeRole(replica, epochs, effects);
    if (replica.leader !== undefined) this.markBusy(replica);
    this.appendParked(replica, effects);
    this.assertInvariants(slot);
  }

  private onSealed(seal: Seal, effects: ReplicationEffects): void {
    if (this.pace.canReportGaps(this.now)) this.reportOfflineMembers(seal, effects);
    else this.unreportedSeals.push(seal);
  }

  private reportSeals(effects: ReplicationEffects): void {
    for (const seal of this.unreportedSeals.splice(0)) this.reportOfflineMembers(seal, effects);
  }

  /** The previous leader may have failed before it could report what these members missed. */
  private reportOfflineMembers({ slot, epochs, epoch }: Seal, effects: ReplicationEffects): void {
    const sealed = epochRecord(epochs, epoch);
    if (sealed === undefined) return;
    const from = Math.max(sealed.start, sealed.end - this.limits.repairTailOffsets);
    for (const node of nodesetOf(sealed.placement.table))
      if (this.offline.has(node)) effects.reportGap(slot, { node, from, epoch }, "offline");
  }

  /** Checks each role of the partition, and that the roles agree with each other. */
  private assertInvariants(slot: Slot): void {
    const leader = this.leaderOf(slot);
    const recovery = this.recoveries.get(slot);
    this.member.assertInvariants(slot);
    leader?.assertInvariants();
    recovery?.assertInvariants();
    assert(
      leader === undefined || recovery === undefined,
      "recovery ends before leadership starts",
    );
    const epoch = leader?.currentEpoch ?? recovery?.epoch;
    if (epoch === undefined)
      assert(!this.member.replicas[slot]?.parked, "batches wait only on a leader");
    else assert(epoch === this.member.epochsOf(slot)?.current, "a role is in the current epoch");
  }

  private takeRole(replica: Replica, epochs: PartitionEpochs, effects: ReplicationEffects): void {
    const { slot, leader } = replica;
    const current = epochRecord(epochs, epochs.current);
    assert(current !== undefined, "the newest epoch is in the chain");
    if (leader !== undefined) {
      replica.ledEpoch = leader.currentEpoch;
      return;
    }
    if (current.state === "open" && current.epoch > replica.ledEpoch) {
      replica.ledEpoch = current.epoch;
      // The leader sends no first `release`, so each member must derive this as the local one has.
      assert(replica.highWatermark >= current.start, "the metadata commits the sealed epochs");
      const { node, limits, windows, incarnations, now } = this;
      replica.leader = new Leader(node, slot, current, limits, windows, incarnations, now);
      replica.leader.applyEpochs(epochs, this.now, effects);
    }
    if (current.state === "recovering" && current.epoch > replica.recoveredEpoch) {
      const target = unsealedEpoch(epochs);
      assert(target !== undefined, "a recovering epoch has an unsealed predecessor");
      replica.recoveredEpoch = current.epoch;
      const recovery = new EpochRecovery(
        slot,
        current.epoch,
        target,
        epochs,
        this.limits,
        this.offline,
        this.recoveryMemory,
        this.restarts,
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
    const replica = this.member.replicas[slot];
    if (replica === undefined) return;
    replica.leader?.close();
    replica.leader = undefined;
    this.dropRecovery(slot);
    this.dropParked(replica);
    replica.ledEpoch = 0;
    replica.recoveredEpoch = 0;
    this.reassigning.delete(slot);
    this.repair.remove(slot);
    this.catchUp.remove(slot);
    this.member.remove(slot);
  }

  /** Prepares the slot of a removed partition for another one. */
  reset(slot: Slot): void {
    this.limboGaps.delete(slot);
    this.unreportedSeals = this.unreportedSeals.filter((seal) => seal.slot !== slot);
    this.member.reset(slot);
  }

  receive(from: NodeId, message: PeerMessage, effects: ReplicationEffects): void {
    // These arrive for every batch, and each changes only one role.
    switch (message.kind) {
      case "store":
        this.member.store(from, message, effects);
        return this.member.assertInvariants(message.slot);
      case "stored":
      case "backfilled":
        if (this.incarnations.get(from) !== message.incarnation) return;
        return this.onStored(from, message, effects);
      default:
        this.dispatch(from, message, effects);
        this.assertInvariants(message.slot);
    }
  }

  private onStored(
    from: NodeId,
    message: MessageOf<"stored" | "backfilled">,
    effects: ReplicationEffects,
  ): void {
    const replica = this.member.replicas[message.slot];
    if (replica?.leader === undefined) return;
    const { leader } = replica;
    leader.receive(from, message, this.now, effects);
    this.appendParked(replica, effects);
    leader.assertInvariants();
  }

  private dispatch(from: NodeId, message: PeerMessage, effects: ReplicationEffects): void {
    switch (message.kind) {
      case "window-update":
        return this.windows.onUpdate(from, message, this.now, (slot) =>
          this.leaderOf(slot)?.sendWaiting(from, this.now, effects),
        );
      case "window-receipt":
        return this.windows.onReceipt(from, message, this.now);
      case "release":
        this.catchUp.onRelease(message);
        return this.member.receive(from, message, effects);
      case "catch-up-request":
        if (this.incarnations.get(from) !== message.incarnation) return;
        return this.leaderOf(message.slot)?.onCatchUpRequest(from, message, this.now, effects);
      case "catch-up-response":
        return this.catchUp.onResponse(message, effects);
      case "fenced-off":
      case "in-limbo":
        this.markBusy(this.member.replicaOf(message.slot));
        return this.leaderOf(message.slot)?.receive(from, message, this.now, effects);
      case "sealed":
      case "recovery-stored":
        if (this.incarnations.get(from) !== message.incarnation) return;
        if (message.kind === "sealed") this.pace.onProgress(this.now);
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
    const totalMs = time - this.tickedAt;
    const elapsedMs = Math.min(totalMs, intervalMs + tickLateMsMax);
    if (this.tickedAt > 0) this.repair.throttle.recordLateness(totalMs - elapsedMs, totalMs);
    const lastTick = this.now;
    this.now += elapsedMs;
    this.restarts.tick(this.now);
    this.reads.tick(elapsedMs, effects);
    this.tickedAt = time;
    const { now } = this;
    this.windows.tick(now);
    if (this.busy.length > 0) this.tickLeaders(lastTick, effects, heldBytesMax);
    for (const node of this.offline) this.windows.clearWaiting(node);
    if (this.pace.pollRetry(now)) this.recover(now, effects);
    if (this.unreportedSeals.length > 0 && this.pace.canReportGaps(now)) this.reportSeals(effects);
    if (this.pace.canRunBackground(now)) {
      this.releaseRound(effects);
      this.repair.tick(now, effects);
    }
    this.catchUp.tick(now, effects);
    this.repairSource.tick(elapsedMs, effects);
    if (now - this.limboCheckedAt >= this.limits.retryIntervalMs) {
      this.limboCheckedAt = now;
      if (this.isLimbo || this.isUnproven) this.proposeRepaired(effects);
      if (!this.isLimbo) this.closeLimboGaps();
    }
    this.proposeCaughtUp(effects);
  }

  /** Under steady load most busy leaders have nothing due, and cost only that check. */
  private tickLeaders(lastTick: number, effects: ReplicationEffects, heldBytesMax: number): void {
    const { now, busy } = this;
    const heldFraction = this.heldFraction(heldBytesMax);
    this.busy = [];
    for (const slot of busy) {
      const replica = this.member.replicas[slot];
      if (replica === undefined) continue;
      const { leader } = replica;
      replica.isBusy = false;
      if (leader?.isReleased === false) this.unreleased.add(slot);
      if (leader === undefined || leader.isIdle) continue;
      this.markBusy(replica);
      if (!leader.isDue(now) && replica.parked === null && heldFraction === Infinity) continue;
      leader.tick(now, effects, heldFraction);
      this.appendParked(replica, effects);
      this.assertInvariants(slot);
      const wasOffline = leader.isQuorumOffline(lastTick);
      if (leader.isBelowQuorum(now)) leader.onStall(now, this.onlineSurplus(slot), effects);
      if (!wasOffline && leader.isQuorumOffline(now)) this.reportStall(replica, leader);
    }
  }

  /** Once per outage is enough, because `produce` keeps new batches out while it lasts. */
  private reportStall({ parked }: Replica, leader: Leader): void {
    for (const waiter of leader.waiters()) waiter?.stalled?.();
    for (const { waiter } of parked ?? []) waiter?.stalled?.();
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
    const countMax = portionOf(this.limits, "releasesPerTick", this.unreleased.size);
    for (const slot of this.unreleased.values().take(countMax)) {
      this.unreleased.delete(slot);
      this.leaderOf(slot)?.release(this.now, effects);
    }
    if (this.unreleased.size === 0) this.releaseAt = this.now + this.limits.highWatermarkRoundMs;
  }

  /** The committed bytes that each leader may retain. Unlimited while their sum is within `bytesMax`. */
  private heldFraction(bytesMax: number): number {
    let total = 0;
    let holders = 0;
    for (const slot of this.busy) {
      const bytes = this.leaderOf(slot)?.heldSize ?? 0;
      total += bytes;
      holders += Math.sign(bytes);
    }
    return total > bytesMax ? bytesMax / holders : Infinity;
  }

  /** Round robin: a recovery that has sent its requests moves to the back. */
  private recover(now: number, effects: ReplicationEffects): void {
    let sent = 0;
    for (const [slot, recovery] of this.recoveries) {
      if (isPortionFull(this.limits, "recoveriesPerTick", sent)) return;
      if (!recovery.tick(now, effects)) continue;
      sent += 1;
      this.recoveries.delete(slot);
      this.recoveries.set(slot, recovery);
    }
  }

  private proposeRepaired(effects: ReplicationEffects): void {
    if (this.isLimbo && !this.recordLimbo(effects)) return;
    if (this.isUnproven && !this.recordUnproven(effects)) return;
    effects.propose({ kind: "repaired", node: this.node, incarnation: this.incarnation });
  }

  /**
   * Returns whether each replica is proven or has a gap, which it cannot close without a proof. Those
   * that take long get one, so that the others can return to the ISR.
   */
  private recordUnproven(effects: ReplicationEffects): boolean {
    const { now, node, catchUp } = this;
    const slots = [...catchUp.unproven].filter(
      (slot) => !catchUp.isProven(slot) && !effects.isGapRecorded(slot, node),
    );
    const count = slots.length;
    if (count !== this.proofProgress.count) this.proofProgress = { count, at: now };
    if (now - this.proofProgress.at >= this.limits.limboStallMs)
      for (const slot of slots) {
        const from = this.repair.tasks.get(slot)?.verifiedTo ?? 0;
        effects.reportGap(slot, { node, from, epoch: 0 }, "restarted");
      }
    return count === 0;
  }

  /**
   * Returns whether the node can leave limbo.
   *
   * A partition whose seal or repair is stuck must not keep the whole node in limbo. Its limbo moves
   * into a gap, which has to be in the metadata first, because it must survive a restart.
   */
  private recordLimbo(effects: ReplicationEffects): boolean {
    const { now, node, limits } = this;
    const count = this.repair.limboProgress;
    if (count !== this.limboProgress.count) this.limboProgress = { count, at: now };
    const isStalled = now - this.limboProgress.at >= limits.limboStallMs;
    let isRecorded = true;
    for (const replica of this.member.replicas) {
      if (replica?.epochs === undefined) continue;
      const { slot, limboEpoch } = replica;
      if (this.catchUp.isRepaired(slot, limboEpoch)) continue;
      if ((this.limboGaps.get(slot) ?? 0) >= limboEpoch) continue;
      if (!isStalled) return false;
      effects.reportGap(slot, { node, from: 0, epoch: limboEpoch, limboEpoch }, "incomplete");
      isRecorded = false;
    }
    return isRecorded;
  }

  private closeLimboGaps(): void {
    const { size } = this.limboGaps;
    for (const [slot, limboEpoch] of this.limboGaps)
      if (this.catchUp.isRepaired(slot, limboEpoch)) this.limboGaps.delete(slot);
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
    hasReadError = false,
  ): void {
    if (this.repair.onDigest(request, digest, isConclusive, effects)) return;
    this.reads.onDigest(request, digest, isConclusive, effects, hasReadError);
    this.repairSource.onRead(request, 0, effects);
  }

  onBatchRead(request: number, outcome: BatchOutcome, effects: ReplicationEffects): void {
    this.reads.onBatchRead(request, outcome, effects);
    const bytes = outcome.kind === "ok" ? outcome.replica.batch.byteLength : 0;
    this.repairSource.onRead(request, bytes, effects);
  }

  /** Whether the partition's uncommitted batches can only wait for an offline replica. */
  isQuorumOffline(slot: Slot): boolean {
    return this.offline.size > 0 && this.leaderOf(slot)?.isQuorumOffline(this.now) === true;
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
    const { leader, parked } = this.member.replicaOf(slot);
    if (leader?.isAppending !== true || !leader.isSoleReplica || parked !== null) return false;
    const { currentEpoch: epoch, committedTo: highWatermark, end: base } = leader;
    const kind = "store" as const;
    const checksum = 0; // Only the wire needs a checksum.
    const store = { kind, slot, epoch, highWatermark, base, count, checksum, batch };
    if (!this.member.store(this.node, store, effects)) return false;
    leader.append(count, checksum, null, waiter, this.now, effects);
    return true;
  }

  /**
   * Replicates a batch, retaining its bytes. If it is accepted, it gets the next offsets in call
   * order and `waiter` receives its outcome exactly once. The caller bounds the memory of what waits.
   */
  produce(
    slot: Slot,
    count: number,
    checksum: number,
    batch: Uint8Array,
    waiter: AppendWaiter | null,
    effects: ReplicationEffects,
  ): ProduceResult {
    const replica = this.member.replicaOf(slot);
    const { leader } = replica;
    if (leader === undefined && !this.recoveries.has(slot)) return "not-leader";
    if (this.isQuorumOffline(slot)) return "no-quorum";
    if (leader !== undefined && replica.parked === null && leader.canAppend(batch.byteLength)) {
      this.markBusy(replica);
      leader.append(count, checksum, batch, waiter, this.now, effects);
      return "accepted";
    }
    (replica.parked ??= []).push({ count, checksum, batch, waiter });
    return "accepted";
  }

  private appendParked(replica: Replica, effects: ReplicationEffects): void {
    const { leader, parked: queue } = replica;
    if (queue === null || leader === undefined) return;
    let sent = 0;
    for (const { count, checksum, batch, waiter } of queue) {
      if (!leader.canAppend(batch.byteLength)) break;
      this.markBusy(replica);
      leader.append(count, checksum, batch, waiter, this.now, effects);
      sent += 1;
    }
    queue.splice(0, sent);
    if (queue.length === 0) replica.parked = null;
  }

  private dropRecovery(slot: Slot): void {
    this.recoveries.get(slot)?.close();
    this.recoveries.delete(slot);
  }

  private dropParked(replica: Replica): void {
    const { slot, parked: queue } = replica;
    if (queue === null) return;
    replica.parked = null;
    for (const { waiter } of queue) waiter?.failed(slot, null);
  }
}
