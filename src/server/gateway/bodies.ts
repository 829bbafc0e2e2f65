// The memory budget and the deadline for request bodies that are being read.

import { frameMsMax, httpBodiesBytesMax } from "../../base/limits.ts";
import { busy, Problem } from "./problems.ts";

/** A request body that has not fully arrived. */
export interface Reading {
  /** Monotonic ms at which the read started. */
  readonly since: number;
  /** Called when the deadline passes. */
  late(): void;
}

/** Tracks the memory and deadlines of all request bodies that are being read. */
export class Bodies {
  readonly #now: () => number;
  #bytes = 0;
  /** Oldest first. */
  readonly #pending = new Set<Reading>();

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

  await(pending: Reading): void {
    this.#pending.add(pending);
  }

  arrived(pending: Reading): void {
    this.#pending.delete(pending);
  }

  /** Rejects with `slow-body` if the body misses its deadline. */
  inTime<T>(body: Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      const pending = { since: this.#now(), late: () => reject(slowBody()) };
      this.await(pending);
      body.then(resolve, reject).finally(() => this.arrived(pending));
    });
  }

  /** Call about once a second. Expires slow bodies, which would otherwise hold the budget. */
  sweep(now: number): void {
    for (const pending of this.#pending) {
      if (now - pending.since <= frameMsMax) return;
      this.#pending.delete(pending);
      pending.late();
    }
  }
}

export function slowBody(): Problem {
  return new Problem(
    "slow-body",
    `the request body did not arrive within ${frameMsMax} ms. Send it faster, or in smaller requests.`,
  );
}
