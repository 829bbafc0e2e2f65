// Whether a failover is advancing on this node, as a new leader or as a follower. Clients wait for it, and
// with hundreds of partitions it is limited by the CPU. So three kinds of work hold back meanwhile:
//
// - Recoveries repeat no request. A connection keeps its order, so while responses arrive, the missing
//   ones are only queued, and a repetition would delay them further.
// - Repair and the rounds of high watermarks wait, because no client needs them at once.
// - The gaps of the failed node are reported later, because it is outside the ISR while it is fenced. The
//   controller records those that are still missing before it unfences the node (`UnreportedGaps`). It
//   does not know the seals in a snapshot, so the reports wait only in the first half of `rejoinHoldMs`.
//
// None waits for longer than `failoverHoldMsMax`. All times are on the replicator's clock.

import { rejoinHoldMs } from "../../limits/limits.ts";
import type { ReplicationLimits } from "./settings.ts";

export class FailoverPace {
  private readonly limits: ReplicationLimits;
  /** The failover counts as over, or as stuck, from this time on. Progress raises it. */
  private quietAt = 0;
  private backgroundAt = 0;
  private retryAt = 0;
  private gapsAt = 0;

  constructor(limits: ReplicationLimits) {
    this.limits = limits;
  }

  /** A recovery has begun or ended in the metadata, or a member has responded to a seal. */
  onProgress(now: number): void {
    const { retryIntervalMs, failoverHoldMsMax } = this.limits;
    if (failoverHoldMsMax === 0) return;
    if (now >= this.quietAt) this.backgroundAt = this.retryAt = now + failoverHoldMsMax;
    this.quietAt = now + retryIntervalMs;
  }

  /** A node has just been fenced, and no other is offline that could return sooner. */
  onFirstFence(now: number): void {
    this.gapsAt = now + rejoinHoldMs / 2;
  }

  canReportGaps(now: number): boolean {
    return now >= this.gapsAt || this.canRunBackground(now);
  }

  canRunBackground(now: number): boolean {
    return now >= Math.min(this.quietAt, this.backgroundAt);
  }

  /** Returns whether recoveries may repeat their requests in this tick. */
  pollRetry(now: number): boolean {
    if (now >= this.quietAt) return true;
    if (now < this.retryAt) return false;
    this.retryAt = now + this.limits.failoverHoldMsMax;
    return true;
  }
}
