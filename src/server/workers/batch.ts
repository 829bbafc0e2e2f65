// Entry point of a batch worker: runs the tasks that are too large for the data thread.

import { decompressedBatchBytesMax } from "../../base/limits.ts";
import { library } from "../../storage/storage.ts";
import { executeTask } from "../validation/batch_tasks.ts";
import type { WorkerRequest } from "../validation/task_scheduler.ts";

declare const self: Worker;

let garbageBytes = 0;

self.onmessage = ({ data }: MessageEvent<WorkerRequest>) => {
  library(data.libraryPath);
  const result = executeTask(data.task, decompressedBatchBytesMax);
  self.postMessage(result);
  // Left to itself, the collector lets several large outputs pile up.
  garbageBytes += typeof result === "string" ? decompressedBatchBytesMax : result.decompressedBytes;
  if (garbageBytes < decompressedBatchBytesMax / 2) return;
  garbageBytes = 0;
  Bun.gc(true);
};
