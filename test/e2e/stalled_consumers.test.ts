// Clients that send large fetches and never read the responses exhaust the response memory budget.
// That must not slow down other consumers.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { connect, type Socket } from "node:net";
import { BodyWriter, Connection } from "../harness/kafka/connection.ts";
import { createTopic, fetchPartition, produce } from "../harness/kafka/apis.ts";
import { encodeBatch } from "../harness/kafka/batch.ts";
import { Server } from "../harness/servers/server.ts";
import { until } from "../harness/until.ts";

const topic = "long";
const batchBytes = 32 * 1024;
const batches = 2048;
const requestsPerClient = 64;
const mebibyte = 1024 * 1024;
let server: Server;
const stalledSockets: Socket[] = [];

beforeAll(async () => {
  server = await Server.start({
    node: { "replication.durability": "os", "server.memory_limit": "768MiB" },
  });
});

afterAll(async () => {
  for (const socket of stalledSockets) socket.destroy();
  await server.dispose();
});

/** Pipelines large Fetch v4 requests on a new connection that never reads. */
function addStalledConsumer(): Promise<void> {
  const { promise, resolve, reject } = Promise.withResolvers<void>();
  const [host = "", port = ""] = server.address.split(":");
  const header = new BodyWriter().int16(1).int16(4).int32(1).string("stalled");
  const body = header.int32(-1).int32(0).int32(0).int32(50_000_000).int8(0);
  body.int32(1).string(topic).int32(1).int32(0).int64(0).int32(50_000_000);
  const request = body.done();
  const socket = connect({ host, port: Number(port) }, () => {
    socket.pause();
    const framed = Buffer.concat([new BodyWriter().int32(request.length).done(), request]);
    socket.write(Buffer.concat(Array.from({ length: requestsPerClient }, () => framed)), () =>
      resolve(),
    );
  });
  socket.on("error", reject);
  stalledSockets.push(socket);
  return promise;
}

test("listener: stalled consumers do not shrink the fetches of a consumer that keeps reading", async () => {
  const healthy = await Connection.open(server.address);
  await createTopic(healthy, topic);
  const batch = encodeBatch([{ key: null, value: Buffer.alloc(batchBytes, 7), timestamp: 1 }]);
  for (let i = 0; i < batches; i += 64)
    await Promise.all(Array.from({ length: 64 }, () => produce(healthy, topic, 0, batch)));
  const options = { partitionMaxBytes: mebibyte };
  const fullSize = (await fetchPartition(healthy, topic, 0, 0, options)).bytes.byteLength;
  const sizeAt = async (connection: Connection, at: number): Promise<number> =>
    (await fetchPartition(connection, topic, 0, at, options)).bytes.byteLength;
  let newcomer: Connection | undefined;
  // Each stalled consumer takes half of the remaining budget.
  await until("the response budget is exhausted", async () => {
    await addStalledConsumer();
    newcomer?.close();
    newcomer = await Connection.open(server.address);
    return (await sizeAt(newcomer, 0)) < fullSize;
  });
  if (newcomer === undefined) throw new Error("no new connection was opened");
  const sizes: number[] = [];
  for (let at = 1; at < 8; at += 1) sizes.push(await sizeAt(newcomer, at));
  expect(sizes.at(-1)).toBe(fullSize);
  expect(await sizeAt(healthy, 9)).toBe(fullSize);
  newcomer.close();
  healthy.close();
}, 60_000);
