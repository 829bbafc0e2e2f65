// Paces the appends and results of batches that have waited. One event, such as a load, a verification
// or a commit, can release the batches of many requests, outside their owner's time slices.
//
// An owner's batches that wait for the same event share one callback, so the event visits none of them.
// Requests that wait for the controller or for transaction markers take the same turns.

import { elementAt } from "../../../base/arrays.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Offset, Slot } from "../../../base/ids.ts";
import type { Steps } from "../../../base/steps.ts";
import type { ClusterImage } from "../../metadata/metadata.ts";
import type { CommitWaiter, Partitions } from "../../partition/partition.ts";

interface ResumeHost {
  readonly image: ClusterImage;
  readonly partitions: Partitions;
}

interface Admission {
  readonly isIdempotent: boolean;
  readonly then: (code: number) => void;
}

/** The batches that one event has released. */
interface Release {
  count: number;
  readonly resumeNext: () => void;
}

interface Turn {
  /** The batches that have resumed in this tick. */
  count: number;
  isResuming: boolean;
  /** Those that wait for a later tick, oldest first. */
  readonly waiting: Release[];
  /** How many of `waiting` come from `admit`. No count is 0. */
  readonly waitingCounts: Map<Slot, number>;
}

/** For each owner. */
export const resumedPerTickMax = 5000;

export class ResumedBatches {
  readonly #host: ResumeHost;
  /** By owner. */
  readonly #turns = new Map<string, Turn>();
  /** By slot and owner: the latest batches that wait until the partition is ready. */
  readonly #admissions = new Map<string, Admission[]>();
  /** By slot, end offset and owner. */
  readonly #retries = new Map<string, CommitWaiter[]>();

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
    const key = `${slot}/${owner}`;
    const admission = { isIdempotent, then };
    const earlier = this.#admissions.get(key);
    // The first batch decides whether they wait for a load.
    if (earlier !== undefined && (elementAt(earlier, 0).isIdempotent || !isIdempotent))
      return void earlier.push(admission);
    const batches = [admission];
    this.#admissions.set(key, batches);
    const { image, partitions } = this.#host;
    const topic = image.slotTopic(slot);
    partitions.producers.whenReady(slot, isIdempotent, owner, (code) => {
      if (this.#admissions.get(key) === batches) this.#admissions.delete(key);
      const isLoadFailure = code === ErrorCode.KAFKA_STORAGE_ERROR && partitions.isOpen(slot);
      const { waitingCounts } = this.#turnOf(owner);
      waitingCounts.set(slot, (waitingCounts.get(slot) ?? 0) + 1);
      this.#release(owner, batches.length, () => {
        const batch = takeFirst(batches);
        if (batches.length === 0) decrement(waitingCounts, slot);
        if (isLoadFailure ? batch.isIdempotent : code !== ErrorCode.NONE) return batch.then(code);
        // Meanwhile the leadership can end, and another topic can get the slot.
        const isReady =
          image.slotTopic(slot) === topic &&
          partitions.isOpen(slot) &&
          (!batch.isIdempotent || partitions.producers.isLoaded(slot));
        batch.then(isReady ? ErrorCode.NONE : ErrorCode.NOT_LEADER_OR_FOLLOWER);
      });
    });
  }

  /** Like `Partitions.whenCommitted`, for a retried batch. It stalls at most once. */
  whenCommitted(slot: Slot, end: Offset, owner: string, waiter: CommitWaiter): void {
    const key = `${slot}/${end}/${owner}`;
    const earlier = this.#retries.get(key);
    if (earlier !== undefined) return void earlier.push(waiter);
    const waiters = [waiter];
    this.#retries.set(key, waiters);
    const finish = (notify: (waiter: CommitWaiter) => void): void => {
      this.#retries.delete(key);
      this.#release(owner, waiters.length, () => notify(takeFirst(waiters)));
    };
    let stalledCount = 0;
    this.#host.partitions.whenCommitted(slot, end, {
      committed: () => finish((each) => each.committed()),
      failed: () => finish((each) => each.failed(slot)),
      stalled: () => {
        let index = stalledCount;
        stalledCount = waiters.length;
        this.#release(owner, stalledCount - index, () => elementAt(waiters, index++).stalled?.());
      },
    });
  }

  /** Counts a transactional batch. Returns true if it has had to wait for a tick. */
  *awaitTurn(owner: string): Steps<boolean> {
    const turn = this.#turnOf(owner);
    const mustWait = turn.count >= resumedPerTickMax;
    if (mustWait) yield (resume) => this.#release(owner, 1, resume);
    else turn.count += 1;
    return mustWait;
  }

  /** Calls `resume` for each waiter, now or in a later tick. An owner's waiters keep their order. */
  releaseAll<T extends { readonly owner: string | null }>(
    waiters: readonly T[],
    resume: (waiter: T) => void,
  ): void {
    for (const [owner, own] of Map.groupBy(waiters, (waiter) => waiter.owner ?? ""))
      this.#release(owner, own.length, () => resume(takeFirst(own)));
  }

  tick(): void {
    for (const [owner, turn] of this.#turns) {
      turn.count = 0;
      if (turn.waiting.length === 0) this.#turns.delete(owner);
      else this.#resume(turn);
    }
  }

  /** Calls `resumeNext` `count` times, after the owner's earlier releases. */
  #release(owner: string, count: number, resumeNext: () => void): void {
    if (count === 0) return;
    const turn = this.#turnOf(owner);
    turn.waiting.push({ count, resumeNext });
    this.#resume(turn);
  }

  #resume(turn: Turn): void {
    // A batch that resumes can release others, which must not overtake it.
    if (turn.isResuming) return;
    turn.isResuming = true;
    while (turn.count < resumedPerTickMax && turn.waiting.length > 0) {
      const release = elementAt(turn.waiting, 0);
      turn.count += 1;
      release.count -= 1;
      if (release.count === 0) turn.waiting.shift();
      release.resumeNext();
    }
    turn.isResuming = false;
  }

  #turnOf(owner: string): Turn {
    const turn = this.#turns.get(owner) ?? {
      count: 0,
      isResuming: false,
      waiting: [],
      waitingCounts: new Map<Slot, number>(),
    };
    this.#turns.set(owner, turn);
    return turn;
  }
}

/** A batch is no longer charged once it has resumed, so its list must not keep it. */
function takeFirst<T>(list: T[]): T {
  const first = elementAt(list, 0);
  list.shift();
  return first;
}

function decrement(counts: Map<Slot, number>, slot: Slot): void {
  const left = (counts.get(slot) ?? 0) - 1;
  if (left > 0) counts.set(slot, left);
  else counts.delete(slot);
}
