// The leader of one partition in one open epoch. It assigns offsets, sends each batch to every member
// of the batch's copyset, and commits in offset order once W members have acknowledged. It has no
// durable state.
//
// A soft bump continues the same leader in the next epoch, for example to change the placement:
//
//   open -> draining (wait for uncommitted batches) -> frozen (bump proposed) -> open
//
// Any other epoch change ends this leader.
//
// Invariants: an epoch has at most one leader that appends; the high watermark advances over contiguous
// batches that W distinct members of their copyset have stored; a bump is proposed exactly at the high
// watermark; nothing commits while frozen.

import { countLeading, dropFirst, elementAt } from "../../base/arrays.ts";
import { assert } from "../../base/assert.ts";
import {
  blockOf,
  hasMember,
  isSoleMember,
  memberAt,
  nodesetOf,
  type Placement,
  positionOf,
  copysetAt,
  copysetCount,
  copysetIndex,
  samePlacement,
} from "../../contracts/log/copyset.ts";
import {
  type EpochRecord,
  epochRecord,
  type GapReason,
  type PartitionEpochs,
} from "../../contracts/log/epochs.ts";
import { type LeaderEpoch, type NodeId, type Offset, offset, type Slot } from "../../base/ids.ts";
import {
  arrivingMsMax,
  batchOverheadBytes,
  diskStallMs,
  tightQuorumResignAfterMs,
} from "../../limits/limits.ts";
import type { AppendWaiter, ReplicationEffects } from "./effects.ts";
import type { MessageOf } from "./messages.ts";
import { type SendWindows, unsent } from "./send_windows.ts";
import type { ReplicationLimits } from "./settings.ts";

/** A batch that some member of its copyset has not acknowledged yet. */
interface InFlight {
  readonly base: Offset;
  readonly end: Offset;
  readonly checksum: number;
  /** Null if this node is the sole replica and has already staged the batch. */
  readonly batch: Uint8Array | null;
  readonly bytes: number;
  /** How long the write quorum took. The other members may take as long again before they lag. */
  commitMs: number;
  readonly waiter: AppendWaiter | null;
  epoch: LeaderEpoch;
  placement: Placement;
  /** Its index in the placement's table. */
  copyset: number;
  /** One bit per copyset position; set by `stored`, cleared when that member registers again. */
  acks: number;
  /** By copyset position: the batch's mark in that member's send window, or `unsent`. */
  marks: number[];
  firstSentAt: number;
  sentAt: number;
  /** Its timeouts count from here; see `SendWindows.progressAt`. At least `firstSentAt`. */
  progressAt: number;
  /** A member has lost it, so a further copy does not start its timeouts over. */
  wasResent: boolean;
}

/**
 * A member may lack committed batches of the open epoch in [from, to), because the leader dropped them
 * unacknowledged or the member restarted. A `catch-up-request` that reaches `to` removes the entry.
 */
interface Missed {
  readonly from: Offset;
  readonly to: Offset;
  /** A restart alone is not reported as a gap. */
  readonly isReported: boolean;
  readonly firstAt: number;
  /** The end of the member's send window at its latest miss. */
  readonly mark: number;
}

export interface LagObserver {
  /** The node has yet to store about this many committed bytes of one partition, sent `ageMs` ago. */
  onBehind(node: NodeId, bytes: number, ageMs: number): void;
  onMissed(node: NodeId): void;
}

const noNodes: readonly NodeId[] = [];

export class Leader {
  private readonly node: NodeId;
  private readonly incarnation: number;
  private readonly slot: Slot;
  private readonly limits: ReplicationLimits;
  private readonly windows: SendWindows;
  private readonly incarnations: ReadonlyMap<NodeId, number>;
  /** In offset order. The first `committedCount` are retained only for slower members. */
  private readonly window: InFlight[] = [];
  private committedCount = 0;
  /** Retained bytes of uncommitted batches. */
  bytesInFlight = 0;
  /** Retained bytes of committed batches. */
  bytesHeld = 0;
  /** Members too far behind to retain batches for. Any acknowledgment removes a member. */
  private lagging: readonly NodeId[] = noNodes;
  private readonly missed = new Map<NodeId, Missed>();
  private start: Offset;
  private epoch: LeaderEpoch;
  private placement: Placement;
  /** Whether `placement` has only this node. */
  isSoleReplica: boolean;
  /** The next offset to assign. Raised by `append`. */
  private next: Offset;
  /** Raised by `stored` messages, never past `next`. It does not change while frozen. */
  private highWatermark: Offset;
  private state: "open" | "draining" | "frozen" = "open";
  /** While draining: how long commits may stall before the leader freezes without them. */
  private drainMs = 0;
  private proposedAt = -Infinity;
  private committedAt: number;
  /** The last tick at which commits were stalled and no write quorum was online. */
  private quorumOfflineAt = -Infinity;
  /** The high watermark in the last `release` message. */
  private releasedHighWatermark = -1;
  private releasedAt: number;
  /** Members whose consumers wait, with the high watermark at their probe. Null until the first. */
  private readers: Map<NodeId, Offset> | null = null;

  constructor(
    node: NodeId,
    slot: Slot,
    record: EpochRecord,
    limits: ReplicationLimits,
    windows: SendWindows,
    incarnations: ReadonlyMap<NodeId, number>,
    now: number,
  ) {
    assert(record.state === "open" && record.leader === node, "a leader starts in its open epoch");
    this.node = node;
    this.incarnation = record.leaderIncarnation;
    this.slot = slot;
    this.limits = limits;
    this.windows = windows;
    this.incarnations = incarnations;
    this.epoch = record.epoch;
    this.placement = record.placement;
    this.isSoleReplica = isSoleMember(record.placement.table, node);
    this.next = offset(record.start);
    this.highWatermark = this.next;
    this.start = this.next;
    // The seal in the metadata gives every member this high watermark.
    if (record.epoch > 1) this.releasedHighWatermark = this.next;
    this.committedAt = now;
    this.releasedAt = now;
  }

  get currentEpoch(): LeaderEpoch {
    return this.epoch;
  }
  get committedTo(): Offset {
    return this.highWatermark;
  }
  get end(): Offset {
    return this.next;
  }
  /** False while the epoch drains or is frozen for a bump. */
  get isAppending(): boolean {
    return this.state === "open";
  }
  get isFrozen(): boolean {
    return this.state === "frozen";
  }
  /** The estimated memory of the retained committed batches. */
  get heldSize(): number {
    return this.bytesHeld + this.committedCount * batchOverheadBytes;
  }
  get laggingCount(): number {
    return this.lagging.length;
  }
  isLagging(node: NodeId): boolean {
    return this.lagging.length > 0 && this.lagging.includes(node);
  }

  /** Whether the epoch is open and the in-flight window has capacity for a batch of this size. */
  canAppend(bytes: number): boolean {
    const { blocksInFlightMax, batchesInFlightMax, bytesInFlightMax } = this.limits;
    const { shift } = this.placement;
    const blocks = blockOf(shift, this.next) - blockOf(shift, this.highWatermark);
    return (
      this.isAppending &&
      blocks <= blocksInFlightMax &&
      this.window.length - this.committedCount < batchesInFlightMax &&
      (this.bytesInFlight === 0 || this.bytesInFlight + bytes <= bytesInFlightMax)
    );
  }

  /**
   * Assigns the next `count` offsets to a batch and sends it. Requires `canAppend`, unless `batch` is
   * null, which means that the sole replica has already staged it at `end`.
   */
  append(
    count: number,
    checksum: number,
    batch: Uint8Array | null,
    waiter: AppendWaiter | null,
    now: number,
    effects: ReplicationEffects,
  ): void {
    const bytes = batch === null ? 0 : batch.byteLength;
    if (batch === null)
      assert(this.isAppending && this.isSoleReplica, "only a sole replica skips sending");
    else assert(this.canAppend(bytes), "an append fits in the window");
    assert(count > 0, "a batch has records");
    const { next: base, epoch, placement } = this;
    const end = offset(base + count);
    this.next = end;
    if (base === this.highWatermark) this.committedAt = now;
    const entry = {
      base,
      end,
      checksum,
      batch,
      bytes,
      commitMs: 0,
      waiter,
      epoch,
      placement,
      copyset: copysetIndex(placement, base),
      acks: 0,
      marks: unsentMarks(placement),
      firstSentAt: now,
      sentAt: now,
      progressAt: now,
      wasResent: false,
    };
    this.window.push(entry);
    this.bytesInFlight += bytes;
    if (batch !== null) this.transmit(entry, now, effects);
  }

  receive(
    from: NodeId,
    message: MessageOf<"stored" | "backfilled" | "fenced-off" | "in-limbo">,
    now: number,
    effects: ReplicationEffects,
  ): void {
    if (message.kind === "stored" || message.kind === "backfilled")
      this.onStored(from, message, now, effects);
    // A rejection from before the last bump is stale.
    else if (message.epoch === this.epoch) this.freeze(now, effects);
  }

  private onStored(
    from: NodeId,
    message: MessageOf<"stored" | "backfilled">,
    now: number,
    effects: ReplicationEffects,
  ): void {
    if (this.isLagging(from)) this.lagging = this.lagging.filter((node) => node !== from);
    const lastBase = Math.max(message.base, message.kind === "stored" ? message.lastBase : 0);
    for (
      let index = countLeading(
        this.window.length,
        (i) => elementAt(this.window, i).base < message.base,
      );
      index < this.window.length;
      index += 1
    ) {
      const entry = elementAt(this.window, index);
      if (entry.base > lastBase) break;
      if (entry.epoch !== message.epoch) continue;
      // A batch stored below the member's fence must not count toward the write quorum.
      if (message.kind === "backfilled" && entry.end > this.highWatermark) return;
      const position = positionIn(entry, from);
      if (position < 0) continue;
      entry.acks |= 1 << position;
    }
    this.commit(now);
    this.evict(now, effects);
    if (this.state === "draining") this.freeze(now, effects, this.drainMs);
  }

  private commit(now: number): void {
    while (!this.isFrozen && this.committedCount < this.window.length) {
      const entry = elementAt(this.window, this.committedCount);
      if (bitCount(entry.acks) < entry.placement.writeQuorum) break;
      const { base, end, bytes, waiter } = entry;
      assert(base === this.highWatermark, "commits leave no hole");
      assert(entry.epoch === this.epoch, "a batch commits in the current epoch");
      this.highWatermark = end;
      this.committedAt = now;
      entry.commitMs = Math.min(now - entry.firstSentAt, diskStallMs);
      this.committedCount += 1;
      this.bytesInFlight -= bytes;
      this.bytesHeld += bytes;
      // No other member needs the high watermark, so batches staged in place cause no work in ticks.
      if (entry.batch === null) this.releasedHighWatermark = end;
      waiter?.committed(this.slot, base, end);
    }
  }

  /** Drops committed batches that only lagging members still need, and marks members as lagging. */
  private evict(now: number, effects: ReplicationEffects, heldBytesMax = Infinity): void {
    while (this.committedCount > 0) {
      const oldest = elementAt(this.window, 0);
      if (bitCount(oldest.acks) < oldest.placement.table.width) {
        const overdue = this.overdueReason(oldest, now, heldBytesMax);
        if (overdue === null && this.isAwaited(oldest)) return;
        for (const node of unacknowledgedBy(oldest)) {
          if (!this.isLagging(node)) this.lagging = [...this.lagging, node].sort((a, b) => a - b);
          if (this.missed.get(node)?.isReported !== true)
            effects.reportGap(
              this.slot,
              { node, from: oldest.base, epoch: oldest.epoch },
              overdue ?? "behind",
            );
          if (oldest.epoch !== this.epoch) continue;
          const { from = oldest.base, to = 0, firstAt = now } = this.missed.get(node) ?? {};
          this.missed.set(node, {
            from,
            to: offset(Math.max(to, oldest.end)),
            isReported: true,
            firstAt,
            mark: this.windows.lastMarkOf(node),
          });
        }
      } else oldest.waiter?.replicated?.();
      dropFirst(this.window, 1);
      this.committedCount -= 1;
      this.bytesHeld -= oldest.bytes;
    }
  }

  /** Null while the leader keeps the committed batch for the members that have yet to acknowledge it. */
  private overdueReason(entry: InFlight, now: number, heldBytesMax: number): GapReason | null {
    const { laggingMs, laggingBytesMax } = this.limits;
    if (now - entry.progressAt >= laggingMs + 2 * entry.commitMs) return "silent";
    if (now - entry.firstSentAt >= arrivingMsMax) return "slowLink";
    return this.bytesHeld > laggingBytesMax || this.heldSize > heldBytesMax ? "behind" : null;
  }

  /** Whether a member that is not lagging has yet to acknowledge the batch. */
  private isAwaited(entry: InFlight): boolean {
    if (this.lagging.length === 0) return true;
    return unacknowledgedBy(entry).some((node) => !this.isLagging(node));
  }

  /** Sends the batch to each member that has never been sent it, or has lost it. */
  private transmit(entry: InFlight, now: number, effects: ReplicationEffects): void {
    const { table } = entry.placement;
    const { copyset } = entry;
    for (let position = 0; position < table.width; position += 1)
      if (this.transmitTo(memberAt(table, copyset, position), position, entry, now, effects))
        entry.sentAt = now;
  }

  /** Returns whether the batch was sent. */
  private transmitTo(
    to: NodeId,
    position: number,
    entry: InFlight,
    now: number,
    effects: ReplicationEffects,
  ): boolean {
    const { epoch, base, end, checksum, batch, marks } = entry;
    if (batch === null || (entry.acks & (1 << position)) !== 0) return false;
    if (end <= this.highWatermark && this.isLagging(to)) return false;
    const previous = elementAt(marks, position);
    if (this.windows.isPending(to, previous)) return false;
    // A member may not know yet that the batch's epoch has ended. A high watermark from the next epoch
    // would expose that member's orphans.
    const highWatermark = epoch === this.epoch ? this.highWatermark : end;
    const { slot } = this;
    const count = end - base;
    const mark = this.windows.send(
      to,
      { kind: "store", slot, epoch, highWatermark, base, count, checksum, batch },
      entry.waiter?.owner ?? "",
      now,
      effects,
    );
    marks[position] = mark;
    entry.wasResent ||= previous > unsent;
    if (previous !== unsent && to !== this.node) this.windows.resentBytes += entry.bytes;
    return mark !== unsent;
  }

  /** The node's send window has opened. */
  sendWaiting(to: NodeId, now: number, effects: ReplicationEffects): void {
    for (const entry of this.window) {
      const position = positionIn(entry, to);
      if (position >= 0 && entry.marks[position] === unsent)
        this.transmitTo(to, position, entry, now, effects);
    }
  }

  /** Probes the members that have not acknowledged the batch, and notes its progress toward them. */
  private probe(entry: InFlight, now: number, effects: ReplicationEffects): void {
    const { table } = entry.placement;
    const { copyset, progressAt } = entry;
    for (let position = 0; position < table.width; position += 1) {
      if ((entry.acks & (1 << position)) !== 0) continue;
      const to = memberAt(table, copyset, position);
      const mark = elementAt(entry.marks, position);
      const linkAt = entry.wasResent
        ? this.windows.postpone(to, progressAt, now)
        : this.windows.progressAt(to, mark, progressAt, now);
      entry.progressAt = Math.max(entry.progressAt, linkAt);
      // An unsent batch waits for those of other partitions, whose leaders may have dropped them.
      const isWaiting = mark === unsent && entry.end > this.highWatermark;
      this.windows.probe(
        to,
        this.slot,
        isWaiting ? this.windows.lastMarkOf(to) : mark,
        now,
        effects,
      );
    }
  }

  /** False if a tick at `now` would have no effect, because every batch in flight is recent. */
  isDue(now: number): boolean {
    const { probeMs, laggingMs, leaderResignAfterMs } = this.limits;
    if (!this.isAppending || this.isReleaseUrgent || this.lagging.length > 0) return true;
    const waitedMs = now - (this.window[0]?.firstSentAt ?? now);
    return waitedMs >= Math.min(probeMs, laggingMs, leaderResignAfterMs);
  }

  tick(now: number, effects: ReplicationEffects, heldBytesMax = Infinity): void {
    if (this.state === "draining") this.freeze(now, effects, this.drainMs);
    if (this.isFrozen && now - this.proposedAt >= this.limits.retryIntervalMs)
      this.propose(now, effects);
    this.evict(now, effects, heldBytesMax);
    this.resend(now, effects);
    if (this.isReleaseUrgent && now - this.releasedAt >= this.limits.highWatermarkDelayMs)
      this.release(now, effects);
  }

  private resend(now: number, effects: ReplicationEffects): void {
    let hasResent = false;
    for (const entry of this.window) {
      if (entry.batch === null) continue;
      // A sole replica has rejected every batch after a dropped one. If each waited for its own
      // timeout, new batches would keep arriving after a hole, and the log would never catch up.
      if (hasResent && this.isSoleReplica) this.transmit(entry, now, effects);
      if (now - entry.sentAt < this.limits.probeMs) continue;
      this.probe(entry, now, effects);
      // Back off exponentially: the member may keep dropping the batch.
      const backoffMs = Math.max(this.limits.resendMs, entry.sentAt - entry.firstSentAt);
      if (now - entry.sentAt < backoffMs) continue;
      this.transmit(entry, now, effects);
      hasResent = true;
    }
  }

  /** Whether the members have been sent the high watermark, other than with a batch. */
  get isReleased(): boolean {
    return this.highWatermark === this.releasedHighWatermark;
  }

  /** Consumers may wait for it on a follower. Otherwise it only shortens the next epoch recovery. */
  private get isReleaseUrgent(): boolean {
    return !this.isReleased && (this.readers !== null || this.releasedHighWatermark < 0);
  }

  /** Whether ticks have no effect until the next input. */
  get isIdle(): boolean {
    return !this.isReleaseUrgent && this.window.length === 0 && this.isAppending;
  }

  /** When the oldest uncommitted batch was appended, or last made progress on a link. -Infinity without one. */
  get progressAt(): number {
    return this.window[this.committedCount]?.progressAt ?? -Infinity;
  }

  /** Whether commits have stalled, and the write quorum is not working through a queue either. */
  isBelowQuorum(now: number): boolean {
    if (this.next === this.highWatermark || !this.isAppending || this.isSoleReplica) return false;
    const { progressAt, placement, base, acks, marks } = elementAt(
      this.window,
      this.committedCount,
    );
    if (now - Math.max(this.committedAt, progressAt) < this.limits.leaderResignAfterMs)
      return false;
    // The batch may only be waiting for those of other partitions, as it would on any leader.
    const advancing = copysetAt(placement, base).filter(
      (node, at) =>
        (acks & (1 << at)) !== 0 || this.windows.isAdvancing(node, elementAt(marks, at), now),
    );
    return advancing.length < placement.writeQuorum;
  }

  /**
   * Call at each tick while `isBelowQuorum`. `surplus` is the number of online replicas beyond the
   * write quorum, which is negative if too few are online. A successor could then not finish its
   * epoch recovery, so this leader stays and serves consumers (ADR 62).
   */
  onStall(now: number, surplus: number, effects: ReplicationEffects): void {
    if (surplus < 0) {
      this.quorumOfflineAt = now;
      return;
    }
    if (this.canReachQuorum(now)) return;
    const stalledMs = now - Math.max(this.committedAt, this.quorumOfflineAt);
    if (surplus > 0 || stalledMs >= tightQuorumResignAfterMs)
      effects.propose({ kind: "resign", slot: this.slot, epoch: this.currentEpoch });
  }

  /** A member with a slow disk is reachable. Only the controller acts on disks, by comparing them. */
  private canReachQuorum(now: number): boolean {
    const { placement, base, acks, marks } = elementAt(this.window, this.committedCount);
    const reachable = copysetAt(placement, base).filter(
      (node, at) =>
        (acks & (1 << at)) !== 0 || this.windows.isQueued(node, elementAt(marks, at), now),
    );
    return reachable.length >= placement.writeQuorum;
  }

  /** Reports the members that have missed a batch, and those that lack a committed one of that age. */
  reportLags(now: number, ageMsMin: number, observer: LagObserver): void {
    if (this.missed.size > 0) for (const node of this.missed.keys()) observer.onMissed(node);
    if (this.committedCount === 0) return;
    const oldest = elementAt(this.window, 0);
    const ageMs = now - oldest.firstSentAt;
    if (ageMs < ageMsMin) return;
    // A member on a much slower link stays in the ISR for a while, but producers must not wait for it.
    const isFarBehind = ageMs > this.limits.laggingMs + 2 * oldest.commitMs + this.limits.resendMs;
    for (const node of unacknowledgedBy(oldest))
      if (isFarBehind) observer.onMissed(node);
      else observer.onBehind(node, this.heldSize, ageMs);
  }

  /** Whether the tick at `now` found that new batches could only wait for an offline replica. */
  isQuorumOffline(now: number): boolean {
    return this.quorumOfflineAt === now;
  }

  release(now: number, effects: ReplicationEffects): void {
    const { slot, epoch, highWatermark } = this;
    if (this.isReleased) return;
    const recipients = this.takeReleaseRecipients();
    this.releasedHighWatermark = highWatermark;
    this.releasedAt = now;
    const evictedTo = this.window[0]?.base ?? highWatermark;
    for (const to of recipients) {
      const storedTo = this.missed.get(to)?.from ?? evictedTo;
      const incarnation = this.incarnations.get(to) ?? 0;
      effects.send(to, { kind: "release", slot, epoch, highWatermark, storedTo, incarnation });
    }
  }

  /** The readers and the copysets of newly committed offsets. A nodeset can be the whole cluster. */
  private takeReleaseRecipients(): Iterable<NodeId> {
    const { placement, releasedHighWatermark, highWatermark } = this;
    const { table, shift } = placement;
    const nodeset = nodesetOf(table);
    if (releasedHighWatermark < 0 || nodeset.length === table.width) return nodeset;
    const last = blockOf(shift, highWatermark - 1);
    const first = Math.max(blockOf(shift, releasedHighWatermark), last + 1 - copysetCount(table));
    const recipients = new Set<NodeId>();
    for (const [reader, known] of this.readers ?? []) {
      if (known === highWatermark) continue;
      recipients.add(reader);
      this.readers?.delete(reader);
    }
    for (let block = first; block <= last; block += 1)
      for (const node of copysetAt(placement, block * 2 ** shift)) recipients.add(node);
    return recipients;
  }

  /** Sends the next high watermark to the node, even if it does not store the new batches. */
  addReader(node: NodeId): void {
    (this.readers ??= new Map()).set(node, this.highWatermark);
  }

  /**
   * Stops appending, and proposes a soft bump. The next epoch has to resend the uncommitted batches,
   * so the leader waits for them until commits stall for `drainMs`. Unless the epoch needs repair
   * anyway, it also waits for the last members, whose repair would pull batches that are still in
   * flight. It always waits for a batch that it cannot resend.
   */
  freeze(now: number, effects: ReplicationEffects, drainMs = 0): void {
    if (this.isFrozen) return;
    this.drainMs = this.isAppending ? drainMs : Math.min(this.drainMs, drainMs);
    const canWait = now - this.committedAt < this.drainMs;
    const mustWait =
      this.uncommitted().some(({ batch }) => canWait || batch === null) ||
      (canWait && this.committedCount > 0 && this.missed.size === 0);
    this.state = mustWait ? "draining" : "frozen";
    if (this.state === "frozen") this.propose(now, effects);
  }

  private propose(now: number, effects: ReplicationEffects): void {
    const { slot, epoch, incarnation } = this;
    assert(this.isFrozen, "a bump is proposed only while nothing commits");
    this.proposedAt = now;
    effects.propose({ kind: "soft-bump", slot, epoch, incarnation, end: this.highWatermark });
  }

  /** Applies new metadata. Returns false if this leader has been superseded and must be closed. */
  applyEpochs(epochs: PartitionEpochs, now: number, effects: ReplicationEffects): boolean {
    assert(epochs.current >= this.epoch, "a leader's epoch is in the metadata");
    if (epochs.current === this.epoch) {
      if (samePlacement(epochs.placement, this.placement)) return true;
      // A node may have left the table because it does not respond.
      const isPlanned = nodesetOf(this.placement.table).every((node) =>
        hasMember(epochs.placement.table, node),
      );
      this.freeze(now, effects, isPlanned ? this.limits.laggingMs : 0);
      return true;
    }
    const next = epochRecord(epochs, epochs.current);
    const isBump = this.isFrozen && epochs.current === this.epoch + 1 && next?.state === "open";
    if (!isBump || next.start !== this.highWatermark) return false;
    if (next.leader !== this.node || next.leaderIncarnation !== this.incarnation) return false;
    this.epoch = next.epoch;
    this.placement = next.placement;
    this.isSoleReplica = isSoleMember(next.placement.table, this.node);
    this.state = "open";
    this.missed.clear();
    this.start = this.highWatermark;
    this.committedAt = now;
    this.releasedHighWatermark = -1;
    for (const entry of this.uncommitted()) {
      assert(entry.batch !== null, "a batch that crosses a bump can be resent");
      this.windows.resentBytes += entry.bytes * this.sentCount(entry);
      entry.epoch = next.epoch;
      entry.placement = next.placement;
      entry.copyset = copysetIndex(next.placement, entry.base);
      entry.acks = 0;
      entry.marks = unsentMarks(next.placement);
      entry.firstSentAt = now;
      entry.progressAt = now;
      entry.wasResent = false;
      this.transmit(entry, now, effects);
    }
    return true;
  }

  /** The number of other nodes that have been sent the batch. */
  private sentCount({ placement, base, marks }: InFlight): number {
    const members = copysetAt(placement, base);
    return marks.filter((mark, at) => mark !== unsent && members[at] !== this.node).length;
  }

  /** Discards the acknowledgments of a node that has restarted and may have lost those batches. */
  discardAcks(node: NodeId): void {
    for (const entry of this.window) {
      const position = positionIn(entry, node);
      if (position >= 0) entry.acks &= ~(1 << position);
    }
  }

  /**
   * The node may run on an earlier copy of its disk. Call with `discardAcks`, after which only its new
   * process commits batches.
   */
  onRestart(node: NodeId): void {
    const { start: from, highWatermark: to } = this;
    if (to === from || !hasMember(this.placement.table, node)) return;
    const isReported = this.missed.get(node)?.isReported ?? false;
    this.missed.set(node, { from, to, isReported, firstAt: -Infinity, mark: unsent });
  }

  /** The message must be from the member's current incarnation; see `catch_up.ts`. */
  onCatchUpRequest(
    from: NodeId,
    { slot, epoch, plannedTo, version, incarnation }: MessageOf<"catch-up-request">,
    now: number,
    effects: ReplicationEffects,
  ): void {
    if (epoch !== this.epoch) return;
    const { to = 0, mark = unsent, firstAt = -Infinity } = this.missed.get(from) ?? {};
    // A slow member first gets time to store what it was sent, or repair would pull that again.
    const progressAt = this.windows.progressAt(from, mark, firstAt, now);
    if (now - progressAt < this.limits.gapRecoveredMs && this.windows.isPending(from, mark))
      return this.windows.probe(from, slot, mark, now, effects);
    // The same goes for the batches that a restarted member is about to get again.
    if (this.window.some((entry) => entry.end <= to && isOwedTo(entry, from))) return;
    // Otherwise the next batch would be dropped as soon as the others have committed it.
    this.lagging = this.lagging.filter((node) => node !== from);
    if (plannedTo >= to) this.missed.delete(from);
    const target = offset(plannedTo >= to ? 0 : to);
    assert(target <= this.highWatermark, "a target is committed");
    effects.send(from, { kind: "catch-up-response", slot, epoch, target, version, incarnation });
  }

  /** Fails every uncommitted batch. The next leader may still recover them. */
  close(): void {
    for (const { waiter, epoch } of this.uncommitted()) waiter?.failed(this.slot, epoch);
  }

  /** The waiters of the uncommitted batches, in offset order. */
  waiters(): readonly (AppendWaiter | null)[] {
    return this.uncommitted().map(({ waiter }) => waiter);
  }

  private uncommitted(): readonly InFlight[] {
    return this.window.slice(this.committedCount);
  }

  /** Constant time, so that it can run in production. */
  assertInvariants(): void {
    const { window, committedCount, highWatermark, next } = this;
    assert(this.releasedHighWatermark <= highWatermark, "only committed offsets are released");
    assert(committedCount > 0 || this.bytesHeld === 0, "held bytes belong to committed batches");
    if (committedCount === window.length) {
      assert(highWatermark === next, "every uncommitted offset is in the window");
      assert(this.bytesInFlight === 0, "bytes in flight belong to uncommitted batches");
    } else {
      assert(elementAt(window, committedCount).base === highWatermark, "the window has no hole");
      assert(elementAt(window, window.length - 1).end === next, "the window ends at the log end");
    }
  }
}

function unsentMarks({ table }: Placement): number[] {
  const marks = [];
  for (let position = 0; position < table.width; position += 1) marks.push(unsent);
  return marks;
}

function positionIn({ placement, copyset }: InFlight, node: NodeId): number {
  return positionOf(placement.table, copyset, node);
}

/** Whether the batch has passed the member's send window, and the member has yet to acknowledge it. */
function isOwedTo(entry: InFlight, node: NodeId): boolean {
  const position = positionIn(entry, node);
  if (position < 0 || (entry.acks & (1 << position)) !== 0) return false;
  return elementAt(entry.marks, position) > unsent;
}

function unacknowledgedBy({ placement, copyset, acks }: InFlight): readonly NodeId[] {
  const nodes: NodeId[] = [];
  for (let position = 0; position < placement.table.width; position += 1)
    if ((acks & (1 << position)) === 0) nodes.push(memberAt(placement.table, copyset, position));
  return nodes;
}

function bitCount(mask: number): number {
  let bits = 0;
  for (let rest = mask; rest !== 0; rest &= rest - 1) bits += 1;
  return bits;
}
