// A request can outlive its connection, for example while it waits for a lookup or a coordinator. It
// stays charged to its owner until the node responds, so that disconnecting frees nothing early.

import type { Budget } from "../../base/budget.ts";

/** Longer than a request waits with its contents. One that a disconnect cancels gets no response. */
const holdMsMax = 30_000;

interface Held {
  readonly owner: string;
  readonly bytes: number;
  readonly until: number;
}

export class AbandonedRequests {
  readonly #requests: Budget;
  /** By connection, oldest first. */
  readonly #held = new Map<number, Held>();
  readonly #bytesByOwner = new Map<string, number>();

  constructor(requests: Budget) {
    this.#requests = requests;
  }

  /** These charges cannot be evicted, so such an owner must not start another large request. */
  isFull(owner: string): boolean {
    return (this.#bytesByOwner.get(owner) ?? 0) > this.#requests.capacity / 4;
  }

  /** `now` is monotonic ms. */
  hold(connection: number, owner: string, bytes: number, now: number): void {
    this.#held.set(connection, { owner, bytes, until: now + holdMsMax });
    this.#charge(owner, bytes);
  }

  release(connection: number): void {
    const held = this.#held.get(connection);
    if (held === undefined) return;
    this.#held.delete(connection);
    this.#charge(held.owner, -held.bytes);
  }

  sweep(now: number): void {
    for (const [connection, { until }] of this.#held) {
      if (until > now) return;
      this.release(connection);
    }
  }

  #charge(owner: string, bytes: number): void {
    this.#requests.charge(owner, bytes);
    const total = (this.#bytesByOwner.get(owner) ?? 0) + bytes;
    if (total === 0) this.#bytesByOwner.delete(owner);
    else this.#bytesByOwner.set(owner, total);
  }
}
