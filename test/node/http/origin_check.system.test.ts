// Protection against cross-site requests and DNS rebinding, based on Origin and Host.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { curl, type HttpServer, jsonType, send, slugOf, startHttp } from "./http.ts";

let node: HttpServer;
let base: string;
let records: string;

beforeAll(async () => {
  node = await startHttp({ node: { "server.advertised_addr": "Logs.example:9092" } });
  base = node.base();
  await send(`${base}/v1/topics`, "POST", { name: "t" });
  records = `${base}/v1/topics/t/records`;
});

afterAll(() => node.server.dispose());

const json = ["-H", "content-type: application/json"];

test("http: a cross-origin page cannot produce, call RPC methods or follow a topic", async () => {
  const origins = ["http://evil.example", "null", "http://127.0.0.1:1", `${base}.evil.example`];
  for (const origin of origins) {
    const plain = { "content-type": "text/plain", origin };
    const rpc = `${base}/pyralog.v1.PyralogService/Produce`;
    for (const reply of [
      await send(records, "POST", "x", plain),
      await send(records, "POST", { value: 1 }, { ...jsonType, origin }),
      await send(rpc, "POST", {}, { ...jsonType, origin }),
      await send(records, "GET", undefined, { accept: "text/event-stream", origin }),
    ])
      expect([origin, reply.status, slugOf(reply)]).toEqual([origin, 403, "cross-origin"]);
  }
  const stored = await fetch(records, { method: "HEAD" });
  expect(stored.headers.get("pyralog-offsets")).toBe("0:0-0");
});

test("http: a same-origin page can produce under any allowed host name", async () => {
  for (const name of ["127.0.0.1", "localhost", "node.localhost", "[::1]", "logs.example"]) {
    const host = `${name}:${new URL(base).port}`;
    const flags = [...json, "-H", `host: ${host}`, "-H", `origin: http://${host}`];
    const [, status] = await curl([...flags, "-d", '{"value":1}', records]);
    expect([name, status]).toEqual([name, "200"]);
  }
});

test("http: unknown host names are rejected on loopback (HTTP/1.1 and HTTP/2)", async () => {
  for (const version of ["--http1.1", "--http2-prior-knowledge"]) {
    for (const host of ["evil.example", "127.0.0.1.evil.example", "localhost.evil.example:80"]) {
      const [text = "", status] = await curl([version, "-H", `host: ${host}`, records]);
      expect([version, host, status]).toEqual([version, host, "403"]);
      expect(JSON.parse(text).detail).toContain("Use localhost");
    }
    expect((await curl([version, records]))[1]).toBe("200");
  }
  expect((await curl(["--http1.0", "-H", "host:", `${base}/healthz`]))[1]).toBe("200");
});

test("http: routes that parse their URL work without a Host header", async () => {
  const flags = ["--http1.0", "-H", "host:"];
  const produce = [...json, "-d", "{}", `${base}/pyralog.v1.PyralogService/Produce`];
  const metadata = [`${base}/registry/subjects/s/metadata?key=a&value=b`];
  for (const request of [produce, metadata])
    expect((await curl([...flags, ...request]))[0]).toMatch(/no records|'s' not found/);
});
