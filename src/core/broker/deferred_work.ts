// Work for requests that have waited, such as woken fetches. The listeners share the data thread when
// requests arrive, but one event can resume thousands of them. Beyond an allowance per tick, the large
// ones wait again, and their owners take turns.

import { ownerOf } from "../../contracts/host/memory_plan.ts";
import type { Call } from "../../contracts/host/node_contract.ts";

/** More than the thread can evaluate between two ticks, so that it never waits idle. */
export const deferredPartitionsPerTick = 50_000;
/** Work on this many partitions costs about as much as a request. It never waits. */
const smallPartitionsMax = 16;

interface Entry {
  readonly owner: string;
  readonly connection: number;
  readonly partitions: number;
  readonly work: () => void;
}

export class DeferredWork {
  /** By owner, in the order of their turns. No queue is empty. */
  readonly #queues = new Map<string, Set<Entry>>();
  readonly #byConnection = new Map<number, Set<Entry>>();
  #allowance = deferredPartitionsPerTick;

  /** Runs `work`, which visits that many partitions, now or in a later tick. A disconnect drops it. */
  run(call: Call, partitions: number, work: () => void): void {
    if (partitions <= smallPartitionsMax) return work();
    if (this.#allowance > 0) {
      this.#allowance -= partitions;
      return work();
    }
    const entry = { owner: ownerOf(call), connection: call.connection, partitions, work };
    add(this.#queues, entry.owner, entry);
    add(this.#byConnection, entry.connection, entry);
  }

  tick(): void {
    this.#allowance = deferredPartitionsPerTick;
    for (const [owner, queue] of this.#queues) {
      const [entry] = queue;
      if (entry === undefined || this.#allowance <= 0) return;
      this.#remove(entry);
      if (this.#queues.delete(owner)) this.#queues.set(owner, queue);
      this.#allowance -= entry.partitions;
      entry.work();
    }
  }

  onConnectionClosed(connection: number): void {
    for (const entry of this.#byConnection.get(connection) ?? []) this.#remove(entry);
  }

  #remove(entry: Entry): void {
    remove(this.#queues, entry.owner, entry);
    remove(this.#byConnection, entry.connection, entry);
  }
}

function add<K>(sets: Map<K, Set<Entry>>, key: K, entry: Entry): void {
  sets.set(key, (sets.get(key) ?? new Set<Entry>()).add(entry));
}

function remove<K>(sets: Map<K, Set<Entry>>, key: K, entry: Entry): void {
  const set = sets.get(key);
  if (set?.delete(entry) === true && set.size === 0) sets.delete(key);
}
