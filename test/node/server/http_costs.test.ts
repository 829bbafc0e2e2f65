// What HTTP requests cost the broker, in requests and fetched bytes.

import { expect, spyOn, test } from "bun:test";
import { gzipSync } from "node:zlib";
import { LeaseAction } from "../../../proto/records/lease_partitions.ts";
import { recordBytesOf } from "../../../src/server/access/quotas/record_bytes.ts";
import { Session } from "../../../src/api/gateway/session.ts";
import { SessionThrottle } from "../../../src/api/gateway/session_throttle.ts";
import { Dispatcher } from "../../../src/server/requests/dispatcher.ts";
import type { ApiRequest } from "../../../src/server/requests/request.ts";
import { elementAt } from "../../../src/base/arrays.ts";
import { partitionIndex } from "../../../src/base/ids.ts";
import { Codec } from "../../../src/contracts/log/batch_summary.ts";
import { recordStats } from "../../../src/server/observability/record_stats.ts";
import { batchHeaderBytes, replaceRecords } from "../../../src/wire/batch.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { until } from "../../harness/until.ts";
import { openEvents } from "../http/event_stream.ts";
import { caller, recordOf, startGateway } from "./in_process_gateway.ts";

const { node, gateway, handle, post, server, writer } = await startGateway();

interface Page {
  readonly records: { readonly partition: number; readonly offset: number }[];
  readonly next: string;
  readonly lease: string;
}

const pageOf = async (response: Promise<Response>) => (await (await response).json()) as Page;

async function fill(
  name: string,
  partition: number,
  batchCount: number,
  length: number,
  bytes: number,
) {
  const batch = buildBatch(Array.from({ length }, () => recordOf(bytes)));
  const produce = () => writer.produce(writer.topic(name), partitionIndex(partition), batch, -1);
  await Promise.all(Array.from({ length: batchCount }, produce));
}

test.each(["get", "poll"])(
  "http: pages fetch about what they return, and partitions take turns (%s)",
  async (topic) => {
    node.createTopic(topic, 8);
    for (const partition of [2, 3, 4]) await fill(topic, partition, 30, 30, 100);
    let from = "earliest";
    const read = async (): Promise<Page> => {
      const page = await pageOf(
        topic === "get"
          ? handle(`/v1/topics/get/records?from=${from}`)
          : post("/v1/groups/g/poll", { topic, waitMs: 20_000 }),
      );
      if (topic === "poll") await post("/v1/groups/g/ack", { lease: page.lease });
      from = page.next;
      return page;
    };
    const { records } = await read();
    using fetch = spyOn(Session.prototype, "fetch");
    for (let i = 0; i < 8; i += 1) records.push(...(await read()).records);
    let bytes = 0;
    for (const { value } of fetch.mock.results)
      bytes += recordBytesOf((await (value as ReturnType<Session["fetch"]>)).responses);
    expect(bytes).toBeLessThan(2.5 * 800 * 100);
    for (const own of Map.groupBy(records, ({ partition }) => partition).values())
      expect(own.map(({ offset }) => offset)).toEqual(Array.from({ length: 300 }, (_, i) => i));
  },
);

test.each([
  ["inline", 100],
  ["on-worker", 1500],
])("http: the pages of a compressed batch decompress it once (%s)", async (topic, bytes) => {
  node.createTopic(topic, 1);
  const plain = buildBatch(Array.from({ length: 1000 }, () => recordOf(bytes)));
  const batch = replaceRecords(plain, gzipSync(plain.subarray(batchHeaderBytes)), Codec.gzip);
  for (let i = 0; i < 2; i += 1)
    await writer.produce(writer.topic(topic), partitionIndex(0), batch, -1);
  const before = gateway.batchPages.decompressionCount;
  const offsets: number[] = [];
  while (offsets.length < 2000) {
    const path = `/v1/topics/${topic}/records?from=0:${offsets.length}&limit=70`;
    const { records } = await pageOf(handle(path));
    expect(records).toHaveLength(Math.min(70, 2000 - offsets.length));
    offsets.push(...records.map(({ offset }) => offset));
  }
  expect(offsets).toEqual(Array.from(offsets.keys()));
  expect(gateway.batchPages.decompressionCount - before).toBe(2);
  expect(gateway.budgets.responses.heldBy("decompressed batches")).toBe(0);
});

test("http: each event of 500 partitions has its exact position, and needs no worker", async () => {
  node.createTopic("events", 500);
  for (let partition = 0; partition < 500; partition += 7)
    await fill("events", partition, 1, 12, 1);
  const { render } = recordStats.tasks;
  using events = await openEvents(`${server.url}v1/topics/events/records?from=earliest`);
  const [list = "", tag] = (await events.nextOf("position")).id?.split("@") ?? [];
  const position = list.split(",");
  for (let i = 0; i < 72 * 12; i += 1) {
    const { id, data } = await events.nextOf("record");
    expect(position[data.partition]).toBe(`${data.partition}:${data.offset}`);
    position[data.partition] = `${data.partition}:${data.offset + 1}`;
    expect(id).toBe(`${position.join()}@${tag}`);
  }
  expect(recordStats.tasks.render).toBe(render);
});

test("http: a live stream of 500 partitions does not fetch for each record", async () => {
  node.createTopic("live", 500);
  using events = await openEvents(`${server.url}v1/topics/live/records`);
  await events.nextOf("position");
  await fill("live", 0, 1, 1, 1);
  await events.values(1);
  using fetch = spyOn(Session.prototype, "fetch");
  const start = performance.now();
  for (let partition = 0; partition < 40; partition += 1) {
    await fill("live", partition, 1, 1, 1);
    await Bun.sleep(1);
  }
  await events.values(40);
  // A slower machine is allowed more fetches.
  expect(fetch.mock.calls.length).toBeLessThanOrEqual(3 + (performance.now() - start) / 20);
});

test("http: a read of one key gets only its records, and is charged for all", async () => {
  node.createTopic("keys", 1);
  const records = Array.from({ length: 1000 }, (_, i) => ({
    ...recordOf(100),
    key: Buffer.from(`${i}`),
  }));
  const batch = buildBatch(records);
  await writer.produce(writer.topic("keys"), partitionIndex(0), batch, -1);
  using fetch = spyOn(Session.prototype, "fetch");
  using charge = spyOn(SessionThrottle.prototype, "charge");
  const page = await pageOf(handle("/v1/topics/keys/records?key=7"));
  expect(page).toMatchObject({ records: [{ offset: 7 }], atEnd: true });
  // The reader of an earlier test's stream may still be fetching.
  const results = fetch.mock.results.filter(
    (_, i) => fetch.mock.calls[i]?.[0].topics[0]?.topicId === writer.topic("keys").id,
  );
  expect(results).toHaveLength(1);
  const { responses } = await (elementAt(results, 0).value as ReturnType<Session["fetch"]>);
  expect(recordBytesOf(responses)).toBeLessThan(200);
  expect(charge).toHaveBeenCalledWith("consumer_byte_rate", batch.length);
});

test("http: a page is full even if its records are larger than earlier ones", async () => {
  node.createTopic("growing", 2);
  await fill("growing", 0, 20, 1, 1);
  await handle("/v1/topics/growing/records");
  for (const partition of [0, 1]) await fill("growing", partition, 30, 1, 5000);
  const { records, next } = await pageOf(handle("/v1/topics/growing/records"));
  expect([records.length, next]).toEqual([80, expect.stringMatching(/^0:50,1:30@/)]);
});

test("http: idle workers of a group share one waiting fetch", async () => {
  node.createTopic("idle", 1);
  const poll = (waitMs: number) =>
    pageOf(post("/v1/groups/idle/poll", { topic: "idle", waitMs, maxRecords: 1 }));
  await poll(0);
  using fetch = spyOn(Session.prototype, "fetch");
  const workers = Array.from({ length: 4 }, async () => {
    const { lease, records } = await poll(60_000);
    await post("/v1/groups/idle/ack", { lease });
    return records[0]?.offset;
  });
  await until("all workers wait", () => fetch.mock.calls.length > workers.length);
  const pending = () =>
    fetch.mock.results.filter(({ value }) => Bun.peek.status(value) === "pending");
  await until("only one fetches", () => pending().length === 1);
  await fill("idle", 0, 1, workers.length, 1);
  expect(new Set(await Promise.all(workers))).toEqual(new Set(workers.keys()));
});

test("gateway: concurrent writes share a Produce request, and fail separately", async () => {
  using submit = spyOn(Dispatcher.prototype, "submit");
  const results = [0, 1, 2].map((i) => {
    const batch = buildBatch([recordOf(10)]);
    if (i === 1) batch.fill(1, -3);
    return new Session(gateway, caller)
      .produce(writer.topic("narrow"), partitionIndex(0), batch, -1)
      .then(
        ({ baseOffset }) => `${baseOffset}`,
        ({ slug }) => slug,
      );
  });
  expect(await Promise.all(results)).toEqual(["0", "corrupt-batch", "1"]);
  expect(submit.mock.calls.filter(([{ api }]) => api === "Produce")).toHaveLength(1);
});

test("http: a lease is released if its client has left, and delivered during a shutdown", async () => {
  node.createTopic("canceled", 1);
  await fill("canceled", 0, 1, 1, 1);
  const submit = Reflect.get(Dispatcher.prototype, "submit");
  const pollWith = async (interrupt: (client: AbortController) => void) => {
    const client = new AbortController();
    using _ = spyOn(Dispatcher.prototype, "submit").mockImplementation(function (
      this: Dispatcher,
      request: ApiRequest,
    ) {
      if ("action" in request.body && request.body.action === LeaseAction.lease) interrupt(client);
      return submit.call(this, request);
    } as typeof submit);
    const response = await handle("/v1/groups/canceled/poll", {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify({ topic: "canceled", leaseMs: 300_000 }),
      signal: client.signal,
    });
    return response.text();
  };
  await pollWith((client) => client.abort());
  expect(await pollWith(() => gateway.polls.forEach((each) => each.abort()))).toContain(
    '"offset":0',
  );
});
