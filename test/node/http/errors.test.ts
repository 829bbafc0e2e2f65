// Invalid requests. Each error response must state the cause and a next step.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { curl, get, type HttpServer, jsonType, send, slugOf, startHttp } from "./http.ts";

let node: HttpServer;
let base: string;
let records: string;

beforeAll(async () => {
  node = await startHttp({ kafka: { "auto.create.topics.enable": false } });
  base = node.base();
  await send(`${base}/v1/topics`, "POST", { name: "t", partitions: 2 });
  records = `${base}/v1/topics/t/records`;
});

afterAll(() => node.server.dispose());

test("http: without auto.create.topics.enable, an unknown topic is 404", async () => {
  const url = `${base}/v1/topics/nowhere/records`;
  for (const reply of [await send(url, "POST", { value: 1 }), await get(url)])
    expect([reply.status, slugOf(reply), reply.body.kafkaCode]).toEqual([
      ...[404, "unknown-topic", 3],
    ]);
  expect((await get(`${base}/v1/topics/nowhere`)).status).toBe(404);
});

test("http: an unknown partition is 404 with the valid range", async () => {
  const reply = await send(records, "POST", { value: 1, partition: 2 });
  expect([reply.status, slugOf(reply)]).toEqual([404, "unknown-partition"]);
  expect(reply.body.detail).toContain("0 to 1");
});

test("[system] http: a record above max.message.bytes is 413, and so is a body above the limit (HTTP/1.1 and HTTP/2)", async () => {
  await send(`${base}/v1/topics`, "POST", { name: "small", config: { "max.message.bytes": 500 } });
  const large = { value: "x".repeat(600) };
  const record = await send(`${base}/v1/topics/small/records`, "POST", large);
  expect([record.status, slugOf(record)]).toEqual([413, "record-too-large"]);
  const body = JSON.stringify({ value: "x".repeat(1_100_000) });
  for (const version of ["--http1.1", "--http2-prior-knowledge"]) {
    const length = ["-H", "content-type: application/json", "--data-binary", "@-"];
    const chunked = ["-H", "content-type: application/json", "-X", "POST", "-T", "-"];
    for (const flags of [length, chunked]) {
      const [text = "", status] = await curl([version, ...flags, records], body);
      expect([version, status, JSON.parse(text).bytesMax]).toEqual([version, "413", 1_048_576]);
    }
  }
});

test("http: malformed JSON is 400", async () => {
  for (const text of ["{", '{"value":01}', "", '{"value":"\xff"}'.slice(0, -2), "nul"]) {
    const reply = await send(records, "POST", text);
    expect([text, reply.status, slugOf(reply)]).toEqual([text, 400, "malformed-json"]);
  }
  const bytes = Uint8Array.from([...Buffer.from('{"value":"'), 0xff, ...Buffer.from('"}')]);
  const reply = await send(records, "POST", bytes);
  expect([reply.status, slugOf(reply)]).toEqual([400, "malformed-json"]);
});

test("http: deep JSON is 422 before it is parsed (the limit is 32 levels)", async () => {
  const nested = (depth: number) => `{"value":${"[".repeat(depth - 1)}${"]".repeat(depth - 1)}}`;
  for (const depth of [33, 200_000]) {
    const reply = await send(records, "POST", nested(depth));
    expect([depth, reply.status, slugOf(reply)]).toEqual([depth, 422, "validation"]);
  }
  expect((await send(records, "POST", nested(32))).status).toBe(200);
  const many = `{"records":[{"value":${"[".repeat(31)}${"]".repeat(31)}}]}`;
  expect((await send(records, "POST", many)).status).toBe(422);
});

test("[system] http: a wrong or missing Content-Type is 415 with the supported types (curl -d)", async () => {
  for (const headers of [{ "content-type": "image/png" }, { "content-type": "" }]) {
    const reply = await send(records, "POST", '{"value":1}', headers);
    expect([reply.status, slugOf(reply)]).toEqual([415, "unsupported-media-type"]);
    expect(reply.headers.get("accept-post")).toContain("application/x-ndjson");
  }
  const [text = "", status] = await curl(["-d", '{"value":1}', records]);
  expect(status).toBe("415");
  expect(JSON.parse(text).detail).toContain("curl -H 'content-type: application/json'");
});

test("http: a wrong method is 405 with Allow, and an unknown path is 404", async () => {
  const method = await send(`${base}/v1/topics`, "PUT", {});
  expect([method.status, slugOf(method)]).toEqual([405, "method-not-allowed"]);
  expect(method.headers.get("allow")).toBe("GET, POST");
  const path = await get(`${base}/v2/topics`);
  expect([path.status, slugOf(path)]).toEqual([404, "not-found"]);
});

test("http: an unknown field or parameter is 422 with a spelling suggestion", async () => {
  const field = await send(records, "POST", { value: 1, partitoin: 0 });
  expect([field.status, slugOf(field)]).toEqual([422, "validation"]);
  expect(field.body.detail).toContain('Did you mean "partition"?');
  const parameter = await get(`${records}?form=earliest`);
  expect(parameter.status).toBe(422);
  expect(parameter.body.detail).toContain('Did you mean "from"?');
  const empty = await get(`${base}/v1/topics?internal=`);
  expect([empty.status, slugOf(empty)]).toEqual([422, "validation"]);
  const proto = await send(records, "POST", '{"value":1,"__proto__":{"partition":0}}');
  expect(proto.status).toBe(422);
});

test("http: invalid record fields are 422 (partition, timestamp, headers, value)", async () => {
  for (const text of [
    '{"value":1,"partition":-1}',
    '{"value":1,"partition":1.5}',
    '{"value":1,"timestamp":"yesterday"}',
    '{"value":1,"timestamp":-2}',
    '{"value":1,"timestamp":1.5}',
    '{"value":1,"headers":[{"value":"v"}]}',
    '{"value":1,"headers":[{"key":"a","name":"a"}]}',
    '{"value":"\\ud800"}',
    "{}",
    "[]",
    "7",
    '{"value":1,"valueBase64":"AA=="}',
    '{"records":[]}',
    '{"records":{}}',
  ]) {
    const reply = await send(records, "POST", text);
    expect([text, reply.status, slugOf(reply)]).toEqual([text, 422, "validation"]);
  }
});

test("http: a keyless record in a compacted topic and an invalid topic name are 422", async () => {
  const config = { "cleanup.policy": "compact" };
  await send(`${base}/v1/topics`, "POST", { name: "compacted", config });
  const keyless = await send(`${base}/v1/topics/compacted/records`, "POST", { value: 1 });
  expect([keyless.status, slugOf(keyless)]).toEqual([422, "invalid-record"]);
  const name = await send(`${base}/v1/topics`, "POST", { name: "a/b" });
  expect([name.status, slugOf(name)]).toEqual([422, "invalid-topic-name"]);
});

test("http: min.insync.replicas above the replication factor is a non-retryable 422", async () => {
  const config = { "min.insync.replicas": "2" };
  await send(`${base}/v1/topics`, "POST", { name: "never", partitions: 1, config });
  const url = `${base}/v1/topics/never/records`;
  const plain = { "content-type": "text/plain" };
  for (const reply of [
    await send(url, "POST", { value: 1 }),
    await send(url, "POST", "x", plain),
  ]) {
    expect([reply.status, slugOf(reply)]).toEqual([422, "invalid-config"]);
    expect(reply.body).toMatchObject({ kafkaCode: 19, retryable: false });
    expect(reply.headers.has("retry-after")).toBe(false);
  }
});

test("http: the node serves the description of each problem type", async () => {
  const reply = await get(`${base}/v1/topics/nowhere`);
  const { type, title, status } = reply.body;
  const path = new URL(type).pathname;
  const description = await get(`${base}${path}`);
  expect(description.body).toEqual({ type, title, status, kafkaCodes: [3, 100], retryable: false });
  const none = await get(`${base}/problems/nothing`);
  expect([none.status, slugOf(none)]).toEqual([404, "not-found"]);
});

test("http: an unsatisfiable Accept header is 406", async () => {
  const reply = await get(records, { accept: "image/png" });
  expect([reply.status, slugOf(reply)]).toEqual([406, "not-acceptable"]);
});

test("http: too many records in one body is 413 and stores nothing", async () => {
  const before = await get(`${base}/v1/topics/t/partitions`);
  const body = `{"records":[${Array.from({ length: 10_001 }, () => '{"value":1}').join(",")}]}`;
  const reply = await send(records, "POST", body, jsonType);
  expect([reply.status, slugOf(reply)]).toEqual([413, "body-too-large"]);
  expect((await get(`${base}/v1/topics/t/partitions`)).body).toEqual(before.body);
});

test("http: a consumed page can be produced unchanged, but a bare array cannot", async () => {
  await send(records, "POST", { value: 1, partition: 0 }, jsonType);
  const page = await get(`${records}?partition=0&from=-1`);
  expect((await send(records, "POST", page.body, jsonType)).status).toBe(200);
  const list = await send(records, "POST", page.body.records, jsonType);
  expect([list.status, slugOf(list)]).toEqual([422, "validation"]);
  expect(list.body.detail).toContain('{"records": [...]}');
});

test("http: integer parameters are range-checked", async () => {
  for (const query of [
    "limit=0",
    "limit=10001",
    "limit=1.5",
    "limit=",
    "partition=-1",
    "maxBytes=x",
  ])
    expect([query, slugOf(await get(`${records}?${query}`))]).toEqual([query, "validation"]);
  for (const path of ["nodes/2147483648", "nodes/x", "topics/t/partitions/0/records/-1"])
    expect([path, slugOf(await get(`${base}/v1/${path}`))]).toEqual([path, "not-found"]);
});

test("http: an admin body that is invalid everywhere gets one error, or is too large to validate", async () => {
  const url = `${base}/v1/groups/g/offsets`;
  const small = await send(url, "PUT", { offsets: Array(10_000).fill(1) });
  expect([slugOf(small), small.body.pointer]).toEqual(["validation", "/offsets/0"]);
  expect(slugOf(await send(url, "PUT", { offsets: Array(400_000).fill(1) }))).toBe(
    "body-too-large",
  );
});
