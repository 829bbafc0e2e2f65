// Shares timestamp lookups, or reads of single batches or stable ranges, among owners. Each owner has a
// window of them in flight, and its others wait here, so the queue of a disk, worker or peer holds one
// window per owner.

import { Budget } from "../../../limits/budget.ts";
import {
  diskRequestsQueuedMax,
  lookupQueueMsMax,
  lookupsPerOwnerMax,
} from "../../../limits/limits.ts";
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
  /** Called instead of `start` if the owner's share is used, on a timeout, or after a disconnect. */
  fail(): void;
}

interface Window {
  inFlight: number;
  isStarting: boolean;
  /** By connection, in the order of their turns. No queue is empty. */
  readonly queues: Map<number, { readonly lookup: Lookup; readonly deadline: number }[]>;
}

export class ClientLookups {
  readonly #env: Environment;
  readonly #queued: Budget;
  /** Only owners that have a lookup in flight. */
  readonly #windows = new Map<string, Window>();

  constructor(env: Environment) {
    this.#env = env;
    this.#queued = new Budget(diskRequestsQueuedMax, (owner) =>
      env.budgets.requests.isPrivileged(owner),
    );
  }

  add(call: Client, lookup: Lookup): void {
    this.addFor(ownerOf(call), call.connection, lookup);
  }

  addFor(owner: string, connection: number, lookup: Lookup): void {
    const window = this.#windows.get(owner) ?? newWindow();
    if (window.inFlight >= lookupsPerOwnerMax && !this.#queued.canCharge(owner, 1))
      return lookup.fail();
    this.#windows.set(owner, window);
    const queue = window.queues.get(connection) ?? [];
    window.queues.set(connection, queue);
    queue.push({ lookup, deadline: this.#env.now + lookupQueueMsMax });
    this.#queued.charge(owner, 1);
    this.#startQueued(owner, window);
  }

  onConnectionClosed(connection: number): void {
    for (const [owner, { queues }] of this.#windows) {
      const queue = queues.get(connection);
      if (queue === undefined) continue;
      queues.delete(connection);
      this.#queued.charge(owner, -queue.length);
      for (const { lookup } of queue) lookup.fail();
    }
  }

  #startQueued(owner: string, window: Window): void {
    // A lookup can end within `start`, and recursing through a long queue would overflow the stack.
    if (window.isStarting) return;
    window.isStarting = true;
    while (window.inFlight < lookupsPerOwnerMax) {
      const [connection, queue] = window.queues.entries().next().value ?? [];
      const next = queue?.shift();
      if (connection === undefined || queue === undefined || next === undefined) break;
      window.queues.delete(connection);
      if (queue.length > 0) window.queues.set(connection, queue);
      this.#queued.charge(owner, -1);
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
  return { inFlight: 0, isStarting: false, queues: new Map() };
}
