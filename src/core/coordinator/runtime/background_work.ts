// Computations whose size a client controls, such as assignors and regex matching. Their owners take
// turns within one budget per tick, so that they can neither stall the data thread nor starve each
// other. An owner's jobs run in order, so it has few of them in progress. Kafka uses a thread pool.

import { elementAt } from "../../../base/arrays.ts";
import type { Slot } from "../../../base/ids.ts";
import { NameMap } from "../../../base/name_map.ts";

/** Yields the cost of each step. One unit is about one regex instruction on one character. */
export type Job<T = void> = Generator<number, T, void>;

/** A few milliseconds. */
const workPerTick = 100_000;
const tickMs = 10;
/** One second. Requests add to a debt without waiting for it. */
const debtMax = 100 * workPerTick;
/** Jobs of requests that are waiting, in all and for one client. Each holds its request. */
const requestJobsMax = 32;
const requestJobsPerClientMax = 4;

/** The sender of a request. `client` is its principal, or its address without a login. */
interface Requester {
  readonly client: string;
  readonly connection: number;
  /** Responds to the request if its job cannot run or its connection closes. */
  reject(): void;
}

interface Entry {
  readonly owner: string;
  readonly job: Job;
  /** The shard that the job belongs to, or null for a request. */
  readonly slot: Slot | null;
}

/** The background work of one shard, whose jobs end when it is unloaded. */
export interface ShardWork {
  /** Runs the job over the next ticks. Returns a function that cancels it. */
  start(owner: string, job: Job): () => void;
  /** Like `start`, but begins at once if this tick has work to spare. Not for use in an operation. */
  run(owner: string, job: Job): void;
  hasJobs(owner: string): boolean;
  /**
   * Books work that is not a job, such as a timeout. Returns 0 if it fits in the owner's budget for
   * this tick, and otherwise the ms after which to try again.
   */
  reserve(owner: string, cost: number): number;
  /** Books work whose cost is known only afterward. `reserve` counts it until ticks have paid it off. */
  charge(owner: string, cost: number): void;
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

export class BackgroundWork {
  /** By owner, in the order of their next turn. No queue is empty. */
  readonly #queues = new NameMap<string, Set<Entry>>();
  readonly #requesters = new Map<Entry, Requester>();
  /** By owner, since the last tick. */
  readonly #reserved = new NameMap<string, number>();
  /** By owner. Each is positive. */
  readonly #debts = new NameMap<string, number>();
  /** The work that jobs may still do on arrival until the next tick. */
  #immediateBudget = workPerTick;
  /** Negative after a step that overran a tick. The following ticks make up for it. */
  #budget = 0;

  ofShard(slot: Slot): ShardWork {
    return {
      start: (owner, job) => {
        const entry = this.#add({ owner, job, slot });
        return () => this.#remove(entry);
      },
      run: (owner, job) => this.#runNow(this.#add({ owner, job, slot })),
      hasJobs: (owner) => this.#queues.has(owner),
      reserve: (owner, cost) => this.reserve(owner, cost),
      charge: (owner, cost) => this.#addDebt(owner, cost),
    };
  }

  /** See `ShardWork.reserve`. */
  reserve(owner: string, cost: number): number {
    const reserved = this.#reserved.get(owner) ?? 0;
    this.#reserved.set(owner, reserved + cost);
    return tickMs * Math.floor((reserved + (this.#debts.get(owner) ?? 0)) / workPerTick);
  }

  #addDebt(owner: string, cost: number): void {
    const debt = Math.min((this.#debts.get(owner) ?? 0) + cost, debtMax);
    if (debt > 0) this.#debts.set(owner, debt);
    else this.#debts.delete(owner);
  }

  /**
   * Runs a request's job at once if this tick has work to spare, and continues it in the background.
   * If too many jobs are waiting, it rejects the newest request of the client that has the most.
   */
  runRequest(requester: Requester, job: Job): void {
    const own = [...this.#requesters.values()].filter(({ client }) => client === requester.client);
    if (own.length >= requestJobsPerClientMax) return requester.reject();
    const entry = this.#add({ owner: requester.client, job, slot: null });
    this.#runNow(entry);
    if (!this.#has(entry)) return;
    this.#requesters.set(entry, requester);
    if (this.#requesters.size <= requestJobsMax) return;
    const byClient = NameMap.groupBy([...this.#requesters].reverse(), ([, each]) => each.client);
    const most = byClient.values().reduce((a, b) => (b.length > a.length ? b : a));
    const [newest, loser] = elementAt(most, 0);
    this.#remove(newest);
    loser.reject();
  }

  onConnectionClosed(closed: number): void {
    for (const [entry, requester] of this.#requesters) {
      if (requester.connection !== closed) continue;
      this.#remove(entry);
      requester.reject();
    }
  }

  cancel(slot: Slot): void {
    for (const queue of this.#queues.values())
      for (const entry of queue) if (entry.slot === slot) this.#remove(entry);
  }

  tick(): void {
    this.#reserved.clear();
    if (this.#debts.size > 0)
      for (const owner of this.#debts.keys()) this.#addDebt(owner, -workPerTick);
    this.#budget = Math.min(this.#budget, 0) + workPerTick;
    this.#immediateBudget = Math.min(this.#immediateBudget, 0) + workPerTick;
    for (const [owner, queue] of this.#queues) {
      if (this.#budget <= 0) return;
      for (const entry of queue) {
        this.#budget -= this.#advance(entry, this.#budget);
        if (this.#budget <= 0) break;
      }
      if (this.#queues.get(owner) !== queue) continue;
      this.#queues.delete(owner);
      this.#queues.set(owner, queue);
    }
  }

  #runNow(entry: Entry): void {
    const cost = this.#advance(entry, this.#immediateBudget);
    this.#immediateBudget -= cost;
  }

  /** Returns the cost of the steps that it ran. */
  #advance(entry: Entry, budget: number): number {
    let cost = 0;
    // A step may cancel its own job.
    while (cost < budget && this.#has(entry)) {
      const step = entry.job.next();
      if (step.done) this.#remove(entry);
      else cost += step.value;
    }
    return cost;
  }

  #has(entry: Entry): boolean {
    return this.#queues.get(entry.owner)?.has(entry) === true;
  }

  #add(entry: Entry): Entry {
    this.#queues.set(entry.owner, (this.#queues.get(entry.owner) ?? new Set<Entry>()).add(entry));
    return entry;
  }

  #remove(entry: Entry): void {
    const queue = this.#queues.get(entry.owner);
    if (queue?.delete(entry) && queue.size === 0) this.#queues.delete(entry.owner);
    this.#requesters.delete(entry);
  }
}
