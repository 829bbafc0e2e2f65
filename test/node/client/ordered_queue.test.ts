// A queue that is ordered by key, through each interface of a real node.

import { expect, test } from "bun:test";
import { KafkaError, PermanentError } from "../../../src/client/client.ts";
import { rejectionOf } from "../../harness/rejection.ts";
import { useNode } from "../defaults/node.ts";
import { range } from "./handlers_fixture.ts";

const node = useNode();
const timeoutMs = 30_000;

const declarations: Record<string, (topic: string) => Promise<unknown>> = {
  client: (topic) => node().client.queue(topic).declare({ orderBy: "key", partitions: 2 }),
  http: async (topic) =>
    (await node().http("PUT", `/v1/queues/${topic}`, { orderBy: "key", partitions: 2 })).body,
  async cli(topic) {
    const args = ["queue", "declare", topic, "--order-by", "key", "-p", "2", "-o", "json"];
    return JSON.parse((await node().cli(args)).out);
  },
};

test.each(Object.entries(declarations))(
  "ordered queue: %s declares one, and an HTTP worker gets a key's jobs one by one",
  async (_, declare) => {
    const topic = await node().newTopic();
    expect(await declare(topic)).toMatchObject({ orderBy: "key", partitions: 2 });
    const queue = node().client.queue(topic);
    expect(await queue.declare()).toMatchObject({ orderBy: "key" });
    await Promise.all(["a1", "a2", "b1"].map((job) => queue.send(job, { key: job.charAt(0) })));
    const route = `/v1/groups/${topic}`;
    const receive = async (): Promise<{ value: string; receipt: string }[]> =>
      (await node().http("POST", `${route}/receive`, { topic, maxRecords: 10 })).body.records;
    const jobs = [...(await receive()), ...(await receive()), ...(await receive())];
    expect(jobs.map(({ value }) => value).sort()).toEqual(["a1", "b1"]);
    await node().http("POST", `${route}/accept`, { receipts: jobs.map(({ receipt }) => receipt) });
    expect((await receive()).map(({ value }) => value)).toEqual(["a2"]);
  },
  timeoutMs,
);

test(
  "ordered queue: a key goes on after its dead letter, which a redrive puts after the key's other jobs",
  async () => {
    const topic = node().newName();
    const queue = node().client.queue<number>(topic);
    await queue.declare({ orderBy: "key", partitions: 3 });
    await Promise.all([0, 1, 2].map((job) => queue.send(job, { key: "a" })));
    const runs = [] as number[];
    const stop = new AbortController();
    await queue.work(
      async ({ value }) => {
        if (runs.push(value) === 1) throw new PermanentError("broken");
        if (value === 1) await node().cli(["group", "redrive", topic, "--yes"]);
        if (runs.length === 4) stop.abort();
      },
      { concurrency: 5, signal: stop.signal, onError() {} },
    );
    expect(runs).toEqual([0, 1, 2, 0]);
  },
  timeoutMs,
);

test(
  "ordered queue: compressed jobs run in order, also a huge one and one with many headers",
  async () => {
    const { client } = node();
    const topic = node().newName();
    await client.queue(topic).declare({ orderBy: "key", partitions: 1, backoffMs: 0 });
    const producer = client.producer({ compression: "zstd" });
    const headers = Object.fromEntries(range(101_000).map((i) => [`h${i}`, ""]));
    const sizeOf = (n: number) => (n === 100 ? 9_000_000 : n % 10 === 0 ? 200_000 : 10);
    await Promise.all(
      range(200).map((n) => {
        const value = JSON.stringify({ n, text: "x".repeat(sizeOf(n)) });
        return producer.send({ topic, key: `k${n % 4}`, value, ...(n === 7 && { headers }) });
      }),
    );
    const next = new Map(range(4).map((n) => [`k${n}`, n]));
    const faults = [] as number[];
    const stop = new AbortController();
    await client.queue<{ n: number; text: string }>(topic).work(
      ({ key, value: { n, text }, attempt, headers: own }) => {
        if (n % 9 === 1 && attempt === 1) throw new Error("busy");
        const isWhole =
          text.length === sizeOf(n) && Object.keys(own).length >= (n === 7 ? 101_000 : 0);
        if (next.get(`${key}`) !== n || !isWhole) faults.push(n);
        next.set(`${key}`, n + 4);
        if ([...next.values()].every((each) => each >= 200)) stop.abort();
      },
      { concurrency: 8, signal: stop.signal, onError() {} },
    );
    expect(faults).toEqual([]);
  },
  timeoutMs,
);

test("ordered queue: a handler that ignores its timeout is not overtaken", async () => {
  const queue = node().client.queue<string>(node().newName());
  await queue.declare({ orderBy: "key", partitions: 1, backoffMs: 0 });
  await Promise.all(["slow", "next"].map((job) => queue.send(job, { key: "a" })));
  const events = [] as string[];
  const stop = new AbortController();
  const slow = Promise.withResolvers();
  await queue.work(
    async ({ value, attempt }) => {
      events.push(`${value}#${attempt}`);
      if (value === "slow" && attempt === 1) await slow.promise.then(() => events.push("ended"));
      // A release at the timeout would have reached the leader before this job was delivered.
      if (value === "other") slow.resolve();
      if (value === "next") stop.abort();
    },
    {
      concurrency: 5,
      timeoutMs: 50,
      signal: stop.signal,
      onError: () => queue.send("other", { key: "b" }),
    },
  );
  expect(events).toEqual(["slow#1", "other#1", "ended", "slow#2", "next#1"]);
});

test("ordered queue: untilEmpty runs the jobs after a dead letter", async () => {
  const queue = node().client.queue<number>(node().newName());
  await queue.declare({ orderBy: "key", partitions: 1 });
  await Promise.all(range(6).map((job) => queue.send(job, { key: "a" })));
  const runs: number[] = [];
  const handle = ({ value }: { value: number }): void => {
    if (runs.push(value) % 2 === 1) throw new PermanentError("broken");
  };
  await queue.work(handle, { untilEmpty: true, onError() {} });
  expect(runs).toEqual(range(6));
});

test("ordered queue: a worker fails on a topic whose keys can be in any partition", async () => {
  const { client } = node();
  const topic = await node().newTopic();
  await client.admin.configure({ group: topic }, { "pyralog.share.order": "key" });
  const error = await rejectionOf(client.queue(topic).work(() => {}));
  expect(error).toBeInstanceOf(KafkaError);
  expect(String(error)).toContain("--order-by key");
  const { status, body } = await node().http("POST", `/v1/groups/${topic}/receive`, { topic });
  expect([status < 500, body.detail]).toEqual([true, expect.stringContaining("--order-by key")]);
});
