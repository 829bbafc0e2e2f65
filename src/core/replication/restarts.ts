// The nodes that have just restarted. Such a node may run on an earlier copy of its disk, which looks
// like a crash to it, and then reports batches absent that it has acknowledged (ADR 130):
//
// 1. Nodes 1 and 2 store and commit a batch. Both lose power, and node 2 returns from a snapshot.
// 2. With W = 2, one absence ends the epoch. If node 2 responds first, the seal omits the batch.
//
// So a decision that relies on that node waits a bounded time for the other replicas.

import type { NodeId } from "../../base/ids.ts";
import type { ReplicationLimits } from "./settings.ts";

export class Restarts {
  /** The replicator's clock, in milliseconds. */
  now = 0;
  private readonly limits: ReplicationLimits;
  /** Infinity until the next tick, because the clock is not set before the first one. */
  private readonly restartedAt = new Map<NodeId, number>();
  private hasNewRestart = false;
  /** Online nodes whose disk and replication port work. */
  private readonly responsive = new Set<NodeId>();

  constructor(limits: ReplicationLimits) {
    this.limits = limits;
  }

  tick(now: number): void {
    this.now = now;
    if (!this.hasNewRestart) return;
    this.hasNewRestart = false;
    for (const [node, at] of this.restartedAt) this.restartedAt.set(node, Math.min(at, now));
  }

  add(node: NodeId): void {
    this.restartedAt.set(node, Infinity);
    this.hasNewRestart = true;
  }

  setResponsive(node: NodeId, isResponsive: boolean): void {
    if (isResponsive) this.responsive.add(node);
    else this.responsive.delete(node);
  }

  isResponsive(node: NodeId): boolean {
    return this.responsive.has(node);
  }

  /** When the node last restarted, or -Infinity. */
  timeOf(node: NodeId): number {
    return this.restartedAt.get(node) ?? -Infinity;
  }

  /**
   * Whether a decision that has waited since `since` still waits for the node. Nodes that start
   * together are offline in the metadata until each has registered. `restartedAt` is the last restart
   * that the decision relies on. If others counted, a node in a crash loop would delay it forever.
   */
  isAwaited(node: NodeId, since: number, restartedAt: number): boolean {
    const { restartWaitMs, restartSkewMs } = this.limits;
    const isResponsive = this.responsive.has(node);
    const isAwaited =
      this.now < (isResponsive ? since + restartWaitMs : restartedAt + restartSkewMs);
    if (isResponsive && !isAwaited) this.limits.portions?.onLimit?.("restartWait");
    return isAwaited;
  }
}
