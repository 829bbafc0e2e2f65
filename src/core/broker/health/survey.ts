// A result that comes from visiting every partition. A large cluster takes several ticks, during which
// the metadata may change, so the result describes each partition as of some time since the start.

import { slot as slotOf, type Slot } from "../../../base/ids.ts";
import { type Job, runSlice } from "../../../limits/work_queue.ts";
import type { ClusterImage } from "../../metadata/metadata.ts";

/** The job cost of one partition. A tick visits about 4,000. */
const partitionCost = 25;
const partitionsPerStep = 256;

/**
 * Visits the partitions in the order of their topics' creation. `begin` is called after each pause, and
 * returns the visitor until the next one.
 */
export function* visitPartitions(image: ClusterImage, begin: () => (slot: Slot) => void): Job {
  let visit = begin();
  let count = 0;
  for (const topic of image.topics())
    for (const slot of topic.slots) {
      if (count === partitionsPerStep) {
        yield partitionCost * count;
        [visit, count] = [begin(), 0];
        if (image.topicById(topic.id) !== topic) break;
      }
      visit(slotOf(slot));
      count += 1;
    }
}

type Waiter<T> = (result: T) => void;

export class Survey<T> {
  /** Changes whenever the result may. */
  readonly #keyOf: () => string;
  readonly #start: () => Job<T>;
  #last: { readonly key: string; readonly result: T } | null = null;
  #running: { readonly key: string; readonly job: Job<T>; readonly waiters: Waiter<T>[] } | null =
    null;
  /** They arrived after a change that the running job may have missed. */
  readonly #late: Waiter<T>[] = [];

  constructor(keyOf: () => string, start: () => Job<T>) {
    this.#keyOf = keyOf;
    this.#start = start;
  }

  get isRunning(): boolean {
    return this.#running !== null;
  }

  /** Calls `done` with a result that includes every change so far: at once, or in a later tick. */
  request(done: Waiter<T>): void {
    const key = this.#keyOf();
    if (this.#last?.key === key) done(this.#last.result);
    else if (this.#running === null) this.#run(key, [done]);
    else (this.#running.key === key ? this.#running.waiters : this.#late).push(done);
  }

  /** Returns undefined if the result is not available within this step. A later tick completes it. */
  current(): T | undefined {
    const key = this.#keyOf();
    if (this.#last?.key !== key && this.#running === null) this.#run(key, []);
    return this.#last?.key === key ? this.#last.result : undefined;
  }

  /** The current result, or else the previous one. */
  latest(): T | undefined {
    return this.current() ?? this.#last?.result;
  }

  #run(key: string, waiters: Waiter<T>[]): void {
    this.#running = { key, job: this.#start(), waiters };
    this.tick();
  }

  tick(): void {
    if (this.#running === null) return;
    const { key, job, waiters } = this.#running;
    const step = runSlice(job);
    if (!step.done) return;
    this.#last = { key, result: step.value };
    const late = this.#late.splice(0);
    this.#running =
      late.length === 0 ? null : { key: this.#keyOf(), job: this.#start(), waiters: late };
    for (const done of waiters) done(step.value);
  }
}
