// Content-Encoding and Accept (RFC 9110, 8.4 and 12.5.1) on every kind of route.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { deflateSync, gzipSync } from "node:zlib";
import { buildBatch } from "../../../src/wire/records.ts";
import { get, type HttpServer, send, slugOf, startHttp } from "./http.ts";

let node: HttpServer;
let base: string;

beforeAll(async () => {
  node = await startHttp();
  base = node.base();
});

afterAll(() => node.server.dispose());

const json = "application/json";
const ndjson = "application/x-ndjson";
const binary = "application/octet-stream";
const proxyBinary = "application/vnd.kafka.binary.v2+json";
const proxyJson = "application/vnd.kafka.json.v2+json";
const encoders: Record<string, (body: string | Uint8Array) => Buffer> = {
  gzip: gzipSync,
  deflate: deflateSync,
};

function post(path: string, type: string, encoding: string, body: string | Uint8Array) {
  return send(base + path, "POST", body, { "content-type": type, "content-encoding": encoding });
}

async function createTopic(name: string): Promise<string> {
  await send(`${base}/v1/topics`, "POST", { name });
  return `/v1/topics/${name}/records`;
}

async function values(path: string): Promise<unknown[]> {
  return (await get(base + path)).body.records.map(({ value }: { value: unknown }) => value);
}

/** One request for each body format. Each stores the value "hello". */
function helloRequests(topic: string) {
  const path = `/v1/topics/${topic}/records`;
  const batch = buildBatch([{ key: null, value: Buffer.from("hello"), timestamp: Date.now() }]);
  return [
    [path, json, '{"value":"hello"}'],
    [path, ndjson, '{"value":"hello"}'],
    [path, binary, "hello"],
    [path, "text/plain; charset=utf-8", "hello"],
    [path, "application/vnd.msgpack", Buffer.from("81a576616c7565c40568656c6c6f", "hex")],
    [`${path}?partition=0`, "application/vnd.pyralog.batch", batch],
    [`/topics/${topic}`, proxyBinary, '{"records":[{"value":"aGVsbG8="}]}'],
  ] as const;
}

for (const [coding, encode] of Object.entries(encoders)) {
  test(`http: every body format is decoded (${coding})`, async () => {
    const created = await post(
      "/v1/topics",
      json,
      `identity, ${coding.toUpperCase()}`,
      encode(`{"name":"${coding}"}`),
    );
    expect(created.status).toBe(201);
    const requests = helloRequests(coding);
    for (const [path, type, body] of requests)
      expect([type, (await post(path, type, coding, encode(body))).status]).toEqual([type, 200]);
    expect(await values(requests[0][0])).toEqual(requests.map(() => "hello"));
  });

  test(`http: a truncated or mislabeled body is a 400 and stores nothing (${coding})`, async () => {
    const path = await createTopic(`invalid-${coding}`);
    const encoded = encode('{"value":"hello"}');
    for (const type of [binary, ndjson]) {
      for (const body of [encoded.subarray(0, -1), encoded.subarray(0, 5), "not compressed"]) {
        const response = await post(path, type, coding, body);
        expect([type, response.status, slugOf(response)]).toEqual([type, 400, "bad-parameter"]);
      }
    }
    expect(await values(path)).toEqual([]);
  });

  test(`http: the size limit applies to the decoded body (${coding})`, async () => {
    const path = await createTopic(`bomb-${coding}`);
    const bomb = encode(Buffer.alloc(8 << 20, " "));
    // Enough requests to exhaust the node's body budget if a rejected one kept its share.
    for (let i = 0; i < 80; i += 1)
      expect(slugOf(await post(i % 2 === 0 ? path : "/v1/topics", json, coding, bomb))).toBe(
        "body-too-large",
      );
  });
}

test("http: concatenated gzip members form one NDJSON stream", async () => {
  const member = gzipSync(Array.from({ length: 40_000 }, (_, i) => `{"value":${i}}\n`).join(""));
  const path = await createTopic("stream");
  const response = await post(path, ndjson, "x-gzip", Buffer.concat([member, member]));
  expect(response.body).toMatchObject({ done: true, lines: 80_000, failed: 0 });
  expect(await values(`${path}?from=offset:79999`)).toEqual([39_999]);
});

test("http: an unsupported or stacked encoding is rejected with Accept-Encoding", async () => {
  const records = await createTopic("unsupported");
  for (const [path, type, body] of [
    ...helloRequests("unsupported"),
    ["/v1/topics", json, "{}"] as const,
  ]) {
    for (const coding of ["br", "zstd", "gzip, gzip"]) {
      const { status, headers } = await post(path, type, coding, body);
      expect([type, status, headers.get("accept-encoding")]).toEqual([type, 415, "gzip, deflate"]);
    }
  }
  // The Connect protocol defines its own error for this.
  const call = gzipSync('{"topic":"unsupported","records":[{}]}');
  expect((await post("/pyralog.v1.PyralogService/Produce", json, "br", call)).body.code).toBe(
    "unimplemented",
  );
  expect(await values(records)).toEqual([]);
});

test("http: Accept selects by quality, then by specificity, and q=0 excludes a type", async () => {
  const page = await createTopic("accept");
  await send(base + page, "POST", { value: 1 });
  const single = "/v1/topics/accept/partitions/0/records/0";
  const proxy = "/topics/accept/partitions/0/records?offset=0&max_bytes=999&timeout=1";
  for (const [path, accept, expected] of [
    [page, "", json],
    [page, "application/*", json],
    [page, "text/html, */*;q=0.8", json],
    [page, "Application/JSON; charset=UTF-8", json],
    [page, `*/*, ${ndjson}`, ndjson],
    [page, `${json};q=0.1, ${binary};q=0.2`, binary],
    [page, "text/*", "text/event-stream"],
    [page, "*/*;q=0", 406],
    [single, `*/*, ${json};q=0`, binary],
    [single, "text/*", 406],
    [proxy, "*/*", proxyBinary],
    [proxy, `application/*, ${proxyBinary};q=0.5`, proxyJson],
    ["/topics", "application/*", "application/vnd.kafka.v2+json"],
    ["/topics", "*/*, application/*;q=0", 406],
  ] as const) {
    const { ok, status, headers, body } = await fetch(base + path, { headers: { accept } });
    await body?.cancel();
    expect([path, accept, ok ? headers.get("content-type") : status]).toEqual([
      path,
      accept,
      expected,
    ]);
  }
  for (const [accept, expected] of [
    [`*/*, ${ndjson};q=0`, json],
    [`*/*;q=0.5, ${ndjson}`, ndjson],
  ] as const) {
    const { headers } = await send(base + page, "POST", '{"value":1}', {
      "content-type": ndjson,
      accept,
    });
    expect(headers.get("content-type")).toStartWith(expected);
  }
});
