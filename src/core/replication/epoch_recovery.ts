// Seals the previous leader's epoch: fences its members, finds its end offset, brings every batch
// below that to W replicas, and commits the end to the metadata. Only then does the next epoch
// open.
//
// If too few members of a copyset are reachable, nodes of the next epoch store the batches instead.
// The seal records them as the epoch's spares (ADR 62). They never take part in finding the end.
// Without a spare, recovery waits until a member returns or the topic's write quorum is lowered. The
// seal then records the lower quorum (ADR 107).
//
// After an unclean election, recovery does not wait for abandoned nodes. It still ends the epoch
// without loss if it can. Otherwise it keeps whatever the survivors have (ADR 63).
//
// States: sealing (waiting for digests) -> repairing (some batches have fewer than W replicas) ->
// committing (end proposed). If a member loses a batch that it reported, recovery returns to
// sealing.
//
// Invariants: the end is the first offset that so many members of its copyset report absent that
// fewer than W remain; a member in limbo never counts as absent; nothing below any member's high
// watermark is truncated; the end is proposed only when every batch below it has W durable
// replicas, where W is the quorum that the seal records.

import { elementAt, f64At } from "../../base/arrays.ts";
import type { ReplicaBatch } from "../../contracts/log/replica_batch.ts";
import { assert } from "../../base/assert.ts";
import {
  copysetAt,
  memberAt,
  negativeQuorum,
  nodesetOf,
  positionOf,
  copysetIndex,
} from "../../contracts/log/copyset.ts";
import {
  type Durability,
  type EpochRecord,
  epochRecord,
  type PartitionEpochs,
} from "../../contracts/log/epochs.ts";
import { leaderEpoch, type NodeId, type Offset, offset, type Slot } from "../../base/ids.ts";
import { transferBytesPerMs } from "../../base/limits.ts";
import type { Proposal, ReplicationEffects } from "./effects.ts";
import { digestStride, type MessageOf } from "./messages.ts";
import type { ReplicationLimits } from "./settings.ts";

type Sealed = MessageOf<"sealed">;
type Seal = Extract<Proposal, { kind: "commit-seal" }>;
type Response = MessageOf<"sealed" | "recovery-stored" | "batch-response" | "preempted">;

/**
 * A batch at or above the best known high watermark that has had fewer than W replicas. After a
 * restart, members know only the high watermark that came with their last batch, so every partition can
 * have `batchesInFlightMax` batches above it.
 */
interface TailBatch {
  readonly base: Offset;
  readonly count: number;
  /** Members and spares that store the batch durably. Consecutive batches share an equal set. */
  storedOn: ReadonlySet<NodeId>;
  /** Kept only while the batch needs another replica, a node can take it, and there is memory. */
  replica: ReplicaBatch | null;
  /** Recovery has requested or sent the batch. Only a retry does so again. */
  isInFlight: boolean;
  /** Requests for the batch that got no response. */
  attempts: number;
}

/**
 * The batches that all recoveries of a node keep. Once they reach `recoveryBytesMax`, each recovery
 * copies one batch at a time without keeping it, so none waits for the memory of another.
 */
export interface RecoveryMemory {
  bytes: number;
}

/** After this many requests without a response, recovery stops relying on a node. */
const attemptsMax = 5;
/** Sealing can wait forever, so after this many retries it gives up its batches if memory is short. */
const sealingRetriesMax = 10 * attemptsMax;

/**
 * With `lossPossible`, no member has the next batch but too few can prove that it was never
 * committed.
 */
type Decision =
  | { readonly kind: "undecided" }
  | { readonly kind: "end"; readonly end: number; readonly lossPossible: boolean };

export class EpochRecovery {
  private readonly slot: Slot;
  private readonly by: number;
  private readonly target: EpochRecord;
  private readonly durability: Durability;
  private readonly limits: ReplicationLimits;
  private readonly offline: ReadonlySet<NodeId>;
  private readonly memory: RecoveryMemory;
  /** The nodes of the recovering epoch. None of them drops the partition while that is current. */
  private readonly spareCandidates: readonly NodeId[];
  private epochs: PartitionEpochs;
  /** Retries in the state `repairing`. */
  private retries = 0;
  /** Consecutive retries in the state `sealing`, since a batch last arrived. */
  private sealingRetries = 0;
  private readonly responses = new Map<NodeId, Sealed>();
  private tail: TailBatch[] = [];
  /** Replaces `responses` and `tail` in the state `committing`. */
  private seal: Seal | null = null;
  private end = -1;
  private lossPossible = false;
  private isResigning = false;
  private state: "sealing" | "repairing" | "committing" = "sealing";
  private sentAt = -Infinity;
  /** The largest batch sent since `sentAt`. The next retry waits for its transfer. */
  private sentBytes = 0;

  constructor(
    slot: Slot,
    by: number,
    target: EpochRecord,
    epochs: PartitionEpochs,
    limits: ReplicationLimits,
    offline: ReadonlySet<NodeId>,
    memory: RecoveryMemory,
  ) {
    const own = epochRecord(epochs, by);
    assert(own !== undefined, "the recovering epoch is in the chain");
    assert(target.start >= 0 && target.end < 0, "recovery targets the unsealed epoch");
    assert(target.epoch < by, "an epoch is sealed by a later one");
    this.slot = slot;
    this.by = by;
    this.target = target;
    this.durability = epochs.durability;
    this.limits = limits;
    this.offline = offline;
    this.memory = memory;
    this.spareCandidates = nodesetOf(own.placement.table);
    this.epochs = epochs;
  }

  get epoch(): number {
    return this.by;
  }
  get targetEpoch(): number {
    return this.target.epoch;
  }

  /** Call before dropping the recovery. */
  close(): void {
    this.setTail([]);
  }

  private setTail(tail: TailBatch[]): void {
    for (const { replica } of this.tail) this.memory.bytes -= sizeOf(replica);
    for (const { replica } of tail) this.memory.bytes += sizeOf(replica);
    this.tail = tail;
  }

  private setReplica(batch: TailBatch, replica: ReplicaBatch | null): void {
    this.memory.bytes += sizeOf(replica) - sizeOf(batch.replica);
    batch.replica = replica;
    batch.attempts = 0;
  }

  private get hasMemory(): boolean {
    return this.memory.bytes < this.limits.recoveryBytesMax;
  }

  /** Call when the metadata changes while this epoch is still recovering. */
  applyEpochs(epochs: PartitionEpochs, effects: ReplicationEffects): void {
    const wasClean = this.abandoned === undefined;
    this.epochs = epochs;
    // Committed batches pass the fence, so a survivor may have more than it reported long ago.
    if (wasClean && this.abandoned !== undefined && this.state === "sealing") {
      this.responses.clear();
      this.sendSeals(effects);
    }
    // The old leader has trimmed records that this recovery was about to give up on.
    if (epochs.logStart > this.end) this.state = "sealing";
    this.decide(effects);
  }

  /** Undefined unless an unclean election allows the loss of the target's records. */
  private get abandoned(): readonly NodeId[] | undefined {
    return epochRecord(this.epochs, this.target.epoch)?.abandoned;
  }

  private get canAcceptLoss(): boolean {
    return this.durability === "os" || this.abandoned !== undefined;
  }

  /** Returns true if it sent or repeated its requests. */
  tick(now: number, effects: ReplicationEffects): boolean {
    const transferMs = Math.floor(this.sentBytes / transferBytesPerMs);
    if (now - this.sentAt < this.limits.retryIntervalMs + transferMs) return false;
    this.sentAt = now;
    this.sentBytes = 0;
    this.sealingRetries = this.state === "sealing" ? this.sealingRetries + 1 : 0;
    if (this.sealingRetries >= sealingRetriesMax && !this.hasMemory) {
      this.sealingRetries = 0;
      for (const batch of this.tail) this.setReplica(batch, null);
    }
    if (this.state === "repairing") this.retries += 1;
    if (this.state === "repairing" && this.retries >= attemptsMax && this.abandoned !== undefined)
      this.lossPossible = true;
    if (this.isResigning || this.needsNewSpares(effects)) {
      effects.propose({ kind: "resign", slot: this.slot, epoch: leaderEpoch(this.by) });
      return true;
    }
    if (this.state === "sealing") this.sendSeals(effects);
    if (this.state === "repairing" && !this.dropUnreachable(effects))
      this.replicateTail(effects, true);
    if (this.state === "committing") this.propose(effects);
    return true;
  }

  /** A node that joined the placement after this epoch began can be a spare only in the next one. */
  private needsNewSpares({ hasSparesAndLimboGaps }: ReplicationEffects): boolean {
    if (this.state !== "repairing" || !hasSparesAndLimboGaps) return false;
    if (this.retries === 0 || this.retries % (2 * attemptsMax) !== 0) return false;
    return nodesetOf(this.epochs.placement.table).some(
      (node) => !this.spareCandidates.includes(node) && !this.offline.has(node),
    );
  }

  private sendSeals(effects: ReplicationEffects): void {
    const request = { kind: "seal", slot: this.slot } as const;
    const [by, target] = [leaderEpoch(this.by), this.target.epoch];
    for (const to of nodesetOf(this.target.placement.table))
      if (!this.responses.has(to)) effects.send(to, { ...request, by, target });
  }

  receive(from: NodeId, message: Response, effects: ReplicationEffects): void {
    if (message.by !== this.by) return;
    switch (message.kind) {
      case "sealed":
        if (message.target !== this.target.epoch || this.state === "committing") return;
        this.responses.set(from, message);
        return this.decide(effects);
      case "recovery-stored":
        return this.onStored(from, message.base, effects);
      case "batch-response":
        return this.onBatch(from, message.base, message.replica, effects);
      case "preempted":
        // A later recovery or a restart with data loss raised the fence. This epoch cannot finish
        // either way, so the controller has to assign a new one.
        this.isResigning = true;
        effects.propose({ kind: "resign", slot: this.slot, epoch: leaderEpoch(this.by) });
    }
  }

  /** Discards the responses of a node that has restarted and may have lost data. */
  discardResponses(node: NodeId, effects: ReplicationEffects): void {
    if (this.state === "committing") return;
    const hadResponded = this.responses.delete(node);
    for (const index of this.tail.keys()) this.setStored(index, node, false);
    if (hadResponded && this.state === "repairing") this.reseal(effects);
  }

  private reseal(effects: ReplicationEffects): void {
    this.state = "sealing";
    this.sendSeals(effects);
    this.decide(effects);
  }

  private decide(effects: ReplicationEffects): void {
    if (this.state !== "sealing") return;
    const from = this.committedEnd();
    const decision = this.findEnd(from);
    if (decision.kind === "undecided") return;
    this.end = decision.end;
    this.lossPossible = decision.lossPossible;
    this.setTail(this.tailFrom(from, decision.end));
    this.state = "repairing";
    this.replicateTail(effects);
  }

  /** Every offset below the result is known to be committed. */
  private committedEnd(): number {
    let from = Math.max(this.target.start, this.epochs.logStart);
    for (const { highWatermark } of this.responses.values()) from = Math.max(from, highWatermark);
    return from;
  }

  /**
   * Walks up the offsets, checking each against its copyset's digests. A stale leader may still
   * reach other copysets, but it commits in order, so the first proven hole stops it.
   */
  private findEnd(from: number): Decision {
    const { placement } = this.target;
    const { abandoned } = this;
    for (let at = from; ; ) {
      const copyset = copysetIndex(placement, at);
      let records = 0;
      let absent = 0;
      let responded = 0;
      for (let position = 0; position < placement.table.width; position += 1) {
        const node = memberAt(placement.table, copyset, position);
        const response = this.responses.get(node);
        if (response === undefined && abandoned?.includes(node) === true) responded += 1;
        if (response === undefined) continue;
        responded += 1;
        const count = countAt(response.digest, at);
        if (count > 0) records = count;
        else if (!response.limbo) absent += 1;
      }
      if (records > 0) {
        at += records;
        continue;
      }
      if (absent >= negativeQuorum(placement)) return { kind: "end", end: at, lossPossible: false };
      // If every member has responded and none has the batch, waiting cannot help.
      const isWaiting = responded < placement.table.width;
      if (isWaiting || !this.canAcceptLoss) return { kind: "undecided" };
      return { kind: "end", end: at, lossPossible: true };
    }
  }

  private tailFrom(from: number, end: number): TailBatch[] {
    const { placement } = this.target;
    const previous = new Map(this.tail.map((batch) => [batch.base, batch]));
    const tail: TailBatch[] = [];
    for (let at = from; at < end; ) {
      const copyset = copysetIndex(placement, at);
      const storedOn = new Set(previous.get(offset(at))?.storedOn);
      let count = 0;
      for (const [node, { digest }] of this.responses) {
        if (positionOf(placement.table, copyset, node) < 0) continue;
        const records = countAt(digest, at);
        if (records === 0) continue;
        storedOn.add(node);
        count = records;
      }
      assert(count > 0, "the tail has no hole below its end");
      const base = offset(at);
      at += count;
      if (storedOn.size >= placement.writeQuorum && !previous.has(base)) continue;
      tail.push({
        base,
        count,
        storedOn: shareNodes(storedOn, tail.at(-1)),
        replica: previous.get(base)?.replica ?? null,
        isInFlight: false,
        attempts: 0,
      });
    }
    return tail;
  }

  private setStored(index: number, node: NodeId, isStored: boolean): void {
    const batch = elementAt(this.tail, index);
    if (batch.storedOn.has(node) === isStored) return;
    const storedOn = batch.storedOn.symmetricDifference(new Set([node]));
    batch.storedOn = shareNodes(storedOn, this.tail[index - 1]);
  }

  /**
   * Returns true after discarding the responses of members that became unreachable before sending a
   * batch that only they have. It is truncated if the rest of its copyset reports it absent.
   */
  private dropUnreachable(effects: ReplicationEffects): boolean {
    const lost = this.tail.find(
      ({ replica, attempts }) => replica === null && attempts >= attemptsMax,
    );
    if (lost === undefined) return false;
    for (const node of lost.storedOn) this.responses.delete(node);
    lost.storedOn = new Set();
    this.reseal(effects);
    return true;
  }

  /**
   * Each acknowledgment calls this to start the next batch. If it also repeated the others, their
   * duplicate acknowledgments would multiply the messages in every round trip.
   */
  private replicateTail(effects: ReplicationEffects, isRetry = false): void {
    let isDone = true;
    let requested = 0;
    // The seal of an unclean recovery lowers the epoch's write quorum to 1.
    const isUnclean = this.lossPossible && this.abandoned !== undefined;
    for (const batch of isUnclean ? [] : this.tail) {
      if (batch.storedOn.size >= this.target.placement.writeQuorum) continue;
      const isEnough = effects.hasSparesAndLimboGaps && batch.storedOn.size >= this.loweredQuorum;
      // An online node may never store the batch either, for example with a full disk.
      const isBlocked =
        this.isBlocked(batch, effects) || (isEnough && this.retries >= 2 * attemptsMax);
      if (isBlocked) this.setReplica(batch, null);
      if (isBlocked && isEnough) continue;
      isDone = false;
      // A blocked batch keeps its place in the window, or each retry would visit the whole tail.
      if (requested === this.limits.repairsInFlightMax) break;
      requested += 1;
      if (isBlocked || (batch.isInFlight && !isRetry)) continue;
      batch.isInFlight = batch.replica !== null || requested === 1 || this.hasMemory;
      if (!batch.isInFlight) continue;
      if (batch.replica === null) this.requestBatch(batch, effects);
      else {
        this.replicate(batch, batch.replica, effects);
        // Its members may never store it, and a late batch of another recovery needs the memory.
        if (isRetry && !this.hasMemory) this.setReplica(batch, null);
      }
    }
    if (!isDone) return;
    this.state = "committing";
    this.seal = this.buildSeal();
    this.responses.clear();
    this.setTail([]);
    this.propose(effects);
  }

  /** The topic's current write quorum, but at least a majority, which repair needs to finish. */
  private get loweredQuorum(): number {
    const majority = Math.floor(this.target.placement.table.width / 2) + 1;
    return Math.max(majority, this.epochs.placement.writeQuorum);
  }

  /** Whether only offline nodes could store the batch, and they have had time to respond. */
  private isBlocked({ base, storedOn }: TailBatch, effects: ReplicationEffects): boolean {
    if (this.retries < attemptsMax) return false;
    const candidates = effects.hasSparesAndLimboGaps ? this.spareCandidates : [];
    return [...copysetAt(this.target.placement, base), ...candidates].every(
      (node) => storedOn.has(node) || this.offline.has(node),
    );
  }

  private requestBatch(batch: TailBatch, effects: ReplicationEffects): void {
    const { base, storedOn } = batch;
    const end = offset(base + batch.count);
    batch.attempts += 1;
    const { slot, by } = this;
    const { epoch } = this.target;
    for (const to of storedOn)
      effects.send(to, { kind: "batch-request", slot, epoch, base, end, by: leaderEpoch(by) });
  }

  private replicate(
    { base, storedOn }: TailBatch,
    replica: ReplicaBatch,
    effects: ReplicationEffects,
  ): void {
    this.sentBytes = Math.max(this.sentBytes, replica.batch.byteLength);
    const members = copysetAt(this.target.placement, base);
    const spares = effects.hasSparesAndLimboGaps
      ? this.chooseSpares(members, storedOn, effects)
      : [];
    for (const to of [...members, ...spares]) {
      if (storedOn.has(to)) continue;
      effects.send(to, {
        kind: "recovery-store",
        slot: this.slot,
        by: leaderEpoch(this.by),
        target: this.target.epoch,
        base,
        count: replica.count,
        checksum: replica.checksum,
        batch: replica.batch,
      });
    }
  }

  /** Makes up for offline members, and after several retries for unresponsive members and spares. */
  private chooseSpares(
    members: readonly NodeId[],
    storedOn: ReadonlySet<NodeId>,
    effects: ReplicationEffects,
  ): NodeId[] {
    const round = Math.floor(this.retries / attemptsMax);
    const isUsable = (node: NodeId): boolean => !storedOn.has(node) && !this.offline.has(node);
    const expected = round === 0 ? members.filter(isUsable).length : 0;
    const missing = this.target.placement.writeQuorum - storedOn.size - expected;
    // A replica on a machine that already has one adds little, so those nodes come last.
    const machines = new Set(
      [...storedOn, ...members.filter(isUsable)].map((node) => effects.machineOf(node)),
    );
    const [apart, together]: [NodeId[], NodeId[]] = [[], []];
    for (const node of this.spareCandidates) {
      if (members.includes(node) || !isUsable(node)) continue;
      (machines.has(effects.machineOf(node)) ? together : apart).push(node);
      machines.add(effects.machineOf(node));
    }
    const candidates = [...apart, ...together];
    const first = round % Math.max(1, candidates.length);
    return [...candidates.slice(first), ...candidates].slice(
      0,
      Math.max(0, Math.min(missing, candidates.length)),
    );
  }

  private onBatch(
    from: NodeId,
    base: Offset,
    replica: ReplicaBatch | null,
    effects: ReplicationEffects,
  ): void {
    const index = this.tail.findIndex((each) => each.base === base);
    const batch = this.tail[index];
    if (batch === undefined || batch.replica !== null) return;
    if (replica !== null && batch.storedOn.size >= this.target.placement.writeQuorum) return;
    // Keep a late batch: one that takes longer than `attemptsMax` retries to transfer always arrives
    // while sealing. The message's bytes are valid only during this step.
    const copy = replica && { ...replica, batch: new Uint8Array(replica.batch) };
    if (copy !== null) this.setReplica(batch, this.hasMemory ? copy : null);
    this.sealingRetries = 0;
    if (this.state !== "repairing") return;
    if (copy !== null) return this.replicate(batch, copy, effects);
    // The member has lost a batch that it listed, so its digest is no longer valid.
    this.setStored(index, from, false);
    this.responses.delete(from);
    this.reseal(effects);
  }

  private onStored(from: NodeId, base: Offset, effects: ReplicationEffects): void {
    if (this.state !== "repairing") return;
    const index = this.tail.findIndex((each) => each.base === base);
    const batch = this.tail[index];
    if (batch === undefined) return;
    const copyset = copysetIndex(this.target.placement, base);
    const isMember = positionOf(this.target.placement.table, copyset, from) >= 0;
    if (!isMember && !this.spareCandidates.includes(from)) return;
    this.setStored(index, from, true);
    if (batch.storedOn.size < this.target.placement.writeQuorum) return;
    this.setReplica(batch, null);
    this.replicateTail(effects);
  }

  assertInvariants(): void {
    if (this.state === "sealing") return;
    assert(this.end >= this.target.start, "an epoch does not end before its start");
    const last = this.tail.at(-1);
    assert(last === undefined || last.base + last.count <= this.end, "the tail is below the end");
    assert(
      this.canAcceptLoss || !this.lossPossible,
      "only an unclean election gives up on synced batches",
    );
  }

  private propose(effects: ReplicationEffects): void {
    assert(this.seal !== null, "a committing recovery has its seal");
    effects.propose(this.seal);
  }

  private buildSeal(): Seal {
    const { placement } = this.target;
    const spares = new Set<NodeId>();
    let sparesFrom = 0;
    let replicasMin = placement.writeQuorum;
    for (const { base, storedOn } of this.tail) {
      replicasMin = Math.min(replicasMin, storedOn.size);
      const outsiders = storedOn.difference(new Set(copysetAt(placement, base)));
      if (outsiders.size === 0 || storedOn.size - outsiders.size >= placement.writeQuorum) continue;
      if (spares.size === 0) sparesFrom = base;
      for (const node of outsiders) spares.add(node);
    }
    return {
      kind: "commit-seal",
      slot: this.slot,
      target: this.target.epoch,
      by: leaderEpoch(this.by),
      end: offset(this.end),
      lossPossible: this.lossPossible,
      spares: [...spares],
      sparesFrom,
      writeQuorum: replicasMin < placement.writeQuorum ? replicasMin : 0,
    };
  }
}

/** A set takes several times the memory of the rest of a `TailBatch`. */
function shareNodes(nodes: ReadonlySet<NodeId>, neighbor?: TailBatch): ReadonlySet<NodeId> {
  const isEqual = neighbor?.storedOn.size === nodes.size && nodes.isSubsetOf(neighbor.storedOn);
  return isEqual ? neighbor.storedOn : nodes;
}

function sizeOf(replica: ReplicaBatch | null): number {
  return replica === null ? 0 : replica.batch.byteLength;
}

/** Returns the record count of the batch at this base offset, or 0. A digest is in offset order. */
function countAt(digest: Float64Array, base: number): number {
  let [low, high] = [0, digest.length / digestStride];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (f64At(digest, middle * digestStride) < base) low = middle + 1;
    else high = middle;
  }
  return digest[low * digestStride] === base ? f64At(digest, low * digestStride + 1) : 0;
}
