// The memory budget and the deadline for request bodies that are being read.

import { receiveTimeoutMs, httpBodiesBytesMax } from "../../base/limits.ts";
import { busy, Problem } from "./problems.ts";

/** A request body that has not fully arrived. */
export interface PendingBody {
  /** Monotonic ms at which the read started. */
  readonly since: number;
  /** Called when the deadline passes. */
  expire(): void;
}

/** Tracks the memory and deadlines of all request bodies that are being read. */
export class BodyBudget {
  readonly #now: () => number;
  #bytes = 0;
  /** Oldest first. */
  readonly #pending = new Set<PendingBody>();

  constructor(now: () => number) {
    this.#now = now;
  }

  /** Throws `busy` if the budget is exhausted. */
  reserve(bytes: number): void {
    if (this.#bytes + bytes > httpBodiesBytesMax) throw busy();
    this.#bytes += bytes;
  }

  release(bytes: number): void {
    this.#bytes -= bytes;
  }

  track(pending: PendingBody): void {
    this.#pending.add(pending);
  }

  untrack(pending: PendingBody): void {
    this.#pending.delete(pending);
  }

  /** Rejects with `slow-body` if the body misses its deadline. */
  withDeadline<T>(body: Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      const pending = { since: this.#now(), expire: () => reject(slowBody()) };
      this.track(pending);
      body.then(resolve, reject).finally(() => this.untrack(pending));
    });
  }

  /** Call about once a second. Expires slow bodies, which would otherwise hold the budget. */
  sweep(now: number): void {
    for (const pending of this.#pending) {
      if (now - pending.since <= receiveTimeoutMs) return;
      this.#pending.delete(pending);
      pending.expire();
    }
  }
}

function slowBody(): Problem {
  return new Problem(
    "slow-body",
    `the request body did not arrive within ${receiveTimeoutMs} ms. Send it faster, or in smaller requests.`,
  );
}
