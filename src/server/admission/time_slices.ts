// Divides the data thread among owners. Work is queued by owner and kind. Once a turn of the event
// loop has used its slice, a queue that has already started work in it continues in a later turn. An
// owner's first request therefore waits for about one slice, however many connections the others have.
// While only one owner sends requests, its cheap work does not wait.

import { FairQueue } from "../../limits/fair_queue.ts";

const sliceMs = 2;
/** An owner counts as active for this long after a request. */
const activeMs = 1000;
/** After this long without a tick, even the only owner waits, so that other connections are read. */
const lateTickMs = 100;
/** Waiting requests that one turn can start. */
const startsPerTurn = 64;

/**
 * An owner has a queue for each kind, so that its requests do not wait behind its reads from disk, its
 * validated batches or its large HTTP bodies.
 */
export type WorkKind = "request" | "read" | "append" | "large";

export interface SliceHost {
  /** Monotonic ms at the last tick. */
  now(): number;
  defer(run: () => void, delayMs: number): void;
}

function queueOf(owner: string, kind: WorkKind): string {
  return kind === "request" ? owner : `${kind} ${owner}`;
}

export class TimeSlices {
  /** Requests that had to wait. */
  waits = 0;
  readonly #host: SliceHost;
  readonly #clock: () => number;
  #lastOwner: string | null = null;
  /** Until this time, cheap work is sliced too. */
  #contendedUntil = Number.NEGATIVE_INFINITY;
  /** The time of the last tick, and `#clock` at the first request after it. */
  readonly #tick = { now: Number.NaN, seenAt: 0 };
  /** The queues that have started work in this turn. */
  readonly #started = new Set<string>();
  /** Null while the end of the turn is not scheduled. */
  #turnStart: number | null = null;
  readonly #waiting = new FairQueue<string, { readonly resume: () => void }>();
  #resuming: string | null = null;

  /** `clock` returns monotonic ms. */
  constructor(host: SliceHost, clock = () => performance.now()) {
    this.#host = host;
    this.#clock = clock;
  }

  /**
   * Records the start of work. If it returns false, the caller must `wait`. Expensive work is sliced
   * even for a single owner, because it would also delay replication.
   */
  tryStart(owner: string, isExpensive = false, kind: WorkKind = "request"): boolean {
    const now = this.#host.now();
    if (this.isTickLate()) this.#contendedUntil = now + activeMs;
    if (kind === "request" && owner !== this.#lastOwner) {
      if (this.#lastOwner !== null) this.#contendedUntil = now + activeMs;
      this.#lastOwner = owner;
    }
    const queue = queueOf(owner, kind);
    if (queue === this.#resuming) {
      this.#resuming = null;
      return true;
    }
    if (this.#waiting.size > 0 && this.#waiting.sizeOf(queue) > 0) return false;
    return (!isExpensive && now >= this.#contendedUntil) || this.#take(queue);
  }

  /**
   * Calls `resume` in a later turn, in order for each owner and kind. Its first `tryStart` succeeds.
   * Returns the function that cancels the wait.
   */
  wait(owner: string, resume: () => void, kind: WorkKind = "request"): () => void {
    const waiter = { resume };
    this.#waiting.add(queueOf(owner, kind), waiter);
    this.waits += 1;
    this.#startTurn();
    return () => this.#waiting.cancel(waiter);
  }

  /** Whether requests have kept the thread from ticking. */
  isTickLate(): boolean {
    const tick = this.#tick;
    const now = this.#host.now();
    if (now === tick.now) return this.#clock() - tick.seenAt > lateTickMs;
    tick.now = now;
    tick.seenAt = this.#clock();
    return false;
  }

  #take(queue: string): boolean {
    const turnStart = this.#startTurn();
    if (this.#started.has(queue)) return this.#clock() - turnStart < sliceMs;
    this.#started.add(queue);
    return true;
  }

  /** Returns the time at which this turn's slice began. */
  #startTurn(): number {
    if (this.#turnStart === null) {
      this.#turnStart = this.#clock();
      this.#host.defer(this.#endTurn, 0);
    }
    return this.#turnStart;
  }

  /** Each request resumes in a callback of its own, so that the time of its promises is counted. */
  readonly #endTurn = (): void => {
    this.#turnStart = null;
    this.#started.clear();
    const count = Math.min(this.#waiting.size, startsPerTurn);
    for (let i = 0; i < count; i += 1) this.#host.defer(this.#resumeNext, 0);
  };

  readonly #resumeNext = (): void => {
    for (const [queue, waiter] of this.#waiting.heads()) {
      if (!this.#take(queue)) continue;
      this.#waiting.take(waiter);
      this.#resuming = queue;
      waiter.resume();
      this.#resuming = null;
      return;
    }
  };
}
