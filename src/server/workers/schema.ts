// Entry point of the schema worker, which parses schemas and converts records.

import { attempt, type Outcome, tasks } from "../../registry/formats/tasks.ts";
import { serveTasks } from "../process/worker_pool.ts";
import type { SchemaTask } from "../registry/schema_worker.ts";

serveTasks<undefined, SchemaTask, Outcome<unknown>>(() => ({ name, args }, respond) => {
  respond(attempt((): unknown => Reflect.apply(tasks[name], undefined, args)));
});
