// Clearing and deleting a queue, the end of its hold, and what a trim or a topic's deletion would remove.

import { expect, test } from "bun:test";
import { PermanentError, type QueueSettings } from "../../../src/client/client.ts";
import { openNetwork, TransactionalProducer } from "../../harness/kafka/transactional_producer.ts";
import { rejectionOf } from "../../harness/rejection.ts";
import { until } from "../../harness/until.ts";
import { useNode } from "../defaults/node.ts";

const node = useNode();
const hourMs = 3_600_000;
const none = { waiting: 0, running: 0, delayed: 0, schedules: 0, dead: 0 };

async function newQueue(settings: QueueSettings = {}, name = node().newName(), group = name) {
  const queue = node().client.queue<number>(name, { group });
  await queue.declare({ backoffMs: hourMs, ...settings });
  const drain = async (): Promise<number[]> => {
    const values: number[] = [];
    await queue.work(({ value }) => void values.push(value), { untilEmpty: true });
    return values;
  };
  const post = async (path: string, body: object) =>
    (await node().http("POST", `/v1/groups/${group}/${path}`, body)).body;
  const take = async () => [
    (await post("receive", { topic: name, waitMs: 5000 })).records[0].receipt,
  ];
  /** Makes a dead letter of every job that waits. */
  const kill = async (deadCount: number): Promise<void> => {
    await queue.work(() => Promise.reject(new PermanentError("no")), {
      untilEmpty: true,
      onError() {},
    });
    await until("the dead letters", async () => (await queue.counts()).dead === deadCount);
  };
  return { queue, name, drain, post, take, kill };
}

const exists = async (topic: string) =>
  (await node().http("GET", `/v1/topics/${topic}`)).status === 200;

test.each<QueueSettings>([
  { partitions: 3 },
  { partitions: 3, orderBy: "key" },
  { trackJobs: true },
  { trackJobs: true, orderBy: "key" },
])("clear: removes waiting and retrying jobs, and leaves a running one (%j)", async (settings) => {
  const { queue, name, drain, post, take } = await newQueue(settings);
  const other = await newQueue(settings, name, `${name}-other`);
  await queue.send(0, { key: "a" });
  await post("release", { receipts: await take() });
  await queue.send(1, { key: "b" });
  const receipts = await take();
  for (const value of [2, 3, 4, 5]) await queue.send(value, { key: "abc"[value % 3] ?? "" });
  const counts = { lost: { ...none, waiting: 5 }, kept: { ...none, running: 1 } };
  expect(await queue.clear({ dryRun: true })).toMatchObject({ ...counts, otherQueueCount: 1 });
  expect(await queue.clear()).toMatchObject(counts);
  await queue.send(6, { key: "b" });
  await post("release", { receipts, delayMs: 0 });
  expect((await drain()).sort()).toEqual([1, 6]);
  expect(await node().client.admin.queues.describe(name)).toMatchObject([
    { status: "idle", waiting: 0, deleted: 0 },
    { waiting: 7 },
  ]);
  expect(await other.drain()).toHaveLength(7);
});

test("clear: a worker keeps running, and a sender that waits learns that its job was removed", async () => {
  const { queue } = await newQueue({ concurrency: 1 });
  const blocked = Promise.withResolvers<void>();
  const stop = new AbortController();
  const values: number[] = [];
  const worker = queue.work(({ value }) => (values.push(value), blocked.promise), {
    signal: stop.signal,
  });
  for (const value of [0, 1]) await queue.send(value, { id: `job-${value}` });
  await until("the first job", () => values.length === 1);
  const result = rejectionOf(queue.result({ id: "job-1" }));
  expect((await queue.clear()).lost.waiting).toBe(1);
  expect(await result).toMatchObject({ kind: "removed" });
  expect((await queue.send(2, { id: "job-1" })).isDuplicate).toBe(false);
  blocked.resolve();
  await until("the new job", () => values.length === 2);
  stop.abort();
  await worker;
  expect(values).toEqual([0, 2]);
});

test("clear: takes delayed jobs only on request and from the only queue, and never schedules", async () => {
  const { queue, name } = await newQueue({ trackJobs: true });
  await queue.send(0, { id: "later", delayMs: hourMs });
  await queue.schedule(1, { id: "hourly", everyMs: hourMs });
  await queue.send(2);
  const other = await newQueue({}, name, `${name}-other`);
  expect(String(await rejectionOf(queue.clear({ delayed: true })))).toContain("1 other queue");
  expect((await queue.clear()).summary).toEqual([
    "this removes 1 waiting job",
    "this keeps 1 delayed job and 1 schedule",
  ]);
  await other.queue.delete();
  const { out } = await node().cli(["queue", "clear", name, "--delayed", "--yes", "-o", "json"]);
  expect(JSON.parse(out)).toMatchObject({ lost: { delayed: 1 }, kept: { schedules: 1 } });
  expect((await queue.lookUp({ id: "later" }))?.state).toBe("canceled");
  expect((await queue.counts()).delayed).toBe(1);
});

test("clear: waits for an open transaction", async () => {
  const { queue, name, drain } = await newQueue();
  const network = openNetwork([node().address]);
  const producer = new TransactionalProducer(network, name);
  await producer.init();
  await producer.write(name, Buffer.from("1"), 1);
  await queue.send(2);
  const cleared = queue.clear();
  await producer.end("commit");
  await cleared;
  await network.close();
  expect(await drain()).toEqual([]);
});

test("delete: removes the group, its settings, its hold and its dead letters, and says what stays", async () => {
  const { queue, name, kill, take, post } = await newQueue({ attempts: 2 });
  await queue.send(0);
  await kill(1);
  for (const value of [1, 2]) await queue.send(value);
  await queue.send(3, { delayMs: hourMs });
  await queue.schedule(4, { id: "hourly", everyMs: hourMs });
  const receipts = await take();
  expect((await node().http("DELETE", `/v1/queues/${name}`)).status).toBe(409);
  await post("accept", { receipts });
  const plan = await queue.delete({ dryRun: true });
  expect(plan).toMatchObject({
    lost: { ...none, waiting: 1, dead: 1 },
    kept: { ...none, delayed: 1, schedules: 1 },
    deletedTopics: [`dlq.${name}`],
    keptTopics: [name],
  });
  expect(plan.summary).toContain(`the schedules of ${name} keep firing`);
  expect(await queue.delete()).toEqual(plan);
  expect([await exists(name), await exists(`dlq.${name}`)]).toEqual([true, false]);
  expect(await rejectionOf(queue.delete())).toMatchObject({ codeName: "GROUP_ID_NOT_FOUND" });
  // An HTTP worker that comes back at once still starts at the oldest job.
  expect((await post("receive", { topic: name, waitMs: 5000 })).records).toMatchObject([
    { value: 0 },
  ]);
  expect(await queue.declare()).toMatchObject({ attempts: 5, backoffMs: 1000 });
});

test("delete: fails while an HTTP worker waits for a job, which would repeat the finished ones", async () => {
  const { queue, name, take, post } = await newQueue();
  await queue.send(0);
  await post("accept", { receipts: await take() });
  const waiting = take();
  await until("the worker's request", async () =>
    (await queue.delete({ dryRun: true })).summary.some((each) => each.includes("its workers")),
  );
  expect(await rejectionOf(queue.delete())).toMatchObject({ codeName: "NON_EMPTY_GROUP" });
  await queue.send(1);
  await post("accept", { receipts: await waiting });
  expect(await queue.delete()).toMatchObject({ lost: none, keptTopics: [name] });
});

test("delete: takes the topic only on request and from the only queue, also once the topic is gone", async () => {
  const { queue, name } = await newQueue({ trackJobs: true });
  const other = await newQueue({}, name, `${name}-other`);
  await queue.schedule(0, { id: "hourly", everyMs: hourMs });
  const path = `/v1/queues/${name}?deleteTopic=true`;
  expect((await node().http("DELETE", path)).body.detail).toContain(`(${name}-other)`);
  await other.queue.delete();
  expect((await node().http("DELETE", path)).body).toMatchObject({
    lost: { schedules: 1 },
    deletedTopics: [name, `dlq.${name}`],
  });
  expect(await exists(name)).toBe(false);
  await newQueue({}, name);
  await node().client.admin.deleteTopic(name);
  expect((await node().cli(["queue", "delete", name, "--yes"])).code).toBe(0);
  expect(await exists(`dlq.${name}`)).toBe(false);
  expect((await node().cli(["queue", "delete", name, "--yes"])).code).toBe(3);
});

test("delete: takes only its own dead jobs from a topic that it shares", async () => {
  const deadLetterTopic = `dlq.${node().newName()}`;
  const first = await newQueue({ deadLetterTopic });
  const second = await newQueue({ deadLetterTopic });
  for (const { queue, kill } of [first, second]) {
    await queue.send(1);
    await kill(1);
  }
  expect(await first.queue.delete({ topic: true })).toMatchObject({
    lost: { dead: 1 },
    keptTopics: [deadLetterTopic],
  });
  await first.queue.declare({ deadLetterTopic });
  const listDead = ({ queue }: typeof first) => Array.fromAsync(queue.jobs({ state: "dead" }));
  expect([(await listDead(first)).length, (await listDead(second)).length]).toEqual([0, 1]);
});

test("delete: leaves a group to its other topic", async () => {
  const first = await newQueue({ attempts: 2 });
  const second = await newQueue({}, node().newName(), first.name);
  await second.queue.send(1);
  expect(await first.queue.delete()).toMatchObject({ deletedTopics: [] });
  expect(await node().client.admin.queues.describe(first.name)).toMatchObject([
    { topic: second.name, attempts: 2, waiting: 1, holdsJobs: true },
  ]);
});

test("end-hold: changes nothing else, and the group's commands find a queue by its topic", async () => {
  const name = node().newName();
  const { queue, drain } = await newQueue({}, name, `${name}-workers`);
  await queue.send(1);
  const run = (...args: string[]) => node().cli(["queue", ...args, name]);
  const describe = async () => (await node().client.admin.queues.describe(name))[0];
  expect(await drain()).toEqual([1]);
  expect((await run("end-hold", "--yes")).code).toBe(0);
  expect((await run("end-hold", "--yes")).err).toContain("has no hold");
  await run("pause");
  await run("reset", "--to", "earliest");
  expect(await describe()).toMatchObject({ hold: null, isPaused: true, waiting: 1 });
  await run("resume");
  expect([await drain(), (await describe())?.hold]).toEqual([[1], "first-use"]);
});

test("dry run: a trim and a topic's deletion count what is lost and what stays", async () => {
  const { queue, name, kill } = await newQueue();
  await queue.send(0);
  await kill(1);
  for (const value of [1, 2, 3]) await queue.send(value);
  await queue.send(4, { delayMs: hourMs });
  const preview = (path: string) => node().http("DELETE", `/v1/topics/${name}${path}dryRun=true`);
  expect((await preview("/records?partition=0&before=3&")).body.loss).toMatchObject({
    lost: { records: 3, delayed: 0 },
    kept: { records: 1, delayed: 1 },
    queues: [{ group: name, lostJobs: 2 }],
  });
  expect((await preview("/records?partition=0&before=9&")).status).toBe(416);
  expect((await preview("?")).body).toMatchObject({
    lost: { records: 4, delayed: 1 },
    queues: [{ lostJobs: 3, keptDead: 1 }],
  });
  for (const args of [["delete"], ["trim", "--before", "end"]]) {
    const { err } = await node().cli(["topic", ...args, name, "--dry-run"]);
    expect(err).toContain(`this deletes 4 records, with 3 unfinished jobs of queue ${name}`);
  }
  expect((await queue.counts()).waiting).toBe(3);
});
