// Queues that repeat no job after a crash, and the settings that change while workers run.

import { expect, setDefaultTimeout, test } from "bun:test";
import { join } from "node:path";
import { UsageError } from "../../../src/client/client.ts";
import { until } from "../../harness/until.ts";
import { range, useNode } from "./handlers_fixture.ts";

setDefaultTimeout(30_000);
const node = useNode();

test.concurrent.each([
  ["plain", {}],
  ["ordered", { orderBy: "key" }],
  ["tracked", { trackJobs: true }],
] as const)("no repeats: a killed worker's job dies, and no other (%s)", async (name, settings) => {
  const queue = node.client.queue<string>(name);
  const declared = await queue.declare({ ...settings, repeatAfterCrash: false, backoffMs: 0 });
  expect(declared.repeatAfterCrash).toBe(false);
  await node.client.admin.configure({ group: name }, { "share.record.lock.duration.ms": 2000 });
  // A worker that prefetched would hold the later jobs after so many quick ones.
  const before = range(30).map((i) => `before ${i}`);
  const after = ["throw", ...range(30).map((i) => `after ${i}`)];
  await Promise.all([...before, "kill", ...after].map((value) => queue.send(value)));
  const program = join(import.meta.dir, "killed_worker.ts");
  const child = Bun.spawn([process.execPath, program, node.server.address, name]);
  const started = (await new Response(child.stdout).text()).trim().split("\n");
  expect([await child.exited, started]).toEqual([137, [...before, "kill"]]);

  const runs: string[] = [];
  const handle = ({ value, attempt }: { value: string; attempt: number }): void => {
    runs.push(value);
    if (value === "throw" && attempt === 1) throw new Error("once");
  };
  const stop = new AbortController();
  const worker = queue.work(handle, { signal: stop.signal, onError() {} });
  await until("the queue is empty", async () => {
    const { waiting, running, dead } = await queue.counts();
    return waiting === 0 && running === 0 && dead === 1;
  });
  stop.abort();
  await worker;
  expect(runs.sort()).toEqual(["throw", ...after].sort());
  const letters = await node.read(`dlq.${name}`);
  expect(letters.map(({ value, headers }) => [value, headers["__dlq.errors.message"]])).toEqual([
    ['"kill"', expect.stringContaining("got no outcome")],
  ]);
});

test("worker: its concurrency can be lowered and raised while it runs", async () => {
  const queue = node.client.queue<number>("resized");
  await queue.declare();
  await Promise.all(range(20).map((i) => queue.send(i)));
  const running: (() => void)[] = [];
  const countsAtStart: number[] = [];
  const stop = new AbortController();
  const handle = () => new Promise<void>((end) => void countsAtStart.push(running.push(end)));
  const worker = queue.work(handle, { concurrency: 4, signal: stop.signal });
  await until("4 jobs run", () => running.length === 4);

  worker.concurrency = 2;
  for (const end of running.splice(0, 3)) end();
  await until("a fifth job has started", () => countsAtStart.length === 5);
  running.shift()?.();
  await until("a sixth job has started", () => countsAtStart.length === 6);
  expect(countsAtStart).toEqual([1, 2, 3, 4, 2, 2]);

  worker.concurrency = 5;
  await until("5 jobs run", () => running.length === 5);
  for (const value of [0, 1.5, Number.NaN])
    expect(() => (worker.concurrency = value)).toThrow(UsageError);
  stop.abort();
  for (const end of running) end();
  await worker;
  expect([worker.concurrency, countsAtStart.slice(6)]).toEqual([5, [3, 4, 5]]);
});

test("declare: a rate limit can be a text, and have a period of up to a year", async () => {
  const queue = node.client.queue("monthly");
  const rateLimit = { max: 3000, perMs: 30 * 86_400_000 };
  expect(await queue.declare({ rateLimit: "3000/30d" })).toMatchObject({ rateLimit });
  expect(await node.client.admin.queues.describe("monthly")).toMatchObject([{ rateLimit }]);
  expect(() => queue.declare({ rateLimit: "10/month" })).toThrow(UsageError);
  await expect(queue.declare({ rateLimit: "1/400d" })).rejects.toThrow("per.ms");
});
