// Entry point of a record worker, which searches stored batches or renders a page of records.

import { limitThread } from "../../registry/formats/tasks.ts";
import { library } from "../../storage/storage.ts";
import { serveTasks, transferList } from "../../server/process/worker_pool.ts";
import type { RecordSetup, RenderResult, RenderTask } from "../records/record_workers.ts";
import type { ScanTask } from "../records/scan.ts";
import { SchemaDecoder } from "../records/schema_decoder.ts";
import { collectDecompressedRecords } from "../../server/validation/compression.ts";
import { recordsOf, render } from "../../record_codec/record_codec.ts";

/** Records that become objects leave several times their size as garbage. */
const collectAfterBytes = 8 * 1024 * 1024;
/** So can a long task with little input. */
const collectAfterMs = 200;

async function renderTask(task: RenderTask): Promise<RenderResult> {
  const { layout, formats } = task;
  const page = { ...task, size: task.batches.length };
  const schemas = new SchemaDecoder(task.schemas ?? []);
  const parts = (["key", "value"] as const).filter((part) => formats[`${part}Format`] === "schema");
  if (task.schemas === null && parts.length > 0)
    for (const [, record] of recordsOf(page)) schemas.require(record, parts);
  if (schemas.missing.size > 0) return { missing: [...schemas.missing] };
  return render(page, layout, formats, parts.length > 0 ? schemas : undefined);
}

async function run(task: RenderTask | ScanTask) {
  return task.kind === "render"
    ? renderTask(task)
    : (await import("../records/scan.ts")).scan(task);
}

collectDecompressedRecords();
serveTasks<RecordSetup, RenderTask | ScanTask, object>(({ libraryPath, memoryLimit }) => {
  limitThread(memoryLimit);
  // For LZ4 and Snappy. The same code has already decompressed each stored batch once.
  library(libraryPath);
  let decodedBytes = 0;
  return (task, respond) => {
    const start = performance.now();
    void run(task).then((result) => {
      // A collection takes several cores, which delays other clients. Without an expression, a scan
      // builds objects only for its matches, so it rarely needs one if its input is freed here.
      const isInPlace = task.kind === "scan" && task.filter.expression === undefined;
      decodedBytes += (isInPlace && "body" in result ? result.body : task.batches).length;
      for (const buffer of transferList(task)) buffer.transfer(0);
      respond(result, transferList(result));
      if (decodedBytes < collectAfterBytes && performance.now() - start < collectAfterMs) return;
      decodedBytes = 0;
      Bun.gc(true);
    }, reportError);
  };
});
