// Decides where a batch task runs. A typical batch decompresses in less time than a round trip to
// another thread takes, so it runs inline, within a budget per event loop turn. Everything else goes
// to workers, which start on first use and run one task each, first come first served.

import { availableParallelism } from "node:os";
import { Codec } from "../../contracts/log/batch_summary.ts";
import { batchWorkersMax, inlineBatchBytesMax, inlineBytesPerTurnMax } from "../../base/limits.ts";
import { libraryPath } from "../../storage/storage.ts";
import { batchCodec } from "../../wire/batch.ts";
import { ExitCode } from "../process/exit.ts";
import { type BatchTask, executeTask, type TaskResult } from "./batch_tasks.ts";
import { workerUrl } from "../process/worker_url.ts";

export interface WorkerRequest {
  readonly libraryPath: string;
  readonly task: BatchTask;
}

/** Setting up a decompressor costs about as much as this many bytes of output. */
const taskOverheadBytes = 8 * 1024;
let inlineBytes = 0;

/** Runs the task now if it is small enough. Returns null if it needs `runOnWorker`. */
export function tryInline<T extends BatchTask>(task: T): TaskResult<T> | null {
  const codec = batchCodec(task.batch);
  // Compression at a high level is slow at any size.
  if (task.kind === "validate" && task.codec !== codec) return null;
  if (task.batch.length > inlineBatchBytesMax || inlineBytes >= inlineBytesPerTurnMax) return null;
  const result = executeTask(task, inlineBatchBytesMax);
  // The cost of an uncompressed batch is bounded by the read that returned it.
  if (codec !== Codec.none) {
    if (inlineBytes === 0) setImmediate(() => (inlineBytes = 0));
    const output = typeof result === "string" ? inlineBatchBytesMax : result.decompressedBytes;
    inlineBytes += taskOverheadBytes + Math.max(output, task.batch.length);
  }
  return result === "too-large" ? null : result;
}

const idleWorkers: Worker[] = [];
const waiters: ((worker: Worker) => void)[] = [];
let workerCount = 0;

/**
 * `task.batch` must stay unchanged until the result arrives. A request submits one task at a time,
 * which bounds the queue and makes a request with many large batches take turns with the others.
 */
export async function runOnWorker<T extends BatchTask>(task: T): Promise<TaskResult<T>> {
  const worker = await acquireWorker();
  const result = await new Promise<TaskResult<T>>((resolve) => {
    worker.onmessage = (event: MessageEvent<TaskResult<T>>) => resolve(event.data);
    // Posting a view would clone the whole buffer that it belongs to.
    const batch = new Uint8Array(task.batch);
    const request: WorkerRequest = { libraryPath: libraryPath(), task: { ...task, batch } };
    worker.postMessage(request, [batch.buffer]);
  });
  const next = waiters.shift();
  if (next === undefined) idleWorkers.push(worker);
  else next(worker);
  return result;
}

function acquireWorker(): Worker | Promise<Worker> {
  const idle = idleWorkers.pop();
  if (idle !== undefined) return idle;
  if (workerCount >= Math.min(batchWorkersMax, availableParallelism())) {
    return new Promise((resolve) => waiters.push(resolve));
  }
  workerCount += 1;
  const worker = new Worker(workerUrl("batch"));
  worker.onerror = (event) => {
    process.stderr.write(`pyralog: bug in a batch worker: ${event.message}\n`);
    process.exit(ExitCode.bug);
  };
  return worker;
}
