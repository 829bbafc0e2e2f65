// A queue that no one has configured, or that was declared without options, loses no job.

import { expect, test } from "bun:test";
import { PermanentError } from "../../../src/client/client.ts";
import { openNetwork, TransactionalProducer } from "../../harness/kafka/transactional_producer.ts";
import { until } from "../../harness/until.ts";
import { useNode } from "./node.ts";
import { rule, type Table } from "./rules.ts";

const node = useNode({ kafka: { "log.retention.check.interval.ms": 100 } });

/** Runs a worker of the topic's own group until it has no job left, and returns the jobs. */
type Worker = (topic: string) => Promise<unknown[]>;

function httpWorker(outcome: "accept" | "reject"): Worker {
  return async (topic) => {
    const group = `/v1/groups/${topic}`;
    const request = { topic, maxRecords: 100, waitMs: 500 };
    const { records } = (await node().http("POST", `${group}/receive`, request)).body;
    const receipts = records.map(({ receipt }: { receipt: string }) => receipt);
    const body = outcome === "reject" ? { receipts, reason: "cannot run" } : { receipts };
    if (receipts.length > 0) await node().http("POST", `${group}/${outcome}`, body);
    return records.map(({ value }: { value: unknown }) => value);
  };
}

function clientWorker(finish: () => void): Worker {
  return async (topic) => {
    const jobs: unknown[] = [];
    const handle = ({ value }: { value: unknown }): void => {
      jobs.push(value);
      finish();
    };
    await node()
      .client.queue(topic)
      .work(handle, { untilEmpty: true, onError() {} });
    return jobs;
  };
}

const workers = {
  http: httpWorker("accept"),
  grpc: null,
  async cli(topic: string) {
    const { out } = await node().cli(["consume", topic, "-g", topic, "--share", "--raw"]);
    return out.split("\n").flatMap((line) => (line === "" ? [] : JSON.parse(line)));
  },
  client: clientWorker(() => {}),
  console: null,
} satisfies Table<Worker>;

const failingWorkers: Table<Worker> = {
  http: httpWorker("reject"),
  grpc: null,
  cli: null,
  client: clientWorker(() => {
    throw new PermanentError("cannot run");
  }),
  console: null,
};

/** Returns the queue's settings. The console's form sends the same request as HTTP, in console.test.ts. */
const declarations: Table<(topic: string, backoffMs?: number) => Promise<object>> = {
  http: async (topic, backoffMs) =>
    (await node().http("PUT", `/v1/queues/${topic}`, { backoffMs })).body,
  grpc: null,
  async cli(topic, backoffMs) {
    const options = backoffMs === undefined ? [] : ["--backoff", `${backoffMs}ms`];
    return JSON.parse(
      (await node().cli(["queue", "declare", topic, "-o", "json", ...options])).out,
    );
  },
  client: (topic, backoffMs) => node().client.queue(topic).declare({ backoffMs }),
  console: null,
};

async function send(topic: string, ...jobs: unknown[]): Promise<void> {
  for (const job of jobs) await node().client.topic(topic).send(job);
}

async function valuesIn(topic: string): Promise<unknown[]> {
  const { records = [] } = (await node().http("GET", `/v1/topics/${topic}/records`)).body;
  return records.map(({ value }: { value: unknown }) => value);
}

/** As a Kafka producer can: the records have expired under the default retention of seven days. */
async function sendExpired(topic: string, ...jobs: number[]): Promise<void> {
  const timestamp = Date.now() - 30 * 86_400_000;
  const network = openNetwork([node().address]);
  const producer = new TransactionalProducer(network, topic);
  await producer.init();
  for (const job of jobs) {
    await producer.writeRecords(topic, () => [
      { key: null, value: Buffer.from(`${job}`), timestamp },
    ]);
    await producer.end("commit");
  }
  await network.close();
}

rule("a new queue starts at its oldest job", workers, async (work) => {
  const topic = await node().newTopic();
  await send(topic, 1, 2, 3);
  expect(await work(topic)).toEqual([1, 2, 3]);
  const configs = await node().client.admin.groups.configs(topic);
  expect(Object.fromEntries(configs.map(({ name, value }) => [name, value]))).toMatchObject({
    "pyralog.share.retry.backoff.ms": "1000",
    "errors.deadletterqueue.topic.name": `dlq.${topic}`,
  });
});

rule("a queue hides aborted jobs", workers, async (work) => {
  const topic = await node().newTopic();
  const network = openNetwork([node().address]);
  const producer = new TransactionalProducer(network, topic);
  await producer.init();
  await producer.write(topic, Buffer.from("1"), 1);
  await producer.end("abort");
  await producer.init();
  await network.close();
  await send(topic, 2);
  expect(await work(topic)).toEqual([2]);
});

rule("a failed job becomes a dead letter", failingWorkers, async (fail) => {
  const topic = await node().newTopic();
  await send(topic, 1);
  expect(await fail(topic)).toEqual([1]);
  await until("the dead letter", async () => (await valuesIn(`dlq.${topic}`)).join() === "1");
});

rule("a dead letter has its worker's reason", failingWorkers, async (fail) => {
  const topic = await node().newTopic();
  await send(topic, 1);
  await fail(topic);
  await until("the dead letter", async () => (await valuesIn(`dlq.${topic}`)).length > 0);
  const { records } = (await node().http("GET", `/v1/topics/dlq.${topic}/records`)).body;
  expect(records[0].headers).toContainEqual(
    expect.objectContaining({
      key: "__dlq.errors.message",
      value: expect.stringMatching(/cannot run$/),
    }),
  );
});

rule(
  "a redrive sends a job back once after partitions were added",
  failingWorkers,
  async (fail) => {
    const topic = await node().newTopic();
    await node().http("POST", `/v1/topics/${topic}/records`, { value: "90210" });
    await fail(topic);
    await until("the dead letter", async () => (await valuesIn(`dlq.${topic}`)).length > 0);
    const redrive = async () => (await node().http("POST", `/v1/groups/${topic}/redrive`, {})).body;
    await node().client.admin.addPartitions(topic, 2);
    expect(await redrive()).toMatchObject({ sent: 1 });
    await node().client.admin.addPartitions(topic, 3);
    await node().client.admin.groups.delete(`${topic}.redrive`);
    expect(await redrive()).toMatchObject({ sent: 0, superseded: 1 });
    expect(await valuesIn(`dlq.${topic}`)).toEqual(["90210"]);
    expect(await valuesIn(topic)).toEqual(["90210", "90210"]);
  },
);

rule("a failed job of a partly configured group is kept too", failingWorkers, async (fail) => {
  const topic = await node().newTopic();
  await node().client.admin.configure({ group: topic }, { "share.auto.offset.reset": "earliest" });
  await send(topic, 1);
  expect(await fail(topic)).toEqual([1]);
  await until("the dead letter", async () => (await valuesIn(`dlq.${topic}`)).join() === "1");
});

rule("only an explicit choice drops failed jobs", failingWorkers, async (fail) => {
  const topic = node().newName();
  await node().client.queue(topic).declare({ deadLetterTopic: null, partitions: 1 });
  await send(topic, 1);
  expect(await fail(topic)).toEqual([1]);
  expect((await node().http("GET", `/v1/groups/${topic}/lag`)).body).toMatchObject({ lag: 0 });
  expect((await node().http("GET", `/v1/topics/dlq.${topic}`)).status).toBe(404);
});

rule("the largest job fits into its dead letter", failingWorkers, async (fail) => {
  const topic = await node().newTopic({ config: { "max.message.bytes": "2000000" } });
  const job = "x".repeat(2_000_000 - 100);
  await send(topic, [job]);
  await fail(topic);
  await until("the dead letter", async () => (await valuesIn(`dlq.${topic}`)).length > 0);
  expect(Bun.deepEquals(await valuesIn(`dlq.${topic}`), [[job]])).toBe(true);
});

test("defaults: a job that fits only compressed is whole as a dead letter, and after a redrive", async () => {
  const topic = node().newName();
  const { client } = node();
  // A generated client sends null for each field that it leaves out.
  await node().http("PUT", `/v1/queues/${topic}`, {
    partitions: 1,
    deadLetterTopic: null,
    dropFailed: null,
  });
  const value = "job ".repeat(700_000);
  await client.producer({ compression: "gzip" }).send({ topic, value });
  await httpWorker("reject")(topic);
  await until("the dead letter", async () => (await valuesIn(`dlq.${topic}`)).length > 0);
  await client.admin.deleteRecords(topic, 0, 1);
  expect((await node().http("POST", `/v1/groups/${topic}/redrive`, {})).body.sent).toBe(1);
  expect((await httpWorker("accept")(topic)).join() === value).toBe(true);
});

rule("one call declares a queue, and honors a long backoff", declarations, async (declare) => {
  const topic = node().newName();
  const settings = {
    topic,
    group: topic,
    attempts: 5,
    deadLetterTopic: `dlq.${topic}`,
    holdsJobs: true,
  };
  expect(await declare(topic)).toMatchObject({
    ...settings,
    backoffMs: 1000,
    maxBackoffMs: 900_000,
  });
  const slow = { ...settings, backoffMs: 3_600_000, maxBackoffMs: 3_600_000 };
  expect(await declare(topic, 3_600_000)).toMatchObject(slow);
  expect(await declare(topic)).toMatchObject(slow);
  const { config } = (await node().http("GET", `/v1/topics/dlq.${topic}`)).body;
  expect(config).toMatchObject({ "retention.ms": "-1", "retention.bytes": "-1" });
});

async function expectHeld(topic: string): Promise<void> {
  const unheld = await node().newTopic();
  // The markers of the transactions are new, so only the first job of each topic expires.
  for (const name of [topic, unheld]) await sendExpired(name, 1, 2);
  await until("retention", async () => (await valuesIn(unheld)).join() === "2");
  expect(await workers.http(topic)).toEqual([1, 2]);
  await until("the finished job to expire", async () => (await valuesIn(topic)).join() === "2");
}

rule("retention keeps the unfinished jobs of a declared queue", declarations, async (declare) => {
  const topic = await node().newTopic();
  await declare(topic);
  await expectHeld(topic);
});

rule("retention keeps the unfinished jobs after a first use", workers, async (work) => {
  const topic = await node().newTopic();
  await work(topic);
  await expectHeld(topic);
});

test("defaults: a reset and a deletion count a queue's jobs, and wait for a running one", async () => {
  const topic = node().newName();
  const group = `/v1/groups/${topic}`;
  const queue = node().client.queue(topic);
  await queue.declare({ partitions: 1, backoffMs: 600_000 });
  for (const job of [0, 1, 2, 3]) await queue.send(job);
  const { records } = (await node().http("POST", `${group}/receive`, { topic, maxRecords: 4 }))
    .body;
  const [first, ...others] = records.map(({ receipt }: { receipt: string }) => receipt);
  await node().http("POST", `${group}/accept`, { receipts: others });
  for (const [method, path, body] of [
    ["POST", "/reset", { to: "shift:1" }],
    ["DELETE", `/offsets?topic=${topic}`],
    ["DELETE", ""],
  ] as const)
    expect((await node().http(method, group + path, body)).body.detail).toContain("hold 1 job");
  await node().http("POST", `${group}/release`, { receipts: [first] });

  const replay = { repeated: 3, skipped: 0, isUpperBound: false, mayRunCanceled: false };
  const { groups } = node().client.admin;
  expect((await groups.reset(topic, { to: "earliest", dryRun: true })).jobs).toEqual(replay);
  expect((await node().http("DELETE", `${group}?dryRun=true`)).body).toEqual({ jobs: replay });
  const plan = await groups.reset(topic, { to: "shift:1", dryRun: true });
  expect((await groups.reset(topic, { to: plan.offsets })).jobs).toMatchObject({ skipped: 1 });
  expect(await workers.http(topic)).toEqual([]);
  const { err } = await node().cli(["group", "delete", topic, "--yes"]);
  expect(err).toContain("repeats 4 finished jobs and skips no unfinished job");
});

test("defaults: a listing has a queue's jobs by state, and a queue whose jobs die is not idle", async () => {
  const topic = node().newName();
  const group = node().newName();
  const post = (verb: string, body: object) =>
    node().http("POST", `/v1/groups/${group}/${verb}`, body);
  const listed = async () => (await node().http("GET", `/v1/queues?name=${topic}`)).body.items;
  const queue = node().client.queue(topic, { group });
  await queue.declare({ partitions: 1, attempts: 3, backoffMs: 600_000 });
  for (const job of [0, 1, 2, 3]) await queue.send(job);
  await queue.send(4, { delayMs: 600_000 });
  const { records } = (await post("receive", { topic, maxRecords: 3 })).body;
  await post("reject", { receipts: [records[0].receipt] });
  await post("release", { receipts: [records[1].receipt] });
  await until("the dead letter", async () => (await valuesIn(`dlq.${group}`)).length === 1);
  const jobs = { waiting: 2, delayed: 1, running: 1, retrying: 1, dead: 1 };
  const summary = { topic, group, ...jobs, status: "dead-jobs", hold: "declared", attempts: 3 };
  await until("the listing", async () => (await listed())[0].dead === 1);
  expect(await listed()).toMatchObject([summary]);
  expect(
    JSON.parse((await node().cli(["queue", "describe", topic, "-o", "json"])).out),
  ).toMatchObject(summary);
  expect((await node().cli(["queue", "list"])).out).toMatch(
    new RegExp(`${group} +dead-jobs +2 +1 +1 +1 +1 +declared`),
  );
  const { items } = (await node().http("GET", `/v1/groups?lag=true&prefix=${group}`)).body;
  expect(items[0].lag).toMatchObject({ topics: [topic], records: 3 });
  expect((await node().client.admin.groups.lags([group])).get(group)).toMatchObject([{ lag: 3 }]);
  await post("redrive", {});
  expect(await listed()).toMatchObject([{ dead: 0, waiting: 3, status: "retrying" }]);

  // A change that names only the topic would add a queue with the topic's name.
  expect((await node().http("PUT", `/v1/queues/${topic}`, { attempts: 4 })).body.detail).toContain(
    group,
  );
  expect((await node().cli(["queue", "declare", topic])).err).toContain(group);
  expect(await listed()).toHaveLength(1);
  await node().client.admin.configure({ topic }, { "pyralog.queue.holds": "" });
  expect((await node().cli(["doctor"])).out).toMatch(
    new RegExp(`queue ${group} +warn .* has no hold`),
  );
});

test("defaults: a command for queues says that a group is a consumer group", async () => {
  const topic = await node().newTopic();
  await node().client.admin.groups.commit(topic, [{ topic, partition: 0, offset: 0 }]);
  for (const verb of ["retry", "redrive", "dead-letters"]) {
    const path = `/v1/groups/${topic}/${verb}`;
    const { body } = await (verb === "dead-letters"
      ? node().http("GET", path)
      : node().http("POST", path, {}));
    expect(body.detail).toContain("is a consumer group");
  }
  expect((await node().cli(["queue", "describe", topic])).err).toContain("is a consumer group");
});

test("defaults: two redrives at once count each job once", async () => {
  const topic = await node().newTopic();
  const records = Array.from({ length: 100 }, (_, value) => ({ value }));
  await node().http("POST", `/v1/topics/${topic}/records`, { records });
  await httpWorker("reject")(topic);
  await until("the dead letters", async () => (await valuesIn(`dlq.${topic}`)).length === 100);
  const redrive = async () => (await node().http("POST", `/v1/groups/${topic}/redrive`, {})).body;
  const [first, second] = await Promise.all([redrive(), redrive()]);
  expect(first.sent + second.sent).toBe(100);
});
