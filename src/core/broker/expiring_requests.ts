// The requests that wait for a deadline or a disconnect. A client can have many thousands of them, so
// neither a tick nor a disconnect visits them all.

/** A request that must get a response by its deadline. */
export interface Expiring {
  /** Monotonic milliseconds, compared with `Broker.now`. It may change while the request waits. */
  readonly deadline: number;
  expire(): void;
  /** The connection whose end `onConnectionClosed` reports. */
  readonly connection?: number;
  onConnectionClosed?(): void;
}

/** With more requests than this, one expires up to a tick late for each multiple of it. */
export const expiringPerTickMax = 10_000;

/** A tick indexes the recent requests if there are more. */
const recentMax = 256;

export class ExpiringRequests {
  /** Most requests end within milliseconds, and are never indexed. */
  readonly #recent = new Set<Expiring>();
  readonly #indexed = new Set<Expiring>();
  /** No set is empty. */
  readonly #byConnection = new Map<number, Set<Expiring>>();
  /** Where the last tick stopped, unless it reached the end. */
  #cursor: Iterator<Expiring> | null = null;

  get size(): number {
    return this.#recent.size + this.#indexed.size;
  }

  /** The request must not be waiting already. */
  add(request: Expiring): void {
    this.#recent.add(request);
  }

  #index(request: Expiring): void {
    this.#indexed.add(request);
    const { connection } = request;
    if (connection === undefined) return;
    const others = this.#byConnection.get(connection);
    if (others === undefined) this.#byConnection.set(connection, new Set([request]));
    else others.add(request);
  }

  /** Returns false if the request was not waiting. */
  delete(request: Expiring): boolean {
    // Even a lookup in an empty Set gives the object a hash, which is slow.
    if (this.#recent.size > 0 && this.#recent.delete(request)) return true;
    if (this.#indexed.size === 0 || !this.#indexed.delete(request)) return false;
    const { connection } = request;
    if (connection === undefined) return true;
    const others = this.#byConnection.get(connection);
    if (others?.delete(request) === true && others.size === 0)
      this.#byConnection.delete(connection);
    return true;
  }

  onConnectionClosed(connection: number): void {
    for (const request of this.#recent)
      if (request.connection === connection) request.onConnectionClosed?.();
    for (const request of this.#byConnection.get(connection) ?? []) request.onConnectionClosed?.();
  }

  expireAll(): void {
    for (const request of [...this.#indexed, ...this.#recent])
      if (this.#indexed.has(request) || this.#recent.has(request)) request.expire();
  }

  tick(now: number): void {
    if (this.#recent.size > recentMax) {
      for (const request of this.#recent) this.#index(request);
      this.#recent.clear();
    }
    // A request that expires may add another one, which waits for the next tick.
    const due: Expiring[] = [];
    for (const request of this.#recent) if (request.deadline <= now) due.push(request);
    for (const request of due) if (this.#recent.has(request)) request.expire();
    if (this.#indexed.size === 0) return;
    const cursor = this.#cursor ?? this.#indexed.values();
    this.#cursor = null;
    for (let i = 0; i < expiringPerTickMax; i += 1) {
      const next = cursor.next();
      if (next.done === true) return;
      if (next.value.deadline <= now) next.value.expire();
    }
    this.#cursor = cursor;
  }
}
