// Work for requests that have waited, such as woken fetches. The listeners share the data thread when
// requests arrive, but one event can resume thousands of them. Beyond an allowance per tick, the large
// and the repeated ones wait again, and their owners take turns.

import { FairQueue } from "../../limits/fair_queue.ts";
import { ownerOf } from "../../limits/memory_plan.ts";
import type { Call } from "../../contracts/host/node_contract.ts";

/** More than the thread can evaluate between two ticks, so that it never waits idle. */
export const deferredPartitionsPerTick = 50_000;
/** Work on this many partitions costs about as much as a request. It waits only if it is repeated. */
const smallPartitionsMax = 16;
/** The fixed cost of resuming a request, in partitions. */
const resumePartitions = 4;

interface Entry {
  readonly connection: number;
  readonly partitions: number;
  readonly work: () => void;
}

export class DeferredWork {
  readonly #queue = new FairQueue<string, Entry>();
  readonly #byConnection = new Map<number, Set<Entry>>();
  #allowance = deferredPartitionsPerTick;

  /** Runs `work`, which visits that many partitions, now or in a later tick. A disconnect drops it. */
  run(call: Call, partitions: number, work: () => void): void {
    if (partitions <= smallPartitionsMax) return work();
    this.#runOrQueue(call, partitions, work);
  }

  /** Like `run`, for work that one request can cause any number of times. Even small work counts. */
  runRepeated(call: Call, partitions: number, work: () => void): void {
    this.#runOrQueue(call, partitions + resumePartitions, work);
  }

  /** Running work calls this if it has grown by that many partitions while it waited. */
  charge(partitions: number): void {
    this.#allowance -= partitions;
  }

  #runOrQueue(call: Call, partitions: number, work: () => void): void {
    if (this.#allowance > 0) {
      this.#allowance -= partitions;
      return work();
    }
    const { connection } = call;
    const entry = { connection, partitions, work };
    this.#queue.add(ownerOf(call), entry);
    this.#byConnection.set(
      connection,
      (this.#byConnection.get(connection) ?? new Set()).add(entry),
    );
  }

  tick(): void {
    this.#allowance = deferredPartitionsPerTick;
    for (const [, entry] of this.#queue.heads()) {
      if (this.#allowance <= 0) return;
      this.#queue.take(entry);
      const own = this.#byConnection.get(entry.connection);
      if (own?.delete(entry) && own.size === 0) this.#byConnection.delete(entry.connection);
      this.#allowance -= entry.partitions;
      entry.work();
    }
  }

  onConnectionClosed(connection: number): void {
    for (const entry of this.#byConnection.get(connection) ?? []) this.#queue.cancel(entry);
    this.#byConnection.delete(connection);
  }
}
