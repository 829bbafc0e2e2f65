// What RPC calls and streams keep in memory besides their charges.

import { heapStats } from "bun:jsc";
import { expect, test } from "bun:test";
import { connect } from "node:http2";
import { encodeEnvelope } from "@connectrpc/connect/protocol";
import { partitionIndex } from "../../src/base/ids.ts";
import { Connection } from "../../src/server/listeners/http/routes/websocket.ts";
import { GrpcListener } from "../../src/server/listeners/rpc/grpc_listener.ts";
import { buildBatch } from "../../src/wire/records.ts";
import { until } from "../harness/until.ts";
import { recordOf, startGateway } from "./in_process_gateway.ts";

const { gateway, handle, node, responses, writer } = await startGateway();
const recordBytes = 400_000;
const record = { ...recordOf(0), value: Buffer.alloc(recordBytes, "a") };
node.createTopic("large", 1);
await writer.produce(writer.topic("large"), partitionIndex(0), buildBatch([record, record]), -1);

const servicePath = "/pyralog.v1.PyralogService";
const envelopeOf = (text: string) => encodeEnvelope(0, Buffer.from(text));
const consume = envelopeOf('{"topic":"large"}');

function call(
  method: string,
  type: string,
  body: NonNullable<RequestInit["body"]>,
  headers = {},
  signal: AbortSignal | null = null,
) {
  const allHeaders = { "content-type": `application/${type}`, ...headers };
  return handle(`${servicePath}/${method}`, { method: "POST", headers: allHeaders, body, signal });
}

async function heapBytes(): Promise<number> {
  await new Promise((resolve) => setImmediate(resolve));
  Bun.gc(true);
  return heapStats().heapSize;
}

/** The memory that each of several calls of `open` leaves, after one that loads the code. */
async function retainedBytes(open: () => Promise<unknown>): Promise<number> {
  const count = 8;
  const opened = [await open()];
  const before = await heapBytes();
  while (opened.length <= count) opened.push(await open());
  return ((await heapBytes()) - before) / (opened.length - 1);
}

/** Reads both records, and then waits for more. */
async function readUntilIdle(response: Response) {
  const reader = response.body?.getReader();
  let tail = "";
  while (!tail.includes("0:2") || !/(\}|\n\n)$/.test(tail))
    tail =
      (/0:2/.test(tail) ? "0:2" : "") + Buffer.from((await reader?.read())?.value ?? []).toString();
  void reader?.read().catch(() => {});
  return reader;
}

test.each([
  [
    "a Connect stream",
    (signal: AbortSignal) => call("Consume", "connect+json", consume, {}, signal),
  ],
  [
    "an event stream",
    (signal: AbortSignal) =>
      handle("/v1/topics/large/records?from=earliest", {
        headers: { accept: "text/event-stream" },
        signal,
      }),
  ],
])("memory: %s that is idle does not keep its last page", async (_, open) => {
  const client = new AbortController();
  const bytes = await retainedBytes(async () => readUntilIdle(await open(client.signal)));
  client.abort();
  expect(bytes).toBeLessThan(recordBytes);
});

test("memory: a gRPC stream that is idle does not keep its last page", async () => {
  const options = { hostname: "127.0.0.1", port: 0, idleMsMax: 60_000, tls: null, sasl: null };
  const listener = await GrpcListener.listen({ ...options, gateway });
  const session = connect(`http://${listener.address}`);
  const headers = {
    ":method": "POST",
    ":path": `${servicePath}/Consume`,
    "content-type": "application/grpc+json",
  };
  const bytes = await retainedBytes(async () => {
    const stream = session.request(headers).on("error", () => {});
    await new Promise((resolve) =>
      stream.on("data", (chunk: Buffer) => chunk.includes('0:2"}') && resolve(null)).end(consume),
    );
  });
  session.destroy();
  listener.stopAccepting();
  expect(bytes).toBeLessThan(recordBytes);
});

test("memory: a WebSocket subscription that is idle does not keep its last page", async () => {
  const connections: Connection[] = [];
  const bytes = await retainedBytes(async () => {
    const connection = new Connection(writer);
    connections.push(connection);
    let sentCount = 0;
    // -1 means backpressure.
    const sendText = () => (setImmediate(() => connection.onDrain()), (sentCount += 1), -1);
    connection.onOpen({ sendText, raw: { getBufferedAmount: () => 0 } } as never);
    connection.onMessage(Buffer.from('{"op":"consume","id":1,"topic":"large","from":"earliest"}'));
    await until("both records", () => sentCount === 2);
  });
  for (const connection of connections) connection.onClose();
  expect(bytes).toBeLessThan(recordBytes);
});

test("rpc: an unread message stays charged after the deadline, which then ends the stream", async () => {
  const used = responses.used;
  const response = await call("Consume", "connect+json", consume, { "connect-timeout-ms": "300" });
  const charged = responses.used - used;
  // The timer of the deadline is older.
  await Bun.sleep(300);
  expect([charged > recordBytes, responses.used - used]).toEqual([true, charged]);
  expect(await response.text()).toContain('{"error":');
  expect(responses.used).toBe(used);
});

test("rpc: an unread gRPC-Web response keeps neither its request nor its objects", async () => {
  const text = JSON.stringify({ topic: "narrow", records: new Array(500).fill({}) });
  const body = envelopeOf(text.padEnd(1_000_000));
  expect(await retainedBytes(() => call("Produce", "grpc-web+json", body))).toBeLessThan(800_000);
});

test("rpc: an announced length allocates nothing, and must match the body", async () => {
  const pending: [Promise<Response>, ReadableStreamDefaultController][] = [];
  const bytes = await retainedBytes(async () => {
    const { promise, resolve } = Promise.withResolvers<ReadableStreamDefaultController>();
    const body = new ReadableStream({ pull: resolve }, { highWaterMark: 0 });
    pending.push([call("Produce", "proto", body, { "content-length": "4000000" }), await promise]);
  });
  for (const [response, body] of pending) {
    body.close();
    expect((await response).status).toBe(400);
  }
  expect(bytes).toBeLessThan(1_000_000);
});

test.each([
  ["a long field name", `{"${"\ufffd".repeat(100_000)}":1}`],
  ["a lone surrogate in a field name", '{"\\ud800":1}'],
])("rpc: %s gets a short error", async (_, json) => {
  const text = await (await call("Produce", "grpc-web+json", envelopeOf(json))).text();
  expect(text.length).toBeLessThan(50_000);
  expect(text).toContain("grpc-status: 3");
});
