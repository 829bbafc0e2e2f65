// Token buckets by key, which may go into debt. Each bucket is one number: the time at which its
// usage so far is paid for (the generic cell rate algorithm).

export const bucketsMax = 100_000;
const salt = crypto.randomUUID();
const digest = Buffer.alloc(32);

export class RateLimiter {
  readonly #burstMs: number;
  readonly #now: () => number;
  /** Two generations. A bucket that is not charged during a whole generation is dropped. */
  #current = new Map<number, number>(); // plain: by `idOf`
  #previous = new Map<number, number>(); // plain: as above

  /** An idle key saves up its rate for at most `burstMs`. `now` returns monotonic ms. */
  constructor(burstMs: number, now: () => number) {
    this.#burstMs = burstMs;
    this.#now = now;
  }

  /** Milliseconds until the key is within its rate again, or 0. */
  delayMs(key: string): number {
    return Math.max(0, this.#paidAt(idOf(key)) - this.#now());
  }

  charge(key: string, amount: number, perSecond: number): void {
    const id = idOf(key);
    const start = Math.max(this.#paidAt(id), this.#now() - this.#burstMs);
    this.#current.set(id, start + (1000 * amount) / perSecond);
    if (this.#current.size < bucketsMax / 2) return;
    this.#previous = this.#current;
    this.#current = new Map(); // plain: by `idOf`
  }

  #paidAt(id: number): number {
    return this.#current.get(id) ?? this.#previous.get(id) ?? -Infinity;
  }
}

/** No pool is charged for buckets, so they do not keep their keys. The salt prevents chosen collisions. */
function idOf(key: string): number {
  Bun.SHA256.hash(salt + key, digest);
  return digest.readUIntLE(0, 6);
}
