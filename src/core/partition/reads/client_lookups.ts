// Limits the timestamp lookups, or the reads of single batches or stable ranges, that each owner has
// in flight. Its others wait here, so the queue of a disk, worker or peer holds one window per owner.

import { FairQueue } from "../../../limits/fair_queue.ts";
import { lookupQueueMsMax, lookupsPerOwnerMax } from "../../../limits/limits.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";
import type { Call } from "../../../contracts/host/node_contract.ts";
import type { Environment } from "../environment.ts";

/** The sender of a request. */
export type Client = Pick<Call, "connection" | "principal" | "clientAddress">;

/** The `weight` of a read of several megabytes. An owner has eight of them in flight. */
export const lookupWeightMax = lookupsPerOwnerMax / 8;

interface Lookup {
  /** How much of the window it takes, read when it starts. Default: 1. */
  readonly weight?: number;
  /** Must call `release` once, when the lookup has ended. */
  start(release: () => void): void;
  /** Called instead of `start` on a timeout or after a disconnect. */
  fail(): void;
}

interface Window {
  inFlight: number;
  isStarting: boolean;
  /** By connection. */
  readonly waiting: FairQueue<number, { readonly lookup: Lookup; readonly deadline: number }>;
}

export class ClientLookups {
  readonly #env: Environment;
  /** Only owners that have a lookup in flight. */
  readonly #windows = new Map<string, Window>();

  constructor(env: Environment) {
    this.#env = env;
  }

  add(call: Client, lookup: Lookup): void {
    this.addFor(ownerOf(call), call.connection, lookup);
  }

  addFor(owner: string, connection: number, lookup: Lookup): void {
    const window = this.#windows.get(owner) ?? newWindow();
    this.#windows.set(owner, window);
    window.waiting.add(connection, { lookup, deadline: this.#env.now + lookupQueueMsMax });
    this.#startQueued(owner, window);
  }

  onConnectionClosed(connection: number): void {
    for (const { waiting } of this.#windows.values())
      for (let next = waiting.firstOf(connection); next; next = waiting.firstOf(connection)) {
        waiting.cancel(next);
        next.lookup.fail();
      }
  }

  #startQueued(owner: string, window: Window): void {
    // A lookup can end within `start`, and recursing through a long queue would overflow the stack.
    if (window.isStarting) return;
    window.isStarting = true;
    for (const [, next] of window.waiting.heads()) {
      if (window.inFlight >= lookupsPerOwnerMax) break;
      window.waiting.take(next);
      if (next.deadline <= this.#env.now) next.lookup.fail();
      else {
        const { weight = 1 } = next.lookup;
        window.inFlight += weight;
        next.lookup.start(() => {
          window.inFlight -= weight;
          this.#startQueued(owner, window);
        });
      }
    }
    window.isStarting = false;
    if (window.inFlight === 0) this.#windows.delete(owner);
  }
}

function newWindow(): Window {
  return { inFlight: 0, isStarting: false, waiting: new FairQueue() };
}
