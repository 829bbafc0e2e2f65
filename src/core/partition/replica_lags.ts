// Finds the replicas that the write window waits for: those that are only slightly slower than the
// write quorum. Such a replica falls behind gradually, so it is the one that has been behind for a
// second without missing a batch. A stalled or much slower replica misses one within that second,
// because a leader keeps a committed batch for only about `laggingMs`.

import type { NodeId } from "../../base/ids.ts";
import { laggingMs } from "../../limits/limits.ts";
import type { LagObserver, Replicator } from "../replication/replication.ts";

const gradualMs = 2 * laggingMs;
/** A replica is behind if it takes this much longer than without load, which an ordinary load never does. */
const behindMsMin = 100;
/** After each group commit, even a slow replica can be level with the quorum for a moment. */
const levelMsMax = 300;

interface Lag {
  readonly since: number;
  behindAt: number;
  /** As of the current tick. */
  heldBytes: number;
  hasMissed: boolean;
}

export class ReplicaLags implements LagObserver {
  /** The most committed bytes that one such replica has yet to store, as of the last tick. */
  heldBytes = 0;
  readonly #lags = new Map<NodeId, Lag>();
  #now = 0;
  #behindMs = 0;

  /** `replicator` is null under a load that is too low to matter. A commit takes `commitMs` without load. */
  tick(now: number, replicator: Replicator | null, commitMs: number): void {
    this.#now = now;
    this.heldBytes = 0;
    this.#behindMs = behindMsMin + commitMs;
    replicator?.reportLags(this.#lags.size === 0 ? this.#behindMs : 0, this);
    for (const [node, lag] of this.#lags) {
      if (lag.hasMissed || now - lag.behindAt > levelMsMax + commitMs) this.#lags.delete(node);
      else if (now - lag.since >= gradualMs)
        this.heldBytes = Math.max(this.heldBytes, lag.heldBytes);
      lag.heldBytes = 0;
    }
  }

  onBehind(node: NodeId, bytes: number, ageMs: number): void {
    if (ageMs >= this.#behindMs) this.#lagOf(node).behindAt = this.#now;
    const lag = this.#lags.get(node);
    if (lag !== undefined) lag.heldBytes += bytes;
  }

  onMissed(node: NodeId): void {
    this.#lagOf(node).hasMissed = true;
  }

  #lagOf(node: NodeId): Lag {
    let lag = this.#lags.get(node);
    if (lag === undefined)
      this.#lags.set(
        node,
        (lag = { since: this.#now, behindAt: this.#now, heldBytes: 0, hasMissed: false }),
      );
    return lag;
  }
}
