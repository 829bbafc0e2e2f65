// Performs the replicator's effects: storage calls, peer messages and metadata proposals.

import { viewOf } from "../../base/arrays.ts";
import type { Gap, GapReason, VerifiedOffset } from "../../contracts/log/epochs.ts";
import {
  type LeaderEpoch,
  type NodeId,
  type Offset,
  offset,
  type Slot,
  type LogPosition,
} from "../../base/ids.ts";
import type { PeerWait } from "../../base/link_progress.ts";
import { creditRequiredMax, sealsPerCommandMax } from "../../limits/limits.ts";
import type { Command } from "../../contracts/host/commands.ts";
import type { ReplicaBatch, ReadPurpose } from "../../contracts/log/replica_batch.ts";
import {
  batchBaseOffset,
  batchCrc,
  batchEndOffset,
  batchesOf,
  hasProducer,
} from "../../wire/batch.ts";
import type { PeerMessage, Proposal, ReplicationEffects } from "../replication/replication.ts";
import { isOrphan } from "./coverage.ts";
import type { DiskCredit } from "./disk_credit.ts";
import { type Environment, isSynced, logPartition } from "./environment.ts";
import type { IsrReporter } from "./isr_reporter.ts";
import type { PeerChannel } from "./peers/peer_channel.ts";
import type { StreamStates } from "./stream_states.ts";
import { RecentHeaders } from "./producers/recent_headers.ts";

const resignationLogIntervalMs = 5000;

export class ReplicationHost implements ReplicationEffects {
  /** When this process last stored a batch from an idempotent producer, in monotonic ms. */
  readonly producerStoredAt = new Map<Slot, number>();
  /** Partitions that their next epoch bump makes transactional. */
  readonly transactional = new Set<Slot>();
  readonly recentHeaders: RecentHeaders;
  readonly #env: Environment;
  readonly #peers: PeerChannel;
  readonly #disk: DiskCredit;
  readonly #streams: StreamStates;
  readonly #isr: IsrReporter;
  /** The log position after the newest batch, and after the newest one that needs a sync. */
  readonly staged = { written: 0, durable: 0 };
  #proposals: Proposal[] = [];
  /** Whether `#proposals` has seals that wait for the end of the turn. */
  #hasSeals = false;
  #commandsInFlight = 0;
  #proposedAt = -1;
  #resignationLogAt = 0;

  constructor(
    env: Environment,
    peers: PeerChannel,
    disk: DiskCredit,
    streams: StreamStates,
    isr: IsrReporter,
  ) {
    this.recentHeaders = new RecentHeaders(env);
    this.#isr = isr;
    this.#env = env;
    this.#peers = peers;
    this.#disk = disk;
    this.#streams = streams;
  }

  get isProposing(): boolean {
    return this.#commandsInFlight > 0;
  }

  machineOf(node: NodeId): NodeId {
    return this.#env.image.machineOf(node);
  }

  send(to: NodeId, message: PeerMessage): void {
    this.#peers.send(to, message);
  }

  canSend(to: NodeId, bytes: number): boolean {
    return this.#peers.canSend(to, bytes);
  }

  watch(to: NodeId, previous?: PeerWait | null): PeerWait | null {
    return this.#peers.watch(to, previous);
  }

  append(
    slot: Slot,
    epoch: LeaderEpoch,
    highWatermark: Offset,
    replica: ReplicaBatch,
  ): LogPosition | null {
    const { base, count, batch } = replica;
    // A large batch can exceed any credit. The store itself decides whether it fits now.
    if (!this.#disk.canStage(Math.min(batch.byteLength, creditRequiredMax))) return null;
    if (hasProducer(batch)) this.producerStoredAt.set(slot, this.#env.now);
    const sync = isSynced(this.#env, slot) || this.#env.image.isTransactional(slot);
    const position = this.#env.effects.append(slot, epoch, base, count, highWatermark, sync, batch);
    // A single node changes leaders only by restarting.
    if (this.#env.image.nodeCount === 1) this.recentHeaders.skip(slot, base + count);
    else if (position !== null) this.recentHeaders.add(slot, epoch, base, batch);
    // No progress report follows a rejected or already written batch to give its credit back.
    if (position !== null && position > this.#disk.written) this.#disk.take(batch.byteLength, 0);
    if (position !== null && position > this.staged.written) {
      this.staged.written = position;
      if (sync) this.staged.durable = position;
    }
    return position;
  }

  fence(slot: Slot, epoch: LeaderEpoch): LogPosition | null {
    return this.#env.effects.disk.replicas.fence(slot, epoch);
  }

  readDigest(
    request: number,
    slot: Slot,
    epoch: LeaderEpoch,
    from: Offset,
    to: Offset,
    shift: number,
  ): void {
    const level = isSynced(this.#env, slot) ? "fsync" : "os";
    this.#env.effects.disk.replicas.readDigest(request, slot, epoch, from, to, level, shift);
  }

  setVerified(slot: Slot, epoch: LeaderEpoch, verified: VerifiedOffset): void {
    this.#env.effects.disk.replicas.setVerified(slot, epoch, verified);
  }

  readBatch(request: number, slot: Slot, epoch: LeaderEpoch, base: Offset): void {
    this.#env.effects.disk.replicas.readBatch(request, slot, epoch, base);
  }

  readBatches(
    request: number,
    slot: Slot,
    at: Offset,
    limit: Offset,
    bytesMax: number,
    purpose: ReadPurpose,
  ): void {
    this.#env.effects.disk.replicas.readBatches(request, slot, at, limit, bytesMax, purpose);
  }

  *splitBatches(slot: Slot, run: ReplicaBatch): Iterable<ReplicaBatch> {
    const epochs = this.#env.image.epochsOf(slot);
    for (const batch of batchesOf(run.batch)) {
      const view = viewOf(batch);
      if (isOrphan(epochs, view, 0)) return;
      const base = offset(batchBaseOffset(view, 0));
      yield { base, count: batchEndOffset(view, 0) - base, checksum: batchCrc(view, 0), batch };
    }
  }

  isGapRecorded(slot: Slot, node: NodeId): boolean {
    return this.#env.image.gaps.find(slot, node) !== undefined;
  }

  reportGap(slot: Slot, gap: Gap, reason: GapReason): void {
    if (gap.divergedTo !== undefined)
      logPartition(this.#env, slot, "warn", "log-diverged", {
        fromOffset: gap.from,
        toOffset: gap.divergedTo,
      });
    this.#isr.report(slot, gap, reason);
  }

  truncate(slot: Slot, epoch: LeaderEpoch, from: Offset): void {
    this.#env.effects.truncate(slot, epoch, from);
  }

  trim(slot: Slot, logStart: Offset): void {
    this.#streams.trim(slot, logStart);
  }

  /** The controller pushes committed metadata to every node. */
  pullMetadata(): void {}

  propose(proposal: Proposal): void {
    this.#proposals.push(proposal);
    // A single node has no turns, and nothing to wait for.
    if (proposal.kind !== "commit-seal" || this.#env.image.nodeCount === 1) return;
    this.#hasSeals = true;
    this.#peers.isTurnOpen = true;
  }

  /**
   * Sends queued proposals as one command per kind, at most once per tick while others are in flight.
   * Clients wait for seals, so those of one turn go together at its end.
   * The replicator repeats a proposal until the metadata reflects it, so outcomes are ignored and
   * proposals that fail `isReady` are dropped.
   */
  flushProposals(isReady: (proposal: Proposal) => boolean): void {
    const { now } = this.#env;
    if (this.#hasSeals && this.#peers.isTurnOpen) return;
    if (!this.#hasSeals && this.#commandsInFlight > 0 && now <= this.#proposedAt) return;
    this.#hasSeals = false;
    while (this.#proposals.length > 0) {
      this.#proposedAt = now;
      for (const command of this.#commandsOf(
        this.#proposals.splice(0, sealsPerCommandMax),
        isReady,
      )) {
        this.#commandsInFlight += 1;
        this.#env.propose(command, () => (this.#commandsInFlight -= 1));
      }
    }
  }

  /** The proposal is repeated on every tick, and many partitions usually stall together. */
  #logResignation(slot: Slot): void {
    if (this.#env.now < this.#resignationLogAt) return;
    this.#resignationLogAt = this.#env.now + resignationLogIntervalMs;
    logPartition(this.#env, slot, "warn", "leader-resigning", {
      reason: "the leader cannot reach a quorum of the replicas",
      remedy: "check the replicas' disks and links with pyralog health",
    });
  }

  *#commandsOf(
    proposals: readonly Proposal[],
    isReady: (proposal: Proposal) => boolean,
  ): Iterable<Command> {
    const { image } = this.#env;
    const seals = [];
    const bumps = [];
    const resigns = [];
    const reassigned = [];
    for (const each of proposals) {
      if (each.kind === "repaired") {
        if (isReady(each)) yield each;
        continue;
      }
      const topic = image.slotTopic(each.slot)?.id;
      if (topic === undefined || !isReady(each)) continue;
      const partition = image.slotPartition(each.slot);
      if (each.kind === "commit-seal") {
        // No spread: it is slow, and a failover brings every partition this way.
        const { target, by: epoch, end, lossPossible, spares, sparesFrom, writeQuorum } = each;
        seals.push({
          topic,
          partition,
          target,
          epoch,
          end,
          lossPossible,
          spares,
          sparesFrom,
          writeQuorum,
        });
      } else if (each.kind === "soft-bump")
        bumps.push({
          ...each,
          topic,
          partition,
          isTransactional: this.transactional.has(each.slot),
        });
      else if (each.kind === "caught-up") reassigned.push({ ...each, topic, partition });
      else resigns.push({ topic, partition, epoch: each.epoch });
      if (each.kind === "resign") this.#logResignation(each.slot);
    }
    if (seals.length > 0) yield { kind: "commit-seals", seals };
    if (bumps.length > 0) yield { kind: "soft-bumps", bumps };
    if (resigns.length > 0) yield { kind: "resigns", resigns };
    if (reassigned[0] !== undefined) yield { ...reassigned[0], partitions: reassigned };
  }
}
