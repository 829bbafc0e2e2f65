// Work that outlasts its HTTP response or RPC call stays charged, on a node in this process.

import { create, toBinary } from "@bufbuild/protobuf";
import { encodeEnvelope } from "@connectrpc/connect/protocol";
import { afterAll, expect, spyOn, test } from "bun:test";
import { connect } from "node:http2";
import { timeOf } from "../../../src/api/gateway/positions.ts";
import { busy } from "../../../src/api/gateway/problems.ts";
import { GrpcListener } from "../../../src/api/rpc/grpc_listener.ts";
import {
  Acks,
  ConsumeRequestSchema,
  ProduceRequestSchema,
} from "../../../src/api/rpc/pyralog.gen.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { until } from "../../harness/until.ts";
import { recordOf, startGateway } from "./in_process_gateway.ts";

const { requests, gateway, handle, post } = await startGateway();
const grpc = await GrpcListener.listen({
  monitoring: { notReadyReasons: () => [] } as never,
  hostname: "127.0.0.1",
  port: 0,
  gateway,
  idleMsMax: 60_000,
  tls: null,
  sasl: null,
});
const client = connect(`http://${grpc.address}`);

afterAll(() => {
  client.destroy();
  grpc.stopAccepting();
  grpc.closeAll();
});

/** Stalls the client's requests to the broker. Returns what stays charged after `leave`. */
async function chargedAfter(send: () => Promise<unknown>, leave = async () => {}): Promise<number> {
  const stalled = Promise.withResolvers<never>();
  using admit = spyOn(gateway, "admit").mockReturnValue(stalled.promise);
  using add = spyOn(gateway.writer, "add").mockImplementation((write, parts) => {
    stalled.promise.catch(() => parts.forEach((part) => write.complete(part, busy())));
  });
  const before = requests.used;
  await send();
  await until("it waits", () => admit.mock.calls.length + add.mock.calls.length > 0);
  await leave();
  const charged = requests.used - before;
  stalled.reject(busy());
  await until("it is released", () => requests.used === before);
  return charged;
}

function chargedAfterReset(method: string, message: Uint8Array): Promise<number> {
  const stream = client.request({
    ":method": "POST",
    ":path": `/pyralog.v1.PyralogService/${method}`,
    "content-type": "application/grpc",
  });
  return chargedAfter(
    async () => stream.on("error", () => {}).end(encodeEnvelope(0, message)),
    async () => {
      stream.close(8); // CANCEL
      await new Promise((resolve) => client.ping(resolve));
      await new Promise((resolve) => client.ping(resolve));
    },
  );
}

const records = new Array(2000).fill({ value: "" });

test("rpc: a Produce call that is reset stays charged for its message", async () => {
  const message = create(ProduceRequestSchema, {
    topic: "narrow",
    records: [{ value: new Uint8Array(200_000) }],
  });
  const charged = await chargedAfterReset("Produce", toBinary(ProduceRequestSchema, message));
  expect(charged).toBeGreaterThan(240_000);
});

test("rpc: a Consume call that is reset stays charged while it looks up offsets", async () => {
  const message = toBinary(ConsumeRequestSchema, create(ConsumeRequestSchema, { topic: "narrow" }));
  expect(await chargedAfterReset("Consume", message)).toBeGreaterThan(40_000);
});

test.each([
  ["JSON", () => post("/v1/topics/narrow/records?acks=none", { records })],
  [
    "a batch",
    () =>
      handle("/v1/topics/narrow/records?acks=none&partition=0", {
        method: "POST",
        headers: { "content-type": "application/vnd.pyralog.batch" },
        body: buildBatch([recordOf(250_000)]),
      }),
  ],
  [
    "RPC",
    () => post("/pyralog.v1.PyralogService/Produce", { topic: "narrow", records, acks: Acks.NONE }),
  ],
])("http: a produce with acks=none stays charged until its append ends (%s)", async (_, send) => {
  expect(await chargedAfter(async () => (await send()).text())).toBeGreaterThan(250_000);
});

test("http: an NDJSON upload that is canceled stays charged for its lines in flight", async () => {
  const headers = { "content-type": "application/x-ndjson", accept: "application/x-ndjson" };
  const lines = Buffer.from('{"value":1}\n'.repeat(2000));
  const body = new ReadableStream({ start: (to) => to.enqueue(lines) });
  let reader: ReadableStreamDefaultReader | undefined;
  const charged = await chargedAfter(
    async () => {
      const response = await handle("/v1/topics/narrow/records", { method: "POST", headers, body });
      reader = response.body?.getReader();
      void reader?.read();
    },
    async () => reader?.cancel(),
  );
  expect(charged).toBeGreaterThan(60_000);
});

test("http: a request that has failed stays charged while its other lookup waits", async () => {
  const body = { key: "k".repeat(60_000), from: "latest", to: "invalid" };
  const search = async () => (await post("/v1/topics/narrow/search", body)).text();
  expect(await chargedAfter(search)).toBeGreaterThan(60_000);
});

test("rpc: a call over HTTP is charged while it waits, like any request", async () => {
  const call = async () => void post("/pyralog.v1.PyralogService/GetMetadata", {});
  expect(await chargedAfter(call)).toBeGreaterThan(4096);
});

test("http: a time cannot be padded, because its lookup outlasts an evicted stream", () => {
  const padded = (digits: number) => `1970-01-01T00:00:01.${"0".repeat(digits)}+00:00`;
  expect(timeOf(padded(12), "from")).toBe(1000);
  expect(() => timeOf(padded(1000), "from")).toThrow("not a timestamp");
});
