// The registry of a running node: connects it to `_schemas` and to the schema worker.

import { gatewayElementBytes } from "../../limits/limits.ts";
import { internalCaller } from "../../contracts/host/node_contract.ts";
import { nodeOwner } from "../../limits/memory_plan.ts";
import type { Source } from "../../registry/contract.ts";
import { RegistryStore, SchemaRegistry } from "../../registry/registry.ts";
import type { Gateway } from "../gateway/gateway.ts";
import { Session } from "../gateway/session.ts";
import { estimateSize } from "../../server/requests/request.ts";
import { SchemaWorker } from "./schema_worker.ts";
import { TopicLog } from "./topic_log.ts";

/** Known IDs are served from memory, so another node's deletion takes up to this long to show. */
const refreshMs = 1000;
/** The range of the memory limit of one schema task. */
const growthBytes = { min: 64 * 1024 * 1024, max: 256 * 1024 * 1024 };

/** The memory of the dependency lists among a task's arguments. The registry holds their texts. */
function dependencyBytesOf(args: readonly unknown[]): number {
  const isSource = (arg: unknown): arg is Source => arg instanceof Object && "dependencies" in arg;
  return (
    gatewayElementBytes *
    args.filter(isSource).reduce((sum, { dependencies }) => sum + dependencies.length, 0)
  );
}

export class NodeRegistry extends SchemaRegistry {
  readonly worker: SchemaWorker;

  constructor(gateway: Gateway) {
    const worker = new SchemaWorker({
      memoryLimit: gateway.memoryLimit,
      growthBytesMax: Math.min(
        Math.max(gateway.budgets.workers.capacity, growthBytes.min),
        growthBytes.max,
      ),
    });
    const log = new TopicLog(new Session(gateway, internalCaller));
    super(new RegistryStore(log, gateway.budgets.state), worker.runnerFor(nodeOwner));
    this.worker = worker;
    // A failure is reported to the next request that needs the log.
    const refresh = () => this.store.state.end > 0 && void Promise.allSettled([this.store.sync()]);
    setInterval(refresh, refreshMs).unref();
  }

  /** The same registry, with its tasks charged to the session's owner. A task can outlast the login. */
  usedBy(session: Session): SchemaRegistry {
    const run = this.worker.runnerFor(session.owner);
    return new SchemaRegistry(
      this.store,
      async (name, ...args) => {
        const result = await session.gateway
          .admit(session.owner, dependencyBytesOf(args), () => run(name, ...args))
          .finally(() => session.checkAccess());
        // It can be far larger than the request, which keeps it while it waits for further tasks.
        session.retain(estimateSize(result));
        return result;
      },
      async () => void (await session.nextSlice()),
    );
  }
}
