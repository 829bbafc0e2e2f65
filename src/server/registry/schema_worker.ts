// Runs schema tasks in a Worker, one at a time, and terminates the Worker if a task exceeds a limit.
// Bun cannot limit a Worker's heap, so the memory limit applies to the growth of the process.

import { RegistryCode, RegistryError } from "../../registry/contract.ts";
import type { Outcome, RunTask, Tasks } from "../../registry/formats/tasks.ts";
import { workerUrl } from "../process/worker_url.ts";

export interface SchemaTask {
  readonly name: keyof Tasks;
  readonly args: readonly unknown[];
}

const defaultLimits = { taskMsMax: 5000, growthBytesMax: 256 * 1024 * 1024, queuedMax: 1024 };
const startupLimits = { taskMsMax: 60_000, growthBytesMax: Number.POSITIVE_INFINITY };
const checkIntervalMs = 10;
/** An idle Worker is terminated, which returns its memory. */
const idleMsMax = 60_000;

export class SchemaWorker {
  /** Tasks that exceeded a limit. */
  terminations = 0;
  readonly #limits: typeof defaultLimits;
  #worker: Worker | null = null;
  #last: Promise<unknown> = Promise.resolve();
  #queued = 0;
  #idleTimer: Timer | undefined;

  constructor(limits: Partial<typeof defaultLimits> = {}) {
    this.#limits = { ...defaultLimits, ...limits };
  }

  readonly run: RunTask = async (name, ...args) => {
    if (this.#queued >= this.#limits.queuedMax)
      throw new RegistryError(
        RegistryCode.busy,
        "Too many schemas are waiting to be parsed. Retry later.",
      );
    this.#queued += 1;
    clearTimeout(this.#idleTimer);
    const done = this.#last.then(() => this.#execute({ name, args }));
    this.#last = Promise.allSettled([done]).then(() => {
      this.#queued -= 1;
      if (this.#queued === 0) this.#idleTimer = setTimeout(() => this.stop(), idleMsMax).unref();
    });
    const outcome = await done;
    if (outcome.kind === "ok") return outcome.value as ReturnType<Tasks[typeof name]>; // proof: the worker ran that task
    throw new RegistryError(RegistryCode.invalidSchema, `Invalid schema: ${outcome.message}`);
  };

  /** The next task starts a new Worker. */
  stop(): void {
    this.#worker?.terminate();
    this.#worker = null;
  }

  async #execute(task: SchemaTask): Promise<Outcome<unknown>> {
    if (this.#worker === null) {
      this.#worker = new Worker(workerUrl("schema"), {
        smol: true,
      });
      const started = await this.#receive(this.#worker, startupLimits);
      if (started.kind === "error")
        throw new Error(`the schema worker did not start: ${started.message}`);
    }
    this.#worker.postMessage(task);
    return this.#receive(this.#worker, this.#limits);
  }

  #receive(
    worker: Worker,
    { taskMsMax, growthBytesMax }: typeof startupLimits,
  ): Promise<Outcome<unknown>> {
    const { promise, resolve } = Promise.withResolvers<Outcome<unknown>>();
    const terminate = (message: string): void => {
      if (this.#worker !== worker) return;
      this.terminations += 1;
      this.stop();
      resolve({ kind: "error", message });
    };
    const rssMax = process.memoryUsage.rss() + growthBytesMax;
    // Counts ticks instead of reading the clock, so that a paused process does not fail the task.
    let elapsedMs = 0;
    const monitor = setInterval(() => {
      elapsedMs += checkIntervalMs;
      if (elapsedMs > taskMsMax) terminate(`processing it takes more than ${taskMsMax} ms`);
      else if (process.memoryUsage.rss() > rssMax)
        terminate(`processing it takes more than ${growthBytesMax} bytes of memory`);
    }, checkIntervalMs);
    worker.onmessage = ({ data }: MessageEvent<Outcome<unknown>>) => resolve(data);
    worker.onerror = ({ message }) => terminate(message);
    return promise.finally(() => clearInterval(monitor));
  }
}
