// Paces the appends and rejections of batches that have waited. One event, such as a load or a
// verification, can release the batches of many requests, outside their owner's time slices.

import { ErrorCode } from "../../../base/error_code.ts";
import type { Slot } from "../../../base/ids.ts";
import { NameMap } from "../../../base/name_map.ts";
import type { Steps } from "../../../base/steps.ts";
import type { ClusterImage } from "../../metadata/metadata.ts";
import type { Partitions } from "../../partition/partition.ts";

interface ResumeHost {
  readonly image: ClusterImage;
  readonly partitions: Partitions;
}

interface Turn {
  /** The batches that have resumed in this tick. */
  count: number;
  /** Those that wait for a later tick, oldest first. */
  readonly waiting: (() => void)[];
  /** How many of `waiting` are not transactional. No count is 0. */
  readonly waitingCounts: Map<Slot, number>;
}

/** For each owner. */
export const resumedPerTickMax = 5000;

export class ResumedBatches {
  readonly #host: ResumeHost;
  /** By owner. */
  readonly #turns = new NameMap<string, Turn>();

  constructor(host: ResumeHost) {
    this.#host = host;
  }

  /** Whether a batch that is not transactional may be appended without waiting. */
  canAppend(slot: Slot, isIdempotent: boolean, owner: string): boolean {
    const { partitions } = this.#host;
    if (this.#turns.size > 0 && this.#turns.get(owner)?.waitingCounts.has(slot)) return false;
    return partitions.isOpen(slot) && partitions.producers.isReady(slot, isIdempotent);
  }

  /** Like `ProducerStates.whenReady`. An owner's batches for one partition keep their order. */
  admit(slot: Slot, isIdempotent: boolean, owner: string, then: (code: number) => void): void {
    const { image, partitions } = this.#host;
    const topic = image.slotTopic(slot);
    partitions.producers.whenReady(slot, isIdempotent, owner, (code) => {
      const turn = this.#turnOf(owner);
      const { waiting, waitingCounts } = turn;
      if (turn.count < resumedPerTickMax && !waitingCounts.has(slot)) {
        turn.count += 1;
        return then(code);
      }
      waitingCounts.set(slot, (waitingCounts.get(slot) ?? 0) + 1);
      waiting.push(() => {
        const left = (waitingCounts.get(slot) ?? 0) - 1;
        if (left > 0) waitingCounts.set(slot, left);
        else waitingCounts.delete(slot);
        if (code !== ErrorCode.NONE) return then(code);
        // Meanwhile the leadership can end, and another topic can get the slot.
        const isReady =
          image.slotTopic(slot) === topic &&
          partitions.isOpen(slot) &&
          (!isIdempotent || partitions.producers.isLoaded(slot));
        then(isReady ? ErrorCode.NONE : ErrorCode.NOT_LEADER_OR_FOLLOWER);
      });
    });
  }

  /** Counts a transactional batch. Returns true if it has had to wait for a tick. */
  *awaitTurn(owner: string): Steps<boolean> {
    const turn = this.#turnOf(owner);
    const mustWait = turn.count >= resumedPerTickMax;
    if (mustWait) yield (resume) => void turn.waiting.push(resume);
    else turn.count += 1;
    return mustWait;
  }

  tick(): void {
    for (const [owner, turn] of this.#turns) {
      turn.count = 0;
      if (turn.waiting.length === 0) this.#turns.delete(owner);
      while (turn.count < resumedPerTickMax && turn.waiting.length > 0) {
        turn.count += 1;
        turn.waiting.shift()?.();
      }
    }
  }

  #turnOf(owner: string): Turn {
    const turn = this.#turns.get(owner) ?? {
      count: 0,
      waiting: [],
      waitingCounts: new Map<Slot, number>(),
    };
    this.#turns.set(owner, turn);
    return turn;
  }
}
