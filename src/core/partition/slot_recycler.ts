// Returns the slots of deleted partitions to the image, so that topic churn does not grow the arrays
// that they index. A callback that still holds a slot must not find another partition in it:
//
//   1. The topic is deleted, and every component drops its state for the slots.
//   2. The recycler drops their acknowledgments that wait for the disk. It waits for all other I/O that
//      had started by then, however long that takes.
//   3. It waits `slotQuarantineMs`, which outlasts every timeout of a peer request and the detection of
//      a stalled disk. A pause of this process does not count, because pending writes wait through it.
//   4. It releases the slots that no feature still uses.
//
// Work that starts after step 1, or that waits several times, can outlast steps 2 and 3. It must check
// after each wait that the slot still has the same topic.
//
// Nothing holds a slot while a starting node replays the log, so it skips the waits.

import { ErrorCode } from "../../base/error_code.ts";
import type { Slot } from "../../base/ids.ts";
import { slotQuarantineMs } from "../../limits/limits.ts";
import type { Environment } from "./environment.ts";
import type { Features, PartitionFeature } from "./features.ts";

/** Requests with increasing ids. `oldestId` is 0 if none is pending. */
export interface PendingRequests {
  readonly lastId: number;
  readonly oldestId: number;
}

interface Logs {
  readonly features: Features;
  readonly diskWatch: { readonly isStalled: boolean };
  readonly hasServed: boolean;
  pendingRequests(): readonly PendingRequests[];
  dropDeletedAcks(): void;
  resetSlot(slot: Slot): void;
}

interface Generation {
  readonly slots: readonly Slot[];
  readonly awaited: readonly (readonly [PendingRequests, lastId: number])[];
  releaseAt: number;
}

const generationMs = 1000;

export class SlotRecycler implements PartitionFeature {
  readonly #env: Environment;
  readonly #logs: Logs;
  #deleted: Slot[] = [];
  /** Oldest first. */
  #generations: Generation[] = [];
  #tickedAt = -Infinity;
  /** The clock of `releaseAt`, in ms. It excludes pauses and disk stalls. */
  #runningMs = 0;

  constructor(env: Environment, logs: Logs) {
    this.#env = env;
    this.#logs = logs;
  }

  onRemoved(slot: Slot, code: number): void {
    if (code !== ErrorCode.UNKNOWN_TOPIC_OR_PARTITION) return;
    if (this.#logs.hasServed) this.#deleted.push(slot);
    else this.#release(slot);
  }

  tick(): void {
    const elapsedMs = this.#env.now - this.#tickedAt;
    if (elapsedMs < generationMs || this.#logs.diskWatch.isStalled) return;
    this.#tickedAt = this.#env.now;
    this.#runningMs += Math.min(elapsedMs, 2 * generationMs);
    const now = this.#runningMs;
    if (this.#deleted.length > 0) {
      this.#logs.dropDeletedAcks();
      const awaited = this.#logs.pendingRequests().map((each) => [each, each.lastId] as const);
      this.#generations.push({ slots: this.#deleted, awaited, releaseAt: Infinity });
      this.#deleted = [];
    }
    for (const generation of this.#generations) {
      if (generation.awaited.some(([{ oldestId }, id]) => oldestId > 0 && oldestId <= id)) break;
      generation.releaseAt = Math.min(generation.releaseAt, now + slotQuarantineMs);
    }
    for (const { slots } of this.#generations.filter(({ releaseAt }) => releaseAt <= now))
      for (const slot of slots) this.#release(slot);
    this.#generations = this.#generations.filter(({ releaseAt }) => releaseAt > now);
  }

  #release(slot: Slot): void {
    if (this.#logs.features.all.some((feature) => feature.isUsing?.(slot)))
      return void this.#deleted.push(slot);
    this.#logs.resetSlot(slot);
    this.#env.image.releaseSlot(slot);
  }
}
