// Keeps one client's batches for one partition in order across retries. Batches are pipelined until
// one needs a retry or the leader changes. New batches then wait until none is in flight, and each
// retry waits for the batches before it.
//
// A node can become the leader between two batches that are in flight to it, and so reject the first
// and store the second. The first is then not retried, and its records are reported as failed.

import type { NodeId } from "../../base/ids.ts";

export class ProduceQueue {
  #leader: NodeId | undefined;
  #isDraining = false;
  /** Resolves when every batch that was sent has completed. */
  #tail: Promise<unknown> = Promise.resolve();
  #inFlight = 0;
  /** Gives the newest batch the `overtakes` of the one that is sent after it. */
  #linkNext: (isOvertaken: Promise<boolean>) => void = () => {};
  readonly #waiting: (() => void)[] = [];

  get isIdle(): boolean {
    return this.#inFlight === 0;
  }

  /**
   * Calls `send` in submission order. Before each retry it must await `canRetry`, which is false if
   * a later batch may have been stored.
   */
  submit<T>(
    leaderOf: () => NodeId | undefined,
    send: (canRetry: () => Promise<boolean>) => Promise<T>,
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
    // Whether this batch or a later one completed at its first attempt.
    const overtakes = Promise.withResolvers<boolean>();
    let isOvertaken = Promise.resolve(false);
    this.#linkNext(overtakes.promise);
    this.#linkNext = (next) => void (isOvertaken = next);
    const result = send(async () => {
      this.#isDraining = true;
      overtakes.resolve(isOvertaken);
      await earlier;
      return !(await isOvertaken);
    });
    const complete = (): Promise<unknown> => {
      overtakes.resolve(true);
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
