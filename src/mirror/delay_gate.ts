// Keeps the copy of a delay topic from overtaking that of its target (ADR 388). Otherwise:
//
// 1. The standby has copied a waiting record.
// 2. The source delivers the record to the target, and then deletes it from the delay topic.
// 3. The standby copies the deletion, but not yet the delivery. A failover now loses the record.
//
// So the copy of a delay topic stops at its `limit`. The gate then looks up the ends of the target, and
// raises the limit once the copy of the target has reached those.

import { keyOf } from "../admin/admin.ts";
import { Time } from "../client/client.ts";
import { targetOf } from "../contracts/log/delays.ts";
import { type Cluster, partitionsOf } from "./cluster.ts";
import type { PartitionCopy } from "./partition_copy.ts";

interface Wait {
  /** An end of the delay topic in the source, and the ends that its target had afterward. */
  readonly end: number;
  readonly targetEnds: readonly number[];
  /** Monotonic ms. */
  readonly since: number;
}

/** The mirrored topics, by name. */
type Topics = ReadonlyMap<string, { readonly copies: readonly PartitionCopy[] }>;

/** A first copy starts only once its target is less than this part of the tombstones' lifetime behind. */
const firstWaitFraction = 1 / 4;

export class DelayGate {
  readonly #source: Cluster;
  readonly #waits = new WeakMap<PartitionCopy, Wait>();

  constructor(source: Cluster) {
    this.#source = source;
  }

  /** Sends requests only for the copies that have stopped at their limit since the last call. */
  async update(topics: Topics): Promise<void> {
    const stopped = new Map<string, PartitionCopy>();
    for (const [name, { copies }] of topics) {
      const copy = copies[0];
      if (copy?.isAtLimit !== true) continue;
      const target = targetOf(name) ?? "";
      const wait = this.#waits.get(copy);
      const targetCopies = topics.get(target)?.copies;
      // The target has been promoted or deleted.
      if (targetCopies === undefined) copy.raiseLimit(copy.sourceEnd);
      else if (wait === undefined) stopped.set(target, copy);
      else if (wait.targetEnds.every((end, i) => (targetCopies[i]?.end ?? -1) >= end)) {
        this.#waits.delete(copy);
        const waitedMs = performance.now() - wait.since;
        const isEarly = copy.end === 0 && waitedMs > firstWaitFraction * copy.tombstoneMs;
        copy.raiseLimit(isEarly ? 0 : wait.end);
      }
    }
    if (stopped.size > 0) await this.#beginWaits(stopped);
  }

  /** `stopped` is by target. A copy whose target is unavailable gets its wait in a later call. */
  async #beginWaits(stopped: ReadonlyMap<string, PartitionCopy>): Promise<void> {
    const { admin } = this.#source;
    const since = performance.now();
    const ends = new Map(Array.from(stopped, ([target, copy]) => [target, copy.sourceEnd]));
    const { topics } = await admin.cluster([...stopped.keys()]);
    const queries = topics.flatMap(partitionsOf).map((id) => ({ ...id, timestamp: Time.latest }));
    const found = await admin.availableOffsets(queries, "read_uncommitted");
    const offsets = new Map(queries.map((id, i) => [keyOf(id), found[i]?.offset ?? -1]));
    for (const topic of topics) {
      const copy = stopped.get(topic.name);
      const end = ends.get(topic.name);
      const targetEnds = partitionsOf(topic).map((id) => offsets.get(keyOf(id)) ?? -1);
      if (copy !== undefined && end !== undefined && !targetEnds.includes(-1))
        this.#waits.set(copy, { end, targetEnds, since });
    }
  }
}
