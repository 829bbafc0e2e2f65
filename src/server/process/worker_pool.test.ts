import { expect, spyOn, test } from "bun:test";
import { readdirSync } from "node:fs";
import embedded from "#native" with { type: "file" };
import { until } from "../../../test/harness/until.ts";
import { library, libraryPath } from "../../storage/storage.ts";
import { buildBatch } from "../../wire/records.ts";
import { MonitoredWorker } from "../runtime/monitored_worker.ts";
import { replacementDelayMs, WorkerPool } from "./worker_pool.ts";

test("worker pool: a terminated worker counts against its owner until its thread ends", async () => {
  // As in a long native call, no task finishes and termination has no effect.
  const stuck: MonitoredWorker[] = [];
  const post = Reflect.get(MonitoredWorker.prototype, "postMessage");
  const end = Reflect.get(MonitoredWorker.prototype, "terminate");
  const terminate = spyOn(MonitoredWorker.prototype, "terminate").mockImplementation(function (
    this: MonitoredWorker,
  ) {
    if (!stuck.includes(this)) end.call(this);
  });
  const limits = {
    taskMsMax: 0,
    growthBytesMax: Infinity,
    memoryLimit: Infinity,
    idleMsMax: 60_000,
  };
  const pool = new WorkerPool("schema", { limits });
  const postMessage = spyOn(MonitoredWorker.prototype, "postMessage").mockImplementation(function (
    this: MonitoredWorker,
    message: unknown[],
  ) {
    if (stuck.includes(this)) return;
    if (typeof message[0] !== "number") stuck.push(this);
    post.call(this, message);
  });
  const run = (...owners: string[]) =>
    Promise.all(owners.map((owner) => pool.run({}, owner).catch(String)));
  const [ran, own, full] = ["takes more than", "of this user", "other requests"].map((text) =>
    expect.stringContaining(text),
  );
  try {
    expect(await run("a", "a", "a", "b")).toEqual([ran, own, own, ran]);
    expect(await run("a", "c", "d", "e", "f")).toEqual([own, ran, ran, ran, full]);
    expect([stuck.length, pool.taskCount]).toEqual([5, 0]);
  } finally {
    terminate.mockRestore();
    postMessage.mockRestore();
    const closed = stuck.map(
      (each) => new Promise((resolve) => each.addEventListener("close", resolve)),
    );
    for (const each of stuck) each.terminate();
    await Promise.all(closed);
  }
  const task = { name: "digest", args: [{ schemaType: "AVRO", text: '"int"', dependencies: [] }] };
  limits.taskMsMax = 60_000;
  expect(await pool.run(task, "a")).toMatchObject({ kind: "ok" });
  pool.stop();
}, 60_000);

test("worker pool: an owner whose task has cost a worker waits, and other owners do not", async () => {
  const limits = {
    taskMsMax: 60_000,
    growthBytesMax: Infinity,
    memoryLimit: Infinity,
    idleMsMax: 60_000,
  };
  const pool = new WorkerPool("schema", { limits });
  const task = { name: "digest", args: [{ schemaType: "AVRO", text: '"int"', dependencies: [] }] };
  using postMessage = spyOn(MonitoredWorker.prototype, "postMessage");
  await pool.run(task, "a");
  const crashed = pool.run(task, "a").catch(String);
  using timers = spyOn(globalThis, "setTimeout");
  const worker = postMessage.mock.contexts[0] as MonitoredWorker;
  worker.onerror?.(new ErrorEvent("error", { message: "crashed" }));
  const index = timers.mock.calls.findIndex(([, ms]) => ms === replacementDelayMs);
  clearTimeout(timers.mock.results[index]?.value as Timer);
  expect(await crashed).toContain("crashed");
  const delayed = pool.run(task, "a");
  await pool.run(task, "b");
  expect(pool.taskCount).toBe(1);
  postMessage.mockClear();
  timers.mock.calls[index]?.[0]();
  expect(postMessage).toHaveBeenCalledTimes(1);
  expect(await delayed).toMatchObject({ kind: "ok" });
  pool.stop();
}, 60_000);

test("worker pool: a crash of the monitor ends its workers, and the next task starts another", async () => {
  const memoryLimit = Infinity;
  const limits = { taskMsMax: 60_000, growthBytesMax: Infinity, memoryLimit, idleMsMax: 60_000 };
  const pool = new WorkerPool("schema", { limits });
  const task = { name: "digest", args: [{ schemaType: "AVRO", text: '"int"', dependencies: [] }] };
  using toMonitor = spyOn(Worker.prototype, "postMessage");
  using toWorker = spyOn(MonitoredWorker.prototype, "postMessage");
  await pool.run(task, "a");
  const monitor = toMonitor.mock.contexts[0] as Worker;
  const worker = toWorker.mock.contexts[0] as MonitoredWorker;
  const closed = new Promise((resolve) => worker.addEventListener("close", resolve));
  // The task stays in progress, and the monitor throws when it reads the request.
  toWorker.mockImplementationOnce(() => monitor.postMessage(null));
  expect(await pool.run(task, "a").catch(String)).toContain("null");
  await closed;
  expect(await pool.run(task, "b")).toMatchObject({ kind: "ok" });
  expect(toMonitor.mock.contexts.at(-1)).not.toBe(monitor);
  pool.stop();
}, 60_000);

test("worker pool: a terminated worker leaves no descriptor open", async () => {
  const memoryLimit = Infinity;
  const limits = { taskMsMax: 60_000, growthBytesMax: Infinity, memoryLimit, idleMsMax: 60_000 };
  const pool = new WorkerPool("schema", { limits });
  const task = { name: "digest", args: [{ schemaType: "AVRO", text: '"int"', dependencies: [] }] };
  using terminate = spyOn(MonitoredWorker.prototype, "terminate");
  const countAfterWorker = async (): Promise<number> => {
    await pool.run(task, "a");
    pool.stop();
    const worker = terminate.mock.contexts.at(-1) as MonitoredWorker;
    await new Promise((resolve) => worker.addEventListener("close", resolve));
    return readdirSync("/dev/fd").length;
  };
  const before = await countAfterWorker();
  // Bun can close a thread's event loop after the event.
  await countAfterWorker();
  await until("the descriptors are closed", () => readdirSync("/dev/fd").length <= before);
}, 60_000);

test("worker pool: owners are served in round robin", async () => {
  library(embedded);
  const pool = new WorkerPool("batch", { setup: 1024 });
  const task = { kind: "page", from: 0, countMax: 1, bytesMax: 1 };
  const order: string[] = [];
  const run = async (owner: string): Promise<void> => {
    const batch = buildBatch([{ key: null, value: null, timestamp: 0 }]);
    await pool.run({ ...task, batch }, owner);
    order.push(owner);
  };
  await Promise.all(["a", "a", "a", "a", "b", "b"].map(run));
  pool.stop();
  expect(order.join("")).toBe("aababa");
}, 60_000);

test("worker pool: a worker that retains memory between tasks is replaced, and no task fails", async () => {
  const memoryLimit = Infinity;
  const limits = { taskMsMax: 60_000, growthBytesMax: Infinity, memoryLimit, idleMsMax: 60_000 };
  library(embedded);
  const setup = { libraryPath: libraryPath(), memoryLimit };
  const pool = new WorkerPool("record", { limits, setup });
  using terminate = spyOn(MonitoredWorker.prototype, "terminate");
  // The expression library keeps each of these map types.
  let typeCount = 0;
  const newMap = (): string => {
    const bits = (typeCount += 1).toString(2).padStart(24, "0").split("");
    return bits.reduceRight((inner, bit) => `{${bit === "1" ? "1" : "true"}:${inner}}`, "1");
  };
  const scan = async (): Promise<void> => {
    const expression = `[${Array.from({ length: 18 }, () => `size(${newMap()})`).join()}] != []`;
    const range = { partition: 0, start: 0, end: 0, batches: new Uint8Array(0), aborted: null };
    const task = { kind: "scan", ...range, filter: { expression }, formats: {}, schemas: [] };
    expect(await pool.run(task, "a")).toMatchObject({ count: 0 });
  };
  for (let i = 0; i < 2000 && terminate.mock.calls.length === 0; i += 1) await scan();
  await scan();
  expect(terminate).toHaveBeenCalledTimes(1);
  pool.stop();
}, 120_000);
