// Entry point of a batch worker: runs the tasks that are too large for the data thread.

import { decompressedBatchBytesMax } from "../../base/limits.ts";
import { serveTasks } from "../process/worker_pool.ts";
import { type BatchTask, executeTask, type TaskResult } from "../validation/batch_tasks.ts";

let garbageBytes = 0;

serveTasks<number, BatchTask, TaskResult<BatchTask>>((newBytesMax) => (task, respond) => {
  // A stored batch must stay readable, even if a node with more memory accepted it.
  const bytesMax = task.kind === "validate" ? newBytesMax : decompressedBatchBytesMax;
  const result = executeTask(task, bytesMax);
  respond(result);
  // Left to itself, the collector lets several large outputs pile up.
  garbageBytes += typeof result === "string" ? bytesMax : result.decompressedBytes;
  if (garbageBytes < newBytesMax / 2) return;
  garbageBytes = 0;
  Bun.gc(true);
});
