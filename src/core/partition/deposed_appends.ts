// Appends that were in flight when this node lost the leadership. Failing them would make a producer
// without idempotence store them twice, so they wait for the seal, which says whether the next leader
// recovered them (ADR 65):
//
// 1. The leader of epoch 4 sends offsets 10 and 11, and pauses. A follower has stored only 10.
// 2. The next leader seals epoch 4 at offset 11, and appends its own offset 11 in epoch 5.
// 3. The old leader resumes and applies the seal. Offset 10 is in epoch 4, so it is committed.
//    Offset 11 is in epoch 5, so the old batch is not in the log.
//
// Invariants: a batch is acknowledged only if a committed seal puts its offset in the epoch in which it
// was last sent, and that epoch lost no data. No append is added once the leadership is lost, so the
// replication window bounds the queue of a partition.

import { assert } from "../../base/assert.ts";
import { epochContaining } from "../../contracts/log/epochs.ts";
import type { LeaderEpoch, Offset, Slot } from "../../base/ids.ts";
import { openWaitMsMax } from "../../limits/limits.ts";
import type { Environment } from "./environment.ts";
import type { PartitionFeature } from "./features.ts";

/** Receives exactly one of these calls. */
export interface SealWaiter {
  committed(): void;
  /** The batch is not in the log, and never will be. */
  discarded(slot: Slot): void;
  /** The outcome is unknown. */
  failed(slot: Slot): void;
}

interface Waiting {
  /** The epoch in which the batches were last sent. */
  readonly epoch: LeaderEpoch;
  readonly appends: { readonly base: Offset; readonly waiter: SealWaiter }[];
  /** Set by the next tick, because the clock is stale after a pause. */
  deadline: number | null;
}

export class DeposedAppends implements PartitionFeature {
  readonly #env: Pick<Environment, "image" | "now">;
  readonly #waiting = new Map<Slot, Waiting>();

  constructor(env: Pick<Environment, "image" | "now">) {
    this.#env = env;
  }

  /** Call in offset order. */
  add(slot: Slot, epoch: LeaderEpoch, base: Offset, waiter: SealWaiter): void {
    const waiting = this.#waiting.get(slot) ?? { epoch, appends: [], deadline: null };
    assert(waiting.epoch === epoch, "an epoch opens only after the previous one is sealed");
    waiting.appends.push({ base, waiter });
    this.#waiting.set(slot, waiting);
    this.resolve(slot);
  }

  /** Call when the partition's metadata changes, before this node can append to it again. */
  resolve(slot: Slot): void {
    const { image } = this.#env;
    const waiting = this.#waiting.get(slot);
    if (waiting === undefined) return;
    if (image.slotTopic(slot) === undefined) return this.#fail(slot, waiting);
    if (image.targetOf(slot) <= waiting.epoch) return;
    this.#waiting.delete(slot);
    const epochs = image.epochsOf(slot);
    for (const { base, waiter } of waiting.appends) {
      const containing = epochContaining(epochs, base);
      if (containing === undefined || containing.lossPossible) waiter.failed(slot);
      else if (containing.epoch === waiting.epoch) waiter.committed();
      else waiter.discarded(slot);
    }
  }

  onRemoved(slot: Slot): void {
    this.resolve(slot);
  }

  /** A failover that is stuck must not hold up the later responses on a connection. */
  tick(): void {
    const { now } = this.#env;
    for (const [slot, waiting] of this.#waiting) {
      waiting.deadline ??= now + openWaitMsMax;
      if (now >= waiting.deadline) this.#fail(slot, waiting);
    }
  }

  #fail(slot: Slot, { appends }: Waiting): void {
    this.#waiting.delete(slot);
    for (const { waiter } of appends) waiter.failed(slot);
  }
}
