// Event streams and long polls: shared pages, keys, and topics that appear and disappear.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { once } from "node:events";
import { connect } from "node:net";
import { Client } from "../../../src/client/client.ts";
import { until } from "../../harness/until.ts";
import { openEvents } from "./event_stream.ts";
import { get, type HttpServer, send, slugOf, startHttp } from "./http.ts";

let node: HttpServer;

beforeAll(async () => {
  node = await startHttp({ node: { "server.grpc_addr": "127.0.0.1:0" } });
});
afterAll(() => node.server.dispose());

const range = (count: number): number[] => Array.from({ length: count }, (_, i) => i);
const urlOf = (topic: string): string => `${node.base()}/v1/topics/${topic}/records`;
const create = (name: string, partitions = 1) =>
  send(`${node.base()}/v1/topics`, "POST", { name, partitions });
const write = async (topic: string, ...records: object[]) =>
  expect((await send(urlOf(topic), "POST", { records })).status).toBe(200);

async function metric(pattern: string): Promise<number> {
  const lines: string[] = (await get(`${node.base()}/metrics`)).body.split("\n");
  return Number(lines.find((line) => line.startsWith(pattern))?.split(" ")[1] ?? 0);
}
const bytesOf = (kind: "fetched" | "produced", topic: string) =>
  metric(`pyralog_topic_${kind}_bytes_total{topic="${topic}"}`);

/** Repeats a long poll until it has `count` records. */
async function longPoll(url: string, from: string, count: number): Promise<unknown[]> {
  const values: unknown[] = [];
  while (values.length < count) {
    const { body } = await get(`${url}wait=30s&from=${from}`);
    values.push(...body.records.map(({ value }: { value: unknown }) => value));
    from = body.next;
  }
  return values;
}

/** The Consume RPC in the Connect protocol. Resolves once the stream is open. */
async function consumeRpc(request: object, count: number) {
  const message = Buffer.from(JSON.stringify(request));
  const response = await fetch(`${node.base()}/pyralog.v1.PyralogService/Consume`, {
    method: "POST",
    headers: { "content-type": "application/connect+json" },
    body: Buffer.concat([Buffer.of(0, 0, 0, 0, message.length), message]),
  });
  const values = response.text().then((text) => {
    const matches = Array.from(text.matchAll(/"value":"([^"]*)"/g));
    expect(matches, text).toHaveLength(count);
    return matches.map(([, value = ""]) => Number(atob(value)));
  });
  return { values };
}

test("subscribers: streams, long polls and RPC streams share one fetch of each record", async () => {
  await create("shared", 3);
  using cleanup = new DisposableStack();
  const url = urlOf("shared");
  const count = 30;
  const streams = await Promise.all(range(20).map(async () => cleanup.use(await openEvents(url))));
  const { next } = (await get(url)).body;
  const polls = range(20).map(() => longPoll(`${url}?`, next, count));
  const calls = await Promise.all(
    range(20).map(() => consumeRpc({ topic: "shared", limit: count }, count)),
  );
  for (const value of range(count)) await write("shared", { value, partition: value % 3 });
  const results = [
    ...streams.map((each) => each.values(count)),
    ...polls,
    ...calls.map(({ values }) => values),
  ];
  for (const values of await Promise.all(results))
    expect(values.map(Number).sort((a, b) => a - b)).toEqual(range(count));
  // Without sharing, the factor is 60. A client that is late for the first records reads them itself.
  expect(await bytesOf("fetched", "shared")).toBeLessThan(
    5 * (await bytesOf("produced", "shared")),
  );
}, 30_000);

test("subscribers: clients that join, resume and lag during writes get each record once", async () => {
  await create("busy", 4);
  const url = urlOf("busy");
  const count = 3000;
  const keyOf = (value: number): string => `k${value % 7}`;
  const writers = range(4).map(async (partition) => {
    const own = range(count).filter((value) => value % 4 === partition);
    while (own.length > 0) {
      const values = own.splice(0, 1 + Math.floor(6 * Math.random()));
      await write("busy", ...values.map((value) => ({ key: keyOf(value), value, partition })));
      await Bun.sleep(5);
    }
  });
  const resume = async (query: string, total: number): Promise<unknown[]> => {
    const values: unknown[] = [];
    for (let id = "earliest"; values.length < total;) {
      using events = await openEvents(`${url}?${query}`, { "last-event-id": id });
      for (let left = 200 * Math.random(); left > 0 && values.length < total; left -= 1) {
        const event = await events.nextOf("record");
        values.push(event.data.value);
        id = `${event.id}`;
      }
    }
    return values;
  };
  const readers = range(12).map(async (i) => {
    await Bun.sleep(50 * i);
    const key = i % 3 === 0 ? null : keyOf(i);
    const expected = range(count).filter((value) => key === null || keyOf(value) === key);
    const query = key === null ? "" : `key=${key}&`;
    const values = await (i % 2 === 0
      ? resume(query, expected.length)
      : longPoll(`${url}?${query}limit=${5 * i}&`, "earliest", expected.length));
    // The sort is stable, so this also checks the order within each partition.
    const byPartition = (all: unknown[]) =>
      all.toSorted((a, b) => (Number(a) % 4) - (Number(b) % 4));
    expect(byPartition(values)).toEqual(byPartition(expected));
  });
  await Promise.all([...writers, ...readers]);
}, 60_000);

test("subscribers: a client that stops reading delays no other, and later gets every record", async () => {
  await create("slow");
  const slow = connect(Number(new URL(node.base()).port), "127.0.0.1");
  slow.write("GET /v1/topics/slow/records HTTP/1.0\r\naccept: text/event-stream\r\n\r\n");
  await once(slow, "readable");
  using fast = await openEvents(urlOf("slow"));
  // This is more than the socket's buffers and the shared pages hold.
  const count = 300;
  for (const i of range(count)) {
    await write("slow", { value: `${i} ${"x".repeat(50_000)}` });
    expect((await fast.values(1)).join()).toStartWith(`${i} `);
  }
  let text = "";
  for await (const chunk of slow) {
    text += chunk.toString().replaceAll("x", "");
    if (text.includes(`"${count - 1} "`)) break;
  }
  expect(Array.from(text.matchAll(/"(\d+) "/g), ([, i]) => Number(i))).toEqual(range(count));
  fast[Symbol.dispose]();
  await until("the shared pages are freed", async () => {
    return (await metric('pyralog_memory_pool_used_bytes{pool="responses"}')) === 0;
  });
}, 60_000);

test("subscribers: a key is found in any partition and in compressed batches", async () => {
  await create("keys", 2);
  await using client = new Client({ bootstrap: [node.server.address] });
  const producer = client.producer({ compression: "gzip", lingerMs: 50 });
  const filler = "x".repeat(1000);
  await Promise.all(
    range(6000).map((i) => {
      const [key, value] = i % 1500 === 700 ? ["é", `${i}`] : [i % 2 ? "e" : null, filler];
      return producer.send({ topic: "keys", partition: Number(i >= 3000), key, value });
    }),
  );
  await write("keys", { key: "", value: "empty" });
  const url = `${urlOf("keys")}?key=%C3%A9`;
  const pages = [(await get(`${url}&limit=1`)).body];
  while (!pages.at(-1).atEnd)
    pages.push((await get(`${url}&limit=1&from=${pages.at(-1).next}`)).body);
  const values = pages.flatMap(({ records }) => records).map(({ value }) => value);
  expect(values.sort((a, b) => a - b)).toEqual([700, 2200, 3700, 5200]);
  const end = (await get(`${urlOf("keys")}?from=latest`)).body.next;
  expect((await get(`${url}&from=${pages.at(-1).next}`)).body.next.split(/[,@]/).sort()).toEqual(
    end.split(/[,@]/).sort(),
  );
  using events = await openEvents(`${urlOf("keys")}?key=&from=earliest`);
  expect(await events.values(1)).toEqual(["empty"]);
  // A stream's key must survive the batches that a worker has filtered.
  using stream = await openEvents(`${url}&from=earliest`);
  await write("keys", { key: "é", value: 6000, partition: 1 });
  expect((await stream.values(5)).map(Number).sort((a, b) => a - b)).toEqual([...values, 6000]);
  const call = await consumeRpc({ topic: "keys", key: btoa("\xc3\xa9"), untilEnd: true }, 5);
  expect(await call.values).toContain(5200);
}, 30_000);

test("subscribers: a long poll for a key waits through other keys, and passes them", async () => {
  await create("waits");
  const url = `${urlOf("waits")}?key=a&from=0:0`;
  const poll = get(`${url}&wait=30s`);
  for (const key of ["b", "c", "a"]) await write("waits", { key, value: key });
  expect((await poll).body.records).toMatchObject([{ offset: 2, value: "a" }]);
  await write("waits", { key: "b", value: "b" });
  const { body } = await get(`${urlOf("waits")}?key=a&from=0:3&wait=100ms`);
  expect(body).toMatchObject({ records: [], next: expect.stringMatching(/^0:4@/), atEnd: true });
});

test("subscribers: shared pages hide no invalid position and no deletion of records", async () => {
  await create("range");
  using events = await openEvents(urlOf("range"));
  for (const value of range(3)) await write("range", { value }).then(() => events.values(1));
  expect((await get(`${urlOf("range")}?from=0:9&wait=30s`)).status).toBe(416);
  await send(`${urlOf("range")}?partition=0&before=2`, "DELETE");
  expect((await get(`${urlOf("range")}?from=0:1&wait=30s`)).status).toBe(416);
});

test("subscribers: a long poll is not at the end before a record that was acknowledged", async () => {
  await create("fresh");
  const url = `${urlOf("fresh")}?from=0:0&wait=30s`;
  {
    using events = await openEvents(urlOf("fresh"));
    await write("fresh", { value: 0 });
    await events.values(1);
  }
  for (let count = 2; count < 6; count += 1) {
    await write("fresh", { value: count });
    const { records, atEnd } = (await get(url)).body;
    expect(atEnd && records.length < count).toBe(false);
  }
});

test("subscribers: a stream waits for its topic, follows new partitions, and ends with it", async () => {
  const url = urlOf("later");
  using events = await openEvents(url);
  expect(await events.next()).toMatchObject({ event: "position", id: "earliest" });
  await write("later", { value: 1 }, { value: 2 });
  expect(await events.values(2)).toEqual([1, 2]);
  await send(`${node.base()}/v1/topics/later/partitions`, "POST", { count: 2 });
  await write("later", { value: 3, partition: 1 });
  const { id = "", data } = await events.nextOf("record");
  expect(data.value).toBe(3);

  await send(`${node.base()}/v1/topics/later`, "DELETE");
  expect(await events.nextOf("error")).toMatchObject({ data: { status: 410 } });
  expect(await events.next()).toBeUndefined();
  const resume = () => get(url, { accept: "text/event-stream", "last-event-id": id });
  expect(slugOf(await resume())).toBe("topic-recreated");
  await write("later", ...range(5).map((value) => ({ value })));
  expect(slugOf(await resume())).toBe("topic-recreated");
  expect((await get(`${urlOf("never")}?wait=1s`)).status).toBe(404);
}, 30_000);

test("subscribers: a link's stream of old records ends after a bounded scan, and resumes", async () => {
  const big = { value: "x".repeat(900_000) };
  for (const _ of range(80)) await write("scan", big);
  await write("scan", { key: "mine", value: "found" });
  const { path } = (await send(`${node.base()}/v1/topics/scan/links`, "POST", { key: "mine" }))
    .body;
  const { body } = await get(`${node.base()}${path}&from=earliest`, {
    accept: "text/event-stream",
  });
  const [, id = ""] = /id: (\S+)\ndata: {}\n\nretry: \d+\n.*\n\n$/.exec(body) ?? [];
  expect(Number.parseInt(id.slice(2), 10)).toBeWithin(70, 80);
  using events = await openEvents(node.base() + path, { "last-event-id": id });
  expect(await events.values(1)).toEqual(["found"]);
}, 60_000);

test("subscribers: a stopping node tells streams to retry, and rejects other reads", async () => {
  const url = urlOf("scan");
  // This client keeps the node from exiting.
  const stalled = connect(Number(new URL(url).port), "127.0.0.1").on("error", () => {});
  stalled.write(
    "GET /v1/topics/scan/records?from=0:0 HTTP/1.0\r\naccept: text/event-stream\r\n\r\n",
  );
  await once(stalled, "readable");
  await until("the node has stopped fetching for that client", async () => {
    const before = await bytesOf("fetched", "scan");
    await Bun.sleep(500);
    return (await bytesOf("fetched", "scan")) === before;
  });
  const streams = await Promise.all([url, urlOf("missing")].map((each) => openEvents(each)));
  const poll = get(`${url}?from=latest&wait=30s`);
  for (const events of streams) await events.nextOf("position");
  const stopped = node.server.stop();
  for (const events of streams) expect(await events.next()).toEqual({ retry: expect.any(String) });
  using events = await openEvents(url);
  expect([events.status, await events.next()]).toEqual([200, { retry: expect.any(String) }]);
  expect([(await get(url)).status, (await poll).status]).toEqual([503, 503]);
  stalled.destroy();
  await stopped;
}, 60_000);
