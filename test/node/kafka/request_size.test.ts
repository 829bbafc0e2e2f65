// A low server.memory_limit lowers the largest batch, and the largest request other than Produce.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { Client } from "../../../src/client/client.ts";
import { pieceExtraBytes } from "../../../src/server/sockets/frame_decoder.ts";
import { apis } from "../../../src/wire/apis.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { BodyWriter, Connection } from "../../harness/kafka/connection.ts";
import { cli } from "../../harness/process/cli.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";

let server: Server;

beforeAll(async () => {
  const node = { "server.memory_limit": "512MB", "server.http_addr": "127.0.0.1:0" };
  server = await Server.start({ node, kafka: { "socket.request.max.bytes": 60_000_000 } });
});

afterAll(async () => {
  await server.dispose();
});

test("listener: requests above the limit are logged together, with the setting to raise", async () => {
  const requestCount = 50;
  const send = async (): Promise<void> => {
    const connection = await Connection.open(server.address);
    connection.raw(new BodyWriter().int32(50_000_000).int16(apis.Metadata.key).done());
    connection.raw(new Uint8Array(pieceExtraBytes - 2));
    await connection.whenClosed();
  };
  await Promise.all(Array.from({ length: requestCount }, send));
  const events = (): { count: number }[] =>
    (server.log().match(/^.*"request-too-large"}$/gm) ?? []).map((line) => JSON.parse(line));
  await until(
    "every request is counted",
    () => events().reduce((sum, { count }) => sum + count, 0) === requestCount,
  );
  expect(events().length).toBeLessThan(requestCount);
  expect(events()[0]).toMatchObject({
    level: "warn",
    clientAddress: "127.0.0.1",
    principal: "User:ANONYMOUS",
    bytes: 50_000_000,
    bytesMax: expect.any(Number),
    remedy: expect.stringContaining("raise server.memory_limit"),
  });
});

test("produce: five requests in flight that the node cannot hold are stored in order", async () => {
  const sequences = [0, 1, 2, 3, 4];
  const partitions = 20;
  await cli(["topic", "create", "wide", "-p", String(partitions), "-b", server.address]);
  const connection = await Connection.open(server.address);
  const record = { key: null, value: new Uint8Array(900_000), timestamp: Date.now() };
  const send = async (baseSequence: number): Promise<number[]> => {
    const batch = buildBatch([record], { producerId: 7, producerEpoch: 0, baseSequence });
    const body = new BodyWriter().string(null).int16(-1).int32(30_000);
    body.int32(1).string("wide").int32(partitions);
    for (let index = 0; index < partitions; index += 1) body.int32(index).bytes(batch);
    const response = await connection.request(apis.Produce.key, 3, body);
    expect([response.int32(), response.string()]).toEqual([1, "wide"]);
    return response.array(() => Number(response.take(22).readBigInt64BE(6)));
  };
  const offsets = await Promise.all(sequences.map(send));
  connection.close();
  expect(offsets).toEqual(sequences.map((offset) => Array<number>(partitions).fill(offset)));
}, 30_000);

test("cli: a batch size that memory does not allow is accepted with a warning", async () => {
  const messagesOf = async (...args: string[]) => (await cli([...args, "-b", server.address])).err;
  const warning = /\(50000000 bytes\) exceeds the largest batch that node \d+ .*memory_limit/;
  expect(await messagesOf("topic", "create", "t", "-c", "max.message.bytes=50MB")).toMatch(warning);
  expect(await messagesOf("cluster", "config", "--set", "message.max.bytes=50MB")).toMatch(warning);
  expect(await messagesOf("topic", "config", "t", "--set", "max.message.bytes=3MB")).not.toMatch(
    warning,
  );
});

test("client: the timeout of a batch above the largest request names the likely cause", async () => {
  await using client = new Client({ bootstrap: [server.address] });
  const producer = client.producer({ compression: "none", deliveryTimeoutMs: 1000 });
  await cli(["topic", "create", "large", "-b", server.address]);
  const isStored = () => producer.send({ topic: "large", value: "x" }).then(Boolean, () => false);
  await until("the producer is connected to the leader", isStored);
  const sent = producer.send({ topic: "large", value: new Uint8Array(61_000_000) });
  expect(await sent.catch(String)).toMatch(/has 6100\d{4} bytes.*request-too-large/);
});

test("produce: a batch that memory does not allow is rejected, whatever its topic allows", async () => {
  await cli(["topic", "create", "capped", "-c", "max.message.bytes=50MB", "-b", server.address]);
  await using client = new Client({ bootstrap: [server.address] });
  const producer = client.producer({ compression: "none" });
  const send = (bytes: number) => producer.send({ topic: "capped", value: new Uint8Array(bytes) });
  expect(await send(3_500_000)).toMatchObject({ offset: 0 });
  expect(await send(4_000_000).catch(String)).toContain("server.memory_limit");
  expect(await send(20_000_000).catch(String)).toMatch(/memory_limit of at least 1\d{3}MiB/);
  expect(await send(1)).toMatchObject({ offset: 1 });
  await until("the node logs the limit", () =>
    /"topic":"capped".*3634790 bytes.*at least 576MiB.*"batch-rejected"/.test(server.log()),
  );
});

test("cli: a record above the largest batch gets advice on the limit that it exceeds", async () => {
  const produce = async (topic: string, limit: string) => {
    await cli(["topic", "create", topic, "-c", `max.message.bytes=${limit}`, "-b", server.address]);
    const args = ["produce", topic, "--compression", "none", "-b", server.address];
    return (await cli(args, { input: "x".repeat(4_000_000) })).err;
  };
  const message = await produce("high", "20MB");
  expect(message).toContain("set a server.memory_limit of at least 576MiB");
  expect(message).not.toContain("raise the topic's limit");
  expect(await produce("low", "1MB")).toMatch(/max.message.bytes \(1000000\).*raise the topic's/s);
}, 30_000);

test("http: a raw body above the largest batch is too large, whatever its topic allows", async () => {
  await cli(["topic", "create", "raw", "-c", "max.message.bytes=50MB", "-b", server.address]);
  const [, base] = /HTTP\s+(http:\S+)/.exec(server.log()) ?? [];
  for (const type of ["application/octet-stream", "application/vnd.pyralog.batch"]) {
    const response = await fetch(`${base}/v1/topics/raw/records?partition=0`, {
      method: "POST",
      headers: { "content-type": type },
      body: new Uint8Array(4_000_000),
    });
    expect(response.status).toBe(413);
    const text = await response.text();
    expect(text).toContain("set a server.memory_limit of at least 576MiB");
    expect(text).not.toContain("octet-stream");
  }
});
