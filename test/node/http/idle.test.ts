// Idle timeouts of streaming requests.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { get, type HttpServer, send, startHttp } from "./http.ts";

let node: HttpServer;
let base: string;

beforeAll(async () => {
  node = await startHttp({ kafka: { "connections.max.idle.ms": 1000 } });
  base = node.base();
  await send(`${base}/v1/topics`, "POST", { name: "t" });
});

afterAll(() => node.server.dispose());

test("http: an idle NDJSON upload is closed, and the lines it sent are stored", async () => {
  const { hostname, port } = new URL(base);
  const { promise: ended, resolve } = Promise.withResolvers<void>();
  let received = "";
  const socket = await Bun.connect({
    hostname,
    port: Number(port),
    socket: {
      data(_socket, chunk) {
        received += chunk.toString();
      },
      close: () => resolve(),
    },
  });
  socket.write(
    "POST /v1/topics/t/records HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/x-ndjson\r\n" +
      'accept: application/x-ndjson\r\ntransfer-encoding: chunked\r\n\r\nc\r\n{"value":1}\n\r\n',
  );
  await ended;
  expect(received).toContain('{"line":1,"partition":0,"offset":0}');
  expect((await get(`${base}/v1/topics/t/records`)).body.records).toHaveLength(1);
  const metrics = (await get(`${base}/metrics`)).body;
  expect(metrics).toContain('pyralog_rejections_total{reason="http stream idle"} 1');
});

test("http: an event stream has no idle timeout", async () => {
  const response = await fetch(`${base}/v1/topics/t/records`, {
    headers: { accept: "text/event-stream" },
  });
  const reader = response.body?.getReader();
  await reader?.read();
  const { hostname, port } = new URL(base);
  const { promise: ended, resolve } = Promise.withResolvers<void>();
  // Once this second client is disconnected, the idle timeout has passed.
  const socket = await Bun.connect({
    hostname,
    port: Number(port),
    socket: { data: () => {}, close: () => resolve() },
  });
  socket.write(
    "POST /v1/topics/t/records HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/x-ndjson\r\n" +
      "accept: application/x-ndjson\r\ntransfer-encoding: chunked\r\n\r\n",
  );
  await ended;
  await send(`${base}/v1/topics/t/records`, "POST", { value: "still there" });
  const next = await reader?.read();
  expect(Buffer.from(next?.value ?? []).toString()).toContain("still there");
  await reader?.cancel();
});
