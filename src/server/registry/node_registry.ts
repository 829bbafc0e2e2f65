// The registry of a running node: connects it to `_schemas` and to the schema worker.

import { internalCaller } from "../../contracts/host/node_contract.ts";
import { nodeOwner } from "../../contracts/host/memory_plan.ts";
import { SchemaRegistry } from "../../registry/registry.ts";
import type { Gateway } from "../gateway/gateway.ts";
import { Session } from "../gateway/session.ts";
import { SchemaWorker } from "./schema_worker.ts";
import { TopicLog } from "./topic_log.ts";

/** Known IDs are served from memory, so another node's deletion takes up to this long to show. */
const refreshMs = 1000;
/** The range of the memory limit of one schema task. */
const growthBytes = { min: 64 * 1024 * 1024, max: 256 * 1024 * 1024 };

export class NodeRegistry extends SchemaRegistry {
  readonly worker: SchemaWorker;
  /** By owner: settles when its last registration has left the queue of writes. */
  readonly #registrations = new Map<string, Promise<unknown>>();

  constructor(gateway: Gateway) {
    const worker = new SchemaWorker({
      memoryLimit: gateway.memoryLimit,
      growthBytesMax: Math.min(
        Math.max(gateway.budgets.workers.capacity, growthBytes.min),
        growthBytes.max,
      ),
    });
    super(new TopicLog(new Session(gateway, internalCaller)), worker.runnerFor(nodeOwner));
    this.worker = worker;
    // A failure is reported to the next request that needs the log.
    const refresh = () => this.store.state.end > 0 && void Promise.allSettled([this.store.sync()]);
    setInterval(refresh, refreshMs).unref();
  }

  /**
   * The same registry, with its work charged to `owner`. Compatibility is checked while other writes
   * wait, so an owner has only one registration in their queue.
   */
  usedBy(owner: string): SchemaRegistry {
    return new SchemaRegistry(this.store, this.worker.runnerFor(owner), (write) => {
      const result = (this.#registrations.get(owner) ?? Promise.resolve()).then(write);
      const settled = Promise.allSettled([result]).then(() => {
        if (this.#registrations.get(owner) === settled) this.#registrations.delete(owner);
      });
      this.#registrations.set(owner, settled);
      return result;
    });
  }
}
