// Entry point of the schema worker, which parses schemas and converts records.

import { attempt, limitThread, type Outcome, tasks } from "../../registry/formats/tasks.ts";
import { serveTasks } from "../../server/process/worker_pool.ts";
import type { SchemaTask } from "../schemas/schema_worker.ts";

/** A long task can leave much garbage, which the limits of the next one would not count. */
const collectAfterMs = 10;
/** Ordinary lists of records take that long, and a collection would take longer than they do. */
const collectAfterRecordsMs = 200;

serveTasks<number, SchemaTask, Outcome<unknown>>((memoryLimit) => {
  limitThread(memoryLimit);
  return ({ name, args }, respond) => {
    const start = performance.now();
    respond(attempt((): unknown => Reflect.apply(tasks[name], undefined, args)));
    const hasRecords = name === "encode" || name === "decode";
    if (performance.now() - start >= (hasRecords ? collectAfterRecordsMs : collectAfterMs))
      Bun.gc(true);
  };
});
