// Entry point of a chunk worker: runs the log cleaner's passes and the I/O on chunk files.

import { run } from "../../base/steps.ts";
import type { ChunkResult } from "../../contracts/host/chunk_tasks.ts";
import { ChunkDirectory } from "../background/chunks/chunk_files.ts";
import { ChunkTasks } from "../background/chunks/chunk_tasks.ts";
import type { ChunkSetup, ChunkWork } from "../background/chunks/chunk_workers.ts";
import { Turns } from "../process/turns.ts";
import { serveTasks, transferList } from "../process/worker_pool.ts";

/** An idle worker would otherwise keep the key map and the buffers of its last tasks. */
const collectWhenIdle = setTimeout(() => Bun.gc(true), 1000);

/** How long a task of a pass runs before other tasks get their turn. */
const sliceMs = 20;

serveTasks<ChunkSetup, ChunkWork, ChunkResult>(({ directory, recordsBytesMax }) => {
  const files = new ChunkDirectory(directory);
  const tasks = new ChunkTasks(files, recordsBytesMax);
  /** By pass, its tasks in order. The first one is running or paused. */
  const queues = new Map<number, (() => void)[]>();
  const lookups = new Turns(1);
  return (task, respond) => {
    // A lookup decompresses a batch, so the tasks that have arrived in the meantime go first.
    if (task.kind === "read" && "value" in task.query)
      return run(lookups.take(task.query.owner ?? task.chunk.topic, 1), () =>
        setImmediate(() => {
          respond(tasks.run(task));
          collectWhenIdle.refresh();
          lookups.release(1);
        }),
      );
    files.reservedBytes = task.reservedBytes;
    // Only the tasks of a pass pause, so the others never wait.
    const pass = "pass" in task ? task.pass : -1;
    const queue = queues.get(pass) ?? [];
    const steps = tasks.steps(task);
    const resume = (): void => {
      const pauseAt = performance.now() + sliceMs;
      let step = steps.next();
      while (step.done !== true && performance.now() < pauseAt) step = steps.next();
      if (step.done !== true) return void setTimeout(resume, 0);
      respond(step.value, transferList(step.value));
      collectWhenIdle.refresh();
      queue.shift();
      if (queue.length === 0) queues.delete(pass);
      queue[0]?.();
    };
    queues.set(pass, queue);
    if (queue.push(resume) === 1) resume();
  };
});
