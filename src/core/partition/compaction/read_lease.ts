// Keeps a node with stale metadata from bringing a deleted key back:
//
// 1. Node 3 is cut off while it stores k=v.
// 2. The other nodes compact k=v away and later remove the tombstone.
// 3. A consumer reads k=v from node 3, continues on node 1, and never sees the tombstone.
//
// So a node serves a compacted partition only for a lease period after the controller has confirmed
// its metadata, and tombstones are retained for that much longer.

import type { Slot } from "../../../base/ids.ts";
import type { Environment } from "../environment.ts";
import type { PartitionFeature } from "../features.ts";
import { Signal, type Steps } from "../../../base/steps.ts";

const leaseMsMax = 3_600_000;
/** Renewing early lets reads continue for almost a whole lease if the controller is lost. */
const renewalIntervalMs = 60_000;
/** How long a read waits for the controller. */
const confirmTimeoutMs = 1_000;

export class ReadLease implements PartitionFeature {
  /** Simulations lower it. */
  leaseMsMin = 2_000;
  readonly #env: Environment;
  readonly #changed = new Signal();
  /** This node has applied all metadata that was committed before this monotonic time. */
  #confirmedAt = -Infinity;
  #requestedAt = -Infinity;
  #requestCount = 0;
  #responseCount = 0;

  constructor(env: Environment) {
    this.#env = env;
  }

  /** A tenth of delete.retention.ms, within bounds. 0 if the partition needs no lease. */
  leaseMsOf(slot: Slot): number {
    const { image } = this.#env;
    const topic = image.slotTopic(slot);
    if (topic?.compacts !== true || image.nodeCount === 1) return 0;
    return Math.min(leaseMsMax, Math.max(this.leaseMsMin, topic.configs.deleteRetentionMs / 10));
  }

  isExpired(slot: Slot): boolean {
    const leaseMs = this.leaseMsOf(slot);
    return leaseMs > 0 && this.#env.now - this.#confirmedAt >= leaseMs;
  }

  renewIfDue(slot: Slot): void {
    const intervalMs = Math.min(this.leaseMsOf(slot) / 2, renewalIntervalMs);
    if (intervalMs > 0 && this.#env.now - this.#requestedAt >= intervalMs) this.#request();
  }

  /** Waits briefly for all metadata committed before this call. Returns whether it was applied. */
  *confirm(): Steps<boolean> {
    const startedAt = this.#env.now;
    const needed = this.#requestCount + 1;
    while (this.#responseCount < needed) {
      this.#request();
      if (this.#env.now - this.#requestedAt >= confirmTimeoutMs) return false;
      yield* this.#changed.wait();
    }
    return this.#confirmedAt >= startedAt;
  }

  tick(): void {
    this.#changed.notify();
  }

  #request(): void {
    if (this.#responseCount < this.#requestCount) return;
    this.#requestCount += 1;
    this.#requestedAt = this.#env.now;
    this.#env.metadataBarrier.wait((isCurrent) => {
      this.#responseCount += 1;
      if (isCurrent) this.#confirmedAt = this.#requestedAt;
      this.#changed.notify();
    });
  }
}
