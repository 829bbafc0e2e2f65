// Decides when a replica is in sync. The metadata has the end of a sealed epoch, but only the leader
// knows what a replica may lack in the open one. So a replica that has restarted or has a gap requests a
// target, repairs up to it, and repeats that until the leader has no higher one:
//
// 1. Follower F has planned up to 100. The leader has dropped [100, 150) unacknowledged, and responds 150.
// 2. While F repairs, new batches arrive by `store`. The leader drops [160, 170) too.
// 3. F reports 150 and gets 170. Then it reports 170, and the leader forgets the misses and responds 0.
// 4. F closes the version of the gap that its request named. A later miss makes a new version.
//
// Invariant: a proven replica stores each of its batches that was committed before its process started.

import { assert } from "../../base/assert.ts";
import { leaderEpoch, type NodeId, offset, type Slot } from "../../base/ids.ts";
import { isIdleFor, type PeerWait } from "../../base/link_progress.ts";
import { portionOf } from "../../limits/portions.ts";
import { hasMember } from "../../contracts/log/copyset.ts";
import { epochAfter, type RecordedGap } from "../../contracts/log/epochs.ts";
import type { ReplicationEffects } from "./effects.ts";
import type { Member } from "./member.ts";
import type { MessageOf } from "./messages.ts";
import type { Repair } from "./repair.ts";
import { hasPeers, type RepairTask } from "./repair_task.ts";
import type { ReplicationLimits } from "./settings.ts";

/** A replica's need for the confirmation of the leader of `epoch`. */
interface Round {
  readonly epoch: number;
  /** Of the gap, or 0 after a start. */
  readonly version: number;
  readonly sendAt: number;
  /** Follows the oldest request that may still get a response. */
  wait: PeerWait | null;
}

export class CatchUp {
  /** The replicas that may not be proven yet. `isProven` removes them. */
  readonly unproven = new Set<Slot>();
  private readonly node: NodeId;
  private readonly incarnation: number;
  private readonly limits: ReplicationLimits;
  private readonly member: Member;
  private readonly repair: Repair;
  /** In the order of their next request. */
  private readonly rounds = new Map<Slot, Round>();
  /** Open epochs of which this node may have lost batches. Their leaders have to end them. */
  private readonly suspects = new Map<Slot, number>();
  private bumpsRequestedAt = -Infinity;

  constructor(
    node: NodeId,
    incarnation: number,
    limits: ReplicationLimits,
    member: Member,
    repair: Repair,
  ) {
    this.node = node;
    this.incarnation = incarnation;
    this.limits = limits;
    this.member = member;
    this.repair = repair;
  }

  /** Call for each replica of a node that has restarted, with the unsealed epoch at its registration. */
  requireProof(slot: Slot, epoch: number): void {
    this.unproven.add(slot);
    this.member.replicaOf(slot).unprovenEpoch = epoch;
    this.rounds.set(slot, { epoch, version: 0, sendAt: 0, wait: null });
  }

  /** Batches of epochs up to `epoch` may be lost, so the next `applyEpochs` plans everything again. */
  markSuspect(slot: Slot, epoch: number): void {
    this.repair.remove(slot);
    this.suspects.set(slot, Math.max(epoch, this.suspects.get(slot) ?? 0));
  }

  remove(slot: Slot): void {
    for (const each of [this.unproven, this.rounds, this.suspects]) each.delete(slot);
  }

  /** Call with this node's gap when it changes, and after the partition's epochs are applied. */
  applyGap(slot: Slot, { epoch, version, committedEpoch, committedTo }: RecordedGap): void {
    const task = this.repair.tasks.get(slot);
    if (task === undefined || this.isSealed(task, epoch)) return;
    if (committedEpoch === task.unsealed.epoch)
      this.member.adoptHighWatermark(slot, committedEpoch, committedTo);
    const known = this.rounds.get(slot)?.version ?? this.member.replicaOf(slot).confirmedVersion;
    if (known !== version) this.rounds.set(slot, { epoch, version, sendAt: 0, wait: null });
  }

  /** Whether this node can have batches of epochs up to `epoch` only below the unsealed one. */
  private isSealed({ epochs }: RepairTask, epoch: number): boolean {
    return !epochs.unsealed.some(
      (each) => each.epoch <= epoch && hasMember(each.placement.table, this.node),
    );
  }

  private isSuspect(task: RepairTask): boolean {
    return !this.isSealed(task, this.suspects.get(task.slot) ?? 0);
  }

  tick(now: number, effects: ReplicationEffects): void {
    if (
      this.suspects.size > 0 &&
      now - this.bumpsRequestedAt >= this.limits.bumpRequestIntervalMs
    ) {
      this.bumpsRequestedAt = now;
      for (const [slot, epoch] of this.suspects) this.requestBump(slot, epoch, effects);
    }
    if (this.rounds.size === 0) return;
    const countMax = portionOf(this.limits, "catchUpRequestsPerTick", this.rounds.size);
    for (const [slot, round] of this.rounds.entries().take(countMax)) {
      if (now < round.sendAt) return;
      const task = this.repair.tasks.get(slot);
      this.rounds.delete(slot);
      if (task !== undefined && this.isSealed(task, round.epoch)) continue;
      const next = { ...round, sendAt: now + this.limits.retryIntervalMs };
      this.rounds.set(slot, next);
      if (task !== undefined && !this.isInTransit(round)) this.requestTarget(task, next, effects);
    }
  }

  /** A round is looked at too rarely to see progress before its first repetition, which is small. */
  private isInTransit({ wait }: Round): boolean {
    return wait !== null && wait.delayMs() > 0 && wait.idleMs() < this.limits.retryIntervalMs;
  }

  private requestBump(slot: Slot, epoch: number, effects: ReplicationEffects): void {
    const task = this.repair.tasks.get(slot);
    if (task === undefined || !this.isSuspect(task)) this.suspects.delete(slot);
    else if (task.unsealed.epoch === task.epochs.current)
      effects.send(task.unsealed.leader, { kind: "in-limbo", slot, epoch: leaderEpoch(epoch) });
  }

  private requestTarget(task: RepairTask, round: Round, effects: ReplicationEffects): void {
    const { version } = round;
    const { epoch, start, leader } = task.unsealed;
    if (epoch !== task.epochs.current || this.isSuspect(task)) return;
    if (task.own.intervals.some(({ kind, to }) => kind === "due" && to > start)) return;
    // The leader forgets this replica's misses below `plannedTo`.
    assert(task.plannedTo >= start, "a replica has planned all sealed epochs");
    const request = { slot: task.slot, epoch, version, incarnation: this.incarnation };
    effects.send(leader, {
      kind: "catch-up-request",
      ...request,
      plannedTo: offset(task.plannedTo),
    });
    if (isIdleFor(round.wait, this.limits.retryIntervalMs)) round.wait = effects.watch(leader);
  }

  /** The task that a message of the leader concerns, unless the message is out of date. */
  private taskOf(message: MessageOf<"release" | "catch-up-response">): RepairTask | undefined {
    const task = this.repair.tasks.get(message.slot);
    if (message.incarnation !== this.incarnation || task?.epochs.current !== message.epoch) return;
    return task.unsealed.epoch === message.epoch && !this.isSuspect(task) ? task : undefined;
  }

  onRelease(message: MessageOf<"release">): void {
    const task = this.taskOf(message);
    if (task === undefined || message.storedTo <= task.plannedTo) return;
    task.plannedTo = message.storedTo;
    this.repair.verified.markChanged(task.slot);
  }

  onResponse(message: MessageOf<"catch-up-response">, effects: ReplicationEffects): void {
    const { slot, epoch, target, version } = message;
    const task = this.taskOf(message);
    const round = this.rounds.get(slot);
    if (task === undefined || round?.version !== version) return;
    round.wait = null;
    const replica = this.member.replicaOf(slot);
    assert(this.member.epochsOf(slot)?.current === epoch, "repair has the replica's metadata");
    // The next process may find neither this high watermark nor the batches on the disk, and an epoch
    // recovery would then take its word that they were never committed.
    if (replica.unprovenEpoch >= epoch && target > replica.storedHighWatermark) {
      const gap = { node: this.node, from: task.plannedTo, epoch };
      effects.reportGap(slot, { ...gap, committedEpoch: epoch, committedTo: target }, "restarted");
    }
    replica.raiseHighWatermark(target);
    replica.unprovenEpoch = 0;
    task.planTo(target);
    assert(task.plannedTo >= target, "a target is planned before the replica can be proven");
    if (target > 0) return this.repair.schedule(task, false);
    replica.confirmedVersion = version;
    this.rounds.delete(slot);
  }

  /** Whether the replica has compared everything that an earlier process may have acknowledged. */
  isProven(slot: Slot): boolean {
    if (!this.unproven.has(slot)) return true;
    const task = this.repair.tasks.get(slot);
    if (task === undefined || task.own.isPending()) return false;
    const { epoch, start, placement } = task.unsealed;
    const needsTarget = epoch <= this.member.replicaOf(slot).unprovenEpoch || this.isSuspect(task);
    if (needsTarget && hasPeers(placement, this.node)) return false;
    assert(task.verifiedTo >= start, "a proven replica has verified all sealed epochs");
    return this.unproven.delete(slot);
  }

  /** Whether every epoch up to `last` is sealed and repaired. */
  isRepaired(slot: Slot, last: number): boolean {
    const task = this.repair.tasks.get(slot);
    if (task === undefined || last === 0) return true;
    return (
      this.isSealed(task, last) && !task.own.isPending(0, epochAfter(task.epochs, last)?.start)
    );
  }

  /** Whether the replica may return to the ISR. */
  hasClosed(slot: Slot, { epoch, version }: RecordedGap): boolean {
    const task = this.repair.tasks.get(slot);
    if (task === undefined || task.own.isPending() || this.isSuspect(task)) return false;
    if (!this.isProven(slot)) return false;
    return this.isSealed(task, epoch) || this.member.replicaOf(slot).confirmedVersion === version;
  }
}
