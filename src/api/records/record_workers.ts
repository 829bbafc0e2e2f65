// The data thread's side of the record workers. Searches and renderings have separate pools, so that
// a slow expression cannot delay a consumer.

import { availableParallelism } from "node:os";
import {
  gatewayRequestBytes,
  inlineRecordsMax,
  inlineRecordsPerTurnMax,
  inlineRenderBytesMax,
  inlineRenderBytesPerTurnMax,
} from "../../limits/limits.ts";
import type { SchemaId } from "../../contracts/log/schema_frame.ts";
import { libraryPath } from "../../storage/storage.ts";
import { Problem } from "../gateway/problems.ts";
import type { Session } from "../gateway/session.ts";
import { WorkerBusyError, WorkerError, WorkerPool } from "../../server/process/worker_pool.ts";
import { type Schemas, type SchemaSelection, selectSchemas } from "../schemas/serde.ts";
import type { ScanResult, ScanTask } from "./scan.ts";
import { recordStats } from "../../server/observability/record_stats.ts";
import {
  type Formats,
  type Layout,
  type Page,
  type PagePart,
  type Rendered,
  render,
} from "../../record_codec/record_codec.ts";
import { elementAt } from "../../base/arrays.ts";

export interface RecordSetup {
  readonly libraryPath: string;
  readonly memoryLimit: number;
}

export interface RenderTask {
  readonly kind: "render";
  /** The buffer of all parts. */
  readonly batches: Uint8Array;
  readonly parts: readonly PagePart[];
  readonly count: number;
  readonly layout: Layout;
  readonly formats: Formats;
  /** Null asks for the IDs of the schemas, if the page needs any. */
  readonly schemas: Schemas | null;
}

export type RenderResult = Rendered | { readonly missing: readonly SchemaId[] };

type Queued<Task> = Omit<Task, "schemas"> & { readonly schemas: SchemaSelection | null };
type QueuedTask = Queued<ScanTask> | Queued<RenderTask>;

/** The memory of a page and its rendering, as a multiple of the page. */
const renderRatio = 3;
const limits = { taskMsMax: 5000, idleMsMax: 60_000 };
/** The range of the memory limit of one task. */
const growthBytes = { min: 128 * 1024 * 1024, max: 512 * 1024 * 1024 };
/** Leaves most cores to the data thread and the storage engine. */
const workersPerOwnerMax = Math.min(4, Math.ceil(availableParallelism() / 4));

const pools: Partial<Record<"scan" | "render", WorkerPool<QueuedTask, unknown>>> = {};

function collectSchemas(task: QueuedTask): ScanTask | RenderTask {
  const schemas = task.schemas?.collect() ?? null;
  return task.kind === "scan" ? { ...task, schemas: schemas ?? [] } : { ...task, schemas };
}

/** A page can wait after its poll has stopped. */
function waitCharged<T>(session: Session, bytes: number, work: Promise<T>): Promise<T> {
  const holding = session.gateway.budgets.responses.hold(session.owner);
  holding.resize(gatewayRequestBytes + bytes);
  return session.checkAfter(work.finally(() => holding.resize(0)));
}

/** Transfers `task.batches`. A request runs one task at a time, which bounds the queue. */
async function run<Result>(session: Session, task: QueuedTask, remedy: string): Promise<Result> {
  const {
    owner,
    gateway: { budgets, memoryLimit },
  } = session;
  const growthBytesMax = Math.min(
    Math.max(budgets.workers.capacity, growthBytes.min),
    growthBytes.max,
  );
  const pool = (pools[task.kind] ??= new WorkerPool("record", {
    // A task can take seconds, which another owner should not have to wait for.
    workersMax: workersPerOwnerMax + 1,
    workersPerOwnerMax,
    limits: { ...limits, growthBytesMax, memoryLimit },
    setup: { libraryPath: libraryPath(), memoryLimit } satisfies RecordSetup,
    prepare: collectSchemas,
    onFailure: () => (recordStats.terminations += 1),
  }));
  recordStats.tasks[task.kind] += 1;
  const bytes = (task.kind === "render" ? renderRatio : 1) * task.batches.length;
  try {
    return (await waitCharged(session, bytes, pool.run(task, owner))) as Result; // proof: the worker ran that task
  } catch (error) {
    if (error instanceof WorkerBusyError)
      throw new Problem("busy", `${error.message}. Retry later.`);
    if (!(error instanceof WorkerError && error.hasStarted)) throw error;
    throw new Problem(
      "too-expensive",
      `a record was abandoned, because ${error.message}. ${remedy}`,
    );
  }
}

export async function runScan(session: Session, task: Queued<ScanTask>): Promise<ScanResult> {
  const remedy = `Simplify the expression, or narrow the search. It stopped in partition ${task.partition} after offset ${task.start}.`;
  const result = await run<ScanResult | { readonly error: string }>(session, task, remedy);
  if (!("error" in result)) return result;
  throw new Problem(
    "validation",
    `the expression is invalid: ${result.error}. An example is: value.total > 100 && key.startsWith("a")`,
    { pointer: "/expression" },
  );
}

/** What the data thread has rendered in this turn of the event loop. */
let rendered: { count: number; size: number } | null = null;

/** These are rendered from an object per record, which takes several times as long as from its bytes. */
const objectLayouts: ReadonlySet<Layout["kind"]> = new Set([
  "values",
  "msgpack",
  "rpc",
  "rest-proxy",
]);
const objectCostRatio = 8;
/** An event repeats each partition's position, which counts as this many bytes of a record. */
const positionCost = 4;

/** Whether the data thread renders the page now or in a later time slice, or else a worker. */
function placeOf(page: Page, layout: Layout): "now" | "later" | "worker" {
  const { count, headerCount } = page;
  if (count === 0) return "now";
  const size =
    page.size + ("positions" in layout ? count * layout.positions.size * positionCost : 0);
  const cost = (count + headerCount) * (objectLayouts.has(layout.kind) ? objectCostRatio : 1);
  if (cost > inlineRecordsMax || size > inlineRenderBytesMax) return "worker";
  if (rendered === null) setImmediate(() => (rendered = null));
  rendered ??= { count: 0, size: 0 };
  rendered.count += cost;
  rendered.size += size;
  const hasTime =
    rendered.count <= inlineRecordsPerTurnMax && rendered.size <= inlineRenderBytesPerTurnMax;
  return hasTime ? "now" : "later";
}

/** Schemas are untrusted, so the `schema` format needs a worker at any size. */
export async function renderPage(
  session: Session,
  page: Page,
  layout: Layout,
  { keyFormat, valueFormat }: Formats = {},
): Promise<Uint8Array<ArrayBuffer>> {
  const subjects = new Set<string>();
  const formats = { keyFormat, valueFormat };
  const needsSchemas = page.count > 0 && (keyFormat === "schema" || valueFormat === "schema");
  const onWorker = (schemas: SchemaSelection | null) => {
    // Each task takes a copy away.
    const parts = page.copyParts();
    const batches = new Uint8Array(elementAt(parts, 0).batch.buffer);
    const { count } = page;
    const task = { kind: "render", batches, parts, count, layout, formats, schemas } as const;
    return run<RenderResult>(session, task, "Request fewer records, or another format.");
  };
  const place = needsSchemas ? "worker" : placeOf(page, layout);
  // A view would keep its whole fetch in memory while the page waits.
  if (place !== "now") page.parts = page.copyParts();
  if (place === "later")
    await waitCharged(session, renderRatio * page.size, session.gateway.laterSlice(session.owner));
  let result: RenderResult = await (place === "worker"
    ? onWorker(null)
    : render(page, layout, formats));
  while ("missing" in result)
    result = await onWorker(await selectSchemas(session, result.missing, subjects));
  session.checkAccess();
  // The session of a stream does not remember the schemas that a page relies on.
  for (const subject of subjects) session.authorize("Describe", "Subject", subject);
  if ("error" in result) throw new Problem("not-acceptable", result.error);
  // Escapes and schemas make JSON larger than its records.
  if (result.body.length > session.gateway.budgets.responses.capacity)
    throw new Problem(
      "too-expensive",
      `in this format, the records take ${result.body.length} bytes, which is more response memory than server.memory_limit allows. Request another format, or raise that limit.`,
    );
  return result.body;
}
