// Allocates producer ids from blocks reserved in the metadata log (KIP-730). Ids are unique in the
// cluster and never reused: a restart abandons the rest of the block.

import { type ProducerId, producerId } from "../../base/ids.ts";
import { producerIdBlock } from "../../limits/limits.ts";
import type { Environment } from "../partition/partition.ts";

/** Receives null if no block could be reserved. */
type OnProducerId = (id: ProducerId | null) => void;

export class ProducerIds {
  readonly #env: Environment;
  #next = 0;
  #end = 0;
  /** Non-empty exactly while a reservation is in flight. */
  readonly #waiters: OnProducerId[] = [];

  constructor(env: Environment) {
    this.#env = env;
  }

  allocate(done: OnProducerId): void {
    if (this.#next < this.#end) {
      this.#next += 1;
      return done(producerId(this.#next - 1));
    }
    this.#waiters.push(done);
    if (this.#waiters.length > 1) return;
    this.#env.propose({ kind: "allocate-producer-ids", count: producerIdBlock }, (outcome) => {
      const waiters = this.#waiters.splice(0);
      if (outcome.kind === "rejected" || outcome.count === 0) {
        for (const waiter of waiters) waiter(null);
        return;
      }
      this.#next = outcome.first;
      this.#end = outcome.first + outcome.count;
      for (const waiter of waiters) this.allocate(waiter);
    });
  }
}
