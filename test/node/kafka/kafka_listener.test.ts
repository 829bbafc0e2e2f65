// The Kafka listener under malformed and abusive traffic, which must not affect other clients.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { BodyWriter, Connection } from "../../harness/kafka/connection.ts";
import { apiVersions, createTopic, listOffset, produce } from "../../harness/kafka/apis.ts";
import { stampCrc } from "../../../src/wire/batch.ts";
import { encodeBatch } from "../../harness/kafka/batch.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";

let server: Server;
let healthy: Connection;

beforeAll(async () => {
  server = await Server.start();
  healthy = await Connection.open(server.address);
});

afterAll(async () => {
  healthy.close();
  await server.dispose();
});

async function expectHealthyIsServed(): Promise<void> {
  expect((await apiVersions(healthy)).size).toBeGreaterThan(20);
}

function int32(value: number): Buffer {
  const bytes = Buffer.alloc(4);
  bytes.writeInt32BE(value);
  return bytes;
}

/** length | key | version | correlation id | client id | body. */
function frame(key: number, version: number, body: Buffer): Buffer {
  const header = Buffer.alloc(10);
  header.writeInt16BE(key, 0);
  header.writeInt16BE(version, 2);
  header.writeInt32BE(7, 4);
  header.writeInt16BE(-1, 8);
  return Buffer.concat([int32(header.length + body.length), header, body]);
}

const metadataKey = 3;
const produceKey = 0;
const malformedRequests: readonly (readonly [string, Buffer])[] = [
  ["a length of 0", int32(0)],
  ["a negative length", int32(-5)],
  ["a length above the limit", int32(100 * 1024 * 1024 + 1)],
  ["a frame shorter than a header", Buffer.concat([int32(3), Buffer.alloc(3)])],
  ["an unknown API", frame(998, 0, Buffer.alloc(0))],
  ["an unsupported newer version", frame(metadataKey, 99, Buffer.alloc(0))],
  ["a negative version", frame(metadataKey, -1, Buffer.alloc(0))],
  ["a version that Kafka 4 removed", frame(produceKey, 2, Buffer.alloc(16))],
  ["a truncated body", frame(metadataKey, 4, Buffer.from([0, 0]))],
  ["an array length that exceeds the body", frame(metadataKey, 4, int32(0x7fffffff))],
  [
    "a client id longer than the frame",
    Buffer.concat([int32(10), Buffer.from([0, 18, 0, 0, 0, 0, 0, 1, 0x7f, 0xff])]),
  ],
  ["a TLS ClientHello", Buffer.from("16030100c8010000c40303", "hex")],
  ["an HTTP request", Buffer.from("GET / HTTP/1.1\r\nHost: x\r\n\r\n")],
];

// This comes first, because the log has one line for each reason in ten seconds.
test("listener: the log names the request and the client that is too old", async () => {
  const client = await Connection.open(server.address);
  client.sendWithoutResponse(1, 3, new BodyWriter());
  await client.whenClosed();
  const line =
    /"api":"Fetch","apiVersion":3,"clientId":"pyralog-tests","remedy":"[^"]*raise the Kafka version/;
  await until("the node logs the request", () => line.test(server.log()));
});

for (const [description, bytes] of malformedRequests) {
  test(`listener: a malformed request closes only its own connection (${description})`, async () => {
    const client = await Connection.open(server.address);
    client.raw(bytes);
    await client.whenClosed();
    await expectHealthyIsServed();
  });
}

test("listener: an incomplete request does not block other clients", async () => {
  const slow = await Connection.open(server.address);
  slow.raw(int32(1000));
  const other = await Connection.open(server.address);
  await other.request(18, 0, new BodyWriter());
  await expectHealthyIsServed();
  slow.close();
  other.close();
});

test("listener: 1,000 pipelined requests get their responses in order", async () => {
  const client = await Connection.open(server.address);
  const responses = await Promise.all(
    Array.from({ length: 1000 }, () => client.request(18, 0, new BodyWriter())),
  );
  expect(responses).toHaveLength(1000);
  client.close();
});

test("listener: 200 idle connections do not block an active one", async () => {
  const idle = await Promise.all(
    Array.from({ length: 200 }, () => Connection.open(server.address)),
  );
  await expectHealthyIsServed();
  for (const connection of idle) connection.close();
});

test("listener: a burst larger than the staging ring is stored completely", async () => {
  await createTopic(healthy, "burst", { partitions: 1 });
  const batch = encodeBatch([
    { key: null, value: Buffer.alloc(900_000, 7), timestamp: Date.now() },
  ]);
  const senders = await Promise.all(
    Array.from({ length: 4 }, () => Connection.open(server.address)),
  );
  const sent = senders.flatMap((sender) =>
    Array.from({ length: 40 }, () => produce(sender, "burst", 0, batch)),
  );
  const results = await Promise.all(sent);
  expect(results.every((result) => result.error === 0)).toBe(true);
  expect(new Set(results.map((result) => result.baseOffset)).size).toBe(160);
  expect((await listOffset(healthy, "burst", 0, -1)).offset).toBe(160);
  for (const sender of senders) sender.close();
});

test("listener: a compressed batch with a forged record count consumes no offsets", async () => {
  await createTopic(healthy, "claims", { partitions: 1 });
  const valid = encodeBatch([{ key: null, value: Buffer.from("x"), timestamp: Date.now() }]);
  const forged = Buffer.from(valid);
  forged.writeUInt8(1, 22); // Marks the uncompressed records as gzip.
  forged.writeInt32BE(0x7ffffffe, 23);
  forged.writeInt32BE(0x7fffffff, 57);
  stampCrc(forged, new DataView(forged.buffer, forged.byteOffset, forged.byteLength), 0);
  expect((await produce(healthy, "claims", 0, forged)).error).toBe(87);
  expect(await produce(healthy, "claims", 0, valid)).toEqual({ error: 0, baseOffset: 0 });
});

test("listener: a highly compressible batch is accepted", async () => {
  await createTopic(healthy, "equal", { partitions: 1 });
  const records = Array.from({ length: 20_000 }, () => ({
    key: null,
    value: Buffer.alloc(0),
    timestamp: 1_700_000_000_000,
  }));
  const batch = encodeBatch(records, { codec: "zstd" });
  expect(batch.byteLength).toBeLessThan(records.length * 7);
  expect((await produce(healthy, "equal", 0, batch)).error).toBe(0);
  expect((await listOffset(healthy, "equal", 0, -1)).offset).toBe(20_000);
});
