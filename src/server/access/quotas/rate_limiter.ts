// Token buckets by key, which may go into debt. Each bucket is one number: the time at which its
// usage so far is paid for (the generic cell rate algorithm).

import { trackedKeysMax } from "../../../limits/limits.ts";
import { keyIdOf } from "../key_id.ts";

export class RateLimiter {
  readonly #burstMs: number;
  readonly #now: () => number;
  readonly #bucketsMax: number;
  /** Two generations. A bucket that is not charged during a whole generation is dropped. */
  #current = new Map<number, number>();
  #previous = new Map<number, number>();

  /** An idle key saves up its rate for at most `burstMs`. `now` returns monotonic ms. */
  constructor(burstMs: number, now: () => number, bucketsMax = trackedKeysMax) {
    this.#burstMs = burstMs;
    this.#now = now;
    this.#bucketsMax = bucketsMax;
  }

  /** Milliseconds until the key is within its rate again, or 0. */
  delayMs(key: string): number {
    return Math.max(0, this.#paidAt(keyIdOf(key)) - this.#now());
  }

  charge(key: string, amount: number, perSecond: number): void {
    const id = keyIdOf(key);
    const start = Math.max(this.#paidAt(id), this.#now() - this.#burstMs);
    this.#current.set(id, start + (1000 * amount) / perSecond);
    if (this.#current.size < this.#bucketsMax / 2) return;
    this.#previous = this.#current;
    this.#current = new Map();
  }

  #paidAt(id: number): number {
    return this.#current.get(id) ?? this.#previous.get(id) ?? -Infinity;
  }
}
