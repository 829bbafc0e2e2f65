// Entry point of a batch worker: runs the tasks that are too large for the data thread.

import { decompressedBatchBytesMax } from "../../base/limits.ts";
import { serveTasks } from "../process/worker_pool.ts";
import { type BatchTask, executeTask, type TaskResult } from "../validation/batch_tasks.ts";

let garbageBytes = 0;

serveTasks<undefined, BatchTask, TaskResult<BatchTask>>(() => (task, respond) => {
  const result = executeTask(task, decompressedBatchBytesMax);
  respond(result);
  // Left to itself, the collector lets several large outputs pile up.
  garbageBytes += typeof result === "string" ? decompressedBatchBytesMax : result.decompressedBytes;
  if (garbageBytes < decompressedBatchBytesMax / 2) return;
  garbageBytes = 0;
  Bun.gc(true);
});
