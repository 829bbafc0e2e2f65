// Runs chunk tasks off the data thread. Reads have their own worker, so that a consumer never waits
// for a cleaning pass or an fsync. Each worker starts on first use. The core bounds the tasks in flight.

import { statSync } from "node:fs";
import { resolve } from "node:path";
import type { ChunkResult, ChunkTask } from "../../../contracts/host/chunk_tasks.ts";
import { libraryPath } from "../../../storage/storage.ts";
import { workerUrl } from "../../process/worker_url.ts";

export interface ChunkRequest {
  readonly libraryPath: string;
  readonly directory: string;
  readonly task: ChunkTask;
}

type OnResult = (result: ChunkResult) => void;

export class ChunkWorkers {
  readonly #directory: string;
  readonly #reader = new ChunkWorker();
  readonly #writer = new ChunkWorker();
  #isClosed = false;

  constructor(dataDirectory: string) {
    this.#directory = resolve(dataDirectory, "chunks");
  }

  /** Takes over the task's buffers. Calls `onResult` once, possibly before it returns. */
  run(task: ChunkTask, onResult: OnResult): void {
    if (this.#isClosed) return;
    // A node without compacted data never starts a worker.
    if (task.kind === "list" && isMissing(this.#directory))
      return onResult({ kind: "list", chunks: [] });
    const worker = task.kind === "read" ? this.#reader : this.#writer;
    worker.post({ libraryPath: libraryPath(), directory: this.#directory, task }, onResult);
  }

  /** Abandons all tasks. The next start removes their temporary files. */
  close(): void {
    this.#isClosed = true;
    this.#reader.stop();
    this.#writer.stop();
  }
}

function isMissing(path: string): boolean {
  try {
    return statSync(path, { throwIfNoEntry: false }) === undefined;
  } catch {
    return false; // The worker reports the error.
  }
}

class ChunkWorker {
  #worker: Worker | null = null;
  /** Results arrive in request order. */
  readonly #pending: OnResult[] = [];

  post(request: ChunkRequest, onResult: OnResult): void {
    this.#worker ??= this.#start();
    this.#pending.push(onResult);
    this.#worker.postMessage(request, transferList(request.task));
  }

  /** Returns the callbacks of the unfinished tasks. */
  stop(): OnResult[] {
    this.#worker?.terminate();
    this.#worker = null;
    return this.#pending.splice(0);
  }

  #start(): Worker {
    const worker = new Worker(workerUrl("chunk"));
    worker.onmessage = ({ data }: MessageEvent<ChunkResult>) => {
      if (this.#worker === worker) this.#pending.shift()?.(data);
    };
    // The worker holds only uncommitted work, so its crash does not have to stop the node.
    worker.onerror = (event) => {
      if (this.#worker !== worker) return;
      const message = `the chunk worker crashed: ${event.message}`;
      for (const onResult of this.stop()) onResult({ kind: "error", status: "failed", message });
    };
    return worker;
  }
}

/** The buffers of a task or result. Empty ones are shared constants and must stay attached. */
export function transferList(message: object): ArrayBuffer[] {
  return Object.values(message).flatMap((field: unknown) =>
    field instanceof Uint8Array && field.length > 0 && field.buffer instanceof ArrayBuffer
      ? [field.buffer]
      : [],
  );
}
