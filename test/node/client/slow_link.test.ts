// The client behind links that are slow, distant or dead. Each test has its own link to the same node.

import { afterAll, expect, spyOn, test } from "bun:test";
import { randomBytes } from "node:crypto";
import type { FetchRequest } from "../../../proto/kafka/01_fetch.ts";
import { Client, type ClientOptions } from "../../../src/client/client.ts";
import { Connection } from "../../../src/client/network/connection.ts";
import { freePort } from "../../harness/process/child.ts";
import { LinkProxy, SlowLink } from "../../harness/servers/link_proxy.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";
import { range, start } from "./handlers_fixture.ts";

const timeoutMs = 30_000;
const port = freePort();
const server = await Server.start({
  node: { "server.advertised_addr": `127.0.0.1:${port}` },
  kafka: { "group.share.min.record.lock.duration.ms": 1000 },
});
const proxy = new LinkProxy();
const bootstrap = [proxy.forward(server.address, port)];
const near = new Client({ bootstrap });

afterAll(async () => {
  await near.close();
  proxy[Symbol.dispose]();
  await server.dispose();
});

function behind(link: SlowLink, options: Partial<ClientOptions> = {}): Client {
  const clientId = crypto.randomUUID();
  proxy.links.set(clientId, link);
  return new Client({ bootstrap, clientId, ...options });
}

async function fill(name: string, count: number, bytes: number): Promise<void> {
  const queue = near.queue(name, { format: "bytes" });
  await queue.declare({ partitions: 1 });
  const producer = near.producer({ batchBytes: 16_384 });
  await Promise.all(
    range(count).map(() => producer.send({ topic: name, value: randomBytes(bytes) })),
  );
}

test.concurrent(
  "slow link: a consumer receives a response once, although it takes twice the request timeout",
  async () => {
    await fill("read", 100, 10_000);
    const link = new SlowLink({ bytesPerSecond: 250_000 });
    await using client = behind(link, { requestTimeoutMs: 1500, retryMs: 0 });
    let count = 0;
    for await (const { records } of client.consumer([{ topic: "read" }], { untilEnd: true }))
      count += records.length;
    expect(count).toBe(100);
    expect(link.bytes.response).toBeWithin(1_000_000, 1_100_000);
  },
  timeoutMs,
);

test.concurrent(
  "slow link: a consumer fetches less after a response that took more than five seconds",
  async () => {
    await fill("sized", 110, 10_000);
    using requests = spyOn(Connection.prototype, "request");
    await using client = behind(new SlowLink({ bytesPerSecond: 170_000 }));
    await Array.fromAsync(client.consumer([{ topic: "sized" }], { untilEnd: true }));
    const [first, second] = requests.mock.calls
      .flatMap(([api, , request]) => (api.name === "Fetch" ? [request as FetchRequest] : []))
      .filter(({ topics }) => topics[0]?.topic === "sized");
    expect(first?.maxBytes).toBe(2 ** 20);
    expect(second?.maxBytes).toBeLessThan(2 ** 20);
  },
  timeoutMs,
);

test.concurrent.each([true, false])(
  "slow link: a backlog outlasts the delivery timeout only if that follows progress (%p)",
  async (timesOutOnlyIfStalled) => {
    const topic = `backlog-${timesOutOnlyIfStalled}`;
    await near.topic(topic).declare({ partitions: 1 });
    await using client = behind(new SlowLink({ bytesPerSecond: 250_000 }));
    const producer = client.producer({
      batchBytes: 16_384,
      deliveryTimeoutMs: 2500,
      timesOutOnlyIfStalled,
    });
    const sends = range(100).map(() => producer.send({ topic, value: randomBytes(10_000) }));
    const results = await Promise.allSettled(sends);
    expect(results.every(({ status }) => status === "fulfilled")).toBe(timesOutOnlyIfStalled);
  },
  timeoutMs,
);

test.concurrent(
  "slow link: a worker starts each job in its first attempt, although the backlog outlasts a lock",
  async () => {
    await fill("large", 60, 20_000);
    await near.admin.configure({ group: "large" }, { "share.record.lock.duration.ms": 4000 });
    const link = new SlowLink({ bytesPerSecond: 250_000 });
    await using client = behind(link);
    const attempts: number[] = [];
    await client
      .queue("large", { format: "bytes" })
      .work((job) => void attempts.push(job.attempt), { untilEmpty: true });
    expect(attempts).toEqual(range(60).map(() => 1));
    expect(link.bytes.response).toBeWithin(1_200_000, 1_400_000);
  },
  timeoutMs,
);

test.concurrent(
  "distance: a worker fetches its next job while a handler runs",
  async () => {
    await fill("distant", 50, 10);
    await using client = behind(new SlowLink({ delayMs: 50 }));
    let heldCount = 0;
    const handle = () => Bun.sleep(150).then(() => void (heldCount -= 1));
    const onFetched = () => void (heldCount += 1);
    const worker = start((signal) =>
      client.workInGroup("distant", ["distant"], handle, { signal, onFetched }),
    );
    await until("the worker holds a second job", () => heldCount > 1);
    await worker.stop();
    expect(await near.queue("distant").counts()).toMatchObject({ running: 0, retrying: 0 });
  },
  timeoutMs,
);

test.concurrent(
  "distance: five batches of a queue's sender carry 10 MB/s at 65 ms",
  async () => {
    await fill("window", 0, 0);
    await using client = behind(new SlowLink({ delayMs: 33 }));
    const queue = client.queue("window", { format: "bytes" });
    // Before the sender's first response, and after it.
    for (const _ of range(2))
      await Promise.all(range(600).map(() => queue.send(Buffer.alloc(1000))));
    const firstBatches: number[] = [];
    for await (const { records, bytes } of near.consumer([{ topic: "window" }], { untilEnd: true }))
      if ((records[0]?.offset ?? -1) % 600 === 0) firstBatches.push(bytes);
    expect(firstBatches.map((bytes) => 5 * bytes >= 650_000)).toEqual([true, true]);
  },
  timeoutMs,
);

test.concurrent("dead link: an idle worker notices it by its request timeout, and continues", async () => {
  await fill("silent", 1, 10);
  const link = new SlowLink();
  await using client = behind(link, { requestTimeoutMs: 1500 });
  const offsets: number[] = [];
  const worker = start((signal) =>
    client
      .queue("silent", { format: "bytes" })
      .work((job) => void offsets.push(job.offset), { signal, onRetry() {} }),
  );
  const queue = near.queue("silent", { format: "bytes" });
  const isEmpty = async () => {
    const { waiting, running } = await queue.counts();
    return waiting === 0 && running === 0;
  };
  await until("the first job is done", isEmpty);
  link.silence();
  await queue.send(Buffer.alloc(1));
  await until("the second job has run", () => offsets.length === 2);
  await worker.stop();
  expect(offsets).toEqual([0, 1]);
}, 20_000);
