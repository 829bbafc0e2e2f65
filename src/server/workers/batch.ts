// Entry point of a batch worker: runs the tasks that are too large for the data thread.

import { freeBuffer } from "../../base/arrays.ts";
import { serveTasks, transferList } from "../process/worker_pool.ts";
import { type BatchTask, executeTask, type TaskResult } from "../validation/batch_tasks.ts";
import type { BatchWork } from "../validation/task_scheduler.ts";

let garbageBytes = 0;

serveTasks<number, BatchWork, TaskResult<BatchTask>>((shareBytes) => (task, respond) => {
  const bytesMax = task.recordsBytesMax ?? shareBytes;
  const result = executeTask(task, bytesMax);
  respond(result, typeof result === "string" ? [] : transferList(result));
  freeBuffer(task.batch);
  // Left to itself, the collector lets several large outputs pile up.
  garbageBytes += typeof result === "string" ? bytesMax : result.decompressedBytes;
  if (garbageBytes < shareBytes / 2) return;
  garbageBytes = 0;
  Bun.gc(true);
});
