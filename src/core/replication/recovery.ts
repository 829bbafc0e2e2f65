// Seals the previous leader's epoch: fences its members, finds its end offset, brings every batch
// below that to W replicas, and commits the end to the metadata. Only then does the next epoch
// open.
//
// States: sealing (waiting for digests) -> repairing (some batches have fewer than W replicas) ->
// committing (end proposed). If a member loses a batch that it reported, recovery returns to
// sealing.
//
// Invariants: the end is the first offset that so many members of its copyset report absent that
// fewer than W remain; a member in limbo never counts as absent; nothing below any member's high
// watermark is truncated; the end is proposed only when every batch below it has W durable
// replicas.

import { f64At } from "../../base/arrays.ts";
import type { BatchCopy } from "../../base/replica_batch.ts";
import { assert } from "../../base/assert.ts";
import { memberAt, negativeQuorum, nodesetOf, positionOf, rowOf } from "../../base/copyset.ts";
import { type Durability, type EpochRecord, type PartitionEpochs } from "../../base/epochs.ts";
import { leaderEpoch, type NodeId, type Offset, offset, type Slot } from "../../base/ids.ts";
import type { ReplicationEffects } from "./effects.ts";
import { digestStride, type MessageOf } from "./messages.ts";
import type { ReplicationLimits } from "./settings.ts";

type Sealed = MessageOf<"sealed">;
type Answer = MessageOf<"sealed" | "recovery-stored" | "copied" | "preempted">;

/** A batch at or above the best known high watermark. */
interface TailBatch {
  readonly base: Offset;
  readonly count: number;
  /** Members that store the batch durably. */
  readonly holders: Set<NodeId>;
  copy: BatchCopy | null;
  /** Requests for the batch that got no response. */
  asks: number;
}

/** After this many requests, a member's seal response is discarded. */
const asksMax = 5;

/**
 * With `lossPossible`, no member has the next batch but too few can prove that it was never
 * committed.
 */
type Verdict =
  | { readonly kind: "undecided" }
  | { readonly kind: "end"; readonly end: number; readonly isGivenUp: boolean };

export class Recovery {
  private readonly slot: Slot;
  private readonly by: number;
  private readonly target: EpochRecord;
  private readonly durability: Durability;
  private readonly logStart: number;
  private readonly limits: ReplicationLimits;
  private readonly answers = new Map<NodeId, Sealed>();
  private tail: TailBatch[] = [];
  private end = -1;
  private isGivenUp = false;
  private lossAccepted = false;
  private resigns = false;
  private state: "sealing" | "repairing" | "committing" = "sealing";
  private askedAt = -Infinity;

  constructor(
    slot: Slot,
    by: number,
    target: EpochRecord,
    of: PartitionEpochs,
    limits: ReplicationLimits,
  ) {
    assert(target.start >= 0 && target.end < 0, "recovery targets the unsealed epoch");
    assert(target.epoch < by, "an epoch is sealed by a later one");
    this.slot = slot;
    this.by = by;
    this.target = target;
    this.durability = of.durability;
    this.logStart = of.logStart;
    this.limits = limits;
  }

  get epoch(): number {
    return this.by;
  }

  /**
   * Stops waiting for unresponsive members, because an operator has declared them permanently lost.
   */
  acceptLoss(effects: ReplicationEffects): void {
    this.lossAccepted = true;
    this.decide(effects);
  }

  /** Returns true if it sent or repeated its requests. */
  tick(now: number, effects: ReplicationEffects): boolean {
    if (now - this.askedAt < this.limits.askAgainMs) return false;
    this.askedAt = now;
    if (this.resigns) {
      effects.propose({ kind: "resign", slot: this.slot, epoch: leaderEpoch(this.by) });
      return true;
    }
    if (this.state === "sealing") this.askMembers(effects);
    if (this.state === "repairing" && !this.passOver(effects)) this.repair(effects);
    if (this.state === "committing") this.propose(effects);
    return true;
  }

  private askMembers(effects: ReplicationEffects): void {
    const question = { kind: "seal", slot: this.slot } as const;
    const [by, target] = [leaderEpoch(this.by), this.target.epoch];
    for (const to of nodesetOf(this.target.placement.table))
      if (!this.answers.has(to)) effects.send(to, { ...question, by, target });
  }

  receive(from: NodeId, message: Answer, effects: ReplicationEffects): void {
    if (message.by !== this.by) return;
    switch (message.kind) {
      case "sealed":
        if (message.target !== this.target.epoch || this.state === "committing") return;
        this.answers.set(from, message);
        return this.decide(effects);
      case "recovery-stored":
        return this.stored(from, message.base, effects);
      case "copied":
        return this.copied(from, message.base, message.copy, effects);
      case "preempted":
        // A later recovery or a restart with data loss raised the fence. This epoch cannot finish
        // either way, so the controller has to assign a new one.
        this.resigns = true;
        effects.propose({ kind: "resign", slot: this.slot, epoch: leaderEpoch(this.by) });
    }
  }

  /** Discards the responses of a node that has restarted and may have lost data. */
  forget(node: NodeId, effects: ReplicationEffects): void {
    if (this.state === "committing") return;
    const hadAnswer = this.answers.delete(node);
    for (const batch of this.tail) batch.holders.delete(node);
    if (hadAnswer && this.state === "repairing") this.reseal(effects);
  }

  private reseal(effects: ReplicationEffects): void {
    this.state = "sealing";
    this.askMembers(effects);
    this.decide(effects);
  }

  private decide(effects: ReplicationEffects): void {
    if (this.state !== "sealing") return;
    const from = this.lowestEnd();
    const verdict = this.judgeTail(from);
    if (verdict.kind === "undecided") return;
    this.end = verdict.end;
    this.isGivenUp = verdict.isGivenUp;
    this.tail = this.tailFrom(from, verdict.end);
    this.state = "repairing";
    this.repair(effects);
  }

  /** Every offset below the result is known to be committed. */
  private lowestEnd(): number {
    let from = Math.max(this.target.start, this.logStart);
    for (const { highWatermark } of this.answers.values()) from = Math.max(from, highWatermark);
    return from;
  }

  /**
   * Walks up the offsets, checking each against its copyset's digests. A stale leader may still
   * reach other copysets, but it commits in order, so the first proven hole stops it.
   */
  private judgeTail(from: number): Verdict {
    const { placement } = this.target;
    for (let at = from; ; ) {
      const row = rowOf(placement, at);
      let held = 0;
      let absent = 0;
      let answered = 0;
      for (let position = 0; position < placement.table.width; position += 1) {
        const answer = this.answers.get(memberAt(placement.table, row, position));
        if (answer === undefined) continue;
        answered += 1;
        const count = countAt(answer.digest, at);
        if (count > 0) held = count;
        else if (!answer.limbo) absent += 1;
      }
      if (held > 0) {
        at += held;
        continue;
      }
      if (absent >= negativeQuorum(placement)) return { kind: "end", end: at, isGivenUp: false };
      // If every member has responded and none has the batch, waiting cannot help.
      const isSilent = answered < placement.table.width && !this.lossAccepted;
      const mayGiveUp = this.durability === "os" || this.lossAccepted;
      if (isSilent || !mayGiveUp) return { kind: "undecided" };
      return { kind: "end", end: at, isGivenUp: true };
    }
  }

  private tailFrom(from: number, end: number): TailBatch[] {
    const { placement } = this.target;
    const copies = new Map(this.tail.map((batch) => [batch.base, batch]));
    const tail: TailBatch[] = [];
    for (let at = from; at < end; ) {
      const row = rowOf(placement, at);
      const holders = new Set(copies.get(offset(at))?.holders);
      let count = 0;
      for (const [node, { digest }] of this.answers) {
        if (positionOf(placement.table, row, node) < 0) continue;
        const held = countAt(digest, at);
        if (held === 0) continue;
        holders.add(node);
        count = held;
      }
      assert(count > 0, "the tail has no hole below its end");
      const copy = copies.get(offset(at))?.copy ?? null;
      tail.push({ base: offset(at), count, holders, copy, asks: 0 });
      at += count;
    }
    return tail;
  }

  /**
   * Returns true after discarding the responses of members that became unreachable before sending a
   * batch that only they have. It is truncated if the rest of its copyset reports it absent.
   */
  private passOver(effects: ReplicationEffects): boolean {
    const lost = this.tail.find(({ copy, asks }) => copy === null && asks >= asksMax);
    if (lost === undefined) return false;
    for (const node of lost.holders) this.answers.delete(node);
    lost.holders.clear();
    this.reseal(effects);
    return true;
  }

  private repair(effects: ReplicationEffects): void {
    let isDone = true;
    let asked = 0;
    for (const batch of this.tail) {
      if (batch.holders.size >= this.target.placement.writeQuorum) continue;
      isDone = false;
      if (asked === this.limits.repairsInFlightMax) break;
      asked += 1;
      if (batch.copy === null) this.askForCopy(batch, effects);
      else this.storeCopy(batch, batch.copy, effects);
    }
    if (!isDone) return;
    this.state = "committing";
    this.propose(effects);
  }

  private askForCopy(batch: TailBatch, effects: ReplicationEffects): void {
    const { base, holders } = batch;
    batch.asks += 1;
    const { slot, by } = this;
    const { epoch } = this.target;
    for (const to of holders)
      effects.send(to, { kind: "copy-out", slot, epoch, base, by: leaderEpoch(by) });
  }

  private storeCopy(
    { base, holders }: TailBatch,
    copy: BatchCopy,
    effects: ReplicationEffects,
  ): void {
    const { table } = this.target.placement;
    const row = rowOf(this.target.placement, base);
    for (let position = 0; position < table.width; position += 1) {
      const to = memberAt(table, row, position);
      if (holders.has(to)) continue;
      effects.send(to, {
        kind: "recovery-store",
        slot: this.slot,
        by: leaderEpoch(this.by),
        target: this.target.epoch,
        base,
        count: copy.count,
        checksum: copy.checksum,
        batch: copy.batch,
      });
    }
  }

  private copied(
    from: NodeId,
    base: Offset,
    copy: BatchCopy | null,
    effects: ReplicationEffects,
  ): void {
    const batch =
      this.state === "repairing" ? this.tail.find((one) => one.base === base) : undefined;
    if (batch === undefined || batch.copy !== null) return;
    if (copy !== null) {
      // The message's bytes are valid only during this step.
      batch.copy = { ...copy, batch: new Uint8Array(copy.batch) };
      this.storeCopy(batch, batch.copy, effects);
      return;
    }
    // The member has lost a batch that it listed, so its digest is no longer valid.
    batch.holders.delete(from);
    this.answers.delete(from);
    this.reseal(effects);
  }

  private stored(from: NodeId, base: Offset, effects: ReplicationEffects): void {
    const batch =
      this.state === "repairing" ? this.tail.find((one) => one.base === base) : undefined;
    if (batch === undefined) return;
    const row = rowOf(this.target.placement, base);
    if (positionOf(this.target.placement.table, row, from) < 0) return;
    batch.holders.add(from);
    if (batch.holders.size >= this.target.placement.writeQuorum) this.repair(effects);
  }

  assertInvariants(): void {
    if (this.state === "sealing") return;
    assert(this.end >= this.target.start, "an epoch does not end before its start");
    const last = this.tail.at(-1);
    assert(last === undefined || last.base + last.count === this.end, "the tail reaches the end");
    const canLose = this.durability === "os" || this.lossAccepted;
    assert(canLose || !this.isGivenUp, "synced batches are abandoned only by an operator");
  }

  private propose(effects: ReplicationEffects): void {
    effects.propose({
      kind: "commit-seal",
      slot: this.slot,
      target: this.target.epoch,
      by: leaderEpoch(this.by),
      end: offset(this.end),
      lossPossible: this.isGivenUp,
    });
  }
}

/** Returns the record count of the digest's batch at this base offset, or 0 if there is none. */
function countAt(digest: Float64Array, base: number): number {
  for (let at = 0; at < digest.length; at += digestStride)
    if (digest[at] === base) return f64At(digest, at + 1);
  return 0;
}
