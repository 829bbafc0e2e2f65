// Callbacks of effects that complete in a later step, keyed by the request id that the input echoes.

import { assert } from "./assert.ts";

interface Pending<T> {
  /** Null once the request has expired. */
  done: ((result: T) => void) | null;
  readonly failure: (() => T) | null;
  /** When `expire` first saw the request. */
  since: number | null;
}

export class Callbacks<T> {
  readonly #pending = new Map<number, Pending<T>>();
  #lastId = 0;

  /** Returns the request id, starting at 1. Only a request with a `failure` can expire. */
  add(done: (result: T) => void, failure: (() => T) | null = null): number {
    this.#lastId += 1;
    this.#pending.set(this.#lastId, { done, failure, since: null });
    return this.#lastId;
  }

  get lastId(): number {
    return this.#lastId;
  }

  /** The id of the request that has been pending longest, or 0. It may have expired. */
  get oldestId(): number {
    return this.#pending.keys().next().value ?? 0;
  }

  complete(id: number, result: T): void {
    const pending = this.#pending.get(id);
    assert(pending !== undefined, "a request completes once");
    this.#pending.delete(id);
    pending.done?.(result);
  }

  /** Fails the requests that earlier calls saw `timeoutMs` ago, and ignores their real results. */
  expire(now: number, timeoutMs: number): void {
    for (const pending of this.#pending.values()) {
      const { done, failure, since } = pending;
      pending.since ??= now;
      if (done === null || failure === null || since === null || now - since < timeoutMs) continue;
      pending.done = null;
      done(failure());
    }
  }
}
