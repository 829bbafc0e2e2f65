// Entry point of the schema worker, which parses schemas and converts records.

import { attempt, tasks } from "../../registry/formats/tasks.ts";
import type { SchemaTask } from "../registry/schema_worker.ts";

declare const self: Worker;

self.onmessage = ({ data }: MessageEvent<SchemaTask>) => {
  self.postMessage(attempt((): unknown => Reflect.apply(tasks[data.name], undefined, data.args)));
};
// Loading the libraries does not count against the limits of the first task.
self.postMessage({ kind: "ok", value: null });
