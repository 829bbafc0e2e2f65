// Shares timestamp lookups among owners. Each owner has a window of lookups in flight, and its others
// wait here on the leader, so the disk queue of every replica holds at most one window per owner.

import { Budget } from "../../base/budget.ts";
import { diskRequestsQueuedMax, lookupQueueMsMax, lookupsPerOwnerMax } from "../../base/limits.ts";
import { ownerOf } from "../../contracts/host/memory_plan.ts";
import type { Call } from "../../contracts/host/node_contract.ts";
import type { Environment } from "../partition/partition.ts";

interface Lookup {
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
    this.#queued = new Budget(diskRequestsQueuedMax, env.budgets.requests.isPrivileged);
  }

  add(call: Call, lookup: Lookup): void {
    const owner = ownerOf(call);
    const window = this.#windows.get(owner) ?? newWindow();
    if (window.inFlight >= lookupsPerOwnerMax && !this.#queued.canCharge(owner, 1))
      return lookup.fail();
    this.#windows.set(owner, window);
    const queue = window.queues.get(call.connection) ?? [];
    window.queues.set(call.connection, queue);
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
    const release = (): void => {
      window.inFlight -= 1;
      this.#startQueued(owner, window);
    };
    while (window.inFlight < lookupsPerOwnerMax) {
      const [connection, queue] = window.queues.entries().next().value ?? [];
      const next = queue?.shift();
      if (connection === undefined || queue === undefined || next === undefined) break;
      window.queues.delete(connection);
      if (queue.length > 0) window.queues.set(connection, queue);
      this.#queued.charge(owner, -1);
      if (next.deadline <= this.#env.now) next.lookup.fail();
      else {
        window.inFlight += 1;
        next.lookup.start(release);
      }
    }
    window.isStarting = false;
    if (window.inFlight === 0) this.#windows.delete(owner);
  }
}

function newWindow(): Window {
  return { inFlight: 0, isStarting: false, queues: new Map() };
}
