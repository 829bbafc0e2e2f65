// The list of dead jobs, and sending them back or deleting them, on a real node.

import { expect, test } from "bun:test";
import { Client, PermanentError, type Queue, UsageError } from "../../../src/client/client.ts";
import { rejectionOf } from "../../harness/rejection.ts";
import { admin, createUser, saslSettings } from "../../harness/servers/secured.ts";
import { Server } from "../../harness/servers/server.ts";
import { useNode } from "../defaults/node.ts";
import { range } from "./handlers_fixture.ts";

const node = useNode();
const once = { untilEmpty: true, onError() {} };

const fail = (queue: Queue<number>) =>
  queue.work(({ value }) => Promise.reject(new PermanentError(`error ${value}`)), once);

async function run(queue: Queue<number>): Promise<number[]> {
  const values: number[] = [];
  await queue.work(({ value }) => void values.push(value), once);
  return values.sort((a, b) => a - b);
}

async function deadValues(queue: Queue<number>, options: object = {}) {
  const jobs = await Array.fromAsync(queue.jobs({ state: "dead", ...options }));
  return jobs.map(({ value }) => value);
}

/** The job with the value N has the offset N, and the key "even" or "odd". */
async function failedQueue(count: number, settings: object = {}) {
  const queue = node().client.queue<number>(node().newName());
  const { trackJobs } = await queue.declare({ partitions: 1, ...settings });
  for (const n of range(count))
    await queue.send(n, { key: n % 2 ? "odd" : "even", ...(trackJobs && { id: `job-${n}` }) });
  await fail(queue);
  return queue;
}

test.each([
  ["plain", {}],
  ["ordered", { orderBy: "key" }],
  ["tracked", { trackJobs: true }],
])("dead jobs: each selection sends back or deletes just its jobs (%s)", async (_, settings) => {
  const queue = await failedQueue(8, settings);
  const jobs = await Array.fromAsync(queue.jobs({ state: "dead" }));
  const jobOf = (value: number) => jobs.find((job) => job.value === value);
  expect(jobOf(3)).toMatchObject({ state: "dead", key: "odd", offset: 3, attempt: 1 });
  expect(jobOf(3)?.error).toContain("error 3");
  expect(await deadValues(queue, { order: "newest" })).toEqual(
    jobs.map(({ value }) => value).reverse(),
  );
  expect((await queue.counts()).dead).toBe(8);

  expect(await queue.deleteDead({ offset: 1 })).toBe(1);
  expect(await queue.deleteDead({ deadLetters: [jobOf(2)?.deadLetter ?? null] })).toBe(1);
  expect(await queue.deleteDead({ deadLetters: [] })).toBe(0);
  expect(await queue.redrive({ offset: 1 })).toMatchObject({ sent: 0 });
  expect(await queue.redrive({ key: "odd" })).toMatchObject({ sent: 3 });
  expect(await run(queue)).toEqual([3, 5, 7]);
  expect([await deadValues(queue), (await queue.counts()).dead]).toEqual([[0, 4, 6], 3]);
  expect(await queue.deleteDead({ all: true })).toBe(3);
  expect(await queue.redrive({ all: true })).toMatchObject({ sent: 0 });
  expect([await deadValues(queue), (await queue.counts()).dead]).toEqual([[], 0]);
});

test("dead jobs: HTTP and the CLI select by ID, and reject a request without a selection", async () => {
  const queue = await failedQueue(4, { trackJobs: true });
  const route = `/v1/groups/${queue.name}`;
  const remove = (body: object) => node().http("POST", `${route}/delete-dead-jobs`, body);
  const cli = async (verb: string, ...args: string[]) =>
    (await node().cli(["job", verb, queue.name, ...args, "--yes"])).err;
  const { body } = await node().http("GET", `${route}/jobs?state=dead&id=job-1`);
  expect(body).toMatchObject({ items: [{ id: "job-1", deadLetter: { offset: 1 } }] });
  for (const invalid of [{}, { all: false }, { id: "job-1", all: true }, { partition: 0 }])
    expect((await remove(invalid)).status).toBe(422);
  expect((await node().http("GET", `${route}/jobs?order=newest`)).status).toBe(422);
  expect(await rejectionOf(queue.deleteDead({} as never))).toBeInstanceOf(UsageError);
  expect((await remove({ id: "job-1" })).body).toEqual({ deleted: 1 });
  expect(await cli("redrive", "job-1")).toContain("has no such dead job");
  expect(await cli("redrive", "job-2")).toContain("sent 1 job back");
  expect(await cli("delete", "--all")).toContain("deleted 2 dead jobs");
  expect(await run(queue)).toEqual([2]);
});

test("dead jobs: pages from the newest have each job once, also if jobs are large", async () => {
  const queue = node().client.queue<{ n: number; text: string }>(node().newName());
  const configs = { "errors.deadletterqueue.group.enable": "true" };
  await node().client.admin.createTopic({ name: `dlq.${queue.name}`, partitions: 2, configs });
  await queue.declare({ partitions: 3 });
  const text = (n: number) => "x".repeat(n % 10 === 0 ? 400_000 : 1);
  await Promise.all(range(120).map((n) => queue.send({ n, text: text(n) }, { key: `${n}` })));
  await queue.work(() => Promise.reject(new PermanentError("down")), once);
  await queue.deleteDead({ key: "7" });
  const jobs = await Array.fromAsync(queue.jobs({ state: "dead", order: "newest" }));
  const positions = jobs.flatMap(({ deadLetter }) => deadLetter ?? []);
  for (const own of Map.groupBy(positions, ({ partition }) => partition).values())
    expect(own).toEqual(own.toSorted((a, b) => b.offset - a.offset));
  expect(jobs.map(({ value }) => value?.n ?? -1).sort((a, b) => a - b)).toEqual(
    range(120).filter((n) => n !== 7),
  );
});

test("dead jobs: queues that share a dead-letter topic each have their own list and count", async () => {
  const deadLetterTopic = `dlq.${node().newName()}`;
  const first = await failedQueue(3, { deadLetterTopic });
  const second = await failedQueue(2, { deadLetterTopic });
  await node().client.topic(deadLetterTopic).send("no dead letter");
  const counts = async () => [(await first.counts()).dead, (await second.counts()).dead];
  expect(await counts()).toEqual([3, 2]);
  expect(await second.redrive({ key: "even" })).toMatchObject({ sent: 1 });
  expect(await first.deleteDead({ all: true })).toBe(3);
  expect([await counts(), await deadValues(second)]).toEqual([[0, 1], [1]]);
  expect(await node().client.admin.groups.deadLetters(second.group)).toMatchObject({ count: 1 });
});

test.each(["producer", "zstd"])(
  "dead jobs: only their own queue runs them again (compression.type=%s)",
  async (compression) => {
    const { client } = node();
    const topic = node().newName();
    const queueOf = (name: string) => client.queue<number>(topic, { group: `${topic}-${name}` });
    const own = queueOf("own");
    await own.declare({ partitions: 1, configs: { "compression.type": compression } });
    const kinds = { plain: {}, ordered: { orderBy: "key" }, tracked: { trackJobs: true } } as const;
    for (const [name, settings] of Object.entries(kinds)) await queueOf(name).declare(settings);
    for (const n of range(3)) await own.send(n, { key: "a" });
    await fail(own);
    await own.redrive({ all: true });
    await own.send(3, { key: "a" });
    expect(await run(own)).toEqual([0, 1, 2, 3]);
    for (const name of Object.keys(kinds)) expect(await run(queueOf(name))).toEqual([0, 1, 2, 3]);

    const consumed: unknown[] = [];
    const options = { from: "earliest", untilEnd: true } as const;
    await client
      .topic(topic)
      .consume(`${topic}-client`, ({ value }) => consumed.push(value), options);
    const poll = { topic, from: "earliest", waitMs: 5000 };
    const polled = (await node().http("POST", `/v1/groups/${topic}-http/poll`, poll)).body.records;
    expect([consumed, polled.map(({ value }: { value: number }) => value)]).toEqual([
      range(4),
      range(4),
    ]);
    const { records } = (await node().http("GET", `/v1/topics/${topic}/records?from=earliest`))
      .body;
    expect(records[3].headers).toContainEqual({ key: "pyralog-redrive", value: own.group });
  },
);

test("dead jobs: a retried job replaces its own outcome, and not that of a newer job", async () => {
  const queue = await failedQueue(2, { trackJobs: true });
  await queue.send(7, { id: "job-1" });
  await run(queue);
  await queue.redrive({ all: true });
  expect(await run(queue)).toEqual([0, 1]);
  expect(await queue.lookUp({ id: "job-0" })).toMatchObject({ state: "done", value: 0 });
  expect(await queue.lookUp({ id: "job-1" })).toMatchObject({ state: "done", value: 7 });
});

test("dead jobs: an import keeps a copy for its own queue, and makes no other record one", async () => {
  const queue = await failedQueue(2);
  await queue.redrive({ offset: 1 });
  const headers = { "pyralog-redrive": "other" };
  await node().client.producer().send({ topic: queue.name, value: "7", headers });
  const topic = await node().newTopic();
  const { out } = await node().cli(["export", queue.name]);
  expect((await node().cli(["import", topic, "-"], { input: out })).code).toBe(0);
  const consumed: number[] = [];
  for await (const { records } of node().client.consumer(
    [{ topic, partition: 0, from: "earliest" }],
    { untilEnd: true },
  ))
    for (const { offset, redriven } of records) if (redriven) consumed.push(offset);
  expect(consumed).toEqual([2]);
  expect(await run(node().client.queue<number>(topic))).toEqual([0, 1, 7]);
});

test("dead jobs: a list needs a worker's permissions, and the actions need more", async () => {
  const server = await Server.start({ node: saslSettings });
  try {
    const connect = (user: typeof admin) =>
      new Client({ bootstrap: [server.address], sasl: { mechanism: "SCRAM-SHA-256", ...user } });
    await using root = connect(admin);
    await using user = connect(await createUser(server, "user"));
    const grant = (operation: string, resourceType: string, name: string, permission = "Allow") => {
      const resource = { resourceType, resourceName: name, patternType: "Literal" };
      const acl = { principal: "User:user", host: "*", operation, permission, ...resource };
      return root.admin.acls.create([acl as never]);
    };
    await root.queue("jobs").declare();
    for (const n of range(3)) await root.queue("jobs").send(n, { key: "a" });
    await fail(root.queue("jobs"));
    const queue = user.queue<number>("jobs");
    const errorOf = async (call: Promise<unknown>) => (await rejectionOf(call)).message;
    await grant("Read", "Topic", "jobs");
    expect(await errorOf(deadValues(queue))).toContain("GROUP_AUTHORIZATION_FAILED");
    await grant("Read", "Group", "jobs");
    expect([await deadValues(queue), (await queue.counts()).dead]).toEqual([[0, 1, 2], 3]);
    for (const needed of [
      ["DescribeConfigs", "Group", "jobs"],
      ["Read", "Group", "jobs.redrive"],
      ["Read", "Topic", "dlq.jobs"],
    ] as const) {
      expect(await errorOf(queue.deleteDead({ all: true }))).toContain("AUTHORIZATION_FAILED");
      await grant(needed[0], needed[1], needed[2]);
    }
    expect(await errorOf(queue.redrive({ all: true }))).toContain('Write Topic "jobs"');
    expect(await queue.deleteDead({ all: true })).toBe(3);
    await grant("Read", "Topic", "dlq.jobs", "Deny");
    expect(await errorOf(deadValues(queue))).toContain("TOPIC_AUTHORIZATION_FAILED");
  } finally {
    await server.dispose();
  }
}, 30_000);
