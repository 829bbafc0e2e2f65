// Entry point of a chunk worker: runs the log cleaner's passes and the I/O on chunk files.

import type { ChunkResult } from "../../contracts/host/chunk_tasks.ts";
import { ChunkDirectory } from "../background/chunks/chunk_files.ts";
import { ChunkTasks } from "../background/chunks/chunk_tasks.ts";
import type { ChunkWork } from "../background/chunks/chunk_workers.ts";
import { serveTasks, transferList } from "../process/worker_pool.ts";

/** An idle worker would otherwise keep the key map and the buffers of its last tasks. */
const collectWhenIdle = setTimeout(() => Bun.gc(true), 1000);

serveTasks<string, ChunkWork, ChunkResult>((directory) => {
  const files = new ChunkDirectory(directory);
  const tasks = new ChunkTasks(files);
  return (task, respond) => {
    files.reservedBytes = task.reservedBytes;
    const result = tasks.run(task);
    respond(result, transferList(result));
    collectWhenIdle.refresh();
  };
});
