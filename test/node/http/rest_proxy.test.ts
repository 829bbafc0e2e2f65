// Compatibility with Redpanda's HTTP Proxy and Confluent's REST Proxy. The requests and expected
// responses come from their documentation and tests.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { kcat } from "../../harness/tools/kcat.ts";
import { curl, type HttpServer, send, startHttp } from "./http.ts";

let node: HttpServer;
let base: string;

beforeAll(async () => {
  node = await startHttp({ kafka: { "auto.create.topics.enable": false } });
  base = node.base();
  await send(`${base}/v1/topics`, "POST", { name: "jsontest" });
  await send(`${base}/v1/topics`, "POST", { name: "wide", partitions: 3 });
});

afterAll(() => node.server.dispose());

const control = "application/vnd.kafka.v2+json";
const binary = "application/vnd.kafka.binary.v2+json";
const json = "application/vnd.kafka.json.v2+json";

interface ProxyResponse {
  readonly status: number;
  readonly media: string | null;
  readonly text: string;
}

async function request(
  method: string,
  path: string,
  headers: Record<string, string> = {},
  body?: string,
): Promise<ProxyResponse> {
  const response = await fetch(base + path, {
    method,
    headers,
    ...(body !== undefined && { body }),
  });
  const media = response.headers.get("content-type");
  return { status: response.status, media, text: await response.text() };
}

test("[system] http: Confluent's v2 quick start works (list topics, describe, produce)", async () => {
  expect(await request("GET", "/topics")).toEqual({
    status: 200,
    media: control,
    text: '["jsontest","wide"]',
  });
  const described = JSON.parse((await request("GET", "/topics/jsontest")).text);
  const replicas = [{ broker: 1, leader: true, in_sync: true }];
  expect(described.name).toBe("jsontest");
  expect(described.configs["cleanup.policy"]).toBe("delete");
  expect(described.partitions).toEqual([{ partition: 0, leader: 1, replicas }]);
  const [text] = await curl([
    ...["-X", "POST", "-H", `Content-Type: ${json}`],
    ...["--data", '{"records":[{"value":{"name": "testUser"}}]}', `${base}/topics/jsontest`],
  ]);
  expect(text).toBe(
    '{"offsets":[{"partition":0,"offset":0,"error_code":null,"error":null}],"key_schema_id":null,"value_schema_id":null}',
  );
  const missing = { status: 404, media: "application/json" };
  expect(await request("GET", "/topics/none")).toEqual({
    ...missing,
    text: '{"error_code":40401,"message":"Topic not found."}',
  });
  expect(await request("GET", "/topics/jsontest/partitions/7")).toEqual({
    ...missing,
    text: '{"error_code":40402,"message":"Partition not found."}',
  });
  const ends = await request("GET", "/topics/jsontest/partitions/0/offsets");
  expect(ends.text).toBe('{"beginning_offset":0,"end_offset":1}');
});

test("[system] http: Redpanda's proxy: base64 to three partitions, and back from one of them", async () => {
  const records = ["YQ==", "Yg==", "Yw=="].map((value, partition) => ({ value, partition }));
  const headers = { accept: control, "content-type": binary };
  const produced = await request("POST", "/topics/wide", headers, JSON.stringify({ records }));
  expect([produced.status, produced.media]).toEqual([200, control]);
  const { offsets } = JSON.parse(produced.text);
  expect(offsets).toMatchObject(records.map(({ partition }) => ({ partition, offset: 0 })));
  const args = ["-C", "-t", "wide", "-p", "1", "-e", "-q"];
  expect((await kcat(node.server.address, args)).toString()).toBe("b\n");
  const path = "/topics/wide/partitions/1/records?offset=0&max_bytes=1024&timeout=5000";
  expect(await request("GET", path, { accept: binary, "content-type": control })).toEqual({
    status: 200,
    media: binary,
    text: '[{"topic":"wide","key":null,"value":"Yg==","partition":1,"offset":0}]',
  });
  expect(await request("GET", "/brokers", { accept: control })).toMatchObject({
    text: '{"brokers":[1]}',
  });
});

test("http: Redpanda's proxy: JSON is stored and read as it was written, keys and strings too", async () => {
  const body = '{"records":[{"key":null,"value":{"n": 1.0}},{"key":"k","value":"s"}]}';
  await send(`${base}/v1/topics`, "POST", { name: "raw", partitions: 3 });
  const path = "/topics/raw/partitions/2";
  await request("POST", path, { "content-type": json }, '{"records":[{"value":0}]}');
  const produced = await request("POST", path, { "content-type": json }, body);
  expect(JSON.parse(produced.text).offsets.map((each: object) => Object.values(each)[1])).toEqual([
    1, 2,
  ]);
  const read = `${path}/records?offset=1&max_bytes=1024&timeout=100`;
  expect((await request("GET", read, { accept: json })).text).toBe(
    '[{"topic":"raw","key":null,"value":{"n": 1.0},"partition":2,"offset":1},{"topic":"raw","key":"k","value":"s","partition":2,"offset":2}]',
  );
});

test("http: REST Proxy errors use its error codes", async () => {
  const records = "/topics/wide/partitions/0/records";
  const body = '{"records":[{"value":"YQ=="}]}';
  const both = { accept: control, "content-type": binary };
  const cases: readonly (readonly [ProxyResponse, number, number])[] = [
    [await request("GET", "/topics", { accept: "application/json" }), 406, 406],
    [await request("POST", "/topics/wide", { ...both, accept: binary }, body), 406, 406],
    [await request("POST", "/topics/wide", { ...both, "content-type": control }, body), 415, 415],
    [await request("POST", "/topics/wide", both, '{"records":[{"value":"no base64"}]}'), 422, 422],
    [await request("POST", "/topics/wide", both, '{"records":'), 422, 422],
    [await request("POST", "/topics/none", both, body), 404, 40401],
    [
      await request("GET", `${records}?offset=0&max_bytes=9&timeout=1`, { accept: "text/*" }),
      406,
      406,
    ],
    [await request("GET", `${records}?max_bytes=9&timeout=1`, { accept: binary }), 400, 40002],
    [
      await request("GET", `${records}?offset=99&max_bytes=9&timeout=1`, { accept: binary }),
      400,
      40002,
    ],
    [
      await request("GET", `${records.replace("wide", "none")}?offset=0&max_bytes=9&timeout=1`, {
        accept: binary,
      }),
      404,
      40402,
    ],
  ];
  for (const [{ status, media, text }, expected, code] of cases) {
    expect([status, media, JSON.parse(text).error_code, text]).toEqual([
      ...[expected, "application/json", code, text],
    ]);
  }
});
