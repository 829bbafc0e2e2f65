// Runs schema tasks in a Worker, and terminates it if a task exceeds a limit. An owner runs one task at
// a time, and a second Worker starts if another owner would have to wait for it. A request runs one task at
// a time, so the memory of requests bounds the queue.

import { RegistryCode, RegistryError } from "../../registry/contract.ts";
import type { Outcome, RunTask, Tasks } from "../../registry/formats/tasks.ts";
import { WorkerBusyError, WorkerError, WorkerPool } from "../../server/process/worker_pool.ts";

export interface SchemaTask {
  readonly name: keyof Tasks;
  readonly args: readonly unknown[];
}

const defaultLimits = {
  taskMsMax: 5000,
  growthBytesMax: 256 * 1024 * 1024,
  memoryLimit: Number.POSITIVE_INFINITY,
  idleMsMax: 60_000,
};

export class SchemaWorker {
  /** Tasks that exceeded a limit. */
  terminations = 0;
  readonly #pool: WorkerPool<SchemaTask, Outcome<unknown>>;

  constructor(overrides: Partial<typeof defaultLimits> = {}) {
    const limits = { ...defaultLimits, ...overrides };
    this.#pool = new WorkerPool("schema", {
      limits,
      setup: limits.memoryLimit,
      workersMax: 2,
      workersPerOwnerMax: 1,
      onFailure: () => (this.terminations += 1),
    });
  }

  runnerFor(owner: string): RunTask {
    return async (name, ...args) => {
      const outcome = await this.#pool.run({ name, args }, owner).catch(outcomeOf);
      if (outcome.kind === "ok") return outcome.value as ReturnType<Tasks[typeof name]>; // proof: the worker ran that task
      throw new RegistryError(RegistryCode.invalidSchema, `Invalid schema: ${outcome.message}`);
    };
  }

  /** Abandons all tasks. */
  stop(): void {
    this.#pool.stop();
  }
}

function outcomeOf(error: unknown): Outcome<unknown> {
  if (error instanceof WorkerBusyError)
    throw new RegistryError(
      RegistryCode.busy,
      `No schema can be parsed, because ${error.message}. Retry later.`,
    );
  if (!(error instanceof WorkerError)) throw error;
  const { hasStarted, message } = error;
  if (!hasStarted) throw new Error(`the schema worker did not start: ${message}`);
  return { kind: "error", message };
}
