// What RPC calls and streams keep in memory besides their charges.

import { heapSize } from "bun:jsc";
import { expect, setDefaultTimeout, spyOn, test } from "bun:test";
import { connect } from "node:http2";
import { encodeEnvelope } from "@connectrpc/connect/protocol";
import { partitionIndex } from "../../../src/base/ids.ts";
import { GrpcListener } from "../../../src/api/rpc/grpc_listener.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { recordOf, startGateway } from "./in_process_gateway.ts";

// Full collections take seconds on a busy machine.
setDefaultTimeout(180_000);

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
  return heapSize();
}

/**
 * Expects each call of `open` to leave less than `bytesMax`. A leak shows in every round, unlike
 * compiled code, or a page that a stale pointer on the stack keeps alive.
 */
async function expectRetainedBelow(bytesMax: number, open: () => Promise<unknown>): Promise<void> {
  const count = 8;
  const roundsMax = 3;
  const opened = [await open()];
  let bytes = Infinity;
  for (let round = 0; round < roundsMax && bytes >= bytesMax; round += 1) {
    const before = await heapBytes();
    for (let i = 0; i < count; i += 1) opened.push(await open());
    bytes = ((await heapBytes()) - before) / count;
  }
  expect(bytes, `the last of ${opened.length} calls`).toBeLessThan(bytesMax);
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

// This runs first, because the streams of later tests release their charges in the background.
test("rpc: an unread message stays charged after the deadline, which then ends the stream", async () => {
  using timers = spyOn(globalThis, "setTimeout");
  const headers = { "connect-timeout-ms": "3600000" };
  // With untilEnd, the first message has records.
  const request = envelopeOf('{"topic":"large","untilEnd":true}');
  const response = await call("Consume", "connect+json", request, headers);
  const charged = responses.used;
  // A real deadline could pass before the first page is rendered.
  const [expire] = timers.mock.calls.find(([, ms]) => ms === 3_600_000) ?? [];
  expire?.();
  await new Promise((resolve) => setImmediate(resolve));
  expect([charged > recordBytes, responses.used]).toEqual([true, charged]);
  expect(await response.text()).toContain('{"error":');
  expect(responses.used).toBe(0);
});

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
  using _close = { [Symbol.dispose]: () => client.abort() };
  await expectRetainedBelow(recordBytes, async () => readUntilIdle(await open(client.signal)));
});

test("memory: a gRPC stream that is idle does not keep its last page", async () => {
  const options = { hostname: "127.0.0.1", port: 0, idleMsMax: 60_000, tls: null, sasl: null };
  const listener = await GrpcListener.listen({
    ...options,
    gateway,
    monitoring: { notReadyReasons: () => [] } as never,
  });
  const session = connect(`http://${listener.address}`);
  const headers = {
    ":method": "POST",
    ":path": `${servicePath}/Consume`,
    "content-type": "application/grpc+json",
  };
  using cleanup = new DisposableStack();
  cleanup.defer(() => {
    session.destroy();
    listener.stopAccepting();
    // The other tests use the same gateway.
    gateway.isDraining = false;
  });
  await expectRetainedBelow(recordBytes, async () => {
    const { promise, resolve } = Promise.withResolvers<void>();
    // Flow control can split the message anywhere.
    let tail = "";
    const onData = (chunk: Buffer): void => {
      tail = (tail + chunk.subarray(-12).toString()).slice(-12);
      if (/0:2@.{6}"}/.test(tail)) resolve();
    };
    session
      .request(headers)
      .on("error", () => {})
      .on("data", onData)
      .end(consume);
    await promise;
  });
});

test("rpc: an unread gRPC-Web response keeps neither its request nor its objects", async () => {
  const text = JSON.stringify({ topic: "narrow", records: new Array(500).fill({}) });
  const body = envelopeOf(text.padEnd(1_000_000));
  await expectRetainedBelow(800_000, () => call("Produce", "grpc-web+json", body));
});

test("rpc: an announced length allocates nothing, and must match the body", async () => {
  const pending: [Promise<Response>, ReadableStreamDefaultController][] = [];
  await expectRetainedBelow(1_000_000, async () => {
    const { promise, resolve } = Promise.withResolvers<ReadableStreamDefaultController>();
    const body = new ReadableStream({ pull: resolve }, { highWaterMark: 0 });
    pending.push([call("Produce", "proto", body, { "content-length": "4000000" }), await promise]);
  });
  for (const [response, body] of pending) {
    body.close();
    expect((await response).status).toBe(400);
  }
});

test.each([
  ["a long field name", `{"${"\ufffd".repeat(100_000)}":1}`],
  ["a lone surrogate in a field name", '{"\\ud800":1}'],
])("rpc: %s gets a short error", async (_, json) => {
  const text = await (await call("Produce", "grpc-web+json", envelopeOf(json))).text();
  expect(text.length).toBeLessThan(50_000);
  expect(text).toContain("grpc-status: 3");
});

test.each([
  ["before it starts", "0", '{"topic":"large","untilEnd":true}'],
  ["while it is idle", "100", '{"topic":"narrow","from":"latest"}'],
])("rpc: a stream reports a deadline that passes %s", async (_, timeoutMs, json) => {
  const headers = { "connect-timeout-ms": timeoutMs };
  const response = await call("Consume", "connect+json", envelopeOf(json), headers);
  expect(await response.text()).toContain('"code":"deadline_exceeded"');
});

test("rpc: a gRPC call without a message gets UNIMPLEMENTED", async () => {
  expect(await (await call("GetMetadata", "grpc-web", "")).text()).toContain("grpc-status: 12");
});
