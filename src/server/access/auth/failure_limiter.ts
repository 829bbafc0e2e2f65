// Limits the rate of failed logins per key, with a leaky bucket.

import { loginFailureKeysMax } from "../../../limits/limits.ts";
import { keyIdOf } from "../key_id.ts";

export class FailureLimiter {
  readonly #burst: number;
  readonly #intervalMs: number;
  /** When each bucket will be empty, in monotonic ms. Ordered by last failure. */
  readonly #emptyAt = new Map<number, number>();
  #allEmptyAt = -Infinity;

  constructor({ burst, perSecond }: { readonly burst: number; readonly perSecond: number }) {
    this.#burst = burst;
    this.#intervalMs = 1000 / perSecond;
  }

  isThrottled(key: string, now: number): boolean {
    // Every HTTP request checks its limits, and most nodes have had no failure for a while.
    if (now >= this.#allEmptyAt) return false;
    return (this.#emptyAt.get(keyIdOf(key)) ?? now) - now > (this.#burst - 1) * this.#intervalMs;
  }

  add(key: string, now: number): void {
    const id = keyIdOf(key);
    const emptyAt = Math.max(this.#emptyAt.get(id) ?? now, now) + this.#intervalMs;
    this.#emptyAt.delete(id);
    this.#emptyAt.set(id, emptyAt);
    this.#allEmptyAt = Math.max(this.#allEmptyAt, emptyAt);
    if (this.#emptyAt.size <= loginFailureKeysMax) return;
    const [oldest = id] = this.#emptyAt.keys();
    this.#emptyAt.delete(oldest);
  }
}
