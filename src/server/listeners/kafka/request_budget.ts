// Backpressure for the Kafka connections of an owner that has used its share of the request memory
// (compare queued.max.request.bytes). A request counts from its first byte until its response.
//
// The owner's connections that hold a large amount stop reading, so heartbeats and other small
// requests continue. Partial requests could fill the share and never complete, so one connection per
// owner may overdraw it until its next response. If that overflows the pool, a connection is evicted.

import type { Budget, Claim } from "../../../limits/budget.ts";
import { smallRequestBytesMax } from "../../../limits/limits.ts";

export interface BudgetedConnection {
  readonly owner: string;
  readonly hasPartialRequest: boolean;
  /** Asks the connection to call `update` again. */
  updateReading(): void;
}

interface Waiters {
  readonly paused: Set<BudgetedConnection>;
  overdrawing: BudgetedConnection | null;
}

/** An owner with less than this fraction of the pool evicts a larger one instead of waiting. */
const smallShare = 1 / 8;

export class RequestBudget {
  readonly #budget: Budget;
  readonly #waiters = new Map<string, Waiters>();

  constructor(budget: Budget) {
    this.#budget = budget;
  }

  /**
   * Records that the connection now holds `bytes`. Returns false if it must stop reading until its
   * `updateReading` is called. `hasFinished`: it has responded or closed since the last call.
   */
  update(
    connection: BudgetedConnection,
    claim: Claim,
    bytes: number,
    hasFinished = bytes === 0,
  ): boolean {
    const { owner } = connection;
    claim.resize(bytes);
    if (hasFinished && this.#waiters.size > 0) this.#resume(connection);
    if (claim.amount <= smallRequestBytesMax || this.#hasRoom(owner)) return true;
    const waiters = this.#waiters.get(owner) ?? { paused: new Set(), overdrawing: null };
    this.#waiters.set(owner, waiters);
    if (connection.hasPartialRequest) waiters.overdrawing ??= connection;
    if (waiters.overdrawing !== connection) waiters.paused.add(connection);
    return waiters.overdrawing === connection;
  }

  /** Call about once a second, because other owners and listeners free memory too. */
  sweep(): void {
    for (const [owner, waiters] of this.#waiters) this.#wake(owner, waiters);
  }

  #hasRoom(owner: string): boolean {
    const budget = this.#budget;
    if (budget.canCharge(owner, 1)) return true;
    return budget.heldBy(owner) < budget.capacity * smallShare && budget.makeRoom(owner, 1);
  }

  #resume(connection: BudgetedConnection): void {
    const waiters = this.#waiters.get(connection.owner);
    if (waiters === undefined) return;
    if (waiters.overdrawing === connection) waiters.overdrawing = null;
    waiters.paused.delete(connection);
    this.#wake(connection.owner, waiters);
  }

  #wake(owner: string, waiters: Waiters): void {
    for (const next of waiters.paused) {
      const hasRoom = this.#budget.canCharge(owner, 1);
      if (!hasRoom && waiters.overdrawing !== null) break;
      if (!hasRoom && !next.hasPartialRequest) continue;
      waiters.paused.delete(next);
      next.updateReading();
    }
    if (waiters.paused.size === 0 && waiters.overdrawing === null) this.#waiters.delete(owner);
  }
}
