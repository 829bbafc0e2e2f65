// Entry point of a chunk worker: runs the log cleaner's passes and the I/O on chunk files.

import { freeBuffer, noBytes } from "../../base/arrays.ts";
import { run, type Steps } from "../../base/steps.ts";
import type { ChunkResult, ChunkTask } from "../../contracts/host/chunk_tasks.ts";
import { ChunkDirectory } from "../background/chunks/chunk_files.ts";
import { ChunkTasks } from "../background/chunks/chunk_tasks.ts";
import {
  type ChunkSetup,
  type ChunkWork,
  resultBytesOf,
  unacknowledgedBytesMax,
} from "../background/chunks/chunk_workers.ts";
import type { Reservation } from "../../limits/budget.ts";
import { createSemaphore, reserveInSteps } from "../process/reservations.ts";
import { serveTasks, transferList } from "../process/worker_pool.ts";
import { collectDecompressedRecords } from "../validation/compression.ts";

type ReadTask = Extract<ChunkTask, { kind: "read" }>;

/** An idle worker would otherwise keep the key map and the buffers of its last tasks. */
const collectWhenIdle = setTimeout(() => Bun.gc(true), 1000);

/** How long a task of a pass runs before other tasks may run. */
const sliceMs = 20;

collectDecompressedRecords();
serveTasks<ChunkSetup, ChunkWork, ChunkResult>(({ directory, recordsBytesMax, fullFsync }) => {
  const files = new ChunkDirectory(directory, fullFsync);
  const tasks = new ChunkTasks(files, recordsBytesMax);
  /** By pass, its tasks in order. The first one is running or paused. */
  const queues = new Map<number, (() => void)[]>();
  /** Taken during a read, and afterward while too many results are unacknowledged. */
  const reads = createSemaphore(1);
  let reading: Reservation | null = null;
  let unacknowledgedBytes = 0;
  const isFull = (): boolean => unacknowledgedBytes >= unacknowledgedBytesMax;

  function* read(task: ReadTask, respond: (result: ChunkResult) => void): Steps {
    reading = yield* reserveInSteps(reads, task.chunk.topic, 1);
    const result = tasks.run(task);
    // The result of a lookup has less than 100 bytes and is never acknowledged.
    if (!("value" in task.query)) unacknowledgedBytes += resultBytesOf(result);
    respond(result);
    collectWhenIdle.refresh();
    if (!isFull()) reading.release();
  }

  return (task, respond) => {
    if (task.kind === "acknowledge") {
      const wasFull = isFull();
      // The size may include results of a worker that has crashed.
      unacknowledgedBytes = Math.max(0, unacknowledgedBytes - task.size);
      respond({ kind: "read", bytes: noBytes });
      if (wasFull && !isFull()) reading?.release();
      return;
    }
    if (task.kind === "read")
      return run(
        read(task, (result) => respond(result, transferList(result))),
        () => {},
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
      for (const buffer of transferList(task)) freeBuffer(new Uint8Array(buffer));
      collectWhenIdle.refresh();
      queue.shift();
      if (queue.length === 0) queues.delete(pass);
      queue[0]?.();
    };
    queues.set(pass, queue);
    if (queue.push(resume) === 1) resume();
  };
});
