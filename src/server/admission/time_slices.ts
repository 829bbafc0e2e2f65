// Shares the data thread among owners. Once a turn of the event loop has used its slice, an owner
// that has already started a request in it continues in a later turn. An owner's first request
// therefore waits for about one slice, however many connections the others have. Time is left idle
// only after a very long request. A single owner waits only once its requests have kept the thread
// from ticking.

import { FairQueue } from "../../limits/fair_queue.ts";

const sliceMs = 2;
/** An owner counts as active for this long after a request. */
const activeMs = 1000;
/** After this long without a tick, even the only owner waits, so that other connections are read. */
const lateTickMs = 100;
/** After a request that takes at least `min`, its owner waits for as long again, up to `max`. */
const restMs = { min: 50, max: 1000 } as const;
/** Replaces `restMs.min` for `takeMeasured`, in CPU time. */
const restCpuMsMin = 100;
/** Waiting requests that one turn can start. */
const startsPerTurn = 64;

export interface SliceHost {
  /** Monotonic ms at the last tick. */
  now(): number;
  defer(run: () => void, delayMs: number): void;
}

export class TimeSlices {
  /** Requests that had to wait. */
  waits = 0;
  readonly #host: SliceHost;
  readonly #clock: () => number;
  #lastOwner: string | null = null;
  #sharedUntil = Number.NEGATIVE_INFINITY;
  /** The time of the last tick, and `#clock` at the first request after it. */
  readonly #tick = { now: Number.NaN, seenAt: 0 };
  /** The owners that have started a request in this turn. */
  readonly #started = new Set<string>();
  #turnStart = 0;
  readonly #waiting = new FairQueue<string, { readonly resume: () => void }>();
  readonly #resting = new Set<string>();
  #resuming: string | null = null;

  /** `clock` returns monotonic ms. */
  constructor(host: SliceHost, clock = () => performance.now()) {
    this.#host = host;
    this.#clock = clock;
  }

  /**
   * Records the start of a request. If it returns false, the caller must `wait`. Expensive work is
   * sliced even for a single owner, because it would also delay replication.
   */
  tryStart(owner: string, isExpensive = false): boolean {
    if (this.isTickLate() || isExpensive || (owner !== this.#lastOwner && this.#lastOwner !== null))
      this.#sharedUntil = this.#host.now() + activeMs;
    this.#lastOwner = owner;
    if (this.#waiting.size === 0 && this.#host.now() >= this.#sharedUntil) return true;
    if (owner === this.#resuming) {
      this.#resuming = null;
      return true;
    }
    return this.#waiting.sizeOf(owner) === 0 && this.#take(owner);
  }

  /**
   * Calls `resume` in a later turn, in order for each owner. Its first `tryStart` succeeds. Returns
   * the function that cancels the wait, because a long queue must not keep evicted requests alive.
   */
  wait(owner: string, resume: () => void): () => void {
    const waiter = { resume };
    this.#waiting.add(owner, waiter);
    this.waits += 1;
    return () => this.#waiting.cancel(waiter);
  }

  /**
   * Runs a request that `tryStart` has admitted. Another owner's request needs several turns, and
   * would otherwise wait for one long request in each of them.
   */
  measure<T>(owner: string, run: () => T): T {
    const start = this.#clock();
    const result = run();
    const ms = this.#clock() - start;
    if (ms >= restMs.min) this.#rest(owner, ms);
    return result;
  }

  /**
   * Like `measure`, for work that continues in the caller's promises. It always waits, so that the work
   * runs in a callback of its own.
   */
  async takeMeasured(owner: string): Promise<void> {
    // This schedules the turn that ends the wait.
    this.tryStart(owner, true);
    await new Promise<void>((resolve) => void this.wait(owner, resolve));
    const [start, usage] = [this.#clock(), process.threadCpuUsage()];
    // From a promise, this runs once no other promise can continue.
    process.nextTick(() => {
      // By the clock, an ordinary batch of 10,000 records would count as long on a busy machine.
      const { user, system } = process.threadCpuUsage(usage);
      if ((user + system) / 1000 > restCpuMsMin) this.#rest(owner, this.#clock() - start);
    });
  }

  #rest(owner: string, ms: number): void {
    if (this.#resting.has(owner)) return;
    this.#resting.add(owner);
    const endRest = (): void => {
      this.#resting.delete(owner);
      if (this.#started.size === 0) this.#endTurn();
    };
    this.#host.defer(endRest, Math.min(ms, restMs.max));
  }

  /** Whether requests have kept the thread from ticking. */
  isTickLate(): boolean {
    const [tick, now] = [this.#tick, this.#host.now()];
    if (now === tick.now) return this.#clock() - tick.seenAt > lateTickMs;
    tick.now = now;
    tick.seenAt = this.#clock();
    return false;
  }

  #take(owner: string): boolean {
    if (this.#resting.has(owner)) return false;
    if (this.#started.has(owner)) return this.#clock() - this.#turnStart < sliceMs;
    if (this.#started.size === 0) {
      this.#turnStart = this.#clock();
      this.#host.defer(this.#endTurn, 0);
    }
    this.#started.add(owner);
    return true;
  }

  /** Each request resumes in a callback of its own, so that the time of its promises is counted. */
  readonly #endTurn = (): void => {
    this.#started.clear();
    const count = Math.min(this.#waiting.size, startsPerTurn);
    for (let i = 0; i < count; i += 1) this.#host.defer(this.#resumeNext, 0);
  };

  readonly #resumeNext = (): void => {
    for (const [owner, waiter] of this.#waiting.heads()) {
      if (!this.#take(owner)) continue;
      this.#waiting.take(waiter);
      this.#resuming = owner;
      waiter.resume();
      this.#resuming = null;
      return;
    }
  };
}
