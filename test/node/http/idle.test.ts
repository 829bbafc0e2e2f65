// Idle timeouts of connections and of streaming requests.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { once } from "node:events";
import { connect } from "node:net";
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

test("http: server.http_idle_timeout_ms closes an idle connection, which the default keeps open", async () => {
  await using cleanup = new AsyncDisposableStack();
  const other = await startHttp({ node: { "server.http_idle_timeout_ms": 1000 } });
  cleanup.defer(() => other.server.dispose());
  const connectIdle = async (url: string) => {
    const socket = connect(Number(new URL(url).port), "127.0.0.1").resume();
    socket.write("GET /healthz HTTP/1.1\r\nhost: localhost\r\n\r\n");
    await once(socket, "data");
    return socket;
  };
  const kept = await connectIdle(base);
  await once(await connectIdle(other.base()), "close");
  expect(kept.readyState).toBe("open");
  kept.destroy();
}, 30_000);
