// Runs schema tasks in a Worker, one at a time, and terminates the Worker if a task exceeds a limit.

import { RegistryCode, RegistryError } from "../../registry/contract.ts";
import type { Outcome, RunTask, Tasks } from "../../registry/formats/tasks.ts";
import { type WorkerError, WorkerPool } from "../process/worker_pool.ts";

export interface SchemaTask {
  readonly name: keyof Tasks;
  readonly args: readonly unknown[];
}

const defaultLimits = {
  taskMsMax: 5000,
  growthBytesMax: 256 * 1024 * 1024,
  idleMsMax: 60_000,
  queuedMax: 1024,
};

export class SchemaWorker {
  /** Tasks that exceeded a limit. */
  terminations = 0;
  readonly #queuedMax: number;
  readonly #pool: WorkerPool<SchemaTask, Outcome<unknown>>;

  constructor(overrides: Partial<typeof defaultLimits> = {}) {
    const limits = { ...defaultLimits, ...overrides };
    this.#queuedMax = limits.queuedMax;
    this.#pool = new WorkerPool("schema", { limits, onFailure: () => (this.terminations += 1) });
  }

  readonly run: RunTask = async (name, ...args) => {
    if (this.#pool.taskCount >= this.#queuedMax)
      throw new RegistryError(
        RegistryCode.busy,
        "Too many schemas are waiting to be parsed. Retry later.",
      );
    const outcome = await this.#pool.run({ name, args }).catch(outcomeOf);
    if (outcome.kind === "ok") return outcome.value as ReturnType<Tasks[typeof name]>; // proof: the worker ran that task
    throw new RegistryError(RegistryCode.invalidSchema, `Invalid schema: ${outcome.message}`);
  };

  /** Abandons all tasks. */
  stop(): void {
    this.#pool.stop();
  }
}

function outcomeOf({ hasStarted, message }: WorkerError): Outcome<unknown> {
  if (!hasStarted) throw new Error(`the schema worker did not start: ${message}`);
  return { kind: "error", message };
}
