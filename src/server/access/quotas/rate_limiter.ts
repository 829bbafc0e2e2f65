// Token buckets by key, which may go into debt. Each bucket is one number: the time at which its
// usage so far is paid for (the generic cell rate algorithm).

import { NameMap } from "../../../base/name_map.ts";

export const bucketsMax = 100_000;
const keyCharsMax = 128;

export class RateLimiter {
  readonly #burstMs: number;
  readonly #now: () => number;
  /** Two generations. A bucket that is not charged during a whole generation is dropped. */
  #current = new NameMap<string, number>();
  #previous = new NameMap<string, number>();

  /** An idle key saves up its rate for at most `burstMs`. `now` returns monotonic ms. */
  constructor(burstMs: number, now: () => number) {
    this.#burstMs = burstMs;
    this.#now = now;
  }

  /** Milliseconds until the key is within its rate again, or 0. */
  delayMs(key: string): number {
    return Math.max(0, this.#paidAt(shorten(key)) - this.#now());
  }

  charge(key: string, amount: number, perSecond: number): void {
    const short = shorten(key);
    const start = Math.max(this.#paidAt(short), this.#now() - this.#burstMs);
    this.#current.set(short, start + (1000 * amount) / perSecond);
    if (this.#current.size < bucketsMax / 2) return;
    this.#previous = this.#current;
    this.#current = new NameMap();
  }

  #paidAt(key: string): number {
    return this.#current.get(key) ?? this.#previous.get(key) ?? -Infinity;
  }
}

function shorten(key: string): string {
  return key.length <= keyCharsMax ? key : Bun.SHA256.hash(key, "base64");
}
