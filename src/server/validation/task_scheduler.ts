// Decides where a batch task runs. A typical batch decompresses in less time than a round trip to
// another thread takes, so it runs inline, within a budget per event loop turn. Everything else goes
// to workers, which start on first use and run one task each.

import { availableParallelism } from "node:os";
import { Codec } from "../../contracts/log/batch_summary.ts";
import { nodeOwner } from "../../contracts/host/memory_plan.ts";
import {
  batchWorkersMax,
  inlineBatchBytesMax,
  inlineBytesPerTurnMax,
  newDecompressedBytesMax,
} from "../../base/limits.ts";
import { batchCodec } from "../../wire/batch.ts";
import { ExitCode } from "../process/exit.ts";
import { type BatchTask, executeTask, type TaskResult } from "./batch_tasks.ts";
import { inputWorkBytes } from "./compression.ts";
import { WorkerPool } from "../process/worker_pool.ts";

/** Setting up a decompressor costs about as much as this many bytes of output. */
const taskOverheadBytes = 8 * 1024;
let inlineBytes = 0;

/** Runs the task now if it is small enough. Returns null if it needs `runOnWorker`. */
export function tryInline<T extends BatchTask>(task: T): TaskResult<T> | null {
  const codec = batchCodec(task.batch);
  // Compression at a high level is slow at any size.
  if (task.kind === "validate" && task.codec !== codec) return null;
  if (task.batch.length > inlineBatchBytesMax || inlineBytes >= inlineBytesPerTurnMax) return null;
  const workBytes = inputWorkBytes(task.batch);
  if (workBytes > inlineBatchBytesMax) return null;
  const result = executeTask(task, inlineBatchBytesMax);
  // The cost of an uncompressed stored batch is bounded by the read that returned it.
  if (codec !== Codec.none || task.kind === "validate") {
    if (inlineBytes === 0) setImmediate(() => (inlineBytes = 0));
    const output = typeof result === "string" ? inlineBatchBytesMax : result.decompressedBytes;
    inlineBytes += (codec === Codec.none ? 0 : taskOverheadBytes) + Math.max(output, workBytes);
  }
  return result === "too-large" ? null : result;
}

/** Fewer workers run if each would have less memory than this. */
const workerBytesMin = 32 * 1024 * 1024;

let pool = createPool(Infinity);

/** Call before the first task. */
export function sizeBatchWorkers(memoryBytes: number): void {
  pool = createPool(memoryBytes);
}

function createPool(memoryBytes: number): WorkerPool<BatchTask, unknown> {
  const affordable = Math.max(1, Math.floor(memoryBytes / workerBytesMin));
  const workersMax = Math.min(batchWorkersMax, availableParallelism(), affordable);
  return new WorkerPool("batch", {
    workersMax,
    // A task can take seconds, which another owner should not have to wait for.
    workersPerOwnerMax: Math.max(1, workersMax - 1),
    setup: Math.min(newDecompressedBytesMax, Math.floor(memoryBytes / workersMax)),
    // Posting a view would clone the whole buffer that it belongs to.
    prepare: (task) => ({ ...task, batch: new Uint8Array(task.batch) }),
    onFailure({ message }) {
      process.stderr.write(`pyralog: bug in a batch worker: ${message}\n`);
      process.exit(ExitCode.bug);
    },
  });
}

/**
 * `task.batch` must stay unchanged until the result arrives. A request submits one task at a time,
 * which bounds the queue and makes a request with many large batches take turns with the others.
 */
export function runOnWorker<T extends BatchTask>(
  task: T,
  owner = nodeOwner,
): Promise<TaskResult<T>> {
  return pool.run(task, owner) as Promise<TaskResult<T>>; // proof: the worker ran that task
}
