// A request can outlive its connection, for example while it waits for a lookup or a coordinator. It
// stays charged to its owner until the node responds, so that disconnecting frees nothing early.

import { Budget } from "../../limits/budget.ts";
import { smallRequestBytesMax } from "../../limits/limits.ts";

/** Longer than a request waits with its contents. One that a disconnect cancels gets no response. */
const holdMsMax = 30_000;
/** The call and its callbacks, which the connection's own charge has covered until it closed. */
const callBytes = 1024;

interface Held {
  readonly owner: string;
  readonly bytes: number;
  readonly until: number;
}

export class AbandonedRequests {
  readonly #requests: Budget;
  /** By connection, oldest first. */
  readonly #held = new Map<number, Held>();
  /** The part of `#requests` that large requests hold. */
  readonly #large = new Budget(Infinity);
  /** Separate from the pool, which an owner could fill with them: no small request has to wait for room. */
  readonly #small: Budget;

  constructor(requests: Budget) {
    this.#requests = requests;
    this.#small = new Budget(requests.capacity / 4);
  }

  /** These charges cannot be evicted, so such an owner must not start another request of `bytes`. */
  isFull(owner: string, bytes: number): boolean {
    if (bytes > smallRequestBytesMax)
      return this.#large.heldBy(owner) > this.#requests.capacity / 4;
    const small = this.#small;
    return small.heldBy(owner) > small.smallHoldingMax && small.roomFor(owner) === 0;
  }

  /** `now` is monotonic ms. */
  hold(connection: number, owner: string, bytes: number, now: number): void {
    this.#held.set(connection, { owner, bytes, until: now + holdMsMax });
    this.#charge(owner, bytes, 1);
  }

  release(connection: number): void {
    const held = this.#held.get(connection);
    if (held === undefined) return;
    this.#held.delete(connection);
    this.#charge(held.owner, held.bytes, -1);
  }

  sweep(now: number): void {
    for (const [connection, { until }] of this.#held) {
      if (until > now) return;
      this.release(connection);
    }
  }

  #charge(owner: string, bytes: number, sign: 1 | -1): void {
    if (bytes <= smallRequestBytesMax) return this.#small.charge(owner, sign * (bytes + callBytes));
    for (const budget of [this.#requests, this.#large]) budget.charge(owner, sign * bytes);
  }
}
