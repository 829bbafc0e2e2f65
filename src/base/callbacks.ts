// Callbacks of effects that complete in a later step, keyed by the request id that the input echoes.

import { assert } from "./assert.ts";

export class Callbacks<T> {
  readonly #pending = new Map<number, (result: T) => void>();
  #lastId = 0;

  /** Returns the request id, starting at 1. */
  add(done: (result: T) => void): number {
    this.#lastId += 1;
    this.#pending.set(this.#lastId, done);
    return this.#lastId;
  }

  /** The id of the request that has been pending longest, or 0. */
  get oldestId(): number {
    return this.#pending.keys().next().value ?? 0;
  }

  complete(id: number, result: T): void {
    const done = this.#pending.get(id);
    assert(done !== undefined, "a request completes once");
    this.#pending.delete(id);
    done(result);
  }
}
