// Limits the rate of failed logins per key, with a leaky bucket.

import { NameMap } from "../../../base/name_map.ts";
import { loginFailureKeysMax } from "../../../base/limits.ts";

export class FailureLimiter {
  readonly #burst: number;
  readonly #intervalMs: number;
  /** When each bucket will be empty, in monotonic ms. Ordered by last failure. */
  readonly #emptyAt = new NameMap<string, number>();

  constructor({ burst, perSecond }: { readonly burst: number; readonly perSecond: number }) {
    this.#burst = burst;
    this.#intervalMs = 1000 / perSecond;
  }

  isThrottled(key: string, now: number): boolean {
    return (this.#emptyAt.get(key) ?? now) - now > (this.#burst - 1) * this.#intervalMs;
  }

  add(key: string, now: number): void {
    const emptyAt = Math.max(this.#emptyAt.get(key) ?? now, now) + this.#intervalMs;
    this.#emptyAt.delete(key);
    this.#emptyAt.set(key, emptyAt);
    if (this.#emptyAt.size <= loginFailureKeysMax) return;
    const [oldest = ""] = this.#emptyAt.keys();
    this.#emptyAt.delete(oldest);
  }
}
