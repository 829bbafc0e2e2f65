// The memory budget for requests on all Kafka connections (compare queued.max.request.bytes). A
// request counts from its first byte until its response is encoded.
//
// While the budget is exhausted, connections that hold a large amount stop reading, so heartbeats
// and other small requests continue. Partial requests could fill the budget and never complete, so
// one connection at a time may overdraw it until its next response.

import { requestMemoryBytesMax, smallRequestBytesMax } from "../../../base/limits.ts";

export interface BudgetedConnection {
  /** Asks the connection to call `admit` again. */
  updateReading(): void;
}

export class RequestBudget {
  readonly #bytesMax: number;
  readonly #bytesByConnection = new Map<BudgetedConnection, number>();
  readonly #paused = new Set<BudgetedConnection>();
  #overdrawing: BudgetedConnection | null = null;
  #bytes = 0;

  constructor(bytesMax = requestMemoryBytesMax) {
    this.#bytesMax = bytesMax;
  }

  get isExhausted(): boolean {
    return this.#bytes > this.#bytesMax;
  }

  /** Records that the connection now holds `bytes`, and resumes connections if that freed memory. */
  update(connection: BudgetedConnection, bytes: number): void {
    const counted = bytes > smallRequestBytesMax ? bytes : 0;
    const growth = counted - (this.#bytesByConnection.get(connection) ?? 0);
    if (growth === 0) return;
    this.#bytes += growth;
    if (counted === 0) this.#bytesByConnection.delete(connection);
    else this.#bytesByConnection.set(connection, counted);
    if (growth > 0) return;
    if (this.#overdrawing === connection) this.#overdrawing = null;
    this.#paused.delete(connection);
    for (const next of this.#paused) {
      if (this.isExhausted && this.#overdrawing !== null) break;
      this.#paused.delete(next);
      next.updateReading();
    }
  }

  /** Returns false if the connection must stop reading until its `updateReading` is called. */
  admit(connection: BudgetedConnection): boolean {
    if (!this.isExhausted || !this.#bytesByConnection.has(connection)) return true;
    this.#overdrawing ??= connection;
    if (this.#overdrawing !== connection) this.#paused.add(connection);
    return this.#overdrawing === connection;
  }
}
