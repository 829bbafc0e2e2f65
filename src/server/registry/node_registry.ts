// The registry of a running node: connects it to `_schemas` and to the schema worker.

import type { Budget } from "../../limits/budget.ts";
import { gatewayElementBytes } from "../../limits/limits.ts";
import { internalCaller } from "../../contracts/host/node_contract.ts";
import { nodeOwner } from "../../limits/memory_plan.ts";
import type { Source } from "../../registry/contract.ts";
import { RegistryStore, SchemaRegistry } from "../../registry/registry.ts";
import type { Gateway } from "../gateway/gateway.ts";
import { Session } from "../gateway/session.ts";
import { WorkerBusyError } from "../process/worker_pool.ts";
import { estimateSize } from "../requests/request.ts";
import { SchemaWorker } from "./schema_worker.ts";
import { TopicLog } from "./topic_log.ts";

/** Known IDs are served from memory, so another node's deletion takes up to this long to show. */
const refreshMs = 1000;
/** The range of the memory limit of one schema task. */
const growthBytes = { min: 64 * 1024 * 1024, max: 256 * 1024 * 1024 };
/** How many times the capacity of the `schemas` pool is released in one generation of requests. */
const generationPoolCount = 4;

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
  /** By owner: resolves when its last waiting reader resumes. */
  readonly #lastTurns = new Map<string, Promise<void>>();
  readonly #memory: Budget;
  /** Each cancels the tasks of the requests that started in that generation. */
  #generations = { previous: new AbortController(), current: new AbortController() };
  /** `releasedBytes` of the store when the current generation started. */
  #generationStart = 0;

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
    this.#memory = gateway.budgets.state;
    // A failure is reported to the next request that needs the log.
    const refresh = () => this.store.state.end > 0 && void Promise.allSettled([this.store.sync()]);
    setInterval(refresh, refreshMs).unref();
  }

  /** The same registry, with its tasks charged to the session's owner. A task can outlast the login. */
  usedBy(session: Session): SchemaRegistry {
    const run = this.worker.runnerFor(session.owner, this.#advanceGeneration());
    return new SchemaRegistry(
      this.store,
      async (name, ...args) => {
        this.#advanceGeneration();
        const result = await session.gateway
          .admit(session.owner, dependencyBytesOf(args), () => run(name, ...args))
          .finally(() => session.checkAccess());
        // It can be far larger than the request, which keeps it while it waits for further tasks.
        session.retain(estimateSize(result));
        return result;
      },
      () => this.#nextTurn(session.owner),
    );
  }

  /**
   * A request keeps the versions that it has seen while it waits for the worker, although a deletion has
   * released them from their pool. To bound that memory, it fails once it is two generations old. Returns
   * the signal of the current generation.
   */
  #advanceGeneration(): AbortSignal {
    const { releasedBytes } = this.store;
    if (releasedBytes - this.#generationStart > generationPoolCount * this.#memory.capacity) {
      const { previous, current } = this.#generations;
      this.#generations = { previous: current, current: new AbortController() };
      this.#generationStart = releasedBytes;
      previous.abort(new WorkerBusyError("many schemas were deleted while this request waited"));
    }
    return this.#generations.current.signal;
  }

  /** A reader may scan the whole registry, so each turn of the event loop resumes one per owner. */
  async #nextTurn(owner: string): Promise<void> {
    const previous = this.#lastTurns.get(owner) ?? Promise.resolve();
    const turn = previous.then(() => new Promise<void>(setImmediate));
    this.#lastTurns.set(owner, turn);
    await turn;
    if (this.#lastTurns.get(owner) === turn) this.#lastTurns.delete(owner);
  }
}
