// Computations whose size a client controls, such as assignors and regex matching. They take turns
// within one budget per tick, so that they cannot stall the data thread. Kafka uses a thread pool.

/** Yields the cost of each step. One unit is about one regex instruction on one character. */
export type Job<T = void> = Generator<number, T, void>;

/** A few milliseconds. */
const workPerTick = 100_000;
/** Jobs of requests that are waiting, in all and for one client. Each holds its request. */
const requestJobsMax = 32;
const requestJobsPerClientMax = 4;

/** The sender of a request. `client` is its principal, or its address without a login. */
interface Requester {
  readonly client: string;
  readonly connection: number;
}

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
  readonly #jobs = new Map<Job, Owner | null>();
  readonly #requesters = new Map<Job, Requester>();
  /** The work that requests may still do on arrival until the next tick. */
  #immediateBudget = workPerTick;
  /** Negative after a step that overran a tick. The following ticks make up for it. */
  #budget = 0;

  start(owner: Owner, job: Job): void {
    this.#jobs.set(job, owner);
  }

  /**
   * Runs a request's job at once if this tick has work to spare, and continues it in the background.
   * Returns false if too many jobs are waiting.
   */
  tryRun(requester: Requester, job: Job): boolean {
    const own = [...this.#requesters.values()].filter(({ client }) => client === requester.client);
    if (own.length >= requestJobsPerClientMax) return false;
    while (this.#immediateBudget > 0) {
      const step = job.next();
      if (step.done) return true;
      this.#immediateBudget -= step.value;
    }
    if (this.#requesters.size >= requestJobsMax) return false;
    this.#requesters.set(job, requester);
    this.#jobs.set(job, null);
    return true;
  }

  onConnectionClosed(closed: number): void {
    for (const [job, { connection }] of this.#requesters)
      if (connection === closed) this.#finish(job);
  }

  #finish(job: Job): void {
    this.#jobs.delete(job);
    this.#requesters.delete(job);
  }

  cancel(owner: Owner): void {
    for (const [job, each] of this.#jobs) if (each === owner) this.#jobs.delete(job);
  }

  tick(): void {
    this.#budget = Math.min(this.#budget, 0) + workPerTick;
    this.#immediateBudget = Math.min(this.#immediateBudget, 0) + workPerTick;
    for (const [job, owner] of this.#jobs) {
      if (this.#budget <= 0) return;
      // A step may cancel its own job.
      while (this.#budget > 0 && this.#jobs.has(job)) {
        const step = job.next();
        if (step.done) this.#finish(job);
        else this.#budget -= step.value;
      }
      if (this.#jobs.delete(job)) this.#jobs.set(job, owner);
    }
  }
}
