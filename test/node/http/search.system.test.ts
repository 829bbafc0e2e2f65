// POST /v1/topics/:topic/search, and the CLI on top of it.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { toJson } from "@bufbuild/protobuf";
import { createClient } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";
import { Client } from "../../../src/client/client.ts";
import type { SearchRequest } from "../../../src/api/http/app.ts";
import { PyralogService, StoredRecordSchema } from "../../../src/api/rpc/pyralog.gen.ts";
import { openNetwork, TransactionalProducer } from "../../harness/kafka/transactional_producer.ts";
import { kcat } from "../../harness/tools/kcat.ts";
import { until } from "../../harness/until.ts";
import { removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { cli } from "../../harness/process/cli.ts";
import { get, type HttpServer, jsonType, send, slugOf, startHttp } from "./http.ts";

type Match = { partition: number; offset: number; key?: string; value: { id: number } };

let node: HttpServer;
const bucket = scratchDir("bucket");
const count = 30_000;
const epoch = Date.parse("2026-01-01T00:00:00Z");
const timeOf = (id: number) => new Date(epoch + id * 1000).toISOString();
const post = (path: string, body: unknown) => send(node.base() + path, "POST", body);
const searchOnce = (body: SearchRequest, topic = "orders") =>
  post(`/v1/topics/${topic}/search`, body);

/** Follows `next` to the end. */
async function search(request: SearchRequest, topic = "orders") {
  const all = { records: [] as Match[], scanned: 0, requests: 0 };
  for (let ranges: string | null = ""; ranges !== null; all.requests += 1) {
    const { status, body } = await searchOnce({ ...request, ...(ranges && { ranges }) }, topic);
    expect(status, body.detail).toBe(200);
    all.records.push(...body.records);
    all.scanned += body.scanned;
    ranges = body.next;
  }
  return { ...all, ids: all.records.map(({ value }) => value.id).sort((a, b) => a - b) };
}

async function metric(name: string): Promise<number> {
  const { body } = await get(`${node.base()}/metrics`);
  const line = String(body)
    .split("\n")
    .find((each) => each.startsWith(`pyralog_${name}`));
  return Number(line?.split(" ").at(-1));
}

const renderings = () => metric('record_worker_tasks_total{kind="render"}');

beforeAll(async () => {
  node = await startHttp({
    node: { "storage.remote.url": `file://${bucket}`, "storage.remote.upload_interval_ms": 100 },
    kafka: {
      "transaction.state.log.num.partitions": 1,
      "log.cleaner.backoff.ms": 50,
      "log.retention.check.interval.ms": 100,
    },
  });
  const config = { "compression.type": "lz4", "retention.ms": -1 };
  await post("/v1/topics", { name: "orders", partitions: 3, config });
  await using client = new Client({ bootstrap: [node.server.address] });
  const producer = client.producer();
  for (let id = 0; id < count; id += 1) {
    const note = id % 10_000 === 77 ? "Crème Brûlée" : Bun.SHA512.hash(`${id}`, "hex");
    const headers = id % 5000 === 0 ? ([["retry", `${id % 2}${id}`]] as const) : [];
    const value = JSON.stringify({ id, note });
    const record = { key: `c-${id % 15_000}`, value, headers, timestamp: epoch + id * 1000 };
    producer.enqueue({ topic: "orders", ...record }, () => {});
  }
  await producer.flush();
}, 120_000);

afterAll(async () => {
  await node.server.dispose();
  removeScratchDir(bucket);
});

test("search: a key lookup reads one partition and names its partitioner", async () => {
  const { body } = await searchOnce({ key: "c-42", partitioner: "murmur2", timeoutMs: 60_000 });
  expect(body.records.map(({ value }: Match) => value.id)).toEqual([42, 15_042]);
  expect(body.lookup).toMatchObject({
    partitioner: "murmur2",
    partition: body.records[0].partition,
  });
  expect(body.scanned).toBeWithin(count / 4, count / 2);
  expect(await search({ keyBase64: btoa("c-42"), partitioner: "any" })).toMatchObject({
    ids: [42, 15_042],
    scanned: count,
  });
});

test.each<[SearchRequest, number[]]>([
  [{ text: "CRÈME brûlée" }, [77, 10_077, 20_077]],
  [{ text: "C-14999" }, [14_999, 29_999]],
  [{ text: "RETRY", to: `time:${timeOf(10_000)}` }, [0, 5000]],
  [{ headers: [{ key: "retry", value: "025000" }] }, [25_000]],
  [{ headers: [{ key: "retry" }], expression: "value.id > 20000" }, [25_000]],
  [{ from: `time:${timeOf(500)}`, to: `time:${timeOf(503)}` }, [500, 501, 502]],
  [{ text: "crème", expression: 'key.matches("^c-[0-9]{2}$")' }, [77]],
])("search: %j finds the same records in every order", async (request, ids) => {
  for (const order of ["any", "oldest", "newest"] as const)
    expect((await search({ ...request, order, limit: 3 })).ids).toEqual(ids);
});

test("search: pages have every match once, in the order of each partition", async () => {
  const expected = Array.from({ length: count }, (_, id) => id).filter((id) =>
    `${id} ${id % 15_000} ${Bun.SHA512.hash(`${id}`, "hex")}`.includes("77"),
  );
  for (const [order, sign] of [
    ["any", 1],
    ["newest", -1],
  ] as const) {
    const { records, requests } = await search({ text: "77", order, limit: 3000 });
    expect(records.map(({ value }) => value.id).sort((a, b) => a - b)).toEqual(expected);
    for (const each of Map.groupBy(records, ({ partition }) => partition).values())
      expect(
        each.every(({ offset }, i) => i === 0 || sign * (offset - (each[i - 1]?.offset ?? 0)) > 0),
      ).toBe(true);
    expect(requests).toBeGreaterThan(3);
  }
});

test("search: text and expressions see decoded Avro among bytes that only look framed", async () => {
  const schema = { type: "record", name: "P", fields: [{ name: "id", type: "long" }] };
  await post("/registry/subjects/avro-value/versions", { schema: JSON.stringify(schema) });
  await post("/v1/topics", { name: "avro", partitions: 1 });
  const records = Array.from({ length: 600 }, (_, i) => ({
    keyBase64: Uint8Array.of(0, 9, 9, i >> 8, i, 0).toBase64(),
    value: { id: 7000 + i },
  }));
  await post("/v1/topics/avro/records?valueSubject=avro-value", { records });
  await post("/v1/topics/avro/records", { value: "plain" });
  for (const order of ["any", "newest"] as const)
    expect(await search({ text: "7555", valueFormat: "schema", order }, "avro")).toMatchObject({
      ids: [7555],
      scanned: 601,
    });
  const { body } = await searchOnce({ expression: "value.id == 7001" }, "avro");
  expect(body).toMatchObject({ records: [{ offset: 1 }], failed: { count: 1 } });
  expect(body.records[0].valueBase64 ?? body.records[0].value).not.toEqual({ id: 7001 });
});

test("search: a key is found as the registry decodes it, and with its spaces", async () => {
  const fields = [
    { name: "id", type: "long" },
    { name: "name", type: "string" },
  ];
  const schemas = { "record-keys": { type: "record", name: "K", fields }, "text-keys": "string" };
  const keys = {
    "record-keys": (id: number) => ({ id, name: "a b" }),
    "text-keys": (id: number) => ` c${id}`,
  };
  for (const name of ["record-keys", "text-keys"] as const) {
    await post(`/registry/subjects/${name}-key/versions`, {
      schema: JSON.stringify(schemas[name]),
    });
    await post("/v1/topics", { name, partitions: 16 });
    const records = Array.from({ length: 40 }, (_, id) => ({ key: keys[name](id), value: { id } }));
    await post(`/v1/topics/${name}/records?keySubject=${name}-key`, { records });
  }
  await post("/v1/topics/text-keys/records", { key: " c7", value: { id: 70 } });
  const idsOf = async (key: string, topic: string) => (await search({ key }, topic)).ids;
  for (const id of [1, 2, 3, 4])
    expect(await idsOf(`{ "id": ${id}, "name": "a b" }`, "record-keys")).toEqual([id]);
  expect(await idsOf('{"id":1,"name":"ab"}', "record-keys")).toEqual([]);
  expect(new Set(await idsOf(" c7", "text-keys"))).toEqual(new Set([7, 70]));
  expect(await idsOf('" c7"', "text-keys")).toEqual([7]);
  expect(await idsOf("c7", "text-keys")).toEqual([]);
});

test("search: text is found behind JSON escapes", async () => {
  await post("/v1/topics", { name: "escapes", partitions: 1 });
  const notes = [
    String.raw`caf\u00E9 \ud83d\ude00`,
    String.raw`https:\/\/a\/b`,
    String.raw`say \"hi\"\tC:\\new`,
    String.raw`{\"inner\":\"Caf\\u00e9 \\u003cb\\u003e\"}`,
    "café",
  ];
  const records = notes.map((note, id) => ({
    valueBase64: Buffer.from(`{"id":${id},"note":"${note}"}`).toBase64(),
  }));
  await post("/v1/topics/escapes/records", { records });
  for (const [text, ids] of [
    ["CAFÉ", [0, 3, 4]],
    ["😀", [0]],
    [String.raw`caf\u00e9`, [0, 3]],
    ["https://a/b", [1]],
    ['"hi"\tC:\\new', [2]],
    ['"inner":"café <b>"', [3]],
    ["cafe", []],
  ] as const)
    expect((await search({ text }, "escapes")).ids, text).toEqual([...ids]);
});

test("search: a key lookup finds the records from before partitions were added", async () => {
  await post("/v1/topics", { name: "grown", partitions: 2 });
  const keys = Array.from({ length: 12 }, (_, i) => `key-${i}`);
  const write = (id: number) =>
    post("/v1/topics/grown/records", { records: keys.map((key) => ({ key, value: { id } })) });
  await write(1);
  await post("/v1/topics/grown/partitions", { count: 7 });
  await write(2);
  for (const key of keys)
    expect((await search({ key, partitioner: "murmur2" }, "grown")).ids).toEqual([1, 2]);
});

test("[system] search: lookups agree with librdkafka's partitioners", async () => {
  await post("/v1/topics", { name: "keys", partitions: 7 });
  const names = { murmur2: "murmur2", crc32: "consistent_random", fnv1a: "fnv1a" } as const;
  for (const partitioner of ["murmur2", "crc32", "fnv1a"] as const) {
    const keys = Array.from({ length: 12 }, (_, i) => `${partitioner}-é${i}`);
    const flags = ["-P", "-t", "keys", "-K:", "-X", `partitioner=${names[partitioner]}`];
    await kcat(node.server.address, flags, keys.map((key) => `${key}:1\n`).join(""));
    for (const key of keys)
      for (const request of [{ key, partitioner }, { key }])
        expect((await search(request, "keys")).records).toMatchObject([{ key }]);
  }
});

test("search: read_committed hides aborted records, and a trimmed range is skipped", async () => {
  await post("/v1/topics", { name: "txn", partitions: 1 });
  const network = openNetwork([node.server.address]);
  const producer = new TransactionalProducer(network, "search");
  await producer.init();
  for (const id of [0, 1, 2, 3]) {
    await producer.write("txn", Buffer.from(JSON.stringify({ id })), 1);
    await producer.end(id === 2 ? "abort" : "commit");
  }
  await network.close();
  const committed = { isolation: "read_committed", ranges: "0:0-8", limit: 1 } as const;
  await until("the last marker is written", async () =>
    (await search(committed, "txn")).ids.includes(3),
  );
  await send(`${node.base()}/v1/topics/txn/records?partition=0&before=2`, "DELETE");
  for (const order of ["any", "newest"] as const) {
    expect((await search({ ...committed, order }, "txn")).ids).toEqual([1, 3]);
    expect((await search({ order, isolation: "read_uncommitted" }, "txn")).ids).toEqual([1, 2, 3]);
  }
});

/** Produces `{ id }` for each ID in [start, end), in batches of 500. */
async function produceIds(
  topic: string,
  start: number,
  end: number,
  keyOf: (id: number) => string,
) {
  for (let first = start; first < end; first += 500) {
    const records = range(first, Math.min(end, first + 500)).map((id) => ({
      key: keyOf(id),
      value: { id },
    }));
    expect((await post(`/v1/topics/${topic}/records`, { records })).status).toBeLessThan(300);
  }
}

const range = (start: number, end: number) =>
  Array.from({ length: end - start }, (_, i) => start + i);
const storageOf = async (topic: string) =>
  (await get(`${node.base()}/v1/topics/${topic}/storage`)).body;

test("search: a compacted topic has only the surviving records, also across long gaps", async () => {
  const config = { "cleanup.policy": "compact", "segment.ms": 1, "min.cleanable.dirty.ratio": 0 };
  await post("/v1/topics", { name: "table", partitions: 1, config });
  await produceIds("table", 0, 6000, (id) => (id % 2500 === 700 ? `once-${id}` : `k${id % 2}`));
  await until(
    "the topic is compacted",
    async () => (await storageOf("table")).compaction[0].firstDirtyOffset === 6000,
  );
  for (const order of ["any", "oldest", "newest"] as const) {
    const idsOf = async (request: SearchRequest) =>
      (await search({ ...request, order, limit: 2 }, "table")).ids;
    expect(await idsOf({})).toEqual([700, 3200, 5700, 5998, 5999]);
    expect(await idsOf({ key: "k1" })).toEqual([5999]);
    expect(await idsOf({ text: "once", from: "offset:701", to: "offset:5700" })).toEqual([3200]);
    expect(await idsOf({ from: "offset:1000", to: "offset:3000" })).toEqual([]);
  }
});

test("search: a tiered topic is searched in the bucket, and ending its tiering asks first", async () => {
  const config = { "remote.storage.enable": true, "local.retention.ms": 0 };
  await post("/v1/topics", { name: "tiered", partitions: 1, config });
  await produceIds("tiered", 0, 3000, (id) => `k${id % 1000}`);
  await until(
    "the records are only in the bucket",
    async () => (await storageOf("tiered")).remote[0].localStartOffset === 3000,
  );
  const configure = (...args: string[]) =>
    cli(["topic", "config", "tiered", "-b", node.server.address, ...args]);
  await configure("--set", "local.retention.ms=1d");
  await produceIds("tiered", 3000, 4000, (id) => `k${id % 1000}`);
  for (const order of ["any", "oldest", "newest"] as const) {
    expect((await search({ key: "k7", order, limit: 3 }, "tiered")).ids).toEqual([
      7, 1007, 2007, 3007,
    ]);
    expect((await search({ order, limit: 900 }, "tiered")).ids).toEqual(range(0, 4000));
  }
  const ending = ["remote.storage.enable=false", "remote.log.delete.on.disable=true"];
  const { code, err } = await configure(...ending.flatMap((each) => ["--set", each]));
  expect(err).toContain("deletes about 3,000 of the 4,000 records of tiered");
  expect(code).not.toBe(0);
});

test("[system] search: 1,000 partitions are each read once", async () => {
  await post("/v1/topics", { name: "wide", partitions: 1000 });
  await produceIds("wide", 0, 5000, (id) => `k${id}`);
  const stored = await metric('topic_produced_bytes_total{topic="wide"}');
  const before = await metric("search_bytes_total");
  expect(await search({ text: "k499", timeoutMs: 50 }, "wide")).toMatchObject({
    ids: [499, ...range(4990, 5000)],
    scanned: 5000,
  });
  // A scan that is descheduled beyond its time slice fetches the rest of its partition again.
  const bytes = (await metric("search_bytes_total")) - before;
  expect(bytes).toBeWithin(stored, 1.05 * stored);
  expect((await search({ order: "newest", limit: 2000 }, "wide")).ids).toEqual(range(0, 5000));
  const { ids, scanned } = await search({ key: "k4321", partitioner: "murmur2" }, "wide");
  expect([ids, scanned < 30]).toEqual([[4321], true]);
});

test("search: a disconnect cancels a search that waits for its quota", async () => {
  const setQuota = (consumer_byte_rate: number | null) =>
    send(`${node.base()}/v1/quotas`, "PATCH", {
      entity: { user: "ANONYMOUS" },
      values: { consumer_byte_rate },
    });
  expect((await setQuota(100)).status).toBeLessThan(300);
  const client = new AbortController();
  const body = JSON.stringify({ text: "absent", timeoutMs: 60_000 });
  const init = { method: "POST", headers: jsonType, body, signal: client.signal };
  const before = await metric("search_bytes_total");
  const pending = fetch(`${node.base()}/v1/topics/orders/search`, init).catch(() => "aborted");
  await until("the search has fetched", async () => (await metric("search_bytes_total")) > before);
  expect(await metric("searches ")).toBe(1);
  client.abort();
  expect(await pending).toBe("aborted");
  await until("the search has ended", async () => (await metric("searches ")) === 0);
  expect(slugOf(await searchOnce({ text: "absent" }))).toBe("quota-exceeded");
  await setQuota(null);
});

test("search: invalid requests name their cause", async () => {
  const errorOf = async (request: SearchRequest) => {
    const result = await searchOnce(request);
    return `${slugOf(result)}: ${result.body.detail}`;
  };
  expect(await errorOf({ expression: "valu > 1", from: "latest" })).toMatch(/^validation.*valu/);
  expect(await errorOf({ to: "soon" })).toMatch(/^validation: to="soon"/);
  expect(await errorOf({ ranges: "7:0-1" })).toStartWith("unknown-partition");
  expect((await search({ ranges: "0:999999-9999999", order: "any" })).ids).toEqual([]);
});

test("search: a list that repeats a record is not converted to a huge key", async () => {
  await post("/v1/topics", { name: "large", partitions: 1 });
  await post("/v1/topics/large/records", { value: "x".repeat(900_000) });
  const list = `dyn([${Array(200).fill("value").join()}])`;
  for (const expression of [
    `headers[${list}] == 1`,
    `${list} in {"a": 1}`,
    `size({${list}: 1}) > 0`,
  ]) {
    const { body } = await searchOnce({ expression }, "large");
    expect(body.failed?.reason).toContain("a text of more than");
  }
});

test("[system] search: an expression that takes too long is ended, and others continue", async () => {
  await post("/v1/topics", { name: "lists", partitions: 1 });
  await post("/v1/topics/lists/records", { value: Array.from({ length: 100_000 }, (_, i) => i) });
  const slow = searchOnce({ expression: "value.all(a, value.all(b, a + b >= 0))" }, "lists");
  expect((await get(`${node.base()}/v1/topics/orders/records?limit=1000`)).status).toBe(200);
  expect(slugOf(await slow)).toBe("too-expensive");
  expect(await metric("record_worker_terminations_total")).toBe(1);
  expect((await search({ key: "c-1" })).ids).toEqual([1, 15_001]);
}, 120_000);

test("search: the CLI prints the matches and the assumed partitioner", async () => {
  const consume = (...args: string[]) =>
    cli(["consume", "orders", "--http", node.base(), "--format", "%k %h\\n", ...args]);
  const found = await consume(
    "--key",
    "c-5000",
    "--partitioner",
    "murmur2",
    "-H",
    "retry",
    "--where",
    "value.id > 5000",
  );
  expect(found.out).toBe("c-5000 retry=020000\n");
  expect(found.err).toMatch(/reading only orders\/\d.*, assuming the murmur2 partitioner/);
  expect((await consume("--key", "none", "--partitioner", "crc32")).err).toContain(
    "omit --partitioner",
  );
  const missing = await cli(["consume", "ordrs", "--http", node.base(), "--grep", "x"]);
  expect(missing.err).toMatch(/does not exist\n.*pyralog topic list/);
  const limited = await consume("--grep", "c-", "--from", timeOf(9), "--to", timeOf(99), "-n", "7");
  expect(limited.out.trim().split("\n")).toHaveLength(7);
});

test("http: only a large page is rendered on a worker, with the same result", async () => {
  const read = async (limit: number) =>
    (await get(`${node.base()}/v1/topics/orders/records?partition=0&limit=${limit}`)).body.records;
  const before = await renderings();
  const small = await read(50);
  expect(await renderings()).toBe(before);
  expect((await read(3000)).slice(0, 50)).toEqual(small);
  expect(await renderings()).toBe(before + 1);
});

test("rpc: a large page is rendered on a worker, with the same records in Protobuf and JSON", async () => {
  const config = { "retention.ms": -1, "message.timestamp.after.max.ms": 2 ** 52 };
  await post("/v1/topics", { name: "rpc", partitions: 2, config });
  const headers = [{ key: "a", value: "b" }, { key: "c" }];
  const produced = Array.from({ length: 600 }, (_, i) =>
    i % 2 ? { value: null, timestamp: epoch + i } : { key: `${i}`, value: "", headers },
  );
  await post("/v1/topics/rpc/records?partition=1", { records: produced });
  await post("/v1/topics/rpc/records?partition=1", {
    value: "late",
    timestamp: Date.UTC(10_000, 0),
  });
  const consume = async (useBinaryFormat: boolean) => {
    const options = { baseUrl: node.base(), httpVersion: "1.1", useBinaryFormat } as const;
    const client = createClient(PyralogService, createConnectTransport(options));
    const request = { topic: "rpc", partition: 1, untilEnd: true };
    const before = await renderings();
    const responses = await Array.fromAsync(client.consume(request));
    expect(await renderings()).toBe(before + 1);
    for (const { records, next } of responses)
      expect(next).toStartWith(`1:${Number(records.at(-1)?.offset) + 1}@`);
    return responses.flatMap(({ records }) =>
      records.map((each) => toJson(StoredRecordSchema, each)),
    );
  };
  const binary = await consume(true);
  expect(binary).toHaveLength(601);
  expect(await consume(false)).toEqual(binary);
});

test("http: an event stream fetches a backlog of small records once", async () => {
  await post("/v1/topics", { name: "tiny", partitions: 1 });
  for (let i = 0; i < 5; i += 1)
    await post("/v1/topics/tiny/records", { records: Array(7000).fill({ value: 1 }) });
  const response = await fetch(`${node.base()}/v1/topics/tiny/records?from=earliest`, {
    headers: { accept: "text/event-stream" },
  });
  let text = "";
  for await (const chunk of response.body ?? []) {
    text += Buffer.from(chunk).toString();
    if (text.slice(-500).includes("id: 0:35000")) break;
  }
  expect(text.match(/^event: record$/gm)).toHaveLength(35_000);
  expect(await metric('topic_fetched_bytes_total{topic="tiny"}')).toBe(
    await metric('topic_produced_bytes_total{topic="tiny"}'),
  );
});
