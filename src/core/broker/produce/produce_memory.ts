// The memory of one Produce request's batches, from their arrival until they commit or fail (ADR 13).
//
// The listener has reserved the request's size until the response, so a batch always has room. What
// that does not cover counts as a reservation of the same owner, whose next requests wait for it.
//
// A batch outlives the response if its partition has no quorum or the timeout is short. It has its
// offsets and cannot be dropped, so it moves to the `stalled` budget and the owner can go on.

import type { Call } from "../../../contracts/host/node_contract.ts";
import type { Reservation } from "../../../limits/budget.ts";
import { type Budgets, nodeOwner } from "../../../limits/memory_plan.ts";

export class ProduceMemory {
  readonly #budgets: Budgets;
  readonly #owner: string;
  readonly #conversions: Reservation | null | undefined;
  #state: "pending" | "responded" | "stalled" = "pending";
  /** The size of the unfinished batches, less what the listener has charged. */
  #excess: number;
  readonly #coveredBytes: number;

  constructor(budgets: Budgets, owner: string, call: Call) {
    this.#budgets = budgets;
    this.#owner = owner;
    this.#conversions = call.conversions;
    this.#coveredBytes = call.reservation?.amount ?? call.chargedBytes ?? 0;
    this.#excess = -this.#coveredBytes;
  }

  /** Always succeeds, and a negative size releases. */
  charge(bytes: number): void {
    const growth = Math.max(0, this.#excess + bytes) - Math.max(0, this.#excess);
    this.#excess += bytes;
    if (this.#state === "stalled") this.#budgets.stalled.charge(nodeOwner, growth);
    else if (growth !== 0) this.#budgets.requests.chargeReserved(this.#owner, growth);
    if (this.#state === "responded" && this.#excess === 0) this.#conversions?.release();
  }

  /** Call before the response, which ends the listener's charge. */
  onResponse(): void {
    this.#state = "responded";
    this.charge(this.#coveredBytes);
    const bytes = this.#excess;
    if (bytes === 0 || !this.#budgets.stalled.canCharge(nodeOwner, bytes)) return;
    this.charge(-bytes);
    this.#state = "stalled";
    this.charge(bytes);
  }
}
