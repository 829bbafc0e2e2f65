// Entry point of a chunk worker: runs the cleaner and the I/O on chunk files.

import { library } from "../../storage/storage.ts";
import { ChunkDirectory } from "../background/chunks/chunk_files.ts";
import { ChunkTasks } from "../background/chunks/chunk_tasks.ts";
import { type ChunkRequest, transferList } from "../background/chunks/chunk_workers.ts";

declare const self: Worker;

let tasks: ChunkTasks | undefined;
/** An idle worker would otherwise keep the key map and the buffers of its last tasks. */
const collectWhenIdle = setTimeout(() => Bun.gc(true), 1000);

self.onmessage = ({ data }: MessageEvent<ChunkRequest>) => {
  library(data.libraryPath);
  tasks ??= new ChunkTasks(new ChunkDirectory(data.directory));
  const result = tasks.run(data.task);
  self.postMessage(result, transferList(result));
  collectWhenIdle.refresh();
};
