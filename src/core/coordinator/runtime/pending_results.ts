// Shares the results of coordinator requests among their owners. A request of 60 bytes can return all
// offsets or members of a group. Such results wait for a commit, and then are all encoded in one step,
// so neither the requests pool nor the responses pool limits them.

import { Budget } from "../../../limits/budget.ts";
import { coordinatorResultBytesMax } from "../../../limits/limits.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import { sizeOf } from "../consumer/records.ts";

const scanEntryBytes = 16;

export class PendingResults {
  readonly #shares: Budget;
  readonly #bytes = new Map<Call, number>();
  /** These stay charged until the step ends, because the load of a shard runs many requests at once. */
  readonly #responded: Call[] = [];

  constructor(responses: Budget) {
    this.#shares = new Budget(Math.min(responses.capacity / 4, coordinatorResultBytesMax));
  }

  /**
   * Whether the call may compute a result. One call can exceed the capacity, so an owner that holds
   * little is always admitted. So is a call that has begun, unless it has waited for a load since.
   */
  hasRoom(call: Call, hasWaited: boolean): boolean {
    const [shares, owner] = [this.#shares, ownerOf(call)];
    if (!hasWaited && this.#bytes.has(call)) return true;
    return shares.heldBy(owner) < shares.capacity / 64 || shares.roomFor(owner) > 0;
  }

  bytesOf(call: Call): number {
    return this.#bytes.get(call) ?? 0;
  }

  /** Charges the result until `onResponse`. It must consist of plain objects and arrays. */
  add(call: Call, result: unknown): void {
    this.charge(call, sizeOf(result));
  }

  /** Charges for a scan of `count` entries, whose result may be small. */
  addScan(call: Call, count: number): void {
    this.charge(call, scanEntryBytes * count);
  }

  /** Charges for other memory that the call holds until `onResponse`. */
  charge(call: Call, bytes: number): void {
    this.#bytes.set(call, this.bytesOf(call) + bytes);
    this.#shares.charge(ownerOf(call), bytes);
  }

  onResponse(call: Call): void {
    if (this.#bytes.size > 0 && this.#bytes.has(call)) this.#responded.push(call);
  }

  endStep(): void {
    if (this.#responded.length === 0) return;
    for (const call of this.#responded.splice(0)) {
      this.#shares.charge(ownerOf(call), -this.bytesOf(call));
      this.#bytes.delete(call);
    }
  }
}
