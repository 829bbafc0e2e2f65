// Computations whose size a client controls, such as assignors and regex matching. They take turns
// within one budget per tick, so that they cannot stall the data thread. Kafka uses a thread pool.

/** Yields the cost of each step. One unit is about one regex instruction on one character. */
export type Job<T = void> = Generator<number, T, void>;

/** A few milliseconds. */
const workPerTick = 100_000;
/** Each such job holds its request. */
const requestJobsMax = 16;

/** Runs a job for one tick's worth of work. Returns its result, or else the cost so far. */
export function runSlice<T>(job: Job<T>): IteratorResult<number, T> {
  let cost = 0;
  while (cost < workPerTick) {
    const step = job.next();
    if (step.done) return step;
    cost += step.value;
  }
  return { done: false, value: cost };
}

export class BackgroundWork<Owner> {
  /** In the order of their next turn. */
  readonly #jobs = new Map<Job, Owner>();
  /** Negative after a step that overran a tick. The following ticks make up for it. */
  #budget = 0;

  start(owner: Owner, job: Job): void {
    this.#jobs.set(job, owner);
  }

  /**
   * Runs a request's job at once, and continues it in the background if it is long. Returns false,
   * and abandons it, if too many jobs are waiting.
   */
  tryRun(owner: Owner, job: Job): boolean {
    if (runSlice(job).done) return true;
    if (this.#jobs.size >= requestJobsMax) return false;
    this.start(owner, job);
    return true;
  }

  cancel(owner: Owner): void {
    for (const [job, each] of this.#jobs) if (each === owner) this.#jobs.delete(job);
  }

  tick(): void {
    this.#budget = Math.min(this.#budget, 0) + workPerTick;
    for (const [job, owner] of this.#jobs) {
      if (this.#budget <= 0) return;
      // A step may cancel its own job.
      while (this.#budget > 0 && this.#jobs.has(job)) {
        const step = job.next();
        if (step.done) this.#jobs.delete(job);
        else this.#budget -= step.value;
      }
      if (this.#jobs.delete(job)) this.#jobs.set(job, owner);
    }
  }
}
