// Computations whose size a client controls, such as assignors and regex matching. Their owners take
// turns within one budget per tick, so that they can neither stall the data thread nor starve each
// other. An owner's jobs run in order, so it has few of them in progress. Kafka uses a thread pool.

import { Budget, type Claim } from "../../../limits/budget.ts";
import type { Slot } from "../../../base/ids.ts";

/** Yields the cost of each step. One unit is about one regex instruction on one character. */
export type Job<T = void> = Generator<number, T, void>;

/** A few milliseconds. */
const workPerTick = 100_000;
const tickMs = 10;
/** One second. Requests add to a debt without waiting for it. */
const debtMax = 100 * workPerTick;
/**
 * A waiting request weighs as much as its job has cost, which bounds what the job has built. The
 * maximum is the cost of the largest regex program. Clients share room for about 32 such requests.
 */
const requestWeight = { min: 16_000, max: 500_000 } as const;
const requestWeightsMax = 32 * requestWeight.max;
const requestJobsPerClientMax = 4;

/** The sender of a request. `client` is its principal, or its address without a login. */
interface Requester {
  readonly client: string;
  readonly connection: number;
  /** The weight of what the job holds before its first step, besides the request. */
  readonly weight?: number;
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
  readonly #queues = new Map<string, Set<Entry>>();
  readonly #requesters = new Map<Entry, Requester & { readonly claim: Claim }>();
  readonly #requestWeights: Budget;
  /** By owner, since the last tick. */
  readonly #reserved = new Map<string, number>();
  /** By owner. Each is positive. */
  readonly #debts = new Map<string, number>();
  /** The work that jobs may still do on arrival until the next tick. */
  #immediateBudget = workPerTick;
  /** Negative after a step that overran a tick. The following ticks make up for it. */
  #budget = 0;

  constructor(isPrivileged?: (owner: string) => boolean) {
    this.#requestWeights = new Budget(requestWeightsMax, isPrivileged);
  }

  /** Whether jobs are waiting for ticks. */
  get isBusy(): boolean {
    return this.#queues.size > 0;
  }

  ofShard(slot: Slot): ShardWork {
    return {
      start: (owner, job) => {
        const entry = this.#add({ owner, job, slot });
        return () => this.#remove(entry);
      },
      run: (owner, job) => void this.#runNow(this.#add({ owner, job, slot })),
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

  /** Runs a request's job at once if this tick has work to spare, and continues it in the background. */
  runRequest(requester: Requester, job: Job): void {
    const own = [...this.#requesters.values()].filter(({ client }) => client === requester.client);
    if (own.length >= requestJobsPerClientMax) return requester.reject();
    const entry = this.#add({ owner: requester.client, job, slot: null });
    const cost = this.#runNow(entry);
    if (!this.#has(entry)) return;
    const claim = this.#requestWeights.claim(entry.owner, () => this.#reject(entry));
    this.#requesters.set(entry, { ...requester, claim });
    this.#addWeight(entry, requestWeight.min + (requester.weight ?? 0) + cost);
  }

  /** Without room, a heavier client loses a request. Among equals this one fails, so the others finish. */
  #addWeight(entry: Entry, weight: number): void {
    const claim = this.#requesters.get(entry)?.claim;
    if (claim === undefined || claim.amount === requestWeight.max) return;
    const amount = Math.min(claim.amount + weight, requestWeight.max);
    if (this.#requestWeights.makeRoom(entry.owner, amount - claim.amount)) claim.resize(amount);
    else this.#reject(entry);
  }

  #reject(entry: Entry): void {
    const requester = this.#requesters.get(entry);
    this.#remove(entry);
    requester?.reject();
  }

  onConnectionClosed(closed: number): void {
    for (const [entry, { connection }] of this.#requesters)
      if (connection === closed) this.#reject(entry);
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

  #runNow(entry: Entry): number {
    const cost = this.#advance(entry, this.#immediateBudget);
    this.#immediateBudget -= cost;
    return cost;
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
    this.#addWeight(entry, cost);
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
    this.#requesters.get(entry)?.claim.resize(0);
    this.#requesters.delete(entry);
  }
}
