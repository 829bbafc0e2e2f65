// Delays a leader change that is not urgent until clients have processed the previous change.
//
// A consumer validates its position after each new epoch (KIP-320). If the leader changes again
// meanwhile, librdkafka 2.2 stops reading the partition and reports no error (its pull request 4433).

import type { Slot } from "../../../base/ids.ts";
import { epochSettleMs } from "../../../limits/limits.ts";
import type { ClusterImage } from "./image.ts";

/**
 * The age of one partition's epoch. The metadata has no timestamps, so the age counts from the first
 * time that this object saw the epoch in its present state. `now` is in monotonic milliseconds.
 */
export class EpochAge {
  #epoch = 0;
  #isOpen = false;
  #since = 0;

  constructor(image: ClusterImage, slot: Slot, now: number) {
    this.pollSettled(image, slot, now);
  }

  /** Returns whether the leader may change. A partition in its first epoch has had no change. */
  pollSettled(image: ClusterImage, slot: Slot, now: number): boolean {
    const epoch = image.epochOf(slot);
    const isOpen = image.epochStateOf(slot) === "open";
    if (epoch !== this.#epoch || isOpen !== this.#isOpen) this.#since = now;
    this.#epoch = epoch;
    this.#isOpen = isOpen;
    return epoch === 1 || now - this.#since >= (image.settings.epochSettleMs ?? epochSettleMs);
  }
}
