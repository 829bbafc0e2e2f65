// Running and waiting jobs of queues on three nodes, through planned changes of leader and a crash.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { Client, type Received, RetryAfter } from "../../src/client/client.ts";
import { cli } from "../harness/process/cli.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { until } from "../harness/until.ts";
import { send, slugOf } from "../node/http/http.ts";

let cluster: Cluster;
let client: Client;
const timeoutMs = 120_000;
const dayMs = 86_400_000;
/** They end the handlers that a failed test has left running, for which `close` would wait. */
const releases: (() => void)[] = [];

beforeAll(async () => {
  cluster = await Cluster.start(3, {
    node: { "server.http_addr": "127.0.0.1:0", "kafka.offsets_topic_num_partitions": 1 },
  });
  const bootstrap = [...cluster.servers.values()].map(({ address }) => address);
  client = new Client({ bootstrap, retryMs: timeoutMs });
}, timeoutMs);

afterAll(async () => {
  for (const release of releases) release();
  await client.close();
  await cluster.dispose();
});

function post(node: number, group: string, verb: string, body: object) {
  const [, url] =
    [
      ...cluster
        .server(node)
        .log()
        .matchAll(/HTTP\s+(http:\S+)/g),
    ].at(-1) ?? [];
  return send(`${url}/v1/groups/${group}/${verb}`, "POST", body);
}

async function countsOf(group: string) {
  const { groups } = client.admin;
  return (await groups.explainLag(await groups.describe(group))).queue;
}

/** Two workers run six jobs that last until `finish`, and a stream of short ones. HTTP holds three more. */
async function startLoad(name: string, settings: { orderBy?: "key" }) {
  const queue = client.queue<string>(name);
  await queue.declare({ partitions: 3, ...settings });
  await client.admin.configure({ group: name }, { "share.record.lock.duration.ms": 60_000 });
  await cluster.waitForTopic(name);
  for (const key of "abc") await queue.send("http", { key });
  const receipts: string[] = [];
  while (receipts.length < 3) {
    const { body } = await post(1, name, "receive", { topic: name, maxRecords: 3, waitMs: 5000 });
    receipts.push(...body.records.map(({ receipt }: { receipt: string }) => receipt));
  }
  const runs: string[] = [];
  const errors: string[] = [];
  const stopping = new AbortController();
  const slow = Promise.withResolvers<void>();
  const handle = async ({ value, attempt }: Received<string>) => {
    runs.push(`${value}#${attempt}`);
    await (value.startsWith("slow") ? slow.promise : Bun.sleep(100));
  };
  const options = { concurrency: 10, signal: stopping.signal, onRetry() {} };
  releases.push(slow.resolve);
  const workers = [1, 2].map(() =>
    queue.work(handle, { ...options, onError: ({ message }) => errors.push(message) }),
  );
  const sent = ["d", "e", "f", "g", "h", "i"].map((key) => `slow-${key}`);
  await Promise.all(sent.map((value) => queue.send(value, { key: value })));
  await until("the slow jobs run", () => runs.length >= 6);
  let isSending = true;
  const sending = (async () => {
    for (let i = 0; isSending; i += 1, await Bun.sleep(30)) {
      await queue.send(`short-${i}`, { key: `short-${i % 10}` });
      sent.push(`short-${i}`);
    }
  })();
  return {
    /** A job that waited for its lock to run out would take a minute. */
    async catchUp() {
      const { length } = sent;
      await until(`${name} has caught up`, () => runs.length > length, 30_000);
      expect((await post(2, name, "renew", { receipts })).status).toBe(200);
    },
    async finish() {
      isSending = false;
      await sending;
      slow.resolve();
      expect((await post(3, name, "accept", { receipts })).status).toBe(204);
      const isEmpty = async () =>
        Bun.deepMatch({ waiting: 0, inFlight: 0 }, (await countsOf(name)) ?? {});
      await until(`${name} is empty`, isEmpty, 30_000);
      stopping.abort();
      await Promise.all(workers);
      expect([errors, runs.sort()]).toEqual([[], sent.map((value) => `${value}#1`).sort()]);
    },
  };
}

test(
  "queues: a rolling restart and a reassignment repeat no job of the client or of an HTTP worker",
  async () => {
    const loads = [await startLoad("plain", {}), await startLoad("ordered", { orderBy: "key" })];
    for (const server of cluster.servers.values()) {
      await server.stop();
      await server.start();
      await cluster.whenReady();
      for (const load of loads) await load.catchUp();
    }
    for (const name of ["plain", "ordered"]) {
      const leaders = async () => (await client.admin.topic(name)).partitions.map((p) => p.leader);
      const before = await leaders();
      for (const [partition, leader] of before.entries()) {
        const others = [1, 2, 3].filter((node) => node !== leader);
        await client.admin.reassignPartition(name, partition, others);
      }
      await until("every leader has changed", async () =>
        (await leaders()).every((leader, i) => leader !== before[i]),
      );
    }
    for (const load of loads) await load.finish();
  },
  timeoutMs,
);

test(
  "queues: an idle worker leaves a frozen leader before its long poll ends",
  async () => {
    const queue = client.queue<number>("frozen");
    await queue.declare({ partitions: 1 });
    const values: number[] = [];
    const stopping = new AbortController();
    // Another client, so that it does not learn of the new leader from the sends.
    await using own = new Client({ bootstrap: [cluster.server(1).address] });
    const options = { signal: stopping.signal, onRetry() {} };
    const worker = own.queue<number>("frozen").work(({ value }) => values.push(value), options);
    await queue.send(1);
    await until(
      "the worker is idle",
      async () =>
        values.length === 1 &&
        Bun.deepMatch({ waiting: 0, inFlight: 0 }, (await countsOf("frozen")) ?? {}),
    );
    const { pid } = cluster.server((await client.admin.topic("frozen")).partitions[0]?.leader ?? 0);
    process.kill(pid, "SIGSTOP");
    try {
      await Promise.all([queue.send(2), until("the next job", () => values.includes(2), 25_000)]);
      stopping.abort();
      await worker;
    } finally {
      process.kill(pid, "SIGCONT");
    }
    await cluster.whenReady();
  },
  timeoutMs,
);

test(
  "queues: a chosen delay survives a crash, and ends for one group when an operator asks",
  async () => {
    const queue = client.queue<number>("later");
    await queue.declare({ partitions: 1, attempts: 25 });
    const other = client.queue<number>("later", { group: "other" });
    await Promise.all([0, 1, 2].map((value) => queue.send(value)));
    const seen: number[] = [];
    await other.work(({ value }) => seen.push(value), { untilEmpty: true });
    const { body } = await post(1, "later", "receive", { topic: "later", waitMs: 5000 });
    const receipts = [body.records[0].receipt];
    for (const delayMs of [-1, 2 ** 31, "1s"])
      expect((await post(2, "later", "release", { receipts, delayMs })).status).toBe(422);
    expect((await post(2, "later", "release", { receipts, delayMs: dayMs })).status).toBe(204);
    expect(slugOf(await post(3, "later", "accept", { receipts }))).toBe("lock-lost");

    const runs = new Map<string, number>();
    const stopping = new AbortController();
    const worker = queue.work(
      ({ value, attempt }) => {
        runs.set(`${value}#${attempt}`, performance.now());
        if (value === 1 && attempt === 1) throw new RetryAfter(4000);
        if (value === 2 && attempt < 4) throw new RetryAfter(dayMs);
      },
      { signal: stopping.signal, onError() {}, onRetry() {} },
    );
    const waits = (retried: number) =>
      until(`${retried} jobs wait`, async () =>
        Bun.deepMatch({ retried, inFlight: 0 }, (await countsOf("later")) ?? {}),
      );
    await waits(3);
    const leader = (await client.admin.topic("later")).partitions[0]?.leader ?? 0;
    const survivor = (leader % 3) + 1;
    await cluster.server(leader).kill9();
    await until("the short delay has ended", () => runs.has("1#2"), 30_000);
    expect((runs.get("1#2") ?? 0) - (runs.get("1#1") ?? 0)).toBeGreaterThan(3900);
    await waits(2);
    expect([...runs.keys()]).toEqual(["1#1", "2#1", "1#2"]);

    const { address } = cluster.server(survivor);
    expect((await cli(["group", "retry", "later", "-b", address])).err).toContain("2 jobs");
    await until("the retries have run", () => runs.has("0#2") && runs.has("2#2"));
    await waits(1);
    expect((await post(survivor, "later", "retry", {})).body).toEqual({ retried: 1 });
    await until("the third attempt", () => runs.has("2#3"));
    await waits(1);
    expect(await client.admin.groups.retry("later", { topic: "later" })).toBe(1);
    await waits(0);
    expect((await post(survivor, "missing", "retry", {})).status).toBe(404);
    stopping.abort();
    await worker;
    await other.work(({ value }) => seen.push(value), { untilEmpty: true });
    expect(seen).toEqual([0, 1, 2]);
  },
  timeoutMs,
);
