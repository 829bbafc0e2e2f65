// How many jobs a queue worker holds beyond its `concurrency`, and for how long (ADR 176).
//
// A near worker holds the jobs that it expects to start within `nearMs`. A distant one holds enough for two
// fetches. It has one request in flight per leader, so a job that ends just after a fetch has left is
// replaced only by the fetch after that.

const nearMs = 100;
/** A quarter of the default share.partition.max.record.locks. Only a distant worker may hold more. */
const countMax = 500;
/** A worker is near if waiting for a fetch after each job would cost it less than this part of its rate. */
const nearFetchShare = 0.1;
/** A slower fetch says more about a failover than about the distance. */
const fetchMsMax = 1500;
/** How much longer than expected a job may wait for a slot. */
export const lateMs = 1000;

export class Prefetch {
  /** How many handlers the worker runs at once. */
  concurrency: number;
  /** The moving average of a handler's duration. Infinite while it is unknown. */
  #handlerMs = Infinity;
  /** The same for a fetch, without its wait for jobs. */
  #fetchMs = 0;
  /** The rate at which handlers have really ended. Their durations overstate it if they share a CPU. */
  #jobsPerMs = 0;
  #counted = { since: 0, jobCount: 0 };

  constructor(concurrency: number) {
    this.concurrency = concurrency;
  }

  get count(): number {
    const near = Math.floor(this.#jobsIn(nearMs));
    const distant = this.#isDistant ? Math.ceil(this.#jobsIn(2 * this.#fetchMs)) : 0;
    // With room for twice its rate, a worker that the prefetch has held back doubles it each time.
    const proven = 2 * this.#fetchMs > nearMs ? Math.ceil(4 * this.#fetchMs * this.#jobsPerMs) : 0;
    return Math.min(Math.max(countMax, proven), Math.max(near, distant));
  }

  /** The least room that is worth a fetch. */
  get refillCount(): number {
    return Math.max(1, Math.min(countMax, Math.floor(this.#jobsIn(nearMs))) / 2);
  }

  /** After this time without a slot, a job is better off with another worker. */
  get waitMsMax(): number {
    return lateMs + (this.#isDistant ? 2 * this.#fetchMs + this.#handlerMs : 0);
  }

  get #isDistant(): boolean {
    return this.#fetchMs > nearFetchShare * this.#handlerMs;
  }

  #jobsIn(ms: number): number {
    return (this.concurrency * ms) / this.#handlerMs;
  }

  onHandled(ms: number): void {
    this.#counted.jobCount += 1;
    this.#handlerMs = this.#handlerMs === Infinity ? ms : 0.9 * this.#handlerMs + 0.1 * ms;
  }

  /** The handlers have become slower than their average says. */
  onLate(): void {
    this.#handlerMs = Infinity;
  }

  /** A fetch took `ms` until `now`, of which it may have waited for jobs for up to `pollMs`. */
  onFetched(ms: number, pollMs: number, now: number): void {
    const sample = Math.min(Math.max(this.#fetchMs, ms - pollMs), ms, fetchMsMax);
    this.#fetchMs = 0.75 * this.#fetchMs + 0.25 * sample;
    const { since, jobCount } = this.#counted;
    if (now - since < Math.max(nearMs, 2 * this.#fetchMs)) return;
    this.#jobsPerMs = jobCount / (now - since);
    this.#counted = { since: now, jobCount: 0 };
  }
}
