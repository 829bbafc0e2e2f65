// Flow control from this node's leaders to each other node. All partitions share a node's window,
// because they share its disk, and because the sum of a window per partition would grow with their
// number. A follower cannot pause its socket instead, as it does for a client: the same connection
// carries the acknowledgments for the partitions that it leads, and the messages of a failover.
//
// The leader counts the bytes that it sends, and the count after a batch is that batch's *mark*. A
// `window-probe` carries the current count. The member returns it in a `window-update` once it has
// acknowledged or dropped every batch that arrived before. An update therefore opens the window, and
// tells a lost batch from a slow one:
//
// 1. The leader sends batches with the marks 100 and 200. Neither is acknowledged, so it probes at 200.
// 2. The member's disk stalls. No update arrives, and the leader sends neither batch again.
// 3. The member acknowledges the first batch and returns 200. The second was lost, and is resent.
//
// The member also returns each probe at once, in a `window-receipt`. In step 2, the receipts tell the
// leader that the link works, so it does not resign: its successor would wait for the same disk.
//
// A probe also waits behind the batches in the connection, and a receipt behind the member's own. So the
// leader follows the first probe after each receipt, and a member is not silent while that makes
// progress (ADR 360).
//
// Safety does not depend on any of this. A reordered message can cause a duplicate, and a lost probe
// is repeated.

import type { NodeId, Slot } from "../../base/ids.ts";
import type { PeerWait } from "../../base/link_progress.ts";
import { roundTripMsMax } from "../../contracts/operations/health.ts";
import type { ReplicationEffects } from "./effects.ts";
import { FixedDelay } from "./fixed_delay.ts";
import type { MessageOf, StoreMessage } from "./messages.ts";
import type { ReplicationLimits } from "./settings.ts";

/** The mark of a batch that has not been sent to a member. */
export const unsent = 0;
/** The mark of a batch that was sent without a window, and that only a timeout declares lost. */
const untracked = -1;
/** Probes per window of bytes, so that updates arrive long before it is full. */
const probesPerWindow = 8;

interface Window {
  /** Invariant: confirmed <= probed <= sent. `confirmed` is raised by `window-update`. */
  sent: number;
  probed: number;
  confirmed: number;
  probedAt: number;
  /** When `confirmed` last rose. */
  confirmedAt: number;
  /** Since when a probe has been unconfirmed without any progress, or Infinity. */
  waitingSince: number;
  /** When the last receipt or update arrived. */
  heardAt: number;
  /** The highest mark in a receipt, and when that last rose. Batches up to it have reached the member. */
  received: number;
  receivedAt: number;
  /** Follows the first probe since the last receipt. */
  wait: PeerWait | null;
  /** The longest `delayMs` of that wait, and how much the last tick added to it. */
  delayMs: number;
  addedDelayMs: number;
  /** When a probe or its receipt last made progress in a connection. */
  movedAt: number;
  /** The probe that measures the round trip, the bytes that may be ahead of it, and how long they have moved. */
  timed: {
    readonly mark: number;
    readonly at: number;
    readonly bytes: number;
    movedMs: number;
  } | null;
  readonly roundTrip: FixedDelay;
  /** From the last receipt. */
  syncMs: number;
  /** The send buffer had no room for a batch, so the window is full until the next `window-update`. */
  isBlocked: boolean;
  /**
   * Each owner's partitions with unsent batches. Owners and partitions are in the order of their
   * turns. Empty unless the window is full.
   */
  readonly waiting: Map<string, Set<Slot>>;
}

/** What a commit takes without load, in its two parts. */
export interface Delays {
  readonly roundTripMs: number;
  readonly syncMs: number;
}

export class SendWindows {
  /** Bytes of batches that were sent to another node again, after a loss or in a new epoch. */
  resentBytes = 0;
  private readonly node: NodeId;
  private readonly incarnation: number;
  private readonly limits: ReplicationLimits;
  private readonly windows = new Map<NodeId, Window>();

  constructor(node: NodeId, incarnation: number, limits: ReplicationLimits) {
    this.node = node;
    this.incarnation = incarnation;
    this.limits = limits;
  }

  /** Sends the batch and returns its mark. Returns `unsent` if the partition has to wait. */
  send(
    to: NodeId,
    message: StoreMessage,
    owner: string,
    now: number,
    effects: ReplicationEffects,
  ): number {
    if (to === this.node || this.limits.sendWindowBytes === Infinity) {
      effects.send(to, message);
      return untracked;
    }
    const window = this.windowOf(to);
    // The buffer can be smaller than the window. A dropped batch would wait for its resend timeout.
    if (window.sent > window.confirmed && !this.isFull(window)) {
      window.isBlocked = !effects.canSend(to, message.batch.byteLength);
      // Only an update opens the window, and a small buffer fills before the next probe is due.
      if (window.isBlocked && window.probed < window.sent)
        this.sendProbe(to, message.slot, window, now, effects);
    }
    if (this.isFull(window)) {
      window.waiting.set(owner, (window.waiting.get(owner) ?? new Set<Slot>()).add(message.slot));
      this.probe(to, message.slot, window.sent, now, effects);
      return unsent;
    }
    effects.send(to, message);
    window.sent += message.batch.byteLength;
    if (window.sent - window.probed >= this.limits.sendWindowBytes / probesPerWindow)
      this.sendProbe(to, message.slot, window, now, effects);
    return window.sent;
  }

  /** Call before the leaders' ticks. */
  tick(now: number): void {
    for (const window of this.windows.values()) {
      const { wait } = window;
      window.addedDelayMs = 0;
      if (wait === null || !this.isProbing(window, now)) continue;
      const delayMs = wait.delayMs();
      if (delayMs <= window.delayMs) continue;
      window.addedDelayMs = delayMs - window.delayMs;
      window.delayMs = delayMs;
      window.movedAt = now;
      if (window.timed !== null) window.timed.movedMs += window.addedDelayMs;
    }
  }

  private isProbing({ probedAt }: Window, now: number): boolean {
    return now - probedAt < this.limits.leaderResignAfterMs;
  }

  /**
   * Returns the time from which the timeouts of an unacknowledged batch count, given the result of the
   * previous tick. They start over while the batch is arriving. After that, they only pause while its
   * acknowledgment would have to wait in the connection, so a stalled disk still runs into them.
   */
  progressAt(to: NodeId, mark: number, before: number, now: number): number {
    const window = this.windows.get(to);
    if (window === undefined) return before;
    // An unsent batch waits for the link if most of the full window does, and otherwise for the disk.
    const awaited = mark === unsent ? (window.confirmed + window.sent) / 2 : mark;
    if (awaited <= window.received) return this.postpone(to, before, now);
    return Math.max(before, window.receivedAt, window.movedAt);
  }

  /** Adds the time that the member's link has held up probes since the previous tick. */
  postpone(to: NodeId, before: number, now: number): number {
    return Math.min(now, before + (this.windows.get(to)?.addedDelayMs ?? 0));
  }

  /** The mark of the last batch that any partition sent to the node. */
  lastMarkOf(to: NodeId): number {
    return this.windowOf(to).sent;
  }

  /** Whether the member may still have a batch with this mark in flight to the disk. */
  isPending(to: NodeId, mark: number): boolean {
    return mark > unsent && mark > this.windowOf(to).confirmed;
  }

  /** Whether a batch with this mark waits in a queue from which the member has recently stored others. */
  isAdvancing(to: NodeId, mark: number, now: number): boolean {
    if (mark !== unsent && !this.isPending(to, mark)) return false;
    const { confirmedAt, movedAt } = this.windowOf(to);
    return now - Math.max(confirmedAt, movedAt) < this.limits.leaderResignAfterMs;
  }

  /** Whether a batch with this mark only waits for the member's disk, as it would under any leader. */
  isQueued(to: NodeId, mark: number, now: number): boolean {
    if (to === this.node) return true;
    if (mark !== unsent && !this.isPending(to, mark)) return false;
    const { heardAt, movedAt } = this.windowOf(to);
    return now - Math.max(heardAt, movedAt) < this.limits.leaderResignAfterMs;
  }

  /** The other nodes that have been sent a batch. */
  peers(): NodeId[] {
    return [...this.windows].flatMap(([node, { sent }]) => (sent > 0 ? node : []));
  }

  /** Whether the member has yet to confirm a probe that was sent before `now`. */
  isAwaited(to: NodeId, now: number): boolean {
    return this.windowOf(to).waitingSince < now;
  }

  /** For how long the member has stored nothing and its link has delivered nothing that it waits for. */
  stalledMs(to: NodeId, now: number): number {
    const window = this.windows.get(to);
    if (window === undefined) return 0;
    return Math.max(0, now - Math.max(window.waitingSince, window.movedAt));
  }

  /** The longest fixed delays of the members that `isCounted` selects. */
  longestDelays(isCounted: (node: NodeId) => boolean): Delays {
    const delays = { roundTripMs: 0, syncMs: 0 };
    for (const [node, { roundTrip, syncMs }] of this.windows) {
      if (!isCounted(node)) continue;
      delays.roundTripMs = Math.max(delays.roundTripMs, roundTrip.ms);
      delays.syncMs = Math.max(delays.syncMs, syncMs);
    }
    return delays;
  }

  onReceipt(from: NodeId, message: MessageOf<"window-receipt">, now: number): void {
    const window = this.windowOf(from);
    if (message.incarnation !== this.incarnation) return;
    window.heardAt = now;
    window.syncMs = message.syncMs;
    window.wait = null;
    if (message.mark > window.received) {
      window.received = message.mark;
      window.receivedAt = now;
    }
    const { timed } = window;
    if (timed === null || message.mark < timed.mark) return;
    window.timed = null;
    // However slow the link is, the time of a transfer is no distance.
    const transferMs = Math.max(0, Math.min(timed.movedMs, now - timed.at) - roundTripMsMax);
    window.roundTrip.observe(now - timed.at - transferMs, timed.bytes);
  }

  /** Requests an update if the mark is pending, unless a probe has just been sent. */
  probe(to: NodeId, slot: Slot, mark: number, now: number, effects: ReplicationEffects): void {
    if (!this.isPending(to, mark)) return;
    const window = this.windowOf(to);
    if (now - window.probedAt >= this.limits.probeMs)
      this.sendProbe(to, slot, window, now, effects);
  }

  /**
   * Calls `resume` for the waiting partitions until the window is full again. An owner may send
   * until then, so that many small batches do not each wait for another owner's large one.
   */
  onUpdate(
    from: NodeId,
    message: MessageOf<"window-update">,
    now: number,
    resume: (slot: Slot) => void,
  ): void {
    const window = this.windowOf(from);
    if (message.incarnation !== this.incarnation || message.mark > window.probed) return;
    window.heardAt = now;
    if (message.mark > window.confirmed) {
      window.confirmedAt = now;
      window.waitingSince = message.mark < window.probed ? now : Infinity;
    }
    window.confirmed = Math.max(window.confirmed, message.mark);
    window.isBlocked = false;
    for (const [owner, slots] of window.waiting) {
      const { sent } = window;
      for (const slot of slots) {
        if (this.isFull(window)) break;
        slots.delete(slot);
        resume(slot);
      }
      // An owner that could send nothing keeps its place.
      if (slots.size > 0 && window.sent === sent) return;
      window.waiting.delete(owner);
      if (slots.size > 0) return void window.waiting.set(owner, slots);
    }
  }

  /** An offline node's window may never open. The leaders resend the batches that still matter. */
  clearWaiting(to: NodeId): void {
    this.windows.get(to)?.waiting.clear();
  }

  private sendProbe(
    to: NodeId,
    slot: Slot,
    window: Window,
    now: number,
    effects: ReplicationEffects,
  ): void {
    if (window.sent > window.probed) {
      window.timed ??= {
        mark: window.sent,
        at: now,
        bytes: window.sent - window.confirmed,
        movedMs: 0,
      };
      window.waitingSince = Math.min(window.waitingSince, now);
    }
    const isFollowed = window.wait !== null && this.isProbing(window, now);
    window.probed = window.sent;
    window.probedAt = now;
    const { incarnation } = this;
    effects.send(to, { kind: "window-probe", slot, mark: window.sent, incarnation });
    if (isFollowed) return;
    window.wait = effects.watch(to);
    window.delayMs = 0;
  }

  private isFull({ sent, confirmed, isBlocked }: Window): boolean {
    return isBlocked || sent - confirmed >= this.limits.sendWindowBytes;
  }

  private windowOf(node: NodeId): Window {
    let window = this.windows.get(node);
    if (window === undefined) {
      window = {
        sent: 0,
        probed: 0,
        confirmed: 0,
        probedAt: -Infinity,
        confirmedAt: -Infinity,
        waitingSince: Infinity,
        heardAt: -Infinity,
        received: 0,
        receivedAt: -Infinity,
        wait: null,
        delayMs: 0,
        addedDelayMs: 0,
        movedAt: -Infinity,
        timed: null,
        roundTrip: new FixedDelay(),
        syncMs: 0,
        isBlocked: false,
        waiting: new Map(),
      };
      this.windows.set(node, window);
    }
    return window;
  }
}
