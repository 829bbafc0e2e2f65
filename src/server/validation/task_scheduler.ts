// Decides where a batch task runs. A typical batch decompresses in less time than a round trip to
// another thread takes, so it runs inline, within a budget per event loop turn. Everything else goes
// to workers, which start on first use and run one task each. A batch that exceeds a worker's share of
// the memory runs again with its full limit, one such batch at a time.

import { availableParallelism } from "node:os";
import { Codec } from "../../contracts/log/batch_summary.ts";
import {
  type MemoryPlan,
  nodeOwner,
  largestBatchOf,
  storedRecordsBytesMaxOf,
} from "../../limits/memory_plan.ts";
import {
  batchWorkersMax,
  inlineBatchBytesMax,
  inlineBytesPerTurnMax,
  newDecompressedBytesMax,
} from "../../limits/limits.ts";
import { batchCodec } from "../../wire/batch.ts";
import { createSemaphore, reserve } from "../process/reservations.ts";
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

/** A new batch gets at least this much memory, if the pool has it. */
const newBatchBytesMin = 32 * 1024 * 1024;
/** A batch of this size takes about 300 ms to convert. With more memory, a second worker runs. */
const singleWorkerBytesMax = 24 * 1024 * 1024;

/** The sizes are of decompressed records. */
interface WorkerPlan {
  readonly workersMax: number;
  /** What each worker may hold at any time. */
  readonly shareBytes: number;
  readonly newBytesMax: number;
  readonly storedBytesMax: number;
}

export function planBatchWorkers(memory: MemoryPlan | undefined, coreCount: number): WorkerPlan {
  const poolBytes = memory?.pools.workers ?? Infinity;
  const affordable = Math.max(1, Math.floor(poolBytes / newBatchBytesMin));
  const batchCount = Math.min(batchWorkersMax, coreCount, affordable);
  const workersMax = Math.max(batchCount, poolBytes > singleWorkerBytesMax ? 2 : 1);
  const shareOf = (count: number) =>
    Math.min(newDecompressedBytesMax, Math.floor(poolBytes / count));
  return {
    workersMax,
    shareBytes: shareOf(workersMax),
    newBytesMax: Math.min(shareOf(batchCount), memory ? 2 * largestBatchOf(memory) : Infinity),
    storedBytesMax: storedRecordsBytesMaxOf(memory),
  };
}

/** Without `recordsBytesMax`, the worker's share applies. */
export type BatchWork = BatchTask & { readonly recordsBytesMax?: number };

let plan = planBatchWorkers(undefined, availableParallelism());
let pool = createPool(plan);
const oversizedTasks = createSemaphore(1);

/** Call before the first task. */
export function sizeBatchWorkers(memory: MemoryPlan): void {
  plan = planBatchWorkers(memory, availableParallelism());
  pool = createPool(plan);
}

function createPool({ workersMax, shareBytes }: WorkerPlan): WorkerPool<BatchWork, unknown> {
  return new WorkerPool("batch", {
    workersMax,
    // A task can take over a second, which another owner should not have to wait for.
    workersPerOwnerMax: Math.max(1, workersMax - 1),
    setup: shareBytes,
    // The worker takes the buffers of these fields away, and the caller still needs its own.
    prepare: (task) => ({
      ...task,
      batch: new Uint8Array(task.batch),
      ...(task.kind === "page" && task.key && { key: new Uint8Array(task.key) }),
    }),
    onFailure({ message }) {
      process.stderr.write(`pyralog: bug in a batch worker: ${message}\n`);
      process.exit(ExitCode.bug);
    },
  });
}

/**
 * `task.batch` must stay unchanged until the result arrives. A request submits one task at a time,
 * which bounds the queue and makes a request with many large batches alternate with the others.
 */
export async function runOnWorker<T extends BatchTask>(
  task: T,
  owner = nodeOwner,
): Promise<TaskResult<T>> {
  const submit = (work: BatchWork) => pool.run(work, owner) as Promise<TaskResult<T>>; // proof: the worker ran that task
  const recordsBytesMax = task.kind === "validate" ? plan.newBytesMax : plan.storedBytesMax;
  if (recordsBytesMax <= plan.shareBytes) return submit({ ...task, recordsBytesMax });
  const result = await submit(task);
  if (result !== "too-large") return result;
  const reservation = await reserve(oversizedTasks, owner, 1);
  return submit({ ...task, recordsBytesMax }).finally(() => reservation.release());
}
