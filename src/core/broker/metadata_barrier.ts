// A read barrier on the metadata log. A deposed leader acts on stale metadata for a while, so a handler
// passes the barrier before it returns an error that clients treat as fatal.

import type { Environment } from "../partition/partition.ts";

type Waiter = (isCurrent: boolean) => void;

export class MetadataBarrier {
  readonly #env: Environment;
  #waiters: Waiter[] = [];
  #isInFlight = false;

  constructor(env: Environment) {
    this.#env = env;
  }

  /**
   * Calls `then` in a later step: with true once all metadata committed before this call is applied
   * here, or with false if the controller is unavailable. Concurrent callers share a round trip.
   * That can take two proposal timeouts, so the caller charges a client's callback to its owner.
   */
  wait(then: Waiter): void {
    this.#waiters.push(then);
    if (!this.#isInFlight) this.#send();
  }

  #send(): void {
    const waiters = this.#waiters;
    this.#waiters = [];
    this.#isInFlight = true;
    // This command changes nothing, and its outcome arrives after all earlier metadata.
    this.#env.propose({ kind: "describe-quorum" }, ({ kind }) => {
      this.#isInFlight = false;
      for (const then of waiters) then(kind !== "rejected");
      if (this.#waiters.length > 0 && !this.#isInFlight) this.#send();
    });
  }
}
