// Keeps one client's batches for one partition in order across retries. Batches are pipelined until
// one needs a retry or the leader changes. New batches then wait until none is in flight, and each
// retry waits for the batches before it.

import type { NodeId } from "../../base/ids.ts";

export class ProduceQueue {
  #leader: NodeId | undefined;
  #inFlight = 0;
  #isDraining = false;
  /** Resolves when every batch that was sent has completed. */
  #tail: Promise<unknown> = Promise.resolve();
  readonly #waiting: (() => void)[] = [];

  /** Calls `send` in submission order. It must await `beforeRetry` before each retry. */
  submit<T>(
    leaderOf: () => NodeId | undefined,
    send: (beforeRetry: () => Promise<unknown>) => Promise<T>,
  ): Promise<T> {
    const leader = leaderOf();
    this.#isDraining ||= this.#inFlight > 0 && leader !== this.#leader;
    if (this.#isDraining)
      return new Promise((resolve) =>
        this.#waiting.push(() => resolve(this.submit(leaderOf, send))),
      );
    this.#leader = leader;
    this.#inFlight += 1;
    const earlier = this.#tail;
    const result = send(() => {
      this.#isDraining = true;
      return earlier;
    });
    const complete = (): Promise<unknown> => {
      this.#inFlight -= 1;
      if (this.#inFlight === 0) {
        this.#isDraining = false;
        for (const resubmit of this.#waiting.splice(0)) resubmit();
      }
      return earlier;
    };
    this.#tail = result.then(complete, complete);
    return result;
  }
}
