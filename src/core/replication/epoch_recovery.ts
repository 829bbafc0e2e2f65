// Seals the previous leader's epoch: fences its members, finds its end offset, brings every batch
// below that to W replicas, and commits the end to the metadata. Only then does the next epoch
// open.
//
// If too few members of a copyset are reachable, nodes of the next epoch store the batches instead.
// The seal records them as the epoch's spares (ADR 62). They never take part in finding the end.
// Without a spare, recovery waits until a member returns or the topic's write quorum is lowered. The
// seal then records the lower quorum (ADR 62).
//
// After an unclean election, recovery does not wait for abandoned nodes. It still ends the epoch
// without loss if it can. Otherwise it keeps whatever the survivors have (ADR 63).
//
// States: sealing (waiting for digests) -> repairing (some batches have fewer than W replicas) ->
// committing (end proposed). If a member loses a batch that it reported, recovery returns to
// sealing.
//
// When a node's recoveries run out of memory for offsets, the oldest ones keep only a summary of
// constant size. If that is not enough to finish, a recovery works in rounds: it replicates the part
// of the tail that it knows, and returns to sealing to learn the next part. Each round advances by at
// least one batch. A recovery cannot wait for memory instead, because without the digests it cannot tell
// whether it is able to finish.
//
// Invariants: the end is the first offset that so many members of its copyset report absent that
// fewer than W remain; a member in limbo never counts as absent; nothing below any member's high
// watermark is truncated; the end is proposed only when every batch below it has W durable
// replicas, where W is the quorum that the seal records.

import { elementAt } from "../../base/arrays.ts";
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
import type { PeerWait } from "../../base/link_progress.ts";
import { roundTripMsMax } from "../../contracts/operations/health.ts";
import { type Evidence, evidenceOf, isAbsenceBelieved } from "./absence.ts";
import type { Proposal, ReplicationEffects } from "./effects.ts";
import {
  countAt,
  type MemberTail,
  memberTailOf,
  reducibleBytes,
  summarize,
} from "./member_tail.ts";
import type { MessageOf, PeerMessage } from "./messages.ts";
import type { ReplicationLimits } from "./settings.ts";
import type { Restarts } from "./restarts.ts";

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
  /** Requests for the batch that got no response, counted like `retries`. */
  attempts: number;
}

/** The approximate heap size of a `TailBatch`. */
const tailBatchBytes = 80;

/** The part of the tail that earlier rounds have replicated, and what the seal records about it. */
interface Prefix {
  readonly end: number;
  /** The nodes whose responses it relies on. */
  readonly nodes: ReadonlySet<NodeId>;
  readonly spares: ReadonlySet<NodeId>;
  readonly sparesFrom: number;
  readonly replicasMin: number;
  readonly isUnclean: boolean;
}

const noPrefix: Prefix = {
  end: 0,
  nodes: new Set(),
  spares: new Set(),
  sparesFrom: 0,
  replicasMin: Infinity,
  isUnclean: false,
};

/** What all recoveries of a node keep. None of them ever waits for the memory of another. */
export interface RecoveryMemory {
  /** Batches. From `recoveryBytesMax` on, each recovery copies one at a time without keeping it. */
  bytes: number;
  /** Digests and tails that are longer than a summary. At most `recoveryOffsetBytesMax`. */
  offsetBytes: number;
  /** The recoveries that hold `offsetBytes`, oldest first. */
  readonly holders: Set<EpochRecovery>;
}

/** After this many requests without a response, recovery stops relying on a node. */
const attemptsMax = 5;
/** Sealing can wait forever, so after this many retries it gives up its batches if memory is short. */
const sealingRetriesMax = 10 * attemptsMax;

/**
 * With `lossPossible`, no member has the next batch but too few can prove that it was never
 * committed. With `partial`, a summary omits the next batch, so the epoch may end later.
 */
type Decision =
  | { readonly kind: "undecided" }
  | { readonly kind: "end" | "partial"; readonly end: number; readonly lossPossible: boolean };

export class EpochRecovery {
  private readonly slot: Slot;
  private readonly by: number;
  private readonly target: EpochRecord;
  private readonly durability: Durability;
  private readonly limits: ReplicationLimits;
  private readonly offline: ReadonlySet<NodeId>;
  private readonly memory: RecoveryMemory;
  private readonly restarts: Restarts;
  /** When the end was first known only through the absences of restarted members. */
  private unconfirmedAt: number | null = null;
  /** The nodes of the recovering epoch. None of them drops the partition while that is current. */
  private readonly spareCandidates: readonly NodeId[];
  private epochs: PartitionEpochs;
  /** Retries in the state `repairing`. One that a link's grace has held back counts as several. */
  private retries = 0;
  /** Consecutive retries in the state `sealing`, since a batch last arrived. */
  private sealingRetries = 0;
  private readonly responses = new Map<NodeId, MemberTail>();
  /** Summaries omit its batches, so `responses` must be cleared when it is discarded. */
  private prefix = noPrefix;
  private tail: TailBatch[] = [];
  /** Replaces `responses` and `tail` in the state `committing`. */
  private seal: Seal | null = null;
  private end = -1;
  /** `end` is only the end of this round. */
  private isPartial = false;
  /** This recovery's part of `memory.offsetBytes`. */
  private offsetBytes = 0;
  private lossPossible = false;
  private isResigning = false;
  private state: "sealing" | "repairing" | "committing" = "sealing";
  private sentAt = -Infinity;
  /** The time from `sentAt` to the last tick that did not retry. */
  private heldMs = 0;
  /** Follows the last request to each node since `sentAt`. No retry counts while one is in transit. */
  private readonly waits = new Map<NodeId, PeerWait>();

  constructor(
    slot: Slot,
    by: number,
    target: EpochRecord,
    epochs: PartitionEpochs,
    limits: ReplicationLimits,
    offline: ReadonlySet<NodeId>,
    memory: RecoveryMemory,
    restarts: Restarts,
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
    this.restarts = restarts;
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
    this.clear();
  }

  private clear(): void {
    this.responses.clear();
    this.prefix = noPrefix;
    this.setTail([]);
    this.setOffsetBytes(0);
  }

  private setOffsetBytes(bytes: number): void {
    this.memory.offsetBytes += bytes - this.offsetBytes;
    this.offsetBytes = bytes;
    if (bytes > 0) this.memory.holders.add(this);
    else this.memory.holders.delete(this);
  }

  /** Takes memory from the oldest recoveries, which are the most likely to be stuck. */
  private chargeOffsets(): void {
    const { repairsInFlightMax: countMax, recoveryOffsetBytesMax } = this.limits;
    let bytes = this.tail.length > countMax ? this.tail.length * tailBatchBytes : 0;
    for (const response of this.responses.values()) bytes += reducibleBytes(response, countMax);
    this.setOffsetBytes(bytes);
    for (const holder of this.memory.holders) {
      if (this.memory.offsetBytes <= recoveryOffsetBytesMax) return;
      holder.releaseOffsets();
    }
  }

  /** If the shortened tail has enough replicas already, the next retry ends the round. */
  releaseOffsets(): void {
    const countMax = this.limits.repairsInFlightMax;
    const { placement } = this.target;
    for (const [node, response] of this.responses)
      this.responses.set(node, summarize(response, placement, this.prefix.end, countMax));
    const firstDropped = this.tail[countMax];
    if (firstDropped !== undefined) this.endRoundAt(firstDropped.base);
    this.setTail(this.tail.slice(0, countMax));
    this.setOffsetBytes(0);
  }

  private endRoundAt(end: number): void {
    this.end = end;
    this.isPartial = true;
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
    const needsRestart = this.state === "sealing" || this.isPartial || this.prefix.end > 0;
    if (wasClean && this.abandoned !== undefined && needsRestart) this.restart(effects);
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

  /** The seal of an unclean recovery lowers the epoch's write quorum to 1. */
  private get isUnclean(): boolean {
    return this.lossPossible && this.abandoned !== undefined;
  }

  /** Returns true if it sent or repeated its requests. */
  tick(now: number, effects: ReplicationEffects): boolean {
    let idleMs = now - this.sentAt;
    for (const wait of this.waits.values()) idleMs = Math.min(idleMs, wait.idleMs());
    if (idleMs < this.limits.retryIntervalMs) {
      this.heldMs = now - this.sentAt;
      return false;
    }
    const count = this.retryCountOf(idleMs, now - this.sentAt);
    this.sentAt = now;
    this.heldMs = 0;
    this.waits.clear();
    this.sealingRetries = this.state === "sealing" ? this.sealingRetries + 1 : 0;
    if (this.sealingRetries >= sealingRetriesMax && !this.hasMemory) {
      this.sealingRetries = 0;
      for (const batch of this.tail) this.setReplica(batch, null);
    }
    if (this.state === "repairing") this.countRetries(count);
    if (this.state === "repairing" && this.retries >= attemptsMax && this.abandoned !== undefined)
      this.lossPossible = true;
    if (this.isResigning || this.needsNewSpares(count)) {
      effects.propose({ kind: "resign", slot: this.slot, epoch: leaderEpoch(this.by) });
      return true;
    }
    if (this.state === "sealing") this.sendSeals(effects);
    if (this.state === "sealing" && this.unconfirmedAt !== null) this.decide(effects);
    if (this.state === "repairing" && !this.dropUnreachable(effects))
      this.replicateTail(effects, true);
    if (this.state === "committing") this.propose(effects);
    return true;
  }

  /**
   * Outside a rack, each retry waits for a round trip, or for a retransmission (ADR 360). It counts for the
   * retries that would have fit into that time, so that a silent node is given up as soon as in a rack. A
   * transfer or a late tick adds little, and one lost message is never enough.
   */
  private retryCountOf(idleMs: number, elapsedMs: number): number {
    const { retryIntervalMs } = this.limits;
    if (this.heldMs < retryIntervalMs) return 1;
    const ms = Math.min(idleMs + roundTripMsMax, this.heldMs + retryIntervalMs / 10, elapsedMs);
    return Math.min(ms / retryIntervalMs, attemptsMax - 1);
  }

  private countRetries(count: number): void {
    this.retries += count;
    if (count === 1) return;
    // The repeated request adds the remaining 1.
    for (const batch of this.tail) if (batch.attempts > 0) batch.attempts += count - 1;
  }

  /** A node that joined the placement after this epoch began can be a spare only in the next one. */
  private needsNewSpares(addedRetries: number): boolean {
    if (this.state !== "repairing") return false;
    const period = 2 * attemptsMax;
    if (this.retries < period || this.retries % period >= addedRetries) return false;
    return nodesetOf(this.epochs.placement.table).some(
      (node) => !this.spareCandidates.includes(node) && !this.offline.has(node),
    );
  }

  private sendSeals(effects: ReplicationEffects): void {
    const slot = this.slot;
    const by = leaderEpoch(this.by);
    const target = this.target.epoch;
    for (const to of nodesetOf(this.target.placement.table))
      if (!this.responses.has(to)) this.send(to, { kind: "seal", slot, by, target }, effects);
  }

  private send(to: NodeId, message: PeerMessage, effects: ReplicationEffects): void {
    effects.send(to, message);
    const wait = effects.watch(to);
    if (wait !== null) this.waits.set(to, wait);
  }

  receive(from: NodeId, message: Response, effects: ReplicationEffects): void {
    if (message.by !== this.by) return;
    switch (message.kind) {
      case "sealed":
        if (message.target !== this.target.epoch || this.state === "committing") return;
        this.responses.set(from, memberTailOf(message));
        if (this.state === "sealing") this.waits.delete(from);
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
    if (nodesetOf(this.target.placement.table).includes(node))
      this.unconfirmedAt &&= this.restarts.now;
    const hadResponded = this.responses.delete(node);
    for (const index of this.tail.keys()) this.setStored(index, node, false);
    if (this.prefix.nodes.has(node)) this.restart(effects);
    else if (hadResponded && this.state === "repairing") this.reseal(effects);
  }

  private restart(effects: ReplicationEffects): void {
    this.prefix = noPrefix;
    this.responses.clear();
    this.reseal(effects);
  }

  private reseal(effects: ReplicationEffects): void {
    this.state = "sealing";
    this.sendSeals(effects);
    this.decide(effects);
  }

  private decide(effects: ReplicationEffects): void {
    if (this.state === "sealing") this.repairIfDecided(effects);
    this.chargeOffsets();
  }

  private repairIfDecided(effects: ReplicationEffects): void {
    const from = this.committedEnd();
    const decision = this.findEnd(from);
    if (decision.kind === "undecided") return;
    this.end = decision.end;
    this.isPartial = decision.kind === "partial";
    this.lossPossible = decision.lossPossible || this.prefix.isUnclean;
    this.setTail(this.tailFrom(from, decision.end));
    this.state = "repairing";
    this.replicateTail(effects);
  }

  /** Every offset below the result is known to be committed, or was replicated in an earlier round. */
  private committedEnd(): number {
    let from = Math.max(this.target.start, this.epochs.logStart);
    for (const { highWatermark } of this.responses.values()) from = Math.max(from, highWatermark);
    return Math.max(from, this.prefix.end);
  }

  /**
   * Walks up the offsets, checking each against its copyset's digests. A stale leader may still
   * reach other copysets, but it commits in order, so the first proven hole stops it.
   */
  private findEnd(from: number): Decision {
    const { placement } = this.target;
    const { abandoned } = this;
    for (let at = from; ;) {
      const copyset = copysetIndex(placement, at);
      let records = 0;
      let absent = 0;
      let responded = 0;
      let isOmitted = false;
      for (let position = 0; position < placement.table.width; position += 1) {
        const node = memberAt(placement.table, copyset, position);
        const response = this.responses.get(node);
        if (response === undefined && abandoned?.includes(node) === true) responded += 1;
        if (response === undefined) continue;
        responded += 1;
        const count = countAt(response, at);
        if (count > 0) records = count;
        else if (at >= response.omittedFrom) isOmitted = true;
        else if (!response.limbo) absent += 1;
      }
      if (records > 0) {
        at += records;
        continue;
      }
      if (absent >= negativeQuorum(placement) && this.confirmAbsence(at, isOmitted))
        return { kind: "end", end: at, lossPossible: false };
      if (isOmitted) return { kind: "partial", end: at, lossPossible: false };
      // If every member has responded and none has the batch, waiting cannot help.
      const isWaiting = responded < placement.table.width;
      if (isWaiting || !this.canAcceptLoss) return { kind: "undecided" };
      return { kind: "end", end: at, lossPossible: true };
    }
  }

  /** Whether enough absences at `at` are reliable, or no other member can contradict them (restarts.ts). */
  private confirmAbsence(at: number, isOmitted: boolean): boolean {
    const { restarts, responses } = this;
    const { placement } = this.target;
    const members = copysetAt(placement, at);
    const needed = negativeQuorum(placement);
    const evidenceFrom = (node: NodeId): Evidence => {
      const response = responses.get(node);
      if (response === undefined || at >= response.omittedFrom) return "none";
      return evidenceOf(!response.limbo, response.isProven);
    };
    const isAnyAwaited = (): boolean => {
      // The decision relies on the members that have been running the longest.
      const absent = members.filter((node) => evidenceFrom(node) !== "none");
      const times = Float64Array.from(absent, (node) => restarts.timeOf(node)).sort();
      const since = (this.unconfirmedAt ??= restarts.now);
      const isAwaited = (node: NodeId): boolean =>
        !responses.has(node) && restarts.isAwaited(node, since, elementAt(times, needed - 1));
      return isOmitted || members.some(isAwaited);
    };
    return isAbsenceBelieved(
      evidenceFrom,
      (counts) => members.filter(counts).length >= needed,
      isAnyAwaited,
    );
  }

  /** Ends the round at a batch that needs a replica but is known only as part of a run. */
  private tailFrom(from: number, end: number): TailBatch[] {
    const { placement } = this.target;
    const previous = new Map(this.tail.map((batch) => [batch.base, batch]));
    const tail: TailBatch[] = [];
    for (let at = from; at < end;) {
      const copyset = copysetIndex(placement, at);
      const base = offset(at);
      const storedOn = new Set(previous.get(base)?.storedOn);
      let count = previous.get(base)?.count ?? Infinity;
      let isBatch = previous.has(base);
      for (const [node, response] of this.responses) {
        if (positionOf(placement.table, copyset, node) < 0) continue;
        const records = countAt(response, at);
        if (records === 0) continue;
        storedOn.add(node);
        count = Math.min(count, records);
        isBatch ||= at < response.runsFrom;
      }
      assert(count < Infinity, "the tail has no hole below its end");
      at += count;
      if (storedOn.size >= placement.writeQuorum && !previous.has(base)) continue;
      if (!isBatch) {
        this.endRoundAt(base);
        break;
      }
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
   * Works on a window of the oldest batches that lack a write quorum, and ends the round if none does.
   *
   * Each acknowledgment calls this to start the next batch. If it also repeated the others, their
   * duplicate acknowledgments would multiply the messages in every round trip.
   */
  private replicateTail(effects: ReplicationEffects, isRetry = false): void {
    let isDone = true;
    let windowCount = 0;
    for (const batch of this.isUnclean ? [] : this.tail) {
      if (batch.storedOn.size >= this.target.placement.writeQuorum) continue;
      const isEnough = batch.storedOn.size >= this.loweredQuorum;
      // An online node may never store the batch either, for example with a full disk.
      const isBlocked = this.isBlocked(batch) || (isEnough && this.retries >= 2 * attemptsMax);
      if (isBlocked) this.setReplica(batch, null);
      if (isBlocked && isEnough) continue;
      isDone = false;
      // A blocked batch keeps its place in the window, or each retry would visit the whole tail.
      if (windowCount === this.limits.repairsInFlightMax) {
        this.limits.portions?.onLimit?.("recoveryRepairs");
        break;
      }
      windowCount += 1;
      if (isBlocked || (batch.isInFlight && !isRetry)) continue;
      if (batch.replica !== null) {
        batch.isInFlight = true;
        this.replicate(batch, batch.replica, effects);
        // Its members may never store it, and a late batch of another recovery needs the memory.
        if (isRetry && !this.hasMemory) this.setReplica(batch, null);
        continue;
      }
      // The leader must read the batch first. Without memory it reads only the oldest one in the
      // window, so that every recovery advances.
      const isOldest = windowCount === 1;
      batch.isInFlight = isOldest || this.hasMemory;
      if (batch.isInFlight) this.requestBatch(batch, effects);
    }
    if (isDone) this.finishRound(effects);
  }

  private finishRound(effects: ReplicationEffects): void {
    const prefix = this.extendedPrefix();
    this.clear();
    if (this.isPartial) {
      this.prefix = prefix;
      return this.reseal(effects);
    }
    this.state = "committing";
    this.waits.clear();
    this.seal = this.buildSeal(prefix);
    this.propose(effects);
  }

  /** The topic's current write quorum, but at least a majority, which repair needs to finish. */
  private get loweredQuorum(): number {
    const majority = Math.floor(this.target.placement.table.width / 2) + 1;
    return Math.max(majority, this.epochs.placement.writeQuorum);
  }

  /** Whether only offline nodes could store the batch, and they have had time to respond. */
  private isBlocked({ base, storedOn }: TailBatch): boolean {
    if (this.retries < attemptsMax) return false;
    return [...copysetAt(this.target.placement, base), ...this.spareCandidates].every(
      (node) => storedOn.has(node) || this.offline.has(node),
    );
  }

  private requestBatch(batch: TailBatch, effects: ReplicationEffects): void {
    const { base, storedOn } = batch;
    const end = offset(base + batch.count);
    batch.attempts += 1;
    const slot = this.slot;
    const by = leaderEpoch(this.by);
    const { epoch } = this.target;
    for (const to of storedOn)
      this.send(to, { kind: "batch-request", slot, epoch, base, end, by, bytesMax: 0 }, effects);
  }

  private replicate(
    { base, storedOn }: TailBatch,
    replica: ReplicaBatch,
    effects: ReplicationEffects,
  ): void {
    const members = copysetAt(this.target.placement, base);
    const spares = this.chooseSpares(members, storedOn, effects);
    for (const to of [...members, ...spares]) {
      if (storedOn.has(to)) continue;
      const message: PeerMessage = {
        kind: "recovery-store",
        slot: this.slot,
        by: leaderEpoch(this.by),
        target: this.target.epoch,
        base,
        count: replica.count,
        checksum: replica.checksum,
        batch: replica.batch,
      };
      this.send(to, message, effects);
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
    const apart: NodeId[] = [];
    const together: NodeId[] = [];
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
    // Keep a late batch: one that takes longer than `attemptsMax` retries to read always arrives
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
    const { offsetBytes } = this.memory;
    assert(offsetBytes <= this.limits.recoveryOffsetBytesMax, "recoveries keep bounded offsets");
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

  /** Call once the tail has enough replicas. Returns the prefix that includes it. */
  private extendedPrefix(): Prefix {
    const { placement } = this.target;
    const nodes = new Set([...this.prefix.nodes, ...this.responses.keys()]);
    const spares = new Set(this.prefix.spares);
    let { sparesFrom, replicasMin } = this.prefix;
    for (const { base, storedOn } of this.tail) {
      for (const node of storedOn) nodes.add(node);
      replicasMin = Math.min(replicasMin, storedOn.size);
      const outsiders = storedOn.difference(new Set(copysetAt(placement, base)));
      if (outsiders.size === 0 || storedOn.size - outsiders.size >= placement.writeQuorum) continue;
      if (spares.size === 0) sparesFrom = base;
      for (const node of outsiders) spares.add(node);
    }
    return { end: this.end, nodes, spares, sparesFrom, replicasMin, isUnclean: this.isUnclean };
  }

  private buildSeal({ spares, sparesFrom, replicasMin }: Prefix): Seal {
    const { placement } = this.target;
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
