// Single jobs through each interface of a real node: IDs, results, priorities, limits and stuck keys.

import { expect, test } from "bun:test";
import { JobError, Postpone, UsageError } from "../../../src/client/client.ts";
import { rejectionOf } from "../../harness/rejection.ts";
import { until } from "../../harness/until.ts";
import { useNode } from "../defaults/node.ts";
import { openEvents } from "../http/event_stream.ts";
import { get, jsonType, slugOf } from "../http/http.ts";
import { numbers, range, start } from "./handlers_fixture.ts";

const node = useNode();
const hourMs = 3_600_000;
const onError = () => {};

async function newQueue(settings: object = { trackJobs: true }) {
  const queue = node().client.queue<unknown>(node().newName());
  await queue.declare(settings);
  const route = `/v1/groups/${queue.name}`;
  const post = (path: string, body?: object) => node().http("POST", `${route}/${path}`, body);
  return {
    queue,
    post,
    read: (path: string) => get(`${node().base}${route}/${path}`),
    cli: (verb: string, ...args: string[]) => node().cli(["job", verb, queue.name, ...args]),
    receive: async (maxRecords = 1, waitMs = 5000): Promise<{ receipt: string }[]> => {
      return (await post("receive", { topic: queue.name, maxRecords, waitMs })).body.records;
    },
  };
}

test("jobs: an ID runs once at a time, and its sender gets the result or the reason for none", async () => {
  const queue = node().client.queue(node().newName(), { schema: numbers, result: numbers });
  expect(await queue.declare()).toMatchObject({ trackJobs: true, rateLimit: null });
  const sent = await Promise.all(range(5).map((n) => queue.send(n + 1, { id: "a" })));
  expect(sent.map((each) => each.isDuplicate)).toEqual([false, true, true, true, true]);
  await queue.send(2, { id: "canceled" });
  await queue.send(3, { id: "dead", attempts: 1 });
  await queue.send(4, { id: "invalid" });
  await queue.send(5, { id: "later", delayMs: 200 });
  expect(await queue.lookUp({ id: "a" })).toMatchObject({ state: "waiting", value: 1, id: "a" });
  expect([await queue.cancel({ id: "canceled" }), await queue.cancel({ id: "none" })]).toEqual([
    true,
    false,
  ]);
  const runs = [] as unknown[];
  const gate = Promise.withResolvers<void>();
  const worker = start((signal) =>
    queue.work(
      async ({ id, value, progress, headers }) => {
        runs.push(id);
        expect(headers).not.toHaveProperty("pyralog-if-exists");
        if (id === "dead") throw new Error("no such customer");
        progress({ percent: 50 });
        await gate.promise;
        return id === "invalid" ? ("text" as never) : value * 10;
      },
      { signal, onError },
    ),
  );
  await until("progress", async () => (await queue.lookUp({ id: "a" }))?.progress !== undefined);
  expect(await queue.lookUp({ id: "a" })).toMatchObject({
    state: "running",
    progress: { percent: 50 },
  });
  expect(await rejectionOf(queue.result({ id: "a", timeoutMs: 100 }))).toMatchObject({
    kind: "timed-out",
  });
  gate.resolve();
  const ids = ["a", "later", "canceled", "dead", "invalid"];
  const outcomes = ids.map((id) =>
    queue.result({ id }).catch((error) => error instanceof JobError && error.message),
  );
  expect(await Promise.all(outcomes)).toEqual([
    10,
    50,
    "job canceled was canceled",
    expect.stringContaining("no such customer"),
    expect.stringContaining("result is invalid"),
  ]);
  await worker.stop();
  expect(runs.toSorted()).toEqual(["a", "dead", "invalid", "later"]);
  expect(await queue.lookUp({ id: "none" })).toBeNull();
  expect((await queue.send(1, { id: "a" })).isDuplicate).toBe(false);
  const reset = ["group", "reset", queue.name, "--topic", queue.name, "--to", "earliest"];
  expect((await node().cli([...reset, "--dry-run"])).err).toContain("repeats 4 finished jobs and");
}, 30_000);

test("jobs: only a queue with the option result stores one, and a large one does not repeat its job", async () => {
  const { queue } = await newQueue();
  const anything = {
    "~standard": { version: 1, validate: (value: unknown) => ({ value }) },
  } as const;
  const storing = node().client.queue(queue.name, { result: anything });
  await queue.send(1, { id: "secret" });
  await queue.work(() => "secret", { untilEmpty: true });
  expect(await queue.lookUp({ id: "secret" })).toMatchObject({ state: "done", result: undefined });
  expect(await rejectionOf(storing.result({ id: "secret" }))).toMatchObject({ kind: "no-result" });
  await queue.send(2, { id: "large" });
  await storing.work(() => "x".repeat(1_000_000), { untilEmpty: true });
  expect(await queue.lookUp({ id: "large" })).toMatchObject({
    state: "done",
    isResultDropped: true,
  });
  expect((await rejectionOf(storing.result({ id: "large" }))).message).toContain("16384 bytes");
}, 30_000);

test("jobs: a queue without tracking rejects the options that it would ignore", async () => {
  const { queue, post, cli } = await newQueue({});
  for (const options of [{ id: "a" }, { priority: 1 }, { attempts: 1, delayMs: 1 }]) {
    const error = await rejectionOf(queue.send(1, options));
    expect([error instanceof UsageError, error.message]).toEqual([
      true,
      expect.stringContaining("trackJobs"),
    ]);
  }
  expect(slugOf(await post("jobs?priority=1", { value: 1 }))).toBe("validation");
  const receipts = [`${"0".repeat(16)}.${"A".repeat(22)}.0.0`];
  expect((await post("accept", { receipts, result: 1 })).body.detail).toContain("trackJobs");
  expect((await post("renew", { receipts, progress: 1 })).body.detail).toContain("trackJobs");
  expect((await cli("send", "1", "--id", "a")).err).toContain("--track-jobs");
  await queue.send(1, { id: "a", key: "k", delayMs: hourMs });
  expect(await rejectionOf(queue.cancel({ key: "k" }))).toBeInstanceOf(UsageError);
  expect(await queue.lookUp({ id: "a" })).toMatchObject({ state: "delayed", value: 1 });
  expect([await queue.cancel({ id: "a" }), await queue.lookUp({ id: "a" })]).toEqual([true, null]);
  expect(await queue.counts()).toMatchObject({ waiting: 0, delayed: 0 });
  expect(await rejectionOf(queue.jobs({ state: "done" }).next())).toBeInstanceOf(UsageError);
  // A send that needs no check must not overtake one that waits for it.
  await queue.declare({ trackJobs: true });
  const sent = await Promise.all([queue.send(1, { attempts: 2 }), queue.send(2)]);
  expect(sent.map(({ offset }) => offset)).toEqual([0, 1]);
}, 30_000);

test("jobs: a worker starts its jobs by priority, and a delayed ID keeps or moves its time", async () => {
  const { queue } = await newQueue();
  await Promise.all([5, 3, 1, 4, 2].map((priority) => queue.send(priority, { priority })));
  const runs: unknown[] = [];
  await queue.work(({ value }) => runs.push(value), { untilEmpty: true, concurrency: 10 });
  expect(runs).toEqual([1, 2, 3, 4, 5]);
  const { deliverAt } = await queue.send("a", { id: "d", key: "k", delayMs: hourMs });
  const later = { id: "d", key: "k", delayMs: 2 * hourMs };
  expect(await queue.send("b", { ...later, ifExists: "skip" })).toEqual({ id: "d", deliverAt });
  expect((await queue.send("c", later)).deliverAt).toBeGreaterThan(deliverAt);
  await queue.send("e", { key: "k" });
  expect(await Array.fromAsync(queue.jobs({ state: "delayed" }))).toMatchObject([{ value: "c" }]);
  expect(await queue.cancel({ key: "k" })).toBe(2);
}, 30_000);

test("jobs: a limited queue's worker holds no job that it cannot start", async () => {
  const { queue } = await newQueue({ concurrency: 50 });
  await Promise.all(range(40).map((n) => queue.send(n)));
  const gate = Promise.withResolvers<void>();
  let isBlocked = false;
  const handle = ({ value }: { value: unknown }) => (isBlocked = value === 10) && gate.promise;
  const worker = start((signal) => queue.work(handle, { signal }));
  await until("the worker is blocked", () => isBlocked);
  expect(await Array.fromAsync(queue.jobs({ state: "running" }))).toMatchObject([{ value: 10 }]);
  gate.resolve();
  await worker.stop();
  const flags = ["--concurrency", "none", "--rate-limit", "100/1m", "--fair-by", "key"];
  const { out } = await node().cli(["queue", "declare", queue.name, ...flags]);
  expect(out).toMatch(/Limits +100 per 1 ?m\w*, fair by key/);
}, 30_000);

test("jobs: a wrong choice over HTTP lists the right ones", async () => {
  const { post } = await newQueue();
  expect((await post("jobs?id=a&ifExists=never", { value: 1 })).body.detail).toEndWith(
    'is invalid. Use one of "skip", "rerun", "replace".',
  );
}, 30_000);

test("jobs: untilEmpty waits for a rate limit", async () => {
  const { queue } = await newQueue({ rateLimit: { max: 2, perMs: 200 } });
  await Promise.all(range(6).map((i) => queue.send(i)));
  const values: unknown[] = [];
  await queue.work(({ value }) => values.push(value), { untilEmpty: true });
  expect(values).toEqual(range(6));
}, 30_000);

test.each(["id", "key"])(
  "jobs: a delayed job that is canceled by %s does not show the outcome of an earlier one",
  async (by) => {
    const { queue, read, cli } = await newQueue();
    await queue.send(1, { id: "a" });
    await queue.work(() => {}, { untilEmpty: true });
    await queue.send(2, { id: "a", key: "k", delayMs: hourMs });
    expect(
      Number(await (by === "id" ? queue.cancel({ id: "a" }) : queue.cancel({ key: "k" }))),
    ).toBe(1);
    expect(await rejectionOf(queue.result({ id: "a" }))).toMatchObject({ kind: "canceled" });
    expect((await read("jobs/a")).body).toMatchObject({ state: "canceled", offset: null });
    expect((await cli("get", "a")).out).toContain("canceled");
  },
  30_000,
);

test("jobs: a cancel by key stores the outcomes of more delayed jobs than one request can name", async () => {
  const { queue } = await newQueue();
  const ids = range(2100).map(String);
  await Promise.all(ids.map((id) => queue.send(1, { id, key: "k", delayMs: hourMs })));
  expect(await queue.cancel({ key: "k" })).toBe(2100);
  const jobs = await Promise.all(
    ids.filter((_, i) => i % 99 === 0).map((id) => queue.lookUp({ id })),
  );
  expect(new Set(jobs.map((job) => job?.state))).toEqual(new Set(["canceled"]));
}, 30_000);

test("jobs: a postponement uses no attempt, and a paused queue delivers nothing", async () => {
  const { queue, post, receive } = await newQueue({ attempts: 1 });
  await queue.send(1);
  const attempts = [] as number[];
  const errors = [] as unknown[];
  const handle = ({ attempt }: { attempt: number }) => {
    if (attempts.push(attempt) < 5) throw new Postpone(1);
  };
  const worker = start((signal) => queue.work(handle, { signal, onError: (e) => errors.push(e) }));
  await until("the job has run five times", () => attempts.length === 5);
  await worker.stop();
  expect([attempts, errors]).toEqual([[1, 1, 1, 1, 1], []]);

  await queue.pause();
  await queue.send(2);
  await queue.declare();
  expect(await receive(1, 200)).toEqual([]);
  expect(await node().client.admin.queues.describe(queue.name)).toMatchObject([
    { status: "paused" },
  ]);
  expect((await node().cli(["group", "describe", queue.name])).err).toContain("group resume");
  const waiting = receive();
  expect((await post("resume")).status).toBe(204);
  const receipts = (await waiting).map(({ receipt }) => receipt);
  expect((await post("postpone", { receipts, delayMs: hourMs, reason: "busy" })).status).toBe(204);
  expect(await Array.fromAsync(queue.jobs())).toMatchObject([
    { value: 2, state: "retrying", postponed: "job", attempt: 0, error: "busy" },
  ]);
  expect((await node().http("POST", "/v1/groups/misspelled/pause")).status).toBe(404);
}, 30_000);

test("jobs: an operator finds the stuck keys of an ordered queue, and retries or rejects them", async () => {
  const settings = { orderBy: "key", partitions: 3, backoffMs: hourMs };
  const { queue, post, read, cli } = await newQueue(settings);
  const binary = Uint8Array.of(0xff);
  const keys = ["alice", "bob", binary, Uint8Array.of(0xfe), "alice"];
  await Promise.all(keys.map((key, i) => queue.send(i, { key })));
  const fail = () => Promise.reject(new Error("status 503"));
  await queue.work(fail, { untilEmpty: true, concurrency: 5, onError });
  expect(await Array.fromAsync(queue.jobs({ state: "retrying", key: binary }))).toMatchObject([
    { value: 2, attempt: 1, attempts: 5, error: "Error: status 503" },
  ]);
  const seen: unknown[] = [];
  for (let cursor = ""; cursor !== null;) {
    const { body } = await read(`jobs?state=retrying&limit=1${cursor && `&cursor=${cursor}`}`);
    seen.push(...body.items.map(({ value }: { value: number }) => value));
    cursor = body.nextCursor;
  }
  expect(seen.toSorted()).toEqual([0, 1, 2, 3]);
  expect((await cli("list", "--state", "retrying", "--key", "alice")).out).toMatch(
    /alice +- +\d:\d +retrying +1 of 5 +in .* 1 +Error: status 503/,
  );
  expect(await rejectionOf(queue.retry({ offset: 0 }))).toBeInstanceOf(UsageError);
  expect(slugOf(await post("reject-jobs", {}))).toBe("rejected");
  expect((await post("retry", { key: "bob" })).body).toEqual({ retried: 1 });
  expect((await post("reject-jobs", { keyBase64: "/w==" })).body).toEqual({ rejectedCount: 1 });
  expect((await cli("reject", "--key", "alice", "--yes")).err).toContain("rejected 1 job");
  const runs: unknown[] = [];
  const worker = start((signal) => queue.work(({ value }) => runs.push(value), { signal }));
  await until("two jobs have run", () => runs.length === 2);
  await worker.stop();
  expect(runs.toSorted()).toEqual([1, 4]);
}, 30_000);

test("jobs: over HTTP, a link follows one job from its send to its result, and shows nothing else", async () => {
  const { queue, post, read, receive, cli } = await newQueue();
  const id = "a/b %2F";
  const path = `jobs/${encodeURIComponent(id)}`;
  const link = node().base + (await queue.link({ id })).path;
  using events = await openEvents(link, { origin: "https://shop.example" });
  expect(await events.next()).toMatchObject({ event: "ping" });
  const send = () => post(`jobs?id=${encodeURIComponent(id)}`, { key: "k", value: { n: 1 } });
  expect((await send()).body).toMatchObject({ id, offset: 0, isDuplicate: false });
  expect((await send()).body).toMatchObject({ isDuplicate: true });
  expect((await events.next())?.data).toEqual({ state: "waiting", isResultDropped: false });
  const finished = read(`${path}?waitMs=20000`);
  const receipts = (await receive()).map(({ receipt }) => receipt);
  await post("renew", { receipts, progress: { percent: 50 } });
  await until("progress", async () => (await events.next())?.data?.progress?.percent === 50);
  await post("accept", { receipts, result: { url: "/r" } });
  const done = { state: "done", isResultDropped: false, result: { url: "/r" } };
  expect((await finished).body).toMatchObject({ ...done, id, key: "k", value: { n: 1 } });
  expect([(await events.next())?.data, await events.next()]).toEqual([done, undefined]);
  expect((await get(link)).body).toEqual(done);
  expect((await cli("get", id, "--wait", "5s")).out).toMatch(/Result +\{"url":"\/r"\}/);
  expect((await get(link.replace("/links/job", "/links/records"))).status).toBe(403);
  const ofTopic = await node().client.topic(queue.name).link({ allKeys: true });
  expect((await get(node().base + ofTopic.path.replace("records", "job"))).status).toBe(403);
  expect((await read("jobs/none")).status).toBe(404);
}, 30_000);

test("jobs: a result from HTTP keeps the digits of its numbers", async () => {
  const { queue, post, receive, cli } = await newQueue();
  await queue.send(1, { id: "a" });
  const receipts = (await receive()).map(({ receipt }) => receipt);
  await post("accept", { receipts, result: [JSON.rawJSON("12345678901234567891")] });
  expect((await cli("get", "a")).out).toContain("[12345678901234567891]");
}, 30_000);

test("jobs: canceling an ID that a URL resolves changes neither the queue nor another job", async () => {
  const { queue, post, read } = await newQueue();
  const route = `/v1/groups/${queue.name}/jobs`;
  for (const id of [".", "..", "cancel"]) await queue.send(1, { id });
  for (const id of [".", ".."])
    expect((await node().http("DELETE", `${route}/${id}`)).status).toBeWithin(400, 406);
  expect((await read("jobs?id=..")).body.items).toMatchObject([{ id: "..", state: "waiting" }]);
  expect((await post("cancel-jobs", { id: ".." })).body).toEqual({ canceledCount: 1 });
  expect((await node().http("DELETE", `${route}/cancel`)).body).toEqual({ canceled: true });
  const once = { ...jsonType, "idempotency-key": "k" };
  for (const _ of range(2)) await node().http("POST", `${route}?priority=1`, { value: 2 }, once);
  expect(await Array.fromAsync(queue.jobs())).toMatchObject([{ id: "." }, { priority: 1 }]);
}, 30_000);

test("jobs: a redriven job does not replace a newer job of its ID", async () => {
  const { queue, post, receive } = await newQueue();
  await queue.send("old", { id: "a", ifExists: "replace" });
  await post("reject", { receipts: (await receive()).map(({ receipt }) => receipt) });
  await until("the dead letter is stored", async () => (await queue.counts()).running === 0);
  await queue.send("new", { id: "a" });
  await until("it is sent back", async () => (await post("redrive", {})).body.sent === 1);
  const runs: unknown[] = [];
  const worker = start((signal) => queue.work(({ value }) => runs.push(value), { signal }));
  await until("both have run", () => runs.length === 2);
  await worker.stop();
  expect(runs).toEqual(["new", "old"]);
}, 30_000);
