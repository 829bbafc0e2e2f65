// Only a job's first send sets its options, and a queue never accepts an ID that it ignores.

import { expect, test } from "bun:test";
import { mirrorSourceConfig } from "../../../src/contracts/operations/mirror.ts";
import { holdsConfig } from "../../../src/contracts/operations/queue_holds.ts";
import { rejectionOf } from "../../harness/rejection.ts";
import { useNode } from "../defaults/node.ts";

const node = useNode();
const options = {
  id: "order-1",
  ifExists: "rerun",
  priority: 2,
  attempts: 1,
  backoffMs: 0,
} as const;
const noOptions = { id: null, ifExists: null, priority: null, attempts: null, backoffMs: null };

async function newQueue() {
  const queue = node().client.queue<unknown>(node().newName());
  await queue.declare({ trackJobs: true });
  const post = (path: string, body?: object) =>
    node().http("POST", `/v1/groups/${queue.name}/${path}`, body);
  const drain = async () => {
    const jobs: object[] = [];
    await queue.work(
      ({ value, headers, id, ifExists, priority, attempts, backoffMs }) =>
        void jobs.push({ value, headers, id, ifExists, priority, attempts, backoffMs }),
      { untilEmpty: true },
    );
    return jobs;
  };
  return { queue, post, drain };
}

test("job options: a handler gets them as fields, and the jobs that get its raw headers have none", async () => {
  const { queue, drain } = await newQueue();
  const next = await newQueue();
  const headers = { tenant: "acme" };
  await queue.send(0, { ...options, headers });
  await queue.send(1, { ...options, id: "order-2", headers });
  await queue.work(
    async (job) => {
      expect(job.raw.headers.map(({ key }) => key)).toContain("pyralog-if-exists");
      if (job.value === 1) await next.queue.forward(job);
      if (job.value === 1) await next.queue.forward(job);
      else for (const n of [2, 3]) await next.queue.send(n, { headers: job.raw.headers });
    },
    { untilEmpty: true },
  );
  const forwarded = { value: 1, headers, ...options, id: "order-2", ifExists: null };
  const others = [2, 3].map((value) => ({ value, headers, ...noOptions }));
  expect(await next.drain()).toEqual([forwarded, forwarded, ...others]);
  await queue.send(4, { ...options, headers });
  expect(await drain()).toEqual([{ value: 4, headers, ...options }]);
});

test("job options: HTTP shows them as fields, and a send drops them from its headers", async () => {
  const { queue, post, drain } = await newQueue();
  await queue.send(0, { ...options, headers: { tenant: "acme" } });
  const [job] = (await post("receive", { topic: queue.name, waitMs: 5000 })).body.records;
  expect(job).toMatchObject({ ...options, headers: [{ key: "tenant", value: "acme" }] });
  await post("accept", { receipts: [job.receipt] });
  const headers = [
    { key: "pyralog-id", value: "order-1" },
    { key: "pyralog-if-exists", value: "skip" },
  ];
  for (const value of [1, 2]) expect((await post("jobs", { value, headers })).status).toBe(200);
  expect(await drain()).toEqual([1, 2].map((value) => ({ value, headers: {}, ...noOptions })));
});

test("job options: an upload neither drops a job nor replaces one", async () => {
  const { queue, drain } = await newQueue();
  await queue.send(0, { id: "a" });
  const lines = ["skip", "replace"].map((ifExists, i) => {
    const headers = [
      { key: "pyralog-id", value: "a" },
      { key: "pyralog-if-exists", value: ifExists },
    ];
    return `${JSON.stringify({ value: i + 1, headers })}\n`;
  });
  const response = await fetch(`${node().base}/v1/topics/${queue.name}/records`, {
    method: "POST",
    headers: { "content-type": "application/x-ndjson" },
    body: lines.join(""),
  });
  expect(await response.text()).toContain('"failed":0');
  expect(await drain()).toMatchObject([0, 1, 2].map((value) => ({ value, id: "a" })));
});

test("job options: after its group is deleted, a queue rejects IDs until it is declared", async () => {
  const { queue, post, drain } = await newQueue();
  await queue.send(0, { id: "a" });
  await node().client.admin.groups.delete(queue.name);
  expect((await post("jobs?id=b", { value: 1 })).body.detail).toContain("declare the queue");
  // The client has checked the queue only a moment ago, and the first three jobs share a batch.
  const sends = [{ id: "c" }, {}, { priority: 1 }, { delayMs: 1, attempts: 1 }];
  const outcomes = await Promise.all(
    sends.map((each, i) => queue.send(10 + i, each).then(() => "stored", String)),
  );
  const rejected = expect.stringMatching(/needs a tracked queue.*declare the queue/);
  expect(outcomes).toEqual([rejected, "stored", rejected, rejected]);
  await queue.declare();
  expect(await queue.send(3, { id: "e" })).toMatchObject({ offset: 2, isDuplicate: false });
  expect(await drain()).toMatchObject([0, 11, 3].map((value) => ({ value })));
});

test("job options: after its topic is deleted, a queue stores no job with an ID", async () => {
  const { queue, drain } = await newQueue();
  await queue.send(0, { id: "a" });
  await node().client.admin.deleteTopic(queue.name);
  await node().client.topic(queue.name).declare({ partitions: 1 });
  expect(String(await rejectionOf(queue.send(1, { id: "b" })))).toContain("needs a tracked queue");
  await queue.declare({ trackJobs: true });
  expect(await drain()).toEqual([]);
});

test("job options: a tracked queue that has lost its hold still takes IDs", async () => {
  const { queue } = await newQueue();
  await queue.send(0, { id: "a" });
  await node().client.admin.configure({ topic: queue.name }, { [holdsConfig]: null });
  expect(await queue.send(1, { id: "a" })).toMatchObject({ offset: 1, isDuplicate: true });
});

test("job options: on a standby, a send and a lookup say that the topic is a mirror", async () => {
  const { client } = node();
  const queue = client.queue<unknown>(node().newName());
  const delayTopic = `__delayed.${queue.name}`;
  const configs = { [mirrorSourceConfig]: "cluster/topic" };
  await client.admin.createTopic({ name: queue.name, partitions: 1, configs });
  await client.admin.createTopic({ name: delayTopic, configs });
  for (const call of [() => queue.send(0, { id: "a" }), () => queue.lookUp({ id: "a" })])
    expect(String(await rejectionOf(call()))).toContain("is a mirror");
});
