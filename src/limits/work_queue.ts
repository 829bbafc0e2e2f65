// The core's queue of work that no request's time slice pays for: requests that one event resumes
// together, and computations whose size a client controls, such as assignors. Kafka uses thread pools.
//
// Each tick has one allowance. While some of it is left, work runs at once. The rest waits for later
// ticks, which serve the owners in round robin. A *task* runs in one step, and a *job* in many. An
// owner's waiting jobs run in order, and its tasks do not wait behind them.
//
// New work can overtake work that waits, so callers must not rely on the queue for order.

import { FairQueue } from "./fair_queue.ts";

/**
 * Yields the cost of each step. The unit of cost is about 30 ns, or one regex instruction on one
 * character.
 */
export type Job<T = void> = Generator<number, T, void>;

/** What ends the work if it goes away: the number of a connection, or an object such as a shard. */
type Scope = number | object;

/** Removes the work if it has not finished. */
export type Cancel = () => void;

export const workPerTick = 200_000;
/** The cost of visiting one partition of a request. */
export const partitionCost = 4;
/** Queuing a task costs about this much, so a cheaper one never waits. */
const smallCostMax = 16 * partitionCost;
/** A job runs for this long before the next owner is served. */
const quantum = workPerTick / 10;

interface Entry {
  /** A task is a job whose only step returns its cost. */
  readonly job: Iterator<number, number | void>;
  readonly scope: Scope;
}

/** Runs the start of a job outside the queue. Returns its result, or else the cost so far. */
export function runSlice<T>(job: Job<T>): IteratorResult<number, T> {
  let cost = 0;
  while (cost < workPerTick / 2) {
    const step = job.next();
    if (step.done) return step;
    cost += step.value;
  }
  return { done: false, value: cost };
}

export class WorkQueue {
  readonly #queue = new FairQueue<string, Entry>();
  /** No set is empty. */
  readonly #byScope = new Map<Scope, Set<Entry>>();
  #allowance = workPerTick;

  /** Whether work is waiting for ticks. */
  get isBusy(): boolean {
    return this.#queue.size > 0;
  }

  hasJobs(owner: string): boolean {
    return this.#queue.sizeOf(`jobs of ${owner}`) > 0;
  }

  /** Runs the task now or in a later tick. */
  run(owner: string, scope: Scope, cost: number, task: () => void): void {
    if (cost <= smallCostMax) return task();
    if (this.#allowance <= 0) return void this.defer(owner, scope, cost, task);
    this.#allowance -= cost;
    task();
  }

  /** Like `run`, but never runs the task before it returns. */
  defer(owner: string, scope: Scope, cost: number, task: () => void): Cancel {
    const next = (): IteratorReturnResult<number> => {
      task();
      return { done: true, value: cost };
    };
    const entry = this.#add(`tasks of ${owner}`, scope, { next });
    return () => this.#remove(entry);
  }

  /** Starts the job now if it can, and continues it in later ticks. */
  runJob(owner: string, scope: Scope, job: Job): void {
    this.#advance(this.#add(`jobs of ${owner}`, scope, job), workPerTick / 2);
  }

  /** Like `runJob`, but runs no step before it returns. */
  deferJob(owner: string, scope: Scope, job: Job): Cancel {
    const entry = this.#add(`jobs of ${owner}`, scope, job);
    return () => this.#remove(entry);
  }

  cancel(scope: Scope): void {
    for (const entry of this.#byScope.get(scope) ?? []) this.#remove(entry);
  }

  tick(): void {
    this.#allowance = workPerTick;
    for (const [line, entry] of this.#queue.heads()) {
      if (this.#allowance <= 0) return;
      this.#queue.moveToBack(line);
      this.#advance(entry, quantum);
    }
  }

  #advance(entry: Entry, costMax: number): void {
    const end = Math.max(0, this.#allowance - costMax);
    // A step may cancel its own job.
    while (this.#allowance > end && this.#byScope.get(entry.scope)?.has(entry)) {
      const step = entry.job.next();
      if (step.done) this.#remove(entry);
      this.#allowance -= step.value ?? 0;
    }
  }

  #add(line: string, scope: Scope, job: Entry["job"]): Entry {
    const entry = { job, scope };
    this.#queue.add(line, entry);
    this.#byScope.set(scope, (this.#byScope.get(scope) ?? new Set()).add(entry));
    return entry;
  }

  #remove(entry: Entry): void {
    this.#queue.cancel(entry);
    const entries = this.#byScope.get(entry.scope);
    if (entries?.delete(entry) && entries.size === 0) this.#byScope.delete(entry.scope);
  }
}
